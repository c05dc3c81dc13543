//! Changing one order.

use qiang_engine::command::OrderChange;
use qiang_engine::order::Order;
use qiang_engine::{Answer, Command, Refusal, protocol};

use super::Service;

impl Service {
    /// Whether the cluster supports [`protocol::ORDER_OPTIONS`].
    pub(crate) fn has_order_options(&self) -> bool {
        self.node.protocol_version() >= protocol::ORDER_OPTIONS
    }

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
