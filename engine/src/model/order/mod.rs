//! Orders: the buyer, the granted items and the state. An order id names at most one order.
//!
//! Readers see an [`Order`]. In shards and records, an order is split into one [`SubOrder`] for
//! each shard that it touches. `split` converts between the two.

mod additions;
mod checkout;
mod encoding;
mod extras;
mod history;
pub mod legacy;
mod link;
mod lots;
pub mod pool;
mod split;
mod whole;

use std::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

pub(crate) use self::additions::{LineUnits, PricedUnits};
pub use self::checkout::{Checkout, EarlierUnpaid, Reuse};
pub(crate) use self::encoding::EncodedOrder;
pub use self::extras::{Addition, OrderExtras};
pub use self::link::{CartRole, SubOrderLink};
pub(crate) use self::lots::amounts_between;
pub(crate) use self::whole::line_of;
pub use self::whole::{Order, OrderLine, OrderLines};
use crate::ids::{OrderId, Pin, PromotionId, UnixMs};
use crate::model::money::{Currency, Refund};
use crate::model::promotion::{Channel, Price};
use crate::model::waiting_list::Ticket;

/// The placeholder for an erased IP address. No grab has this address: it is IPv4-mapped, and every
/// protocol converts such addresses to IPv4.
pub const ERASED_IP: IpAddr = IpAddr::V6(Ipv4Addr::UNSPECIFIED.to_ipv6_mapped());

/// Units of one promotion.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Item {
    pub promotion_id: PromotionId,
    /// How many units, 1 to 2³¹.
    pub quantity: u32,
}

/// The items of a grab; most have one.
pub type Items = SmallVec<Item, 1>;

/// Clones `items`, with a fast path for one item. `SmallVec::clone` always runs a loop.
pub(crate) fn copy_of(items: &Items) -> Items {
    match items.as_slice() {
        [only] => Items::inline([only.clone()]),
        _ => items.clone(),
    }
}

/// Like `collect`, with a fast path for one element.
#[inline]
pub(crate) fn list_of<T>(mut elements: impl Iterator<Item = T>) -> SmallVec<T, 1> {
    if elements.size_hint().1 == Some(1) {
        elements.next().map_or_else(SmallVec::new, |only| SmallVec::inline([only]))
    } else {
        elements.collect()
    }
}

/// A granted item, with the stock that remained right after the grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantedItem {
    pub promotion_id: PromotionId,
    pub quantity: u32,
    /// Units of the promotion that remained right after this grant.
    pub remaining: u64,
}

/// Granted items; most orders have one.
pub type GrantedItems = SmallVec<GrantedItem, 1>;

/// Converts granted items to items, dropping the remaining stock.
pub(crate) fn items_of(granted: &[GrantedItem]) -> Items {
    let item = |item: &GrantedItem| Item {
        promotion_id: item.promotion_id.clone(),
        quantity: item.quantity,
    };
    granted.iter().map(item).collect()
}

/// The unit price at the time of the grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UnitPrice {
    /// In minor units of the currency.
    pub cents: u64,
    currency: [u8; 3],
}

impl UnitPrice {
    pub(crate) fn new(cents: u64, currency: Currency) -> Self {
        UnitPrice { cents, currency: currency.0 }
    }

    /// The sale price, or `None` if the currency code does not have three bytes.
    pub fn of(price: &Price) -> Option<Self> {
        Some(UnitPrice {
            cents: price.promotion_cents,
            currency: price.currency.as_bytes().try_into().ok()?,
        })
    }

    /// The currency in its typed form.
    pub fn currency_code(self) -> Currency {
        Currency(self.currency)
    }

    /// ISO 4217 code.
    pub fn currency(&self) -> &str {
        str::from_utf8(&self.currency).unwrap_or_default()
    }
}

/// The unit price of each item, in item order. Empty if no item had a price.
pub type Prices = SmallVec<Option<UnitPrice>, 1>;

/// Collects prices for a response or a stored order. The list is empty if no item has a price.
pub(crate) fn listed_prices(prices: impl Iterator<Item = Option<UnitPrice>>) -> Prices {
    let prices = list_of(prices);
    if prices.iter().any(Option::is_some) { prices } else { Prices::new() }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReturnReason {
    /// The buyer changed their mind.
    User,
    /// The warehouse had no stock.
    Stock,
    /// A later step of the order failed.
    Downstream,
    /// Not paid in time.
    Expired,
    /// A waiting order was dropped. Its promotion or its waiting list was closed, or the order
    /// exceeded a limit when it was next to be served.
    #[serde(rename = "not_served")]
    NotServed,
}

impl ReturnReason {
    /// The reason's name in the public contract.
    pub fn as_str(self) -> &'static str {
        match self {
            ReturnReason::User => "user",
            ReturnReason::Stock => "stock",
            ReturnReason::Downstream => "downstream",
            ReturnReason::Expired => "expired",
            ReturnReason::NotServed => "not_served",
        }
    }

    /// Whether returning a held order for this reason makes a line count as unpaid. This applies
    /// only with `unpaid_counts_cancels`. A line without units counts if the order expires.
    /// Otherwise a buyer could avoid the limit by emptying the line just before the deadline.
    pub fn abandons_line(self, has_units: bool) -> bool {
        self == ReturnReason::User || self == ReturnReason::Expired && !has_units
    }
}

/// The state of an order on one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OrderState {
    /// Legacy two-phase commit: the units are reserved, but the first shard has not committed the
    /// order yet.
    Tentative,
    /// Reserved and unpaid.
    Held,
    Confirmed {
        at: UnixMs,
    },
    /// Cancelled or expired. A retry of its grab is rejected.
    Returned {
        at: UnixMs,
        reason: ReturnReason,
    },
    /// On a waiting list. It holds no units, but may count towards the limits.
    Waiting {
        /// Its place in the order of arrival.
        ticket: Ticket,
    },
}

impl OrderState {
    /// The state's name in the public API. Clients never see a tentative order.
    pub fn as_str(self) -> &'static str {
        match self {
            OrderState::Tentative => "tentative",
            OrderState::Held => "held",
            OrderState::Confirmed { .. } => "confirmed",
            OrderState::Returned { .. } => "returned",
            OrderState::Waiting { .. } => "waiting",
        }
    }

    /// When the order was closed, if it was.
    pub fn closed_at(self) -> Option<UnixMs> {
        match self {
            OrderState::Tentative | OrderState::Held | OrderState::Waiting { .. } => None,
            OrderState::Confirmed { at } | OrderState::Returned { at, .. } => Some(at),
        }
    }

    /// Whether the order expires at its payment deadline.
    pub fn has_deadline(self) -> bool {
        matches!(self, OrderState::Tentative | OrderState::Held)
    }

    /// Whether the order holds units: it is tentative, held or paid.
    pub fn holds_units(self) -> bool {
        self.has_deadline() || matches!(self, OrderState::Confirmed { .. })
    }

    /// Whether the order is on a waiting list.
    pub fn is_waiting(self) -> bool {
        matches!(self, OrderState::Waiting { .. })
    }

    /// Whether the order holds units or waits for them.
    pub fn live(self) -> bool {
        !matches!(self, OrderState::Returned { .. })
    }
}

/// The original grant of an order. A changed order keeps it, so that a retry of its grab is still
/// recognised.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AsGranted {
    /// The original buyer.
    pub pin: Pin,
    /// The items of the whole order, with the stock that remained right after the grant.
    pub items: GrantedItems,
}

/// Everything a shard knows about one order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "EncodedOrder", into = "EncodedOrder")]
pub struct SubOrder {
    pub order_id: OrderId,
    /// See [`Order::buyer`].
    pub buyer: Option<Buyer>,
    /// The [lines](Order::lines) on this shard, including pool lines and emptied lines.
    pub items: GrantedItems,
    /// See [`Order::granted_at`].
    pub granted_at: UnixMs,
    /// See [`Order::pay_by`].
    pub pay_by: UnixMs,
    pub state: OrderState,
    /// The link to the other sub-orders, if the order spans several shards.
    pub cart: Option<Box<SubOrderLink>>,
    /// The original grant, if the pin or the quantities have changed since. Only the first shard
    /// keeps it.
    pub as_granted: Option<Box<AsGranted>>,
    /// The unit prices of [all items](SubOrder::all_items). Items on other shards have no price
    /// here.
    pub prices: Prices,
    pub extras: Option<Box<OrderExtras>>,
    /// The refunds of the lines on this shard. Only the first shard keeps the time of payment.
    pub refund: Option<Box<Refund>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Buyer {
    pub pin: Pin,
    /// The buyer's IP address, as reported by the order service.
    pub ip: IpAddr,
    pub channel: Channel,
}

impl SubOrder {
    /// The items of the whole order on its first shard. On another shard, only that shard's items.
    pub fn all_items(&self) -> &GrantedItems {
        match self.cart.as_deref() {
            Some(SubOrderLink { role: CartRole::First { items }, .. }) => items,
            _ => &self.items,
        }
    }
}
