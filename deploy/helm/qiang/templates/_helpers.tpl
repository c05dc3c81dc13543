{{/* The prefix of all object names. A StatefulSet's name may have 52 characters, and a data centre's 14. */}}
{{- define "qiang.name" -}}
{{- $name := ternary .Release.Name (printf "%s-qiang" .Release.Name) (contains "qiang" .Release.Name) -}}
{{- if gt (len $name) 37 }}{{ fail (printf "the name %s is longer than 37 characters; choose a shorter release name" $name) }}{{ end -}}
{{- $name -}}
{{- end }}

{{/* Takes a list of the root context and a component. */}}
{{- define "qiang.selector" -}}
app.kubernetes.io/name: qiang
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Takes a list of the root context and a component. */}}
{{- define "qiang.labels" -}}
{{- $root := first . -}}
{{ include "qiang.selector" . }}
app.kubernetes.io/version: {{ $root.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ $root.Release.Service }}
helm.sh/chart: {{ printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_" }}
{{- end }}

{{/* The data centres and the witness, as YAML: each becomes a StatefulSet. */}}
{{- define "qiang.sites" -}}
{{- $sites := deepCopy .Values.dataCentres -}}
{{- if .Values.witness.enabled }}{{ $_ := set $sites "witness" (merge (dict "replicas" 1) .Values.witness) }}{{ end -}}
{{- toYaml $sites -}}
{{- end }}

{{- define "qiang.nodeCount" -}}
{{- $count := 0 -}}
{{- range include "qiang.sites" . | fromYaml }}{{ $count = add $count .replicas }}{{ end -}}
{{- $count -}}
{{- end }}

{{/* The DNS name of all nodes. Each node also has the name POD.DOMAIN. */}}
{{- define "qiang.domain" -}}
{{ include "qiang.name" . }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/*
The address that a process listens on. Takes a list of the root context, a section of the settings and a port. The
default has the address family of settings.http.listen. Services and probes need that port on the pod's address, so
a setting with another host or port is ignored, and NOTES.txt warns about it.
*/}}
{{- define "qiang.listen" -}}
{{- $settings := (first .).Values.settings | default dict -}}
{{- $v4 := printf "0.0.0.0:%d" (last .) -}}
{{- $v6 := printf "[::]:%d" (last .) -}}
{{- $default := ternary $v6 $v4 (eq (dig "http" "listen" "" $settings | toString) "[::]:7400") -}}
{{- $address := dig (index . 1) "listen" "" $settings | toString -}}
{{- ternary $address $default (has $address (list $v4 $v6)) -}}
{{- end }}

{{- define "qiang.scheme" -}}
{{ ternary "http" "https" (empty .Values.tls.httpSecret) }}
{{- end }}

{{/* The value of --server for a client that fails over between the nodes. */}}
{{- define "qiang.servers" -}}
{{- $servers := list -}}
{{- range $dc, $site := .Values.dataCentres -}}
{{- range until (int $site.replicas) -}}
{{- $host := printf "%s-%s-%d.%s" (include "qiang.name" $) $dc . (include "qiang.domain" $) -}}
{{- $servers = append $servers (printf "%s://%s:7400" (include "qiang.scheme" $) $host) -}}
{{- end -}}
{{- end -}}
{{- join "," $servers -}}
{{- end }}

{{- define "qiang.secret" -}}
{{ .Values.auth.existingSecret | default (include "qiang.name" .) }}
{{- end }}

{{/*
"true" if the generated Secret has a token of the role events. An upgrade never adds one, because the nodes of 0.10.0
and earlier would reject the token file while they still run, and after a rollback.
*/}}
{{- define "qiang.hasEventsToken" -}}
{{- if not .Values.auth.existingSecret -}}
{{- $old := (lookup "v1" "Secret" .Release.Namespace (include "qiang.name" .)).data | default dict -}}
{{- if or (hasKey $old "events-token") (not (or .Release.IsUpgrade $old)) }}true{{ end -}}
{{- end -}}
{{- end }}

{{/* The fields that all pods share. Takes a list of the root context and the values that place the pod. */}}
{{- define "qiang.pod" -}}
{{- $values := (first .).Values -}}
enableServiceLinks: false
securityContext: {{- toYaml $values.podSecurityContext | nindent 2 }}
{{- with $values.priorityClassName }}
priorityClassName: {{ . | quote }}
{{- end }}
{{- with $values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{- end }}
{{- with (last .).nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with (last .).tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "qiang.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
{{- end }}

{{/* The spec of a PersistentVolumeClaim. Takes a `storage` value. */}}
{{- define "qiang.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .className }}
storageClassName: {{ . | quote }}
{{- end }}
resources:
  requests:
    storage: {{ .size | quote }}
{{- end }}

{{/* The sink and the archiver, as YAML, if they are enabled. */}}
{{- define "qiang.readers" -}}
{{- $readers := dict -}}
{{- if .Values.sink.enabled }}{{ $_ := set $readers "sink" .Values.sink }}{{ end -}}
{{- if .Values.archive.enabled }}{{ $_ := set $readers "archiver" .Values.archive }}{{ end -}}
{{- toYaml $readers -}}
{{- end }}

{{- define "qiang.archiveClaim" -}}
{{ .Values.archive.existingClaim | default (printf "%s-archive" (include "qiang.name" .)) }}
{{- end }}

{{/* The names of all nodes' pods, as JSON. */}}
{{- define "qiang.podNames" -}}
{{- $pods := list -}}
{{- range $dc, $site := include "qiang.sites" . | fromYaml -}}
{{- range until (int $site.replicas) }}{{ $pods = append $pods (printf "%s-%s-%d" (include "qiang.name" $) $dc .) }}{{ end -}}
{{- end -}}
{{- toJson $pods -}}
{{- end }}

{{/* Refuses the layouts with which the nodes would never form a cluster. */}}
{{- define "qiang.checkLayout" -}}
{{- $names := keys .Values.dataCentres | sortAlpha -}}
{{- if gt (len $names) 2 -}}
{{- fail (printf "a cluster has at most two data centres, but dataCentres has %s; set an entry to null to remove it. For a third zone, pass --set witness.enabled=true, as in values-three-zones.yaml" (join ", " $names)) -}}
{{- end -}}
{{- $count := include "qiang.nodeCount" . | int -}}
{{- if gt $count 64 }}{{ fail (printf "a cluster has at most 64 nodes, but the replicas add up to %d" $count) }}{{ end -}}
{{- if and (gt $count 1) ((.Values.settings).node).id -}}
{{- fail "settings.node.id would give all nodes the same id; remove it, and the nodes choose their own" -}}
{{- end -}}
{{- end }}

{{/*
Refuses two sites that are not kept apart, because the loss of their zone would lose acknowledged orders. That is the
case if they name the same zone, or if one machine can match both nodeSelectors.
*/}}
{{- define "qiang.checkZones" -}}
{{- $sites := include "qiang.sites" . | fromYaml -}}
{{- range $name, $site := $sites -}}
{{- range $otherName, $other := omit $sites $name -}}
{{- $selector := $site.nodeSelector | default dict -}}
{{- $otherSelector := $other.nodeSelector | default dict -}}
{{- $zone := get $selector "topology.kubernetes.io/zone" -}}
{{- $hasSameZone := and $zone (eq (toString $zone) (get $otherSelector "topology.kubernetes.io/zone" | toString)) -}}
{{- $mayShareMachine := true -}}
{{- range $label, $value := $selector -}}
{{- if and (hasKey $otherSelector $label) (ne (toString $value) (get $otherSelector $label | toString)) }}{{ $mayShareMachine = false }}{{ end -}}
{{- end -}}
{{- if or $hasSameZone $mayShareMachine -}}
{{- fail (printf "%q and %q may run in one zone, and lose their data together. Give each data centre and the witness a nodeSelector with a zone of its own, under the same label, as in values-three-zones.yaml. For a test cluster, set allowSharedZone=true. Set it also for an existing release, because new zones could strand its volumes" $name $otherName) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/*
What protects the peer port: "secret" for tls.peerSecret, "generated" for the chart's own certificates, or "settings".
Refuses a port that nothing protects. The NetworkPolicy does not count, because many clusters ignore it.

Nodes with and without TLS cannot connect to each other, so only a first installation begins to generate certificates.
*/}}
{{- define "qiang.peerProtection" -}}
{{- $peer := (.Values.settings).peer | default dict -}}
{{- $makesTokens := not .Values.auth.existingSecret -}}
{{- $old := dict -}}
{{- if $makesTokens }}{{ $old = (lookup "v1" "Secret" .Release.Namespace (include "qiang.name" .)).data | default dict }}{{ end -}}
{{- if .Values.tls.peerSecret -}}
secret
{{- else if $peer.tls_certificate -}}
settings
{{- else if hasKey $old "peer-tls.crt" -}}
{{- include "qiang.checkPeerNames" (list . (get $old "peer-tls.crt" | b64dec)) -}}
generated
{{- else if eq (toString $peer.trusted_network) "true" -}}
settings
{{- else if and $makesTokens (not .Release.IsUpgrade) (not $old) -}}
generated
{{- else if and $makesTokens (not $old) -}}
{{- fail "the chart cannot read this release's Secret, which has the nodes' certificates. To preview an upgrade, pass --dry-run=server and change no value, because other previews do not connect to the cluster. If this is no preview, put the Secret back. Only if the nodes already run without TLS, make sure that your network plugin enforces the NetworkPolicy for port 7500, and set settings.peer.trusted_network=true" -}}
{{- else -}}
{{- fail "any pod could read and change all data through the peer port, because many clusters ignore a NetworkPolicy. For a first installation, set tls.peerSecret. Nodes that already run without TLS cannot connect to nodes with it: make sure that your network plugin enforces the policy for port 7500, and set settings.peer.trusted_network=true" -}}
{{- end -}}
{{- end }}

{{/*
Refuses a generated certificate that lacks the nodes' names. The CA's key is not kept, so the chart cannot issue
another one. Takes a list of the root context and the certificate's PEM text.

Helm cannot parse a certificate, so this looks for the name's DER encoding: its length, and then its text.
*/}}
{{- define "qiang.checkPeerNames" -}}
{{- $name := printf "*.%s" (include "qiang.domain" (first .)) -}}
{{- $der := regexReplaceAll "-----[A-Z ]+-----|\\s" (last .) "" | b64dec -}}
{{- if not (contains (printf "%02x%x" (len $name) $name) (printf "%x" $der)) -}}
{{- fail (printf "the generated certificate is not valid for %s, so the nodes could not connect to each other. Set clusterDomain back to its value at the installation. If that value was wrong, uninstall the release and install it again, which keeps the volumes and generates new certificates and tokens" $name) -}}
{{- end -}}
{{- end }}

{{/*
The spec of a pod that runs files/NAME.sh with access to the Kubernetes API. Takes a list of the root context, NAME
and further environment variables. It runs wherever any node can, so the loss of a zone does not stop it.
*/}}
{{- define "qiang.apiPod" -}}
{{- $root := first . -}}
{{- $sites := include "qiang.sites" $root | fromYaml -}}
{{- $terms := list -}}
{{- $tolerations := list -}}
{{- range $site := $sites -}}
{{- $expressions := list -}}
{{- range $key, $value := $site.nodeSelector -}}
{{- $expressions = append $expressions (dict "key" $key "operator" "In" "values" (list $value)) -}}
{{- end -}}
{{- if $expressions }}{{ $terms = append $terms (dict "matchExpressions" $expressions) }}{{ end -}}
{{- range $site.tolerations }}{{ $tolerations = append $tolerations . }}{{ end -}}
{{- end -}}
{{ include "qiang.pod" (list $root (dict "tolerations" (uniq $tolerations))) }}
{{- /* A site without a nodeSelector allows every machine. */}}
{{- if eq (len $terms) (len $sites) }}
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: {{- toYaml $terms | nindent 8 }}
{{- end }}
serviceAccountName: {{ include "qiang.name" $root }}-rollout
containers:
  - name: {{ index . 1 }}
    {{- include "qiang.container" $root | nindent 4 }}
    command:
      - bash
      - -c
      - |
        {{- $root.Files.Get "files/api.sh" | nindent 8 }}
        {{- $root.Files.Get (printf "files/%s.sh" (index . 1)) | nindent 8 }}
    env:
      - {name: NAMESPACE, value: {{ $root.Release.Namespace | quote }}}
      - {name: RELEASE, value: {{ $root.Release.Name | quote }}}
      {{- range $name, $value := last . }}
      - {name: {{ $name }}, value: {{ $value | quote }}}
      {{- end }}
    resources:
      requests: {cpu: 50m, memory: 64Mi}
      limits: {memory: 128Mi}
    volumeMounts:
      - {name: tmp, mountPath: /tmp}
volumes:
  - {name: tmp, emptyDir: {}}
{{- end }}
