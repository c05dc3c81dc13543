//! The loop with which a client library settles a payment in a cluster that lacks the request. It
//! is a translation of the Python library, and shares no rule with the engine. Unlike the library,
//! it also derives the reasons of unsold lines from the refusals of its confirms.

use std::collections::BTreeMap;

use qiang_engine::command::{Basis, Code, Payment, SettledLine, Settlement, UnsoldReason};
use qiang_engine::money::LineTotal;
use qiang_engine::order::{Item, Order, OrderLine, OrderState, ReturnReason};
use qiang_engine::{PromotionId, Rejection};

/// The lines that the loop still tries to confirm.
#[derive(Debug, Clone)]
pub struct Wanted {
    lines: Vec<SettledLine>,
    /// The released libraries lower the total of a reduced line to its share. After a price cut,
    /// that is less than the units cost.
    shares_totals: bool,
    /// The last reason for which each line lost units.
    reasons: BTreeMap<PromotionId, UnsoldReason>,
}

impl Wanted {
    pub fn of(paid: &Payment, shares_totals: bool) -> Self {
        let lines = lines_of(paid).collect();
        Wanted { lines, shares_totals, reasons: BTreeMap::new() }
    }

    /// The next confirm. `None` if the order must be cancelled instead.
    pub fn payment(&self) -> Option<Payment> {
        let item = |line: &SettledLine| Item {
            promotion_id: line.promotion_id.clone(),
            quantity: line.quantity,
        };
        (!self.lines.is_empty()).then(|| Payment {
            items: self.lines.iter().map(item).collect(),
            totals: self.lines.iter().map(|line| line.total).collect(),
        })
    }

    /// Takes the refusal of a confirm. `has_pool` says whether an item has a pool.
    pub fn reduce(
        &mut self,
        refusal: &Rejection,
        order: &Order,
        has_pool: impl Fn(&PromotionId, &PromotionId) -> bool,
    ) {
        if matches!(refusal.code, Code::OrderReturned | Code::OrderWaiting) {
            let ids = self.lines.drain(..).map(|line| line.promotion_id);
            let reasons = ids.filter_map(|id| Some((id, reason_of_order(order)?)));
            return self.reasons.extend(reasons);
        }
        let refused = refusal.promotion_id.as_ref().unwrap();
        let mut names = self.lines.iter().map(|line| &line.promotion_id);
        let at = names.clone().position(|name| name == refused);
        let at = at.or_else(|| names.rposition(|name| has_pool(name, refused)));
        let at = at.expect("the refusal names a line or its pool");
        let line = &mut self.lines[at];
        let reason = reason_of_line(refusal, line, order);
        // A line that has lost units keeps its whole total, which is then too high as a result.
        if reason != UnsoldReason::PaymentTooHigh || !self.reasons.contains_key(&line.promotion_id)
        {
            self.reasons.insert(line.promotion_id.clone(), reason);
        }
        let quantity = match refusal.code {
            Code::NotHeld => item_of(order, &line.promotion_id).map_or(0, |item| item.quantity),
            Code::SoldOut { remaining } => remaining.try_into().unwrap(),
            _ => 0,
        };
        if 0 < quantity && quantity < line.quantity {
            if self.shares_totals {
                *line = part(line, quantity);
            }
            line.quantity = quantity;
        } else if let (Basis::Total(cost), Some(paid)) = (&refusal.basis, line.total)
            && cost.currency == paid.currency
            && cost.cents < paid.cents
        {
            line.total = Some(*cost);
        } else {
            self.lines.remove(at);
        }
    }

    /// The result, with the reasons that the loop has met.
    pub fn settlement(&self, payment: &Payment, order: Box<Order>) -> Settlement {
        let mut settled = settlement(payment, order);
        let ids = settled.unsold.iter().map(|line| &line.promotion_id);
        let reasons = ids.filter_map(|id| Some((id.clone(), *self.reasons.get(id)?)));
        settled.unsold_reasons = Some(reasons.collect::<Vec<_>>()).filter(|it| !it.is_empty());
        settled
    }
}

/// The reason for a refusal of the whole order.
fn reason_of_order(order: &Order) -> Option<UnsoldReason> {
    let has_reuse = |name| (order.extras().checkout).is_some_and(|it| it.reuse.as_str() == name);
    let was_open = order.buyer.is_some() && order.confirmed_at().is_none();
    match order.state {
        OrderState::Returned { reason, .. } => match reason {
            ReturnReason::Downstream if was_open => None,
            ReturnReason::Expired if has_reuse("never") && order.extras().listing.is_none() => None,
            ReturnReason::Expired => Some(UnsoldReason::PaymentTooLate),
            _ => Some(UnsoldReason::OrderCancelled),
        },
        _ => Some(UnsoldReason::OrderWaiting),
    }
}

fn reason_of_line(refusal: &Rejection, line: &SettledLine, order: &Order) -> UnsoldReason {
    match (refusal.code, &refusal.basis, line.total) {
        (Code::PriceChanged, Basis::Total(cost), Some(paid)) => match cost.cents {
            _ if cost.currency != paid.currency => UnsoldReason::CurrencyMismatch,
            cents if cents > paid.cents => UnsoldReason::PaymentTooLow,
            _ => UnsoldReason::PaymentTooHigh,
        },
        (Code::PriceChanged, ..) => {
            let item = item_of(order, &line.promotion_id).unwrap();
            let mut prices = order.additions_to(item).map(|added| added.price);
            if item.price.is_none() || prices.any(|price| price.is_none()) {
                UnsoldReason::NoPrice
            } else {
                UnsoldReason::CurrencyMismatch
            }
        }
        // Every other reason has the name of the confirm's code.
        (code, ..) => {
            let is_named = |it: &UnsoldReason| format!("{code:?}").starts_with(&format!("{it:?}"));
            let reason = UnsoldReason::ALL.into_iter().find(is_named);
            reason.unwrap_or_else(|| panic!("{code:?} has no reason"))
        }
    }
}

/// The result without reasons, from the paid lines and the final order.
pub fn settlement(payment: &Payment, order: Box<Order>) -> Settlement {
    let (mut sold, mut unsold) = (Vec::new(), Vec::new());
    for paid in lines_of(payment) {
        let part = sold_part(&paid, &order);
        let rest = paid
            .total
            .zip(part.total)
            .map(|(paid, part)| LineTotal { cents: paid.cents - part.cents, ..paid });
        if part.quantity < paid.quantity || rest.is_some_and(|rest| rest.cents > 0) {
            unsold.push(SettledLine {
                quantity: paid.quantity - part.quantity,
                total: rest,
                ..paid
            });
        }
        sold.extend((part.quantity > 0).then_some(part));
    }
    Settlement { sold: sold.into(), unsold: unsold.into(), order: *order, unsold_reasons: None }
}

fn lines_of(payment: &Payment) -> impl Iterator<Item = SettledLine> {
    (0..payment.items.len()).map(|at| SettledLine {
        promotion_id: payment.items[at].promotion_id.clone(),
        quantity: payment.items[at].quantity,
        total: payment.totals.get(at).copied().flatten(),
    })
}

fn item_of<'a>(order: &'a Order, id: &PromotionId) -> Option<&'a OrderLine> {
    order.items.iter().find(|item| item.promotion_id == *id)
}

fn part(line: &SettledLine, quantity: u32) -> SettledLine {
    let mut part = line.clone();
    if let Some(total) = &mut part.total {
        total.cents = total.cents * u64::from(quantity) / u64::from(line.quantity);
    }
    SettledLine { quantity, ..part }
}

fn sold_part(paid: &SettledLine, order: &Order) -> SettledLine {
    let is_paid = matches!(order.state, OrderState::Confirmed { .. });
    let item = item_of(order, &paid.promotion_id).filter(|_| is_paid);
    let mut part = part(paid, item.map_or(0, |it| it.quantity.min(paid.quantity)));
    if let (Some(item), Some(total), 1..) = (item, paid.total, part.quantity)
        && let Some(price) = item.price
        && price.currency_code() == total.currency
    {
        let mut value = u64::from(item.quantity) * price.cents;
        for added in order.additions_to(item) {
            value += u64::from(added.quantity) * added.price.map_or(0, |price| price.cents);
            value -= u64::from(added.quantity) * price.cents;
        }
        let cents = (value * u64::from(part.quantity) / u64::from(item.quantity)).min(total.cents);
        part.total = Some(LineTotal { cents, ..total });
    }
    part
}
