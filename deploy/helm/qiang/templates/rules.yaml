{{- if (.Values.prometheusRule).enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "qiang.name" . }}
  labels:
    {{- include "qiang.labels" (list . "alerts") | nindent 4 }}
    {{- with .Values.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- /* The file is a link to deploy/prometheus/alerts.yml. `helm package` copies its content. */}}
  {{- .Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
