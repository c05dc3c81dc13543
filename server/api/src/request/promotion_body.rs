//! Parses the JSON requests that create or change a promotion, and builds the engine's commands.
//!
//! Invariant: a promotion that reaches the engine is within the engine's limits and ends after it
//! starts. In a change, null gives a field its default.

use qiang_engine::command::PromotionChange;
use qiang_engine::limits::{
    PAYMENT_TIMEOUT_MS_DEFAULT, PAYMENT_TIMEOUT_MS_MAX, POOLS_MAX, QUANTITY_MAX, SKUS_MAX,
    TITLE_BYTES_MAX, WAITING_ORDERS_MAX, WINDOW_MS_MAX,
};
use qiang_engine::promotion::{CallerRate, Channels, Limits, Price, Rate, Terms};
use qiang_engine::waiting_list::{Draw, WaitingList};
use qiang_engine::{PromotionId, SkuId, UnixMs};
use serde::Deserialize;
use serde::de::{Deserializer, Error};

use super::channels::{ChannelList, DeclaredChannels};
use super::items::CurrencyCode;
use super::json::{
    BoundedInt, BoundedUint, List, Nullable, Object, Text, TimeText, parse, present,
};
use super::keys::KeyLimits;
use super::query::check_in_path;
use crate::Problem;
use crate::cluster_config::{ATTEMPTS_MAX, RETENTION_MS_MAX};
use crate::limits::CENTS_MAX;
use crate::request::offer::Offer;

/// The highest promotion version that a request may give. Some JSON parsers round larger numbers.
const VERSION_MAX: u64 = CENTS_MAX;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct CreateBody {
    promotion_id: PromotionId,
    quantity: BoundedUint<0, QUANTITY_MAX>,
    #[serde(default, deserialize_with = "present")]
    kind: Option<BoundedUint<0, { u32::MAX as u64 }>>,
    #[serde(default, deserialize_with = "present")]
    title: Option<Text<TITLE_BYTES_MAX>>,
    #[serde(default, deserialize_with = "present")]
    sku_ids: Option<SkuIds>,
    // Responses show null for absent values. Null is accepted here, so that a client can copy the
    // terms from a response into a new promotion.
    starts_at: Option<TimeText>,
    ends_at: Option<TimeText>,
    #[serde(default, deserialize_with = "present")]
    limits: Option<Object<LimitsBody>>,
    rate: Option<Object<RateBody>>,
    #[serde(default, deserialize_with = "present")]
    payment_timeout_ms: Option<BoundedUint<1, PAYMENT_TIMEOUT_MS_MAX>>,
    #[serde(default, deserialize_with = "present")]
    channels: Option<ChannelList>,
    price: Option<Object<PriceBody>>,
    waiting_list: Option<Object<WaitingListBody>>,
    draw: Option<Object<DrawBody>>,
    pools: Option<PoolIds>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ChangeBody {
    #[serde(default, deserialize_with = "present")]
    expected_version: Option<BoundedUint<1, VERSION_MAX>>,
    #[serde(default, deserialize_with = "present")]
    add_quantity: Option<BoundedInt<QUANTITY_MAX>>,
    #[serde(default, deserialize_with = "present")]
    title: Option<Nullable<Text<TITLE_BYTES_MAX>>>,
    #[serde(default, deserialize_with = "present")]
    sku_ids: Option<Nullable<SkuIds>>,
    #[serde(default, deserialize_with = "present")]
    starts_at: Option<Nullable<TimeText>>,
    #[serde(default, deserialize_with = "present")]
    ends_at: Option<Nullable<TimeText>>,
    #[serde(default, deserialize_with = "present")]
    limits: Option<Nullable<Object<LimitsBody>>>,
    #[serde(default, deserialize_with = "present")]
    rate: Option<Nullable<Object<RateBody>>>,
    #[serde(default, deserialize_with = "present")]
    payment_timeout_ms: Option<Nullable<BoundedUint<1, PAYMENT_TIMEOUT_MS_MAX>>>,
    #[serde(default, deserialize_with = "present")]
    channels: Option<Nullable<ChannelList>>,
    #[serde(default, deserialize_with = "present")]
    price: Option<Nullable<Object<PriceBody>>>,
    #[serde(default, deserialize_with = "present")]
    waiting_list: Option<Nullable<Object<WaitingListBody>>>,
    #[serde(default, deserialize_with = "present")]
    draw: Option<Object<DrawBody>>,
    #[serde(default, deserialize_with = "present")]
    pools: Option<Nullable<PoolIds>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct LimitsBody {
    per_order: Option<BoundedUint<1, QUANTITY_MAX>>,
    per_pin: Option<BoundedUint<1, QUANTITY_MAX>>,
    per_ip: Option<BoundedUint<1, QUANTITY_MAX>>,
    unpaid_per_pin: Option<BoundedUint<1, QUANTITY_MAX>>,
    ipv6_prefix: Option<BoundedUint<1, 128>>,
    per_key: Option<KeyLimits>,
    period_ms: Option<BoundedUint<1, RETENTION_MS_MAX>>,
    unpaid_counts_cancels: Option<bool>,
    count_waiting: Option<bool>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RateBody {
    window_ms: BoundedUint<1, WINDOW_MS_MAX>,
    attempts: Option<BoundedUint<0, ATTEMPTS_MAX>>,
    per_pin: Option<BoundedUint<1, QUANTITY_MAX>>,
    per_ip: Option<BoundedUint<1, QUANTITY_MAX>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct WaitingListBody {
    max: BoundedUint<1, { WAITING_ORDERS_MAX as u64 }>,
    strict: Option<bool>,
    payment_timeout_ms: Option<BoundedUint<1, PAYMENT_TIMEOUT_MS_MAX>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct DrawBody {
    at: TimeText,
}

/// The pools of a promotion, without duplicates.
#[derive(Debug, Default)]
struct PoolIds(Vec<PromotionId>);

impl<'de> Deserialize<'de> for PoolIds {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let ids = List::<PromotionId, 0, POOLS_MAX>::deserialize(deserializer)?.0;
        match (1..ids.len()).find(|at| ids[..*at].contains(&ids[*at])) {
            Some(at) => Err(D::Error::custom(format_args!("{} is given twice", ids[at]))),
            None => Ok(PoolIds(ids)),
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PriceBody {
    /// Absent or null for a promotion with one price.
    original_cents: Option<BoundedUint<0, CENTS_MAX>>,
    promotion_cents: BoundedUint<0, CENTS_MAX>,
    currency: CurrencyCode,
}

type SkuIds = List<SkuId, 0, SKUS_MAX>;

fn sku_ids(list: Option<SkuIds>) -> Vec<String> {
    list.into_iter().flat_map(|list| list.0).map(|id| id.to_string()).collect()
}

impl From<Object<LimitsBody>> for Limits {
    fn from(Object(body): Object<LimitsBody>) -> Self {
        Limits {
            per_order: body.per_order.map(BoundedUint::u32),
            per_pin: body.per_pin.map(BoundedUint::u32),
            per_ip: body.per_ip.map(BoundedUint::u32),
            unpaid_per_pin: body.unpaid_per_pin.map(BoundedUint::u32),
            ipv6_prefix: body.ipv6_prefix.map(|bits| u8::try_from(bits.0).expect("at most 128")),
            per_key: body.per_key.unwrap_or_default().0,
            period_ms: body.period_ms.map(|ms| ms.0),
            unpaid_counts_cancels: body.unpaid_counts_cancels.unwrap_or_default(),
            ignores_waiting: body.count_waiting == Some(false),
        }
    }
}

/// Splits `rate` into the limit that all callers share and the limit for each caller.
fn rates_of(body: Option<Object<RateBody>>) -> Result<(Option<Rate>, Option<CallerRate>), Problem> {
    let Some(Object(body)) = body else {
        return Ok((None, None));
    };

    let window_ms = body.window_ms.0;
    let per_pin = body.per_pin.map(BoundedUint::u32);
    let per_ip = body.per_ip.map(BoundedUint::u32);
    let shared = body.attempts.map(|BoundedUint(attempts)| Rate { window_ms, attempts });
    let for_caller = per_pin.or(per_ip).map(|_| CallerRate { window_ms, per_pin, per_ip });

    if shared.is_none() && for_caller.is_none() {
        let what = "is missing: a rate needs attempts, per_pin or per_ip";
        return Err(Problem::invalid("rate.attempts", what));
    }
    Ok((shared, for_caller))
}

impl From<Object<WaitingListBody>> for WaitingList {
    fn from(Object(body): Object<WaitingListBody>) -> Self {
        WaitingList {
            max: body.max.u32(),
            strict: body.strict.unwrap_or_default(),
            payment_timeout_ms: body.payment_timeout_ms.map(|ms| ms.0),
        }
    }
}

/// A draw with a new secret seed.
fn new_draw(Object(body): Object<DrawBody>) -> Result<Draw, Problem> {
    let seed = ring::rand::generate(&ring::rand::SystemRandom::new()).map_err(|_| {
        Problem::unavailable_because("the operating system gave no random seed; nothing was done")
    })?;
    Ok(Draw::new(body.at.0, seed.expose()))
}

impl From<Object<PriceBody>> for Price {
    fn from(Object(body): Object<PriceBody>) -> Self {
        Price {
            original_cents: body.original_cents.unwrap_or(body.promotion_cents).0,
            promotion_cents: body.promotion_cents.0,
            currency: body.currency.0.as_str().to_owned(),
        }
    }
}

/// Parses a request to create a promotion.
///
/// # Errors
/// 400 `invalid_request`, naming the invalid field.
pub fn parse_create(body: &[u8], declared: &dyn DeclaredChannels) -> Result<Offer, Problem> {
    parse_offer(body, |list| channels_of(list, declared))
}

/// Without a list, a promotion is sold on all channels that exist now.
fn channels_of(
    list: Option<ChannelList>,
    declared: &dyn DeclaredChannels,
) -> Result<Channels, Problem> {
    match list {
        Some(list) => list.checked(declared),
        None => Ok(Channels::by_default(&declared.declared_channels())),
    }
}

fn parse_offer(
    body: &[u8],
    channels: impl FnOnce(Option<ChannelList>) -> Result<Channels, Problem>,
) -> Result<Offer, Problem> {
    let Object(body) = parse::<Object<CreateBody>>(body)?;
    let (rate, caller_rate) = rates_of(body.rate)?;

    let terms = Terms {
        kind: body.kind.map_or(0, BoundedUint::u32),
        title: body.title.map_or_default(|title| title.0),
        sku_ids: sku_ids(body.sku_ids),
        starts_at: body.starts_at.map(|time| time.0),
        ends_at: body.ends_at.map(|time| time.0),
        limits: body.limits.map_or_default(Limits::from),
        rate,
        payment_timeout_ms: body.payment_timeout_ms.map_or(PAYMENT_TIMEOUT_MS_DEFAULT, |ms| ms.0),
        channels: channels(body.channels)?,
        price: body.price.map(Price::from),
        waiting_list: body.waiting_list.map(WaitingList::from),
        draw: body.draw.map(new_draw).transpose()?,
        pools: body.pools.unwrap_or_default().0,
        caller_rate,
        imported_quantity: None,
    };

    check_order(terms.starts_at, terms.ends_at)?;
    check_draw(&terms)?;
    if terms.pools.contains(&body.promotion_id) {
        return Err(Problem::invalid("pools", "a promotion cannot be its own pool"));
    }
    check_in_path("promotion_id", body.promotion_id.as_str())?;

    Ok(Offer { promotion_id: body.promotion_id, quantity: body.quantity.0, terms: Box::new(terms) })
}

/// Like [`parse_create`], but for stored terms. It accepts undeclared channels, and returns an
/// error as a plain string.
pub fn read_offer(body: &[u8]) -> Result<Offer, String> {
    let channels = |list: Option<_>| Ok(list.map_or(Channels::ALL, ChannelList::unchecked));
    parse_offer(body, channels).map_err(|problem| problem.detail().to_owned())
}

/// Parses a request to change a promotion.
///
/// # Errors
/// 400 `invalid_request`, naming the invalid field.
pub fn parse_change(
    body: &[u8],
    declared: &dyn DeclaredChannels,
) -> Result<PromotionChange, Problem> {
    let Object(body) = parse::<Object<ChangeBody>>(body)?;

    let (rate, caller_rate) = body.rate.map(|rate| rates_of(rate.0)).transpose()?.unzip();

    Ok(PromotionChange {
        expected_version: body.expected_version.map(|version| version.0),
        add_quantity: body.add_quantity.map(|add| add.0),
        title: body.title.map(|title| title.0.map_or_default(|title| title.0)),
        starts_at: body.starts_at.map(|time| time.0.map(|time| time.0)),
        ends_at: body.ends_at.map(|time| time.0.map(|time| time.0)),
        limits: body.limits.map(|limits| limits.0.map_or_default(Limits::from)),
        rate,
        payment_timeout_ms: body
            .payment_timeout_ms
            .map(|ms| ms.0.map_or(PAYMENT_TIMEOUT_MS_DEFAULT, |ms| ms.0)),
        channels: body.channels.map(|list| channels_of(list.0, declared)).transpose()?,
        price: body.price.map(|price| price.0.map(Price::from)),
        caller_rate,
        waiting_list: body.waiting_list.map(|list| list.0.map(WaitingList::from)),
        draw_at: body.draw.map(|Object(draw)| draw.at.0),
        pools: body.pools.map(|pools| pools.0.unwrap_or_default().0),
        sku_ids: body.sku_ids.map(|list| sku_ids(list.0)),
        ..PromotionChange::default()
    })
}

fn check_draw(terms: &Terms) -> Result<(), Problem> {
    if terms.draw.is_some() && terms.waiting_list.is_none() {
        return Err(Problem::invalid("draw", "needs a waiting_list"));
    }
    if terms.has_draw_outside_sale() {
        let what = "must be later than starts_at and earlier than ends_at";
        return Err(Problem::invalid("draw.at", what));
    }
    Ok(())
}

fn check_order(starts_at: Option<UnixMs>, ends_at: Option<UnixMs>) -> Result<(), Problem> {
    match (starts_at, ends_at) {
        (Some(start), Some(end)) if end <= start => {
            Err(Problem::invalid("ends_at", "must be later than starts_at"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
