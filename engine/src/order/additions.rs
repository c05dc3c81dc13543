//! Keeps an order's additions in step with an exchange. They give added units their price, and
//! their time for the limits per period.
//!
//! Invariant: on the line of a pool, only the buyer's own units have a price. The units that
//! members take from it have none.

use super::{Addition, OrderExtras, UnitPrice};
use crate::ids::{PromotionId, UnixMs};

/// The units of a line.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LineUnits {
    pub(crate) all: u32,
    /// Those that the buyer asked for. They are fewer only on the line of a pool.
    pub(crate) own: u32,
}

impl OrderExtras {
    /// Whether the buyer asked for these units, as opposed to a member that took them from a pool.
    pub fn is_own(&self, added: &Addition) -> bool {
        added.price.is_some() || !self.is_pool(&added.promotion_id)
    }

    /// Notes that an exchange changes a line from `before` to `after`. New units cost `price`. The
    /// newest units are released first.
    pub(crate) fn note_exchange(
        &mut self,
        id: &PromotionId,
        (before, after): (LineUnits, LineUnits),
        price: Option<UnitPrice>,
        at: UnixMs,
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
        let own = taken.min(after.own.saturating_sub(before.own));
        for (quantity, price) in [(own, price), (taken - own, None)] {
            self.additions.push(Addition {
                promotion_id: id.clone(),
                quantity,
                price,
                at,
            });
        }
        self.additions.retain(|added| added.quantity > 0);
    }

    /// Takes the price from the newest `released` of a pool's `own` units. They keep their time,
    /// because a member may take them over.
    fn release_own_units(&mut self, pool: &PromotionId, own: u32, released: u32) {
        let is_priced = |added: &Addition| added.promotion_id == *pool && added.price.is_some();
        let priced = self.additions.iter().filter(|added| is_priced(added));
        let priced: u32 = priced.map(|added| added.quantity).sum();
        // Earlier versions gave a price to the units of members too.
        let mut left = if priced > own { priced } else { released };
        for position in (0..self.additions.len()).rev() {
            let added = &mut self.additions[position];
            if left > 0 && is_priced(added) {
                let quantity = added.quantity.min(left);
                (added.quantity, left) = (added.quantity - quantity, left - quantity);
                let unpriced = Addition {
                    quantity,
                    price: None,
                    ..added.clone()
                };
                self.additions.insert(position + 1, unpriced);
            }
        }
    }
}
