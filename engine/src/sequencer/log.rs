//! Handles the log's events: committed entries, in order, and the results of proposals.
//!
//! These events are the sequencer's only information about leadership. A *leader period* starts
//! when the log delivers the no-op entry that this node proposed as leader. All earlier entries are
//! applied by then. The period ends when anything from another node takes effect.

use bytes::Bytes;

use super::{Effect, Fatal, HeldReply, Sequencer};
use crate::batch::{Batch, BatchId};
use crate::command::Refusal;
use crate::ids::ShardIndex;
use crate::replica::{Replica, Updates};
use crate::shard::Shard;

impl<R> Sequencer<R> {
    /// Handles committed batches, each with its log index. The actors apply the batches of other
    /// nodes in parallel, and readers see only the state after the last one.
    pub fn handle_batches(&mut self, mut batches: &[(u64, Bytes)]) -> Result<(), Fatal> {
        let Some(&(last_index, _)) = batches.last() else {
            return Ok(());
        };
        while let Some(oldest) = self.pending.front()
            && let [(index, bytes), rest @ ..] = batches
        {
            let index = *index;
            let batch_ids = Batch::peek(bytes);
            let (batch_id, previous) =
                batch_ids.map_err(|source| Fatal::Decode { index, source })?;
            if batch_id == oldest.batch_id {
                self.commit_oldest(previous);
            } else if previous == self.replica.last_batch {
                // Another node's batch took effect, so the pending batches never will.
                self.abort_pending()?;
                break;
            } else {
                // A skipped batch: its predecessor was never committed, or comes later. If
                // this node proposed it, no other event will report that.
                self.replica.skipped_entries.push(index);
                self.handle_refused(batch_id)?;
            }
            batches = rest;
        }
        let last_batch = self.replica.last_batch;
        self.replica.apply_entries(batches, &*self.executor)?;
        if self.replica.last_batch != last_batch {
            self.period = None;
            self.replica.note_updates(&*self.executor);
            let updates = self.replica.take_updates();
            self.publish(updates);
        }
        self.applied_index = last_index;
        Ok(())
    }

    /// Handles a committed no-op entry. The log is in term order, so no pending batch can follow
    /// it.
    ///
    /// If this node proposed the entry as leader, `period` is a fresh random id, and a leader
    /// period starts.
    pub fn handle_blank(&mut self, index: u64, period: Option<u64>) -> Result<(), Fatal> {
        self.applied_index = index;
        self.abort_pending()?;
        self.period = period;
        self.legacy_orders_from = Some((ShardIndex(0), 0));
        self.seq = 0;
        Ok(())
    }

    /// Handles a committed entry that does not concern the shards, such as a membership change.
    pub fn handle_other(&mut self, index: u64) {
        self.applied_index = index;
    }

    /// Replaces the state with a snapshot.
    pub fn handle_snapshot(&mut self, index: u64, replica: Replica) -> Result<(), Fatal> {
        self.abort_pending()?;
        assert_eq!(
            replica.shards().len(),
            self.replica.shards().len(),
            "every node has the same shards"
        );
        let old = std::mem::replace(&mut self.replica, replica);
        self.register_keys();
        self.applied_index = index;
        let shards = self.replica.shards_mut();
        let mut updates: Vec<_> = shards.flat_map(Shard::publish_all).collect();
        // The snapshot may no longer contain some published promotions, so remove those from the
        // read view.
        for (old, new) in old.into_shards().zip(self.replica.shards()) {
            updates.extend(old.unpublish_missing(new));
        }
        self.effects.push(Effect::Publish(updates));
        Ok(())
    }

    /// Handles a proposal that Raft refused to append, or that is skipped in the log. Each batch
    /// depends on the one before it, so neither this batch nor any later pending batch can take
    /// effect.
    pub fn handle_refused(&mut self, batch_id: BatchId) -> Result<(), Fatal> {
        let Some(position) = self
            .pending
            .iter()
            .position(|pending| pending.batch_id == batch_id)
        else {
            return Ok(());
        };
        self.period = None;
        self.revert_from(position, &Refusal::Unavailable)
    }

    /// Handles a proposal whose result is unknown. The leader period ends, and the batch stays
    /// pending until the log shows whether it was committed.
    pub fn handle_unknown(&mut self, batch_id: BatchId) {
        if self
            .pending
            .iter()
            .any(|pending| pending.batch_id == batch_id)
        {
            self.period = None;
        }
    }

    /// The oldest pending batch is committed. The shards have applied it already.
    fn commit_oldest(&mut self, previous: BatchId) {
        assert!(
            previous == self.replica.last_batch,
            "the oldest pending batch follows the tail"
        );
        let committed = self
            .pending
            .pop_front()
            .expect("the caller checked that a batch is pending");
        self.replica.last_batch = committed.batch_id;
        self.publish(committed.updates);
        self.effects
            .extend(committed.replies.into_iter().map(HeldReply::send));
    }

    /// Reverts all pending batches and ends the leader period.
    fn abort_pending(&mut self) -> Result<(), Fatal> {
        self.period = None;
        self.revert_from(0, &Refusal::OutcomeUnknown)
    }

    /// Reverts the pending batches from `position` on, newest first.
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
        self.replica.clear_touched();
        Ok(())
    }

    fn publish(&mut self, updates: Updates) {
        let effects = updates
            .into_iter()
            .map(|(_, updates)| Effect::Publish(updates));
        self.effects.extend(effects);
    }
}
