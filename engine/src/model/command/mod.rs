//! The commands of the engine. Their responses are in `answer`, and the parameters of an order
//! search are in `search`.

mod answer;
mod audited;
mod chunk;
mod search;
mod size;

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::codec::Since;
use crate::ids::{OrderId, Pin, PromotionId, UnixMs};
use crate::keys::RequestKey;
use crate::order::{Items, ReturnReason};
use crate::promotion::{CallerRate, Channel, Channels, Limits, Price, PromotionState, Rate, Terms};
use crate::protocol;
use crate::waiting_list::WaitingList;

pub use answer::{Answer, Basis, Code, ErasureStep, Granted, Refusal, Rejection, Waiting};
pub use audited::AuditedCommand;
pub use chunk::{CommandChunk, CommandResult, CommandResults, SharedCommands};
pub use search::{OrderFilter, OrderSearch, OrderStage, Position};
pub(crate) use size::ChangeSetSize;

/// A request to reserve stock. Either all items are granted or none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grab {
    /// The idempotency key: a grab with the same id and content is a retry.
    pub order_id: OrderId,
    pub pin: Pin,
    pub ip: IpAddr,
    pub channel: Channel,
    /// 1 to 32 items, each promotion once (see [`sum_items`]).
    pub items: Items,
    /// Stricter limits that the caller sets for this grab.
    pub caller_limits: CallerLimits,
    /// Set only if the grab uses one of these options.
    pub options: Since<14, Box<GrabOptions>>,
    /// Set only if one of the flags is.
    pub flags: Since<16, GrabFlags>,
}

/// The options of a [`Grab`] that need [`protocol::ORDER_OPTIONS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GrabFlags {
    /// Whether the grab's only item may join a held order with the same id and buyer.
    pub is_cart_item: bool,
    /// Whether the channel is not declared. Such a grab succeeds only as a retry.
    pub has_unknown_channel: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GrabOptions {
    /// Whether to join the waiting list if no units are free. The grab must have exactly one item.
    pub wait: bool,
    /// The buyer's keys, each name once.
    pub keys: Vec<RequestKey>,
}

impl Grab {
    /// The flags, which are all off unless the grab sets them.
    pub fn flags(&self) -> GrabFlags {
        self.flags.0.unwrap_or_default()
    }

    /// Whether the buyer wants to join a waiting list.
    pub fn waits(&self) -> bool {
        let options = self.options.0.as_deref();
        options.is_some_and(|options| options.wait && self.items.len() == 1)
    }

    pub fn keys(&self) -> &[RequestKey] {
        let options = self.options.0.as_deref();
        options.map_or(&[], |options| &options.keys)
    }
}

/// Limits that are sent with a grab, by clients that manage their own limits. The promotion's
/// limits still apply, so a caller can lower a limit but never raise it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CallerLimits {
    /// Attempts in the promotion's current rate window.
    pub attempts: Option<u32>,
    /// Units over all live orders of the pin.
    pub per_pin: Option<u32>,
    /// Units over all live orders from the ip.
    pub per_ip: Option<u32>,
}

/// The effective limit: the lower of the promotion's and the caller's.
pub(crate) fn lower_of(own: Option<u32>, caller_limit: Option<u32>) -> Option<u32> {
    own.into_iter().chain(caller_limit).min()
}

/// Merges items that name the same promotion, at the position of the first one.
///
/// Fails with the promotion whose sum exceeds the maximum quantity.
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

/// A change of a promotion. Fields that are `None` stay unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PromotionChange {
    /// For compare-and-set: nothing is changed if the promotion has another version.
    pub expected_version: Option<u64>,
    /// Units to add. A negative number removes units, at most all that remain.
    pub add_quantity: Option<i64>,
    pub title: Option<String>,
    /// New start, allowed before the sale starts or before its first order. `Some(None)` starts the
    /// sale at once.
    pub starts_at: Option<Option<UnixMs>>,
    /// New end; `Some(None)` removes it. Removing the end or moving it into the future reopens an
    /// ended promotion.
    pub ends_at: Option<Option<UnixMs>>,
    /// New limits, replacing all of them.
    pub limits: Option<Limits>,
    /// New rate; `Some(None)` falls back to the default.
    pub rate: Option<Option<Rate>>,
    /// New payment timeout in milliseconds, for orders granted from now on.
    pub payment_timeout_ms: Option<u64>,
    pub channels: Option<Channels>,
    /// New price; `Some(None)` removes it.
    pub price: Option<Option<Price>>,
    /// Set only if one of these terms changes.
    pub extras: Since<14, ExtraTermsChange>,
    /// Set only if one of these terms changes.
    pub revision: Since<15, Revision>,
}

/// A change of the terms that need [`protocol::REVISIONS`]. Fields that are `None` stay unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Revision {
    /// New imported quantity. The difference from the previous imported quantity is added to the
    /// stock. So other stock changes are kept, and a retry adds nothing.
    pub quantity: Option<u64>,
    pub sku_ids: Option<Vec<String>>,
    pub kind: Option<u32>,
    /// Set if `quantity` is the shop's current stock. A lower quantity then only caps the remaining
    /// units, because the shop has already subtracted the units that were sold here.
    pub caps_remaining: Since<16, ()>,
}

impl Revision {
    fn min_protocol_version(&self) -> u16 {
        match self.caps_remaining.0 {
            Some(()) => protocol::CURRENT_STOCK,
            None => protocol::REVISIONS,
        }
    }
}

/// A change of the terms that need [`protocol::FAIR_SALES`]. Fields that are `None` stay unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ExtraTermsChange {
    /// New waiting list. `Some(None)` removes the list and cancels its waiting orders.
    pub waiting_list: Option<Option<WaitingList>>,
    /// New time of the draw. Only a pending draw can be rescheduled.
    pub draw_at: Option<UnixMs>,
    /// New pools. They can be set only before the promotion's first order.
    pub pools: Option<Vec<PromotionId>>,
    /// New rate limit for each caller. `Some(None)` removes it.
    pub caller_rate: Option<Option<CallerRate>>,
}

impl PromotionChange {
    /// The protocol version that a cluster must use before this change may be sent.
    fn min_protocol_version(&self) -> u16 {
        let extras = self.extras.0.as_ref();
        let list = extras.and_then(|extras| extras.waiting_list?);
        let needed = [
            self.limits.as_ref().map(Limits::min_protocol_version),
            self.channels.as_ref().map(Channels::min_protocol_version),
            extras.map(|_| protocol::FAIR_SALES),
            list.as_ref().map(WaitingList::min_protocol_version),
            self.revision.0.as_ref().map(Revision::min_protocol_version),
        ];
        needed
            .into_iter()
            .flatten()
            .fold(protocol::OLDEST, u16::max)
    }
}

/// The desired state of an order. Fields that are `None` stay unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderChange {
    pub order_id: OrderId,
    /// One of the order's promotions, to tell apart orders with the same id.
    pub promotion_hint: Option<PromotionId>,
    /// How many units to keep of each listed item, at most its quantity. The rest is returned.
    pub items: Items,
    /// The return reason, used if the order keeps no units.
    pub reason: ReturnReason,
    /// Whether units may be returned even if the order is paid.
    pub refund: bool,
    /// Whether returned units go back on sale. If not, the promotion's quantity is reduced.
    pub restock: bool,
    /// The new payment deadline. It is ignored once the order is paid.
    pub pay_by: Option<UnixMs>,
    /// The new owner.
    pub pin: Option<Pin>,
    /// Set only if the order may get more units.
    pub exchange: Since<14, Exchange>,
    /// Set only if the change uses one of these options.
    pub options: Since<15, ChangeOptions>,
}

/// The options of an [`OrderChange`] that need [`protocol::LIST_OPTIONS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ChangeOptions {
    /// Whether the exchange swaps paid units one for one, at the prices that were paid.
    pub keep_price: bool,
    /// Whether to move the order to the front of its waiting list, if it still waits.
    pub to_front: bool,
}

impl OrderChange {
    /// A change of this order that changes nothing.
    pub(crate) fn of(order_id: &OrderId) -> Self {
        OrderChange {
            order_id: order_id.clone(),
            promotion_hint: None,
            items: Items::new(),
            reason: ReturnReason::User,
            refund: false,
            restock: true,
            pay_by: None,
            pin: None,
            exchange: Since(None),
            options: Since(None),
        }
    }

    /// The options, which are all off unless the change sets them.
    pub fn options(&self) -> ChangeOptions {
        self.options.0.unwrap_or_default()
    }

    /// The protocol version that a cluster must use before this change may be sent.
    pub fn min_protocol_version(&self) -> u16 {
        match (&self.options.0, &self.exchange.0) {
            (Some(_), _) => protocol::LIST_OPTIONS,
            (None, Some(_)) => protocol::FAIR_SALES,
            (None, None) => protocol::OLDEST,
        }
    }
}

/// The part of an [`OrderChange`] that may add units.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Exchange {
    /// Target quantities. They may exceed the current ones, or name new promotions. These
    /// promotions must not also be in [`OrderChange::items`].
    pub take: Items,
    /// The buyer's keys. A key is added to an order line only if the line's promotion limits that
    /// kind of key, and the line has no such key yet.
    pub keys: Vec<RequestKey>,
}

/// The variants of a cancel that need [`protocol::ORDER_OPTIONS`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CancelScope {
    /// The units of these items are taken off sale, or all units if the list is empty.
    Missing(Vec<PromotionId>),
    /// Only the item of the one named promotion is released. See [`GrabFlags::is_cart_item`].
    CartItem,
}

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
        scope: Since<16, CancelScope>,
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
    /// Another command, whose change is recorded in the audit trail. Since protocol 14.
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
}

impl Command {
    /// The order that the command is about, if any.
    pub fn order_id(&self) -> Option<&OrderId> {
        match self.inner() {
            Command::Grab(grab) => Some(&grab.order_id),
            Command::Confirm { order_id, .. }
            | Command::Cancel { order_id, .. }
            | Command::GetOrder { order_id, .. } => Some(order_id),
            Command::ChangeOrder(change) => Some(&change.order_id),
            _ => None,
        }
    }

    /// The promotion that the command names to identify its order, if any.
    pub(crate) fn promotion_hint(&self) -> Option<&PromotionId> {
        match self.inner() {
            Command::Confirm { promotion_hint, .. }
            | Command::Cancel { promotion_hint, .. }
            | Command::GetOrder { promotion_hint, .. } => promotion_hint.as_ref(),
            Command::ChangeOrder(change) => change.promotion_hint.as_ref(),
            _ => None,
        }
    }

    /// The protocol version that a cluster must use before this command may be sent to the leader.
    pub fn min_protocol_version(&self) -> u16 {
        let has_extras = match self.inner() {
            Command::Grab(Grab {
                flags: Since(Some(_)),
                ..
            })
            | Command::Cancel {
                scope: Since(Some(_)),
                ..
            } => return protocol::ORDER_OPTIONS,
            Command::Grab(grab) => grab.options.0.is_some() || grab.channel.is_declared(),
            Command::ChangeOrder(change) => return change.min_protocol_version(),
            Command::CreatePromotion { terms, .. } => return terms.min_protocol_version(),
            Command::CallOff { .. } => return protocol::CALL_OFFS,
            Command::DiscardPromotion { .. } => return protocol::DISCARDS,
            Command::ErasePin { .. } => return protocol::ERASURE,
            Command::ChangePromotion { change, .. } => return change.min_protocol_version(),
            Command::FindOrders(search) if matches!(search.from, Some(Position::Entry { .. })) => {
                return protocol::LIST_OPTIONS;
            }
            Command::FindOrders(search) => search.filter.state == Some(OrderStage::Waiting),
            _ => false,
        };
        if has_extras {
            protocol::FAIR_SALES
        } else {
            protocol::OLDEST
        }
    }

    /// The promotions that a cancel reports as [missing](CancelScope::Missing).
    pub(crate) fn missing(&self) -> Option<&[PromotionId]> {
        match self.inner() {
            Command::Cancel {
                scope: Since(Some(CancelScope::Missing(missing))),
                ..
            } => Some(missing),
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
        matches!(
            self.inner(),
            Command::GetOrder { .. }
                | Command::GetPromotion { .. }
                | Command::ListPromotions { .. }
                | Command::FindHolders { .. }
                | Command::FindOrders(_)
        )
    }

    /// Whether the command confirms, cancels or changes an order, or stops or resumes a promotion.
    /// These are admitted even under overload: a delay would hold up stock or buyers.
    pub fn is_urgent(&self) -> bool {
        matches!(
            self.inner(),
            Command::Confirm { .. }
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
    pub fn is_idempotent(&self) -> bool {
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
