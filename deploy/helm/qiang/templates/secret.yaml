{{- if and .Values.auth.existingSecret .Values.auth.tokens }}
{{- fail "auth.tokens cannot be used with auth.existingSecret; add the lines to that Secret's key \"tokens\"" }}
{{- end }}
{{- if not .Values.auth.existingSecret }}
{{- $name := include "qiang.name" . }}
{{- /* An upgrade keeps the values that the installation generated. */}}
{{- $old := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
{{- $roles := list "admin" "checkout" "feed" "monitor" }}
{{- if include "qiang.hasEventsToken" . }}{{ $roles = append $roles "events" }}{{ end }}
{{- $lines := list -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "qiang.labels" (list . "auth") | nindent 4 }}
data:
  peer-secret: {{ get $old "peer-secret" | default (randAlphaNum 48 | b64enc) | quote }}
  {{- range $role := $roles }}
  {{- $token := get $old (printf "%s-token" $role) | b64dec | default (randAlphaNum 48) }}
  {{- $lines = append $lines (printf "%s %s sha256:%s" $role $role (sha256sum $token)) }}
  {{ $role }}-token: {{ b64enc $token | quote }}
  {{- end }}
  tokens: {{ concat $lines .Values.auth.tokens | join "\n" | b64enc | quote }}
  {{- $peerTls := pick $old "peer-ca.crt" "peer-tls.crt" "peer-tls.key" }}
  {{- if and (not $peerTls) (eq (include "qiang.peerProtection" .) "generated") }}
  {{- /* Nothing renews the certificates, so they last 100 years. The CA's key is not kept. */}}
  {{- $days := 36525 }}
  {{- $ca := genCAWithKey "qiang peers" $days (genPrivateKey "ecdsa") }}
  {{- $names := list (printf "*.%s" (include "qiang.domain" .)) }}
  {{- $node := genSignedCertWithKey "qiang node" nil $names $days $ca (genPrivateKey "ecdsa") }}
  {{- $peerTls = dict "peer-ca.crt" (b64enc $ca.Cert) "peer-tls.crt" (b64enc $node.Cert) "peer-tls.key" (b64enc $node.Key) }}
  {{- end }}
  {{- range $key, $value := $peerTls }}
  {{ $key }}: {{ quote $value }}
  {{- end }}
{{- end }}
