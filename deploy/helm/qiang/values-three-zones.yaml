# One node in each of three zones. The cluster survives the loss of any zone without an operator.
# Replace the zones' names. For five nodes, give both data centres two replicas.
dataCentres:
  a:
    replicas: 1
    nodeSelector: {topology.kubernetes.io/zone: zone-a}
  b:
    replicas: 1
    nodeSelector: {topology.kubernetes.io/zone: zone-b}
witness:
  enabled: true
  nodeSelector: {topology.kubernetes.io/zone: zone-c}
