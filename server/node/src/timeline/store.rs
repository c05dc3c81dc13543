//! One node's counts of flows and refusals, kept within a memory limit.
//!
//! Invariant: when a promotion is evicted, its counts stay in the overall total.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use fxhash::FxHashMap;
use qiang_engine::change::events_in;
use qiang_engine::change_set_scan::{ScannedRecord, scan_change_set};
use qiang_engine::codec::DecodeError;
use qiang_engine::order::{Item, OrderState, ReturnReason};
use qiang_engine::record::{Grant, GrantKind, OrderReplaced, ReturnedFrom};
use qiang_engine::{FlowRecord, OrderId, PromotionId, UnixMs};
use serde::{Deserialize, Serialize};

use super::kind::{CountKind, RefusalReason};
use super::refusals::RefusalCounts;
use super::sale::{FlowTotals, Sale};
use super::series::{BucketWidth, DAY, HOUR, MINUTE, Second, second_of};
use super::totals::{self, Count};

/// How many seconds keep one-second resolution: an hour for each promotion, and twelve hours for
/// the total. Seconds without counts do not count towards these limits.
const SECONDS_KEPT: usize = HOUR as usize;
const SECONDS_KEPT_OF_ALL: usize = 12 * SECONDS_KEPT;

/// This many of the busiest promotions get their own metrics. They are also the last to be evicted.
const BUSIEST: usize = 50;

/// The busiest promotions are those with the most grabs within this recent period.
const BUSY_WITHIN: Second = 5 * MINUTE;

/// One of the busiest promotions, with this node's refusal counts for it.
pub(crate) type BusyPromotion = (PromotionId, BTreeMap<RefusalReason, u64>);

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct TimelineStore {
    /// The id of the change feed that the flows belong to.
    pub(super) history: String,
    /// The index of the last log entry that was read or skipped.
    pub(super) read_index: u64,
    pub(super) all: Sale,
    pub(super) promotions: FxHashMap<PromotionId, Sale>,
    /// The memory use, as a multiple of the size of one bucket. It is exact after
    /// [`TimelineStore::compact`].
    pub(super) weight: usize,
    /// The buyer activity counted in the current log entry. `end_entry` adds it to `all`.
    #[serde(skip)]
    entry_totals: Vec<Count>,
    /// The paid orders that take new units in the current log entry. `None` until it is needed.
    #[serde(skip)]
    entry_exchanges: Option<BTreeSet<OrderId>>,
}

impl TimelineStore {
    /// Counts the flows of one log entry.
    pub(super) fn read(&mut self, change_set: &[u8]) -> Result<(), DecodeError> {
        let has_pools = scan_change_set(change_set, |flow, times| {
            // One shard's record does not show whether the order takes units on another shard.
            if let ScannedRecord::Record(FlowRecord::OrderReplaced(replaced)) = flow
                && matches!(replaced.after.state, OrderState::Confirmed { .. })
            {
                self.entry_exchanges.get_or_insert_with(|| {
                    totals::paid_exchanges(&events_in(change_set).unwrap_or_default())
                });
            }
            self.apply(flow, times);
        });
        self.entry_exchanges = None;

        // Flow records list a unit again for each pool, so take the totals from the events instead.
        if has_pools? {
            self.entry_totals = totals::of_events(&events_in(change_set)?);
        }
        self.end_entry();
        Ok(())
    }

    /// Adds the current entry to the total.
    pub(super) fn end_entry(&mut self) {
        for (kind, count, at) in self.entry_totals.drain(..) {
            self.weight += self.all.flows.add(kind, count, at);
        }
    }

    /// Counts a flow of the current entry. A grant or a payment may occur several `times` in a row.
    pub(super) fn apply(&mut self, flow: ScannedRecord<'_>, times: u64) {
        match flow {
            ScannedRecord::Grant { promotion_id, quantity, at } => {
                self.grant_items(promotion_id, times, quantity, true, at);
            }
            ScannedRecord::Payment { promotion_id, quantity, at } => {
                self.count(promotion_id, CountKind::Confirmed, times * u64::from(quantity), at);
            }
            ScannedRecord::Record(record) => self.apply_record(record, record.at()),
        }
    }

    fn apply_record(&mut self, record: &FlowRecord, at: UnixMs) {
        if let Some(grant) = record.grant() {
            return match grant.kind {
                GrantKind::Immediate
                | GrantKind::Tentative
                | GrantKind::Again
                | GrantKind::Served(_) => {
                    self.grant(&grant);
                }
                GrantKind::Waiting(_) => self.join(&grant),
            };
        }

        match record {
            FlowRecord::PromotionCreated { promotion } => {
                self.create(&promotion.id, promotion.counters.original, at);
            }
            FlowRecord::PromotionChanged(changed)
            | FlowRecord::PromotionReopened { changed, .. } => {
                let units = changed.add_quantity;
                let kind = if units < 0 { CountKind::Withdrawn } else { CountKind::Offered };
                self.count(changed.promotion_id.as_str(), kind, units.unsigned_abs(), at);
            }

            FlowRecord::OrderReplaced(replaced) => self.exchange(replaced, at),
            FlowRecord::Confirmed { lines, .. } => {
                self.count_items(lines, CountKind::Confirmed, at);
            }

            FlowRecord::Returned { lines, reason, from, .. } => {
                let was_paid = matches!(from, ReturnedFrom::Confirmed { .. });
                let kind = CountKind::of_release(was_paid, *reason == ReturnReason::Expired);
                self.count_items(lines, kind, at);
            }

            FlowRecord::OrderChanged(changed) => {
                let is_paid = matches!(changed.state, OrderState::Confirmed { .. });
                self.count_items(&changed.lines, CountKind::of_release(is_paid, false), at);
            }

            FlowRecord::Undone { order, .. } => {
                for item in order.iter().flat_map(|order| &order.items) {
                    self.count(
                        item.promotion_id.as_str(),
                        CountKind::Cancelled,
                        item.quantity.into(),
                        at,
                    );
                }
            }

            _ => {}
        }
    }

    /// Starts the timeline of a new promotion. Its id may have belonged to a purged promotion.
    pub(super) fn create(&mut self, id: &PromotionId, units: u64, at: UnixMs) {
        self.change(id.as_str(), |sale| {
            if std::mem::take(&mut sale.flows) != FlowTotals::default() {
                sale.refusals.forget_before(second_of(at));
            }
            sale.flows.is_whole = true;
            0
        });
        self.count(id.as_str(), CountKind::Offered, units, at);
    }

    fn grant(&mut self, grant: &Grant<'_>) {
        // An order that is held again also lists the lines that it held earlier.
        let mut is_first = grant.is_on_first_shard();
        for item in grant.lines.iter().filter(|item| item.quantity > 0) {
            let id = item.promotion_id.as_str();
            self.grant_items(id, 1, item.quantity, is_first, grant.at);
            is_first = false;
        }

        if is_first {
            self.entry_totals.push((CountKind::Orders, 1, grant.at));
        }
    }

    /// Counts equal items of several orders. The total counts an order only with its first item.
    fn grant_items(&mut self, id: &str, items: u64, quantity: u32, is_first: bool, at: UnixMs) {
        let units = items * u64::from(quantity);
        let orders = if is_first { items } else { 0 };
        match &mut self.entry_totals[..] {
            // Consecutive grants usually have the same time. Sum them here, so that `end_entry` has
            // fewer counts to add.
            [
                ..,
                (CountKind::Orders, all_orders, first_at),
                (CountKind::Granted, all_units, last_at),
            ] if *first_at == at && *last_at == at => {
                *all_orders += orders;
                *all_units += units;
            }
            _ => {
                let order = (orders > 0).then_some((CountKind::Orders, orders, at));
                self.entry_totals.extend(order);
                self.entry_totals.push((CountKind::Granted, units, at));
            }
        }

        self.change(id, |Sale { flows, .. }| {
            flows.add(CountKind::Orders, items, at) + flows.add(CountKind::Granted, units, at)
        });
    }

    /// Counts a grab that joined a waiting list.
    fn join(&mut self, entry: &Grant<'_>) {
        let at = entry.at;
        if entry.is_on_first_shard() {
            self.entry_totals.push((CountKind::Waiting, 1, at));
        }
        for item in &*entry.lines {
            self.change(item.promotion_id.as_str(), |sale| {
                sale.flows.add(CountKind::Waiting, 1, at)
            });
        }
    }

    fn exchange(&mut self, replaced: &OrderReplaced, at: UnixMs) {
        let state = replaced.before.as_ref().unwrap_or(&replaced.after).state;
        let is_paid = matches!(state, OrderState::Confirmed { .. });
        let exchanges = self.entry_exchanges.as_ref();
        let release = if exchanges.is_some_and(|ids| ids.contains(&replaced.after.order_id)) {
            CountKind::Exchanged
        } else {
            CountKind::of_release(is_paid, false)
        };

        for (id, before, after) in replaced.units() {
            let id = id.as_str();
            let taken = u64::from(after.saturating_sub(before));
            let released = u64::from(before.saturating_sub(after));
            self.count(id, CountKind::Granted, taken, at);
            if is_paid {
                self.count(id, CountKind::Confirmed, taken, at);
            }
            self.count(id, release, released, at);
        }
    }

    fn count_items(&mut self, items: &[Item], kind: CountKind, at: UnixMs) {
        for item in items {
            self.count(item.promotion_id.as_str(), kind, item.quantity.into(), at);
        }
    }

    fn count(&mut self, id: &str, kind: CountKind, units: u64, at: UnixMs) {
        if units > 0 {
            if kind.is_buyer_activity() {
                self.entry_totals.push((kind, units, at));
            } else {
                self.weight += self.all.flows.add(kind, units, at);
            }
            self.change(id, |sale| sale.flows.add(kind, units, at));
        }
    }

    /// Updates a promotion's counts. `change` returns the number of buckets that it added.
    fn change(&mut self, id: &str, change: impl FnOnce(&mut Sale) -> usize) {
        self.weight += if let Some(sale) = self.promotions.get_mut(id) {
            change(sale)
        } else {
            let Ok(id) = PromotionId::new(id) else { return };
            let sale = self.promotions.entry(id).or_default();
            sale.weight() + change(sale)
        };
    }

    pub(super) fn add_refusals(&mut self, tally: &RefusalCounts) {
        let named = tally.named.iter().map(|(id, series)| (Some(id), series));
        for (id, series) in named.chain([(None, &tally.unnamed)]) {
            for cell in series.cells() {
                let add = |sale: &mut Sale| sale.refusals.add(cell.second, cell.kind, cell.count);
                self.weight += add(&mut self.all);
                if let Some(id) = id {
                    self.change(id.as_str(), add);
                }
            }
        }
    }

    /// Continues at entry `next`, skipping the flows before it.
    pub(super) fn skip_to(&mut self, next: u64) {
        self.read_index = next - 1;
        for sale in self.promotions.values_mut() {
            sale.flows.on_gap();
        }
    }

    /// Discards all flow counts, so that the new change feed `history` is read from its start.
    pub(super) fn begin_history(&mut self, history: String) {
        self.history = history;
        self.read_index = 0;
        for sale in self.promotions.values_mut().chain([&mut self.all]) {
            sale.flows = FlowTotals::default();
        }
    }

    /// Downsamples old data, and shrinks further if the store is still close to `weight_max`.
    pub(super) fn compact(&mut self, weight_max: usize, now: Second) {
        self.all.age(SECONDS_KEPT_OF_ALL);
        self.weight = self.all.weight();
        for sale in self.promotions.values_mut() {
            sale.age(SECONDS_KEPT);
            self.weight += sale.weight();
        }

        if self.weight > weight_max / 8 * 7 {
            self.shrink_to(weight_max / 4 * 3, now);
        }
    }

    /// Downsamples or evicts promotions, the least useful first, until the store fits `weight`.
    fn shrink_to(&mut self, weight: usize, now: Second) {
        let ranked: Vec<_> = self.ranked(now.saturating_sub(DAY)).cloned().collect();

        // The measures to try, in order. Each has three values: how many of the busiest promotions
        // are exempt, how long a promotion must have been idle, and its new bucket width. A width
        // of `None` evicts the promotion.
        let measures = [
            (0, 31 * DAY, None),
            (0, DAY, Some(BucketWidth::Minute)),
            (BUSIEST, 0, Some(BucketWidth::Minute)),
            (BUSIEST, 0, Some(BucketWidth::Hour)),
            (BUSIEST, 0, None),
            (0, 0, Some(BucketWidth::Hour)),
            (0, 0, None),
        ];

        for (spared, quiet_for, width) in measures {
            for id in ranked.iter().skip(spared).rev() {
                if self.weight <= weight {
                    return;
                }

                let is_quiet =
                    |sale: &&mut Sale| now.saturating_sub(sale.last_second()) >= quiet_for;
                let Some(sale) = self.promotions.get_mut(id).filter(is_quiet) else {
                    continue;
                };

                self.weight -= sale.weight();
                if let Some(width) = width {
                    sale.coarsen(width);
                    self.weight += sale.weight();
                } else {
                    self.promotions.remove(id);
                }
            }
        }
    }

    /// The busiest promotions for which `wanted` is true.
    pub(super) fn busiest(
        &self,
        now: Second,
        wanted: impl Fn(&PromotionId) -> bool,
    ) -> Vec<BusyPromotion> {
        let with_refusals = |id: &PromotionId| {
            let mut refusals = BTreeMap::new();
            for cell in self.promotions[id].refusals.cells() {
                if let CountKind::Refused(reason) = cell.kind {
                    *refusals.entry(reason).or_default() += cell.count;
                }
            }
            (id.clone(), refusals)
        };

        self.ranked(now.saturating_sub(BUSY_WITHIN))
            .filter(|id| wanted(id))
            .take(BUSIEST)
            .map(with_refusals)
            .collect()
    }

    /// Promotions ordered by their grabs since `since`, most first. Ties go to the most recently
    /// active.
    fn ranked(&self, since: Second) -> impl Iterator<Item = &PromotionId> {
        let rank = |sale: &Sale| Reverse((sale.grabs_since(since), sale.last_second()));
        let mut ranked: Vec<_> =
            self.promotions.iter().map(|(id, sale)| (rank(sale), id)).collect();
        ranked.sort_unstable();
        ranked.into_iter().map(|(_, id)| id)
    }
}
