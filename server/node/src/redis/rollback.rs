//! Implements `docs/redis/rollback.lua`: releases one item of an order, even before its grab
//! arrives. If it is the only item, the order is cancelled.
//!
//! Invariant: after a successful reply, a grab of this item and order id reserves nothing.
//!
//! The placeholder promotion for early rollbacks appears in lists and in the change feed, but ends
//! immediately and never goes on sale. After such a rollback, a grab with that order id returns −7,
//! until the rollback's retention ends. A real Redis returns −5 until the promotion exists. If you
//! delete the placeholder, its rollbacks lose their minimum retention of one day.

use qiang_api::Problem;
use qiang_api::request::grab_body::parse_id_arg;
use qiang_engine::command::{CancelScope, Code, CommandResult};
use qiang_engine::limits::TIME_MS_MAX;
use qiang_engine::order::{Order, OrderLine, OrderState, ReturnReason};
use qiang_engine::promotion::Terms;
use qiang_engine::{Answer, Command, OrderId, PromotionId, Refusal, UnixMs};

use super::script::{TEXT, parse_call};
use crate::service::Service;

/// The id of a placeholder promotion that is never on sale. A rollback may name a promotion that
/// does not exist yet, but every stored cancellation must belong to a promotion. Such a
/// cancellation is stored under the placeholder. It still blocks the later grab, because order ids
/// are unique across the cluster.
///
/// The placeholder is ended, but must not be deleted. Orders are kept for at least one day, but
/// that minimum does not apply to a deleted promotion.
const EARLY_ROLLBACKS: &str = "qiang-early-rollbacks";

/// A call of `rollback.lua`. The script must return 0 if the order was already cancelled. The
/// result of the engine's cancel does not show that, so the order is read first.
pub(super) struct Rollback {
    pub(super) order_id: OrderId,
    promotion_id: PromotionId,
}

impl Rollback {
    /// Parses a call. Also returns whether it requests its result as a string.
    pub(super) fn parse(args: &[&[u8]]) -> Result<(Self, bool), Problem> {
        let (promotion, arguments) = parse_call(args)?;
        let ([order_id] | [order_id, TEXT]) = arguments else {
            let detail = "must be the order id, optionally followed by `text`";
            return Err(Problem::invalid("arguments", detail));
        };

        let rollback = Rollback {
            order_id: parse_id_arg("order_id", order_id)?,
            promotion_id: parse_id_arg("promotion_id", promotion.as_bytes())?,
        };
        Ok((rollback, args.last() == Some(&TEXT)))
    }

    /// The read and the cancel.
    pub(super) fn commands(&self) -> [Command; 2] {
        let read = Command::GetOrder { order_id: self.order_id.clone(), promotion_hint: None };
        [read, self.cancel()]
    }

    fn cancel(&self) -> Command {
        cancel_command(&self.order_id, &self.promotion_id, Some(CancelScope::CartItem))
    }

    fn item_in<'a>(&self, order: &'a Order) -> Option<&'a OrderLine> {
        order.items.iter().find(|item| item.promotion_id == self.promotion_id)
    }

    /// Cancels the order. Returns whether this call released any units.
    ///
    /// The read and the cancel are sent separately. If they were sent together, a leader change
    /// would retry both. The retried read could see this call's own cancel, and the call's outcome
    /// would then be unknown.
    pub(super) async fn execute(&self, service: &Service) -> Result<bool, Refusal> {
        let [read, cancel] = self.commands();
        let before = service.execute_one(read).await;
        let cancelled =
            if is_returned(&before) { before.clone() } else { service.execute_one(cancel).await };
        self.finish(service, &before, cancelled).await
    }

    /// Completes the call, given the results of its [commands](Rollback::commands).
    pub(super) async fn finish(
        &self,
        service: &Service,
        before: &CommandResult,
        mut cancelled: CommandResult,
    ) -> Result<bool, Refusal> {
        if is_returned(before) {
            return Ok(false);
        }

        if has_code(&cancelled, Code::PromotionNotFound) {
            cancelled = cancel_without_promotion(service, &self.order_id).await;
            // The real promotion was created meanwhile, and has granted the order. Cancel the order
            // there.
            if has_code(&cancelled, Code::OrderMismatch) {
                cancelled = service.execute_one(self.cancel()).await;
            }
        }

        let Answer::Order(after) = cancelled? else {
            return Ok(false);
        };
        self.has_released(before, &after)
    }

    /// Whether the cancel has released units, given the order before and after it.
    fn has_released(&self, before: &CommandResult, after: &Order) -> Result<bool, Refusal> {
        Ok(match before {
            Ok(Answer::Order(before)) => self.item_in(before).is_some_and(|item| item.quantity > 0),
            // Without the read, this call's cancel looks the same as an earlier one.
            Err(Refusal::Unavailable) => return Err(Refusal::OutcomeUnknown),
            // The grab arrived after the read, or never. A tombstone has no granted units.
            _ => self.item_in(after).is_some_and(|item| item.granted_quantity > 0),
        })
    }
}

/// Records a cancellation under [`EARLY_ROLLBACKS`], and creates that promotion if it is absent.
async fn cancel_without_promotion(service: &Service, order_id: &OrderId) -> CommandResult {
    let placeholder = PromotionId::new(EARLY_ROLLBACKS).expect("a valid id");
    let cancelled = cancel(service, order_id, &placeholder).await;
    if !has_code(&cancelled, Code::PromotionNotFound) {
        return cancelled;
    }

    // The start time is far in the future, so the placeholder never goes on sale, even if this node
    // crashes before ending it.
    let terms = Terms {
        title: "Redis rollbacks that arrived before their promotion".to_owned(),
        starts_at: Some(UnixMs(TIME_MS_MAX)),
        ..Terms::default()
    };
    let create = Command::CreatePromotion {
        promotion_id: placeholder.clone(),
        quantity: 1,
        terms: Box::new(terms),
    };
    let end = Command::EndPromotion { promotion_id: placeholder.clone() };

    for command in [create, end] {
        match service.promotion(&placeholder, command).await {
            // A concurrent rollback may have done this step already.
            Ok(_) | Err(Refusal::Rejected(_)) => {}
            Err(refusal) => return Err(refusal),
        }
    }

    cancel(service, order_id, &placeholder).await
}

async fn cancel(service: &Service, order_id: &OrderId, promotion: &PromotionId) -> CommandResult {
    let cancel = cancel_command(order_id, promotion, None);
    service.execute_one(cancel).await
}

fn cancel_command(
    order_id: &OrderId,
    promotion_id: &PromotionId,
    scope: Option<CancelScope>,
) -> Command {
    Command::Cancel {
        order_id: order_id.clone(),
        reason: ReturnReason::User,
        refund: false,
        promotion_ids: vec![promotion_id.clone()],
        promotion_hint: None,
        scope,
    }
}

fn is_returned(result: &CommandResult) -> bool {
    matches!(result, Ok(Answer::Order(order)) if matches!(order.state, OrderState::Returned { .. }))
}

fn has_code(result: &CommandResult, code: Code) -> bool {
    matches!(result, Err(Refusal::Rejected(rejection)) if rejection.code == code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_outcome_is_unknown_if_the_order_was_not_read_before_the_cancel() {
        let rollback = Rollback {
            order_id: OrderId::new("o-1").unwrap(),
            promotion_id: PromotionId::new("A").unwrap(),
        };
        // The line of an item that was added to a cart has no granted quantity.
        let cart = |quantity| {
            let line = OrderLine {
                promotion_id: rollback.promotion_id.clone(),
                quantity,
                granted_quantity: 0,
                remaining: 0,
                price: None,
            };
            let order_id = rollback.order_id.clone();
            let lines = [line].into_iter().collect();
            Order::new(order_id, OrderState::Held, UnixMs(1), lines, None)
        };
        let read = |quantity| Ok(Answer::Order(Box::new(cart(quantity))));
        let released = |before| rollback.has_released(&before, &cart(0));
        assert_eq!(released(read(1)), Ok(true));
        assert_eq!(released(read(0)), Ok(false));
        let unread = released(Err(Refusal::Unavailable));
        assert_eq!(unread, Err(Refusal::OutcomeUnknown));
    }
}
