{{- if .Values.rollout.enabled }}
{{- $pods := list }}
{{- range $dc, $site := include "qiang.sites" . | fromYaml }}
{{- range until (int $site.replicas) }}{{ $pods = append $pods (printf "%s-%s-%d" (include "qiang.name" $) $dc .) }}{{ end }}
{{- end }}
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
  - {apiGroups: [""], resources: [pods], verbs: [delete], resourceNames: {{ toJson $pods }}}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: {{ toJson $pods }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "qiang.labels" (list . "rollout") | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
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
      {{- /* It runs wherever the first data centre's nodes can, because it uses their image. */}}
      {{- include "qiang.pod" (list . (get .Values.dataCentres (keys .Values.dataCentres | sortAlpha | first))) | nindent 6 }}
      serviceAccountName: {{ $name }}
      restartPolicy: Never
      containers:
        - name: rollout
          {{- include "qiang.container" . | nindent 10 }}
          command:
            - bash
            - -c
            - {{ .Files.Get "files/rollout.sh" | toYaml | indent 12 | trim }}
          env:
            - {name: NAMESPACE, value: {{ .Release.Namespace | quote }}}
            - {name: RELEASE, value: {{ .Release.Name | quote }}}
            - {name: SETTLE_SECONDS, value: {{ int .Values.rollout.settleSeconds | quote }}}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 128Mi}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {}}
{{- end }}
