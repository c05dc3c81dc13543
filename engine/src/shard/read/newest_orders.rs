//! One step of a search for the newest orders. It reads the runs of all shards (see `grant_times`)
//! from the latest time down.
//!
//! Invariant: an order that no step has seen yet was granted at or before the `last` of the next
//! position, or after the search began.

use std::cmp::{Ordering, Reverse};
use std::ops::Bound;

use crate::ids::{OrderId, ShardIndex, UnixMs};
use crate::limits::{ORDERS_FOUND_MAX, SEARCH_SCAN_BUDGET};
use crate::model::command::{NewestPosition, OrderFilter, OrderSearch};
use crate::shard::rules::shard_set::ShardSet;
use crate::shard::rules::sub_orders::SubOrderRef;
use crate::shard::state::numbers::OrderSlot;
use crate::shard::state::orders::{Run, end_of_span};

impl ShardSet<'_> {
    /// Returns the newest matches among the orders that this step sees, and the next position.
    pub(super) fn find_newest(
        &self,
        search: &OrderSearch,
        from: NewestPosition,
        now: UnixMs,
    ) -> (Vec<SubOrderRef>, Option<NewestPosition>) {
        let (mut found, next) = match self.orders_of_small_promotion(&search.filter) {
            Some(all) => (all, None),
            None => self.scan_runs(search, from, now),
        };

        let key = |sub_order: &SubOrderRef| {
            let orders = &self.shard(sub_order.shard_index).orders;
            let granted_at = orders.get(sub_order.slot).granted_at();
            (granted_at, Some(orders.id_bytes(sub_order.slot)))
        };
        let last_listed =
            search.after.as_ref().map(|(time, id)| (*time, id.as_ref().map(OrderId::as_bytes)));
        found.retain(|sub_order| {
            last_listed.is_none_or(|last_listed| key(sub_order) < last_listed)
                && self.is_selected(*sub_order, &search.filter)
        });

        found.sort_by_cached_key(|sub_order| Reverse(key(sub_order)));
        found.truncate(search.wanted.min(ORDERS_FOUND_MAX));
        (found, next)
    }

    /// All orders of the filter's promotion, if one step can scan them. The search then need not
    /// pass the runs of the other promotions.
    fn orders_of_small_promotion(&self, filter: &OrderFilter) -> Option<Vec<SubOrderRef>> {
        let id = filter.promotion_id.as_ref()?;
        let shard_index = self.shard_index_of(id);
        let promotions = &self.shard(shard_index).promotions;

        let all: Vec<_> = promotions
            .number_of(id)
            .into_iter()
            .flat_map(|number| promotions.orders_from(number, OrderSlot(0)))
            .map(|slot| SubOrderRef { shard_index, slot })
            .take(SEARCH_SCAN_BUDGET + 1)
            .collect();
        (all.len() <= SEARCH_SCAN_BUDGET).then_some(all)
    }

    /// The orders of the next runs, and the position after them.
    fn scan_runs(
        &self,
        search: &OrderSearch,
        from: NewestPosition,
        now: UnixMs,
    ) -> (Vec<SubOrderRef>, Option<NewestPosition>) {
        let filter = &search.filter;
        let latest = search.after.as_ref().map_or(from.last, |(time, _)| *time);
        let start = (from.last, from.shard_index, from.group);
        let start = start.min((end_of_span(latest), ShardIndex(u8::MAX), u32::MAX));

        // Find the runs of each shard that are left to read, from the start position down.
        let mut found = Vec::new();
        let mut shard_runs = Vec::new();
        for shard_index in self.shards_to_search(filter) {
            let times = self.shard(shard_index).orders.grant_times();

            // A new order lifts its run above the position, perhaps before any step has read it.
            if let Some(since) = from.scanned_at {
                let since = since.max(UnixMs(from.last.0.saturating_add(1)));
                for run in times.runs((since, 0)..).filter(|run| run.first <= from.last) {
                    self.scan_run(shard_index, run, filter, &mut found);
                }
            }

            let end = match shard_index.cmp(&start.1) {
                Ordering::Less => Bound::Included((start.0, u32::MAX)),
                Ordering::Equal => Bound::Included((start.0, start.2)),
                Ordering::Greater => Bound::Excluded((start.0, 0)),
            };
            let mut runs = times.runs((Bound::Unbounded, end));
            shard_runs.push((shard_index, runs.next(), runs));
        }

        // Merge the shards' runs, latest first, until the budget is used up.
        let mut work = 0;
        loop {
            let latest_head = shard_runs
                .iter()
                .enumerate()
                .filter_map(|(at, (_, head, _))| Some((at, (*head)?)))
                .max_by_key(|(at, run)| (run.last, *at));
            let Some((at, run)) = latest_head else {
                return (found, None);
            };

            let (shard_index, head, runs) = &mut shard_runs[at];
            if work >= SEARCH_SCAN_BUDGET {
                let next = NewestPosition {
                    last: run.last,
                    shard_index: *shard_index,
                    group: run.group,
                    scanned_at: Some(now),
                };
                return (found, Some(next));
            }

            *head = runs.next();
            work += 1;
            if run.first <= latest {
                work += self.scan_run(*shard_index, run, filter, &mut found);
            }
        }
    }

    /// The shards that may have a matching order.
    fn shards_to_search(&self, filter: &OrderFilter) -> Vec<ShardIndex> {
        let only = filter.promotion_id.as_ref().map(|id| self.shard_index_of(id));
        let may_match = |shard_index: &ShardIndex| {
            only.is_none_or(|only| only == *shard_index)
                && filter
                    .pin
                    .as_ref()
                    .is_none_or(|pin| self.shard(*shard_index).buyers.has_pin(pin))
        };
        self.shard_indexes().filter(may_match).collect()
    }

    /// Adds the orders of a run to `found`. Returns the number of slots that it has read.
    fn scan_run(
        &self,
        shard_index: ShardIndex,
        run: Run,
        filter: &OrderFilter,
        found: &mut Vec<SubOrderRef>,
    ) -> usize {
        let shard = self.shard(shard_index);
        let slots = run.slots();

        let promotion = filter.promotion_id.as_ref();
        if let Some(number) = promotion.and_then(|id| shard.promotions.number_of(id)) {
            let mut promotion_slots = shard.promotions.orders_from(number, OrderSlot(slots.start));
            if promotion_slots.next().is_none_or(|slot| slot.0 >= slots.end) {
                return 0;
            }
        }

        let in_run = shard
            .orders
            .slots_in(slots.clone())
            .filter(|slot| run.has(shard.orders.get(*slot).granted_at()));
        found.extend(in_run.map(|slot| SubOrderRef { shard_index, slot }));
        slots.len()
    }
}
