//! The JSON view of a promotion.
//!
//! Invariant: an unset value is written as null. The exception is a term that was added after the
//! first release: it is omitted if unset. The seed of a draw is shown only after the draw.

use std::borrow::Cow;
use std::collections::BTreeMap;

use hex::Hex;
use qiang_engine::availability::{Cause, Conditions, Obstacle, Sources};
use qiang_engine::promotion::{Channels, Limits, Price, PromotionState, PromotionView, Terms};
use qiang_engine::routing::shard_of;
use qiang_engine::waiting_list::{Draw, Kept, WaitingList};
use qiang_engine::{PromotionId, Rejection, UnixMs};
use serde::{Deserialize, Serialize, Serializer};

use super::Text;
use super::money_json::RevenueJson;
use super::time::Time;
use crate::Problem;

/// The terms of a promotion, as shown in promotions and in flows.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TermsJson<'a> {
    pub kind: u32,
    pub title: Text<'a>,
    pub sku_ids: Cow<'a, [String]>,
    pub starts_at: Option<Time>,
    pub ends_at: Option<Time>,
    pub limits: LimitsJson<'a>,
    pub rate: Option<RateJson>,
    pub payment_timeout_ms: u64,
    pub channels: ChannelNames<'a>,
    pub price: Option<Cow<'a, Price>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_list: Option<WaitingListJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub draw: Option<DrawJson>,
    #[serde(skip_serializing_if = "<[PromotionId]>::is_empty")]
    pub pools: Cow<'a, [PromotionId]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub imported_quantity: Option<u64>,
}

/// The original terms of a promotion. A repeated create request is compared with these terms to
/// detect a retry.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct CreatedTermsJson<'a> {
    #[serde(flatten)]
    pub terms: TermsJson<'a>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub default_channels: bool,
}

impl<'a> From<&'a Terms> for CreatedTermsJson<'a> {
    fn from(terms: &'a Terms) -> Self {
        CreatedTermsJson {
            terms: terms.into(),
            default_channels: terms.channels.is_declared_by_default(),
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct WaitingListJson {
    pub max: u32,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub strict: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payment_timeout_ms: Option<u64>,
}

impl From<WaitingList> for WaitingListJson {
    fn from(list: WaitingList) -> Self {
        WaitingListJson {
            max: list.max,
            strict: list.strict,
            payment_timeout_ms: list.payment_timeout_ms,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct DrawJson {
    pub at: Time,
    pub commitment: Hex<[u8; 32]>,
    pub seed: Option<Hex<[u8; 32]>>,
}

impl From<&Draw> for DrawJson {
    fn from(draw: &Draw) -> Self {
        DrawJson {
            at: Time(draw.at),
            commitment: Hex(draw.commitment()),
            seed: draw.revealed_seed().map(Hex),
        }
    }
}

/// A promotion's rate limits. All callers share `attempts`, while `per_pin` and `per_ip` apply to
/// each caller. All three use the same window.
#[derive(Debug, Serialize, Deserialize)]
pub struct RateJson {
    pub window_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub per_pin: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub per_ip: Option<u32>,
}

impl RateJson {
    fn of(terms: &Terms) -> Option<Self> {
        let shared = terms.rate;
        let for_caller = terms.caller_rate;
        let window_ms = shared.map(|rate| rate.window_ms);
        Some(RateJson {
            window_ms: window_ms.or(for_caller.map(|rate| rate.window_ms))?,
            attempts: shared.map(|rate| rate.attempts),
            per_pin: for_caller.and_then(|rate| rate.per_pin),
            per_ip: for_caller.and_then(|rate| rate.per_ip),
        })
    }
}

impl<'a> From<&'a Terms> for TermsJson<'a> {
    fn from(terms: &'a Terms) -> Self {
        TermsJson {
            kind: terms.kind,
            title: terms.title.as_str().into(),
            sku_ids: terms.sku_ids.as_slice().into(),
            starts_at: terms.starts_at.map(Time),
            ends_at: terms.ends_at.map(Time),
            limits: (&terms.limits).into(),
            rate: RateJson::of(terms),
            payment_timeout_ms: terms.payment_timeout_ms,
            channels: ChannelNames::Of(&terms.channels),
            price: terms.price.as_ref().map(Cow::Borrowed),
            waiting_list: terms.waiting_list.map(WaitingListJson::from),
            draw: terms.draw.as_ref().map(DrawJson::from),
            pools: Cow::Borrowed(&terms.pools),
            imported_quantity: terms.imported_quantity,
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LimitsJson<'a> {
    pub per_order: Option<u32>,
    pub per_pin: Option<u32>,
    pub per_ip: Option<u32>,
    // The published API omits the fields below when they are unset, so a client that knows only the
    // three limits above reads back the object that it sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unpaid_per_pin: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ipv6_prefix: Option<u8>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub per_key: BTreeMap<Text<'a>, u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub period_ms: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unpaid_counts_cancels: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count_waiting: Option<bool>,
}

impl<'a> From<&'a Limits> for LimitsJson<'a> {
    fn from(limits: &'a Limits) -> Self {
        LimitsJson {
            per_order: limits.per_order,
            per_pin: limits.per_pin,
            per_ip: limits.per_ip,
            unpaid_per_pin: limits.unpaid_per_pin,
            ipv6_prefix: limits.ipv6_prefix,
            per_key: limits
                .per_key
                .iter()
                .map(|key| (key.name.as_str().into(), key.units))
                .collect(),
            period_ms: limits.period_ms,
            unpaid_counts_cancels: limits.unpaid_counts_cancels,
            count_waiting: limits.ignores_waiting.then_some(false),
        }
    }
}

/// A set of channels as a list of their names.
#[derive(Debug, Default, Deserialize)]
#[serde(untagged)]
pub enum ChannelNames<'a> {
    #[default]
    Absent,
    Read(Vec<String>),
    #[serde(skip)]
    Of(&'a Channels),
}

impl Serialize for ChannelNames<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Absent => serializer.serialize_none(),
            Self::Read(names) => names.serialize(serializer),
            Self::Of(channels) => serializer.collect_seq(channels.names()),
        }
    }
}

/// A page of promotions in the order of their ids.
#[derive(Debug, Serialize, Deserialize)]
pub struct PromotionsPage<T> {
    pub promotions: Vec<T>,
    /// The value of `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct CallOffProgressJson<'a> {
    #[serde(flatten)]
    pub promotion: PromotionJson<'a>,
    /// Whether no order is left to release.
    pub done: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct PromotionJson<'a> {
    pub promotion_id: Text<'a>,
    #[serde(flatten)]
    pub terms: TermsJson<'a>,
    pub quantity: u64,
    pub original: u64,
    pub added: i64,
    pub remaining: u64,
    #[serde(default)]
    pub available: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept: Option<Cow<'a, Kept>>,
    pub held: u64,
    pub attempts: u64,
    pub granted: u64,
    pub returned: u64,
    pub confirmed: u64,
    #[serde(flatten)]
    pub revenue: RevenueJson<'a>,
    pub state: Text<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub called_off_at: Option<Time>,
    #[serde(flatten)]
    pub buying: Option<BuyingJson<'a>>,
    pub price_state: Text<'a>,
    pub current_price_cents: Option<u64>,
    pub shard: u16,
    pub version: u64,
    pub created_at: Time,
}

/// Whether anyone can buy, and why not.
#[derive(Debug, Serialize, Deserialize)]
pub struct BuyingJson<'a> {
    pub buyable: bool,
    /// The code of the first obstacle.
    pub reason: Option<Text<'a>>,
    pub obstacles: Vec<ObstacleJson<'a>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ObstacleJson<'a> {
    pub code: Text<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pool: Option<Text<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Time>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub kept: bool,
}

impl<'a> From<Obstacle<'a>> for ObstacleJson<'a> {
    fn from(Obstacle { cause, pool }: Obstacle<'a>) -> Self {
        ObstacleJson {
            code: error_code(cause).into(),
            pool: pool.map(|id| id.as_str().into()),
            until: match cause {
                Cause::NotStarted { until } | Cause::DrawPending { until } => Some(Time(until)),
                _ => None,
            },
            kept: cause == Cause::Kept,
        }
    }
}

impl<'a> PromotionJson<'a> {
    /// Builds the view that a node serves, which also says whether anyone can buy.
    pub fn live(view: &'a PromotionView, conditions: Conditions) -> Self {
        let stored = Self::new(view, conditions.now);
        let Some(sources) = Sources::of(view) else {
            return stored;
        };

        let availability = sources.availability(conditions);
        let (price_state, current_price_cents) =
            current_price(&view.promotion.terms, availability.has_sale_price);
        let buying = BuyingJson {
            buyable: availability.cause.is_none(),
            reason: availability.cause.map(|cause| error_code(cause).into()),
            obstacles: sources.obstacles(conditions).map(ObstacleJson::from).collect(),
        };

        PromotionJson {
            buying: Some(buying),
            price_state: price_state.into(),
            current_price_cents,
            ..stored
        }
    }

    /// Builds the view of the stored promotion alone, with its state at `now`. The price follows
    /// that state.
    pub fn new(view: &'a PromotionView, now: UnixMs) -> Self {
        let promotion = &view.promotion;
        let terms = &*promotion.terms;
        let counters = &promotion.counters;
        let state = view.state(now);
        let (price_state, current_price_cents) =
            current_price(terms, state == PromotionState::Active);

        PromotionJson {
            promotion_id: promotion.id.as_str().into(),
            terms: terms.into(),
            quantity: counters.original,
            original: counters.original,
            added: counters.added,
            remaining: counters.remaining,
            available: view.available(),
            waiting: view.waiting,
            kept: view.kept.as_ref().map(Cow::Borrowed),
            held: counters.held,
            attempts: view.attempts,
            granted: counters.granted,
            returned: counters.returned,
            confirmed: counters.confirmed,
            revenue: RevenueJson::of(promotion),
            state: state.as_str().into(),
            called_off_at: promotion.call_off_time().map(Time),
            buying: None,
            price_state: price_state.into(),
            current_price_cents,
            shard: shard_of(&promotion.id).0,
            version: promotion.version,
            created_at: Time(promotion.created_at),
        }
    }
}

/// The error code that a grab gets.
pub(super) fn error_code(cause: Cause) -> &'static str {
    let rejected = |code| Problem::from(Rejection::new(code, None));
    cause.rejection().map_or_else(Problem::unavailable, rejected).code()
}

/// Which price applies, and its amount in cents.
pub(super) fn current_price(terms: &Terms, is_on_sale: bool) -> (&'static str, Option<u64>) {
    let price = terms.price.as_ref();
    if is_on_sale {
        ("promotion", price.map(|price| price.promotion_cents))
    } else {
        ("original", price.map(|price| price.original_cents))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use qiang_engine::money::Revenue;
    use qiang_engine::promotion::{Channel, Counters, Promotion, Rate};
    use serde_json::{Value, json};
    use std::sync::Arc;

    fn view(terms: Terms, remaining: u64) -> PromotionView {
        let terms = Arc::new(terms);
        let counters = Counters {
            original: 100,
            added: -10,
            remaining,
            held: 90 - remaining,
            granted: 90 - remaining,
            ..Counters::default()
        };
        let promotion = Promotion {
            id: PromotionId::new("A").unwrap(),
            terms: terms.clone(),
            created_terms: terms,
            counters,
            stopped: false,
            closed: None,
            version: 3,
            created_at: UnixMs(1000),
            revenue: Revenue::default(),
            called_off_at: None,
        };
        PromotionView {
            promotion,
            attempts: 7,
            waiting: None,
            pool_remaining: None,
            kept: None,
            pools: None,
        }
    }

    fn to_json(view: &PromotionView, now: u64) -> Value {
        let conditions = Conditions { now: UnixMs(now), ..Conditions::default() };
        serde_json::to_value(PromotionJson::live(view, conditions)).unwrap()
    }

    #[test]
    fn a_promotion_shows_every_documented_field() {
        let terms = Terms {
            kind: 1,
            title: "Phone −500".to_owned(),
            sku_ids: vec!["100012043978".to_owned()],
            starts_at: Some(UnixMs(2000)),
            ends_at: Some(UnixMs(9000)),
            limits: Limits { per_order: Some(2), ..Limits::default() },
            rate: Some(Rate { window_ms: 60_000, attempts: 5 }),
            payment_timeout_ms: 30_000,
            channels: [Channel::Web, Channel::App].into_iter().collect(),
            price: Some(Price {
                original_cents: 2,
                promotion_cents: 1,
                currency: "CNY".to_owned(),
            }),
            ..Terms::default()
        };
        let expected = json!({
            "promotion_id": "A", "kind": 1, "title": "Phone −500", "sku_ids": ["100012043978"], "quantity": 100,
            "starts_at": "1970-01-01T00:00:02.000Z", "ends_at": "1970-01-01T00:00:09.000Z",
            "limits": {"per_order": 2, "per_pin": null, "per_ip": null},
            "rate": {"window_ms": 60000, "attempts": 5}, "payment_timeout_ms": 30000, "channels": ["app", "web"],
            "price": {"original_cents": 2, "promotion_cents": 1, "currency": "CNY"},
            "original": 100, "added": -10, "remaining": 40, "available": 40, "held": 50, "attempts": 7, "granted": 50, "returned": 0,
            "revenue": [], "revenue_incomplete": false, "buyable": true, "reason": null, "obstacles": [],
            "confirmed": 0, "state": "active", "price_state": "promotion", "current_price_cents": 1,
            "shard": shard_of(&PromotionId::new("A").unwrap()).0, "version": 3,
            "created_at": "1970-01-01T00:00:01.000Z",
        });
        assert_eq!(to_json(&view(terms, 40), 3000), expected);
    }

    #[test]
    fn the_price_follows_the_state() {
        let price =
            Some(Price { original_cents: 2, promotion_cents: 1, currency: "CNY".to_owned() });
        let terms = Terms {
            starts_at: Some(UnixMs(2000)),
            ends_at: Some(UnixMs(9000)),
            price,
            ..Terms::default()
        };
        for (remaining, now, state, price_state, cents) in [
            (40, 1999, "scheduled", "original", 2),
            (40, 2000, "active", "promotion", 1),
            (0, 2000, "sold_out", "original", 2),
            (40, 9000, "ended", "original", 2),
        ] {
            let to_json = to_json(&view(terms.clone(), remaining), now);
            let seen =
                (&to_json["state"], &to_json["price_state"], &to_json["current_price_cents"]);
            assert_eq!(seen, (&json!(state), &json!(price_state), &json!(cents)));
        }
    }

    #[test]
    fn an_unavailable_node_sells_nothing_and_keeps_the_price() {
        let view = view(Terms::default(), 40);
        let conditions = Conditions { is_unavailable: true, ..Conditions::default() };
        let shown = json!(PromotionJson::live(&view, conditions));
        assert_eq!([&shown["reason"], &shown["price_state"]], ["unavailable", "promotion"]);
    }

    #[test]
    fn a_member_is_not_judged_without_its_pools() {
        let pools = vec![PromotionId::new("hall").unwrap()];
        let mut member = view(Terms { pools, ..Terms::default() }, 40);
        member.set_pools(&[None]);
        let purged = json!([{"code": "promotion_not_found", "pool": "hall"}]);
        assert_eq!(to_json(&member, 0)["obstacles"], purged);

        member.limit_to_protocol(qiang_engine::protocol::POOL_DETAILS - 1);
        assert_eq!(to_json(&member, 0).get("buyable"), None);
    }

    #[test]
    fn absent_values_are_null() {
        let to_json = to_json(&view(Terms::default(), 40), 0);
        for field in ["starts_at", "ends_at", "rate", "price", "current_price_cents"] {
            assert_eq!(to_json.get(field), Some(&Value::Null), "{field}");
        }
    }
}
