//! The responses to commands. A rejection by a business rule is a normal response, not an error. An
//! unknown outcome is a separate kind of [`Refusal`].
//!
//! Invariant: a variant travels between nodes as its position, so every enum here is append-only.

use serde::{Deserialize, Serialize};

use super::recover::Bookable;
use super::search::Position;
use super::settle::Settlement;
use crate::codec::SentSince;
use crate::ids::{OrderId, PromotionId, SkuId, UnixMs};
use crate::model::money::LineTotal;
use crate::model::order::{GrantedItem, GrantedItems, Order, Prices, listed_prices};
use crate::model::plan::PlannedPromotion;
use crate::model::promotion::{Channel, PromotionView};
use crate::protocol;

/// The response to a successful grab.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Granted {
    pub order_id: OrderId,
    /// Whether this is an idempotent replay of an earlier grab of the same order.
    pub replayed: bool,
    pub pay_by: UnixMs,
    /// The granted items, each with the stock that remained right after the grant.
    pub items: GrantedItems,
    pub prices: Prices,
    /// Set if a grab with `replace` found an order, or if a replayed order has changed.
    #[serde(with = "SentSince::<{ protocol::CHECKOUT }>")]
    pub current: Option<Box<CurrentOrder>>,
}

/// The order of a grab as it is now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CurrentOrder {
    pub order: Order,
    /// Whether it has other items or another pin than the grant.
    pub is_changed: bool,
}

impl Granted {
    /// The response to a grab with `replace` whose order existed, and now is `order`.
    pub(crate) fn of_replaced(order: Order, replayed: bool) -> Self {
        let items = order.held_items().map(|item| GrantedItem {
            promotion_id: item.promotion_id.clone(),
            quantity: item.quantity,
            remaining: item.remaining,
        });
        Granted {
            order_id: order.order_id.clone(),
            replayed,
            pay_by: order.pay_by,
            items: items.collect(),
            prices: listed_prices(order.held_items().map(|item| item.price)),
            current: Some(Box::new(CurrentOrder { order, is_changed: false })),
        }
    }
}

/// The response to a grab whose order is on a waiting list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiting {
    pub order_id: OrderId,
    /// Whether this is an idempotent replay of an earlier grab of the same order.
    pub replayed: bool,
    /// The current position, from 1. `None` before a draw.
    pub position: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The grab was granted.
    Granted(Granted),
    Order(Box<Order>),
    Promotion {
        view: Box<PromotionView>,
        /// Whether this command created it.
        created: bool,
    },
    /// The requested promotions, sorted by id.
    Promotions(Vec<PromotionView>),
    /// The command succeeded, or had nothing to do.
    Done,
    /// One page of the orders that hold units of a promotion.
    Holders {
        order_ids: Vec<OrderId>,
        /// The slot at which to continue, or `None` at the end. Slots may differ on another leader.
        next: Option<u32>,
    },
    /// One page of search results.
    FoundOrders {
        /// Complete orders. Held orders are sorted by payment deadline, with a precision of 64 ms.
        orders: Vec<Order>,
        /// The position at which to continue, or `None` at the end.
        next: Option<Position>,
        /// Identifies the replica that produced `next`. That position is valid only there, because
        /// each replica stores its orders at different positions.
        state: u16,
    },
    /// The grab is on a waiting list.
    Waiting(Waiting),
    /// One step of an erasure was done.
    Erased(ErasureStep),
    /// Like [`Answer::Promotions`], if the scan limit has ended the page.
    PromotionsUpTo {
        views: Vec<PromotionView>,
        /// The id after which to continue.
        scanned_to: PromotionId,
    },
    /// Promotions with their statements.
    Planned {
        found: Vec<PlannedPromotion>,
        /// The id after which a list continues, or `None` at its end.
        next: Option<PromotionId>,
    },
    /// The response to a settle.
    Settled(Box<Settlement>),
    /// What it takes to book a paid order.
    Bookable(Bookable),
}

impl Answer {
    /// The order that the command has read, changed or settled.
    pub(crate) fn order(&self) -> Option<&Order> {
        match self {
            Answer::Order(order) => Some(order),
            Answer::Settled(settlement) => Some(&settlement.order),
            _ => None,
        }
    }
}

/// The result of one step of an erasure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErasureStep {
    /// The account was removed from this many orders. Another step must follow. If the count is 0,
    /// the next step may complete the erasure.
    Orders(u32),
    /// The erasure is complete.
    Complete {
        /// Readers redact the account in the log entries up to this index.
        through: u64,
    },
}

/// A command was refused by a business rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejection {
    /// The rule that refused it.
    pub code: Code,
    /// The promotion concerned, if any.
    pub promotion_id: Option<PromotionId>,
    /// The orders that caused the rejection.
    pub basis: Basis,
}

impl Rejection {
    /// A rejection that refers to no order.
    pub fn new(code: Code, promotion_id: Option<PromotionId>) -> Self {
        Rejection { code, promotion_id, basis: Basis::NoOrder }
    }
}

/// What caused a rejection, besides its rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Basis {
    /// No order caused it, or the orders are not reported.
    NoOrder,
    /// The existing order with the same id.
    Order(Box<Order>),
    /// Up to ten of the orders whose units count towards the limit.
    Holders(Vec<OrderId>),
    /// The kind of key that is missing or has reached its limit.
    Key(String),
    /// A grab that reached a rate limit would also have found no units.
    SoldOut,
    /// The channel that is not declared.
    UnknownChannel(Channel),
    /// What the item costs.
    Total(LineTotal),
    /// Another cause, and the order that a command has stated items for.
    WithOrder(Box<Basis>, Box<Order>),
    /// The SKU that the promotion does not have.
    Sku(SkuId),
    /// Up to ten of the promotions that name a purged pool.
    Members(Vec<PromotionId>),
}

/// The business rule that refused a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Code {
    PromotionNotFound,
    NotStarted,
    Ended,
    Stopped,
    Deleted,
    /// The promotion is not sold on this channel.
    ChannelClosed,
    /// The rate limit of the current window is reached.
    RateLimited {
        /// When the next window begins, in milliseconds from now.
        retry_after_ms: u64,
    },
    /// The order id was used with other content.
    OrderMismatch,
    /// The order was cancelled or has expired, or its cancel arrived before its grab.
    OrderReturned,
    /// More units than one order may take.
    OrderLimit,
    /// More units than one pin may take.
    PinLimit,
    /// More units than one ip may take.
    IpLimit,
    /// Fewer units remain than were requested.
    SoldOut {
        remaining: u64,
    },
    OrderNotFound,
    OrderConfirmed,
    /// A promotion of this id exists with other content.
    PromotionExists,
    /// The change removes more units than remain.
    InsufficientRemaining {
        remaining: u64,
    },
    /// More units than a promotion may offer.
    QuantityTooLarge,
    /// The promotion would end before it starts.
    EndBeforeStart,
    /// The start time can no longer be changed.
    AlreadyStarted,
    /// The promotion's version differs from the expected version.
    VersionConflict {
        version: u64,
    },
    /// The shard has reached its capacity for orders.
    ShardFull,
    /// Several orders have this id, which is possible only in legacy data with one log per shard.
    /// The client must name a promotion of the intended order.
    AmbiguousOrder,
    /// The change would keep more units of an item than the order has.
    MoreThanOrdered {
        /// The units that the order has.
        ordered: u32,
    },
    /// The new payment deadline is in the past or too far in the future.
    PayByOutOfBounds,
    /// The pin has reached the limit of orders that expired unpaid.
    UnpaidLimit,
    /// The waiting list has as many orders as it allows.
    WaitingListFull,
    /// The promotion grants nothing before its draw.
    DrawPending,
    /// The order is on a waiting list, so it cannot be paid. The only allowed changes are a lower
    /// quantity and a move to the front.
    OrderWaiting,
    /// More units than one key may take.
    KeyLimit,
    /// The promotion limits a key that the request lacks.
    MissingKey,
    /// A promotion's pools cannot be changed after its first order.
    PoolsFixed,
    /// The named promotion would be a pool and also have pools.
    NestedPool,
    /// The draw lacks a waiting list, or its time is outside the sale. Also used for an attempt to
    /// reschedule a draw that is not pending.
    InvalidDraw,
    /// The order would have too many items, including their pools. A rejection that names a
    /// promotion has another cause: the order's history is full, and cannot record an exchange into
    /// that promotion.
    TooManyItems,
    /// The account cannot be erased, because it has orders that are not closed.
    OpenOrders,
    /// Some node has no memory for more orders.
    MemoryFull,
    /// A change with `keep_price` is not a one-for-one swap of paid units.
    UnevenSwap,
    /// The promotion cannot be discarded, because it has had an order or is a pool of another
    /// promotion. Or it cannot be created, because its id is that of a purged pool with members.
    PromotionInUse,
    /// Too few nodes have disk space for more orders.
    DiskFull,
    /// An item does not cost its stated total.
    PriceChanged,
    /// The order has this revision or a higher one, and does not hold the items.
    StaleRevision,
    /// A confirm names more units than the order holds, or last held.
    NotHeld,
    /// An item names a SKU that its promotion does not have.
    SkuMismatch,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// A business rule rejected it.
    Rejected(Rejection),
    /// The queue is full (backpressure). Nothing was changed.
    Overloaded,
    /// This node cannot decide commands at the moment. Nothing was changed.
    Unavailable,
    /// The command was proposed to Raft. It may or may not have been committed.
    OutcomeUnknown,
}
