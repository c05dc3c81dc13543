{{- $name := include "qiang.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "qiang.labels" (list . "api") | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "qiang.selector" (list . "node") | nindent 4 }}
    qiang/witness: "false"
  ports:
    - {name: http, port: 7400, targetPort: http}
    {{- if .Values.redis.enabled }}
    - {name: redis, port: 6379, targetPort: redis}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  labels: {{- include "qiang.labels" (list . "node") | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other before any of them can be ready.
  publishNotReadyAddresses: true
  selector: {{- include "qiang.selector" (list . "node") | nindent 4 }}
  ports:
    - {name: http, port: 7400, targetPort: http}
    - {name: peer, port: 7500, targetPort: peer}
