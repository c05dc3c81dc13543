//! Records: the accepted changes of a shard, which clients read as flows. The meaning of a record
//! never changes, and each holds enough data to be reverted exactly.

mod byte_reader;
mod encoding;
mod flows;
mod grant;
mod properties;
mod purchase;
mod short;

use std::net::IpAddr;
use std::num::NonZeroU64;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub(crate) use self::byte_reader::ByteReader;
pub use self::flows::with_postings;
pub use self::grant::{Grant, GrantKind};
pub(crate) use self::purchase::{PurchaseRecord, PurchaseStep};
pub(crate) use self::short::{LastValue, PurchaseReader, ShortWriter};
use crate::ids::{OrderId, Pin, PromotionId, TryId, UnixMs};
use crate::log::erasure::{OrdersErased, PinErased};
use crate::model::keys::OrderKey;
use crate::model::money::{Posting, RevenueCounted};
use crate::model::order::legacy::Told;
use crate::model::order::pool::PoolLink;
use crate::model::order::{
    Checkout, GrantedItems, Items, OrderExtras, OrderState, ReturnReason, SubOrder, SubOrderLink,
};
use crate::model::plan::StatementChanged;
use crate::model::promotion::{Channel, CloseReason, Promotion, Terms};
use crate::model::waiting_list::{Listing, Ticket};

/// One accepted change: a flow, in its stored form.
///
/// The order of the variants and of their fields is the stored format (see [`crate::codec`]):
/// append, never reorder. Four variants can hold a grant. Read it with [`FlowRecord::grant`].
///
/// A sale writes every record except the four that are marked **Legacy**: `Sealed`, `Undone`,
/// `Told` and `RevenueCounted`. Those are read from old logs, and written only to finish the orders
/// and the revenue that an old release has left.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FlowRecord {
    PromotionCreated {
        /// The promotion as created.
        promotion: Box<Promotion>,
    },
    /// A promotion's terms, quantity or stopped flag changed.
    PromotionChanged(Box<PromotionChanged>),
    /// A promotion ended or was permanently deleted.
    PromotionClosed {
        promotion_id: PromotionId,
        /// Whether it ended or was deleted.
        reason: CloseReason,
        /// The previous closure, if any. An ended promotion can still be deleted.
        before: Option<(CloseReason, UnixMs)>,
        at: UnixMs,
    },
    /// Units were granted on one shard. If its `cart` field is set, this is a tentative grant of
    /// the legacy two-phase commit.
    Granted(GrantRecord),
    /// **Legacy** two-phase commit: a shard committed its tentative sub-order.
    Sealed {
        order_id: OrderId,
        /// Its items on this shard.
        lines: Items,
        /// The new payment deadline.
        pay_by: UnixMs,
        /// The previous payment deadline.
        pay_by_before: UnixMs,
        /// On the first shard, all items with their remaining stock. Empty on other shards.
        items: GrantedItems,
        at: UnixMs,
    },
    Confirmed {
        order_id: OrderId,
        /// Its items on this shard.
        lines: Items,
        /// The previous state: held, or tentative for a legacy sub-order outside the first shard.
        from: OrderState,
        at: UnixMs,
    },
    #[serde(with = "encoding::returned")]
    Returned {
        order_id: OrderId,
        /// Its items on this shard.
        lines: Items,
        reason: ReturnReason,
        /// The items on this shard whose units a cancel takes off sale. The records that lower the
        /// promotions' quantities follow.
        missing: Vec<PromotionId>,
        from: ReturnedFrom,
        at: UnixMs,
    },
    /// **Legacy** two-phase commit: an attempt was aborted. Its units were released and its order
    /// id was freed. Its nonce was kept for a while.
    Undone {
        /// The attempt.
        try_id: TryId,
        /// The tentative order, if the attempt had reached this shard.
        order: Option<Box<SubOrder>>,
        at: UnixMs,
    },
    /// **Legacy** two-phase commit: all other shards have acknowledged the order's current state.
    Told {
        order_id: OrderId,
        /// The outcome that the other shards had acknowledged before.
        before: Told,
        /// The outcome that the other shards have acknowledged now.
        after: Told,
        at: UnixMs,
    },
    /// Closed orders past their retention, and nonces of aborted attempts, were purged.
    Forgotten {
        /// The orders as they were.
        orders: Vec<SubOrder>,
        /// The nonces, each with the time its attempt was aborted.
        tries: Vec<(TryId, UnixMs)>,
        at: UnixMs,
    },
    /// The digest of the state before this record. Every replica compares it with its own.
    Checkpoint { digest: u64, at: UnixMs },
    /// Units were granted to a multi-shard order. Each of its shards has such a record in the same
    /// log entry.
    GrantedTogether(GrantRecord),
    /// A held or paid order was changed.
    OrderChanged(Box<OrderChanged>),
    /// An ended promotion was reopened.
    PromotionReopened {
        /// The changes to the promotion, including its end time.
        changed: Box<PromotionChanged>,
        /// When it was closed.
        ended_at: UnixMs,
    },
    /// A closed promotion without orders was purged, after its retention or by a discard. Its id is
    /// free again.
    PromotionForgotten {
        /// The promotion as it was.
        promotion: Box<Promotion>,
        at: UnixMs,
    },
    /// An order with pools or keys was granted, or an order joined a waiting list. Each of its
    /// shards has such a record in the same log entry.
    Placed(Box<PlacedOrder>),
    /// A waiting order was served or changed, or an order was exchanged, restated or held again.
    /// Each of its shards has such a record in the same log entry.
    OrderReplaced(Box<OrderReplaced>),
    /// A buyer's account was removed from some orders.
    OrdersErased(Box<OrdersErased>),
    /// The erasure of an account is complete, and its older flows are redacted from now on.
    PinErased(Box<PinErased>),
    /// A promotion was called off. The releases of its orders follow in later log entries.
    PromotionCalledOff(CallOff),
    /// The payments and refunds of the previous record. Consumers see them in that record's flow.
    Posted(Posting),
    /// **Legacy:** sets the revenue of a promotion that is older than the cluster's postings.
    RevenueCounted(Box<RevenueCounted>),
    /// A plan's statement changed. It follows the records of the command that ran with it, if any.
    PromotionPlanned(Box<StatementChanged>),
}

/// The start of a call-off, or its continuation by a repeated request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "encoding::EncodedCallOff", into = "encoding::EncodedCallOff")]
pub struct CallOff {
    pub promotion_id: PromotionId,
    /// Whether paid orders are released too.
    pub refund: bool,
    /// Whether this record ends the promotion. If false, the promotion was already closed.
    pub ends: bool,
    /// Set if the record sets [`Promotion::called_off_at`]. A continuation does not, and neither
    /// does a call-off before the end time that 0.10.0 or an earlier release has recorded.
    pub cutoff: Option<Cutoff>,
    pub at: UnixMs,
}

/// Marks a call-off that refuses the late payments of all orders granted so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cutoff {
    /// The earlier value of [`Promotion::called_off_at`].
    pub previous: Option<UnixMs>,
}

/// A new sub-order that a [`GrantRecord`] alone cannot describe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacedOrder {
    /// The buyer and the lines on this shard, including those of pools.
    pub grant: GrantRecord,
    /// Set if the order joins a waiting list. It then takes no units.
    pub ticket: Option<Ticket>,
    /// On the first shard, the pools of the order's items.
    pub pools: Vec<PoolLink>,
    /// The keys of the lines on this shard.
    pub keys: Vec<OrderKey>,
}

impl PlacedOrder {
    /// The state in which the order starts.
    pub fn state(&self) -> OrderState {
        let waiting = |ticket| OrderState::Waiting { ticket };
        self.ticket.map_or(OrderState::Held, waiting)
    }

    pub fn extras(&self) -> OrderExtras {
        OrderExtras {
            listing: self.ticket.map(Listing::joined_with),
            pools: self.pools.clone(),
            keys: self.keys.clone(),
            ..OrderExtras::default()
        }
    }
}

/// A sub-order before and after a decision. If it holds more units afterwards, the difference is
/// granted. If it holds fewer, the difference is returned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderReplaced {
    /// The old sub-order. `None` if the order gets its first line on this shard, from an exchange
    /// or because a recovery books it.
    pub before: Option<SubOrder>,
    /// The new sub-order. It keeps every line of `before`.
    pub after: SubOrder,
    /// How many sub-orders the order has afterwards.
    pub sub_orders: u8,
    pub at: UnixMs,
}

impl OrderReplaced {
    /// Whether a waiting order was served, or a returned order is held again.
    pub fn is_grant(&self) -> bool {
        let was_waiting = self.before.as_ref().is_some_and(|before| before.state.is_waiting());
        (was_waiting && !self.changes_waiting_order()) || self.holds_again()
    }

    /// Whether an order that had expired, was emptied or was lost is held again.
    pub fn holds_again(&self) -> bool {
        let after = &self.after;
        let extras = after.extras();

        after.state == OrderState::Held
            && extras.checkout.is_some()
            && match &self.before {
                Some(before) => !before.state.live(),
                // If an exchange adds the sub-order instead, all its units are additions.
                None => {
                    extras.additions.is_empty() && after.items.iter().any(|item| item.quantity > 0)
                }
            }
    }

    /// Whether a waiting order shrank or was moved, and still waits.
    pub fn changes_waiting_order(&self) -> bool {
        self.after.state.is_waiting()
    }

    /// Whether a waiting order was moved to the front of its list.
    pub fn moves_to_front(&self) -> bool {
        self.changes_waiting_order()
            && self.before.as_ref().is_some_and(|before| before.state != self.after.state)
    }

    /// Whether a key of a held order gets another value.
    pub fn changes_keys(&self) -> bool {
        let before = self.before.as_ref().filter(|before| before.state.holds_units());
        let known = before.map_or(&[][..], |before| &before.extras().keys);
        let is_changed = |key: &OrderKey| {
            known.iter().any(|old| old.is_of(&key.promotion_id, &key.name) && old.hash != key.hash)
        };

        self.after.extras().keys.iter().any(is_changed)
    }

    /// The keys that readers see: all keys of a served order, or those that are added or changed.
    /// Other keys are hidden because they may belong to a former owner. This record may not name
    /// that owner, so an erasure could not redact those keys.
    pub fn new_keys(&self) -> impl Iterator<Item = &OrderKey> {
        let known: &[OrderKey] = match &self.before {
            Some(before) if !self.is_grant() => &before.extras().keys,
            _ => &[],
        };
        self.after.extras().keys.iter().filter(move |key| !known.contains(key))
    }

    /// For each line, its promotion and the units that the sub-order holds before and after.
    pub fn units(&self) -> impl Iterator<Item = (&PromotionId, u32, u32)> {
        let held = |order: &SubOrder, id: &PromotionId| {
            if !order.state.holds_units() {
                return 0;
            }
            let item = order.items.iter().find(|item| item.promotion_id == *id);
            item.map_or(0, |item| item.quantity)
        };

        self.after.items.iter().map(move |item| {
            let id = &item.promotion_id;
            let before = self.before.as_ref().map_or(0, |before| held(before, id));
            (id, before, held(&self.after, id))
        })
    }
}

/// A change of a held or paid order. Each of the order's shards has such a record in the same log
/// entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderChanged {
    pub order_id: OrderId,
    /// The returned units of each item on this shard, or 0 for an unchanged item.
    pub lines: Items,
    /// On the first shard of a multi-shard order, the returned units of all shards. Otherwise
    /// empty.
    pub order_lines: Items,
    /// Whether it is held or paid.
    pub state: OrderState,
    /// The old and the new payment deadline, if it changed.
    pub pay_by: Option<(UnixMs, UnixMs)>,
    /// The old and the new owner, if it changed.
    pub pin: Option<(Pin, Pin)>,
    pub at: UnixMs,
}

/// The terms, quantity and stopped flag of a promotion, before and after a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromotionChanged {
    pub promotion_id: PromotionId,
    /// Terms before; absent when they did not change.
    pub terms_before: Option<Arc<Terms>>,
    /// Terms after; present with `terms_before`.
    pub terms_after: Option<Arc<Terms>>,
    /// Units added; negative when taken away.
    pub add_quantity: i64,
    pub stopped_before: bool,
    pub stopped_after: bool,
    pub at: UnixMs,
}

/// Units granted on this shard. Its stored form is in `encoding`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrantRecord {
    pub order_id: OrderId,
    pub pin: Pin,
    pub ip: IpAddr,
    pub channel: Channel,
    /// The items on this shard.
    pub items: Items,
    pub at: UnixMs,
    /// The payment timeout, in milliseconds.
    pub pay_within_ms: u32,
    /// The link to the other sub-orders of a multi-shard order. If it is set in a
    /// [`FlowRecord::Granted`], the grant is tentative (legacy two-phase commit).
    pub cart: Option<Box<SubOrderLink>>,
    /// The revision of a grab with `replace`.
    pub revision: Option<NonZeroU64>,
}

impl GrantRecord {
    pub(crate) fn checkout(&self) -> Option<Checkout> {
        self.revision.map(Checkout::granted)
    }
}

/// The state of an order before it was returned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReturnedFrom {
    Held,
    /// Paid: this is a refund.
    Confirmed {
        at: UnixMs,
    },
    Tentative,
    /// The order did not exist: the cancel arrived before the grab and leaves a tombstone.
    Unknown {
        /// One of the promotions that the cancel named. It is on this shard.
        promotion_id: PromotionId,
    },
    /// On a waiting list. The order held no units, so the record's lines release none.
    Waiting {
        ticket: Ticket,
    },
}
