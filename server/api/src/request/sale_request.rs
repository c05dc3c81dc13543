//! The requests of a sale, in the protocol-independent form that the node executes.

use qiang_engine::codec::Since;
use qiang_engine::command::{CancelScope, Grab};
use qiang_engine::order::ReturnReason;
use qiang_engine::{Command, OrderId, PromotionId};

/// One request of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BatchRequest {
    /// Reserves stock.
    Grab(Grab),
    /// Marks an order as paid.
    Confirm {
        /// The order that was paid.
        order_id: OrderId,
        /// One of the order's promotions. It is needed only for data from older versions, in which
        /// several orders can have the same id.
        promotion_id: Option<PromotionId>,
    },
    /// Releases an order's units.
    Cancel(CancelOrder),
}

impl BatchRequest {
    pub fn order_id(&self) -> &OrderId {
        match self {
            BatchRequest::Grab(Grab { order_id, .. })
            | BatchRequest::Confirm { order_id, .. }
            | BatchRequest::Cancel(CancelOrder { order_id, .. }) => order_id,
        }
    }

    pub fn is_grab(&self) -> bool {
        matches!(self, BatchRequest::Grab(_))
    }

    /// The engine's command.
    pub fn to_command(&self) -> Command {
        match self.clone() {
            BatchRequest::Grab(grab) => Command::Grab(grab),
            BatchRequest::Confirm {
                order_id,
                promotion_id,
            } => Command::Confirm {
                order_id,
                promotion_hint: promotion_id,
            },
            BatchRequest::Cancel(cancel) => cancel.into_command(),
        }
    }
}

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
    /// The items whose units are taken off sale. An empty list means all items.
    pub missing: Option<Vec<PromotionId>>,
}

impl CancelOrder {
    /// The engine's command.
    pub fn into_command(self) -> Command {
        // The reason `user` can count against the buyer, who is not at fault for missing units.
        let reason = match self.reason {
            ReturnReason::User if self.missing.is_some() => ReturnReason::Stock,
            reason => reason,
        };
        Command::Cancel {
            order_id: self.order_id,
            reason,
            refund: self.refund,
            promotion_ids: self.promotion_ids,
            promotion_hint: self.promotion_id,
            scope: Since(self.missing.map(CancelScope::Missing)),
        }
    }
}
