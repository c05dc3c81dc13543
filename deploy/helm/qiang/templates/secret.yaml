{{- if and .Values.auth.existingSecret .Values.auth.tokens }}
{{- fail "auth.tokens cannot be used with auth.existingSecret; add the lines to that Secret's key \"tokens\"" }}
{{- end }}
{{- if not .Values.auth.existingSecret }}
{{- $name := include "qiang.name" . }}
{{- /* An upgrade keeps the values that the installation generated. */}}
{{- $old := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
{{- $lines := list -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "qiang.labels" (list . "auth") | nindent 4 }}
data:
  peer-secret: {{ get $old "peer-secret" | default (randAlphaNum 48 | b64enc) | quote }}
  {{- range $role := list "admin" "checkout" "feed" "monitor" }}
  {{- $token := get $old (printf "%s-token" $role) | b64dec | default (randAlphaNum 48) }}
  {{- $lines = append $lines (printf "%s %s sha256:%s" $role $role (sha256sum $token)) }}
  {{ $role }}-token: {{ b64enc $token | quote }}
  {{- end }}
  tokens: {{ concat $lines .Values.auth.tokens | join "\n" | b64enc | quote }}
{{- end }}
