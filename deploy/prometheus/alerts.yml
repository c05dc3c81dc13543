# Alert rules for qiang. docs/operations/monitoring.md says what to do about each alert.
# critical: buyers are affected, or about to be. warning: the cluster sells, but needs somebody.
# All shards are in one log, so shard 0 stands for all where the log is meant.

groups:
  - name: qiang
    interval: 5s
    rules:
      # Only the leader decides: the other nodes show 0. A failover takes about a second.
      - alert: QiangNotSelling
        expr: |
          min by (job) (max by (job, shard) (qiang_shard_deciding{shard!="meta"} * qiang_shard_has_quorum)) == 0
          or max by (job) (up{job=~"qiang.*"}) == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} does not sell: no node that answers decides with a quorum"

      - alert: QiangSecondLife
        expr: max by (job) (qiang_second_life) == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} was recovered on both sides, which sell the same units"

      - alert: QiangStorageFaulted
        expr: qiang_storage_faulted == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} takes no more writes"

      - alert: QiangGrabsFail
        expr: sum by (job, result) (increase(qiang_grabs_total{result=~"unavailable|outcome_unknown"}[1m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} answers grabs with {{ $labels.result }}"

      - alert: QiangOverloaded
        expr: sum by (job, instance) (increase(qiang_grabs_total{result="overloaded"}[1m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses grabs as overloaded"

      - alert: QiangConnectionsRefused
        expr: increase(qiang_connections_refused_total[1m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has as many connections as it may, and closes further ones"

      - alert: QiangNodeDown
        expr: up{job=~"qiang.*"} == 0
        for: 15s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gives no metrics"

      - alert: QiangNotScraped
        expr: absent(up{job=~"qiang.*"})
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "no job's name begins with qiang, so nobody notices a node that is down"

      - alert: QiangNodeCutOff
        expr: |
          min by (job, instance) (qiang_shard_has_quorum) == 0
          and on (job) max by (job) (qiang_shard_deciding{shard="0"} * qiang_shard_has_quorum) == 1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs, but has no part in the quorum of the others"

      # Nodes are scraped at different moments, so under load their present indexes always differ.
      - alert: QiangNodeBehind
        expr: |
          max by (job, instance) (qiang_shard_applied_index{shard="0"})
          < on (job) group_left max by (job) (qiang_shard_commit_index{shard="0"} offset 30s)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lacks what was committed half a minute ago"

      - alert: QiangLeaderUnsteady
        expr: max by (job) (changes(qiang_shard_term{shard="0"}[5m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has had more than three elections in five minutes"

      # Each node tells the clocks of all: the label `node` is the one that is off.
      - alert: QiangClockOff
        expr: max by (job, node) (abs(qiang_clock_offset_seconds)) > 0.5
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "the clock of node {{ $labels.node }} is off by more than half a second"

      # Every grab waits for a sync.
      - alert: QiangDiskSlow
        expr: histogram_quantile(0.99, rate(qiang_storage_sync_duration_seconds_bucket[1m])) > 0.05
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "one sync in a hundred takes {{ $labels.instance }} more than 50 ms"

      # The disks of all nodes fill alike, so no other node can stand in.
      - alert: QiangDiskFills
        expr: qiang_storage_free_bytes < 5 * 2^30 or predict_linear(qiang_storage_free_bytes[10m], 3600) < 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has less than 5 GiB free, or fills its disk within an hour"

      - alert: QiangLimitsLeftLowered
        expr: max by (job) (qiang_degraded) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "the limits of {{ $labels.job }} have been lowered for an hour"
