# One budget for all data centres, because the quorum spans them.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "qiang.name" . }}
  labels: {{- include "qiang.labels" (list . "node") | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "qiang.selector" (list . "node") | nindent 6 }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "qiang.name" . }}
  labels: {{- include "qiang.labels" (list . "node") | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "qiang.selector" (list . "node") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 7500
      from:
        - podSelector:
            matchLabels: {{- include "qiang.selector" (list . "node") | nindent 14 }}
    # Tokens protect these ports.
    - ports:
        - port: 7400
        {{- if .Values.redis.enabled }}
        - port: 6379
        {{- end }}
{{- end }}
