//! Decides a settle. It tries a confirm of the paid items, and after each refusal tries again with
//! fewer units. If none are left, it cancels the order. The tries change nothing.
//!
//! Invariants:
//! - An accepted settle leaves its order paid or final, so no delayed request changes the result.
//! - A line is never sold for more than was paid for it.

use super::checks::reject;
use super::close_order::Cancel;
use super::shard_set::{Decision, ShardSet};
use super::sub_orders::SubOrderRef;
use crate::command::{Answer, Code, Payment, Rejection, Settle};
use crate::ids::PromotionId;
use crate::order::{Items, Order, OrderState, ReturnReason, copy_of};
use crate::shard::DecisionContext;

const CANCEL_UNSOLD: Cancel<'static> = Cancel {
    reason: ReturnReason::Downstream,
    refund: false,
    promotion_ids: &[],
    missing: None,
};

impl ShardSet<'_> {
    /// `likely` is a promotion that the order probably has.
    pub(super) fn decide_settle(
        &self,
        settle: &Settle,
        likely: Option<&PromotionId>,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let found = likely.and_then(|id| self.order_with(&settle.order_id, id));
        let first = found.map_or_else(|| self.find(&settle.order_id, None), Ok)?;
        let decision = match self.order_at(first).state() {
            OrderState::Confirmed { .. } => self.answer(first),
            _ => self.pay_or_cancel(first, settle, context)?,
        };
        Ok(match decision {
            Decision::Answer(Answer::Order(order)) => {
                Decision::Answer(Answer::Settled(settle.settlement(order)))
            }
            change => change,
        })
    }

    fn pay_or_cancel(
        &self,
        first: SubOrderRef,
        settle: &Settle,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let before = Box::new(self.whole_order(first));
        if before.state.has_deadline() || before.accepts_late_payment(context.now) {
            let keys = self.changed_keys(&before, &settle.keys);
            let mut items = copy_of(&settle.payment.items);
            while !items.is_empty() {
                let tried = self.order_to_pay(first, &before, &items, &keys, context);
                let checked = tried.and_then(|changed| {
                    check_paid_in_full(changed.as_ref().unwrap_or(&before), &settle.payment)?;
                    Ok(changed)
                });
                match checked {
                    Ok(changed) => return self.pay(first, before, changed, context),
                    Err(rejection) => reduce(&mut items, &before, rejection)?,
                }
            }
        }
        self.decide_cancel(first, CANCEL_UNSOLD, context)
    }
}

/// Checks that no item of the order costs more than the total of its paid line. The whole total
/// counts even if only some of the line's units are sold, because the units may differ in price.
fn check_paid_in_full(order: &Order, payment: &Payment) -> Result<(), Rejection> {
    for (item, paid) in payment.lines() {
        let id = &item.promotion_id;
        if let Some(paid) = paid
            && order.quantity_of(id) > 0
            && (order.total_of(id))
                .is_none_or(|cost| cost.currency != paid.currency || cost.cents > paid.cents)
        {
            return reject(Code::PriceChanged, Some(id));
        }
    }
    Ok(())
}

/// Lowers the quantity of the refused item, or removes that item. If a pool was refused, the last
/// of its members gives way. Returns the rejection if it concerns no item.
fn reduce(items: &mut Items, order: &Order, rejection: Rejection) -> Result<(), Rejection> {
    let position_of = |id: &PromotionId| {
        let links = order.extras().pools.iter().filter(|link| link.pool == *id);
        let is_member = |item: &PromotionId| links.clone().any(|link| link.member == *item);
        let mut ids = items.iter().map(|item| &item.promotion_id);
        (ids.clone().position(|item| item == id)).or_else(|| ids.rposition(is_member))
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
    } else {
        items.remove(position);
    }
    Ok(())
}
