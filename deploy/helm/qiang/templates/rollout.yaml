{{- if .Values.rollout.enabled }}
{{- $pods := include "qiang.podNames" . }}
{{- $name := printf "%s-rollout" (include "qiang.name" .) -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "qiang.labels" (list . "rollout") | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{- include "qiang.labels" (list . "rollout") | nindent 4 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], verbs: [list]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {apiGroups: [""], resources: [pods], verbs: [delete], resourceNames: {{ $pods }}}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: {{ $pods }}}
  - {apiGroups: [""], resources: [configmaps], verbs: [patch], resourceNames: [{{ include "qiang.name" . }}-founded, {{ include "qiang.name" . }}-founding]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "qiang.labels" (list . "rollout") | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
{{- /* During a restore, no node can become ready. */}}
{{- if not (.Values.restore).enabled }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- include "qiang.labels" (list . "rollout") | nindent 4 }}
  annotations:
    helm.sh/hook: post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  activeDeadlineSeconds: {{ int .Values.rollout.timeoutSeconds }}
  {{- /* A second pod would not know that the first one has replaced a node. */}}
  backoffLimit: 0
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: {{- include "qiang.selector" (list . "rollout") | nindent 8 }}
    spec:
      restartPolicy: Never
      {{- include "qiang.apiPod" (list . "rollout" (dict "SETTLE_SECONDS" (int .Values.rollout.settleSeconds))) | nindent 6 }}
{{- end }}
{{- end }}
