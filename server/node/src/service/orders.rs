//! Cancelling and changing one order.

use qiang_engine::command::OrderChange;
use qiang_engine::order::Order;
use qiang_engine::{Answer, Command, Refusal, protocol};

use super::Service;

/// Marks a cancel for the audit trail if it may refund a paid order or take units off sale. Other
/// sale requests are not audited. `by` is the name of the client's token.
pub(crate) fn audit_cancel(command: Command, by: Option<&str>) -> Command {
    match command {
        Command::Cancel { refund, .. } if refund || !command.restocks() => command.audited(by),
        _ => command,
    }
}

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
