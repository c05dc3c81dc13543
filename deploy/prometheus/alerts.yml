# Alert rules for qiang. docs/operations/alerts.md says what to do about each alert.
# critical: buyers are affected, or soon will be. warning: the cluster still sells, but an operator must act.
# All shards share one log, so rules about the log only need to check shard 0.

groups:
  - name: qiang
    interval: 5s
    rules:
      # Only the leader accepts writes, so the other nodes report 0. A failover takes about a second.
      # A leader that has a cause for not selling counts as 0 too.
      - alert: QiangNotSelling
        expr: |
          min by (job) (max by (job, shard) (
            (qiang_shard_deciding{shard!="meta"} * qiang_shard_has_quorum unless on (job, instance) qiang_not_selling == 1)
            or qiang_shard_deciding{shard!="meta"} * 0
          )) == 0
          or max by (job) (up{job=~"qiang.*"}) == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.job }} is not selling:
            {{- range printf "count by (cause) (qiang_not_selling{job=%q} == 1)" $labels.job | query | sortByLabel "cause" }}
            {{ .Labels.cause }}{{ else }} no reachable node is a leader with a quorum{{ end }}

      - alert: QiangAwaitsTakeOver
        expr: max by (job) (qiang_not_selling{cause="awaits_take_over"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} may lack orders, and sells nothing yet: recover the paid orders first, and then run `qiang raft take-over`"

      - alert: QiangSecondLife
        expr: >
          max by (job, peer_address) (qiang_second_life_peer) == 1
          or on (job) max by (job) (qiang_second_life) == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has a split brain{{ with $labels.peer_address }} with the node at {{ . }}{{ end }}: two clusters have the same stock"

      - alert: QiangNodeDiverged
        expr: qiang_diverged == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has committed entries that the leader lacks: acknowledged writes are lost"

      - alert: QiangReplicasDiffer
        expr: max by (job) (qiang_replicas_differ) == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has replicas with different states: a change of leader can lose orders"

      - alert: QiangStorageFaulted
        expr: qiang_storage_faulted == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a storage fault and rejects all writes"

      - alert: QiangGrabsFail
        expr: sum by (job, result) (increase(qiang_grabs_total{result=~"unavailable|outcome_unknown"}[1m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} is failing grabs with {{ $labels.result }}"

      - alert: QiangConfirmsFail
        expr: sum by (job, result) (increase(qiang_order_updates_total{operation=~"confirm|settle", result=~"overloaded|unavailable|outcome_unknown"}[1m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} is failing payment confirmations with {{ $labels.result }}"

      # A buyer cannot choose the total that the shop reports, so even a few cases point to the shop.
      - alert: QiangPaymentsTooLow
        expr: sum by (job) (increase(qiang_unsold_settles_total{reason="payment_too_low"}[10m])) >= 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} gets many payments that are lower than the price, so their buyers are refunded"

      - alert: QiangOverloaded
        expr: sum by (job, instance) (increase(qiang_grabs_total{result="overloaded"}[1m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is overloaded and is rejecting grabs"

      - alert: QiangMemoryFull
        expr: qiang_memory_full == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no memory for more orders, so the cluster refuses new grabs"

      - alert: QiangDisksFull
        expr: max by (job) (qiang_disk_full) == 1
        labels: {severity: critical}
        annotations:
          summary: "too few nodes of {{ $labels.job }} have disk space, so the cluster refuses new grabs"

      - alert: QiangConnectionsRefused
        expr: increase(qiang_connections_refused_total[1m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has reached its connection limit and is closing new connections"

      - alert: QiangNodeDown
        expr: up{job=~"qiang.*"} == 0
        for: 15s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is down or cannot be scraped"

      # A pod that cannot be scheduled is no scrape target, so only the other nodes can report it.
      - alert: QiangVoterMissing
        expr: max by (job) (qiang_voters_missing) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} is missing {{ $value }} of its voters, so another failure may stop sales"

      # A change of the membership passes through this state.
      - alert: QiangMajorityInOneDc
        expr: max by (job) (qiang_majority_in_one_dc) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "one data centre of {{ $labels.job }} has a majority of the voters, so its loss can lose grabs"

      - alert: QiangPrimaryAlone
        expr: max by (job) (qiang_primary_alone) == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} stores grabs in one data centre, because its primary has lost the other one"

      # The data centres rarely start at the same moment.
      - alert: QiangPrimaryWaiting
        expr: max by (job) (qiang_primary_waiting) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "sales of {{ $labels.job }} wait for the other data centre, or for qiang raft primary --continue-alone"

      - alert: QiangCertificateExpires
        expr: qiang_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the {{ $labels.certificate }} certificate of {{ $labels.instance }} has less than 14 days left"

      - alert: QiangNotScraped
        expr: absent(up{job=~"qiang.*"})
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "no scrape job's name starts with qiang, so a node that is down cannot be detected"

      - alert: QiangNodeCutOff
        expr: |
          min by (job, instance) (qiang_shard_has_quorum) == 0
          and on (job) max by (job) (qiang_shard_deciding{shard="0"} * qiang_shard_has_quorum) == 1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running but is cut off from the quorum"

      # Nodes are scraped at different times, so under load their current indexes always differ.
      # The rule therefore compares with the commit index of 30 s ago.
      - alert: QiangNodeBehind
        expr: |
          max by (job, instance) (qiang_shard_applied_index{shard="0"})
          < on (job) group_left max by (job) (qiang_shard_commit_index{shard="0"} offset 30s)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a replication lag of more than 30 seconds"

      - alert: QiangLeaderUnsteady
        expr: max by (job) (changes(qiang_shard_term{shard="0"}[5m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has had more than three elections in five minutes"

      # Each node reports the clock skew of all nodes. The label `node` names the skewed one.
      - alert: QiangClockOff
        expr: max by (job, node) (abs(qiang_clock_offset_seconds)) > 0.5
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "the clock of node {{ $labels.node }} is off by more than half a second"

      # A rotation may take five minutes to reach every node.
      - alert: QiangTokensDiffer
        expr: max by (job) (qiang_tokens_fingerprint) != min by (job) (qiang_tokens_fingerprint)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the nodes of {{ $labels.job }} accept different tokens"

      - alert: QiangReloadFailed
        expr: qiang_reload_failed == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not reload its tokens or a certificate"

      - alert: QiangStorageCorrupt
        expr: qiang_storage_corrupt == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a damaged log, and may not start again"

      # The node repairs itself within seconds. The alert lasts a day, so that it outlasts the night.
      - alert: QiangLogFilesDeleted
        expr: increase(qiang_storage_wal_files_deleted_total[1d]) > 0
        labels: {severity: warning}
        annotations:
          summary: "another program has deleted *.log files of {{ $labels.instance }}, which hold orders"

      # A sync that never ends adds nothing to the histogram of the next rule.
      - alert: QiangDiskStalled
        expr: qiang_storage_stalled == 1
        labels: {severity: warning}
        annotations:
          summary: "a sync on {{ $labels.instance }} has waited 10 seconds, so another failure may stop sales"

      # Every grab waits for an fsync.
      - alert: QiangDiskSlow
        expr: histogram_quantile(0.99, rate(qiang_storage_sync_duration_seconds_bucket[1m])) > 0.05
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "p99 fsync latency on {{ $labels.instance }} is above 50 ms"

      # All nodes' disks fill at the same rate, so failover does not help.
      - alert: QiangDiskFills
        expr: qiang_storage_free_bytes < 5 * 2^30 or predict_linear(qiang_storage_free_bytes[10m], 3600) < 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has less than 5 GiB free, or its disk will be full within an hour"

      # Retention deletes flows only after a snapshot, so such a disk no longer frees itself.
      - alert: QiangNoSpaceForSnapshot
        expr: qiang_storage_free_bytes < qiang_storage_needed_bytes
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has too little disk space for its next snapshot"

      # New grabs are refused from 90 %.
      - alert: QiangMemoryFills
        expr: qiang_memory_needed_bytes / qiang_memory_budget_bytes > 0.75
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} needs more than 75 % of its memory budget"

      - alert: QiangLimitsLeftLowered
        expr: max by (job) (qiang_degraded) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has been in degraded mode (lowered limits) for an hour"

      - alert: QiangExpiryLeftHeld
        expr: max by (job) (qiang_expiry_hold_remaining_seconds) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has held expiry for an hour, so unpaid orders keep their units"

      # Every node reports the same units, so the instance is dropped.
      - alert: QiangUnitsKept
        expr: max by (job, promotion) (qiang_promotion_kept) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.promotion }} has kept units for a waiting order for 30 minutes, so nobody can buy them"

      # The next four rules apply if you run `qiang sink --metrics`. An idle sink reports up to 20 seconds.
      - alert: QiangSinkStalled
        expr: qiang_sink_stalled_seconds > 300
        labels: {severity: warning}
        annotations:
          summary: "the sink {{ $labels.instance }} has made no progress for five minutes"

      # A webhook that rejects changes still makes progress with the others, so it need not stall.
      - alert: QiangSinkBehind
        expr: qiang_sink_lag_seconds >= 300
        labels: {severity: warning}
        annotations:
          summary: "the sink {{ $labels.instance }} has not delivered a change from five minutes ago"

      - alert: QiangSinkDeadLetters
        expr: increase(qiang_sink_dead_letters_total[1d]) > 0
        labels: {severity: warning}
        annotations:
          summary: "the sink {{ $labels.instance }} has given up changes that its webhook did not accept"

      # A sink that keeps exiting never reports a stall.
      - alert: QiangSinkDown
        expr: avg_over_time(up{job=~"sink.*"}[5m]) < 0.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the sink {{ $labels.instance }} is down, keeps exiting or cannot be scraped"

      # A pod that cannot be scheduled has no `up` series.
      - alert: QiangReaderMissing
        expr: group by (job) (last_over_time(up{job=~"(sink|archiver).*"}[1d])) unless group by (job) (up)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} had a scrape target within the last day, and now has none"

      # The nodes report this, so it needs no scrape of the archiver. The range outlasts a restart of the nodes.
      - alert: QiangBackupStalled
        expr: time() - max by (job) (max_over_time(qiang_archive_reported_timestamp_seconds[1d])) > 300
        labels: {severity: warning}
        annotations:
          summary: "no archive of {{ $labels.job }} has the changes of the last five minutes"

      # The remaining rules apply if you run `qiang archive --metrics`.
      - alert: QiangArchiveBehind
        expr: qiang_archive_lag_seconds > 60
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "the archive of {{ $labels.instance }} is more than a minute behind the cluster"

      - alert: QiangArchiveDown
        expr: up{job=~"archiver.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the archiver {{ $labels.instance }} is down or cannot be scraped"

      - alert: QiangArchiveBaseMissing
        expr: qiang_archive_base_timestamp_seconds == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the archive of {{ $labels.instance }} has lost files or has no base backup"

      - alert: QiangArchiveBaseOld
        expr: time() - qiang_archive_base_timestamp_seconds > 2 * qiang_archive_base_interval_seconds
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the archiver {{ $labels.instance }} has missed a base backup"

      - alert: QiangArchiveGap
        expr: time() - (qiang_archive_gap_timestamp_seconds > 0) < 3600
        labels: {severity: warning}
        annotations:
          summary: "the archiver {{ $labels.instance }} could not continue its log, and has started a new series"
