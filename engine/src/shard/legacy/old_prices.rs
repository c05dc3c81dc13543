//! Recovers the prices of orders from data format 5. Snapshots of that format stored no prices.
//!
//! Invariant: an order gets a price only if replaying the log would give it the same price.

use crate::model::order::UnitPrice;
use crate::model::promotion::Promotion;
use crate::shard::Shard;

/// A promotion starts at version 1. Changing its price and then restoring it takes it to version 3.
/// So up to version 2, a price that equals the original price has never changed.
const VERSION_WITH_ONE_PRICE_MAX: u64 = 2;

impl Promotion {
    /// The price of every grant of this promotion. `None` if it has no price or the price may have
    /// changed.
    pub(crate) fn only_price(&self) -> Option<UnitPrice> {
        let is_unchanged = self.terms.price == self.created_terms.price;
        if is_unchanged && self.version <= VERSION_WITH_ONE_PRICE_MAX {
            self.terms.price.as_ref().and_then(UnitPrice::of)
        } else {
            None
        }
    }
}

impl Shard {
    /// Whether any granted order has a line without a price. Only the promotions for which
    /// `expects_price` returns true are checked.
    pub fn lacks_prices(&self, expects_price: impl Fn(&Promotion) -> bool) -> bool {
        self.orders.slots().any(|slot| {
            let order = self.orders.get(slot);
            let is_served = order.listing().is_none_or(|listing| listing.served);
            !order.tombstone()
                && is_served
                && self.orders.lines(slot).any(|line| {
                    self.promotions.price(line.price).is_none()
                        && expects_price(&self.promotions[line.promotion])
                })
        })
    }
}
