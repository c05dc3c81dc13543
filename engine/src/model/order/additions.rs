//! Updates an order's *additions* in an exchange. An addition records the price of the added units,
//! and when they were added. Limits per period use that time.
//!
//! Invariant: on a pool's line, only the buyer's *own* units have a price. These are the units that
//! the buyer requested directly. Units that members take from the pool have no price.

use std::collections::{BTreeMap, VecDeque};

use super::{Addition, Order, OrderExtras, UnitPrice};
use crate::ids::{PromotionId, UnixMs};

/// The units of a line.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LineUnits {
    pub(crate) all: u32,
    /// The units that the buyer requested directly. This is less than `all` only on the line of a
    /// pool.
    pub(crate) own: u32,
}

/// A queue of units, each with its price.
#[derive(Debug, Default)]
pub(crate) struct PricedUnits(VecDeque<(u32, Option<UnitPrice>)>);

impl PricedUnits {
    fn push(&mut self, units: u32, price: Option<UnitPrice>) {
        match self.0.back_mut() {
            Some((last, last_price)) if *last_price == price => *last = last.saturating_add(units),
            _ if units > 0 => self.0.push_back((units, price)),
            _ => {}
        }
    }

    /// Removes and returns the first `units`. If the queue has too few, the rest get the price
    /// `otherwise`.
    pub(crate) fn take(&mut self, mut units: u32, otherwise: Option<UnitPrice>) -> Self {
        let mut taken = PricedUnits::default();
        for (left, price) in &mut self.0 {
            let part = units.min(*left);
            *left -= part;
            units -= part;
            taken.push(part, *price);
        }
        taken.push(units, otherwise);
        taken
    }

    pub(crate) fn first_price(&self) -> Option<UnitPrice> {
        self.0.front()?.1
    }
}

impl Order {
    /// The prices of the units that a change would release. `kept` returns how many units an item
    /// keeps. The newest units are released first.
    pub(crate) fn released_prices(&self, kept: impl Fn(&PromotionId) -> u32) -> PricedUnits {
        let mut released = PricedUnits::default();
        for item in &self.items {
            let mut added = PricedUnits::default();
            for addition in self.additions_to(item) {
                added.0.push_front((addition.quantity, addition.price));
            }
            let units = item.quantity.saturating_sub(kept(&item.promotion_id));
            released.0.extend(added.take(units, item.price).0);
        }
        released
    }

    /// The buyer's units at each price.
    pub(crate) fn units_by_price(&self) -> BTreeMap<Option<UnitPrice>, u64> {
        let mut units = BTreeMap::new();
        for lot in self.lots() {
            *units.entry(lot.price).or_default() += u64::from(lot.quantity);
        }
        units
    }
}

impl OrderExtras {
    /// Whether the buyer requested these units directly. False for units that a member took from
    /// its pool.
    pub fn is_own(&self, added: &Addition) -> bool {
        added.price.is_some() || !self.is_pool(&added.promotion_id)
    }

    /// Records that an exchange changes a line from `before` to `after`. The buyer's new units cost
    /// `prices`. The newest units are released first. `granted_at` is the time of the order's
    /// grant, and `at` is that of the exchange.
    pub(crate) fn note_exchange(
        &mut self,
        id: &PromotionId,
        (before, after): (LineUnits, LineUnits),
        mut prices: PricedUnits,
        (granted_at, at): (UnixMs, UnixMs),
    ) {
        let is_pool = self.is_pool(id);
        if is_pool {
            self.release_own_units(id, before.own, before.own.saturating_sub(after.own));
        }

        let mut released = before.all.saturating_sub(after.all);
        for added in self.additions.iter_mut().rev() {
            if added.promotion_id == *id && !(is_pool && added.price.is_some()) {
                let units = added.quantity.min(released);
                added.quantity -= units;
                released -= units;
            }
        }

        let taken = after.all.saturating_sub(before.all);
        let own_taken = taken.min(after.own.saturating_sub(before.own));
        let own_lots = prices.take(own_taken, None).0;
        for (quantity, price) in own_lots.into_iter().chain([(taken - own_taken, None)]) {
            self.additions.push(Addition { promotion_id: id.clone(), quantity, price, at });
        }

        // The buyer's other new units were taken from the pool earlier, for one of its members.
        for (units, price) in prices.0.into_iter().filter(|(_, price)| price.is_some()) {
            self.reassign_units(id, units, price, granted_at);
        }

        self.additions.retain(|added| added.quantity > 0);
    }

    /// Makes units that members took from a pool the buyer's own, newest first, by giving them a
    /// price. They keep their timestamps, so the limits of the pool count them as before.
    fn reassign_units(
        &mut self,
        pool: &PromotionId,
        mut units: u32,
        price: Option<UnitPrice>,
        granted_at: UnixMs,
    ) {
        let of_member = |added: &&mut Addition| {
            added.promotion_id == *pool && added.price.is_none() && added.quantity > 0
        };
        while units > 0 {
            let (quantity, at) = match self.additions.iter_mut().rfind(of_member) {
                Some(added) => {
                    let quantity = added.quantity.min(units);
                    added.quantity -= quantity;
                    (quantity, added.at)
                }
                None => (units, granted_at),
            };

            units -= quantity;
            self.additions.push(Addition { promotion_id: pool.clone(), quantity, price, at });
        }
    }

    /// The buyer has requested `own_units` of a pool directly. Releases `released` of them, newest
    /// first, by removing their price. The additions keep their timestamps, because the same
    /// exchange may reassign these units to a member of the pool.
    fn release_own_units(&mut self, pool: &PromotionId, own_units: u32, released: u32) {
        let is_priced = |added: &Addition| added.promotion_id == *pool && added.price.is_some();
        let priced: u32 = self
            .additions
            .iter()
            .filter(|added| is_priced(added))
            .map(|added| added.quantity)
            .sum();
        // Earlier versions also priced the members' units. For such an order, remove all prices.
        let mut left = if priced > own_units { priced } else { released };

        for position in (0..self.additions.len()).rev() {
            let added = &mut self.additions[position];
            if left > 0 && is_priced(added) {
                let quantity = added.quantity.min(left);
                added.quantity -= quantity;
                left -= quantity;
                let unpriced = Addition { quantity, price: None, ..added.clone() };
                self.additions.insert(position + 1, unpriced);
            }
        }
    }
}
