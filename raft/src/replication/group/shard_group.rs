//! The Raft group of all shards on this node, and the status that its sequencer publishes.

use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

use crossbeam::sync::{ShardedLock, ShardedLockReadGuard};
use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchSender;
use qiang_engine::audit::AuditTrail;
use qiang_engine::erasure::{ERASED_PINS_SHARD, ErasedPins};
use qiang_engine::key_filter::KnownKeys;
use qiang_engine::routing::SHARDS;
use qiang_engine::sequencer::Sequencer;
use qiang_engine::{ShardIndex, protocol};
use tokio::time::Instant;

use crate::base::disk::DiskBudget;
use crate::base::health_state::OwnHealth;
use crate::base::memory::MemoryBudget;
use crate::base::runtime::{in_background, random_u64, watch};
use crate::replication::clock::lone_expiry::BuyerContact;
use crate::replication::group::deleted_flows::DeletedFlows;
use crate::replication::group::flow_notifier::FlowNotifier;
use crate::replication::group::raft::GroupRaft;
use crate::replication::group::sales_permit::SalesPermit;
use crate::replication::group::site_gate::SiteGate;
use crate::replication::group::status::{GroupStatus, raft_status};
use crate::replication::lease::leadership::Leadership;
use crate::replication::log::types::TypeConfig;
use crate::replication::mailbox::command_list::ReplySender;
use crate::replication::mailbox::{LogEvent, Mailbox};
use crate::replication::shard_threads::ShardThreads;
use crate::replication::snapshot::SnapshotGrowth;

/// The Raft group of all shards on this node. The shards share one log, one Raft instance and one
/// sequencer.
pub struct ShardGroup {
    /// The published statistics, by shard number.
    shards: Vec<ShardStats>,
    /// Bloom filters of the order ids, pins and IP addresses that the shards know. Early refusal
    /// uses them.
    pub known_keys: KnownKeys,
    pub mailbox: Mailbox,
    /// Committed entries reach the mailbox through this gate.
    pub sites: Arc<SiteGate>,
    /// The threads that run the shard actors.
    pub threads: ShardThreads,
    pub(crate) memory: Arc<MemoryBudget>,
    pub(crate) disk: DiskBudget,
    /// Present while the group runs on this node. The lock is sharded, so that readers do not
    /// contend for one cache line.
    raft: ShardedLock<Option<GroupRaft>>,
    /// Set during a leadership transfer. Commands wait in the mailbox and nothing new is decided.
    pub paused: AtomicBool,
    /// Whether this cluster is the one that may sell.
    pub permit: SalesPermit,
    /// The last term in which this node started a leadership transfer, successful or not.
    revoked_term: AtomicU64,
    /// Set once this process has caught up with the cluster's configuration. Until then, no order
    /// expires.
    pub has_current_config: AtomicBool,
    /// The protocol version that all nodes of the cluster are known to support.
    protocol_version: AtomicU16,
    /// The log index of the last committed entry that the sequencer has handled.
    pub applied: watch::Sender<u64>,
    /// The log index up to which the read view is complete. It can briefly be below `applied`.
    pub read_view_index: AtomicU64,
    /// The highest committed log index that this node has passed to its own sequencer or sent to a
    /// follower. If this node is the leader, no client can have seen the effect of a later entry.
    pub revealed_index: Arc<AtomicU64>,
    /// Tracks which shards have flows in the applied entries.
    pub notifier: FlowNotifier,
    /// Tracks which shards had flows in the entries that retention deleted.
    deleted: Mutex<DeletedFlows>,
    /// The log indexes of skipped change sets, ascending. Each change set depends on the one
    /// decided before it, and is skipped if that predecessor was never applied.
    pub skipped_entries: RwLock<Vec<u64>>,
    /// The erased accounts, which readers of the log must redact. On the leader, the list includes
    /// uncommitted erasures.
    erased_pins: RwLock<ErasedPins>,
    /// The commit index that this node had stored when it started the group.
    pub replay_end: AtomicU64,
    /// The audit trail up to the applied index.
    audit_trail: RwLock<Arc<AuditTrail>>,
    /// Why the group was stopped, if it was.
    stopped: RwLock<Option<String>>,
    pub deciding: AtomicBool,
    /// When the sequencer last stopped accepting writes.
    write_session_ended_at: Mutex<Option<Instant>>,
    pub pending: AtomicUsize,
    health: Mutex<OwnHealth>,
    /// The term in which the sequencer accepts writes, or 0 if it accepts none. On a new leader, it
    /// stays 0 until the read view has all earlier commits.
    leader_term: AtomicU64,
    /// The time of the sequencer's last decision, in milliseconds of Unix time.
    pub decided_at: AtomicU64,
    /// When the first unpaid order is due to expire, in milliseconds of Unix time. `u64::MAX` if
    /// there is none.
    pub next_due_at: AtomicU64,
    /// The count of client changes, at least up to the applied index.
    pub client_changes: AtomicU64,
    pub(crate) buyer_contact: BuyerContact,
    pub(crate) growth: Arc<SnapshotGrowth>,
}

/// The published statistics of one shard.
#[derive(Default)]
struct ShardStats {
    orders: AtomicU64,
    /// Commands that the shard has decided since the process started.
    decisions: AtomicU64,
    /// A log index, and the digest (hash) of the shard's counters at that index. They are updated
    /// only while no change set is pending.
    digest: Mutex<Option<(u64, u64)>>,
}

/// The work of one shard's actor.
#[derive(Debug, Clone, Copy)]
pub struct ShardLoad {
    /// The number of commands that the actor has decided. A command that involves several shards
    /// counts once on each of them.
    pub decisions: u64,
    /// The total time that the actor has spent deciding commands and applying log entries.
    pub busy: Duration,
}

impl ShardGroup {
    pub fn new(mailbox: Mailbox, threads: ShardThreads) -> Self {
        let revealed_index = Arc::<AtomicU64>::default();
        ShardGroup {
            shards: (0..SHARDS).map(|_| ShardStats::default()).collect(),
            known_keys: KnownKeys::new(usize::from(SHARDS), random_u64()),
            sites: Arc::new(SiteGate::new(mailbox.clone(), revealed_index.clone())),
            mailbox,
            threads,
            memory: Arc::default(),
            disk: DiskBudget::default(),
            raft: ShardedLock::default(),
            paused: AtomicBool::new(false),
            permit: SalesPermit::default(),
            revoked_term: AtomicU64::new(0),
            has_current_config: AtomicBool::new(false),
            protocol_version: AtomicU16::new(protocol::OLDEST),
            applied: watch::Sender::new(0),
            read_view_index: AtomicU64::new(0),
            revealed_index,
            notifier: FlowNotifier::default(),
            deleted: Mutex::default(),
            skipped_entries: RwLock::default(),
            erased_pins: RwLock::default(),
            replay_end: AtomicU64::new(0),
            audit_trail: RwLock::default(),
            stopped: RwLock::default(),
            deciding: AtomicBool::new(false),
            write_session_ended_at: Mutex::default(),
            pending: AtomicUsize::new(0),
            health: Mutex::default(),
            leader_term: AtomicU64::new(0),
            decided_at: AtomicU64::new(0),
            next_due_at: AtomicU64::new(u64::MAX),
            client_changes: AtomicU64::new(0),
            buyer_contact: BuyerContact::default(),
            growth: Arc::default(),
        }
    }

    /// The group's Raft instance, while it runs on this node.
    pub fn raft(&self) -> Option<GroupRaft> {
        self.read_raft().clone()
    }

    /// Sets or removes the running Raft instance.
    pub fn set_raft(&self, raft: Option<GroupRaft>) {
        *self.raft.write().unwrap_or_else(PoisonError::into_inner) = raft;
        self.sites.wake();
    }

    /// Runs the site gate until the task is dropped.
    pub async fn run_site_gate(self: Arc<Self>) {
        let subscribe = || self.read_raft().as_ref().map(|raft| raft.metrics());
        self.sites.run(subscribe).await;
    }

    /// Calls `inspect` with the Raft metrics, if the group runs on this node. Keep the call short.
    pub fn with_metrics<T>(
        &self,
        inspect: impl FnOnce(&RaftMetrics<TypeConfig>) -> T,
    ) -> Option<T> {
        self.read_raft().as_ref().map(|raft| raft.with_metrics(inspect))
    }

    /// The leader, as far as this node's replica knows.
    pub fn leader(&self) -> Option<u64> {
        self.with_metrics(|metrics| metrics.current_leader)?
    }

    fn read_raft(&self) -> ShardedLockReadGuard<'_, Option<GroupRaft>> {
        self.raft.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the read view has every committed entry that a client may have seen. For example, a
    /// client may have read an entry from a follower's change feed. The result is also false while
    /// an entry is only partly published to the read view.
    pub fn is_read_view_current(&self) -> bool {
        let revealed = self.revealed_index.load(Ordering::Acquire);
        revealed <= self.read_view_index.load(Ordering::Acquire)
    }

    /// The term in which this node accepts writes, or `None` if it accepts none. The lease is not
    /// checked. If a term is returned, the read view has all entries that were committed before
    /// this node began to accept writes.
    pub fn leader_term(&self) -> Option<u64> {
        let term = self.leader_term.load(Ordering::Acquire);
        (term != 0).then_some(term)
    }

    /// The protocol version that all nodes are known to support. The shards write no log record
    /// that needs a newer version.
    pub fn protocol_version(&self) -> u16 {
        self.protocol_version.load(Ordering::Relaxed)
    }

    /// Raises the cluster's protocol version to `protocol_version`. From now on, the shards may
    /// write the log record types that this version introduced.
    pub fn upgrade_protocol(&self, protocol_version: u16) {
        self.protocol_version.fetch_max(protocol_version, Ordering::Relaxed);
    }

    /// Revokes this node's lease for `term`. Call it when a leadership transfer starts, because the
    /// new leader may then take over without waiting for the lease to expire.
    pub fn revoke_lease(&self, term: u64) {
        self.revoked_term.fetch_max(term, Ordering::AcqRel);
    }

    /// Whether a quorum confirms this node's leadership of `term`, and the lease was not revoked.
    pub fn is_confirmed_leader(&self, term: u64, lease: Duration) -> bool {
        // During a leadership transfer, the new leader does not wait for this lease to expire.
        // Every transfer pauses the group first, so a paused group has no valid lease.
        let is_paused = self.paused.load(Ordering::Acquire);
        if is_paused || self.revoked_term.load(Ordering::Acquire) == term {
            return false;
        }

        self.with_metrics(|metrics| {
            metrics.current_term == term && Leadership(metrics).has_recent_quorum(lease)
        }) == Some(true)
    }

    /// Whether this node has a running replica.
    pub fn is_alive(&self) -> bool {
        self.with_metrics(|metrics| metrics.running_state.is_ok()) == Some(true)
    }

    /// Why the group was stopped, if it was.
    pub fn stopped(&self) -> Option<String> {
        let stopped = self.stopped.read().unwrap_or_else(PoisonError::into_inner);
        stopped.clone()
    }

    /// Records why the group was stopped. Only the first reason is kept. `None` clears the reason,
    /// and is passed when the group restarts.
    pub fn set_stopped(&self, why: Option<String>) {
        let mut stopped = self.stopped.write().unwrap_or_else(PoisonError::into_inner);
        *stopped = match why {
            Some(why) => stopped.take().or(Some(why)),
            None => None,
        };
    }

    /// The health of this node's disk and, on the leader, of its commits.
    pub fn health(&self) -> MutexGuard<'_, OwnHealth> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records which shards a log event affects, so that their flow readers can be notified later.
    /// Call this before the sequencer handles the event.
    pub fn record_event(&self, event: &LogEvent) {
        match event {
            LogEvent::ChangeSet { index, bytes } => self.notifier.record_change_set(*index, bytes),
            LogEvent::Snapshot { index, .. } => self.notifier.record_all(*index),
            LogEvent::Reset => self.notifier.record_all(0),
            _ => {}
        }
    }

    /// Publishes the sequencer's progress and statistics.
    pub fn publish(&self, sequencer: &mut Sequencer<ReplySender>, may_sell: bool) {
        let index = sequencer.applied_index();
        let skipped_entries = &sequencer.replica().skipped_entries;
        let publish_applied = || {
            self.applied.send_if_modified(|published| std::mem::replace(published, index) != index)
        };

        // Readers rely on `skipped_entries` being complete up to the applied index. So when the
        // group is reset, lower the applied index before clearing `skipped_entries`.
        if index < *self.applied.borrow() {
            publish_applied();
        }
        if self
            .skipped_entries
            .read()
            .is_ok_and(|published| published.len() != skipped_entries.len())
        {
            skipped_entries.clone_into(
                &mut self.skipped_entries.write().unwrap_or_else(PoisonError::into_inner),
            );
        }

        self.publish_erased_pins(sequencer.replica().shard(ERASED_PINS_SHARD).erased_pins());
        self.publish_audit_trail(&sequencer.replica().audit);
        let client_changes = sequencer.replica().last_change_set.client_changes();
        self.client_changes.store(client_changes, Ordering::Release);

        publish_applied();
        self.notifier.notify();

        let mut next_due_at = u64::MAX;
        for (stats, shard) in self.shards.iter().zip(sequencer.replica().shards()) {
            // Pending changes are not in the log yet, and unloaded shards are empty.
            if sequencer.pending() == 0 && !sequencer.is_unloaded() {
                stats.publish_digest(index, shard.digest());
            }
            let orders = shard.first_order_count() as u64;
            stats.orders.store(orders, Ordering::Relaxed);
            next_due_at = next_due_at.min(shard.next_due_at().map_or(u64::MAX, |at| at.0));
        }
        self.next_due_at.store(next_due_at, Ordering::Relaxed);

        for (published, count) in self.shards.iter().zip(sequencer.take_decision_counts()) {
            if count > 0 {
                published.decisions.fetch_add(count, Ordering::Relaxed);
            }
        }

        if !may_sell && self.deciding.load(Ordering::Relaxed) {
            let mut ended_at =
                self.write_session_ended_at.lock().unwrap_or_else(PoisonError::into_inner);
            *ended_at = Some(Instant::now());
        }

        self.deciding.store(may_sell, Ordering::Relaxed);
        let decided_at = sequencer.context().now.0;
        self.decided_at.store(decided_at, Ordering::Release);
        self.pending.store(sequencer.pending(), Ordering::Relaxed);
    }

    fn publish_erased_pins(&self, erased_pins: &ErasedPins) {
        if !self.erased_pins().is_clone_of(erased_pins) {
            let mut published = self.erased_pins.write().unwrap_or_else(PoisonError::into_inner);
            let old = std::mem::replace(&mut *published, erased_pins.clone());
            drop(published);

            // If the shards had stopped, this is the last reference to the whole list.
            in_background(|| drop(old));
        }
    }

    /// The erased accounts, at least up to the applied index.
    pub fn erased_pins(&self) -> ErasedPins {
        self.erased_pins.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Time since the sequencer last stopped accepting writes, if it ever has.
    pub fn since_write_session_ended(&self) -> Option<Duration> {
        let ended_at = *self.write_session_ended_at.lock().unwrap_or_else(PoisonError::into_inner);
        ended_at.map(|at| at.elapsed())
    }

    fn publish_audit_trail(&self, trail: &AuditTrail) {
        let is_outdated =
            self.audit_trail.read().is_ok_and(|published| published.last_seq() != trail.last_seq());
        if is_outdated {
            let mut published = self.audit_trail.write().unwrap_or_else(PoisonError::into_inner);
            *published = Arc::new(trail.clone());
        }
    }

    /// The audit trail of promotions and orders, at least up to the applied index.
    pub fn audit_trail(&self) -> Arc<AuditTrail> {
        self.audit_trail.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Publishes the term in which this node accepts writes, or `None` if it accepts none. The read
    /// view must already have all earlier commits.
    pub fn publish_leader_term(&self, term: Option<u64>) {
        self.leader_term.store(term.unwrap_or_default(), Ordering::Release);
    }

    /// Whether the entry at `index` holds a change set that every replica skips.
    pub fn is_skipped(&self, index: u64) -> bool {
        self.skipped_entries
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .binary_search(&index)
            .is_ok()
    }

    /// Locks the summary of the entries that retention has deleted. Hold the guard only briefly.
    pub fn deleted(&self) -> MutexGuard<'_, DeletedFlows> {
        self.deleted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The stored orders.
    pub fn orders(&self) -> u64 {
        self.shards.iter().map(|stats| stats.orders.load(Ordering::Relaxed)).sum()
    }

    /// The work of each shard's actor since the process started, in the order of the shards.
    pub fn loads(&self) -> impl Iterator<Item = ShardLoad> {
        (0..).map(ShardIndex).zip(&self.shards).map(|(shard, published)| ShardLoad {
            decisions: published.decisions.load(Ordering::Relaxed),
            busy: self.threads.busy.of(shard),
        })
    }

    /// The status of each shard, in order, from one reading of the Raft metrics.
    pub fn statuses(&self, lease: Duration) -> impl Iterator<Item = GroupStatus> {
        let mut status =
            self.with_metrics(|metrics| raft_status(metrics, lease)).unwrap_or_default();
        status.applied_index = *self.applied.borrow();
        status.deciding = self.deciding.load(Ordering::Relaxed);
        status.pending_entries = self.pending.load(Ordering::Relaxed);
        status.mailbox_depth = self.mailbox.depth();
        status.stopped = self.stopped().or(status.stopped);

        self.shards.iter().enumerate().map(move |(shard, stats)| GroupStatus {
            group: shard.to_string(),
            orders: stats.orders.load(Ordering::Relaxed),
            digest: *stats.lock_digest(),
            ..status.clone()
        })
    }
}

impl ShardStats {
    fn lock_digest(&self) -> MutexGuard<'_, Option<(u64, u64)>> {
        self.digest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Publishes the digest of the state at `index`.
    fn publish_digest(&self, index: u64, digest: u64) {
        *self.lock_digest() = Some((index, digest));
    }
}
