//! Serves the waiting lists at the end of a batch, so that the log entry that frees units also
//! gives them away. The sequencer's thread does this, because pools tie any shards together.
//!
//! Invariant: among the lists that share a promotion, the oldest entry that fits is served first.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use smallvec::smallvec;

use super::{Fatal, Sequencer};
use crate::ids::{PromotionId, ShardIndex};
use crate::limits::WAITING_BUDGET;
use crate::shard::{ListRef, Records};

impl<R> Sequencer<R> {
    /// Performs the draws that are due, serves the entries that fit, and returns the entries of
    /// closed lists. Call it last in every batch. Work beyond its budget is left to the next batch.
    pub fn serve_waiting_lists(&mut self) -> Result<(), Fatal> {
        if self.write_session.is_none() || !self.resolve_legacy_orders()? {
            return Ok(());
        }
        self.perform_draws()?;
        let lists: Vec<ListRef> = self.shard_set().lists().collect();
        let mut budget = self.serve_entries(&lists)?;
        let now = self.batch.context.now;
        for list in lists {
            while budget > 0
                && let Some(records) = self.shard_set().dismissal_records(list, now)
            {
                // These records are small, but the number of records is limited too.
                budget = budget.saturating_sub(2 * self.accept_items(&records)?.max(1));
            }
        }
        Ok(())
    }

    fn perform_draws(&mut self) -> Result<(), Fatal> {
        let now = self.batch.context.now;
        for shard in (0..).map(ShardIndex).take(self.replica.actors.len()) {
            while let Some(record) = self.replica.shard(shard).due_draw(now)
                && !self.batch_full()
            {
                let records: Records = smallvec![(shard, record)];
                if !self.batch.context.allows(&records) {
                    return Ok(());
                }
                self.accept(&records)?;
            }
        }
        Ok(())
    }

    /// Serves entries, oldest first. Returns the unused budget.
    fn serve_entries(&mut self, lists: &[ListRef]) -> Result<usize, Fatal> {
        let (now, shards) = (self.batch.context.now, self.shard_set());
        let next = lists
            .iter()
            .filter_map(|list| shards.next_entry(*list, now));
        let mut oldest: BinaryHeap<_> = next.map(Reverse).collect();
        let mut budget = WAITING_BUDGET;
        let mut spent: BTreeMap<ListRef, usize> = BTreeMap::new();
        // The promotions whose next entry must wait for the next batch. No later entry may pass it.
        let mut postponed: BTreeSet<PromotionId> = BTreeSet::new();
        while budget > 0
            && let Some(Reverse(expected)) = oldest.pop()
        {
            let (shards, list) = (self.shard_set(), expected.list);
            // Another list may have taken units of a pool, so that this entry no longer fits.
            let Some(entry) = shards.next_entry(list, now) else {
                continue;
            };
            if entry != expected {
                oldest.push(Reverse(entry));
                continue;
            }
            let spent = spent.entry(list).or_default();
            if *spent >= WAITING_BUDGET / 2
                || shards.sources_of(list).any(|id| postponed.contains(id))
            {
                postponed.extend(shards.sources_of(list).cloned());
                continue;
            }
            let records = shards.serving_records(entry, now);
            let items = self.accept_items(&records)?.max(1);
            *spent += items;
            budget = budget.saturating_sub(items);
            oldest.extend(self.shard_set().next_entry(list, now).map(Reverse));
        }
        Ok(budget)
    }
}
