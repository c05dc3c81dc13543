//! The model of money. It remembers the price of every paid unit. A unit that appears is paid, and
//! one that disappears is refunded, except as far as the two offset each other.

use std::collections::BTreeMap;

use qiang_engine::PromotionId;
use qiang_engine::money::{Cents, Currency, RefundedAmount, Total};
use qiang_engine::order::{OrderState, SubOrder, UnitPrice};

use super::Model;

/// One paid unit that has a price.
pub(super) type PaidUnit = (PromotionId, UnitPrice);

impl Model {
    /// Posts the difference between an order and its earlier state.
    pub(super) fn post(&mut self, order: &mut SubOrder, before: OrderState) {
        if let (OrderState::Confirmed { at }, false) = (before, order.state.live()) {
            order.refund.get_or_insert_default().confirmed_at = Some(at);
        }

        // Compare the paid units with the earlier ones. New ones are due, and released ones owed.
        let paid = self.paid_units(order);
        let notes = self.notes.get_mut(&order.order_id).unwrap();
        let mut released = std::mem::replace(&mut notes.paid, paid.clone());
        let mut due = Sums::new();
        for unit in paid {
            match released.iter().position(|earlier| *earlier == unit) {
                Some(kept) => drop(released.remove(kept)),
                None => add_unit(&mut due, unit),
            }
        }
        let mut owed = Sums::new();
        for unit in released {
            add_unit(&mut owed, unit);
        }

        // What the new units cost in each currency, less the payments that have moved to them.
        let mut open = BTreeMap::<Currency, u128>::new();
        for ((id, currency), cents) in due {
            self.add_revenue(&id, currency, cents, 0);
            *open.entry(currency).or_default() += cents;
        }

        for ((id, currency), cents) in owed {
            let open = open.entry(currency).or_default();
            let moved = cents.min(*open);
            *open -= moved;
            self.add_revenue(&id, currency, moved.wrapping_neg(), cents - moved);
            if cents > moved {
                add_refund(order, id, currency, cents - moved);
            }
        }
    }

    /// The paid units at the prices that a response shows.
    fn paid_units(&self, order: &SubOrder) -> Vec<PaidUnit> {
        let mut units = Vec::new();
        if !matches!(order.state, OrderState::Confirmed { .. }) {
            return units;
        }
        let shown = self.shown(order);
        for item in &shown.items {
            let added = shown.additions_to(item);
            let added = added.flat_map(|added| (0..added.quantity).map(|_| added.price));
            let prices = added.chain(std::iter::repeat(item.price));
            let prices = prices.take(item.quantity as usize).flatten();
            units.extend(prices.map(|price| (item.promotion_id.clone(), price)));
        }
        units
    }

    fn add_revenue(&mut self, id: &PromotionId, currency: Currency, paid: u128, refunded: u128) {
        self.sales.get_mut(id).unwrap().payments.push(Total {
            currency,
            paid: Cents(paid),
            refunded: Cents(refunded),
        });
    }
}

type Sums = BTreeMap<(PromotionId, Currency), u128>;

fn add_unit(sums: &mut Sums, (id, price): PaidUnit) {
    *sums.entry((id, price.currency_code())).or_default() += u128::from(price.cents);
}

fn add_refund(order: &mut SubOrder, promotion_id: PromotionId, currency: Currency, cents: u128) {
    let refund = order.refund.get_or_insert_default();
    let mut amounts = refund.amounts.iter_mut();
    match amounts.find(|known| known.promotion_id == promotion_id && known.currency == currency) {
        Some(known) => known.cents.0 += cents,
        None => refund.extend([RefundedAmount { promotion_id, currency, cents: Cents(cents) }]),
    }
}
