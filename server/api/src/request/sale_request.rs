//! The requests of a sale, in the protocol-independent form that the node executes.

use hyper::Method;
use qiang_engine::command::{CancelScope, Grab};
use qiang_engine::order::ReturnReason;
use qiang_engine::{Command, OrderId, PromotionId};

use crate::{Problem, Route};

/// What a sale request does. The metrics count results by it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Grab,
    Confirm,
    Cancel,
    Settle,
    /// Any other change of an order.
    Change,
    /// A read, or an element of a batch that names no operation.
    Other,
}

impl Operation {
    /// The operation of a single request.
    #[inline]
    pub fn of(route: Route<'_>, method: &Method) -> Self {
        match route {
            Route::Grabs => Operation::Grab,
            Route::OrderConfirm(_) => Operation::Confirm,
            Route::OrderCancel(_) => Operation::Cancel,
            Route::OrderSettle(_) => Operation::Settle,
            Route::Order(_) if method == Method::PATCH => Operation::Change,
            _ => Operation::Other,
        }
    }
}

/// A parsed request. An invalid request has an operation too, because the metrics count it.
#[derive(Debug)]
pub struct SaleRequest {
    pub operation: Operation,
    pub command: Result<Command, Problem>,
}

impl SaleRequest {
    #[inline]
    pub(super) fn grab(grab: Result<Grab, Problem>) -> Self {
        SaleRequest { operation: Operation::Grab, command: grab.map(Command::Grab) }
    }

    /// The order of a valid request.
    pub fn order_id(&self) -> Option<OrderId> {
        self.command.as_ref().ok()?.order_id().cloned()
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
            scope: self.missing.map(CancelScope::Missing),
        }
    }
}
