//! The stored form of a promotion, its terms and its limits.
//!
//! Records have no version byte, so a field cannot simply be added. Instead, an enum has replaced
//! the last `Option` of each struct. Its first two variants are encoded like `None` and `Some`.
//!
//! Invariant: a value is written with the oldest variant that can hold it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{CallerRate, Channels, CloseReason, Counters, Limits, Price, Promotion, Rate, Terms};
use crate::ids::{PromotionId, UnixMs};
use crate::keys::KeyLimit;
use crate::money::Revenue;
use crate::waiting_list::{Draw, WaitingList};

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
}

impl From<Limits> for EncodedLimits {
    fn from(limits: Limits) -> Self {
        let more = match (limits.per_ip, limits.unpaid_per_pin, limits.ipv6_prefix) {
            (per_ip, unpaid_per_pin, ipv6_prefix) if limits.has_extras() => {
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
            (per_ip, Some(unpaid_per_pin), None) => MoreLimits::Unpaid {
                per_ip,
                unpaid_per_pin,
            },
            (per_ip, unpaid_per_pin, Some(ipv6_prefix)) => MoreLimits::WithIpv6Prefix {
                per_ip,
                unpaid_per_pin,
                ipv6_prefix,
            },
        };
        EncodedLimits {
            per_order: limits.per_order,
            per_pin: limits.per_pin,
            more,
        }
    }
}

impl From<EncodedLimits> for Limits {
    fn from(stored: EncodedLimits) -> Self {
        let mut limits = Limits {
            per_order: stored.per_order,
            per_pin: stored.per_pin,
            ..Limits::default()
        };
        (limits.per_ip, limits.unpaid_per_pin, limits.ipv6_prefix) = match stored.more {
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
    WithExtras(ExtraTerms),
    WithImportedQuantity(u64, ExtraTerms),
}

#[derive(Serialize, Deserialize)]
struct ExtraTerms {
    price: Option<Price>,
    waiting_list: Option<WaitingList>,
    draw: Option<Draw>,
    pools: Vec<PromotionId>,
    caller_rate: Option<CallerRate>,
}

impl From<Terms> for EncodedTerms {
    fn from(terms: Terms) -> Self {
        let has_extras = terms.has_extras();
        let extras = ExtraTerms {
            price: terms.price,
            waiting_list: terms.waiting_list,
            draw: terms.draw,
            pools: terms.pools,
            caller_rate: terms.caller_rate,
        };
        let more = match terms.imported_quantity {
            Some(quantity) => MoreTerms::WithImportedQuantity(quantity, extras),
            None if has_extras => MoreTerms::WithExtras(extras),
            None => extras.price.map_or(MoreTerms::Nothing, MoreTerms::Price),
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
        let (imported_quantity, extras) = match stored.more {
            MoreTerms::Nothing => return terms,
            MoreTerms::Price(price) => {
                let price = Some(price);
                return Terms { price, ..terms };
            }
            MoreTerms::WithExtras(extras) => (None, extras),
            MoreTerms::WithImportedQuantity(quantity, extras) => (Some(quantity), extras),
        };
        Terms {
            price: extras.price,
            waiting_list: extras.waiting_list,
            draw: extras.draw,
            pools: extras.pools,
            caller_rate: extras.caller_rate,
            imported_quantity,
            ..terms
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

/// The closure of a promotion, and the state that was added later.
#[derive(Serialize, Deserialize)]
enum MoreState {
    Open,
    Closed((CloseReason, UnixMs)),
    WithRevenue(Option<(CloseReason, UnixMs)>, Revenue),
}

impl From<Promotion> for EncodedPromotion {
    fn from(promotion: Promotion) -> Self {
        EncodedPromotion {
            id: promotion.id,
            terms: promotion.terms,
            created_terms: promotion.created_terms,
            counters: promotion.counters,
            stopped: promotion.stopped,
            more: if promotion.revenue == Revenue::default() {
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
        let (closed, revenue) = match stored.more {
            MoreState::Open => (None, Revenue::default()),
            MoreState::Closed(closed) => (Some(closed), Revenue::default()),
            MoreState::WithRevenue(closed, revenue) => (closed, revenue),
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
        }
    }
}
