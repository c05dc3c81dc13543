{{- /*
Empty nodes cannot tell a first installation from the loss of all volumes, so Kubernetes has to remember it. A node
reads EXPECT from the ConfigMap "founding", and then from "founded", which wins. A Job sets it to 0 there once a node
is ready. Upgrades and rollbacks keep that key, because no manifest mentions it.

`helm uninstall` deletes both ConfigMaps, so the Job also annotates the nodes' claims. A claim outlives the release and
its own disk. Keeping a ConfigMap instead would break scripts that uninstall, delete the claims and install again.

Helm also looks for signs of a cluster, and keeps its finding in an annotation: a ready node, which covers a release
without that Job, and the archive or an annotated claim that an uninstalled release has left behind.
*/}}
{{- define "qiang.hadCluster" -}}
{{- $name := include "qiang.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $sign := dig "metadata" "annotations" "qiang/had-cluster" "" (lookup "v1" "ConfigMap" $namespace (printf "%s-founding" $name)) }}
{{- if and .Release.IsInstall (not .Values.archive.existingClaim) (lookup "v1" "PersistentVolumeClaim" $namespace (printf "%s-archive" $name)) }}
{{- $sign = "an earlier release has left its archive" }}
{{- end }}
{{- if .Release.IsInstall }}
{{- range include "qiang.nodeClaims" . | fromJsonArray }}
{{- $claim := (lookup "v1" "PersistentVolumeClaim" $namespace .).metadata | default dict }}
{{- /* A deleted claim remains until its pod has stopped. */}}
{{- if and (dig "annotations" "qiang/had-cluster" "" $claim) (not $claim.deletionTimestamp) }}
{{- $sign = "an earlier cluster has left its volume claims" }}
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
{{- $claims := include "qiang.nodeClaims" . | fromJsonArray | join " " -}}
backoffLimit: 1000
template:
  metadata:
    labels: {{- include "qiang.selector" (list . "founded") | nindent 6 }}
  spec:
    restartPolicy: OnFailure
    {{- include "qiang.apiPod" (list . "founded" (dict "CLAIMS" $claims "CONFIG_MAP" (printf "%s-founded" (include "qiang.name" .)))) | nindent 4 }}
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
    qiang/had-cluster: {{ $hadCluster | quote }}
data:
  EXPECT: {{ ternary "0" (include "qiang.nodeCount" .) (not $mayFound) | quote }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-founded
  labels: {{- include "qiang.labels" (list . "node") | nindent 4 }}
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
