//! Counts the revenue of promotions that were created before the cluster wrote postings. The count
//! runs once, and reads their orders.
//!
//! Those orders do not show whether returned units had been paid, and some orders may already be
//! purged. The leader knows a promotion's refunds only if it has applied all of that promotion's
//! return records (see `legacy`).
//!
//! The count takes many batches, and orders change in the meantime. So a subtotal is kept for each
//! small chunk of order slots. A chunk is counted again when one of its orders changes.
//!
//! Invariant: a revenue is marked complete only if the count covers every paid or returned unit.

use std::collections::{BTreeMap, BTreeSet};

use super::shard_set::ShardSet;
use super::stock::pools::PoolRules;
use super::sub_orders::SubOrderRef;
use crate::ids::{ShardIndex, UnixMs};
use crate::log::record::FlowRecord;
use crate::model::money::{Coverage, Revenue, RevenueCounted, Total};
use crate::model::order::{OrderState, ReturnReason, UnitPrice};
use crate::model::promotion::Promotion;
use crate::shard::state::numbers::{OrderSlot, PromotionNumber};
use crate::shard::state::orders::Line;

/// The order slots in one chunk. Recounting a chunk takes about as long as deciding one command.
const CHUNK_SLOTS: u32 = 64;

/// The progress of the count on one shard. It is not replicated.
#[derive(Debug, Clone, Default)]
pub(crate) struct RevenueCount {
    /// How many chunks have been counted.
    chunks: u32,
    /// By chunk, then by promotion number.
    subtotals: BTreeMap<u32, Vec<(PromotionNumber, OrderCount)>>,
    /// The sums of the subtotals, by promotion number.
    totals: BTreeMap<PromotionNumber, OrderCount>,
    /// The chunks whose subtotals are outdated.
    changed: BTreeSet<u32>,
}

/// The totals of one promotion over a set of orders.
#[derive(Debug, Clone, Default)]
struct OrderCount {
    /// The value of the units that are paid now.
    revenue: Revenue,
    /// The units in paid orders.
    confirmed: u64,
    /// The returned units that were certainly not paid for.
    returned_unpaid: u64,
    /// The number of lots that have a price. A lot is a group of units bought at one price.
    priced: u64,
    /// The number of held or paid lots that have no price.
    unpriced: u64,
}

impl ShardSet<'_> {
    /// Recounts a shard's changed chunks, then counts new slots until `budget` is used up. Returns
    /// whether the count is complete. It needs all shards.
    pub(crate) fn continue_count(
        &self,
        shard_index: ShardIndex,
        count: &mut RevenueCount,
        budget: &mut u32,
    ) -> bool {
        let shard = self.shard(shard_index);
        while let Some(chunk) = count.changed.pop_first() {
            self.count_chunk(shard_index, chunk, count);
        }

        while count.chunks * CHUNK_SLOTS < shard.orders.end() {
            if *budget == 0 {
                return false;
            }
            *budget = budget.saturating_sub(CHUNK_SLOTS);
            self.count_chunk(shard_index, count.chunks, count);
            count.chunks += 1;
        }
        true
    }

    /// Replaces the subtotals of a chunk.
    fn count_chunk(&self, shard_index: ShardIndex, chunk: u32, count: &mut RevenueCount) {
        let shard = self.shard(shard_index);
        let slots = chunk * CHUNK_SLOTS..shard.orders.end().min((chunk + 1) * CHUNK_SLOTS);
        let mut new: BTreeMap<PromotionNumber, OrderCount> = BTreeMap::new();
        for slot in shard.orders.slots_in(slots) {
            for line in shard.orders.lines(slot).filter(|line| line.quantity > 0) {
                let is_pool = PoolRules::of(self).is_pool(&shard.promotions[line.promotion].id);
                let subtotal = new.entry(line.promotion).or_default();
                self.count_line(SubOrderRef { shard_index, slot }, line, is_pool, subtotal);
            }
        }

        // Add the chunk's new subtotals to the totals, and subtract its old ones.
        for (number, subtotal) in &new {
            count.totals.entry(*number).or_default().add(subtotal, true);
        }
        let old = count.subtotals.insert(chunk, new.into_iter().collect());
        for (number, subtotal) in old.into_iter().flatten() {
            count.totals.entry(number).or_default().add(&subtotal, false);
        }
    }

    fn count_line(
        &self,
        sub_order: SubOrderRef,
        line: Line,
        is_pool: bool,
        count: &mut OrderCount,
    ) {
        let order = self.order_at(sub_order).stored();
        let state = order.state();
        let units = u64::from(line.quantity);
        if order.listing().is_some_and(|listing| !listing.served) {
            return;
        }

        let mut bought = 0;
        self.for_each_lot(sub_order, line, is_pool, |price, quantity| {
            bought += u64::from(quantity);
            count.priced += u64::from(price.is_some());
            count.unpriced += u64::from(price.is_none() && state.holds_units());
            if let (Some(price), OrderState::Confirmed { .. }) = (price, state) {
                let payment = Total::of_units(price, quantity.into());
                count.revenue.add(payment, true);
            }
        });

        match state {
            OrderState::Confirmed { .. } => count.confirmed += units,
            OrderState::Returned { reason: ReturnReason::Expired, .. } => {
                count.returned_unpaid += units;
            }
            OrderState::Returned { .. } => count.returned_unpaid += units.saturating_sub(bought),
            _ => {}
        }
    }

    /// Visits each price and quantity that the buyer purchased in a line. Units that the line holds
    /// only as a pool are left out. The whole order is read only if the line's price may not apply
    /// to all units of the line.
    fn for_each_lot(
        &self,
        sub_order: SubOrderRef,
        line: Line,
        is_pool: bool,
        mut visit: impl FnMut(Option<UnitPrice>, u32),
    ) {
        let shard = self.shard(sub_order.shard_index);
        let price = shard.promotions.price(line.price);
        let extras = shard.orders.rare_extras(sub_order.slot);
        let has_additions = extras.is_some_and(|extras| !extras.additions.is_empty());
        if !(has_additions || is_pool && price.is_some()) {
            return visit(price, line.quantity);
        }

        let id = &shard.promotions[line.promotion].id;
        let order = self.whole_order(self.first_sub_order(sub_order).unwrap_or(sub_order));
        for lot in order.lots().filter(|lot| lot.promotion_id == id) {
            visit(lot.price, lot.quantity);
        }
    }
}

impl RevenueCount {
    /// If the count has already passed this slot, marks the slot's chunk for a recount.
    pub(crate) fn note_change(&mut self, slot: OrderSlot) {
        let chunk = slot.0 / CHUNK_SLOTS;
        if chunk < self.chunks {
            self.changed.insert(chunk);
        }
    }

    /// The records for up to `promotions_max` uncounted promotions. The count must be complete.
    pub(crate) fn records(
        &self,
        shards: &ShardSet<'_>,
        shard_index: ShardIndex,
        promotions_max: usize,
        now: UnixMs,
    ) -> Vec<FlowRecord> {
        let shard = shards.shard(shard_index);
        let record = |number: PromotionNumber| {
            let promotion = &shard.promotions[number];
            let refunds = match shard.earlier_refunds.get(&number) {
                Some(_) if PoolRules::of(shards).is_pool(&promotion.id) => None,
                refunds => refunds,
            };

            let total = self.totals.get(&number).cloned().unwrap_or_default();
            FlowRecord::RevenueCounted(Box::new(RevenueCounted {
                promotion_id: promotion.id.clone(),
                before: promotion.revenue.clone(),
                after: total.into_revenue(promotion, refunds),
                at: now,
            }))
        };

        shard.promotions.uncounted().take(promotions_max).map(record).collect()
    }
}

impl OrderCount {
    /// Adds a subtotal, or subtracts it again if `forward` is false.
    fn add(&mut self, other: &OrderCount, forward: bool) {
        for total in other.revenue.totals() {
            self.revenue.add(*total, forward);
        }

        for (sum, part) in [
            (&mut self.confirmed, other.confirmed),
            (&mut self.returned_unpaid, other.returned_unpaid),
            (&mut self.priced, other.priced),
            (&mut self.unpriced, other.unpriced),
        ] {
            *sum = if forward { *sum + part } else { *sum - part };
        }
    }

    /// `all_refunds` is set if all refunds are known. Otherwise only the posted refunds are known.
    fn into_revenue(mut self, promotion: &Promotion, all_refunds: Option<&Revenue>) -> Revenue {
        // Refunded units were paid too, but are no longer in a paid order.
        for total in all_refunds.unwrap_or(&promotion.revenue).totals() {
            let paid = total.refunded;
            self.revenue.add(Total { paid, ..*total }, true);
        }

        let counters = &promotion.counters;
        let is_explained = self.confirmed == counters.confirmed
            && (all_refunds.is_some() || self.returned_unpaid == counters.returned);
        let is_priced = promotion.is_priced() || self.priced > 0;
        self.revenue.coverage = if is_priced && (self.unpriced > 0 || !is_explained) {
            Coverage::Incomplete
        } else {
            Coverage::Complete
        };
        self.revenue
    }
}
