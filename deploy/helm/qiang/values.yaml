# docs/operations/kubernetes.md in qiang's repository explains how to use this chart.

image:
  # A released chart names the released image. In a checkout, set the image that you built.
  repository: qiang
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# One StatefulSet for each of at most two data centres. Set an entry to null to remove it.
# Pin each one to its zone with nodeSelector, so that no zone has all copies of an order.
# An entry may also have its own tolerations, resources and storage.
dataCentres:
  a:
    replicas: 2
    nodeSelector: {}
    # topology.kubernetes.io/zone: zone-a
  b:
    replicas: 2
    nodeSelector: {}

# A voter in a third zone. Enable it if you have three zones: the cluster then survives the loss of
# any one. Give both data centres one replica for three nodes, or two for five.
# It stores all data, so it needs the full size. It takes the same keys as a data centre, except replicas.
witness:
  enabled: false
  nodeSelector: {}

# Each two of the data centres and the witness need a common label with different values in their
# nodeSelectors, unless this is true. Set it for a test cluster, and for a release that was installed
# without such labels: new zones could strand its volumes.
allowSharedZone: false

# The data centre that keeps selling alone if the other one fails. It excludes a witness.
# A Job sets it. Emptying the value changes nothing: run `qiang raft primary --none` for that.
primary:
  dataCentre: ""
  # How long the other data centre may store nothing before the primary continues alone.
  timeoutMs: 5000

# Whether the nodes may found a cluster. A release founds only one: after the loss of all volumes,
# its nodes wait for a restore. So does a new installation that finds that cluster's volume claims,
# with exceptions such as archive.existingClaim. Set it to false if no new installation may found one.
foundCluster: true

# "required" never puts two nodes on one machine. "preferred" allows it, for test clusters.
antiAffinity: required

# A node keeps all orders in memory. The memory limit is its budget: near it, the cluster refuses
# new grabs. Keep the request equal to the limit. 2Gi holds about 3 million orders.
resources:
  requests: {cpu: "1", memory: 2Gi}
  limits: {memory: 2Gi}

# The volume of each node. It must honour fsync. An empty className selects the default class.
storage:
  size: 20Gi
  className: ""

# Further node settings, by section and key, such as: {log: {format: json}}
# For pods with IPv6 addresses, set {http: {listen: "[::]:7400"}}. All other ports then follow.
# The chart itself decides node.dc, node.data_dir, peer.advertise and discovery.peers.
settings: {}

auth:
  # A Secret with the keys peer-secret and tokens, plus sink.tokenKey for the sink, feed-token for the
  # archiver, monitor-token for the ServiceMonitor, and admin-token for a primary. If empty, the chart
  # generates one. With your own, also set tls.peerSecret or settings.peer.trusted_network.
  existingSecret: ""
  # More lines for the generated token file, as printed by `qiang token new`.
  tokens: []

# Names of Secrets with the keys tls.crt, tls.key and ca.crt.
tls:
  # If empty, clients connect without TLS.
  httpSecret: ""
  # If empty, a first installation that generates the tokens also generates certificates for the nodes.
  # Set it only at the first installation: nodes cannot connect to nodes with another CA, or without TLS.
  peerSecret: ""

# The Service for clients. It sends requests to ready nodes of the data centres.
service:
  type: ClusterIP
  annotations: {}

# Serve the Redis protocol on port 6379.
redis:
  enabled: false

# Admit only this release's nodes to the peer port. Many clusters ignore such a policy, so the chart
# relies on it only if you set settings.peer.trusted_network, in place of TLS between the nodes.
networkPolicy:
  enabled: true

# After an upgrade or a rollback, a Job restarts the outdated nodes one at a time.
rollout:
  # If false, a node keeps its old version and settings until you delete its pod. The chart then
  # has no access to the Kubernetes API, so set foundCluster to false once the cluster exists.
  enabled: true
  # How long all nodes must have been ready before the next one is restarted.
  settleSeconds: 10
  timeoutSeconds: 1800

# Copy all orders to MySQL, MariaDB or PostgreSQL.
sink:
  enabled: false
  # Such as mysql://qiang@mariadb/qiang, without a password.
  database: ""
  # A Secret with the database password in the key "password".
  passwordSecret: ""
  # The key of the sink's token in auth.existingSecret. That token needs the role events.
  # Default: events-token if the chart has generated it, and otherwise feed-token.
  tokenKey: ""
  # A Secret with the database's certificate authority in the key "ca.crt". To use it, add a
  # parameter to `database`: root_cert_path=/etc/qiang/database-ca/ca.crt for MySQL and MariaDB, or
  # sslrootcert with the same path for PostgreSQL.
  caSecret: ""
  args: [--create-tables]
  # The volume for the files of --reconcile: the lost orders, and a backup of the tables. It survives
  # `helm uninstall`. Default: the size and className of a node's volume.
  storage: {}
  # Set it to false if your cluster cannot provision that volume. The files are then lost with the pod.
  persistent: true
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  nodeSelector: {}
  tolerations: []

# Continuous backup to a volume of its own, which survives `helm uninstall`.
archive:
  enabled: false
  args: [--keep, 7d]
  # A PersistentVolumeClaim to use instead of a new one.
  existingClaim: ""
  storage:
    size: 100Gi
    className: ""
  resources:
    requests: {cpu: 100m, memory: 256Mi}
  nodeSelector: {}
  tolerations: []

# Restore to one node, with a Job. It refuses unless all nodes are waiting with
# empty volumes. The archiver is stopped meanwhile, so enable this for one upgrade only.
restore:
  enabled: false
  # The PersistentVolumeClaim to read. Default: the archive's.
  claim: ""
  # An archive's directory or a backup file on that volume.
  path: archive
  # The node to restore to. Its machine must be able to mount that volume. Default: the first pod of dataCentre.
  pod: ""
  # Default: the first data centre.
  dataCentre: ""
  # More arguments for `qiang restore`, such as [--series=1]. The Job adds --replace, unless they include --copy.
  args: []
  # The Job runs on the node's machine, and needs as much memory as a node with all orders.
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  # The dashboard needs 5 s or less.
  interval: 5s
  labels: {}

# The alert rules. Needs the Prometheus Operator. They cover all clusters that Prometheus scrapes,
# so enable them in one release only.
prometheusRule:
  enabled: false
  labels: {}

# These apply to all pods. A platform that assigns user ids needs the three ids set to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 740
  runAsGroup: 740
  fsGroup: 740
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
priorityClassName: ""

# These apply to the pods of the nodes.
podAnnotations: {}
podLabels: {}

# The generated certificates contain this domain, so an upgrade cannot change it.
clusterDomain: cluster.local
