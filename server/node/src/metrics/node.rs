//! Node metrics, read from the service at each scrape.
//!
//! Invariant: a scrape adds no work for the shards. It reads only values that they have published.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use qiang_api::reply::cluster_view::NotSellingView;
use qiang_raft::{Cause, GroupStatus, LineageStatus, TakeOver};
use tokio::sync::Semaphore;

use super::encode_histogram;
use super::page::Page;
use crate::service::Service;
use crate::timeline::Timeline;

/// Collects the node metrics at each scrape.
pub(super) struct NodeCollector {
    pub(super) service: Service,
    pub(super) timeline: &'static Timeline,
    /// One permit for each connection that may still be opened.
    pub(super) connections: Arc<Semaphore>,
    /// The connection limit.
    pub(super) connections_max: usize,
    pub(super) grabs_in_flight: Box<dyn Fn() -> u64 + Send + Sync>,
}

impl fmt::Debug for NodeCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeCollector").finish_non_exhaustive()
    }
}

impl Collector for NodeCollector {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut page = Page(encoder);
        super::promotions::encode(&self.service, self.timeline, &mut page)?;
        super::redundancy::encode(self.service.node(), &mut page)?;
        super::self_check::encode(self.service.node(), &mut page)?;
        self.encode_interface(&mut page)?;
        self.encode_shards(&mut page)?;
        self.encode_shard_loads(&mut page)?;
        self.encode_retained(&mut page)?;
        self.encode_memory(&mut page)?;
        self.encode_clocks(&mut page)?;
        self.encode_storage(&mut page)
    }
}

impl NodeCollector {
    fn encode_interface(&self, page: &mut Page<'_>) -> fmt::Result {
        let config = self.service.config();
        let free = self.connections.available_permits();
        let open = self.connections_max.saturating_sub(free);

        let help = "Open client connections";
        page.gauge("connections", help, open as u64)?;

        let help = "Grabs admitted and not yet completed";
        page.gauge("grabs_in_flight", help, (self.grabs_in_flight)())?;

        let bound = config.document.effective_grab_concurrency();
        let help = "Current limit of grabs in flight (admission control)";
        page.gauge("grab_concurrency", help, bound)?;

        let help = "1 while degraded mode (load shedding) is on";
        page.gauge("degraded", help, config.document.degraded)?;

        let help = "How much longer expiry is held, by an operator or after an outage";
        let hold = self.service.node().expiry_hold();
        let held_ms = hold.map_or(0, |hold| hold.until.ms_since(self.service.now()));
        page.gauge("expiry_hold_remaining_seconds", help, held_ms.div_ceil(1000))?;

        let help = "Version of the current cluster configuration";
        page.gauge("config_version", help, config.version)?;

        let generations = self.service.node().status().generations();
        let other = generations.as_ref().and_then(LineageStatus::split_brain);
        let help = "1 on split brain: this node's generation has lost to another, or one that has lost to it is running";
        page.gauge("second_life", help, other.is_some())?;

        let address = other.map_or("", |other| &other.side.peer_address);
        let labels = [("peer_address", address.escape_default().to_string())];
        let help = "1 on split brain, with the peer address of a node on the other side";
        let sample = (labels, u64::from(other.is_some()));
        page.gauges("second_life_peer", help, std::iter::once(sample))?;

        let help = "1 during graceful shutdown";
        page.gauge("draining", help, self.service.draining())
    }

    fn encode_shards(&self, page: &mut Page<'_>) -> fmt::Result {
        let status = self.service.status();
        let mut per_group = |name, help, read: &dyn Fn(&GroupStatus) -> u64| {
            let values =
                status.groups.iter().map(|group| ([("shard", group.group.as_str())], read(group)));
            page.gauges(name, help, values)
        };

        let help = "1 if this node leads the shard";
        per_group("shard_is_leader", help, &|group| (group.leader == Some(status.node_id)).into())?;
        let help = "1 if the shard has a quorum";
        per_group("shard_has_quorum", help, &|group| group.has_quorum.into())?;
        let help = "1 if this node leads the shard and accepts writes";
        per_group("shard_deciding", help, &|group| group.deciding.into())?;

        let help = "Raft term";
        per_group("shard_term", help, &|group| group.term)?;
        let help = "Index of the last entry in the log";
        per_group("shard_last_index", help, &|group| group.last_index)?;
        let help = "Index up to which entries are committed";
        per_group("shard_commit_index", help, &|group| group.committed_index)?;
        let help = "Index up to which entries are applied";
        per_group("shard_applied_index", help, &|group| group.applied_index)?;

        let help = "Commands queued in the mailbox";
        per_group("shard_queue_depth", help, &|group| group.mailbox_depth as u64)?;
        let help = "Batches proposed and not yet committed";
        per_group("shard_pending_entries", help, &|group| group.pending_entries as u64)?;
        let help = "Orders in memory, in any state; an order counts on only one of its shards";
        per_group("shard_orders", help, &|group| group.orders)?;

        let help = "1 if this node has committed entries that the leader lacks: acknowledged writes are lost";
        page.gauge("diverged", help, status.divergence().is_some())?;
        let help = "1 if this node has found replicas with different states at the same log index";
        let differing = self.service.node().status().differing_replicas();
        page.gauge("replicas_differ", help, differing.is_some())?;
        let help = "1 until this node has caught up with the leader, and votes if it should";
        page.gauge("catching_up", help, status.catching_up.is_some())?;

        let health = status.health.unwrap_or_default();
        let help = "1 for the cause for which this node grants no new grabs";
        let is_awaited = self.service.node().take_over() == TakeOver::Awaited;
        let current_cause = health
            .not_selling
            .map(|stop| stop.cause.as_str())
            .or(is_awaited.then_some(NotSellingView::AWAITS_TAKE_OVER));
        let causes = Cause::NAMES.into_iter().chain([NotSellingView::AWAITS_TAKE_OVER]);
        let sample = |cause| ([("cause", cause)], u64::from(Some(cause) == current_cause));
        page.gauges("not_selling", help, causes.map(sample))?;

        let help = "1 once a sync has waited 10 seconds, until none has for 30 seconds";
        page.gauge("storage_stalled", help, health.disk.is_stalled)?;
        let help = "1 if a storage fault has stopped all writes";
        page.gauge("storage_faulted", help, status.fault.is_some())
    }

    fn encode_shard_loads(&self, page: &mut Page<'_>) -> fmt::Result {
        let loads = self.service.node().shard_loads();
        let shards = || (0_u64..).map(|shard| [("shard", shard)]);
        let help = "Commands that the shard's actor has decided on this node";
        let decisions = loads.iter().map(|load| load.decisions);
        page.counters("shard_decisions", help, shards().zip(decisions))?;

        let help = "Time that threads have spent running the shard's actor";
        let busy = loads.iter().map(|load| load.busy.as_secs_f64());
        page.counters("shard_busy_seconds", help, shards().zip(busy))
    }

    fn encode_retained(&self, page: &mut Page<'_>) -> fmt::Result {
        let node = self.service.node();
        let help = "Promotions in memory, in any state";
        page.gauge("promotions_kept", help, node.read_view().count() as u64)?;
        let help = "Promotions that have neither ended nor been deleted";
        let open = node.read_view().open_count() as u64;
        page.gauge("promotions_open", help, open)?;

        let help = "Availability requests that this node's replica could not answer, and passed to the leader";
        let leader_reads = self.service.availability_leader_reads();
        page.counter("availability_leader_reads", help, leader_reads)?;

        let help = "Order ids, pins and addresses in the Bloom filters used for early refusals";
        page.gauge("filter_keys", help, node.filter_keys())
    }

    fn encode_memory(&self, page: &mut Page<'_>) -> fmt::Result {
        let Some(memory) = self.service.node().memory_status() else {
            return Ok(());
        };
        let help = "The most memory that the node should use";
        page.gauge("memory_budget_bytes", help, memory.budget_bytes)?;
        let help = "Memory in use, plus room for a snapshot and for the store's caches";
        page.gauge("memory_needed_bytes", help, memory.needed_bytes)?;
        let help = "1 while this node has no memory for more orders, so new grabs are refused";
        page.gauge("memory_full", help, memory.is_full)
    }

    fn encode_clocks(&self, page: &mut Page<'_>) -> fmt::Result {
        let help = "How far a node's clock is ahead of the time that this node uses for decisions";
        let offsets = self
            .service
            .node()
            .clock_offsets_ms()
            .into_iter()
            .map(|(node, ms)| ([("node", node)], ms as f64 / 1e3));
        page.gauges("clock_offset_seconds", help, offsets)
    }

    fn encode_storage(&self, page: &mut Page<'_>) -> fmt::Result {
        let stats = self.service.storage_stats();
        if let Ok(free) = self.service.node().store().disk_free_bytes() {
            let help = "Free space on the disk of the data directory, including the node's reserve";
            page.gauge("storage_free_bytes", help, free)?;
        }

        let help = "Free space that the log, a restart and the snapshots of retention need";
        let needed = self.service.node().disk_needed_bytes();
        page.gauge("storage_needed_bytes", help, needed)?;

        let help = "Space that the node keeps from other programs on its disk";
        let reserved = self.service.node().store().reserve().bytes();
        page.gauge("storage_reserve_bytes", help, reserved)?;

        let help =
            "1 while too few nodes have disk space for more orders, so new grabs are refused";
        page.gauge("disk_full", help, self.service.node().are_disks_full())?;

        let help = "Batches written and synced";
        page.counter("storage_syncs", help, stats.syncs)?;
        let help = "Log entries made durable";
        page.counter("storage_entries", help, stats.entries)?;
        let help = "Bytes of log entries made durable";
        page.counter("storage_bytes", help, stats.bytes)?;
        let help = "Write-ahead log files (*.log) that another program has deleted";
        page.counter("storage_wal_files_deleted", help, stats.wal_files_deleted)?;

        let histograms = [
            (
                "storage_sync_duration_seconds",
                "Time to write and sync one batch",
                &stats.sync_latency_us,
                1e6,
            ),
            ("storage_entries_per_sync", "Entries in one batch", &stats.entries_per_sync, 1.0),
        ];
        for (name, help, histogram, per_unit) in histograms {
            let metric = page.0.encode_descriptor(name, help, None, MetricType::Histogram)?;
            encode_histogram(metric, histogram.bounds, &histogram.counts, histogram.sum, per_unit)?;
        }
        Ok(())
    }
}
