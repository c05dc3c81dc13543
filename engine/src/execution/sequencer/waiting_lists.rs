//! Serves the waiting lists at the end of a batch, so that freed units go to waiting orders in the
//! same log entry. This runs on the sequencer's thread, because pools can connect any shards.
//!
//! Invariants:
//! - An order *fits* if enough units are free for it. Among the lists that share a promotion, the
//!   oldest order that fits is served first. Units kept for the first order of a strict list never
//!   go to a newer order.
//! - If a batch skips a list that has an order to serve or to dismiss, a later batch visits it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use smallvec::SmallVec;

use super::{Fatal, Sequencer};
use crate::ids::{PromotionId, ShardIndex, UnixMs};
use crate::limits::{LISTS_SCAN_BUDGET, WAITING_BUDGET};
use crate::model::command::Answer;
use crate::shard::{
    Candidate, KeptUnits, ListRef, NextOrder, Records, ScheduleRules, ShardSet, WaitingRules,
};

/// The lists that later batches must visit, even if those batches do not change them.
#[derive(Debug, Default)]
pub(super) struct ListsToVisit {
    /// The lists whose work exceeded the budget of an earlier batch.
    unfinished: BTreeSet<ListRef>,
    /// Where the scan of all lists continues. `None` unless a scan is running.
    scan_from: Option<ListRef>,
    /// The time of the next scan. It is the earliest start of a promotion for which orders wait.
    scan_at: Option<UnixMs>,
    /// Whether the lists were paused in the previous batch.
    were_paused: bool,
}

impl ListsToVisit {
    /// Takes the lists for one batch.
    fn take(&mut self, rules: WaitingRules<'_>, now: UnixMs) -> Vec<ListRef> {
        let unfinished = std::iter::from_fn(|| self.unfinished.pop_first());
        let mut lists: Vec<_> = unfinished.take(LISTS_SCAN_BUDGET).collect();

        if self.scan_from.is_none() && self.scan_at.take_if(|at| *at <= now).is_some() {
            self.scan_from = Some(ListRef::default());
        }
        if let Some(from) = self.scan_from {
            let mut rest = rules.lists(from);
            lists.extend(rest.by_ref().take(LISTS_SCAN_BUDGET));
            self.scan_from = rest.next();
        }
        lists
    }
}

/// Merges the orders of competing lists, oldest first. The list of a pool's member is included
/// only once one of its candidates is the oldest.
#[derive(Default)]
struct OldestFirst {
    included: BTreeSet<ListRef>,
    /// The next order of each included list.
    orders: BinaryHeap<Reverse<NextOrder>>,
    /// The next candidate of each queue.
    candidates: BinaryHeap<Reverse<Candidate>>,
    kept: KeptUnits,
    /// Promotions whose next waiting order is postponed to the next batch. No other order may take
    /// their units before then.
    postponed: BTreeSet<PromotionId>,
    postponed_lists: Vec<ListRef>,
}

impl OldestFirst {
    /// Takes the oldest order that may be served now.
    fn pop(&mut self, rules: WaitingRules<'_>, now: UnixMs) -> Option<NextOrder> {
        loop {
            self.include_candidates(rules, now);
            let Reverse(expected) = self.orders.pop()?;

            // Look the order up again: another list may have taken units from a shared pool.
            let order = rules.next_order(expected.list, &self.kept, now);
            if order != Some(expected) {
                self.orders.extend(order.map(Reverse));
            } else if self.must_wait(rules, expected.list) {
                self.postpone(rules, expected.list);
            } else if expected.fits {
                return order;
            } else {
                rules.keep_units(expected, &mut self.kept);
            }
        }
    }

    /// Includes every list that may have an older order than the included lists.
    fn include_candidates(&mut self, rules: WaitingRules<'_>, now: UnixMs) {
        while let Some(&Reverse(candidate)) = self.candidates.peek()
            && self.orders.peek().is_none_or(|oldest| candidate.may_precede(oldest.0))
        {
            self.candidates.pop();
            if self.must_wait(rules, candidate.list) {
                // The rest of the queue has the same pools, so it must wait too.
                self.postpone(rules, candidate.list);
                continue;
            }

            self.include(rules, candidate.list, now);
            let next = rules.next_candidate(candidate, &self.kept, now);
            self.candidates.extend(next.map(Reverse));
        }
    }

    fn include(&mut self, rules: WaitingRules<'_>, list: ListRef, now: UnixMs) {
        if self.included.insert(list) {
            self.push_next_order(rules, list, now);
        }
    }

    fn push_next_order(&mut self, rules: WaitingRules<'_>, list: ListRef, now: UnixMs) {
        let order = rules.next_order(list, &self.kept, now);
        self.orders.extend(order.map(Reverse));
    }

    fn must_wait(&self, rules: WaitingRules<'_>, list: ListRef) -> bool {
        rules.sources_of(list).any(|id| self.postponed.contains(id))
    }

    fn postpone(&mut self, rules: WaitingRules<'_>, list: ListRef) {
        self.postponed.extend(rules.sources_of(list).cloned());
        self.postponed_lists.push(list);
    }

    /// The lists from which the next batch must continue.
    fn into_unfinished(self) -> impl Iterator<Item = ListRef> {
        let orders = self.orders.into_iter().map(|order| order.0.list);
        let candidates = self.candidates.into_iter().map(|candidate| candidate.0.list);
        orders.chain(candidates).chain(self.postponed_lists)
    }
}

impl<R> Sequencer<R> {
    /// Performs the draws that are due, serves the orders for which enough units are free, and
    /// dismisses the orders of closed lists. Call it last in every batch. Work that exceeds the
    /// budget is left to the next batch.
    pub fn serve_waiting_lists(&mut self) -> Result<(), Fatal> {
        if self.write_session.is_none() || !self.resolve_two_phase_orders()? {
            return Ok(());
        }

        let are_paused = self.batch.context.awaits_take_over;
        if self.lists_to_visit.were_paused && !are_paused {
            self.visit_all_lists();
        }
        self.lists_to_visit.were_paused = are_paused;

        if !are_paused {
            self.perform_draws()?;
        }
        self.visit_lists()?;
        self.refresh_changed_waiting();
        Ok(())
    }

    fn visit_lists(&mut self) -> Result<(), Fatal> {
        let now = self.batch.context.now;
        let shards = ShardSet::new(self.replica.shards());
        let rules = WaitingRules::of(&shards);
        let unfinished = self.lists_to_visit.take(rules, now);
        let (lists, candidates) = rules.lists_to_serve(unfinished, now);
        if lists.is_empty() && candidates.is_empty() {
            return Ok(());
        }

        if self.batch.context.awaits_take_over {
            return self.dismiss_orders(lists, WAITING_BUDGET);
        }

        let starts = lists.iter().filter_map(|list| rules.future_start(*list, now));
        self.lists_to_visit.scan_at = starts.chain(self.lists_to_visit.scan_at).min();

        let mut oldest = OldestFirst::default();
        oldest.candidates.extend(candidates.into_iter().map(Reverse));
        for list in &lists {
            oldest.include(rules, *list, now);
        }

        let budget = self.serve_orders(oldest)?;
        self.dismiss_orders(lists, budget)
    }

    /// Updates the responses to changes of waiting orders. Such a change may have got its order
    /// served or dismissed in the same log entry.
    fn refresh_changed_waiting(&mut self) {
        for (reply, position) in self.batch.changed_waiting.drain(..) {
            let shards = ShardSet::new(self.replica.shards());
            if let Ok(Answer::Order(order)) = &mut self.batch.replies[reply].outcomes[position]
                && let Some(current) = shards.current_order(order)
            {
                **order = current;
            }
        }
    }

    /// Whether a scan of all lists is running. The next batch should then not wait for commands.
    pub fn is_scanning_lists(&self) -> bool {
        self.lists_to_visit.scan_from.is_some()
    }

    /// Starts a scan of all lists, because this node cannot know which have changed.
    pub(super) fn visit_all_lists(&mut self) {
        self.lists_to_visit =
            ListsToVisit { scan_from: Some(ListRef::default()), ..ListsToVisit::default() };
    }

    fn perform_draws(&mut self) -> Result<(), Fatal> {
        let now = self.batch.context.now;
        for shard in (0..).map(ShardIndex).take(self.replica.actors.len()) {
            while let Some(record) = ScheduleRules::of(self.replica.shard(shard)).due_draw(now)
                && !self.batch_full()
            {
                let records: Records = SmallVec::from([(shard, record)]);
                if !self.batch.context.allows(&records) {
                    return Ok(());
                }
                self.accept(&records)?;
            }
        }
        Ok(())
    }

    /// Serves waiting orders, oldest first. Returns the unused budget.
    fn serve_orders(&mut self, mut oldest: OldestFirst) -> Result<usize, Fatal> {
        let now = self.batch.context.now;
        let mut budget = WAITING_BUDGET;
        let mut spent: BTreeMap<ListRef, usize> = BTreeMap::new();
        while budget > 0
            && let Some(order) = oldest.pop(WaitingRules::of(&self.shard_set()), now)
        {
            let spent = spent.entry(order.list).or_default();
            if *spent >= WAITING_BUDGET / 2 {
                oldest.postpone(WaitingRules::of(&self.shard_set()), order.list);
                continue;
            }

            let records = self.shard_set().serving_records(order, &self.batch.context);
            // Charge at least two items per record, so that the budget also bounds the records.
            let items = self.accept_items(&records)?.max(2 * records.len());
            *spent += items;
            budget = budget.saturating_sub(items);
            oldest.push_next_order(WaitingRules::of(&self.shard_set()), order.list, now);
        }
        self.lists_to_visit.unfinished.extend(oldest.into_unfinished());
        Ok(budget)
    }

    fn dismiss_orders(&mut self, lists: BTreeSet<ListRef>, mut budget: usize) -> Result<(), Fatal> {
        let now = self.batch.context.now;
        for list in lists {
            while let Some(records) = self.shard_set().dismissal_records(list, now) {
                if budget == 0 {
                    self.lists_to_visit.unfinished.insert(list);
                    break;
                }
                // Charge each item twice, so that the budget also bounds the number of records.
                budget = budget.saturating_sub(2 * self.accept_items(&records)?.max(1));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
