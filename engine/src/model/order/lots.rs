//! Computes the value of an order. Each item is split into *lots*: units that were granted at the
//! same price.
//!
//! Invariant: a lot has only units that the buyer requested. An item also takes units from its
//! pools. Those units belong to no lot, so nothing is paid twice.

use smallvec::SmallVec;

use super::{Order, OrderLine, UnitPrice, line_of};
use crate::ids::PromotionId;
use crate::model::money::{Amount, Cents, Currency, LineTotal, Total};

/// Units of one item that have the same price.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lot<'a> {
    pub(crate) promotion_id: &'a PromotionId,
    pub(crate) price: Option<UnitPrice>,
    pub(crate) quantity: u32,
}

impl Order {
    /// The lots of all items. Each item has one lot for the original grab and one for each exchange
    /// that added units. Empty lots are left out.
    pub(crate) fn lots(&self) -> impl Iterator<Item = Lot<'_>> {
        self.items.iter().flat_map(|item| self.lots_of(item))
    }

    /// The [lots](Order::lots) of one item.
    #[inline]
    pub(crate) fn lots_of<'a>(&'a self, item: &'a OrderLine) -> impl Iterator<Item = Lot<'a>> {
        let lot = move |price, quantity| Lot { promotion_id: &item.promotion_id, price, quantity };
        let added: u32 = self.additions_to(item).map(|added| added.quantity).sum();
        let original = lot(item.price, item.quantity.saturating_sub(added));
        self.additions_to(item)
            .map(move |added| lot(added.price, added.quantity))
            .chain(std::iter::once(original))
            .filter(|lot| lot.quantity > 0)
    }

    /// What all units of an item cost. `None` unless they all have a price in the same currency.
    pub(crate) fn total_of(&self, id: &PromotionId) -> Option<LineTotal> {
        let mut totals =
            self.lots_of(line_of(&self.items, id)?).map(|lot| Some(lot.price?.times(lot.quantity)));
        let first = totals.next()??;
        totals.try_fold(first, |sum, total| sum.plus(total?))
    }
}

impl UnitPrice {
    pub(crate) fn times(self, units: u32) -> LineTotal {
        LineTotal { cents: self.cents.saturating_mul(units.into()), currency: self.currency_code() }
    }
}

impl Total {
    /// A payment for `units`, or a refund if they are negative.
    pub(crate) fn of_units(price: UnitPrice, units: i64) -> Self {
        let cents = Cents(u128::from(price.cents) * u128::from(units.unsigned_abs()));
        let zero = Total::zero(price.currency_code());
        if units < 0 { Total { refunded: cents, ..zero } } else { Total { paid: cents, ..zero } }
    }
}

/// The value that an order gains (`paid`) and loses (`refunded`) when it changes from `before` to
/// `after`. `None` stands for an order that is not paid.
pub(crate) fn amounts_between(
    before: Option<&Order>,
    after: Option<&Order>,
) -> SmallVec<Amount, 1> {
    // Net the units of each promotion and price, so that unchanged units cancel out.
    let mut moved: SmallVec<(&PromotionId, UnitPrice, i64), 2> = SmallVec::new();
    for (order, sign) in [(before, -1), (after, 1)] {
        let Some(order) = order else { continue };
        for lot in order.lots() {
            let Some(price) = lot.price else { continue };
            let units = sign * i64::from(lot.quantity);

            let same_lot = moved
                .iter_mut()
                .find(|(id, lot_price, _)| (*id, *lot_price) == (lot.promotion_id, price));
            match same_lot {
                Some((_, _, sum)) => *sum += units,
                None => moved.push((lot.promotion_id, price, units)),
            }
        }
    }

    // Sum their value by promotion and currency.
    let mut amounts: SmallVec<Amount, 1> = SmallVec::new();
    for (promotion_id, price, units) in moved {
        let total = Total::of_units(price, units);
        let key: (&PromotionId, Currency) = (promotion_id, total.currency);
        let same_key =
            amounts.iter_mut().find(|amount| (&amount.promotion_id, amount.total.currency) == key);
        match same_key {
            Some(amount) => amount.total.add(total, true),
            None if total.is_zero() => {}
            None => amounts.push(Amount { promotion_id: promotion_id.clone(), total, moved: 0 }),
        }
    }

    amounts
}
