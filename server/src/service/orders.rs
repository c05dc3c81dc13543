//! Cancelling and changing one order.

use qiang_engine::command::OrderChange;
use qiang_engine::order::{Order, ReturnReason};
use qiang_engine::{Answer, Command, OrderId, PromotionId, Refusal};

use super::Service;

/// A cancellation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CancelOrder {
    /// The order to cancel.
    pub order_id: OrderId,
    /// The reason for the cancellation.
    pub reason: ReturnReason,
    /// Whether to cancel the order even if it is paid.
    pub refund: bool,
    /// The order's promotions. With these, an order can be cancelled even before its grab arrives.
    pub promotion_ids: Vec<PromotionId>,
    /// One of the order's promotions. It is needed only for data from older versions, in which
    /// several orders can have the same id.
    pub promotion_id: Option<PromotionId>,
}

impl CancelOrder {
    /// The engine's command.
    pub fn into_command(self) -> Command {
        Command::Cancel {
            order_id: self.order_id,
            reason: self.reason,
            refund: self.refund,
            promotion_ids: self.promotion_ids,
            promotion_hint: self.promotion_id,
        }
    }
}

/// Marks a cancel for the audit trail if it may refund a paid order. Other sale requests are not
/// audited. `by` is the name of the client's token.
pub(crate) fn audit_if_refund(command: Command, by: Option<&str>) -> Command {
    match command {
        Command::Cancel { refund: true, .. } => command.audited(by),
        _ => command,
    }
}

impl Service {
    /// Changes an order. `by` is the token's name for the audit trail.
    pub async fn change_order(
        &self,
        change: OrderChange,
        by: Option<&str>,
    ) -> Result<Order, Refusal> {
        let command = Command::ChangeOrder(Box::new(change));
        match self.execute_one(command.audited(by)).await? {
            Answer::Order(order) => Ok(*order),
            _ => Err(Refusal::OutcomeUnknown),
        }
    }
}
