//! Serves the waiting lists at the end of a batch, so that freed units go to waiting orders in the
//! same log entry. This runs on the sequencer's thread, because pools can connect any shards.
//!
//! Invariants:
//! - An entry *fits* if enough units are free for it. Among the lists that share a promotion, the
//!   oldest entry that fits is served first. Units kept for the first entry of a strict list never
//!   go to a newer entry.
//! - A batch skips a list only if the list has no entry to serve or to dismiss.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use smallvec::smallvec;

use super::{Fatal, Sequencer};
use crate::ids::{PromotionId, ShardIndex};
use crate::limits::WAITING_BUDGET;
use crate::shard::{KeptUnits, ListRef, Records};

impl<R> Sequencer<R> {
    /// Performs the draws that are due, serves the entries for which enough units are free, and
    /// dismisses the entries of closed lists. Call it last in every batch. Work that exceeds the
    /// budget is left to the next batch.
    pub fn serve_waiting_lists(&mut self) -> Result<(), Fatal> {
        if self.write_session.is_none() || !self.resolve_legacy_orders()? {
            return Ok(());
        }
        self.perform_draws()?;
        let unfinished = std::mem::take(&mut self.lists_to_visit);
        let mut lists = self.shard_set().changed_lists(unfinished);
        let mut budget = self.serve_entries(&lists)?;
        let now = self.batch.context.now;
        for &list in &lists {
            while budget > 0
                && let Some(records) = self.shard_set().dismissal_records(list, now)
            {
                // Charge each item twice, so that the budget also bounds the number of records.
                budget = budget.saturating_sub(2 * self.accept_items(&records)?.max(1));
            }
        }
        if budget == WAITING_BUDGET {
            lists.retain(|list| self.shard_set().awaits_start(*list, now));
        }
        self.lists_to_visit = lists;
        Ok(())
    }

    /// Makes the next batch visit all lists, because this node cannot know which have changed.
    pub(super) fn visit_all_lists(&mut self) {
        self.lists_to_visit = self.shard_set().lists().collect();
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
        let mut kept = KeptUnits::new();
        let next = lists
            .iter()
            .filter_map(|list| shards.next_entry(*list, &kept, now));
        let mut oldest: BinaryHeap<_> = next.map(Reverse).collect();
        let mut budget = WAITING_BUDGET;
        let mut spent: BTreeMap<ListRef, usize> = BTreeMap::new();
        // Promotions whose next entry is postponed to the next batch. No other entry may take their
        // units before then.
        let mut postponed: BTreeSet<PromotionId> = BTreeSet::new();
        while budget > 0
            && let Some(Reverse(expected)) = oldest.pop()
        {
            let (shards, list) = (self.shard_set(), expected.list);
            // Look the entry up again: another list may have taken units from a shared pool.
            let Some(entry) = shards.next_entry(list, &kept, now) else {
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
            if let Some(units) = shards.units_to_keep(entry, &kept, now) {
                for id in shards.sources_of(list) {
                    *kept.entry(id.clone()).or_default() += units;
                }
                continue;
            }
            let records = shards.serving_records(entry, now);
            // Charge at least two items per record, so that the budget also bounds the records.
            let items = self.accept_items(&records)?.max(2 * records.len());
            *spent += items;
            budget = budget.saturating_sub(items);
            oldest.extend(self.shard_set().next_entry(list, &kept, now).map(Reverse));
        }
        Ok(budget)
    }
}

#[cfg(test)]
#[path = "waiting_lists_tests.rs"]
mod tests;
