//! Handles the log's events: committed entries, in order, and the results of proposals.
//!
//! These events are the sequencer's only information about leadership. A *write session* is a span
//! of time in which this node accepts writes. It starts when the log delivers the no-op entry that
//! this node proposed as leader. All earlier entries are applied by then. The session ends when an
//! entry or a snapshot from another node takes effect. The pending change sets are then reverted,
//! newest first. A leader that is not in a session proposes a new no-op entry.
//!
//! Proposals enter the log in the order in which they were decided. If one is refused before it is
//! appended, or turns out to be skipped, it and all later proposals are reverted. If its outcome is
//! unknown, the sequencer stops deciding until the log shows the outcome.

use std::sync::Arc;

use bytes::Bytes;

use super::{DeferredReply, Fatal, Sequencer, SequencerAction};
use crate::execution::replica::{Replica, Updates};
use crate::ids::ShardIndex;
use crate::log::change_set::{ChangeSet, ChangeSetId, marks_in};
use crate::log::sites::SiteSwitch;
use crate::model::command::Refusal;
use crate::shard::{Discarded, Shard, ViewUpdate};

impl<R> Sequencer<R> {
    /// Handles committed change sets, each with its log index. Change sets that other nodes
    /// proposed are applied by the actors in parallel. Readers see only the state after the last
    /// one.
    pub fn handle_change_sets(&mut self, mut change_sets: &[(u64, Bytes)]) -> Result<(), Fatal> {
        let Some(&(last_index, _)) = change_sets.last() else {
            return Ok(());
        };

        // While change sets are pending, compare each committed one with the oldest of them.
        while let Some(oldest) = self.pending.front()
            && let [(index, bytes), rest @ ..] = change_sets
        {
            let index = *index;
            let (change_set_id, previous) =
                ChangeSet::peek(bytes).map_err(|source| Fatal::Decode { index, source })?;

            if change_set_id == oldest.change_set_id {
                let marks = marks_in(bytes).map_err(|source| Fatal::Decode { index, source })?;
                self.replica.audit.append(marks);
                self.commit_oldest(previous);
            } else if previous == self.replica.last_change_set {
                // Another node's change set took effect, so the pending change sets never will.
                self.abort_pending()?;
                break;
            } else {
                // Every replica skips this change set, because its predecessor was never committed
                // or is later in the log. If this node proposed the change set, no other event
                // reports the skip, so handle it as a refusal here.
                self.replica.skipped_entries.push(index);
                self.handle_refused(change_set_id)?;
            }

            change_sets = rest;
        }

        // The shards do not contain the remaining change sets, so replay them.
        let last_change_set = self.replica.last_change_set;
        self.replica.apply_entries(change_sets, &*self.executor)?;
        if self.replica.last_change_set != last_change_set {
            self.write_session = None;
            self.replica.note_updates(&*self.executor);
            let updates = self.replica.take_updates();
            self.publish(updates);
        }

        self.applied_index = last_index;
        Ok(())
    }

    /// Handles a committed no-op entry. The log is ordered by Raft term, so no pending change set
    /// can be committed after this entry.
    ///
    /// If this node proposed the entry as leader, `write_session` is a fresh random id, and a write
    /// session starts.
    pub fn handle_blank(&mut self, index: u64, write_session: Option<u64>) -> Result<(), Fatal> {
        self.applied_index = index;
        self.abort_pending()?;
        self.free_removed_limits();

        self.write_session = write_session;
        self.two_phase_orders_from = Some((ShardIndex(0), 0));
        self.visit_all_lists();
        Ok(())
    }

    /// Handles a committed entry that does not concern the shards, such as a membership change.
    pub fn handle_other(&mut self, index: u64) {
        self.applied_index = index;
    }

    /// Handles a committed switch of the site mode. The write session continues.
    pub fn handle_switch(&mut self, index: u64, switch: SiteSwitch) {
        self.replica.apply_site_switch(switch);
        self.applied_index = index;
    }

    /// Handles the loss of the leadership while replies still wait for the other data centre. The
    /// pending change sets may be committed without it, so their replies get an unknown outcome.
    /// Those that are committed are then applied like the change sets of another node.
    pub fn handle_deposed(&mut self) -> Result<(), Fatal> {
        self.abort_pending()
    }

    /// [Discards](Sequencer::take_discarded) the shards, to make room for a snapshot. Readers keep
    /// the published promotions. [`Sequencer::handle_snapshot`] must follow before any other entry.
    pub fn unload(&mut self) -> Result<(), Fatal> {
        self.abort_pending()?;

        if !self.is_unloaded() {
            let empty = Replica::new(self.replica.shards().len(), 0);
            let old = std::mem::replace(&mut self.replica, empty);
            self.unloaded = Some(old.shards().map(Shard::unpublish_all).collect());
            self.discarded.push(Arc::new(old));
        }
        Ok(())
    }

    /// Whether the sequencer has no state, and waits for a snapshot.
    pub fn is_unloaded(&self) -> bool {
        self.unloaded.is_some()
    }

    pub fn handle_snapshot(&mut self, index: u64, replica: Replica) -> Result<(), Fatal> {
        self.unload()?;
        assert_eq!(
            replica.shards().len(),
            self.replica.shards().len(),
            "every node has the same shards"
        );

        self.replica = replica;
        self.register_keys();
        self.applied_index = index;

        let mut updates = self.replica.publish_all();
        // The snapshot may no longer contain some published promotions, so remove those from the
        // read view.
        let removals = self.unloaded.take().into_iter().flatten();
        for (removals, shard) in removals.zip(self.replica.shards()) {
            let is_gone = |old: &ViewUpdate| shard.promotion(old.promotion().0.id()).is_none();
            updates.extend(removals.into_iter().filter(is_gone));
        }

        self.actions.push(SequencerAction::Publish(updates));
        Ok(())
    }

    /// Takes the tables and the replicas that are no longer needed. They may be large, so drop
    /// them on another thread.
    pub fn take_discarded(&mut self) -> Discarded {
        self.free_removed_limits();
        let mut discarded = std::mem::take(&mut self.discarded);
        discarded.extend(self.replica.shards_mut().flat_map(Shard::take_discarded));
        discarded
    }

    /// Frees the tables of limits that a revert or another node's entry has removed. Does nothing
    /// while a change can still be reverted.
    fn free_removed_limits(&mut self) {
        if self.pending.is_empty() && self.batch.is_empty() {
            let removed = self.replica.take_removed_limits();
            self.replica.free_tables_of(removed);
        }
    }

    /// Handles a change set that Raft refused to append, or that the replicas skip. Each change set
    /// depends on the previous one, so no later pending change set can take effect either.
    pub fn handle_refused(&mut self, change_set_id: ChangeSetId) -> Result<(), Fatal> {
        let Some(position) =
            self.pending.iter().position(|pending| pending.change_set_id == change_set_id)
        else {
            return Ok(());
        };

        self.write_session = None;
        self.revert_from(position, &Refusal::Unavailable)
    }

    /// Handles a proposal whose result is unknown. The write session ends, and the change set stays
    /// pending until the log shows whether it was committed.
    pub fn handle_unknown(&mut self, change_set_id: ChangeSetId) {
        if self.pending.iter().any(|pending| pending.change_set_id == change_set_id) {
            self.write_session = None;
        }
    }

    /// The oldest pending change set is committed. The shards have applied it already.
    fn commit_oldest(&mut self, previous: ChangeSetId) {
        assert!(
            previous == self.replica.last_change_set,
            "the oldest pending change set follows the tail"
        );

        let committed =
            self.pending.pop_front().expect("the caller checked that a change set is pending");
        self.replica.last_change_set = committed.change_set_id;
        self.replica.free_tables_of(committed.removed_limits);

        self.publish(committed.updates);
        self.actions.extend(committed.replies.into_iter().map(DeferredReply::send));
    }

    /// Reverts all pending change sets and ends the write session.
    fn abort_pending(&mut self) -> Result<(), Fatal> {
        self.write_session = None;
        self.revert_from(0, &Refusal::OutcomeUnknown)
    }

    /// Reverts the pending change sets from `position` on, newest first.
    fn revert_from(&mut self, position: usize, refusal: &Refusal) -> Result<(), Fatal> {
        let mut reverted = self.pending.split_off(position);
        for pending in reverted.iter_mut().rev() {
            self.replica.revert(&pending.bytes)?;
            self.replica.withdraw(std::mem::take(&mut pending.updates));
        }

        for pending in reverted {
            self.refuse_all(pending.replies, refusal);
        }

        // Readers never saw the reverted changes.
        self.replica.clear_dirty();
        Ok(())
    }

    fn publish(&mut self, updates: Updates) {
        let actions = updates.into_iter().map(|(_, updates)| SequencerAction::Publish(updates));
        self.actions.extend(actions);
    }
}
