//! Decides a settle. It tries a confirm of the paid items, and after each refusal tries again with
//! fewer units. If none are left, it cancels the order. The tries change nothing.
//!
//! Invariants:
//! - An accepted settle leaves its order paid or final, so no delayed request changes the result.
//! - A line is never sold for more than was paid for it.
//! - A settle never reports the cancel of an earlier settle as the reason for an unsold line.

// Building the response's order directly, without its sub-order, saves 2 % of the engine's
// instructions for a purchase. That is too little for a second way to read an order.

use super::rollback::Cancel;
use super::shard_set::{Decision, ShardSet};
use super::sub_orders::SubOrderRef;
use crate::ids::PromotionId;
use crate::model::command::{
    Answer, Code, Payment, Rejection, Settle, SettledLine, UnsoldReason, UnsoldReasons,
};
use crate::model::order::{Items, Order, OrderState, ReturnReason, Reuse, copy_of};
use crate::shard::DecisionContext;

const CANCEL_UNSOLD: Cancel<'static> =
    Cancel { reason: ReturnReason::Downstream, refund: false, promotion_ids: &[], missing: None };

/// The refusals of one settle's tries, oldest first. Its response is built after its records are
/// applied, when the state no longer shows them.
#[derive(Debug, Default)]
pub(crate) struct RefusedLines(UnsoldReasons);

impl RefusedLines {
    /// The response to a settle that found its order unpaid. `order` is the final order.
    pub(crate) fn answer(&self, settle: &Settle, order: Order) -> Answer {
        let mut settlement = settle.settlement(order);
        if !settlement.unsold.is_empty() {
            settlement.unsold_reasons = self.reasons_of(&settlement.unsold);
        }
        Answer::Settled(settlement)
    }

    /// A line that was refused several times has the last reason, which decided its quantity.
    fn reasons_of(&self, unsold: &[SettledLine]) -> Option<UnsoldReasons> {
        let reason_of = |line: &SettledLine| match line.quantity {
            0 => Some((line.promotion_id.clone(), UnsoldReason::PaymentTooHigh)),
            _ => self.0.iter().rfind(|(id, _)| *id == line.promotion_id).cloned(),
        };
        let reasons: UnsoldReasons = unsold.iter().filter_map(reason_of).collect();
        (!reasons.is_empty()).then_some(reasons)
    }
}

impl ShardSet<'_> {
    /// Notes the refusals in `refused`. If the decision has records but no response, apply them,
    /// and then respond with [`RefusedLines::answer`].
    pub(crate) fn decide_settle(
        &self,
        settle: &Settle,
        refused: &mut RefusedLines,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        // The order probably has the first paid promotion, which saves a search of all shards.
        let likely = settle.payment.items.first();
        let found = likely.and_then(|item| self.order_with(&settle.order_id, &item.promotion_id));
        let first = found.map_or_else(|| self.find(&settle.order_id, None), Ok)?;

        if let OrderState::Confirmed { .. } = self.order_at(first).state() {
            let settlement = settle.settlement(self.order_response(first));
            return Ok(Decision::Answer(Answer::Settled(settlement)));
        }

        Ok(match self.pay_or_cancel(first, settle, refused, context)? {
            Decision::Answer(Answer::Order(order)) => {
                Decision::Answer(refused.answer(settle, *order))
            }
            change => change,
        })
    }

    fn pay_or_cancel(
        &self,
        first: SubOrderRef,
        settle: &Settle,
        refused: &mut RefusedLines,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let before = self.whole_order(first);
        if before.state.has_deadline() || before.accepts_late_payment(context.now) {
            let keys = self.changed_keys(&before, &settle.keys);
            let mut items = copy_of(&settle.payment.items);

            // Each failed try lowers or removes one item, so the loop ends.
            while !items.is_empty() {
                let (reason, rejection) =
                    match self.order_to_pay(first, &before, &items, &keys, context) {
                        Ok(changed) => {
                            let order = changed.as_ref().unwrap_or(&before);
                            let Some((id, reason)) = underpaid_line(order, &settle.payment) else {
                                let respond = |paid| refused.answer(settle, paid);
                                return self.pay(first, before, changed, respond, context);
                            };
                            let rejection = Rejection::new(Code::PriceChanged, Some(id.clone()));
                            (Some(reason), rejection)
                        }
                        Err(rejection) => (reason_of_refusal(rejection.code), rejection),
                    };

                let id = reduce(&mut items, &before, rejection)?;
                refused.0.extend(reason.map(|reason| (id, reason)));
            }
        } else if let Some(reason) = reason_of_unpayable(&before) {
            refused.0 = settle
                .payment
                .items
                .iter()
                .map(|item| (item.promotion_id.clone(), reason))
                .collect();
        }

        // Nothing can be sold, so cancel the order.
        self.decide_cancel(first, CANCEL_UNSOLD, context)
    }
}

/// The first item of the order that the total of its paid line does not cover. The whole total
/// counts even if only some of the line's units are sold, because the units may differ in price.
fn underpaid_line<'a>(
    order: &Order,
    payment: &'a Payment,
) -> Option<(&'a PromotionId, UnsoldReason)> {
    payment.lines().find_map(|(item, paid)| {
        let id = &item.promotion_id;
        let paid = paid?;
        if order.quantity_of(id) == 0 {
            return None;
        }

        let lacks_price = || order.lots().any(|lot| lot.promotion_id == id && lot.price.is_none());
        match order.total_of(id) {
            Some(cost) if cost.currency == paid.currency => {
                (cost.cents > paid.cents).then_some((id, UnsoldReason::PaymentTooLow))
            }
            None if lacks_price() => Some((id, UnsoldReason::NoPrice)),
            _ => Some((id, UnsoldReason::CurrencyMismatch)),
        }
    })
}

/// The reason for each code with which a confirm refuses one of its items.
fn reason_of_refusal(code: Code) -> Option<UnsoldReason> {
    Some(match code {
        Code::NotHeld => UnsoldReason::NotHeld,
        Code::KeyLimit => UnsoldReason::KeyLimit,
        Code::SoldOut { .. } => UnsoldReason::SoldOut,
        Code::OrderLimit => UnsoldReason::OrderLimit,
        Code::PinLimit => UnsoldReason::PinLimit,
        Code::IpLimit => UnsoldReason::IpLimit,
        Code::Stopped => UnsoldReason::Stopped,
        Code::Ended => UnsoldReason::Ended,
        Code::Deleted => UnsoldReason::Deleted,

        // None of these refuses a single paid item.
        Code::PromotionNotFound
        | Code::NotStarted
        | Code::ChannelClosed
        | Code::RateLimited { .. }
        | Code::OrderMismatch
        | Code::OrderReturned
        | Code::OrderNotFound
        | Code::OrderConfirmed
        | Code::PromotionExists
        | Code::InsufficientRemaining { .. }
        | Code::QuantityTooLarge
        | Code::EndBeforeStart
        | Code::AlreadyStarted
        | Code::VersionConflict { .. }
        | Code::ShardFull
        | Code::AmbiguousOrder
        | Code::MoreThanOrdered { .. }
        | Code::PayByOutOfBounds
        | Code::UnpaidLimit
        | Code::WaitingListFull
        | Code::DrawPending
        | Code::OrderWaiting
        | Code::MissingKey
        | Code::PoolsFixed
        | Code::NestedPool
        | Code::InvalidDraw
        | Code::TooManyItems
        | Code::OpenOrders
        | Code::MemoryFull
        | Code::UnevenSwap
        | Code::PromotionInUse
        | Code::DiskFull
        | Code::PriceChanged
        | Code::StaleRevision
        | Code::SkuMismatch => return None,
    })
}

/// Why a waiting or returned order accepts no payment. `None` if an earlier settle may have closed
/// it, because that settle had reasons of its own.
fn reason_of_unpayable(order: &Order) -> Option<UnsoldReason> {
    let OrderState::Returned { reason, .. } = order.state else {
        return Some(UnsoldReason::OrderWaiting);
    };
    if reason == ReturnReason::Expired {
        // The cancel of an expired order only ends its reuse. An order that has waited had none.
        let extras = order.extras();
        let is_final = extras.checkout.is_some_and(|checkout| checkout.reuse == Reuse::Never);
        let is_closed = is_final && extras.listing.is_none();
        return (!is_closed).then_some(UnsoldReason::PaymentTooLate);
    }

    // A settle never cancels a paid order, and never leaves a tombstone.
    let may_be_own_cancel =
        reason == CANCEL_UNSOLD.reason && order.confirmed_at().is_none() && order.buyer.is_some();
    (!may_be_own_cancel).then_some(UnsoldReason::OrderCancelled)
}

/// Lowers the quantity of the refused item, or removes that item. If a pool was refused, the last
/// of its members gives way. Returns the item's promotion, or the rejection if it concerns no item.
fn reduce(
    items: &mut Items,
    order: &Order,
    rejection: Rejection,
) -> Result<PromotionId, Rejection> {
    let position_of = |id: &PromotionId| {
        let links = order.extras().pools.iter().filter(|link| link.pool == *id);
        let is_member = |item: &PromotionId| links.clone().any(|link| link.member == *item);
        let mut ids = items.iter().map(|item| &item.promotion_id);
        ids.clone().position(|item| item == id).or_else(|| ids.rposition(is_member))
    };

    let Some(position) = rejection.promotion_id.as_ref().and_then(position_of) else {
        return Err(rejection);
    };

    let item = &mut items[position];
    let possible = match rejection.code {
        Code::NotHeld => order.quantity_of(&item.promotion_id),
        Code::SoldOut { remaining } => u32::try_from(remaining).unwrap_or(u32::MAX),
        _ => 0,
    };

    if (1..item.quantity).contains(&possible) {
        item.quantity = possible;
        Ok(item.promotion_id.clone())
    } else {
        Ok(items.remove(position).promotion_id)
    }
}
