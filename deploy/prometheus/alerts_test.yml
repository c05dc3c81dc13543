# Tests of when each alert fires and when it must not. Run them with: promtool test rules alerts_test.yml
# A case without exp_alerts expects no alert.

rule_files: [alerts.yml]
evaluation_interval: 5s

tests:
  - name: a failover is no alert, a lost quorum is, whatever meta and other clusters do
    interval: 5s
    input_series:
      - {series: 'qiang_shard_deciding{job="qiang", instance="n1", shard="0"}', values: 1 1 0x30}
      - {series: 'qiang_shard_has_quorum{job="qiang", instance="n1", shard="0"}', values: 1 1 0 1x8 0x20}
      - {series: 'qiang_shard_deciding{job="qiang", instance="n2", shard="0"}', values: 0 0 0 1x30}
      - {series: 'qiang_shard_has_quorum{job="qiang", instance="n2", shard="0"}', values: 1 1 0 1x8 0x20}
      - {series: 'qiang_shard_deciding{job="qiang", instance="n1", shard="meta"}', values: 0x32}
      - {series: 'qiang_shard_has_quorum{job="qiang", instance="n1", shard="meta"}', values: 1x32}
      - {series: 'qiang_shard_deciding{job="qiang-other", instance="o1", shard="0"}', values: 1x32}
      - {series: 'qiang_shard_has_quorum{job="qiang-other", instance="o1", shard="0"}', values: 1x32}
    alert_rule_test:
      - {eval_time: 10s, alertname: QiangNotSelling}
      - {eval_time: 55s, alertname: QiangNotSelling}
      - eval_time: 70s
        alertname: QiangNotSelling
        exp_alerts:
          - exp_labels: {severity: critical, job: qiang}
            exp_annotations: {summary: "qiang is not selling: no reachable node is a leader with a quorum"}
      - {eval_time: 2m, alertname: QiangNodeCutOff}

  - name: a leader that keeps its quorum on a hanging disk does not sell, and a cut-off follower is no outage
    interval: 5s
    input_series:
      - {series: 'qiang_shard_deciding{job="qiang", instance="n1", shard="0"}', values: 1x20}
      - {series: 'qiang_shard_has_quorum{job="qiang", instance="n1", shard="0"}', values: 1x20}
      - {series: 'qiang_not_selling{job="qiang", instance="n1", cause="disk_stalled"}', values: 0x9 1x10}
      - {series: 'qiang_not_selling{job="qiang", instance="n1", cause="no_leader"}', values: 0x20}
      - {series: 'qiang_storage_stalled{job="qiang", instance="n1"}', values: 0x11 1x8}
      - {series: 'qiang_shard_deciding{job="qiang", instance="n2", shard="0"}', values: 0x20}
      - {series: 'qiang_shard_has_quorum{job="qiang", instance="n2", shard="0"}', values: 0x9 1x10}
      - {series: 'qiang_not_selling{job="qiang", instance="n2", cause="no_leader"}', values: 1x9 0x10}
      - {series: 'qiang_storage_stalled{job="qiang", instance="n2"}', values: 0x20}
    alert_rule_test:
      - {eval_time: 45s, alertname: QiangNotSelling}
      - {eval_time: 55s, alertname: QiangDiskStalled}
      - eval_time: 60s
        alertname: QiangNotSelling
        exp_alerts:
          - exp_labels: {severity: critical, job: qiang}
            exp_annotations: {summary: "qiang is not selling: disk_stalled"}
      - eval_time: 60s
        alertname: QiangDiskStalled
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang, instance: n1}
            exp_annotations: {summary: "a sync on n1 has waited 10 seconds, so another failure may stop sales"}

  - name: one node dies, then the last
    interval: 5s
    input_series:
      - {series: 'up{job="qiang", instance="n1"}', values: 1 0x20}
      - {series: 'up{job="qiang", instance="n2"}', values: 1x10 0x10}
      - {series: 'up{job="other", instance="x"}', values: 0x21}
    alert_rule_test:
      - {eval_time: 15s, alertname: QiangNodeDown}
      - eval_time: 20s
        alertname: QiangNodeDown
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang, instance: n1}
            exp_annotations: {summary: "n1 is down or cannot be scraped"}
      - {eval_time: 50s, alertname: QiangNotSelling}
      - eval_time: 65s
        alertname: QiangNotSelling
        exp_alerts:
          - exp_labels: {severity: critical, job: qiang}
            exp_annotations: {summary: "qiang is not selling: no reachable node is a leader with a quorum"}
      - {eval_time: 90s, alertname: QiangNotScraped}

  - name: the job has another name
    interval: 5s
    input_series:
      - {series: 'up{job="flash-sale", instance="n1"}', values: 1x20}
    alert_rule_test:
      - eval_time: 1m
        alertname: QiangNotScraped
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "no scrape job's name starts with qiang, so a node that is down cannot be detected"}

  - name: what cannot wait is told at once
    interval: 5s
    input_series:
      - {series: 'qiang_second_life{job="qiang", instance="n1"}', values: 0 1}
      - {series: 'qiang_second_life_peer{job="qiang", instance="n1", peer_address="n5:7500"}', values: _ 1}
      - {series: 'qiang_second_life{job="qiang-older", instance="n7"}', values: 0 1}
      - {series: 'qiang_storage_faulted{job="qiang", instance="n1"}', values: 0 1}
    alert_rule_test:
      - {eval_time: 0s, alertname: QiangSecondLife}
      - {eval_time: 0s, alertname: QiangStorageFaulted}
      - eval_time: 5s
        alertname: QiangSecondLife
        exp_alerts:
          - exp_labels: {severity: critical, job: qiang, peer_address: "n5:7500"}
            exp_annotations: {summary: "qiang has a split brain with the node at n5:7500: two clusters have the same stock"}
          - exp_labels: {severity: critical, job: qiang-older}
            exp_annotations: {summary: "qiang-older has a split brain: two clusters have the same stock"}
      - eval_time: 5s
        alertname: QiangStorageFaulted
        exp_alerts:
          - exp_labels: {severity: critical, job: qiang, instance: n1}
            exp_annotations: {summary: "n1 has a storage fault and rejects all writes"}

  - name: a restored cluster raises one alert until its take-over
    interval: 5s
    input_series:
      - {series: 'qiang_not_selling{job="qiang", instance="n1", cause="awaits_take_over"}', values: 1 0}
      - {series: 'qiang_not_selling{job="qiang", instance="n2", cause="awaits_take_over"}', values: 1 0}
    alert_rule_test:
      - eval_time: 0s
        alertname: QiangAwaitsTakeOver
        exp_alerts:
          - exp_labels: {severity: critical, job: qiang}
            exp_annotations:
              summary: "qiang may lack orders, and sells nothing yet: recover the paid orders first, and then run `qiang raft take-over`"
      - {eval_time: 5s, alertname: QiangAwaitsTakeOver}

  - name: replicas that differ raise one alert, however many nodes see them
    interval: 5s
    input_series:
      - {series: 'qiang_replicas_differ{job="qiang", instance="n1"}', values: 0 1}
      - {series: 'qiang_replicas_differ{job="qiang", instance="n2"}', values: 0 1}
      - {series: 'qiang_replicas_differ{job="qiang", instance="n3"}', values: 0 0}
    alert_rule_test:
      - {eval_time: 0s, alertname: QiangReplicasDiffer}
      - eval_time: 5s
        alertname: QiangReplicasDiffer
        exp_alerts:
          - exp_labels: {severity: critical, job: qiang}
            exp_annotations: {summary: "qiang has replicas with different states: a change of leader can lose orders"}

  - name: only the diverged node is named, at once
    interval: 5s
    input_series:
      - {series: 'qiang_diverged{job="qiang", instance="n1"}', values: 0 1}
      - {series: 'qiang_diverged{job="qiang", instance="n3"}', values: 0 0}
    alert_rule_test:
      - {eval_time: 0s, alertname: QiangNodeDiverged}
      - eval_time: 5s
        alertname: QiangNodeDiverged
        exp_alerts:
          - exp_labels: {severity: critical, job: qiang, instance: n1}
            exp_annotations: {summary: "n1 has committed entries that the leader lacks: acknowledged writes are lost"}

  - name: buyers who are turned away by a node count, those who come too late do not
    interval: 5s
    input_series:
      - {series: 'qiang_grabs_total{job="qiang", instance="n1", result="sold_out"}', values: 0+50000x30}
      - {series: 'qiang_grabs_total{job="qiang", instance="n1", result="outcome_unknown"}', values: 0x5 1x24}
      - {series: 'qiang_grabs_total{job="qiang", instance="n1", result="overloaded"}', values: 0x5 900x24}
      - {series: 'qiang_connections_refused_total{job="qiang", instance="n1"}', values: 0x5 7x24}
    alert_rule_test:
      - {eval_time: 25s, alertname: QiangGrabsFail}
      - {eval_time: 25s, alertname: QiangOverloaded}
      - {eval_time: 25s, alertname: QiangConnectionsRefused}
      - eval_time: 30s
        alertname: QiangGrabsFail
        exp_alerts:
          - exp_labels: {severity: critical, job: qiang, result: outcome_unknown}
            exp_annotations: {summary: "qiang is failing grabs with outcome_unknown"}
      - eval_time: 30s
        alertname: QiangOverloaded
        exp_alerts:
          - exp_labels: {severity: critical, job: qiang, instance: n1}
            exp_annotations: {summary: "n1 is overloaded and is rejecting grabs"}
      - eval_time: 30s
        alertname: QiangConnectionsRefused
        exp_alerts:
          - exp_labels: {severity: critical, job: qiang, instance: n1}
            exp_annotations: {summary: "n1 has reached its connection limit and is closing new connections"}
      - {eval_time: 2m, alertname: QiangGrabsFail}

  - name: a confirm that fails counts, one that comes too late does not
    interval: 5s
    input_series:
      - {series: 'qiang_order_updates_total{job="qiang", operation="confirm", result="order_returned"}', values: 0+5x30}
      - {series: 'qiang_order_updates_total{job="qiang", operation="confirm", result="unavailable"}', values: 0x5 1x24}
    alert_rule_test:
      - {eval_time: 25s, alertname: QiangConfirmsFail}
      - eval_time: 30s
        alertname: QiangConfirmsFail
        exp_alerts:
          - exp_labels: {severity: critical, job: qiang, result: unavailable}
            exp_annotations: {summary: "qiang is failing payment confirmations with unavailable"}

  - name: payments that are too low add up over all nodes, and other reasons do not count
    interval: 5s
    input_series:
      - {series: 'qiang_unsold_settles_total{job="qiang", instance="n1", reason="payment_too_low"}', values: 0x5 3x150}
      - {series: 'qiang_unsold_settles_total{job="qiang", instance="n2", reason="payment_too_low"}', values: 0x17 3x138}
      - {series: 'qiang_unsold_settles_total{job="qiang", instance="n1", reason="sold_out"}', values: 0+5x156}
    alert_rule_test:
      - {eval_time: 85s, alertname: QiangPaymentsTooLow}
      - eval_time: 90s
        alertname: QiangPaymentsTooLow
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang}
            exp_annotations: {summary: "qiang gets many payments that are lower than the price, so their buyers are refunded"}
      - {eval_time: 11m, alertname: QiangPaymentsTooLow}

  - name: a node warns before its memory is full, and a larger node does not
    interval: 5s
    input_series:
      - {series: 'qiang_memory_budget_bytes{job="qiang", instance="n1"}', values: 1000x20}
      - {series: 'qiang_memory_needed_bytes{job="qiang", instance="n1"}', values: 750+10x15 700x4}
      - {series: 'qiang_memory_full{job="qiang", instance="n1"}', values: 0x14 1 0x4}
      - {series: 'qiang_memory_budget_bytes{job="qiang", instance="n2"}', values: 2000x20}
      - {series: 'qiang_memory_needed_bytes{job="qiang", instance="n2"}', values: 750+10x15 700x4}
      - {series: 'qiang_memory_full{job="qiang", instance="n2"}', values: 0x20}
    alert_rule_test:
      - {eval_time: 30s, alertname: QiangMemoryFills}
      - eval_time: 35s
        alertname: QiangMemoryFills
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang, instance: n1}
            exp_annotations: {summary: "n1 needs more than 75 % of its memory budget"}
      - {eval_time: 70s, alertname: QiangMemoryFull}
      - eval_time: 75s
        alertname: QiangMemoryFull
        exp_alerts:
          - exp_labels: {severity: critical, job: qiang, instance: n1}
            exp_annotations: {summary: "n1 has no memory for more orders, so the cluster refuses new grabs"}
      - {eval_time: 80s, alertname: QiangMemoryFull}
      - {eval_time: 80s, alertname: QiangMemoryFills}

  - name: full disks are reported once for the cluster
    interval: 5s
    input_series:
      - {series: 'qiang_disk_full{job="qiang", instance="n1"}', values: 0 1 1 0}
      - {series: 'qiang_disk_full{job="qiang", instance="n2"}', values: 0 0 1 0}
    alert_rule_test:
      - {eval_time: 0s, alertname: QiangDisksFull}
      - eval_time: 10s
        alertname: QiangDisksFull
        exp_alerts:
          - exp_labels: {severity: critical, job: qiang}
            exp_annotations: {summary: "too few nodes of qiang have disk space, so the cluster refuses new grabs"}
      - {eval_time: 15s, alertname: QiangDisksFull}

  - name: a long hold of expiry warns until it ends
    interval: 1m
    input_series:
      - {series: 'qiang_expiry_hold_remaining_seconds{job="qiang", instance="n1"}', values: 4200-60x70 0x5}
    alert_rule_test:
      - {eval_time: 59m, alertname: QiangExpiryLeftHeld}
      - eval_time: 61m
        alertname: QiangExpiryLeftHeld
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang}
            exp_annotations: {summary: "qiang has held expiry for an hour, so unpaid orders keep their units"}
      - {eval_time: 72m, alertname: QiangExpiryLeftHeld}

  - name: one node is cut off from a cluster that sells
    interval: 5s
    input_series:
      - {series: 'qiang_shard_deciding{job="qiang", instance="n1", shard="0"}', values: 1x10}
      - {series: 'qiang_shard_has_quorum{job="qiang", instance="n1", shard="0"}', values: 1x10}
      - {series: 'qiang_shard_deciding{job="qiang", instance="n2", shard="0"}', values: 0x10}
      - {series: 'qiang_shard_has_quorum{job="qiang", instance="n2", shard="0"}', values: 1 0x9}
    alert_rule_test:
      - {eval_time: 30s, alertname: QiangNodeCutOff}
      - eval_time: 35s
        alertname: QiangNodeCutOff
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang, instance: n2}
            exp_annotations: {summary: "n2 is running but is cut off from the quorum"}
      - {eval_time: 35s, alertname: QiangNotSelling}

  - name: a node that is scraped a moment earlier is not behind, one that stands still is
    interval: 5s
    input_series:
      - {series: 'qiang_shard_commit_index{job="qiang", instance="n1", shard="0"}', values: 20000+20000x30}
      - {series: 'qiang_shard_applied_index{job="qiang", instance="n2", shard="0"}', values: 0+20000x30}
      - {series: 'qiang_shard_applied_index{job="qiang", instance="n3", shard="0"}', values: 20000x30}
    alert_rule_test:
      - {eval_time: 90s, alertname: QiangNodeBehind}
      - eval_time: 2m
        alertname: QiangNodeBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang, instance: n3}
            exp_annotations: {summary: "n3 has a replication lag of more than 30 seconds"}

  - name: a restart of the leader makes two elections, an unsteady one more
    interval: 5s
    input_series:
      - {series: 'qiang_shard_term{job="qiang", instance="n1", shard="0"}', values: 1 2 3x9 4 5x9}
    alert_rule_test:
      - {eval_time: 50s, alertname: QiangLeaderUnsteady}
      - eval_time: 70s
        alertname: QiangLeaderUnsteady
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang}
            exp_annotations: {summary: "qiang has had more than three elections in five minutes"}

  - name: a clock that is behind is one alert, however many nodes tell of it
    interval: 5s
    input_series:
      - {series: 'qiang_clock_offset_seconds{job="qiang", instance="n1", node="1"}', values: 0.4x10}
      - {series: 'qiang_clock_offset_seconds{job="qiang", instance="n1", node="2"}', values: 0 -0.6x9}
      - {series: 'qiang_clock_offset_seconds{job="qiang", instance="n2", node="2"}', values: 0 -0.6x9}
    alert_rule_test:
      - {eval_time: 30s, alertname: QiangClockOff}
      - eval_time: 35s
        alertname: QiangClockOff
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang, node: "2"}
            exp_annotations: {summary: "the clock of node 2 is off by more than half a second"}

  - name: one disk is slow
    interval: 5s
    input_series:
      - {series: 'qiang_storage_sync_duration_seconds_bucket{job="qiang", instance="n1", le="0.01"}', values: 0+995x30}
      - {series: 'qiang_storage_sync_duration_seconds_bucket{job="qiang", instance="n1", le="0.25"}', values: 0+1000x30}
      - {series: 'qiang_storage_sync_duration_seconds_bucket{job="qiang", instance="n1", le="+Inf"}', values: 0+1000x30}
      - {series: 'qiang_storage_sync_duration_seconds_bucket{job="qiang", instance="n2", le="0.01"}', values: 0+900x30}
      - {series: 'qiang_storage_sync_duration_seconds_bucket{job="qiang", instance="n2", le="0.25"}', values: 0+1000x30}
      - {series: 'qiang_storage_sync_duration_seconds_bucket{job="qiang", instance="n2", le="+Inf"}', values: 0+1000x30}
    alert_rule_test:
      - {eval_time: 30s, alertname: QiangDiskSlow}
      - eval_time: 2m
        alertname: QiangDiskSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang, instance: n2}
            exp_annotations: {summary: "p99 fsync latency on n2 is above 50 ms"}

  - name: a disk is nearly full
    interval: 5s
    input_series:
      - {series: 'qiang_storage_free_bytes{job="qiang", instance="n1"}', values: 4e9x30}
      - {series: 'qiang_storage_free_bytes{job="qiang", instance="n2"}', values: 1e11-1e7x30}
    alert_rule_test:
      - eval_time: 150s
        alertname: QiangDiskFills
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang, instance: n1}
            exp_annotations: {summary: "n1 has less than 5 GiB free, or its disk will be full within an hour"}

  - name: a large disk fills quickly
    interval: 5s
    input_series:
      - {series: 'qiang_storage_free_bytes{job="qiang", instance="n1"}', values: 1e11-2e8x30}
    alert_rule_test:
      - {eval_time: 1m, alertname: QiangDiskFills}
      - eval_time: 150s
        alertname: QiangDiskFills
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang, instance: n1}
            exp_annotations: {summary: "n1 has less than 5 GiB free, or its disk will be full within an hour"}

  - name: the limits were lowered and forgotten
    interval: 5s
    input_series:
      - {series: 'qiang_degraded{job="qiang", instance="n1"}', values: 1x720}
    alert_rule_test:
      - {eval_time: 59m, alertname: QiangLimitsLeftLowered}
      - eval_time: 1h
        alertname: QiangLimitsLeftLowered
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang}
            exp_annotations: {summary: "qiang has been in degraded mode (lowered limits) for an hour"}

  - name: the archive falls behind
    interval: 5s
    input_series:
      - {series: 'qiang_archive_lag_seconds{job="archiver", instance="a1"}', values: 0+5x30}
    alert_rule_test:
      - {eval_time: 1m, alertname: QiangArchiveBehind}
      - eval_time: 2m
        alertname: QiangArchiveBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: archiver, instance: a1}
            exp_annotations: {summary: "the archive of a1 is more than a minute behind the cluster"}

  - name: the archiver is down
    interval: 5s
    input_series:
      - {series: 'up{job="archiver", instance="a1"}', values: 0x30}
    alert_rule_test:
      - {eval_time: 30s, alertname: QiangArchiveDown}
      - eval_time: 2m
        alertname: QiangArchiveDown
        exp_alerts:
          - exp_labels: {severity: warning, job: archiver, instance: a1}
            exp_annotations: {summary: "the archiver a1 is down or cannot be scraped"}

  - name: the archiver dies, and the node that knew it restarts
    interval: 1m
    input_series:
      - {series: 'qiang_archive_reported_timestamp_seconds{job="qiang", instance="n1", archive="/a"}', values: 0+60x10 stale}
    alert_rule_test:
      - {eval_time: 14m, alertname: QiangBackupStalled}
      - eval_time: 30m
        alertname: QiangBackupStalled
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang}
            exp_annotations: {summary: "no archive of qiang has the changes of the last five minutes"}

  - name: base backups fail
    interval: 5s
    input_series:
      - {series: 'qiang_archive_base_timestamp_seconds{job="archiver", instance="a1"}', values: 1x500}
      - {series: 'qiang_archive_base_interval_seconds{job="archiver", instance="a1"}', values: 600x500}
    alert_rule_test:
      - {eval_time: 30m, alertname: QiangArchiveBaseOld}
      - eval_time: 40m
        alertname: QiangArchiveBaseOld
        exp_alerts:
          - exp_labels: {severity: warning, job: archiver, instance: a1}
            exp_annotations: {summary: "the archiver a1 has missed a base backup"}

  - name: the archive has a new series
    interval: 5s
    input_series:
      - {series: 'qiang_archive_gap_timestamp_seconds{job="archiver", instance="a1"}', values: 0x11 60x800}
    alert_rule_test:
      - {eval_time: 30s, alertname: QiangArchiveGap}
      - {eval_time: 62m, alertname: QiangArchiveGap}
      - eval_time: 2m
        alertname: QiangArchiveGap
        exp_alerts:
          - exp_labels: {severity: warning, job: archiver, instance: a1}
            exp_annotations: {summary: "the archiver a1 could not continue its log, and has started a new series"}

  - name: a restart is no alert, a voter without a scrape target is
    interval: 5s
    input_series:
      - {series: 'qiang_voters_missing{job="qiang", instance="n1"}', values: 0 1x6 0x4 1x20}
      - {series: 'qiang_voters_missing{job="qiang", instance="n2"}', values: 0 1x6 0x4 1x20}
    alert_rule_test:
      - {eval_time: 35s, alertname: QiangVoterMissing}
      - {eval_time: 2m, alertname: QiangVoterMissing}
      - eval_time: 130s
        alertname: QiangVoterMissing
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang}
            exp_annotations: {summary: "qiang is missing 1 of its voters, so another failure may stop sales"}

  - name: one data centre keeps a majority
    interval: 1m
    input_series:
      - {series: 'qiang_majority_in_one_dc{job="qiang", instance="n1"}', values: 0 1 1 0 1x6}
    alert_rule_test:
      - {eval_time: 2m, alertname: QiangMajorityInOneDc}
      - {eval_time: 8m, alertname: QiangMajorityInOneDc}
      - eval_time: 9m
        alertname: QiangMajorityInOneDc
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang}
            exp_annotations: {summary: "one data centre of qiang has a majority of the voters, so its loss can lose grabs"}

  - name: a primary waits for an operator, continues alone, and is rejoined
    interval: 10s
    input_series:
      - {series: 'qiang_primary_waiting{job="qiang", instance="n1"}', values: 0 1x5 0x12}
      - {series: 'qiang_primary_alone{job="qiang", instance="n1"}', values: 0x6 1x5 0x5}
    alert_rule_test:
      - {eval_time: 20s, alertname: QiangPrimaryWaiting}
      - {eval_time: 1m, alertname: QiangPrimaryAlone}
      - eval_time: 1m
        alertname: QiangPrimaryWaiting
        exp_alerts:
          - exp_labels: {severity: critical, job: qiang}
            exp_annotations: {summary: "sales of qiang wait for the other data centre, or for qiang raft primary --continue-alone"}
      - eval_time: 90s
        alertname: QiangPrimaryAlone
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang}
            exp_annotations: {summary: "qiang stores grabs in one data centre, because its primary has lost the other one"}
      - {eval_time: 3m, alertname: QiangPrimaryAlone}

  - name: a certificate has 14 days left, until it is renewed
    interval: 1m
    input_series:
      - {series: 'qiang_certificate_expiry_timestamp_seconds{job="qiang", instance="n1", certificate="peer"}', values: 1209720x10 9000000}
      - {series: 'qiang_certificate_expiry_timestamp_seconds{job="qiang", instance="n1", certificate="client"}', values: 9000000x11}
    alert_rule_test:
      - {eval_time: 6m, alertname: QiangCertificateExpires}
      - {eval_time: 11m, alertname: QiangCertificateExpires}
      - eval_time: 8m
        alertname: QiangCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang, instance: n1, certificate: peer}
            exp_annotations: {summary: "the peer certificate of n1 has less than 14 days left"}

  - name: the next snapshot outgrows the free space
    interval: 1m
    input_series:
      - {series: 'qiang_storage_free_bytes{job="qiang", instance="n1"}', values: 100x5}
      - {series: 'qiang_storage_needed_bytes{job="qiang", instance="n1"}', values: 90 100 110x3}
    alert_rule_test:
      - {eval_time: 2m, alertname: QiangNoSpaceForSnapshot}
      - eval_time: 3m
        alertname: QiangNoSpaceForSnapshot
        exp_alerts:
          - exp_labels: {severity: critical, job: qiang, instance: n1}
            exp_annotations: {summary: "n1 has too little disk space for its next snapshot"}

  - name: one sink is idle, and another stalls
    interval: 1m
    input_series:
      - {series: 'qiang_sink_stalled_seconds{job="sink", instance="s1"}', values: 0+60x6}
      - {series: 'qiang_sink_stalled_seconds{job="sink", instance="s2"}', values: 20x6}
    alert_rule_test:
      - {eval_time: 5m, alertname: QiangSinkStalled}
      - eval_time: 6m
        alertname: QiangSinkStalled
        exp_alerts:
          - exp_labels: {severity: warning, job: sink, instance: s1}
            exp_annotations: {summary: "the sink s1 has made no progress for five minutes"}

  - name: one sink keeps up, and the oldest change of another is rejected
    interval: 1m
    input_series:
      - {series: 'qiang_sink_lag_seconds{job="sink", instance="s1"}', values: 0+60x5}
      - {series: 'qiang_sink_lag_seconds{job="sink", instance="s2"}', values: 2x5}
    alert_rule_test:
      - {eval_time: 4m, alertname: QiangSinkBehind}
      - eval_time: 5m
        alertname: QiangSinkBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: sink, instance: s1}
            exp_annotations: {summary: "the sink s1 has not delivered a change from five minutes ago"}

  - name: a dead letter is reported at once, and also after a restart of the sink
    interval: 1m
    input_series:
      - {series: 'qiang_sink_dead_letters_total{job="sink", instance="s1"}', values: 0x4 1x4 0x5}
      - {series: 'qiang_sink_dead_letters_total{job="sink", instance="s2"}', values: 0x15}
    alert_rule_test:
      - {eval_time: 4m, alertname: QiangSinkDeadLetters}
      - eval_time: 15m
        alertname: QiangSinkDeadLetters
        exp_alerts:
          - exp_labels: {severity: warning, job: sink, instance: s1}
            exp_annotations: {summary: "the sink s1 has given up changes that its webhook did not accept"}

  - name: deleted log files are reported at once, and also after a restart of the node
    interval: 1m
    input_series:
      - {series: 'qiang_storage_wal_files_deleted_total{job="qiang", instance="n1"}', values: 0x4 2x4 0x5}
      - {series: 'qiang_storage_wal_files_deleted_total{job="qiang", instance="n2"}', values: 0x15}
    alert_rule_test:
      - {eval_time: 4m, alertname: QiangLogFilesDeleted}
      - eval_time: 5m
        alertname: QiangLogFilesDeleted
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang, instance: n1}
            exp_annotations: {summary: "another program has deleted *.log files of n1, which hold orders"}
      - eval_time: 15m
        alertname: QiangLogFilesDeleted
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang, instance: n1}
            exp_annotations: {summary: "another program has deleted *.log files of n1, which hold orders"}

  - name: a rotation takes four minutes, and later the faults stay
    interval: 1m
    input_series:
      - {series: 'qiang_tokens_fingerprint{job="qiang", instance="n1"}', values: 7x20}
      - {series: 'qiang_tokens_fingerprint{job="qiang", instance="n2"}', values: 3x3 7x3 9x12}
      - {series: 'qiang_reload_failed{job="qiang", instance="n1"}', values: 1x3 0x3 1x12}
      - {series: 'qiang_storage_corrupt{job="qiang", instance="n1"}', values: 0x7 1x12}
      - {series: 'qiang_archive_base_timestamp_seconds{job="archiver", instance="a1"}', values: 0x3 240x3 0x12}
    alert_rule_test:
      - {eval_time: 3m, alertname: QiangTokensDiffer}
      - eval_time: 14m
        alertname: QiangTokensDiffer
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang}
            exp_annotations: {summary: "the nodes of qiang accept different tokens"}
      - {eval_time: 3m, alertname: QiangReloadFailed}
      - eval_time: 14m
        alertname: QiangReloadFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang, instance: n1}
            exp_annotations: {summary: "n1 could not reload its tokens or a certificate"}
      - {eval_time: 3m, alertname: QiangStorageCorrupt}
      - eval_time: 14m
        alertname: QiangStorageCorrupt
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang, instance: n1}
            exp_annotations: {summary: "n1 has a damaged log, and may not start again"}
      - {eval_time: 3m, alertname: QiangArchiveBaseMissing}
      - eval_time: 14m
        alertname: QiangArchiveBaseMissing
        exp_alerts:
          - exp_labels: {severity: warning, job: archiver, instance: a1}
            exp_annotations: {summary: "the archive of a1 has lost files or has no base backup"}

  - name: a sink restarts once, and later keeps exiting
    interval: 1m
    input_series:
      - {series: 'up{job="sink", instance="s1"}', values: 1 1 1 0 1 1 1 1 0 0 1 0 0 1 0}
    alert_rule_test:
      - {eval_time: 5m, alertname: QiangSinkDown}
      - eval_time: 14m
        alertname: QiangSinkDown
        exp_alerts:
          - exp_labels: {severity: warning, job: sink, instance: s1}
            exp_annotations: {summary: "the sink s1 is down, keeps exiting or cannot be scraped"}

  - name: a sink gets a new address, and an archiver gets no machine
    interval: 1m
    input_series:
      - {series: 'up{job="sink/shop/qiang", instance="s1"}', values: 1 1 stale}
      - {series: 'up{job="sink/shop/qiang", instance="s2"}', values: _x3 1x30}
      - {series: 'up{job="archiver/shop/qiang", instance="a1"}', values: 1 1 stale}
    alert_rule_test:
      - {eval_time: 6m, alertname: QiangReaderMissing}
      - eval_time: 30m
        alertname: QiangReaderMissing
        exp_alerts:
          - exp_labels: {severity: warning, job: archiver/shop/qiang}
            exp_annotations: {summary: "archiver/shop/qiang had a scrape target within the last day, and now has none"}

  - name: one strict list keeps units for a moment, and another for long
    interval: 1m
    input_series:
      - {series: 'qiang_promotion_kept{job="qiang", instance="n1", promotion="brief"}', values: 1x10 stale}
      - {series: 'qiang_promotion_kept{job="qiang", instance="n1", promotion="hall"}', values: 499x40}
      - {series: 'qiang_promotion_kept{job="qiang", instance="n2", promotion="hall"}', values: 499x40}
    alert_rule_test:
      - {eval_time: 20m, alertname: QiangUnitsKept}
      - eval_time: 35m
        alertname: QiangUnitsKept
        exp_alerts:
          - exp_labels: {severity: warning, job: qiang, promotion: hall}
            exp_annotations: {summary: "hall has kept units for a waiting order for 30 minutes, so nobody can buy them"}
