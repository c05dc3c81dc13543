//! The model of money. It remembers the price of every paid unit. A unit that appears is paid, and
//! one that disappears is refunded.

use qiang_engine::PromotionId;
use qiang_engine::money::{Cents, RefundedAmount, Total};
use qiang_engine::order::{OrderState, SubOrder, UnitPrice};

use super::Model;

/// One paid unit that has a price.
pub(super) type PaidUnit = (PromotionId, UnitPrice);

impl Model {
    /// Books the difference between an order and its earlier state.
    pub(super) fn book(&mut self, order: &mut SubOrder, before: OrderState) {
        if let (OrderState::Confirmed { at }, false) = (before, order.state.live()) {
            order.refund.get_or_insert_default().confirmed_at = Some(at);
        }
        let paid = self.paid_units(order);
        let notes = self.notes.get_mut(&order.order_id).unwrap();
        let mut released = std::mem::replace(&mut notes.paid, paid.clone());
        for unit in paid {
            match released.iter().position(|earlier| *earlier == unit) {
                Some(kept) => drop(released.remove(kept)),
                None => self.add_revenue(&unit, unit.1.cents, 0),
            }
        }
        for unit in released {
            self.add_revenue(&unit, 0, unit.1.cents);
            add_refund(order, unit);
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

    fn add_revenue(&mut self, (id, price): &PaidUnit, paid: u64, refunded: u64) {
        self.sales.get_mut(id).unwrap().payments.push(Total {
            currency: price.currency_code(),
            paid: paid.into(),
            refunded: refunded.into(),
        });
    }
}

fn add_refund(order: &mut SubOrder, (promotion_id, price): PaidUnit) {
    let (refund, currency) = (order.refund.get_or_insert_default(), price.currency_code());
    let mut amounts = refund.amounts.iter_mut();
    match amounts.find(|known| known.promotion_id == promotion_id && known.currency == currency) {
        Some(known) => known.cents.0 += u128::from(price.cents),
        None => refund.extend([RefundedAmount {
            promotion_id,
            currency,
            cents: Cents::from(price.cents),
        }]),
    }
}
