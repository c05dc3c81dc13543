{{- $name := include "qiang.name" . }}
{{- $isSinkPersistent := dig "persistent" true .Values.sink }}
{{- $sinkToken := .Values.sink.tokenKey | default (include "qiang.hasEventsToken" . | empty | ternary "feed-token" "events-token") }}
{{- range $component, $reader := include "qiang.readers" . | fromYaml }}
{{- $token := ternary $sinkToken "feed-token" (eq $component "sink") }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-{{ $component }}
  labels: {{- include "qiang.labels" (list $ $component) | nindent 4 }}
spec:
  # Only one process may write to a database or an archive.
  {{- /* A restore needs the archive's volume, which only one machine can mount. */}}
  replicas: {{ if and (eq $component "archiver") ($.Values.restore).enabled }}0{{ else }}1{{ end }}
  strategy:
    type: Recreate
  selector:
    matchLabels: {{- include "qiang.selector" (list $ $component) | nindent 6 }}
  template:
    metadata:
      labels: {{- include "qiang.selector" (list $ $component) | nindent 8 }}
    spec:
      {{- include "qiang.pod" (list $ $reader) | nindent 6 }}
      automountServiceAccountToken: false
      containers:
        - name: {{ $component }}
          {{- include "qiang.container" $ | nindent 10 }}
          args:
            {{- if eq $component "sink" }}
            - sink
            - {{ required "sink.database is required, such as mysql://qiang@mariadb/qiang" $reader.database | quote }}
            {{- else }}
            - archive
            - /var/lib/qiang/archive
            {{- end }}
            - {{ include "qiang.listen" (list $ "metrics" 7410) | printf "--metrics=%s" | quote }}
            {{- range $reader.args }}
            - {{ . | quote }}
            {{- end }}
          env:
            - {name: QIANG_SERVER, value: {{ include "qiang.servers" $ | quote }}}
            - {name: QIANG_TOKEN, value: {{ printf "@/etc/qiang/auth/%s" $token | quote }}}
            {{- if $.Values.tls.httpSecret }}
            - {name: QIANG_CA, value: /etc/qiang/http-tls/ca.crt}
            {{- end }}
            {{- with $reader.passwordSecret }}
            - name: QIANG_DATABASE_PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ . | quote }}, key: password}
            {{- end }}
          ports:
            - {name: metrics, containerPort: 7410}
          resources: {{- toYaml $reader.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/qiang}
            - {name: tmp, mountPath: /tmp}
            - {name: auth, mountPath: /etc/qiang/auth, readOnly: true}
            {{- if $.Values.tls.httpSecret }}
            - {name: http-tls, mountPath: /etc/qiang/http-tls, readOnly: true}
            {{- end }}
            {{- if $reader.caSecret }}
            - {name: database-ca, mountPath: /etc/qiang/database-ca, readOnly: true}
            {{- end }}
      volumes:
        {{- if and (eq $component "sink") (not $isSinkPersistent) }}
        - {name: data, emptyDir: {}}
        {{- else }}
        - name: data
          persistentVolumeClaim:
            claimName: {{ ternary (printf "%s-sink" $name) (include "qiang.archiveClaim" $) (eq $component "sink") | quote }}
        {{- end }}
        {{- with $reader.caSecret }}
        - name: database-ca
          secret:
            secretName: {{ . | quote }}
            items:
              - {key: ca.crt, path: ca.crt}
        {{- end }}
        - {name: tmp, emptyDir: {}}
        - name: auth
          secret:
            secretName: {{ include "qiang.secret" $ | quote }}
            defaultMode: 0440
            items:
              - {key: {{ quote $token }}, path: {{ quote $token }}}
        {{- with $.Values.tls.httpSecret }}
        - name: http-tls
          secret:
            secretName: {{ . | quote }}
            items:
              - {key: ca.crt, path: ca.crt}
        {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $component }}
  labels: {{- include "qiang.labels" (list $ $component) | nindent 4 }}
spec:
  clusterIP: None
  selector: {{- include "qiang.selector" (list $ $component) | nindent 4 }}
  ports:
    - {name: metrics, port: 7410, targetPort: metrics}
{{- end }}
{{- if and .Values.archive.enabled (not .Values.archive.existingClaim) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-archive
  labels: {{- include "qiang.labels" (list . "archiver") | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec: {{- include "qiang.claim" .Values.archive.storage | nindent 2 }}
{{- end }}
{{- if and .Values.sink.enabled $isSinkPersistent }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-sink
  labels: {{- include "qiang.labels" (list . "sink") | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec: {{- include "qiang.claim" (merge (dict) (.Values.sink.storage | default dict) .Values.storage) | nindent 2 }}
{{- end }}
