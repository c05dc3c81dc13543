{{- if (.Values.restore).enabled }}
{{- $name := include "qiang.name" . }}
{{- $restore := .Values.restore }}
{{- $dc := $restore.dataCentre | default (keys .Values.dataCentres | sortAlpha | first) }}
{{- with $restore.pod }}
{{- if not (has . (include "qiang.podNames" $ | fromJsonArray)) }}{{ fail (printf "restore.pod is %s, which is not a node's pod" .) }}{{ end }}
{{- $dc = regexReplaceAll "-[0-9]+$" (trimPrefix (printf "%s-" $name) .) "" }}
{{- if eq $dc "witness" }}{{ fail "restore.pod must not be the witness" }}{{ end }}
{{- end }}
{{- $site := get .Values.dataCentres $dc }}
{{- if not $site }}{{ fail (printf "restore.dataCentre is %s, which is not in dataCentres" $dc) }}{{ end }}
{{- $pod := $restore.pod | default (printf "%s-%s-0" $name $dc) }}
{{- $urls := list }}
{{- range include "qiang.podNames" . | fromJsonArray }}
{{- $urls = append $urls (printf "%s://%s.%s:7400" (include "qiang.scheme" $) . (include "qiang.domain" $)) }}
{{- end }}
{{- if not (or $restore.claim .Values.archive.enabled .Values.archive.existingClaim) }}
{{- fail "restore.claim must name the PersistentVolumeClaim that holds the archive or the backup" }}
{{- end -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-restore
  labels: {{- include "qiang.labels" (list . "restore") | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  backoffLimit: 0
  # Even a finished pod keeps its claims from being deleted.
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels: {{- include "qiang.selector" (list . "restore") | nindent 8 }}
    spec:
      {{- include "qiang.pod" (list . $site) | nindent 6 }}
      automountServiceAccountToken: false
      restartPolicy: Never
      # Only pods on the same machine can share the node's volume.
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  statefulset.kubernetes.io/pod-name: {{ $pod }}
      containers:
        - name: restore
          {{- include "qiang.container" . | nindent 10 }}
          command: [bash, -c, {{ .Files.Get "files/restore.sh" | quote }}, restore]
          args:
            - --dc={{ $dc }}
            - --peer={{ $pod }}.{{ include "qiang.domain" . }}:7500
            {{- range $restore.args }}
            - {{ . | quote }}
            {{- end }}
          env:
            - {name: VOLUME, value: /var/lib/qiang}
            - {name: BACKUP, value: {{ printf "/backup/%s" ($restore.path | default "archive") | quote }}}
            - {name: NODES, value: {{ join " " $urls | quote }}}
            - {name: WAIT_SECONDS, value: "180"}
            - name: RESTART_COMMAND
              value: kubectl -n {{ .Release.Namespace }} delete pods -l app.kubernetes.io/instance={{ .Release.Name }},app.kubernetes.io/component=node
            {{- if .Values.tls.httpSecret }}
            - {name: CURL_CA_BUNDLE, value: /etc/qiang/http-tls/ca.crt}
            {{- end }}
          resources: {{- toYaml ($restore.resources | default dict) | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/qiang}
            - {name: backup, mountPath: /backup, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.tls.httpSecret }}
            - {name: http-tls, mountPath: /etc/qiang/http-tls, readOnly: true}
            {{- end }}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-{{ $pod }}}
        - name: backup
          persistentVolumeClaim: {claimName: {{ $restore.claim | default (include "qiang.archiveClaim" .) | quote }}}
        - {name: tmp, emptyDir: {}}
        {{- with .Values.tls.httpSecret }}
        - name: http-tls
          secret:
            secretName: {{ . | quote }}
            items:
              - {key: ca.crt, path: ca.crt}
        {{- end }}
{{- end }}
