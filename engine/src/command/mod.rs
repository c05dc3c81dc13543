//! What a shard can be asked. What it answers is in `answer`, and the parts of a search for orders
//! are in `search`.

mod answer;
mod search;
mod slice;

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::ids::{OrderId, Pin, PromotionId, UnixMs};
use crate::order::{Items, ReturnReason};
use crate::promotion::{Channel, Channels, Limits, Price, PromotionState, Rate, Terms};

pub use answer::{Answer, Basis, Code, Granted, Refusal, Rejection};
pub use search::{OrderFilter, OrderSearch, OrderStage, Position};
pub use slice::{CommandResult, CommandResults, CommandSlice, SharedCommands};

/// One grab: all items or none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grab {
    /// The order; the same id with the same content is the same grab.
    pub order_id: OrderId,
    /// The buyer.
    pub pin: Pin,
    /// The buyer's address.
    pub ip: IpAddr,
    /// Where it comes from.
    pub channel: Channel,
    /// 1 to 32 items, each promotion once (see [`sum_items`]).
    pub items: Items,
    /// What its caller allows, where that is less than the promotions do.
    pub within: CallerLimits,
}

/// Limits that a caller brings along with a grab, as programs do that have kept them themselves.
/// Each counts beside the promotion's own of its kind: they lower it and never raise it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CallerLimits {
    /// Attempts in the promotion's present window.
    pub attempts: Option<u32>,
    /// Units over all live orders of the pin.
    pub per_pin: Option<u32>,
    /// Units over all live orders from the ip.
    pub per_ip: Option<u32>,
}

/// The limit in force of a promotion's own and a caller's.
pub(crate) fn lower_of(own: Option<u32>, callers: Option<u32>) -> Option<u32> {
    own.into_iter().chain(callers).min()
}

/// Sums items that name the same promotion, at the place where it was first named.
///
/// Returns the promotion whose sum exceeds what an order can hold, if one does.
pub fn sum_items(
    items: impl IntoIterator<Item = (PromotionId, u32)>,
) -> Result<Items, PromotionId> {
    let mut summed = Items::new();
    for (promotion_id, quantity) in items {
        match summed
            .iter_mut()
            .find(|item| item.promotion_id == promotion_id)
        {
            None => summed.push(crate::order::Item {
                promotion_id,
                quantity,
            }),
            Some(item) => match item.quantity.checked_add(quantity) {
                Some(sum) if u64::from(sum) <= crate::limits::QUANTITY_MAX => item.quantity = sum,
                _ => return Err(promotion_id),
            },
        }
    }
    Ok(summed)
}

/// A change of a promotion; absent members stay as they are.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PromotionChange {
    /// The version that it rests on: nothing is changed if the promotion has another.
    pub expected_version: Option<u64>,
    /// Units to add; negative takes away, down to −remaining.
    pub add_quantity: Option<i64>,
    /// New title.
    pub title: Option<String>,
    /// New start, while it has not started; `Some(None)` starts it at once.
    pub starts_at: Option<Option<UnixMs>>,
    /// New end; `Some(None)` removes it. A promotion that has ended goes on then.
    pub ends_at: Option<Option<UnixMs>>,
    /// New limits, replacing all of them.
    pub limits: Option<Limits>,
    /// New rate; `Some(None)` falls back to the default.
    pub rate: Option<Option<Rate>>,
    /// New payment timeout in milliseconds, for orders granted from now on.
    pub payment_timeout_ms: Option<u64>,
    /// New channels.
    pub channels: Option<Channels>,
    /// New price; `Some(None)` removes it.
    pub price: Option<Option<Price>>,
}

/// How an order is to be; absent members stay as they are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderChange {
    /// The order.
    pub order_id: OrderId,
    /// One of its promotions, where others may have the same id.
    pub lead: Option<PromotionId>,
    /// The units that remain of some of its items, at most what it has. What is more is given back.
    pub items: Items,
    /// Why, if it keeps nothing.
    pub reason: ReturnReason,
    /// Give units back also when they were paid.
    pub refund: bool,
    /// Whether units that are given back are sold again; otherwise the promotion offers fewer.
    pub restock: bool,
    /// Until when it waits for payment; without effect once it is paid.
    pub pay_by: Option<UnixMs>,
    /// Who has it.
    pub pin: Option<Pin>,
}

/// Everything a shard can be asked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Grab.
    Grab(Grab),
    /// It was paid.
    Confirm {
        /// The order.
        order_id: OrderId,
        /// One of its promotions, where others may have the same id.
        lead: Option<PromotionId>,
    },
    /// Give it back.
    Cancel {
        /// The order.
        order_id: OrderId,
        /// Why.
        reason: ReturnReason,
        /// Also when it was paid.
        refund: bool,
        /// Promotions that the order names: with them, an order not yet seen is cancelled in
        /// advance.
        promotion_ids: Vec<PromotionId>,
        /// One of its promotions, where others may have the same id.
        lead: Option<PromotionId>,
    },
    /// Read an order.
    GetOrder {
        /// The order.
        order_id: OrderId,
        /// One of its promotions, where others may have the same id.
        lead: Option<PromotionId>,
    },
    /// Create a promotion.
    CreatePromotion {
        /// Its id.
        promotion_id: PromotionId,
        /// Units offered.
        quantity: u64,
        /// Its terms.
        terms: Box<Terms>,
    },
    /// Change a promotion.
    ChangePromotion {
        /// Which.
        promotion_id: PromotionId,
        /// How.
        change: Box<PromotionChange>,
    },
    /// Stop a promotion, or resume it.
    StopPromotion {
        /// Which.
        promotion_id: PromotionId,
        /// True to stop, false to resume.
        stopped: bool,
    },
    /// Delete a promotion.
    DeletePromotion {
        /// Which.
        promotion_id: PromotionId,
    },
    /// Read a promotion.
    GetPromotion {
        /// Which.
        promotion_id: PromotionId,
    },
    /// Read promotions in the order of their ids.
    ListPromotions {
        /// Only those in this state.
        state: Option<PromotionState>,
        /// Only ids greater than this one.
        after: Option<PromotionId>,
        /// At most so many.
        limit: usize,
    },
    /// Change an order.
    ChangeOrder(Box<OrderChange>),
    /// End a promotion now.
    EndPromotion {
        /// Which.
        promotion_id: PromotionId,
    },
    /// Look for orders that have units of a promotion, as far as one command should.
    FindHolders {
        /// The promotion.
        promotion_id: PromotionId,
        /// Also orders that were paid.
        paid: bool,
        /// Where to begin: 0, or where the last look ended.
        from: u32,
    },
    /// Look for orders, as far as one command should.
    FindOrders(Box<OrderSearch>),
}

impl Command {
    /// The order that the command is about, if any.
    pub(crate) fn order_id(&self) -> Option<&OrderId> {
        match self {
            Command::Grab(grab) => Some(&grab.order_id),
            Command::Confirm { order_id, .. }
            | Command::Cancel { order_id, .. }
            | Command::GetOrder { order_id, .. } => Some(order_id),
            Command::ChangeOrder(change) => Some(&change.order_id),
            _ => None,
        }
    }

    /// The promotion by which the command identifies its order, if it names one.
    pub(crate) fn lead(&self) -> Option<&PromotionId> {
        match self {
            Command::Confirm { lead, .. }
            | Command::Cancel { lead, .. }
            | Command::GetOrder { lead, .. } => lead.as_ref(),
            Command::ChangeOrder(change) => change.lead.as_ref(),
            _ => None,
        }
    }

    /// Whether it changes nothing.
    pub fn is_read(&self) -> bool {
        matches!(
            self,
            Command::GetOrder { .. }
                | Command::GetPromotion { .. }
                | Command::ListPromotions { .. }
                | Command::FindHolders { .. }
                | Command::FindOrders(_)
        )
    }

    /// Whether it ends or undoes something: with a crowd at the door it is let in all the same, for
    /// what it is about keeps units or buyers waiting.
    pub fn is_urgent(&self) -> bool {
        matches!(
            self,
            Command::Confirm { .. }
                | Command::Cancel { .. }
                | Command::ChangeOrder(_)
                | Command::StopPromotion { .. }
        )
    }

    /// Whether doing it once more, at any later time, is the same as doing it once. Nearly all
    /// bring about what stays so: an order, a promotion that is there or deleted. But a change of a
    /// promotion may add units each time, one that was stopped and resumed would be stopped again,
    /// one that was ended and goes on would end again, and an order that was handed on twice would
    /// go back.
    pub fn may_repeat(&self) -> bool {
        !matches!(
            self,
            Command::ChangePromotion { .. }
                | Command::StopPromotion { .. }
                | Command::EndPromotion { .. }
                | Command::ChangeOrder(_)
        )
    }
}
