{{- /*
The primary is part of the cluster's state, so a Job sets it once the nodes have formed a cluster. A restored cluster
has no primary, so the Job is created again by the upgrade that follows a restore.
*/}}
{{- define "qiang.primaryJob" -}}
backoffLimit: 1000
template:
  metadata:
    labels: {{- include "qiang.selector" (list . "primary") | nindent 6 }}
  spec:
    restartPolicy: OnFailure
    {{- include "qiang.pod" (list . (get .Values.dataCentres .Values.primary.dataCentre)) | nindent 4 }}
    automountServiceAccountToken: false
    containers:
      - name: primary
        {{- include "qiang.container" . | nindent 8 }}
        args:
          - raft
          - primary
          - --yes
          - --dc={{ .Values.primary.dataCentre }}
          - --timeout-ms={{ .Values.primary.timeoutMs | default 5000 | int }}
        env:
          - {name: QIANG_SERVER, value: {{ include "qiang.servers" . | quote }}}
          - {name: QIANG_TOKEN, value: "@/etc/qiang/auth/admin-token"}
          {{- if .Values.tls.httpSecret }}
          - {name: QIANG_CA, value: /etc/qiang/http-tls/ca.crt}
          {{- end }}
        resources:
          requests: {cpu: 50m, memory: 64Mi}
          limits: {memory: 128Mi}
        volumeMounts:
          - {name: auth, mountPath: /etc/qiang/auth, readOnly: true}
          {{- if .Values.tls.httpSecret }}
          - {name: http-tls, mountPath: /etc/qiang/http-tls, readOnly: true}
          {{- end }}
    volumes:
      - name: auth
        secret:
          secretName: {{ include "qiang.secret" . | quote }}
          defaultMode: 0440
          items:
            - {key: admin-token, path: admin-token}
      {{- with .Values.tls.httpSecret }}
      - name: http-tls
        secret:
          secretName: {{ . | quote }}
          items:
            - {key: ca.crt, path: ca.crt}
      {{- end }}
{{- end }}

{{- $primary := .Values.primary | default dict }}
{{- if $primary.dataCentre }}
{{- $site := get .Values.dataCentres $primary.dataCentre }}
{{- if or (not $site) (ne (len .Values.dataCentres) 2) }}
{{- fail "primary.dataCentre must name one of two dataCentres" }}
{{- end }}
{{- if lt (int $site.replicas) 2 }}{{ fail "primary.dataCentre needs at least two replicas" }}{{ end }}
{{- if .Values.witness.enabled }}{{ fail "primary.dataCentre and witness.enabled exclude each other" }}{{ end }}
{{- if not (.Values.restore).enabled }}
{{- $spec := include "qiang.primaryJob" . }}
apiVersion: batch/v1
kind: Job
metadata:
  # A hook would make `helm install` wait. A Job cannot be changed, so its name changes with its spec.
  name: {{ include "qiang.name" . }}-primary-{{ sha256sum $spec | trunc 8 }}
  labels: {{- include "qiang.labels" (list . "primary") | nindent 4 }}
spec: {{- $spec | nindent 2 }}
{{- end }}
{{- end }}
