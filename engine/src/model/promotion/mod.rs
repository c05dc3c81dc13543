//! Promotions: the terms that a shop sets and the counters that the engine keeps. A
//! `PromotionState`, such as `SoldOut`, is computed from the terms, the counters and the current
//! time. It is never stored, so it cannot be stale.

mod channel;
mod encoding;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::channel::{Channel, ChannelNameError, Channels, DeclaredName};
use self::encoding::{EncodedLimits, EncodedPromotion, EncodedTerms, LimitTag, TermTag};
use crate::codec::SentSince;
use crate::ids::{PromotionId, UnixMs};
use crate::limits::{
    IPV6_PREFIX_DEFAULT, PAYMENT_TIMEOUT_MS_DEFAULT, SKU_OVERHEAD_BYTES, TERMS_EXTRAS_BYTES_MAX,
    TERMS_OVERHEAD_BYTES, WINDOW_MS_DEFAULT,
};
use crate::model::money::Revenue;
use crate::model::waiting_list::{Draw, Kept, WaitingList};
use crate::protocol;

/// Purchase limits per order, pin, IP address and key. `None` means unlimited.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(from = "EncodedLimits", into = "EncodedLimits")]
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
    /// The limited keys, sorted by name.
    pub per_key: Vec<KeyLimit>,
    /// If set, the limits per pin, ip and key count only grants in the last `period_ms`.
    pub period_ms: Option<u64>,
    /// Whether a buyer's own cancel of an unpaid order counts towards `unpaid_per_pin`.
    pub unpaid_counts_cancels: bool,
    /// If set, a waiting order does not count towards these limits until it is served. The limits
    /// are checked at that time.
    pub ignores_waiting: bool,
}

/// The limit on one kind of key.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KeyLimit {
    pub name: String,
    /// Units over all live orders with the same value.
    pub units: u32,
}

impl Limits {
    /// The most units for one value of a key, if that key is limited.
    pub(crate) fn of_key(&self, name: &str) -> Option<u32> {
        Some(self.per_key.iter().find(|limit| limit.name == name)?.units)
    }

    /// The protocol version that a cluster must use before these limits may be sent or written.
    pub fn min_protocol_version(&self) -> u16 {
        LimitTag::protocol_of(self)
    }
}

/// A rate limit: the most grab attempts on a promotion per time window.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rate {
    pub window_ms: u64,
    /// Attempts in one window.
    pub attempts: u64,
}

/// A rate limit for each caller: the most grab attempts of one pin or IP address per time window.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CallerRate {
    pub window_ms: u64,
    /// Attempts of one pin in one window.
    pub per_pin: Option<u32>,
    /// Attempts from one IP address in one window.
    pub per_ip: Option<u32>,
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
#[serde(from = "EncodedTerms", into = "EncodedTerms")]
pub struct Terms {
    /// The shop's own kind number; the engine gives it no meaning.
    pub kind: u32,
    /// The display name.
    pub title: String,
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
    /// The waiting list, if the promotion has one.
    pub waiting_list: Option<WaitingList>,
    /// The draw. It needs a waiting list.
    pub draw: Option<Draw>,
    /// The pools. A grant takes the same number of units from each of them.
    pub pools: Vec<PromotionId>,
    pub caller_rate: Option<CallerRate>,
    /// The corrected quantity, if a later import has changed it. [`Counters::added`] includes the
    /// units that the correction has added or removed.
    pub imported_quantity: Option<u64>,
}

impl Terms {
    /// An upper bound on the encoded size of the terms, in bytes.
    pub fn bytes(&self) -> usize {
        let skus = self.sku_ids.iter().map(|id| id.len() + SKU_OVERHEAD_BYTES);
        let has_extras = self.min_protocol_version() > protocol::OLDEST;
        let extras = usize::from(has_extras) * TERMS_EXTRAS_BYTES_MAX;
        skus.sum::<usize>() + self.title.len() + TERMS_OVERHEAD_BYTES + extras
    }

    /// The protocol version that a cluster must use before these terms may be sent or written.
    pub fn min_protocol_version(&self) -> u16 {
        let list = self.waiting_list.unwrap_or_default();
        TermTag::protocol_of(self)
            .max(self.limits.min_protocol_version())
            .max(self.channels.min_protocol_version())
            .max(list.min_protocol_version())
    }

    /// These terms with the default IPv6 prefix, if they have no prefix and add a limit per IP
    /// address to the terms `before`. A new promotion has no terms before.
    pub fn with_default_prefix(&self, before: Option<&Terms>) -> Option<Terms> {
        let purchase_limit = |terms: &Terms| terms.limits.per_ip;
        let rate_limit = |terms: &Terms| terms.caller_rate?.per_ip;
        let adds_limit = purchase_limit(self).is_some()
            && before.and_then(purchase_limit).is_none()
            || rate_limit(self).is_some() && before.and_then(rate_limit).is_none();
        if !adds_limit || self.limits.ipv6_prefix.is_some() {
            return None;
        }

        let mut terms = self.clone();
        terms.limits.ipv6_prefix = Some(IPV6_PREFIX_DEFAULT);
        Some(terms)
    }

    /// Whether a pending draw is outside the sale. A draw before the start would have no orders,
    /// and a draw after the end would have no winners.
    pub fn has_draw_outside_sale(&self) -> bool {
        self.pending_draw().is_some_and(|draw| {
            self.starts_at.is_some_and(|start| draw.at <= start)
                || self.ends_at.is_some_and(|end| end <= draw.at)
        })
    }

    /// The draw, if it has not taken place yet.
    pub fn pending_draw(&self) -> Option<&Draw> {
        self.draw.as_ref().filter(|draw| !draw.drawn)
    }

    /// The length of the rate window: from the promotion's rate, else from the default rate, else
    /// [`WINDOW_MS_DEFAULT`].
    pub fn window_ms(&self, default: Option<Rate>) -> u64 {
        self.rate.or(default).map_or(WINDOW_MS_DEFAULT, |rate| rate.window_ms)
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
            waiting_list: None,
            draw: None,
            pools: Vec::new(),
            caller_rate: None,
            imported_quantity: None,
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
        Counters { original, remaining: original, ..Counters::default() }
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
#[serde(from = "EncodedPromotion", into = "EncodedPromotion")]
pub struct Promotion {
    pub id: PromotionId,
    /// The current terms. They are shared, because readers hold copies of promotions.
    pub terms: Arc<Terms>,
    /// The terms that the creation requested, without a default IPv6 prefix. A second create with
    /// the same terms is a retry, not a conflict.
    pub created_terms: Arc<Terms>,
    pub counters: Counters,
    /// Stopped by an administrator.
    pub stopped: bool,
    /// Why and when it was closed. An ended promotion can be reopened, but a deleted one cannot.
    pub closed: Option<(CloseReason, UnixMs)>,
    /// Increases by one with every change of the terms, the quantity or the lifecycle state.
    pub version: u64,
    pub created_at: UnixMs,
    /// The payments and refunds of its buyers.
    pub revenue: Revenue,
    /// When it was last called off. A reopening keeps this time, because the orders that were
    /// granted until then are never paid late. Readers show [`Promotion::call_off_time`].
    pub called_off_at: Option<UnixMs>,
}

impl Promotion {
    /// The quantity at creation, or the corrected quantity from the latest import.
    pub fn imported_quantity(&self) -> u64 {
        self.terms.imported_quantity.unwrap_or(self.counters.original)
    }

    /// Whether the promotion was created with these values. If so, a second create is a retry.
    pub fn was_created_with(&self, quantity: u64, terms: &Terms) -> bool {
        let mut terms = terms.clone();
        // Every request has a new random seed, so only the time of a draw is compared.
        if terms.draw.map(|draw| draw.at) == self.created_terms.draw.map(|draw| draw.at) {
            terms.draw = self.created_terms.draw;
        }
        if terms.channels.is_same_request(&self.created_terms.channels) {
            terms.channels.clone_from(&self.created_terms.channels);
        }

        // An export has the default prefix that the leader has added. So do the created terms, if
        // they were rebuilt from the change feed.
        let adds_prefix = |without: &Terms, with: &Terms| {
            without.with_default_prefix(None).is_some_and(|terms| terms == *with)
        };
        let has_default = self.terms.limits.ipv6_prefix == Some(IPV6_PREFIX_DEFAULT);
        let is_same = *self.created_terms == terms
            || adds_prefix(&terms, &self.created_terms)
            || has_default && adds_prefix(&self.created_terms, &terms);
        self.counters.original == quantity && is_same
    }

    /// Whether the promotion ended by reaching its end time. False if it was called off earlier.
    pub(crate) fn has_run_out(&self, now: UnixMs) -> bool {
        let ended_at = self.closed.map_or(now, |(_, at)| at);
        self.state(now) == PromotionState::Ended
            && self.terms.ends_at.is_some_and(|end| end <= ended_at)
    }

    /// Whether the promotion is closed, and `called_off_at` was set then or later.
    pub(crate) fn has_current_cutoff(&self) -> bool {
        self.closed.is_some_and(|(_, at)| self.called_off_at >= Some(at))
    }

    /// Whether the promotion has run out, and was not called off since.
    pub fn has_only_run_out(&self, now: UnixMs) -> bool {
        self.has_run_out(now) && !self.has_current_cutoff()
    }

    /// When an ended promotion was called off: before its end time, or after it.
    pub fn call_off_time(&self) -> Option<UnixMs> {
        let Some((CloseReason::Ended, ended_at)) = self.closed else {
            return None;
        };

        if self.terms.ends_at.is_none_or(|end| ended_at < end) {
            return Some(ended_at);
        }
        self.called_off_at.filter(|at| *at >= ended_at)
    }

    /// The state at `now`, given the lowest remaining stock among its pools.
    pub fn state_with_pools(&self, pool_remaining: Option<u64>, now: UnixMs) -> PromotionState {
        match self.state(now) {
            PromotionState::Active if pool_remaining == Some(0) => PromotionState::SoldOut,
            state => state,
        }
    }

    /// The state at `now`, without regard to its pools.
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

    /// Whether it has this pool, and can still sell or be reopened.
    pub fn may_take_from(&self, pool: &PromotionId) -> bool {
        self.terms.pools.contains(pool) && !matches!(self.closed, Some((CloseReason::Deleted, _)))
    }

    /// Whether its revenue may lack payments.
    pub fn is_revenue_incomplete(&self) -> bool {
        let may_be_paid = self.counters.confirmed > 0 || self.counters.returned > 0;
        self.revenue.is_incomplete()
            || !self.revenue.is_counted() && may_be_paid && self.is_priced()
    }

    /// Whether it has a price, or was created with one.
    pub fn is_priced(&self) -> bool {
        self.terms.price.is_some() || self.created_terms.price.is_some()
    }
}

/// A promotion as readers see it. It includes the attempts in the current rate window, which only
/// the leader counts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromotionView {
    pub promotion: Promotion,
    /// Attempts in the current rate window.
    pub attempts: u64,
    /// The number of waiting orders, if the promotion has a waiting list.
    #[serde(with = "SentSince::<{ protocol::FAIR_SALES }>")]
    pub waiting: Option<u32>,
    /// The lowest remaining stock among its pools, if it has any. A purged pool counts as 0.
    #[serde(with = "SentSince::<{ protocol::FAIR_SALES }>")]
    pub pool_remaining: Option<u64>,
    /// The units that are kept for waiting orders, if any are. Only reads report them, because the
    /// lists are served after the commands of a batch.
    #[serde(with = "SentSince::<{ protocol::STOCK_DETAILS }>")]
    pub kept: Option<Kept>,
    /// Its pools in order, if it has any. A purged pool is `None`.
    #[serde(with = "SentSince::<{ protocol::POOL_DETAILS }>")]
    pub pools: Option<Vec<Option<Source>>>,
}

/// What a grab on one channel finds at its promotion, or at one of its pools. It does not depend on
/// the time.
///
/// Invariant: the order of the fields is part of the peer protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    pub closed: Option<CloseReason>,
    pub is_stopped: bool,
    pub starts_at: Option<UnixMs>,
    pub ends_at: Option<UnixMs>,
    pub has_channel: bool,
    pub pending_draw_at: Option<UnixMs>,
    pub remaining: u64,
    pub free_units: u64,
}

impl PromotionView {
    /// The state at `now`. A promotion is sold out if one of its pools is.
    pub fn state(&self, now: UnixMs) -> PromotionState {
        self.promotion.state_with_pools(self.pool_remaining, now)
    }

    /// The remaining units that are not kept.
    pub fn free_units(&self) -> u64 {
        let kept = self.kept.as_ref().map_or(0, |kept| kept.units);
        self.promotion.counters.remaining.saturating_sub(kept)
    }

    /// The lowest remaining stock among the promotion and its pools.
    pub fn available(&self) -> u64 {
        let remaining = self.promotion.counters.remaining;
        remaining.min(self.pool_remaining.unwrap_or(remaining))
    }
}
