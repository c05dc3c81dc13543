{{- include "qiang.checkLayout" . }}
{{- if not .Values.allowSharedZone }}{{ include "qiang.checkZones" . }}{{ end }}
{{- $peerProtection := include "qiang.peerProtection" . }}
{{- $peerFiles := get (dict "secret" "/etc/qiang/peer-tls/" "generated" "/etc/qiang/auth/peer-") $peerProtection }}
{{- $name := include "qiang.name" . }}
{{- $domain := include "qiang.domain" . }}
{{- $scheme := include "qiang.scheme" . | upper }}
{{- range $dc, $site := include "qiang.sites" . | fromYaml }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-{{ $dc }}
  labels: {{- include "qiang.labels" (list $ "node") | nindent 4 }}
spec:
  replicas: {{ $site.replicas }}
  serviceName: {{ $name }}-peers
  # No node is ready until the others have started.
  podManagementPolicy: Parallel
  # RollingUpdate would restart one node of every data centre at once, and lose the quorum.
  # The Job in rollout.yaml restarts the nodes instead.
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      {{- include "qiang.selector" (list $ "node") | nindent 6 }}
      qiang/dc: {{ $dc | quote }}
  template:
    metadata:
      labels:
        {{- include "qiang.selector" (list $ "node") | nindent 8 }}
        qiang/dc: {{ $dc | quote }}
        qiang/witness: {{ eq $dc "witness" | quote }}
        {{- with $.Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        # A node does not watch its token file, so changed tokens need a restart.
        checksum/tokens: {{ print (toJson $.Values.auth.tokens) (include "qiang.hasEventsToken" $) | sha256sum | quote }}
        {{- if $.Values.foundCluster }}
        # A waiting node needs a restart to expect another number of nodes.
        qiang/expect: {{ include "qiang.nodeCount" $ | quote }}
        {{- end }}
        {{- with $.Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "qiang.pod" (list $ $site) | nindent 6 }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 45
      affinity:
        podAntiAffinity:
          {{- if eq $.Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "qiang.selector" (list $ "node") | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "qiang.selector" (list $ "node") | nindent 20 }}
          {{- end }}
      containers:
        - name: qiang
          {{- include "qiang.container" $ | nindent 10 }}
          args:
            - serve
            - --dc={{ $dc }}
            - --peers={{ $domain }}:7500
            {{- if $.Values.foundCluster }}
            - --expect=$(EXPECT)
            {{- end }}
            - --data-dir=/var/lib/qiang/data
            - {{ include "qiang.listen" (list $ "http" 7400) | printf "--listen=%s" | quote }}
            - {{ include "qiang.listen" (list $ "peer" 7500) | printf "--peer-listen=%s" | quote }}
            - --peer-advertise=$(QIANG_NODE__NAME).{{ $domain }}:7500
            {{- if $.Values.redis.enabled }}
            - {{ include "qiang.listen" (list $ "redis" 6379) | printf "--redis-listen=%s" | quote }}
            {{- end }}
          {{- if $.Values.foundCluster }}
          # See founding.yaml.
          envFrom:
            - configMapRef: {name: {{ $name }}-founding}
            - configMapRef: {name: {{ $name }}-founded}
          {{- end }}
          env:
            # A node that has lost its volume replaces the member with the same name.
            - name: QIANG_NODE__NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: QIANG_PEER__SECRET, value: "@/etc/qiang/auth/peer-secret"}
            - {name: QIANG_HTTP__TOKENS, value: "@/etc/qiang/auth/tokens"}
            {{- if $.Values.tls.httpSecret }}
            - {name: QIANG_HTTP__TLS_CERTIFICATE, value: /etc/qiang/http-tls/tls.crt}
            - {name: QIANG_HTTP__TLS_KEY, value: /etc/qiang/http-tls/tls.key}
            # For the command line in `kubectl exec`.
            - {name: QIANG_SERVER, value: "https://$(QIANG_NODE__NAME).{{ $domain }}:7400"}
            - {name: QIANG_CA, value: /etc/qiang/http-tls/ca.crt}
            {{- end }}
            {{- with $peerFiles }}
            - {name: QIANG_PEER__TLS_CERTIFICATE, value: {{ . }}tls.crt}
            - {name: QIANG_PEER__TLS_KEY, value: {{ . }}tls.key}
            - {name: QIANG_PEER__TLS_AUTHORITY, value: {{ . }}ca.crt}
            {{- end }}
            {{- range $section, $keys := $.Values.settings }}
            {{- range $key, $value := $keys }}
            {{- if kindIs "slice" $value }}{{ $value = join "," $value }}{{ end }}
            - name: {{ printf "QIANG_%s__%s" $section $key | upper }}
              {{- /* Helm would print a large number as 3.3554432e+07. */}}
              value: {{ ternary $value (toJson $value) (kindIs "string" $value) | quote }}
            {{- end }}
            {{- end }}
          ports:
            - {name: http, containerPort: 7400}
            - {name: peer, containerPort: 7500}
            {{- if $.Values.redis.enabled }}
            - {name: redis, containerPort: 6379}
            {{- end }}
          # A node may need minutes to load its snapshot and replay its log.
          startupProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 900
          # /livez does not depend on the quorum, so an outage restarts no node.
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # An election must not take all nodes out of the Service.
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          # Keep serving until the Service has stopped sending new connections.
          lifecycle:
            preStop:
              exec:
                command: [sleep, "3"]
          resources: {{- toYaml ($site.resources | default $.Values.resources) | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/qiang}
            - {name: tmp, mountPath: /tmp}
            - {name: auth, mountPath: /etc/qiang/auth, readOnly: true}
            {{- if $.Values.tls.httpSecret }}
            - {name: http-tls, mountPath: /etc/qiang/http-tls, readOnly: true}
            {{- end }}
            {{- if $.Values.tls.peerSecret }}
            - {name: peer-tls, mountPath: /etc/qiang/peer-tls, readOnly: true}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        - name: auth
          secret:
            secretName: {{ include "qiang.secret" $ | quote }}
            defaultMode: 0440
            items:
              - {key: peer-secret, path: peer-secret}
              - {key: tokens, path: tokens}
              {{- if eq $peerProtection "generated" }}
              - {key: peer-ca.crt, path: peer-ca.crt}
              - {key: peer-tls.crt, path: peer-tls.crt}
              - {key: peer-tls.key, path: peer-tls.key}
              {{- end }}
        {{- with $.Values.tls.httpSecret }}
        - name: http-tls
          secret: {secretName: {{ . | quote }}, defaultMode: 0440}
        {{- end }}
        {{- with $.Values.tls.peerSecret }}
        - name: peer-tls
          secret: {secretName: {{ . | quote }}, defaultMode: 0440}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec: {{- include "qiang.claim" (merge (dict) ($site.storage | default dict) $.Values.storage) | nindent 8 }}
{{- end }}
