//! The commands of the engine. Their responses are in `answer`. The parameters of the larger
//! commands are in `grab`, `checkout`, `settle`, `order_change`, `promotion_change`, `recover`
//! and `search`. `encoding` has the layout in which nodes send some of them.

mod answer;
mod audited;
mod checkout;
mod chunk;
mod encoding;
mod grab;
mod order_change;
mod plan;
mod promotion_change;
mod recover;
mod search;
mod settle;
mod size;
mod unsold_reason;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::codec::SentSince;
use crate::ids::{OrderId, Pin, PromotionId};
use crate::model::order::ReturnReason;
use crate::model::promotion::{PromotionState, Terms};
use crate::protocol;

pub use answer::{
    Answer, Basis, Code, CurrentOrder, ErasureStep, Granted, Refusal, Rejection, Waiting,
};
pub use audited::AuditedCommand;
pub use checkout::{Payment, Replace, StatedTotals};
pub use chunk::{CommandChunk, CommandResult, CommandResults, SharedCommands};
pub(crate) use grab::lower_of;
pub use grab::{CallerLimits, Grab, ItemSku, sum_items};
pub use order_change::{CancelScope, Exchange, OrderChange};
pub use plan::PlanCommand;
pub use promotion_change::PromotionChange;
pub use recover::{Bookable, PaidOrder, Recover, StockChange};
pub use search::{NewestPosition, OrderFilter, OrderSearch, OrderStage, Position, PromotionSearch};
pub use settle::{Settle, SettledLine, SettledLines, Settlement, UnsoldReasons};
pub(crate) use size::ChangeSetSize;
pub use unsold_reason::UnsoldReason;

/// A request to the engine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Reserve stock.
    Grab(Grab),
    /// Mark an order as paid.
    Confirm {
        order_id: OrderId,
        /// One of the order's promotions, to tell apart orders with the same id.
        promotion_hint: Option<PromotionId>,
        /// Set if the confirm names what was paid for.
        #[serde(with = "SentSince::<{ protocol::CHECKOUT }>")]
        payment: Option<Box<Payment>>,
    },
    Cancel {
        order_id: OrderId,
        reason: ReturnReason,
        /// Whether to cancel even if the order is paid.
        refund: bool,
        /// The order's promotions. If they are given and the grab has not arrived yet, the order is
        /// cancelled in advance.
        promotion_ids: Vec<PromotionId>,
        /// One of the order's promotions, to tell apart orders with the same id.
        promotion_hint: Option<PromotionId>,
        /// Set unless the cancel puts all units of the order back on sale.
        #[serde(with = "SentSince::<{ protocol::ORDER_OPTIONS }>")]
        scope: Option<CancelScope>,
    },
    GetOrder {
        order_id: OrderId,
        /// One of the order's promotions, to tell apart orders with the same id.
        promotion_hint: Option<PromotionId>,
    },
    CreatePromotion {
        promotion_id: PromotionId,
        quantity: u64,
        terms: Box<Terms>,
    },
    ChangePromotion {
        promotion_id: PromotionId,
        change: Box<PromotionChange>,
    },
    /// Stop a promotion, or resume it.
    StopPromotion {
        promotion_id: PromotionId,
        stopped: bool,
    },
    DeletePromotion {
        promotion_id: PromotionId,
    },
    GetPromotion {
        promotion_id: PromotionId,
    },
    /// Read promotions in the order of their ids.
    ListPromotions {
        /// Only those in this state.
        state: Option<PromotionState>,
        /// Only ids greater than this one.
        after: Option<PromotionId>,
        /// The most promotions to return.
        limit: usize,
        #[serde(with = "SentSince::<{ protocol::PROMOTION_SEARCH }>")]
        search: Option<Box<PromotionSearch>>,
    },
    ChangeOrder(Box<OrderChange>),
    EndPromotion {
        promotion_id: PromotionId,
    },
    /// Find one page of the orders that hold units of a promotion.
    FindHolders {
        promotion_id: PromotionId,
        paid: bool,
        /// The slot to start at: 0, or `next` of the previous page.
        from: u32,
    },
    /// Find one page of the orders that match a search.
    FindOrders(Box<OrderSearch>),
    /// Run one step of erasing a buyer. The caller repeats it until the erasure is complete.
    ErasePin {
        pin: Pin,
        /// Whether an earlier step has already checked that the account has no open orders.
        is_resumed: bool,
        /// Whether the previous step found no order. Only then may this step complete the erasure.
        may_complete: bool,
    },
    /// Another command, whose change is recorded in the audit trail.
    Audited(Box<AuditedCommand>),
    /// Like [`Command::EndPromotion`], but also records that the caller will release the
    /// promotion's orders.
    CallOff {
        promotion_id: PromotionId,
        /// Whether paid orders will be released too.
        refund: bool,
    },
    /// Delete a promotion that never had an order, and purge it at once, which frees its id.
    DiscardPromotion {
        promotion_id: PromotionId,
    },
    /// Read or write what a plan has said about its promotions.
    Plan(Box<PlanCommand>),
    /// Report a payment, and make the order final.
    Settle(Arc<Settle>),
    /// Recover a paid order after a loss of data.
    Recover(Box<Recover>),
}

impl Command {
    /// Whether this is a cancel, or a grab that empties its order.
    #[inline]
    pub fn is_cancel(&self) -> bool {
        match self.inner() {
            Command::Cancel { .. } => true,
            Command::Grab(grab) => grab.items.is_empty(),
            _ => false,
        }
    }

    /// The order that the command is about, if any.
    pub fn order_id(&self) -> Option<&OrderId> {
        match self.inner() {
            Command::Grab(grab) => Some(&grab.order_id),
            Command::Confirm { order_id, .. }
            | Command::Cancel { order_id, .. }
            | Command::GetOrder { order_id, .. } => Some(order_id),
            Command::ChangeOrder(change) => Some(&change.order_id),
            Command::Settle(settle) => Some(&settle.order_id),
            Command::Recover(recover) => Some(recover.order_id()),
            _ => None,
        }
    }

    /// The promotion that the command names to identify its order, if any. The order of a settle
    /// nearly always has the first paid item, and is searched for on all shards only if not.
    pub(crate) fn promotion_hint(&self) -> Option<&PromotionId> {
        match self.inner() {
            Command::Confirm { promotion_hint, .. }
            | Command::Cancel { promotion_hint, .. }
            | Command::GetOrder { promotion_hint, .. } => promotion_hint.as_ref(),
            Command::ChangeOrder(change) => change.promotion_hint.as_ref(),
            Command::Settle(settle) => Some(&settle.payment.items.first()?.promotion_id),
            _ => None,
        }
    }

    /// The protocol version that a cluster must use before this command may be sent to the leader.
    pub fn min_protocol_version(&self) -> u16 {
        match self.inner() {
            Command::Recover(_) => protocol::RECOVERY,
            _ if self.is_recovery() => protocol::RECOVERY,
            Command::CreatePromotion { terms, .. } => terms.min_protocol_version(),
            Command::ChangePromotion { change, .. } => change.min_protocol_version(),
            _ => protocol::OLDEST,
        }
    }

    /// Whether this is a grab with `replace`, a confirm with items, a settle or a booking.
    #[inline]
    pub fn states_items(&self) -> bool {
        match self.inner() {
            Command::Grab(grab) => grab.replace.is_some(),
            Command::Confirm { payment, .. } => payment.is_some(),
            Command::Settle(_) => true,
            Command::Recover(recover) => matches!(**recover, Recover::Book(_)),
            _ => false,
        }
    }

    /// Whether a cluster that waits for its take-over refuses the command: it changes an order, and
    /// is no step of a recovery or a call-off.
    pub(crate) fn needs_take_over(&self) -> bool {
        let is_call_off = matches!(self, Command::Audited(audited) if audited.called_off.is_some());
        let changes_order = matches!(
            self.inner(),
            Command::Grab(_)
                | Command::Confirm { .. }
                | Command::Settle(_)
                | Command::Cancel { .. }
                | Command::ChangeOrder(_)
        );
        changes_order && !is_call_off && !self.is_recovery()
    }

    /// The promotions that a cancel reports as [missing](CancelScope::Missing).
    pub(crate) fn missing(&self) -> Option<&[PromotionId]> {
        match self.inner() {
            Command::Cancel { scope: Some(CancelScope::Missing(missing)), .. } => Some(missing),
            _ => None,
        }
    }

    /// Whether all units that the command releases go back on sale.
    pub fn restocks(&self) -> bool {
        match self.inner() {
            Command::ChangeOrder(change) => change.restock,
            command => command.missing().is_none(),
        }
    }

    pub fn is_read(&self) -> bool {
        match self.inner() {
            Command::Plan(plan) => !plan.is_write(),
            Command::Recover(recover) => matches!(**recover, Recover::Check(_)),
            Command::GetOrder { .. }
            | Command::GetPromotion { .. }
            | Command::ListPromotions { .. }
            | Command::FindHolders { .. }
            | Command::FindOrders(_) => true,
            _ => false,
        }
    }

    /// Whether the command pays, cancels or changes an order, or stops or resumes a promotion.
    /// These are admitted even under overload: a delay would hold up stock or buyers.
    pub fn is_urgent(&self) -> bool {
        matches!(
            self.inner(),
            Command::Confirm { .. }
                | Command::Settle(_)
                | Command::Cancel { .. }
                | Command::ChangeOrder(_)
                | Command::StopPromotion { .. }
        )
    }

    /// Whether the command is idempotent, even if it is retried much later. Most commands are,
    /// because a retry finds their lasting result, such as the order or the created promotion. The
    /// exceptions are:
    ///
    /// - A change of a promotion may add units each time.
    /// - A retried stop would stop a promotion that was resumed since.
    /// - A retried end or call-off would end a promotion that was reopened since.
    /// - A retried change of an order would undo a later change of its owner.
    /// - A retried discard would remove a promotion that was created with the same id since.
    /// - A retried write of a plan would create a promotion that was pruned since.
    pub fn is_idempotent(&self) -> bool {
        if let Command::Plan(plan) = self.inner() {
            return !plan.is_write();
        }
        !matches!(
            self.inner(),
            Command::ChangePromotion { .. }
                | Command::StopPromotion { .. }
                | Command::EndPromotion { .. }
                | Command::CallOff { .. }
                | Command::DiscardPromotion { .. }
                | Command::ChangeOrder(_)
        )
    }
}
