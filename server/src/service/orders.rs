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

    /// Changes an order.
    pub async fn change_order(&self, change: OrderChange) -> Result<Order, Refusal> {
        self.execute_order_command(Command::ChangeOrder(Box::new(change)))
            .await
    }

    async fn execute_order_command(&self, command: Command) -> Result<Order, Refusal> {
        match self.execute_one(command).await? {
            Answer::Order(order) => Ok(*order),
            _ => Err(Refusal::OutcomeUnknown),
        }
    }
}
