//! The gate between Raft's commit and the sequencer. With a primary data centre, a Raft quorum can
//! lie in that one data centre (site). So the gate holds back each entry that this node proposed,
//! until every site that the [`SiteMode`] requires has it on a disk. Learners count.
//!
//! To the sequencer, a held entry is not committed yet. So the wait costs nothing per command, and
//! it covers every response: refusals and retries wait for the pending entries, and a new leader
//! responds to nothing before its no-op entry has passed.
//!
//! Invariants:
//! - Entries pass in log order.
//! - The last committed switch decides for all held entries. So the switch to one site releases the
//!   entries before it, but only once Raft has committed that switch.
//! - An entry that passes without the required sites acknowledges nothing ([`LogEvent::Deposed`]).

use std::collections::VecDeque;
use std::future::pending;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Instant as _, RaftMetrics};
use qiang_engine::sites::SiteMode;
use qiang_engine::{Replica, UnixMs};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::base::cluster::member::WITNESS_DC;
use crate::base::runtime::watch;
use crate::replication::clock::lone_expiry::Isolation;
use crate::replication::log::types::{LogId, TypeConfig};
use crate::replication::mailbox::{LogEvent, Mailbox};

type Metrics = RaftMetrics<TypeConfig>;

/// Passes committed entries to the sequencer's mailbox.
pub struct SiteGate {
    mailbox: Mailbox,
    /// Raised to an entry's index before the sequencer or a follower learns of its commit.
    revealed_index: Arc<AtomicU64>,
    state: Mutex<GateState>,
    wakeup: Notify,
}

#[derive(Default)]
struct GateState {
    mode: SiteMode,
    /// The index of the entry or snapshot that set the mode.
    mode_index: u64,
    /// The time of the last delivered switch that ended [`SiteMode::Alone`].
    rejoined_at: Option<UnixMs>,
    /// The last entry that has passed.
    passed: Option<LogId>,
    /// This is short, because the sequencer proposes only a few entries ahead.
    held: VecDeque<HeldEntry>,
}

struct HeldEntry {
    log_id: LogId,
    event: LogEvent,
    is_own: bool,
    since: Instant,
}

impl SiteGate {
    pub fn new(mailbox: Mailbox, revealed_index: Arc<AtomicU64>) -> Self {
        SiteGate { mailbox, revealed_index, state: Mutex::default(), wakeup: Notify::new() }
    }

    /// Takes a committed entry. `is_own` says whether this Raft instance proposed it.
    pub fn deliver(&self, log_id: LogId, event: LogEvent, is_own: bool) {
        let mut state = self.lock();
        if let LogEvent::Switch { index, switch } = &event {
            if matches!(state.mode, SiteMode::Alone(_)) {
                state.rejoined_at = Some(switch.at);
            }
            state.mode = switch.mode.clone();
            state.mode_index = *index;
        }

        let must_wait = is_own && state.mode != SiteMode::Quorum;
        if !must_wait && state.held.is_empty() {
            return self.pass(&mut state, log_id, event);
        }

        state.held.push_back(HeldEntry { log_id, event, is_own, since: Instant::now() });
        self.wake();
    }

    /// Drops the held entries, and waits until the sequencer has freed its shards. A snapshot must
    /// be delivered next.
    pub async fn unload(&self) {
        self.lock().held.clear();

        let (freed, dropped) = oneshot::channel();
        self.mailbox.push_log(LogEvent::Deposed);
        self.mailbox.push_log(LogEvent::Unload { freed });
        // Nothing is ever sent. A sequencer whose shards have stopped drops the event too.
        let _ = dropped.await;
    }

    /// Takes a snapshot that ends at `last`. It replaces the held entries.
    pub fn deliver_snapshot(&self, last: Option<LogId>, index: u64, replica: Box<Replica>) {
        *self.lock() = GateState {
            mode: replica.sites.clone(),
            mode_index: index,
            rejoined_at: None,
            passed: last,
            held: VecDeque::new(),
        };
        self.mailbox.push_log(LogEvent::Snapshot { index, replica });
    }

    /// Drops the held entries and resets the sequencer, after the group has stopped.
    pub fn reset(&self) {
        *self.lock() = GateState::default();
        self.mailbox.push_log(LogEvent::Reset);
    }

    /// The commit index to send to a follower in place of Raft's. It excludes the held entries, so
    /// that the follower's change feed does not show them either.
    pub fn reveal(&self, commit: Option<LogId>) -> Option<LogId> {
        let state = self.lock();
        let commit = match state.mode {
            SiteMode::Quorum => commit,
            _ => commit.min(state.passed),
        }?;
        self.revealed_index.fetch_max(commit.index, Ordering::AcqRel);
        Some(commit)
    }

    /// The mode that the last committed switch has set.
    pub fn mode(&self) -> SiteMode {
        self.lock().mode.clone()
    }

    pub fn isolation(&self) -> Isolation {
        let state = self.lock();
        Isolation {
            is_alone: matches!(state.mode, SiteMode::Alone(_)),
            rejoined_at: state.rejoined_at,
        }
    }

    /// On the leader: for how long the other site has not responded, counted from `led_since` at
    /// the earliest. `None` unless that site is required.
    pub fn other_site_silence(&self, metrics: &Metrics, led_since: Instant) -> Option<Duration> {
        if !self.lock().mode.requires_both() {
            return None;
        }

        let members = || metrics.membership_config.nodes();
        let (_, local_info) = members().find(|(id, _)| **id == metrics.id)?;
        let silence =
            |id| (*metrics.heartbeat.as_ref()?.get(id)?).map(|at| at.into_inner().elapsed());
        members()
            .filter(|(_, info)| info.dc != local_info.dc)
            .map(|(id, _)| silence(id).unwrap_or(Duration::MAX).min(led_since.elapsed()))
            .min()
    }

    /// On the leader: whether the required sites have stored the last switch.
    pub fn is_switch_stored(&self, metrics: &Metrics) -> bool {
        let state = self.lock();
        stored_index(metrics, &state.mode) >= Some(state.mode_index)
    }

    pub fn is_holding(&self) -> bool {
        !self.lock().held.is_empty()
    }

    /// Since when the oldest held entry has waited.
    pub fn held_since(&self) -> Option<Instant> {
        self.lock().held.front().map(|entry| entry.since)
    }

    /// Makes [`SiteGate::run`] check the held entries, with the current Raft instance.
    pub fn wake(&self) {
        self.wakeup.notify_one();
    }

    /// Releases entries as the sites store them, until the task is dropped. It sleeps while nothing
    /// is held. `subscribe` returns the metrics of the running Raft instance.
    pub async fn run(&self, subscribe: impl Fn() -> Option<watch::Receiver<Metrics>>) {
        loop {
            let releasing = async {
                if let Some(mut metrics) = subscribe() {
                    self.release_all(&mut metrics).await;
                }
                pending::<()>().await;
            };

            tokio::select! {
                biased;
                () = self.wakeup.notified() => {}
                () = releasing => {}
            }
        }
    }

    async fn release_all(&self, metrics: &mut watch::Receiver<Metrics>) {
        loop {
            self.release(&metrics.borrow_and_update());
            if !self.is_holding() || !metrics.next().await {
                return;
            }
        }
    }

    /// Passes the entries that need not wait any longer. Outdated metrics only release less.
    fn release(&self, metrics: &Metrics) {
        let mut state = self.lock();
        let stored = stored_index(metrics, &state.mode);
        let is_stored = |entry: &HeldEntry| Some(entry.log_id.index) <= stored;
        let is_deposed = |entry: &HeldEntry| entry.log_id.leader_id < metrics.vote.leader_id;
        let may_pass =
            |entry: &mut HeldEntry| !entry.is_own || is_stored(entry) || is_deposed(entry);

        while let Some(mut entry) = state.held.pop_front_if(may_pass) {
            if entry.is_own && !is_stored(&entry) {
                self.mailbox.push_log(LogEvent::Deposed);
                // This node's no-op entry must no longer start a write session.
                if let LogEvent::Blank { leader, .. } = &mut entry.event {
                    *leader = None;
                }
            }
            self.pass(&mut state, entry.log_id, entry.event);
        }
    }

    fn pass(&self, state: &mut GateState, log_id: LogId, event: LogEvent) {
        state.passed = Some(log_id);
        self.revealed_index.fetch_max(log_id.index, Ordering::AcqRel);
        self.mailbox.push_log(event);
    }

    fn lock(&self) -> MutexGuard<'_, GateState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// On a leader: the index up to which the log is committed, and stored in each site that `mode`
/// requires. The sites are those of the group's members. So after a recovery or a restore, the lost
/// site is no longer required.
///
/// As in Raft's commit rule, a node counts only once it has an entry of this leader. A recovery
/// continues with the log that ends in the highest term. Another node of the same site could
/// otherwise have such a log, and lack the entries.
pub fn stored_index(metrics: &Metrics, mode: &SiteMode) -> Option<u64> {
    let progress = metrics.replication.as_ref()?;
    let leader = (metrics.current_term, metrics.id);
    let members = || metrics.membership_config.nodes();
    let stored_in = |dc: &str| {
        members()
            .filter(|(_, info)| info.dc == dc)
            .filter_map(|(id, _)| *progress.get(id)?)
            .filter(|last| (last.leader_id.term, last.leader_id.node_id) == leader)
            .map(|last| last.index)
            .max()
    };

    let committed = metrics.local_committed.map(|committed| committed.index);
    members()
        .map(|(_, info)| info.dc.as_str())
        .filter(|dc| *dc != WITNESS_DC && mode.requires(dc))
        .map(stored_in)
        .fold(committed, Ord::min)
}

#[cfg(test)]
mod tests;
