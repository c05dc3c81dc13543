//! A turn: the sequencer's task reads the clock once, the queued commands are decided, and all
//! accepted changes are proposed as one batch.

use super::{Effect, Fatal, HeldReply, Pending, Sequencer};
use crate::actor::{ShardActor, for_each};
use crate::batch::{Batch, BatchId, BatchSize};
use crate::command::Refusal;
use crate::limits::{
    CLOCK_PAUSE_MS_MAX, ENTRIES_IN_FLIGHT_MAX, PROMOTIONS_PER_THREAD_MIN, UNCOMMITTED_CHANGES_FEW,
};
use crate::shard::{DecisionContext, Records};

impl<R> Sequencer<R> {
    /// Whether a turn may start: this node is in a leader period, and few enough batches are
    /// pending. Otherwise requests queue up in the mailbox, so batches grow with the load.
    pub fn ready(&self) -> bool {
        self.period.is_some() && self.pending.len() < ENTRIES_IN_FLIGHT_MAX
    }

    /// Whether `queued` commands are worth a log entry of their own now.
    ///
    /// Each log entry has a fixed cost on every replica, so commands are batched. While more than
    /// [`UNCOMMITTED_CHANGES_FEW`] changes are uncommitted, the sequencer waits until half as many
    /// commands are queued. Each commit lowers that threshold, so the wait ends at the latest when
    /// the entries now in flight are resolved.
    pub fn should_propose(&self, queued: usize) -> bool {
        let uncommitted: usize = self.pending.iter().map(|pending| pending.changes).sum();
        uncommitted <= UNCOMMITTED_CHANGES_FEW || 2 * queued >= uncommitted
    }

    /// Starts a turn.
    ///
    /// If the clock was set back a little, time pauses until the clock has caught up. If it was set
    /// back a lot, the earlier time is assumed to have been wrong, and the new time is used at
    /// once.
    pub fn begin_turn(&mut self, context: DecisionContext) {
        let last = self.turn.context.now;
        let was_corrected = context.now.plus_ms(CLOCK_PAUSE_MS_MAX) < last;
        let now = if was_corrected {
            context.now
        } else {
            context.now.max(last)
        };
        self.turn.context = DecisionContext { now, ..context };
    }

    /// The time and the settings of the current turn.
    pub fn context(&self) -> &DecisionContext {
        &self.turn.context
    }

    /// Whether the turn may have reached the size limit of a batch. Undecided commands count with
    /// their maximum size, so there may be space again after [`Sequencer::decide`].
    pub fn turn_full(&self) -> bool {
        let mut size = self.turn.size;
        size += self.submitted.size_max;
        size.is_full()
    }

    /// Ends the turn. Its accepted changes become one batch, which is pending from now on.
    ///
    /// `has_lease` is whether this node holds the leader lease, checked after all commands were
    /// decided. Without the lease, a reply becomes `unavailable` unless this turn has a record,
    /// whose commit proves that this node was still the leader.
    pub fn end_turn(&mut self, has_lease: bool) {
        self.release_awaiting_lease(has_lease);
        let Some(period) = self.period.filter(|_| !self.turn.is_empty()) else {
            debug_assert!(
                self.turn.replies.is_empty(),
                "replies wait only for a batch"
            );
            return;
        };
        let at = self.turn.context.now;
        for_each(
            &mut self.replica.actors,
            &*self.executor,
            |actor| actor.shard.touched_count() + usize::from(!actor.records.is_empty()),
            PROMOTIONS_PER_THREAD_MIN,
            move |actor: &mut ShardActor| actor.end_turn(at),
        );
        self.seq += 1;
        let batch_id = BatchId {
            period,
            seq: self.seq,
        };
        let previous = self
            .pending
            .back()
            .map_or(self.replica.last_batch, |pending| pending.batch_id);
        let actors = &mut self.replica.actors;
        let parts = actors.iter().map(|actor| (actor.index, &actor.records));
        let bytes = Batch::join(batch_id, previous, parts);
        for actor in actors {
            actor.records.clear();
        }
        self.turn.size = BatchSize::default();
        // The next turn is likely to have as many replies as this one.
        let next_replies = Vec::with_capacity(self.turn.replies.len());
        self.pending.push_back(Pending {
            batch_id,
            bytes: bytes.clone(),
            changes: std::mem::take(&mut self.turn.changes),
            updates: self.replica.take_updates(),
            replies: std::mem::replace(&mut self.turn.replies, next_replies),
        });
        self.effects.push(Effect::Propose { batch_id, bytes });
    }

    /// Accepts a change that the leader makes without a command, such as an expiry. If some node
    /// could not read its records, the change is postponed until all nodes can.
    pub(super) fn accept(&mut self, records: &Records) -> Result<(), Fatal> {
        if records.is_empty() || !self.turn.context.allows(records) {
            return Ok(());
        }
        self.turn.changes += 1;
        for (shard, record) in records {
            let actor = &mut self.replica.actors[shard.index()];
            actor.accept(record).map_err(Fatal::undecided)?;
            self.turn.size.add_record(record);
        }
        Ok(())
    }

    /// Releases the replies that were decided before the turn had a record.
    ///
    /// Such a reply is valid only if this node was still the leader. Either the lease or the commit
    /// of this turn's batch proves that. The commit of an earlier batch does not, because a new
    /// leader may commit that batch and sell more units.
    fn release_awaiting_lease(&mut self, has_lease: bool) {
        let replies = self.turn.awaiting_lease.drain(..);
        match self.pending.back_mut() {
            Some(newest) if has_lease => newest.replies.extend(replies),
            None if has_lease => self.effects.extend(replies.map(HeldReply::send)),
            _ if self.turn.size.records > 0 => self.turn.replies.extend(replies),
            _ => {
                let refused = replies.map(|reply| reply.refuse(&Refusal::Unavailable));
                self.effects.extend(refused);
            }
        }
    }
}
