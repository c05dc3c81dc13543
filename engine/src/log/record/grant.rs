//! One view of a grant for all readers.
//!
//! The log stores a grant in one of four forms:
//!
//! | record | order |
//! |---|---|
//! | `Granted` | on one shard; with a link, a tentative part of a legacy two-phase commit |
//! | `GrantedTogether` | on several shards |
//! | `Placed` | with pools or keys, or joining a waiting list |
//! | `OrderReplaced` | served from a waiting list, or held again; others are no grants |

use std::borrow::Cow;
use std::net::IpAddr;

use super::{FlowRecord, GrantRecord, OrderReplaced, PlacedOrder};
use crate::ids::{OrderId, Pin, UnixMs};
use crate::model::keys::OrderKey;
use crate::model::order::pool::PoolLink;
use crate::model::order::{CartRole, Checkout, GrantedItems, Item, SubOrderLink, items_of};
use crate::model::promotion::Channel;
use crate::model::waiting_list::{Listing, Ticket};

/// What an accepted grab got on one shard: its units, or a place on a waiting list.
#[derive(Debug, Clone)]
pub struct Grant<'a> {
    pub kind: GrantKind<'a>,
    pub order_id: &'a OrderId,
    pub pin: &'a Pin,
    pub ip: IpAddr,
    pub channel: &'a Channel,
    /// The lines on this shard, including those of pools.
    pub lines: Cow<'a, [Item]>,
    pub at: UnixMs,
    /// The payment timeout, in milliseconds. It is 0 for a waiting order.
    pub pay_within_ms: u32,
    /// The link to the other sub-orders of a multi-shard order.
    pub cart: Option<&'a SubOrderLink>,
    /// On the first shard, the pools of the order's items.
    pub pools: &'a [PoolLink],
    /// The keys of the lines on this shard.
    pub keys: &'a [OrderKey],
    /// Set if the order was created with `replace`.
    pub checkout: Option<Checkout>,
}

/// When the order gets its units.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GrantKind<'a> {
    /// At once.
    Immediate,
    /// They are reserved, and a `Sealed` record commits the order. Only legacy orders are stored
    /// like this, but [flows](FlowRecord::into_flows) show a plain cart in the same way.
    Tentative,
    /// Later: the order joins a waiting list, and takes no units yet.
    Waiting(Ticket),
    /// Now, after it has waited on a list.
    Served(&'a OrderReplaced),
    /// Now, after it had expired or was emptied. The lines that it no longer holds have no units.
    Again,
}

impl FlowRecord {
    /// The grant in this record, whatever its stored form.
    pub fn grant(&self) -> Option<Grant<'_>> {
        match self {
            FlowRecord::Granted(granted) if granted.cart.is_some() => {
                Some(Grant::stored(granted, GrantKind::Tentative))
            }
            FlowRecord::Granted(granted) | FlowRecord::GrantedTogether(granted) => {
                Some(Grant::stored(granted, GrantKind::Immediate))
            }
            FlowRecord::Placed(placed) => Some(Grant::placed(placed)),
            FlowRecord::OrderReplaced(replaced) => Grant::replaced(replaced),
            FlowRecord::PromotionCreated { .. }
            | FlowRecord::PromotionChanged(_)
            | FlowRecord::PromotionClosed { .. }
            | FlowRecord::Sealed { .. }
            | FlowRecord::Confirmed { .. }
            | FlowRecord::Returned { .. }
            | FlowRecord::Undone { .. }
            | FlowRecord::Told { .. }
            | FlowRecord::Forgotten { .. }
            | FlowRecord::Checkpoint { .. }
            | FlowRecord::OrderChanged(_)
            | FlowRecord::PromotionReopened { .. }
            | FlowRecord::PromotionForgotten { .. }
            | FlowRecord::OrdersErased(_)
            | FlowRecord::PinErased(_)
            | FlowRecord::PromotionCalledOff(_)
            | FlowRecord::Posted(_)
            | FlowRecord::PromotionPlanned(_)
            | FlowRecord::RevenueCounted(_) => None,
        }
    }

    /// The stored grant, if it creates a sub-order. Unlike [`FlowRecord::grant`], this builds
    /// nothing, so the path of a grab uses it.
    #[inline]
    pub(crate) fn new_sub_order(&self) -> Option<&GrantRecord> {
        match self {
            FlowRecord::Granted(granted) | FlowRecord::GrantedTogether(granted) => Some(granted),
            FlowRecord::Placed(placed) => Some(&placed.grant),
            _ => None,
        }
    }

    /// The link of this record's sub-order, if the record has one of the forms of a grant.
    pub(super) fn cart_mut(&mut self) -> Option<&mut SubOrderLink> {
        let cart = match self {
            FlowRecord::Granted(granted) | FlowRecord::GrantedTogether(granted) => {
                &mut granted.cart
            }
            FlowRecord::Placed(placed) => &mut placed.grant.cart,
            FlowRecord::OrderReplaced(replaced) => &mut replaced.after.cart,
            _ => return None,
        };
        cart.as_deref_mut()
    }
}

impl<'a> Grant<'a> {
    fn stored(granted: &'a GrantRecord, kind: GrantKind<'a>) -> Self {
        Grant {
            kind,
            order_id: &granted.order_id,
            pin: &granted.pin,
            ip: granted.ip,
            channel: &granted.channel,
            lines: Cow::Borrowed(&granted.items),
            at: granted.at,
            pay_within_ms: granted.pay_within_ms,
            cart: granted.cart.as_deref(),
            pools: &[],
            keys: &[],
            checkout: granted.checkout(),
        }
    }

    fn placed(placed: &'a PlacedOrder) -> Self {
        let kind = placed.ticket.map_or(GrantKind::Immediate, GrantKind::Waiting);
        Grant { pools: &placed.pools, keys: &placed.keys, ..Grant::stored(&placed.grant, kind) }
    }

    fn replaced(replaced: &'a OrderReplaced) -> Option<Self> {
        if !replaced.is_grant() {
            return None;
        }

        let order = &replaced.after;
        let buyer = order.buyer.as_ref()?;
        Some(Grant {
            kind: if replaced.holds_again() {
                GrantKind::Again
            } else {
                GrantKind::Served(replaced)
            },
            order_id: &order.order_id,
            pin: &buyer.pin,
            ip: buyer.ip,
            channel: &buyer.channel,
            lines: Cow::Owned(items_of(&order.items).into_vec()),
            at: replaced.at,
            pay_within_ms: u32::try_from(order.pay_by.ms_since(replaced.at)).unwrap_or(u32::MAX),
            cart: order.cart.as_deref(),
            pools: &order.extras().pools,
            keys: &order.extras().keys,
            checkout: order.extras().checkout,
        })
    }

    /// The payment deadline.
    pub fn pay_by(&self) -> UnixMs {
        self.at.plus_ms(u64::from(self.pay_within_ms))
    }

    /// Whether this is the shard of the order's first item.
    pub fn is_on_first_shard(&self) -> bool {
        self.cart.is_none_or(SubOrderLink::is_first)
    }

    /// The lines of all shards, if this is the first shard of a multi-shard order.
    pub fn cart_lines(&self) -> Option<&'a GrantedItems> {
        match &self.cart?.role {
            CartRole::First { items } => Some(items),
            CartRole::Other { .. } => None,
        }
    }

    /// The order's part in a waiting list, if it joins one or was served from one.
    pub fn listing(&self) -> Option<Listing> {
        match self.kind {
            GrantKind::Immediate | GrantKind::Tentative | GrantKind::Again => None,
            GrantKind::Waiting(ticket) => Some(Listing::joined_with(ticket)),
            GrantKind::Served(replaced) => replaced.after.extras().listing,
        }
    }
}
