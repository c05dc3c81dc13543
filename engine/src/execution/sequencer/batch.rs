//! Decides one batch of commands. The sequencer's task reads the clock once, the queued commands
//! are decided, and all accepted changes are proposed as one change set.

use super::{DeferredReply, Fatal, Pending, Sequencer, SequencerAction};
use crate::execution::actor::{ShardActor, for_each};
use crate::limits::{
    CLOCK_PAUSE_MS_MAX, ENTRIES_IN_FLIGHT_MAX, PROMOTIONS_PER_THREAD_MIN, UNCOMMITTED_CHANGES_FEW,
};
use crate::log::change_set::{ChangeSet, Encoding};
use crate::log::details::NewDetails;
use crate::log::record::FlowRecord;
use crate::model::command::{ChangeSetSize, Refusal};
use crate::shard::{DecisionContext, Records};

impl<R> Sequencer<R> {
    /// Whether this node is in a write session, with only a few change sets pending. While more are
    /// pending, requests queue up in the mailbox, so batches grow with the load.
    pub fn ready(&self) -> bool {
        self.write_session.is_some() && self.pending.len() < ENTRIES_IN_FLIGHT_MAX
    }

    /// Whether to propose a log entry for `queued` commands now, instead of waiting for more.
    ///
    /// Each log entry has a fixed cost on every replica, so commands are batched. While more than
    /// [`UNCOMMITTED_CHANGES_FEW`] changes are uncommitted, the sequencer waits until `queued` is
    /// at least half the number of uncommitted changes. Each commit lowers that threshold, so the
    /// wait ends at the latest when the entries now in flight are resolved.
    pub fn should_propose(&self, queued: usize) -> bool {
        let uncommitted: usize = self.pending.iter().map(|pending| pending.changes).sum();
        uncommitted <= UNCOMMITTED_CHANGES_FEW || 2 * queued >= uncommitted
    }

    /// Starts a batch.
    ///
    /// If the clock was set back a little, the batch time stays the same until the clock has caught
    /// up. If the clock was set back a lot, the last batch's time is assumed to have been wrong,
    /// and the new time is used at once.
    pub fn begin_batch(&mut self, context: DecisionContext) {
        let last = self.batch.context.now;
        let was_corrected = context.now.plus_ms(CLOCK_PAUSE_MS_MAX) < last;
        let now = if was_corrected {
            self.visit_all_lists();
            context.now
        } else {
            context.now.max(last)
        };

        let log_index = self.applied_index + self.pending.len() as u64;
        self.batch.context = DecisionContext { now, log_index, ..context };

        let encoding = Encoding::of(context.protocol_version);
        for actor in &mut self.replica.actors {
            actor.records.encoding = encoding;
        }
    }

    /// The time and the settings of the current batch.
    pub fn context(&self) -> &DecisionContext {
        &self.batch.context
    }

    /// How many changes the current batch has accepted so far.
    pub fn batch_changes(&self) -> usize {
        self.batch.changes
    }

    /// Whether the batch may have reached the size limit of a change set. Undecided commands are
    /// counted at their maximum size, so there may be space again after [`Sequencer::decide`].
    pub fn batch_full(&self) -> bool {
        let mut size = self.batch.size;
        size += self.submitted.size_max;
        size.is_full()
    }

    /// Ends the batch. Its accepted changes become one change set, which is pending from now on.
    ///
    /// `has_lease` is whether this node held the leader lease after all commands were decided. If
    /// this batch has a record, its commit proves that this node was still the leader. With neither
    /// a lease nor a record, the replies become `unavailable`.
    pub fn end_batch(&mut self, has_lease: bool) {
        self.batch.changed_waiting.clear();
        self.release_awaiting_lease(has_lease);

        if let Some(write_session) = self.write_session
            && !self.batch.is_empty()
        {
            self.propose_batch(write_session);
        }

        debug_assert!(self.batch.replies.is_empty(), "replies wait only for a change set");
    }

    /// Joins the actors' records into one change set, and asks the caller to propose it.
    fn propose_batch(&mut self, write_session: u64) {
        let at = self.batch.context.now;

        // Kept units depend on several shards, so compute them before the actors collect their
        // changed promotions.
        self.replica.note_kept_units();
        for_each(
            &mut self.replica.actors,
            &*self.executor,
            |actor| {
                let changed = actor.shard.dirty_count();
                if actor.records.is_empty() { changed } else { changed + 1 }
            },
            PROMOTIONS_PER_THREAD_MIN,
            move |actor: &mut ShardActor| actor.end_batch(at),
        );

        // Chain the change set to the one that was decided before it, even if that is still
        // pending.
        let previous = self
            .pending
            .back()
            .map_or(self.replica.last_change_set, |pending| pending.change_set_id);

        let accepted = std::mem::take(&mut self.batch.client_changes);
        let client_changes = if self.batch.context.awaits_take_over { 0 } else { accepted };
        let change_set_id = previous.next(write_session, client_changes);

        let actors = &mut self.replica.actors;
        let sections = actors.iter().map(|actor| (actor.index, &actor.records));
        let bytes = ChangeSet::join(change_set_id, previous, sections);
        for actor in actors {
            actor.records.clear();
        }

        self.batch.size = ChangeSetSize::default();
        // The next batch is likely to have as many replies as this one.
        let next_replies = Vec::with_capacity(self.batch.replies.len());
        self.pending.push_back(Pending {
            change_set_id,
            bytes: bytes.clone(),
            changes: std::mem::take(&mut self.batch.changes),
            updates: self.replica.take_updates(),
            removed_limits: self.replica.take_removed_limits(),
            replies: std::mem::replace(&mut self.batch.replies, next_replies),
        });

        self.actions.push(SequencerAction::Propose { change_set_id, bytes });
    }

    /// Accepts a change that the leader makes without a command, such as an expiry. If some node
    /// could not read the records, the change is postponed until all nodes can read them.
    pub(super) fn accept(&mut self, records: &Records) -> Result<(), Fatal> {
        if records.is_empty() || !self.batch.context.allows(records) {
            return Ok(());
        }

        self.batch.changes += 1;
        for (shard, record) in records {
            let actor = &mut self.replica.actors[shard.index()];
            actor.accept(record).map_err(Fatal::undecided)?;
            self.batch.size += record.size();
        }

        self.describe(records);
        Ok(())
    }

    /// Like [`Sequencer::accept`], but also returns the number of items added to the change set.
    pub(super) fn accept_items(&mut self, records: &Records) -> Result<usize, Fatal> {
        let before = self.batch.size.items;
        self.accept(records)?;
        Ok(self.batch.size.items - before)
    }

    /// If the change that was just accepted closes an order, adds the order's details to the log
    /// entry.
    fn describe(&mut self, records: &Records) {
        let context = &self.batch.context;
        let (shard, first) = &records[0];
        let closes_order =
            matches!(first, FlowRecord::Confirmed { .. } | FlowRecord::Returned { .. });

        if closes_order {
            let answer = self.shard_set().answer_to(records, context);
            if let Some(details) = NewDetails::of(first, &answer, None) {
                self.replica.actors[shard.index()].describe(records, &details);
                self.batch.size.items += details.item_count();
            }
        }
    }

    /// Releases the replies that were decided before the batch had a record.
    ///
    /// Such a reply is valid only if this node was still the leader when it decided the reply. The
    /// lease proves that, and so does the commit of this batch's change set. The commit of an
    /// earlier change set is no proof: a new leader may have committed it and sold more units.
    fn release_awaiting_lease(&mut self, has_lease: bool) {
        let replies = self.batch.awaiting_lease.drain(..);
        match self.pending.back_mut() {
            Some(newest) if has_lease => newest.replies.extend(replies),
            None if has_lease => self.actions.extend(replies.map(DeferredReply::send)),
            _ if self.batch.size.records > 0 => self.batch.replies.extend(replies),
            _ => {
                let refused = replies.map(|reply| reply.refuse(&Refusal::Unavailable));
                self.actions.extend(refused);
            }
        }
    }
}
