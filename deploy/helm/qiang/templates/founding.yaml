{{- /*
Empty nodes cannot tell a first installation from the loss of all volumes, so Kubernetes has to remember it. A node
reads EXPECT from the ConfigMap "founding", and then from "founded", which wins. A Job sets it to 0 there once a node
is ready. Upgrades and rollbacks keep that key, because no manifest mentions it.

`helm uninstall` deletes "founded", and keeps "founding" and the nodes' claims. The Job annotates "founding" with the
creation time of the cluster's newest pod. A claim is created before its pod, so a claim that is no newer belonged to
that cluster. A newer one did not, so deleting the claims is enough to start afresh.

Helm also looks for signs of a cluster, and keeps its finding in an annotation of "founded": a ready node, which covers
a release without that Job, and the archive or a node's claim that an uninstalled release has left behind.

Accounts that were set up for the chart 0.4.0 must keep working. They may be unable to change a node's claim or to use
a third ConfigMap. With archive.existingClaim, they may be unable to read any claim, and a refused lookup is fatal.
*/}}
{{- define "qiang.hadCluster" -}}
{{- $name := include "qiang.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $founding := lookup "v1" "ConfigMap" $namespace (printf "%s-founding" $name) }}
{{- $founded := lookup "v1" "ConfigMap" $namespace (printf "%s-founded" $name) }}
{{- /* The chart 0.4.0 keeps its finding in "founding". It is moved to "founded", so that it ends with the release. */}}
{{- $sign := ternary "" (dig "metadata" "annotations" "qiang/had-cluster" "" $founding) .Release.IsInstall }}
{{- $sign = dig "metadata" "annotations" "qiang/had-cluster" "" $founded | default $sign }}
{{- /* An upgrade may retry a failed installation, or turn foundCluster on, so it also looks until the Job has run. */}}
{{- if not (or .Values.archive.existingClaim (dig "data" "EXPECT" "" $founded)) }}
{{- $clusterTime := dig "metadata" "annotations" "qiang/cluster-time" "" $founding }}
{{- if and .Release.IsInstall (lookup "v1" "PersistentVolumeClaim" $namespace (printf "%s-archive" $name)) }}
{{- $sign = "an earlier release has left its archive" }}
{{- else if and $clusterTime .Values.foundCluster }}
{{- range include "qiang.podNames" . | fromJsonArray }}
{{- with (lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s" .)).metadata }}
{{- /* The API server's times are in UTC, so they compare as strings. A deleted claim remains until its pod has stopped. */}}
{{- if and (le .creationTimestamp $clusterTime) (not .deletionTimestamp) }}
{{- $sign = "an earlier cluster has left its volume claims" }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- range $dc, $_ := .Values.dataCentres }}
{{- if dig "status" "readyReplicas" 0 (lookup "apps/v1" "StatefulSet" $namespace (printf "%s-%s" $name $dc)) }}
{{- $sign = "a node was ready" }}
{{- end }}
{{- end }}
{{- $sign }}
{{- end }}

{{- define "qiang.foundedJob" -}}
backoffLimit: 1000
template:
  metadata:
    labels: {{- include "qiang.selector" (list . "founded") | nindent 6 }}
  spec:
    restartPolicy: OnFailure
    {{- include "qiang.apiPod" (list . "founded" (dict "NAME" (include "qiang.name" .))) | nindent 4 }}
{{- end }}

{{- $name := include "qiang.name" . }}
{{- $hadCluster := include "qiang.hadCluster" . }}
{{- $mayFound := and .Values.foundCluster (not (.Values.restore).enabled) (not $hadCluster) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-founding
  labels: {{- include "qiang.labels" (list . "node") | nindent 4 }}
  annotations:
    qiang/had-cluster: ""
    {{- if .Values.rollout.enabled }}
    helm.sh/resource-policy: keep
    {{- end }}
data:
  EXPECT: {{ ternary "0" (include "qiang.nodeCount" .) (not $mayFound) | quote }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-founded
  labels: {{- include "qiang.labels" (list . "node") | nindent 4 }}
  annotations:
    qiang/had-cluster: {{ $hadCluster | quote }}
{{- if .Values.rollout.enabled }}
{{- $spec := include "qiang.foundedJob" . }}
---
apiVersion: batch/v1
kind: Job
metadata:
  # A hook would make `helm install` wait. A Job cannot be changed, so its name changes with its spec.
  # It also changes with a restore, whose nodes have new claims.
  name: {{ $name }}-founded-{{ print $spec (not (.Values.restore).enabled) | sha256sum | trunc 8 }}
  labels: {{- include "qiang.labels" (list . "founded") | nindent 4 }}
spec: {{- $spec | nindent 2 }}
{{- end }}
