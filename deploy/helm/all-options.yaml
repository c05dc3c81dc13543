# Values that enable every optional part of the chart, except a restore and a primary, which excludes the witness.
# deploy/check renders and installs them.
dataCentres:
  a: {nodeSelector: {topology.kubernetes.io/zone: zone-a}}
  b: {nodeSelector: {topology.kubernetes.io/zone: zone-b}}
witness: {enabled: true, nodeSelector: {topology.kubernetes.io/zone: zone-c}}
redis: {enabled: true}
tls: {httpSecret: tls, peerSecret: tls}
sink: {enabled: true, database: "mysql://qiang@mariadb/qiang", passwordSecret: database}
archive: {enabled: true}
serviceMonitor: {enabled: true}
prometheusRule: {enabled: true}
rollout: {settleSeconds: 3}
settings:
  storage: {memtable_bytes: 16777216}
  # The rehearsal runs five nodes and Kubernetes on one machine.
  peer: {election_timeout_ms: 2000}
