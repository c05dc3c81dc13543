//! Checks `sold_out` rejections: the promotion must have been sold out at some moment during the
//! request.
//!
//! The check covers promotions that are never in carts. It adds up the units of all orders that may
//! hold stock: those that were requested and not definitely rejected or released. Any stock beyond
//! this total must have been available.
//!
//! Invariant: an order is counted from before its request until it is known to hold nothing. So the
//! total is never less than the units really held.

use std::collections::BTreeMap;

use qiang_engine::PromotionId;

/// An upper bound on the held units of each promotion.
#[derive(Debug, Default)]
pub struct StockBounds {
    orders: BTreeMap<String, TrackedOrder>,
    counted: BTreeMap<PromotionId, u64>,
    open: BTreeMap<u64, OpenGrab>,
    last_id: u64,
}

#[derive(Debug)]
struct TrackedOrder {
    promotion: PromotionId,
    units: u64,
    /// The number of grabs in flight for this order.
    open: u32,
    /// Whether a grab of this order was granted, or may still be granted.
    stays: bool,
    /// Whether it was released. It can then never hold units again.
    returned: bool,
    is_counted: bool,
}

/// A grab in flight.
#[derive(Debug)]
struct OpenGrab {
    order: String,
    /// An upper bound on the units that all other orders have held at the same time since this grab
    /// started.
    most: u64,
}

/// How a grab ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GrabResult {
    /// The order holds its units, or still may.
    Held,
    /// The order holds nothing.
    Refused,
}

impl StockBounds {
    /// Records the start of a grab and returns its id.
    pub fn begin(&mut self, order: &str, promotion: &PromotionId, units: u64) -> u64 {
        let known = self.orders.entry(order.to_owned()).or_insert_with(|| TrackedOrder {
            promotion: promotion.clone(),
            units,
            open: 0,
            stays: false,
            returned: false,
            is_counted: false,
        });
        known.open += 1;
        self.last_id += 1;
        let most = 0;
        let order = order.to_owned();
        self.open.insert(self.last_id, OpenGrab { order: order.clone(), most });
        self.count(&order);
        self.last_id
    }

    /// Records the end of a grab. Returns an upper bound on the units that other orders held at the
    /// same time during the grab.
    pub fn end(&mut self, number: u64, end: GrabResult) -> u64 {
        let OpenGrab { order, most } = self.open.remove(&number).expect("it began");
        let known = self.orders.get_mut(&order).expect("the order is tracked");
        known.open -= 1;
        known.stays |= end == GrabResult::Held;
        self.count(&order);
        most
    }

    /// Records that an order was released.
    pub fn returned(&mut self, order: &str) {
        if let Some(known) = self.orders.get_mut(order) {
            known.returned = true;
            self.count(order);
        }
    }

    /// Resets the tracking after a restore: exactly the orders selected by `holds` hold their
    /// units.
    pub fn reset(&mut self, holds: impl Fn(&str) -> bool) {
        let orders: Vec<String> = self.orders.keys().cloned().collect();
        for order in orders {
            let known = self.orders.get_mut(&order).expect("it is one of them");
            (known.stays, known.returned) = (holds(&order), false);
            self.count(&order);
        }
    }

    /// Updates whether an order's units count towards its promotion's upper bound.
    fn count(&mut self, order: &str) {
        let order = self.orders.get_mut(order).expect("the order is tracked");
        let may_hold = !order.returned && (order.stays || order.open > 0);
        let was_counted = std::mem::replace(&mut order.is_counted, may_hold);
        let (promotion, units) = (order.promotion.clone(), order.units);
        let counted = self.counted.entry(promotion.clone()).or_default();
        match (was_counted, may_hold) {
            (false, true) => *counted += units,
            (true, false) => *counted -= units,
            _ => {}
        }
        let counted = *counted;
        for open in self.open.values_mut() {
            let own = &self.orders[&open.order];
            if own.promotion == promotion {
                let others = counted - if own.is_counted { own.units } else { 0 };
                open.most = open.most.max(others);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_is_the_peak_of_the_units_that_other_orders_held() {
        let promotion = PromotionId::new("A").expect("an id");
        let mut stock = StockBounds::default();
        let first = stock.begin("first", &promotion, 2);
        let second = stock.begin("second", &promotion, 1);
        assert_eq!(stock.end(first, GrabResult::Held), 1);
        stock.returned("first");
        assert_eq!(
            stock.end(second, GrabResult::Refused),
            2,
            "the first order was held during the second grab"
        );
        let third = stock.begin("third", &promotion, 1);
        let again = stock.begin("first", &promotion, 2);
        assert_eq!(stock.end(again, GrabResult::Refused), 1, "the third");
        assert_eq!(stock.end(third, GrabResult::Refused), 0, "what was returned stays so");
    }

    #[test]
    fn after_a_restore_the_orders_of_the_backup_hold_units() {
        let promotion = PromotionId::new("A").expect("an id");
        let mut stock = StockBounds::default();
        for order in ["held", "returned since", "granted since"] {
            let grab = stock.begin(order, &promotion, 1);
            stock.end(grab, GrabResult::Held);
        }
        stock.returned("returned since");
        stock.reset(|order| order != "granted since");
        let other = stock.begin("other", &promotion, 1);
        assert_eq!(stock.end(other, GrabResult::Refused), 2);
    }

    #[test]
    fn an_order_in_doubt_may_hold_units_although_a_retry_was_rejected() {
        let promotion = PromotionId::new("A").expect("an id");
        let mut stock = StockBounds::default();
        let doubted = stock.begin("first", &promotion, 1);
        stock.end(doubted, GrabResult::Held);
        let repeat = stock.begin("first", &promotion, 1);
        assert_eq!(
            stock.end(repeat, GrabResult::Refused),
            0,
            "an order does not count against itself"
        );
        let other = stock.begin("second", &promotion, 1);
        assert_eq!(stock.end(other, GrabResult::Refused), 1);
    }
}
