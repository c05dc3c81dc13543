//! The sequencer: puts commands in order, runs the shard actors that decide them, and proposes the
//! results to the log. It is a pure state machine.
//!
//! The caller is the sequencer's task in the `raft` crate. It passes in two kinds of input. The log
//! delivers committed entries and the results of proposals (see `log`). Clients send commands in
//! small chunks, which are decided in batches (see `batch` and `dispatch`). All changes that a
//! batch accepts form one *change set*, which is proposed as one log entry.
//!
//! A change set is *pending* until it is committed. The shards apply it at once, so replies wait:
//!
//! - The reply to an accepted command waits until its change set is committed.
//! - A refusal, an idempotent replay or a read waits for the change sets that were pending when it
//!   was decided. It is sent once all are committed, or at once if none was pending.
//!
//! Without a change of its own, a batch also needs the leader's lease. Earlier pending change sets
//! are not enough, because another leader may commit them after it has sold more.
//!
//! Invariant: no reply shows a state that a failover could undo. To ensure that, the oldest pending
//! change set always follows the last applied change set, and every other pending change set
//! follows the one before it.

mod batch;
mod dispatch;
mod filters;
mod find_shards;
mod log;
mod maintenance;
mod waiting_lists;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use crate::execution::executor::Executor;
use crate::execution::replica::{Fatal, RemovedLimits, Replica, Updates};
use crate::ids::{ShardIndex, UnixMs};
use crate::log::change_set::ChangeSetId;
use crate::model::command::{ChangeSetSize, CommandResults, Refusal};
use crate::shard::key_filter::KnownKeys;
use crate::shard::{DecisionContext, Discarded, ViewUpdate};

/// An action that the caller must perform. Actions must be performed in queue order. `R` is the
/// caller's handle for replying to one chunk.
#[derive(Debug)]
pub enum SequencerAction<R> {
    Reply {
        /// The handle that was submitted with the chunk.
        to: R,
        outcomes: CommandResults,
    },
    /// Propose an encoded change set to the log.
    Propose {
        /// The id with which the caller reports the result of the proposal.
        change_set_id: ChangeSetId,
        bytes: Bytes,
    },
    /// Publish committed changes of promotions to readers.
    Publish(Vec<ViewUpdate>),
}

/// A reply that is decided but must not be sent yet.
#[derive(Debug)]
struct DeferredReply<R> {
    to: R,
    outcomes: CommandResults,
}

impl<R> DeferredReply<R> {
    fn send(self) -> SequencerAction<R> {
        let DeferredReply { to, outcomes } = self;
        SequencerAction::Reply { to, outcomes }
    }

    /// Sends a refusal in place of every outcome.
    fn refuse(mut self, refusal: &Refusal) -> SequencerAction<R> {
        self.outcomes.fill(Err(refusal.clone()));
        self.send()
    }
}

/// A change set that was proposed and is not yet known to be committed.
#[derive(Debug)]
struct Pending<R> {
    change_set_id: ChangeSetId,
    /// The encoded change set. It is decoded only if it has to be reverted.
    bytes: Bytes,
    /// How many changes it holds.
    changes: usize,
    /// Updates for the promotions that it changed. They are published after the commit.
    updates: Updates,
    /// The limits that it removed. Their tables are freed after the commit.
    removed_limits: RemovedLimits,
    replies: Vec<DeferredReply<R>>,
}

/// The current batch. The actors keep its records until the batch ends.
#[derive(Debug)]
struct CurrentBatch<R> {
    context: DecisionContext,
    size: ChangeSetSize,
    /// The number of accepted changes. A change over several shards counts once, although it has a
    /// record on each shard.
    changes: usize,
    /// How many of them are [client changes](ChangeSetId::client_changes).
    client_changes: u64,
    /// Replies that wait for the lease check, because they were decided before the batch had a
    /// record.
    awaiting_lease: Vec<DeferredReply<R>>,
    /// Replies that wait for the batch's change set.
    replies: Vec<DeferredReply<R>>,
    /// The changes that left an order waiting, as positions in `replies` and in their outcomes.
    changed_waiting: Vec<(usize, usize)>,
}

impl<R> CurrentBatch<R> {
    fn is_empty(&self) -> bool {
        self.size.records == 0
    }
}

/// Orders the commands for the shard actors and joins their results into log entries.
#[derive(Debug)]
pub struct Sequencer<R> {
    replica: Replica,
    executor: Arc<dyn Executor>,
    /// How many extra threads the last [`Sequencer::decide`] requested.
    extra_threads: usize,
    applied_index: u64,
    /// The random id of the current write session. `None` while this node may not decide.
    write_session: Option<u64>,
    pending: VecDeque<Pending<R>>,
    batch: CurrentBatch<R>,
    submitted: dispatch::Submitted<R>,
    actions: Vec<SequencerAction<R>>,
    known_keys: KnownKeys,
    /// New filters that are being built to replace those in `known_keys`.
    rebuild: Option<filters::Rebuild>,
    /// The former two-phase commit left some orders in doubt. This is the shard and order slot at
    /// which the search for them continues. `None` once all are resolved.
    two_phase_orders_from: Option<(ShardIndex, u32)>,
    /// The shard whose expired orders come first in the next batch.
    first_to_expire: usize,
    lists_to_visit: waiting_lists::ListsToVisit,
    /// Replicas that a snapshot has replaced.
    discarded: Discarded,
    /// Set while the shards are [unloaded](Sequencer::unload). For each shard, it holds the updates
    /// that would remove its promotions from the read view.
    unloaded: Option<Vec<Vec<ViewUpdate>>>,
}

impl<R> Sequencer<R> {
    /// Creates a sequencer for `replica`, which has applied the log up to and including
    /// `applied_index`. The sequencer only applies the log until an entry starts a write session.
    ///
    /// Every order is added to `known_keys` before any reply about it is sent.
    pub fn new(
        replica: Replica,
        applied_index: u64,
        known_keys: KnownKeys,
        executor: Arc<dyn Executor>,
    ) -> Self {
        assert_eq!(replica.shards().len(), known_keys.shards(), "both are of the same shards");
        let mut sequencer = Sequencer {
            replica,
            executor,
            extra_threads: 0,
            applied_index,
            write_session: None,
            pending: VecDeque::new(),
            batch: CurrentBatch {
                context: DecisionContext::at(UnixMs(0)),
                size: ChangeSetSize::default(),
                changes: 0,
                client_changes: 0,
                awaiting_lease: Vec::new(),
                replies: Vec::new(),
                changed_waiting: Vec::new(),
            },
            submitted: dispatch::Submitted::default(),
            actions: Vec::new(),
            known_keys,
            rebuild: None,
            two_phase_orders_from: None,
            first_to_expire: 0,
            lists_to_visit: waiting_lists::ListsToVisit::default(),
            discarded: Discarded::new(),
            unloaded: None,
        };

        sequencer.register_keys();
        sequencer
    }

    /// The state, including the pending change sets.
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// The log index of the last entry that was handled.
    pub fn applied_index(&self) -> u64 {
        self.applied_index
    }

    /// Whether this node is in a write session, and so accepts writes.
    pub fn deciding(&self) -> bool {
        self.write_session.is_some()
    }

    /// How many change sets are proposed and not yet known to be committed.
    pub fn pending(&self) -> usize {
        self.pending.len()
    }

    /// For each shard, how many commands it has decided since the last call. A command over several
    /// shards is counted on each of them.
    pub fn take_decision_counts(&mut self) -> impl Iterator<Item = u64> {
        self.replica.actors.iter_mut().map(|actor| std::mem::take(&mut actor.decisions))
    }

    /// Moves the caller's pending actions into `into`.
    pub fn take_actions(&mut self, into: &mut Vec<SequencerAction<R>>) {
        if into.is_empty() {
            std::mem::swap(into, &mut self.actions);
        } else {
            into.append(&mut self.actions);
        }
    }

    /// Shuts the sequencer down. Chunks that wait for a commit get an unknown outcome. Chunks that
    /// were not proposed get `unavailable`.
    pub fn abandon(mut self) -> Vec<SequencerAction<R>> {
        for pending in std::mem::take(&mut self.pending) {
            self.refuse_all(pending.replies, &Refusal::OutcomeUnknown);
        }

        let mut replies = std::mem::take(&mut self.batch.replies);
        replies.append(&mut self.batch.awaiting_lease);
        self.refuse_all(replies, &Refusal::Unavailable);
        self.refuse_submitted();
        self.actions
    }

    fn refuse_all(&mut self, replies: Vec<DeferredReply<R>>, refusal: &Refusal) {
        let refused = replies.into_iter().map(|reply| reply.refuse(refusal));
        self.actions.extend(refused);
    }
}
