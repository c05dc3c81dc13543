//! Promotions: the terms that a shop sets and the counters that the engine keeps. The state is
//! derived from both and the current time. It is never stored, so it cannot be stale.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ids::{PromotionId, UnixMs};
use crate::limits::{
    PAYMENT_TIMEOUT_MS_DEFAULT, SKU_OVERHEAD_BYTES, TERMS_OVERHEAD_BYTES, WINDOW_MS_DEFAULT,
};

/// The sales channel of a grab.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Channel {
    /// The shop's own application.
    App,
    /// WeChat.
    Wechat,
    /// QQ.
    Qq,
    /// The web site.
    Web,
}

impl Channel {
    /// Every channel, in the order they are written.
    pub const ALL: [Channel; 4] = [Channel::App, Channel::Wechat, Channel::Qq, Channel::Web];

    /// The channel's name in the public contract.
    pub fn as_str(self) -> &'static str {
        match self {
            Channel::App => "app",
            Channel::Wechat => "wechat",
            Channel::Qq => "qq",
            Channel::Web => "web",
        }
    }
}

/// A set of channels, kept as bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Channels(u8);

impl Channels {
    /// All channels. This is the default for a promotion.
    pub const ALL: Channels = Channels(0b1111);

    /// Whether `channel` is in the set.
    pub fn contains(self, channel: Channel) -> bool {
        self.0 & (1 << channel as u8) != 0
    }

    /// The channels of the set.
    pub fn iter(self) -> impl Iterator<Item = Channel> {
        Channel::ALL
            .into_iter()
            .filter(move |channel| self.contains(*channel))
    }
}

impl FromIterator<Channel> for Channels {
    fn from_iter<I: IntoIterator<Item = Channel>>(channels: I) -> Self {
        Channels(
            channels
                .into_iter()
                .fold(0, |bits, channel| bits | 1 << channel as u8),
        )
    }
}

/// Purchase limits per order, pin and IP address. `None` means unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(from = "StoredLimits", into = "StoredLimits")]
pub struct Limits {
    /// Units in one order.
    pub per_order: Option<u32>,
    /// Units over all live orders of one pin.
    pub per_pin: Option<u32>,
    /// Units over all live orders from one ip.
    pub per_ip: Option<u32>,
    /// A pin with this many orders that expired unpaid cannot grab again.
    pub unpaid_per_pin: Option<u32>,
    /// IPv6 addresses that share a prefix of this many bits (1 to 128) count as one address. `None`
    /// means 128.
    pub ipv6_prefix: Option<u8>,
}

/// Limits as they are stored.
#[derive(Serialize, Deserialize)]
struct StoredLimits {
    per_order: Option<u32>,
    per_pin: Option<u32>,
    more: MoreLimits,
}

/// The per-IP limit and the limits that were added later. This enum replaced an `Option` in the
/// stored format. Its first two variants are encoded like `None` and `Some`, so old data still
/// decodes.
#[derive(Serialize, Deserialize)]
enum MoreLimits {
    Nothing,
    PerIp(u32),
    Unpaid {
        per_ip: Option<u32>,
        unpaid_per_pin: u32,
    },
    WithIpv6Prefix {
        per_ip: Option<u32>,
        unpaid_per_pin: Option<u32>,
        ipv6_prefix: u8,
    },
}

impl From<Limits> for StoredLimits {
    fn from(limits: Limits) -> Self {
        StoredLimits {
            per_order: limits.per_order,
            per_pin: limits.per_pin,
            more: match (limits.per_ip, limits.unpaid_per_pin, limits.ipv6_prefix) {
                (None, None, None) => MoreLimits::Nothing,
                (Some(per_ip), None, None) => MoreLimits::PerIp(per_ip),
                (per_ip, Some(unpaid_per_pin), None) => MoreLimits::Unpaid {
                    per_ip,
                    unpaid_per_pin,
                },
                (per_ip, unpaid_per_pin, Some(ipv6_prefix)) => MoreLimits::WithIpv6Prefix {
                    per_ip,
                    unpaid_per_pin,
                    ipv6_prefix,
                },
            },
        }
    }
}

impl From<StoredLimits> for Limits {
    fn from(stored: StoredLimits) -> Self {
        let (per_ip, unpaid_per_pin, ipv6_prefix) = match stored.more {
            MoreLimits::Nothing => (None, None, None),
            MoreLimits::PerIp(per_ip) => (Some(per_ip), None, None),
            MoreLimits::Unpaid {
                per_ip,
                unpaid_per_pin,
            } => (per_ip, Some(unpaid_per_pin), None),
            MoreLimits::WithIpv6Prefix {
                per_ip,
                unpaid_per_pin,
                ipv6_prefix,
            } => (per_ip, unpaid_per_pin, Some(ipv6_prefix)),
        };
        Limits {
            per_order: stored.per_order,
            per_pin: stored.per_pin,
            per_ip,
            unpaid_per_pin,
            ipv6_prefix,
        }
    }
}

/// A rate limit: the most grab attempts on a promotion per time window.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rate {
    /// Length of the window in milliseconds.
    pub window_ms: u64,
    /// Attempts in one window.
    pub attempts: u64,
}

/// What the goods cost, in minor units of the currency.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Price {
    /// Price outside the promotion.
    pub original_cents: u64,
    /// Price while the promotion is active.
    pub promotion_cents: u64,
    /// ISO 4217 code.
    pub currency: String,
}

/// The settings of a promotion. Any change creates a new version.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Terms {
    /// The shop's own kind number; the engine gives it no meaning.
    pub kind: u32,
    /// The display name.
    pub title: String,
    /// The SKUs on sale.
    pub sku_ids: Vec<String>,
    /// Grabs are refused before this time. `None` means that the sale starts at once.
    pub starts_at: Option<UnixMs>,
    /// Grabs are refused from this time on. `None` means that the sale never ends.
    pub ends_at: Option<UnixMs>,
    /// Limits per order, pin and ip.
    pub limits: Limits,
    /// The rate limit. `None` means the cluster's default rate.
    pub rate: Option<Rate>,
    /// How long an order is held for payment, in milliseconds.
    pub payment_timeout_ms: u64,
    /// The channels on which the promotion is sold.
    pub channels: Channels,
    /// The price, if the shop provides one.
    pub price: Option<Price>,
}

impl Terms {
    /// An upper bound on the encoded size of the terms, in bytes.
    pub fn bytes(&self) -> usize {
        let skus = self.sku_ids.iter().map(|id| id.len() + SKU_OVERHEAD_BYTES);
        skus.sum::<usize>() + self.title.len() + TERMS_OVERHEAD_BYTES
    }

    /// The length of the rate window: from the promotion's rate, else from the default rate, else
    /// [`WINDOW_MS_DEFAULT`].
    pub fn window_ms(&self, default: Option<Rate>) -> u64 {
        self.rate
            .or(default)
            .map_or(WINDOW_MS_DEFAULT, |rate| rate.window_ms)
    }
}

impl Default for Terms {
    fn default() -> Self {
        Terms {
            kind: 0,
            title: String::new(),
            sku_ids: Vec::new(),
            starts_at: None,
            ends_at: None,
            limits: Limits::default(),
            rate: None,
            payment_timeout_ms: PAYMENT_TIMEOUT_MS_DEFAULT,
            channels: Channels::ALL,
            price: None,
        }
    }
}

/// The counters of a promotion, in units.
///
/// Invariant: `original + added == remaining + held + confirmed` and
/// `granted == held + confirmed + returned`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Counters {
    /// Units offered at creation.
    pub original: u64,
    /// Net units added since creation. Negative if more were removed.
    pub added: i64,
    /// Units still to be grabbed.
    pub remaining: u64,
    /// Units in orders that wait for payment.
    pub held: u64,
    /// Units in orders that were paid.
    pub confirmed: u64,
    /// Units ever granted.
    pub granted: u64,
    /// Units ever returned.
    pub returned: u64,
}

impl Counters {
    /// The counters of a new promotion.
    pub fn offered(original: u64) -> Self {
        Counters {
            original,
            remaining: original,
            ..Counters::default()
        }
    }

    /// Whether the invariant holds.
    pub fn balanced(&self) -> bool {
        let offered = i128::from(self.original) + i128::from(self.added);
        let accounted =
            i128::from(self.remaining) + i128::from(self.held) + i128::from(self.confirmed);
        let granted =
            i128::from(self.held) + i128::from(self.confirmed) + i128::from(self.returned);
        offered == accounted && i128::from(self.granted) == granted
    }
}

/// Why a promotion was closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CloseReason {
    /// It reached its end time, or was ended by a command.
    Ended,
    /// An administrator deleted it.
    Deleted,
}

/// The state a promotion is in at some moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PromotionState {
    /// Before its start.
    Scheduled,
    /// On sale.
    Active,
    /// On sale, but without stock.
    SoldOut,
    /// Stopped by an administrator; can be resumed.
    Stopped,
    /// It has ended.
    Ended,
    /// Deleted. Its held orders remain valid.
    Deleted,
}

impl PromotionState {
    /// The state's name in the public contract.
    pub fn as_str(self) -> &'static str {
        match self {
            PromotionState::Scheduled => "scheduled",
            PromotionState::Active => "active",
            PromotionState::SoldOut => "sold_out",
            PromotionState::Stopped => "stopped",
            PromotionState::Ended => "ended",
            PromotionState::Deleted => "deleted",
        }
    }
}

/// One promotion as a shard keeps it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promotion {
    /// Its id.
    pub id: PromotionId,
    /// The current terms. They are shared, because readers hold copies of promotions.
    pub terms: Arc<Terms>,
    /// The terms at creation. A second create with the same terms is a retry, not a conflict.
    pub created_terms: Arc<Terms>,
    /// The stock counters.
    pub counters: Counters,
    /// Stopped by an administrator.
    pub stopped: bool,
    /// Why and when it was closed. An ended promotion can be reopened, but a deleted one cannot.
    pub closed: Option<(CloseReason, UnixMs)>,
    /// Increases by one with every change of the terms, the quantity or the lifecycle state.
    pub version: u64,
    /// When it was created.
    pub created_at: UnixMs,
}

impl Promotion {
    /// Whether it was created with these values, so that a create with them is a retry.
    pub fn was_created_with(&self, quantity: u64, terms: &Terms) -> bool {
        self.counters.original == quantity && *self.created_terms == *terms
    }

    /// The state at `now`.
    pub fn state(&self, now: UnixMs) -> PromotionState {
        let after = |time: Option<UnixMs>| time.is_some_and(|time| now >= time);
        match self.closed {
            Some((CloseReason::Deleted, _)) => PromotionState::Deleted,
            Some((CloseReason::Ended, _)) => PromotionState::Ended,
            None if after(self.terms.ends_at) => PromotionState::Ended,
            None if self.stopped => PromotionState::Stopped,
            None if self.terms.starts_at.is_some_and(|start| now < start) => {
                PromotionState::Scheduled
            }
            None if self.counters.remaining == 0 => PromotionState::SoldOut,
            None => PromotionState::Active,
        }
    }
}

/// A promotion as readers see it. It includes the attempts in the current rate window, which only
/// the leader counts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromotionView {
    /// The promotion.
    pub promotion: Promotion,
    /// Attempts in the current rate window.
    pub attempts: u64,
}
