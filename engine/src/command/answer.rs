//! What a shard answers to a command. A refusal by a business rule is an answer, not an error; what
//! the caller cannot be told for certain is a refusal of its own kind.

use serde::{Deserialize, Serialize};

use super::search::Position;
use crate::ids::{OrderId, PromotionId, UnixMs};
use crate::order::{GrantedItems, Order, Prices};
use crate::promotion::PromotionView;

/// What a grant says.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Granted {
    /// The order.
    pub order_id: OrderId,
    /// The answer to an earlier grab of the same order, given again.
    pub replayed: bool,
    /// Until when it waits for payment.
    pub pay_by: UnixMs,
    /// What was granted, and what remained right after.
    pub items: GrantedItems,
    /// What its items cost.
    pub prices: Prices,
}

/// What a shard answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The grab was granted.
    Granted(Granted),
    /// The order.
    Order(Box<Order>),
    /// The promotion; `created` when this command created it.
    Promotion {
        /// The promotion.
        view: Box<PromotionView>,
        /// It did not exist before.
        created: bool,
    },
    /// The promotions asked for, in the order of their ids.
    Promotions(Vec<PromotionView>),
    /// Done, or there was nothing to do.
    Done,
    /// Some orders that have units of a promotion.
    Holders {
        /// Their ids.
        order_ids: Vec<OrderId>,
        /// Where to look on, unless that was all. Another leader may have them elsewhere.
        next: Option<u32>,
    },
    /// Orders that were looked for.
    FoundOrders {
        /// Whole orders, those that are held by the end of their time to pay, to 64 ms.
        orders: Vec<Order>,
        /// Where to look on, unless that was all.
        next: Option<Position>,
        /// Tells this state from those of other nodes, which have orders at other positions.
        state: u16,
    },
}

/// A refusal by a rule of the business.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejection {
    /// Which rule.
    pub code: Code,
    /// The promotion it concerns, where it concerns one.
    pub promotion_id: Option<PromotionId>,
    /// The orders it rests on.
    pub basis: Basis,
}

impl Rejection {
    /// A refusal that rests on no order.
    pub fn new(code: Code, promotion_id: Option<PromotionId>) -> Self {
        Rejection {
            code,
            promotion_id,
            basis: Basis::NoOrder,
        }
    }
}

/// The orders that a refusal rests on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Basis {
    /// It rests on none, or does not say which.
    NoOrder,
    /// The order that is there under the id.
    Order(Box<Order>),
    /// Some orders that hold the units that count for a limit, ten at most.
    Holders(Vec<OrderId>),
}

/// Which rule refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Code {
    /// There is no such promotion.
    PromotionNotFound,
    /// It has not started.
    NotStarted,
    /// It has ended.
    Ended,
    /// It is stopped.
    Stopped,
    /// It was deleted.
    Deleted,
    /// It is not sold on this channel.
    ChannelClosed,
    /// The window's attempts are used up.
    RateLimited {
        /// When the next window begins, in milliseconds from now.
        retry_after_ms: u64,
    },
    /// The order id was used with other content.
    OrderMismatch,
    /// The order was cancelled or expired, or its cancel came first.
    OrderReturned,
    /// More units than one order may take.
    OrderLimit,
    /// More units than one pin may take.
    PinLimit,
    /// More units than one ip may take.
    IpLimit,
    /// Fewer units remain than asked.
    SoldOut {
        /// How many remain.
        remaining: u64,
    },
    /// There is no such order.
    OrderNotFound,
    /// The order was paid.
    OrderConfirmed,
    /// A promotion of this id exists with other content.
    PromotionExists,
    /// More units to take away than remain.
    InsufficientRemaining {
        /// How many remain.
        remaining: u64,
    },
    /// More units than a promotion may offer.
    QuantityTooLarge,
    /// The promotion would end before it starts.
    EndBeforeStart,
    /// The start cannot be moved any more.
    AlreadyStarted,
    /// The promotion has another version than the change rests on.
    VersionConflict {
        /// The version that it has.
        version: u64,
    },
    /// The shard holds as many orders as it can.
    ShardFull,
    /// There are different orders of this id, from when shards had logs of their own: name a
    /// promotion of the one that is meant.
    AmbiguousOrder,
    /// More units are to remain of an item than the order has.
    MoreThanOrdered {
        /// How many it has.
        ordered: u32,
    },
    /// An order cannot wait for payment until then.
    PayByOutOfBounds,
    /// The pin has let as many orders run out as one may.
    UnpaidLimit,
}

/// Why a command was not answered with what it asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// A rule of the business says no.
    Rejected(Rejection),
    /// The shard has as much to do as it can hold; nothing was done.
    Overloaded,
    /// This shard cannot decide just now; nothing was done.
    Unavailable,
    /// The command was sent for commit and its outcome is not known.
    OutcomeUnknown,
}
