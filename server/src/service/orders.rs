//! Operations on one order: read, change, confirm and cancel.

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
    pub(crate) fn into_command(self) -> Command {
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
    /// Reads an order. In data from older versions, several orders can have the same id;
    /// `promotion_id` then selects one.
    pub async fn get_order(
        &self,
        order_id: &OrderId,
        promotion_id: Option<&PromotionId>,
    ) -> Result<Order, Refusal> {
        let (order_id, promotion_hint) = (order_id.clone(), promotion_id.cloned());
        self.execute_order_command(Command::GetOrder {
            order_id,
            promotion_hint,
        })
        .await
    }

    /// Confirms that an order was paid.
    pub async fn confirm_order(
        &self,
        order_id: &OrderId,
        promotion_id: Option<&PromotionId>,
    ) -> Result<Order, Refusal> {
        let (order_id, promotion_hint) = (order_id.clone(), promotion_id.cloned());
        self.execute_order_command(Command::Confirm {
            order_id,
            promotion_hint,
        })
        .await
    }

    /// Cancels an order.
    pub async fn cancel_order(&self, cancel: CancelOrder) -> Result<Order, Refusal> {
        self.execute_order_command(cancel.into_command()).await
    }

    /// Changes an order. `by` is the token's name for the audit trail.
    pub async fn change_order(
        &self,
        change: OrderChange,
        by: Option<&str>,
    ) -> Result<Order, Refusal> {
        let command = Command::ChangeOrder(Box::new(change));
        self.execute_order_command(command.audited(by)).await
    }

    async fn execute_order_command(&self, command: Command) -> Result<Order, Refusal> {
        match self.execute_one(command).await? {
            Answer::Order(order) => Ok(*order),
            _ => Err(Refusal::OutcomeUnknown),
        }
    }
}
