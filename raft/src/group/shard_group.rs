//! The group of all shards on this node: its Raft instance, and what its actor shows others.

use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

use crossbeam::sync::{ShardedLock, ShardedLockReadGuard};
use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchSender;
use qiang_engine::key_filter::KnownKeys;
use qiang_engine::routing::SHARDS;
use qiang_engine::sequencer::Sequencer;
use qiang_engine::{ShardIndex, protocol};

use crate::group::deleted_flows::DeletedFlows;
use crate::group::flow_notifier::FlowNotifier;
use crate::group::raft::GroupRaft;
use crate::group::status::{GroupStatus, raft_status};
use crate::lease::follower_acks::FollowerAcks;
use crate::lease::leadership::Leadership;
use crate::log::types::TypeConfig;
use crate::mailbox::command_batch::ReplySender;
use crate::mailbox::{LogEvent, Mailbox};
use crate::runtime::{random_u64, watch};
use crate::shard_threads::ShardThreads;

/// The group of all shards on this node: they share a log, and thereby its Raft instance and its
/// actor.
pub struct ShardGroup {
    /// What is shown of each shard, by their numbers.
    shards: Vec<ShardStats>,
    /// What they may have met, for who refuses without asking them.
    pub known_keys: KnownKeys,
    pub mailbox: Mailbox,
    /// The threads that run the shard actors.
    pub threads: ShardThreads,
    pub follower_acks: Arc<FollowerAcks>,
    /// Present while the group runs on this node. Threads that read it do not
    /// write to the same memory for it.
    raft: ShardedLock<Option<GroupRaft>>,
    /// Set while the leadership is being handed over: commands wait, nothing new is decided.
    pub paused: AtomicBool,
    /// The last term whose leadership was given away, whether anybody took it or not.
    revoked_term: AtomicU64,
    /// The protocol that the cluster is known to speak.
    protocol: AtomicU16,
    /// Log index up to which the actor has taken committed entries.
    pub applied: watch::Sender<u64>,
    /// Which shards the applied entries have flows of.
    pub notifier: FlowNotifier,
    /// The same of those that retention has deleted.
    deleted: Mutex<DeletedFlows>,
    /// Log indexes of void batches, ascending.
    pub voids: RwLock<Vec<u64>>,
    /// Why the shard was stopped, if it was.
    stopped: RwLock<Option<String>>,
    pub deciding: AtomicBool,
    pub pending: AtomicUsize,
    /// The term whose leader this node's actor decides as; 0 while it does not decide, or the board
    /// is not yet as its stint found it.
    leader_term: AtomicU64,
    /// The time of the actor's last decision, in milliseconds of Unix time.
    pub decided_at: AtomicU64,
    /// Bytes of entries applied since the process started.
    pub log_bytes: Arc<AtomicU64>,
    /// What `log_bytes` was at the last snapshot.
    pub snapshot_bytes: AtomicU64,
}

/// What is shown of one shard.
#[derive(Default)]
struct ShardStats {
    orders: AtomicU64,
    /// Commands that the shard has decided since the process started.
    decisions: AtomicU64,
    /// A log index and the digest of the state there, the last with nothing pending.
    digest: Mutex<Option<(u64, u64)>>,
}

/// The work of one shard's actor.
#[derive(Debug, Clone, Copy)]
pub struct ShardLoad {
    /// Commands that it has decided. A command over several shards counts on each.
    pub decisions: u64,
    /// How long threads have run it, to decide commands or to apply log entries.
    pub busy: Duration,
}

impl ShardGroup {
    pub fn new(mailbox: Mailbox, threads: ShardThreads) -> Self {
        ShardGroup {
            shards: (0..SHARDS).map(|_| ShardStats::default()).collect(),
            known_keys: KnownKeys::new(usize::from(SHARDS), random_u64()),
            mailbox,
            threads,
            follower_acks: Arc::default(),
            raft: ShardedLock::default(),
            paused: AtomicBool::new(false),
            revoked_term: AtomicU64::new(0),
            protocol: AtomicU16::new(protocol::OLDEST),
            applied: watch::Sender::new(0),
            notifier: FlowNotifier::default(),
            deleted: Mutex::default(),
            voids: RwLock::default(),
            stopped: RwLock::default(),
            deciding: AtomicBool::new(false),
            pending: AtomicUsize::new(0),
            leader_term: AtomicU64::new(0),
            decided_at: AtomicU64::new(0),
            log_bytes: Arc::default(),
            snapshot_bytes: AtomicU64::new(0),
        }
    }

    /// The group's Raft instance, while it runs on this node.
    pub fn raft(&self) -> Option<GroupRaft> {
        self.read_raft().clone()
    }

    /// Puts a started instance in its place, or takes it away.
    pub fn set_raft(&self, raft: Option<GroupRaft>) {
        *self.raft.write().unwrap_or_else(PoisonError::into_inner) = raft;
    }

    /// Looks for a moment at what the group's Raft instance shows of
    /// itself, while it runs on this node.
    pub fn with_metrics<T>(
        &self,
        inspect: impl FnOnce(&RaftMetrics<TypeConfig>) -> T,
    ) -> Option<T> {
        self.read_raft()
            .as_ref()
            .map(|raft| raft.with_metrics(inspect))
    }

    fn read_raft(&self) -> ShardedLockReadGuard<'_, Option<GroupRaft>> {
        self.raft.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// The term whose leader the actor decides as, whoever vouches for it, if it decides. The board
    /// shows at least all that was committed before it began to.
    pub fn leader_term(&self) -> Option<u64> {
        let term = self.leader_term.load(Ordering::Acquire);
        (term != 0).then_some(term)
    }

    /// The protocol that the cluster is known to speak: records of a later one are held back.
    pub fn protocol(&self) -> u16 {
        self.protocol.load(Ordering::Relaxed)
    }

    /// Lets records of this protocol be written from now on.
    pub fn upgrade_protocol(&self, protocol: u16) {
        self.protocol.fetch_max(protocol, Ordering::Relaxed);
    }

    /// Nothing vouches for this node's leadership of `term` from now on: the next leader comes
    /// without waiting for the lease, and may come late.
    pub fn revoke_lease(&self, term: u64) {
        self.revoked_term.fetch_max(term, Ordering::AcqRel);
    }

    /// Whether a quorum vouches for this node's leadership of `term`, which was not given away.
    pub fn is_confirmed_leader(&self, term: u64, lease: Duration) -> bool {
        // A hand-over passes over the lease, and stands still before.
        let is_paused = self.paused.load(Ordering::Acquire);
        if is_paused || self.revoked_term.load(Ordering::Acquire) == term {
            return false;
        }
        self.with_metrics(|metrics| {
            Leadership(metrics).is_confirmed_leader(term, &self.follower_acks, lease)
        }) == Some(true)
    }

    /// Whether this node has a replica that goes on: not one that has stopped.
    pub fn is_alive(&self) -> bool {
        self.with_metrics(|metrics| metrics.running_state.is_ok()) == Some(true)
    }

    /// Why the shard was stopped, if it was.
    pub fn stopped(&self) -> Option<String> {
        let stopped = self.stopped.read().unwrap_or_else(PoisonError::into_inner);
        stopped.clone()
    }

    /// Says why the shard was stopped; only the first reason is kept. `None` when it begins anew.
    pub fn set_stopped(&self, why: Option<String>) {
        let mut stopped = self.stopped.write().unwrap_or_else(PoisonError::into_inner);
        *stopped = match why {
            Some(why) => stopped.take().or(Some(why)),
            None => None,
        };
    }

    /// Notes for readers of flows what the actor is about to hear of the log.
    pub fn record_event(&self, event: &LogEvent) {
        match event {
            LogEvent::Batch { index, bytes } => self.notifier.record_batch(*index, bytes),
            LogEvent::Snapshot { index, .. } => self.notifier.record_all(*index),
            LogEvent::Reset => self.notifier.record_all(0),
            _ => {}
        }
    }

    /// Shows others how far the actor is.
    pub fn publish(&self, sequencer: &mut Sequencer<ReplySender>) {
        let index = sequencer.applied_index();
        let voids = &sequencer.replica().voids;
        let show_applied = || {
            self.applied
                .send_if_modified(|shown| std::mem::replace(shown, index) != index)
        };
        // A reader goes by the void entries of up to what is applied. A group that begins anew
        // forgets them, and first that it had come so far.
        if index < *self.applied.borrow() {
            show_applied();
        }
        if self
            .voids
            .read()
            .is_ok_and(|shown| shown.len() != voids.len())
        {
            voids.clone_into(&mut self.voids.write().unwrap_or_else(PoisonError::into_inner));
        }
        show_applied();
        self.notifier.notify();
        for (stats, shard) in self.shards.iter().zip(sequencer.replica().shards()) {
            if sequencer.pending() == 0 {
                stats.publish_digest(index, shard.digest());
            }
            let orders = shard.order_count() as u64;
            stats.orders.store(orders, Ordering::Relaxed);
        }
        for (published, count) in self.shards.iter().zip(sequencer.take_decision_counts()) {
            if count > 0 {
                published.decisions.fetch_add(count, Ordering::Relaxed);
            }
        }
        let decides = sequencer.deciding() && !self.paused.load(Ordering::Acquire);
        self.deciding.store(decides, Ordering::Relaxed);
        let decided_at = sequencer.context().now.0;
        self.decided_at.store(decided_at, Ordering::Release);
        self.pending.store(sequencer.pending(), Ordering::Relaxed);
    }

    /// Shows the term whose leader the actor decides as, if it decides. The board shows
    /// all that was committed before.
    pub fn publish_leader_term(&self, term: Option<u64>) {
        self.leader_term
            .store(term.unwrap_or_default(), Ordering::Release);
    }

    /// Whether the log says that the entry at `index` is void.
    pub fn is_void(&self, index: u64) -> bool {
        self.voids
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .binary_search(&index)
            .is_ok()
    }

    /// What is known of the entries that retention has deleted, for a moment.
    pub fn deleted(&self) -> MutexGuard<'_, DeletedFlows> {
        self.deleted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The work of each shard's actor since the process started, in the order of the shards.
    pub fn loads(&self) -> impl Iterator<Item = ShardLoad> {
        (0..)
            .map(ShardIndex)
            .zip(&self.shards)
            .map(|(shard, published)| ShardLoad {
                decisions: published.decisions.load(Ordering::Relaxed),
                busy: self.threads.busy.of(shard),
            })
    }

    /// Its shards, in order, by one look at Raft.
    pub fn statuses(&self, lease: Duration) -> impl Iterator<Item = GroupStatus> {
        let status = self.with_metrics(|metrics| raft_status(metrics, lease));
        let mut status = status.unwrap_or_else(GroupStatus::unknown);
        status.applied_index = *self.applied.borrow();
        status.deciding = self.deciding.load(Ordering::Relaxed);
        status.pending_entries = self.pending.load(Ordering::Relaxed);
        status.mailbox_depth = self.mailbox.depth();
        status.stopped = self.stopped().or(status.stopped);
        let shards = self.shards.iter().enumerate();
        shards.map(move |(shard, stats)| GroupStatus {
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

    /// Shows the digest of the state at `index`.
    fn publish_digest(&self, index: u64, digest: u64) {
        *self.lock_digest() = Some((index, digest));
    }
}
