//! The stored form of a promotion, its terms, its limits and its waiting list.
//!
//! Records have no version byte, so a field cannot simply be added. Instead, an enum has replaced
//! the last `Option` of each struct. The enum's first two variants are encoded like `None` and
//! `Some`. Its last variant is a list of *tags*, one for each field that is set. A new field needs
//! only a row at the end of its table of tags.
//!
//! Invariant: a value is written in the oldest form that can hold it.

use std::fmt;
use std::sync::Arc;

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{
    CallerRate, Channels, CloseReason, Counters, KeyLimit, Limits, Price, Promotion, Rate, Terms,
};
use crate::ids::{PromotionId, UnixMs};
use crate::model::money::Revenue;
use crate::model::waiting_list::{Draw, WaitingList};
use crate::protocol::{FAIR_SALES, LIST_OPTIONS, OLDEST, REVISIONS};

/// Defines the tags of a struct. Each row names a tag, its field, and the protocol that added it.
/// The order of the rows is the stored format: append, never reorder.
macro_rules! tags {
    ($tag:ident of $owner:ident { $($name:ident($field:ident: $type:ty) since $since:expr,)* }) => {
        #[derive(Serialize, Deserialize)]
        pub(super) enum $tag {
            $($name($type),)*
        }

        impl $tag {
            /// The newest protocol among the fields that differ from their type's default.
            pub(super) fn protocol_of(value: &$owner) -> u16 {
                let mut protocol = OLDEST;
                $(if value.$field != <$type>::default() {
                    protocol = protocol.max($since);
                })*
                protocol
            }

            /// Moves the fields that differ from their default into tags.
            fn take_from(value: &mut $owner) -> Vec<Self> {
                let mut tags = Vec::new();
                $(if value.$field != <$type>::default() {
                    tags.push(Self::$name(std::mem::take(&mut value.$field)));
                })*
                tags
            }

            fn put_into(mut value: $owner, tags: Vec<Self>) -> $owner {
                for tag in tags {
                    match tag {
                        $(Self::$name(field) => value.$field = field,)*
                    }
                }
                value
            }
        }
    };
}

tags! {
    LimitTag of Limits {
        PerIp(per_ip: Option<u32>) since OLDEST,
        UnpaidPerPin(unpaid_per_pin: Option<u32>) since OLDEST,
        Ipv6Prefix(ipv6_prefix: Option<u8>) since OLDEST,
        PerKey(per_key: Vec<KeyLimit>) since FAIR_SALES,
        Period(period_ms: Option<u64>) since FAIR_SALES,
        UnpaidCountsCancels(unpaid_counts_cancels: bool) since FAIR_SALES,
        IgnoresWaiting(ignores_waiting: bool) since LIST_OPTIONS,
    }
}

tags! {
    TermTag of Terms {
        Price(price: Option<Price>) since OLDEST,
        WaitingList(waiting_list: Option<WaitingList>) since FAIR_SALES,
        Draw(draw: Option<Draw>) since FAIR_SALES,
        Pools(pools: Vec<PromotionId>) since FAIR_SALES,
        CallerRate(caller_rate: Option<CallerRate>) since FAIR_SALES,
        ImportedQuantity(imported_quantity: Option<u64>) since REVISIONS,
    }
}

tags! {
    ListTag of WaitingList {
        Max(max: u32) since FAIR_SALES,
        Strict(strict: bool) since LIST_OPTIONS,
        PaymentTimeout(payment_timeout_ms: Option<u64>) since LIST_OPTIONS,
    }
}

/// A marker in the position of a waiting list's size: tags follow. A real size is never 0.
const TAGGED_LIST: u32 = 0;

impl WaitingList {
    /// The protocol version that a cluster must use before these terms may be sent or written.
    pub(crate) fn min_protocol_version(&self) -> u16 {
        ListTag::protocol_of(self)
    }
}

impl Serialize for WaitingList {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.min_protocol_version() == FAIR_SALES {
            (self.max,).serialize(serializer)
        } else {
            (TAGGED_LIST, ListTag::take_from(&mut { *self })).serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for WaitingList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(2, ListVisitor)
    }
}

struct ListVisitor;

impl<'de> Visitor<'de> for ListVisitor {
    type Value = WaitingList;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the size of a waiting list, or its tags")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<WaitingList, A::Error> {
        let list = match parts.next_element()? {
            Some(TAGGED_LIST) => {
                let tags = parts.next_element()?;
                tags.map(|tags| ListTag::put_into(WaitingList::default(), tags))
            }
            max => max.map(WaitingList::of),
        };
        list.ok_or_else(|| A::Error::invalid_length(0, &self))
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct EncodedLimits {
    per_order: Option<u32>,
    per_pin: Option<u32>,
    more: MoreLimits,
}

/// The per-IP limit and the limits that were added later.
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
    WithExtras {
        per_ip: Option<u32>,
        unpaid_per_pin: Option<u32>,
        ipv6_prefix: Option<u8>,
        per_key: Vec<KeyLimit>,
        period_ms: Option<u64>,
        unpaid_counts_cancels: bool,
    },
    Tagged(Vec<LimitTag>),
}

impl From<Limits> for EncodedLimits {
    fn from(mut limits: Limits) -> Self {
        let protocol = limits.min_protocol_version();
        let more = match (limits.per_ip, limits.unpaid_per_pin, limits.ipv6_prefix) {
            _ if protocol > FAIR_SALES => MoreLimits::Tagged(LimitTag::take_from(&mut limits)),
            (per_ip, unpaid_per_pin, ipv6_prefix) if protocol == FAIR_SALES => {
                MoreLimits::WithExtras {
                    per_ip,
                    unpaid_per_pin,
                    ipv6_prefix,
                    per_key: limits.per_key,
                    period_ms: limits.period_ms,
                    unpaid_counts_cancels: limits.unpaid_counts_cancels,
                }
            }
            (None, None, None) => MoreLimits::Nothing,
            (Some(per_ip), None, None) => MoreLimits::PerIp(per_ip),
            (per_ip, Some(unpaid_per_pin), None) => MoreLimits::Unpaid { per_ip, unpaid_per_pin },
            (per_ip, unpaid_per_pin, Some(ipv6_prefix)) => {
                MoreLimits::WithIpv6Prefix { per_ip, unpaid_per_pin, ipv6_prefix }
            }
        };

        EncodedLimits { per_order: limits.per_order, per_pin: limits.per_pin, more }
    }
}

impl From<EncodedLimits> for Limits {
    fn from(stored: EncodedLimits) -> Self {
        let mut limits =
            Limits { per_order: stored.per_order, per_pin: stored.per_pin, ..Limits::default() };

        (limits.per_ip, limits.unpaid_per_pin, limits.ipv6_prefix) = match stored.more {
            MoreLimits::Tagged(tags) => return LimitTag::put_into(limits, tags),
            MoreLimits::Nothing => (None, None, None),
            MoreLimits::PerIp(per_ip) => (Some(per_ip), None, None),
            MoreLimits::Unpaid { per_ip, unpaid_per_pin } => (per_ip, Some(unpaid_per_pin), None),
            MoreLimits::WithIpv6Prefix { per_ip, unpaid_per_pin, ipv6_prefix } => {
                (per_ip, unpaid_per_pin, Some(ipv6_prefix))
            }
            MoreLimits::WithExtras {
                per_ip,
                unpaid_per_pin,
                ipv6_prefix,
                per_key,
                period_ms,
                unpaid_counts_cancels,
            } => {
                limits.per_key = per_key;
                limits.period_ms = period_ms;
                limits.unpaid_counts_cancels = unpaid_counts_cancels;
                (per_ip, unpaid_per_pin, ipv6_prefix)
            }
        };

        limits
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct EncodedTerms {
    kind: u32,
    title: String,
    sku_ids: Vec<String>,
    starts_at: Option<UnixMs>,
    ends_at: Option<UnixMs>,
    limits: Limits,
    rate: Option<Rate>,
    payment_timeout_ms: u64,
    channels: Channels,
    more: MoreTerms,
}

/// The price and the terms that were added later.
#[derive(Serialize, Deserialize)]
enum MoreTerms {
    Nothing,
    Price(Price),
    WithExtras {
        price: Option<Price>,
        waiting_list: Option<WaitingList>,
        draw: Option<Draw>,
        pools: Vec<PromotionId>,
        caller_rate: Option<CallerRate>,
    },
    Tagged(Vec<TermTag>),
}

impl From<Terms> for EncodedTerms {
    fn from(mut terms: Terms) -> Self {
        let more = match TermTag::protocol_of(&terms) {
            ..FAIR_SALES => terms.price.map_or(MoreTerms::Nothing, MoreTerms::Price),
            FAIR_SALES => MoreTerms::WithExtras {
                price: terms.price,
                waiting_list: terms.waiting_list,
                draw: terms.draw,
                pools: terms.pools,
                caller_rate: terms.caller_rate,
            },
            _ => MoreTerms::Tagged(TermTag::take_from(&mut terms)),
        };

        EncodedTerms {
            kind: terms.kind,
            title: terms.title,
            sku_ids: terms.sku_ids,
            starts_at: terms.starts_at,
            ends_at: terms.ends_at,
            limits: terms.limits,
            rate: terms.rate,
            payment_timeout_ms: terms.payment_timeout_ms,
            channels: terms.channels,
            more,
        }
    }
}

impl From<EncodedTerms> for Terms {
    fn from(stored: EncodedTerms) -> Self {
        let terms = Terms {
            kind: stored.kind,
            title: stored.title,
            sku_ids: stored.sku_ids,
            starts_at: stored.starts_at,
            ends_at: stored.ends_at,
            limits: stored.limits,
            rate: stored.rate,
            payment_timeout_ms: stored.payment_timeout_ms,
            channels: stored.channels,
            ..Terms::default()
        };

        match stored.more {
            MoreTerms::Nothing => terms,
            MoreTerms::Price(price) => Terms { price: Some(price), ..terms },
            MoreTerms::WithExtras { price, waiting_list, draw, pools, caller_rate } => {
                Terms { price, waiting_list, draw, pools, caller_rate, ..terms }
            }
            MoreTerms::Tagged(tags) => TermTag::put_into(terms, tags),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct EncodedPromotion {
    id: PromotionId,
    terms: Arc<Terms>,
    created_terms: Arc<Terms>,
    counters: Counters,
    stopped: bool,
    more: MoreState,
    version: u64,
    created_at: UnixMs,
}

/// Whether and why a promotion is closed, and the fields that were added later.
#[derive(Serialize, Deserialize)]
enum MoreState {
    Open,
    Closed((CloseReason, UnixMs)),
    WithRevenue(Option<(CloseReason, UnixMs)>, Revenue),
    CalledOff(Option<(CloseReason, UnixMs)>, Revenue, UnixMs),
}

impl From<Promotion> for EncodedPromotion {
    fn from(promotion: Promotion) -> Self {
        EncodedPromotion {
            id: promotion.id,
            terms: promotion.terms,
            created_terms: promotion.created_terms,
            counters: promotion.counters,
            stopped: promotion.stopped,
            more: if let Some(at) = promotion.called_off_at {
                MoreState::CalledOff(promotion.closed, promotion.revenue, at)
            } else if promotion.revenue == Revenue::default() {
                promotion.closed.map_or(MoreState::Open, MoreState::Closed)
            } else {
                MoreState::WithRevenue(promotion.closed, promotion.revenue)
            },
            version: promotion.version,
            created_at: promotion.created_at,
        }
    }
}

impl From<EncodedPromotion> for Promotion {
    fn from(stored: EncodedPromotion) -> Self {
        let (closed, revenue, called_off_at) = match stored.more {
            MoreState::Open => (None, Revenue::default(), None),
            MoreState::Closed(closed) => (Some(closed), Revenue::default(), None),
            MoreState::WithRevenue(closed, revenue) => (closed, revenue, None),
            MoreState::CalledOff(closed, revenue, at) => (closed, revenue, Some(at)),
        };

        Promotion {
            id: stored.id,
            terms: stored.terms,
            created_terms: stored.created_terms,
            counters: stored.counters,
            stopped: stored.stopped,
            closed,
            version: stored.version,
            created_at: stored.created_at,
            revenue,
            called_off_at,
        }
    }
}
