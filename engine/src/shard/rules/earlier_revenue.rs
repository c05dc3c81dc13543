//! Counts the revenue of the promotions that are older than the bookings, once, from their orders.
//!
//! Those orders do not show whether returned units had been paid, and some may be purged. The
//! leader knows the refunds of a promotion only if it has applied all its returns (see `legacy`).
//!
//! Invariant: a revenue is complete only if every paid and every returned unit is explained.

use std::collections::{BTreeMap, BTreeSet};

use super::shard_set::ShardSet;
use super::sub_orders::SubOrderRef;
use crate::ids::{PromotionId, ShardIndex, UnixMs};
use crate::money::{Coverage, Revenue, RevenueCounted, Total};
use crate::order::{OrderState, ReturnReason, UnitPrice};
use crate::promotion::Promotion;
use crate::record::FlowRecord;
use crate::shard::Shard;
use crate::shard::state::orders::Line;

/// What the orders show of one promotion.
#[derive(Default)]
struct OrderCount {
    /// Whether other promotions take units from it.
    is_pool: bool,
    /// The value of the units that are paid now.
    revenue: Revenue,
    /// The units in paid orders.
    confirmed: u64,
    /// The returned units for which nobody can have paid.
    returned_unpaid: u64,
    has_price: bool,
    /// Whether held or paid units have no price.
    lacks_price: bool,
}

impl Shard {
    /// Whether the revenue of any promotion is not counted yet.
    pub fn has_uncounted_revenue(&self) -> bool {
        self.promotions.uncounted().next().is_some()
    }
}

impl ShardSet<'_> {
    /// The records that count up to `promotions_max` promotions of a shard. It needs all shards,
    /// and visits every order of this one.
    pub fn revenue_records(
        &self,
        shard_index: ShardIndex,
        promotions_max: usize,
        now: UnixMs,
    ) -> Vec<FlowRecord> {
        let shard = self.shard(shard_index);
        let numbers = shard.promotions.uncounted().take(promotions_max);
        let shards = self.shard_indexes().map(|index| self.shard(index));
        let members = shards.flat_map(|shard| shard.promotions.members());
        let pools: BTreeSet<&PromotionId> = members.flat_map(|one| &one.terms.pools).collect();
        let empty_count = |number: u32| {
            let is_pool = pools.contains(&shard.promotion_at(number).id);
            let count = OrderCount {
                is_pool,
                ..OrderCount::default()
            };
            (number, count)
        };
        let mut counts: BTreeMap<u32, OrderCount> = numbers.map(empty_count).collect();
        for slot in (0..shard.orders.end()).filter(|slot| shard.orders.get(*slot).taken()) {
            for line in shard.lines(slot).filter(|line| line.quantity > 0) {
                if let Some(count) = counts.get_mut(&line.promotion) {
                    self.count_line(SubOrderRef { shard_index, slot }, line, count);
                }
            }
        }
        let record = |(number, count): (u32, OrderCount)| {
            let promotion = shard.promotion_at(number);
            let refunds = shard
                .earlier_refunds
                .get(&number)
                .filter(|_| !count.is_pool);
            FlowRecord::RevenueCounted(Box::new(RevenueCounted {
                promotion_id: promotion.id.clone(),
                before: promotion.revenue.clone(),
                after: count.into_revenue(promotion, refunds),
                at: now,
            }))
        };
        counts.into_iter().map(record).collect()
    }

    fn count_line(&self, sub_order: SubOrderRef, line: Line, count: &mut OrderCount) {
        let order = self.shard(sub_order.shard_index).orders.get(sub_order.slot);
        let (state, units) = (order.state(), u64::from(line.quantity));
        if order.listing().is_some_and(|listing| !listing.served) {
            return;
        }
        let mut bought = 0;
        self.for_each_lot(sub_order, line, count.is_pool, |price, quantity| {
            bought += u64::from(quantity);
            count.has_price |= price.is_some();
            count.lacks_price |= price.is_none() && state.holds_units();
            if let (Some(price), OrderState::Confirmed { .. }) = (price, state) {
                let payment = Total::of_units(price, quantity.into());
                count.revenue.add(payment, true);
            }
        });
        match state {
            OrderState::Confirmed { .. } => count.confirmed += units,
            OrderState::Returned {
                reason: ReturnReason::Expired,
                ..
            } => {
                count.returned_unpaid += units;
            }
            OrderState::Returned { .. } => count.returned_unpaid += units.saturating_sub(bought),
            _ => {}
        }
    }

    /// Visits the prices and quantities of the buyer's own units in a line. It reads the whole
    /// order only if the line's price may not apply to all its units.
    fn for_each_lot(
        &self,
        sub_order: SubOrderRef,
        line: Line,
        is_pool: bool,
        mut visit: impl FnMut(Option<UnitPrice>, u32),
    ) {
        let shard = self.shard(sub_order.shard_index);
        let price = shard.prices.get(line.price);
        let extras = shard.extras_at(sub_order.slot);
        let has_additions = extras.is_some_and(|extras| !extras.additions.is_empty());
        if !(has_additions || is_pool && price.is_some()) {
            return visit(price, line.quantity);
        }
        let id = &shard.promotion_at(line.promotion).id;
        let order = self.whole_order(self.first_sub_order(sub_order).unwrap_or(sub_order));
        for lot in order.lots().filter(|lot| lot.promotion_id == id) {
            visit(lot.price, lot.quantity);
        }
    }
}

impl OrderCount {
    /// `all_refunds` is set if they are known. Otherwise only the booked ones are.
    fn into_revenue(mut self, promotion: &Promotion, all_refunds: Option<&Revenue>) -> Revenue {
        // Refunded units were paid too, but are no longer in a paid order.
        for total in all_refunds.unwrap_or(&promotion.revenue).totals() {
            let paid = total.refunded;
            self.revenue.add(Total { paid, ..*total }, true);
        }
        let counters = &promotion.counters;
        let is_explained = self.confirmed == counters.confirmed
            && (all_refunds.is_some() || self.returned_unpaid == counters.returned);
        let is_priced = promotion.is_priced() || self.has_price;
        self.revenue.coverage = if is_priced && (self.lacks_price || !is_explained) {
            Coverage::Incomplete
        } else {
            Coverage::Complete
        };
        self.revenue
    }
}
