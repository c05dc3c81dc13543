//! The sequencer: puts commands in order, has the shard actors decide them, and proposes the
//! results to the log. It is a pure state machine.
//!
//! Its caller is the sequencer's task in the `raft` crate, which feeds it two streams. The log
//! delivers committed entries and the results of proposals (`log`). Clients send commands in small
//! slices, which are decided a *turn* at a time (`turn`, `dispatch`). Everything that a turn
//! accepts becomes one batch, which is proposed as one log entry.
//!
//! The shards are ahead of the log by the *pending* batches, so replies wait:
//!
//! - The reply to an accepted command waits until its batch is committed.
//! - A refusal, an idempotent replay or a read waits until every batch that was pending when it was
//!   decided is committed. If none was pending, it is sent at once.
//!
//! Invariant: no reply shows a state that a failover could undo. To ensure that, the oldest pending
//! batch always follows the last applied batch, and every other pending batch follows the one
//! before it.

mod dispatch;
mod filters;
mod find_shards;
mod log;
mod maintenance;
mod turn;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use crate::batch::{BatchId, BatchSize};
use crate::command::{CommandResults, Refusal};
use crate::executor::Executor;
use crate::ids::{ShardIndex, UnixMs};
use crate::key_filter::KnownKeys;
use crate::replica::{Fatal, Replica, Updates};
use crate::shard::{DecisionContext, ViewUpdate};

/// An action for the caller, which must perform the effects in order. `R` is the caller's handle
/// for replying to one slice.
#[derive(Debug)]
pub enum Effect<R> {
    /// Reply to a slice.
    Reply {
        /// The handle that was submitted with the slice.
        to: R,
        /// The outcomes of its commands.
        outcomes: CommandResults,
    },
    /// Propose an encoded batch to the log.
    Propose {
        /// The id with which the caller reports the result of the proposal.
        batch_id: BatchId,
        /// The encoded batch.
        bytes: Bytes,
    },
    /// Publish committed changes of promotions to readers.
    Publish(Vec<ViewUpdate>),
}

/// A reply that is decided but must not be sent yet.
#[derive(Debug)]
struct HeldReply<R> {
    to: R,
    outcomes: CommandResults,
}

impl<R> HeldReply<R> {
    fn send(self) -> Effect<R> {
        let HeldReply { to, outcomes } = self;
        Effect::Reply { to, outcomes }
    }

    /// Sends a refusal in place of every outcome.
    fn refuse(mut self, refusal: &Refusal) -> Effect<R> {
        self.outcomes.fill(Err(refusal.clone()));
        self.send()
    }
}

/// A batch that was proposed and is not yet known to be committed.
#[derive(Debug)]
struct Pending<R> {
    batch_id: BatchId,
    /// The encoded batch. It is decoded only if it has to be reverted.
    bytes: Bytes,
    /// How many changes it holds.
    changes: usize,
    /// The promotions that it changed, to be published when it is committed.
    updates: Updates,
    /// Replies that wait for its commit.
    replies: Vec<HeldReply<R>>,
}

/// The current turn. Its records are with the actors until it ends.
#[derive(Debug)]
struct Turn<R> {
    context: DecisionContext,
    size: BatchSize,
    /// How many changes it has accepted. A change over several shards has a record on each.
    changes: usize,
    /// Replies that wait for the lease check, because they were decided before the turn had a
    /// record.
    awaiting_lease: Vec<HeldReply<R>>,
    /// Replies that wait for the turn's batch.
    replies: Vec<HeldReply<R>>,
}

impl<R> Turn<R> {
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
    /// The random id of the current leader period. `None` while this node may not decide.
    period: Option<u64>,
    /// The sequence number of the last batch of this leader period.
    seq: u64,
    pending: VecDeque<Pending<R>>,
    turn: Turn<R>,
    submitted: dispatch::Submitted<R>,
    effects: Vec<Effect<R>>,
    known_keys: KnownKeys,
    /// New filters that are being built to replace those in `known_keys`.
    rebuild: Option<filters::Rebuild>,
    /// The shard and order slot at which to continue resolving the orders that the former two-phase
    /// commit left in doubt. `None` once all are resolved.
    legacy_orders_from: Option<(ShardIndex, u32)>,
    /// The shard whose expired orders come first in the next turn.
    first_to_expire: usize,
}

impl<R> Sequencer<R> {
    /// A sequencer for `replica`, which has applied the log up to and including `applied_index`. It
    /// follows the log until an entry starts a leader period.
    ///
    /// Every order is added to `known_keys` before any reply about it is sent.
    pub fn new(
        replica: Replica,
        applied_index: u64,
        known_keys: KnownKeys,
        executor: Arc<dyn Executor>,
    ) -> Self {
        assert_eq!(
            replica.shards().len(),
            known_keys.shards(),
            "both are of the same shards"
        );
        let mut sequencer = Sequencer {
            replica,
            executor,
            extra_threads: 0,
            applied_index,
            period: None,
            seq: 0,
            pending: VecDeque::new(),
            turn: Turn {
                context: DecisionContext::at(UnixMs(0)),
                size: BatchSize::default(),
                changes: 0,
                awaiting_lease: Vec::new(),
                replies: Vec::new(),
            },
            submitted: dispatch::Submitted::default(),
            effects: Vec::new(),
            known_keys,
            rebuild: None,
            legacy_orders_from: None,
            first_to_expire: 0,
        };
        sequencer.register_keys();
        sequencer
    }

    /// The state, including the pending batches.
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// The log index of the last entry that was handled.
    pub fn applied_index(&self) -> u64 {
        self.applied_index
    }

    /// Whether this node is in a leader period, and so accepts writes.
    pub fn deciding(&self) -> bool {
        self.period.is_some()
    }

    /// How many batches are proposed and not yet known to be committed.
    pub fn pending(&self) -> usize {
        self.pending.len()
    }

    /// For each shard, how many commands it has decided since the last call. A command over several
    /// shards is counted on each of them.
    pub fn take_decision_counts(&mut self) -> impl Iterator<Item = u64> {
        let actors = self.replica.actors.iter_mut();
        actors.map(|actor| std::mem::take(&mut actor.decisions))
    }

    /// Moves the effects that the caller must perform to `into`.
    pub fn take_effects(&mut self, into: &mut Vec<Effect<R>>) {
        if into.is_empty() {
            std::mem::swap(into, &mut self.effects);
        } else {
            into.append(&mut self.effects);
        }
    }

    /// Shuts the sequencer down. Slices that wait for a commit get an unknown outcome. Slices
    /// that were not proposed get `unavailable`.
    pub fn abandon(mut self) -> Vec<Effect<R>> {
        for pending in std::mem::take(&mut self.pending) {
            self.refuse_all(pending.replies, &Refusal::OutcomeUnknown);
        }
        let mut replies = std::mem::take(&mut self.turn.replies);
        replies.append(&mut self.turn.awaiting_lease);
        self.refuse_all(replies, &Refusal::Unavailable);
        self.refuse_submitted();
        self.effects
    }

    fn refuse_all(&mut self, replies: Vec<HeldReply<R>>, refusal: &Refusal) {
        let refused = replies.into_iter().map(|reply| reply.refuse(refusal));
        self.effects.extend(refused);
    }
}
