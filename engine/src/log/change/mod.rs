//! Change events: one event for each decision in a log entry, even if it spans several shards.
//!
//! An entry stores each shard's records separately. `decisions` joins the records of each decision
//! and puts the decisions in one order. `order_event` describes a decision about an order. `cut`
//! shortens an entry for a restore.
//!
//! Invariant: the events of an entry and their order depend on the entry's bytes alone, and are the
//! same in every version. Cursors of the change feed refer to events by position.

mod cut;
mod decisions;
mod erasure_event;
mod order_event;
mod whole_order_event;

pub use cut::{change_set_until, request_starts};
pub use erasure_event::ErasureEvent;
pub use order_event::{EventItem, OrderEvent, OrderEventKind};

use self::decisions::{StoredRecord, decisions_in};
use crate::codec::DecodeError;
use crate::ids::{OrderId, PromotionId, UnixMs};
pub use crate::log::details::Release;
use crate::log::record::{CallOff, FlowRecord, PromotionChanged};
use crate::model::money::{Amount, offset_refunds};
use crate::model::promotion::{CloseReason, Promotion};

/// One decision, as readers of the change feed see it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "nearly all events concern orders")]
pub enum ChangeEvent {
    /// An order joined a waiting list, or was granted, paid, changed or returned.
    Order(OrderEvent),
    PromotionCreated(Box<Promotion>),
    /// A promotion was changed, stopped, resumed or reopened.
    PromotionChanged(Box<PromotionChanged>),
    PromotionClosed {
        promotion_id: PromotionId,
        /// Whether it ended or was deleted.
        reason: CloseReason,
        at: UnixMs,
    },
    PromotionCalledOff(CallOff),
    /// A buyer's account was removed from some orders.
    BuyerErased(Box<ErasureEvent>),
}

impl ChangeEvent {
    /// The names of all types of event.
    pub const TYPE_NAMES: [&str; 10] = [
        "order.granted",
        "order.confirmed",
        "order.returned",
        "order.changed",
        "promotion.created",
        "promotion.changed",
        "promotion.closed",
        "order.waiting",
        "buyer.erased",
        "promotion.called_off",
    ];

    /// The event's type in the API.
    pub fn type_name(&self) -> &'static str {
        match self {
            ChangeEvent::Order(order) => match order.kind {
                OrderEventKind::Granted { .. } => "order.granted",
                OrderEventKind::Waiting { .. } => "order.waiting",
                OrderEventKind::Confirmed => "order.confirmed",
                OrderEventKind::Returned { .. } => "order.returned",
                OrderEventKind::Changed { .. } | OrderEventKind::WaitingChanged { .. } => {
                    "order.changed"
                }
            },
            ChangeEvent::PromotionCreated(_) => "promotion.created",
            ChangeEvent::PromotionChanged(_) => "promotion.changed",
            ChangeEvent::PromotionCalledOff(call_off) if !call_off.ends => "promotion.called_off",
            ChangeEvent::PromotionClosed { .. } | ChangeEvent::PromotionCalledOff(_) => {
                "promotion.closed"
            }
            ChangeEvent::BuyerErased(_) => "buyer.erased",
        }
    }

    /// When it was decided. For a payment that a recovery has booked, when it was paid.
    pub fn at(&self) -> UnixMs {
        match self {
            ChangeEvent::Order(order) => order.at,
            ChangeEvent::PromotionCreated(promotion) => promotion.created_at,
            ChangeEvent::PromotionChanged(changed) => changed.at,
            ChangeEvent::PromotionClosed { at, .. } => *at,
            ChangeEvent::PromotionCalledOff(call_off) => call_off.at,
            ChangeEvent::BuyerErased(erased) => erased.at,
        }
    }

    /// Whether the event concerns this promotion. An order event concerns its items and its pools.
    pub fn concerns_promotion(&self, id: &PromotionId) -> bool {
        match self {
            ChangeEvent::Order(order) => {
                order.items.iter().chain(&order.pools).any(|line| line.promotion_id == *id)
            }
            ChangeEvent::PromotionCreated(promotion) => promotion.id == *id,
            ChangeEvent::PromotionChanged(changed) => changed.promotion_id == *id,
            ChangeEvent::PromotionClosed { promotion_id, .. } => promotion_id == id,
            ChangeEvent::PromotionCalledOff(call_off) => call_off.promotion_id == *id,
            ChangeEvent::BuyerErased(erased) => erased.promotion_ids.contains(id),
        }
    }

    pub fn concerns_order(&self, id: &OrderId) -> bool {
        match self {
            ChangeEvent::Order(order) => order.order_id == *id,
            ChangeEvent::BuyerErased(erased) => erased.ids.order_ids.contains(id),
            _ => false,
        }
    }

    /// The event of one decision. `None` for internal records, such as purges and checkpoints.
    fn of(decision: &[&StoredRecord]) -> Option<Self> {
        Some(match &decision.first()?.record {
            FlowRecord::PromotionCreated { promotion } => Self::PromotionCreated(promotion.clone()),
            FlowRecord::PromotionChanged(changed)
            | FlowRecord::PromotionReopened { changed, .. } => {
                Self::PromotionChanged(changed.clone())
            }
            FlowRecord::PromotionClosed { promotion_id, reason, at, .. } => Self::PromotionClosed {
                promotion_id: promotion_id.clone(),
                reason: *reason,
                at: *at,
            },
            FlowRecord::PromotionCalledOff(call_off) => Self::PromotionCalledOff(call_off.clone()),
            FlowRecord::OrdersErased(erased) => {
                Self::BuyerErased(Box::new(ErasureEvent::of(decision, erased.at)))
            }
            _ => Self::Order(OrderEvent {
                amounts: amounts_of(decision),
                ..OrderEvent::of(decision)?
            }),
        })
    }
}

/// What a decision pays and refunds, on all its shards. Before
/// [`MOVED_REVENUE`](crate::protocol::MOVED_REVENUE), an exchange is posted as a refund and a
/// payment. It is shown like any other exchange.
fn amounts_of(decision: &[&StoredRecord]) -> Vec<Amount> {
    let mut amounts: Vec<Amount> = decision
        .iter()
        .filter_map(|stored| stored.posting.as_ref())
        .flat_map(|posting| &posting.amounts)
        .cloned()
        .collect();
    offset_refunds(&mut amounts);
    amounts
}

/// The events of an encoded change set, in order.
pub fn events_in(change_set: &[u8]) -> Result<Vec<ChangeEvent>, DecodeError> {
    Ok(attributed_events_in(change_set)?.into_iter().map(|(event, _)| event).collect())
}

/// Who requested a change, and why. Only audited commands leave this in the log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Attribution {
    /// The name of the token.
    pub by: Option<Box<str>>,
    /// Whether the change repeats one that the cluster has lost.
    pub is_recovered: bool,
}

pub type AttributedEvent = (ChangeEvent, Attribution);

/// Like [`events_in`], with the attribution of each event.
pub fn attributed_events_in(change_set: &[u8]) -> Result<Vec<AttributedEvent>, DecodeError> {
    let mut events = Vec::new();
    decisions_in(change_set, |decision| {
        if let Some(event) = ChangeEvent::of(decision) {
            events.push((event, decision[0].attribution.clone()));
        }
    })?;
    Ok(events)
}
