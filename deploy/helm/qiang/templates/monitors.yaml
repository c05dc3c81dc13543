{{- if .Values.serviceMonitor.enabled }}
{{- $name := include "qiang.name" . }}
{{- range $component := prepend (include "qiang.readers" . | fromYaml | keys | sortAlpha) "node" }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}-{{ $component }}
  labels:
    {{- include "qiang.labels" (list $ $component) | nindent 4 }}
    {{- with $.Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels: {{- include "qiang.selector" (list $ $component) | nindent 6 }}
  endpoints:
    - interval: {{ $.Values.serviceMonitor.interval }}
      {{- if eq $component "node" }}
      port: http
      scheme: {{ include "qiang.scheme" $ }}
      authorization:
        credentials: {name: {{ include "qiang.secret" $ | quote }}, key: monitor-token}
      {{- with $.Values.tls.httpSecret }}
      tlsConfig:
        serverName: {{ $name }}.{{ $.Release.Namespace }}.svc
        ca:
          secret: {name: {{ . | quote }}, key: ca.crt}
      {{- end }}
      {{- else }}
      port: metrics
      {{- end }}
      relabelings:
        # The alerts and the dashboard recognise the nodes by a job name that starts with "qiang".
        - action: replace
          targetLabel: job
          replacement: {{ ternary "qiang" $component (eq $component "node") }}/{{ $.Release.Namespace }}/{{ $.Release.Name }}
        {{- if eq $component "node" }}
        # A pod's address changes with every restart, but its name does not.
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
        {{- end }}
{{- end }}
{{- end }}
