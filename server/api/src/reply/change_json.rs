//! Serializes the events of `GET /v1/changes`.
//!
//! Invariant: all order events of one type have the same fields. A value that the log does not
//! contain is written as `null`. The exceptions are the fields about money, waiting lists, pools,
//! keys, exchanges, missing stock and orders that are held again, which are omitted if unused.

use std::net::IpAddr;

use hex::Hex;
use qiang_engine::change::{Attribution, ChangeEvent, EventItem, OrderEvent, OrderEventKind};
use qiang_engine::erasure::{ErasedOrderIds, known_ip};
use qiang_engine::order::{OrderExtras, ReturnReason};
use qiang_engine::promotion::{Channel, CloseReason};
use qiang_engine::{OrderId, Pin, PromotionId};
use serde::{Deserialize, Serialize, Serializer};

use super::Text;
use super::cursor::Cursor;
use super::flow_lines::{CalledOffJson, ChangedJson, CreatedJson, changed_json, created};
use super::money_json::AmountJson;
use super::order_extras::{KeyHashJson, PoolItemJson, ticket_json};
use super::order_view::{AdditionJson, currency_of};
use super::promotion_view::DrawJson;
use super::time::Time;

/// A change or a flow of any type, as a client reads it.
#[derive(Debug, Deserialize)]
pub struct FeedLineJson {
    pub cursor: Cursor,
    #[serde(rename = "type")]
    pub kind: String,
    pub at: Time,
    /// The log index. Flows have this field, and changes do not.
    pub index: Option<u64>,
    pub promotion_id: Option<String>,
    pub order_id: Option<String>,
    #[serde(default)]
    pub order_ids: Vec<String>,
    #[serde(default)]
    pub items: Vec<EventItemJson<'static>>,
    pub draw: Option<DrawJson>,
    pub draw_entry: Option<bool>,
    pub position: Option<u32>,
}

#[derive(Serialize)]
struct ChangeEventJson<'a> {
    cursor: Cursor,
    #[serde(rename = "type")]
    kind: &'static str,
    at: Time,
    /// The name of the token that made the change. Set only for audited changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    by: Option<&'a str>,
    /// Set if the change repeats one that the cluster has lost.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    recovered: bool,
    #[serde(flatten)]
    body: ChangeBodyJson<'a>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum ChangeBodyJson<'a> {
    Order {
        order_id: &'a OrderId,
        pin: Option<&'a Pin>,
        #[serde(flatten)]
        facts: OrderFactsJson<'a>,
        items: EventItemsJson<'a>,
        #[serde(skip_serializing_if = "<[PromotionId]>::is_empty")]
        missing: &'a [PromotionId],
        #[serde(skip_serializing_if = "Vec::is_empty")]
        amounts: Vec<AmountJson<'a>>,
        #[serde(flatten)]
        extras: Option<EventExtrasJson<'a>>,
    },
    Created(CreatedJson<'a>),
    Changed(ChangedJson<'a>),
    Closed {
        promotion_id: &'a PromotionId,
        reason: CloseReason,
    },
    CalledOff(CalledOffJson<'a>),
    Erased(&'a ErasedOrderIds),
}

/// The fields that depend on the type of an order event.
#[derive(Serialize)]
#[serde(untagged)]
enum OrderFactsJson<'a> {
    Granted {
        ip: Option<IpAddr>,
        channel: Option<&'a str>,
        pay_by: Time,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        again: bool,
    },
    Waiting {
        ip: Option<IpAddr>,
        channel: &'a str,
        ticket: Hex<[u8; 8]>,
    },
    Confirmed {},
    Returned {
        reason: ReturnReason,
        paid: bool,
        restocked: bool,
        before_grab: bool,
    },
    Changed {
        previous_pin: Option<&'a Pin>,
        pay_by: Option<Time>,
        reason: Option<ReturnReason>,
        paid: bool,
        restocked: Option<bool>,
        #[serde(skip_serializing_if = "Option::is_none")]
        position: Option<u32>,
    },
}

/// The fields of an order that uses a waiting list, pools or keys.
#[derive(Serialize)]
struct EventExtrasJson<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    draw_entry: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    served: Option<bool>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pool_items: Vec<PoolItemJson<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    key_hashes: Vec<KeyHashJson<'a>>,
}

struct EventItemsJson<'a>(&'a OrderEvent);

#[derive(Debug, Serialize, Deserialize)]
pub struct EventItemJson<'a> {
    pub promotion_id: Text<'a>,
    pub quantity: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub released: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub taken: Option<u32>,
    pub price_cents: Option<u64>,
    pub currency: Option<Text<'a>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub added: Vec<AdditionJson<'a>>,
}

impl Serialize for EventItemsJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.items.iter().map(|item| item_json(item, self.0)))
    }
}

pub fn write_change(
    cursor: u64,
    event: &ChangeEvent,
    attribution: &Attribution,
    out: &mut Vec<u8>,
) {
    let body = match event {
        ChangeEvent::Order(order) => ChangeBodyJson::Order {
            order_id: &order.order_id,
            pin: order.pin.as_ref(),
            facts: facts_of(&order.kind),
            items: EventItemsJson(order),
            missing: &order.missing,
            amounts: AmountJson::list(&order.amounts),
            extras: order.extras.as_deref().map(|extras| extras_json(extras, order)),
        },
        ChangeEvent::BuyerErased(erased) => ChangeBodyJson::Erased(&erased.ids),
        ChangeEvent::PromotionCreated(promotion) => ChangeBodyJson::Created(created(promotion)),
        ChangeEvent::PromotionChanged(changed) => ChangeBodyJson::Changed(changed_json(changed)),
        ChangeEvent::PromotionCalledOff(call_off) => ChangeBodyJson::CalledOff(call_off.into()),
        ChangeEvent::PromotionClosed { promotion_id, reason, .. } => {
            ChangeBodyJson::Closed { promotion_id, reason: *reason }
        }
    };

    let change = ChangeEventJson {
        cursor: Cursor(cursor),
        kind: event.type_name(),
        at: Time(event.at()),
        by: attribution.by.as_deref(),
        recovered: attribution.is_recovered,
        body,
    };
    serde_json::to_writer(out, &change)
        .expect("writing to memory cannot fail, and all keys are strings");
}

fn facts_of(kind: &OrderEventKind) -> OrderFactsJson<'_> {
    match kind {
        OrderEventKind::Granted { ip, channel, pay_by, is_again } => OrderFactsJson::Granted {
            ip: *ip,
            channel: channel.as_ref().map(Channel::as_str),
            pay_by: Time(*pay_by),
            again: *is_again,
        },
        OrderEventKind::Waiting { ip, channel, ticket } => OrderFactsJson::Waiting {
            ip: known_ip(*ip),
            channel: channel.as_str(),
            ticket: ticket_json(*ticket),
        },
        OrderEventKind::Confirmed => OrderFactsJson::Confirmed {},
        OrderEventKind::Returned { release, paid, before_grab } => OrderFactsJson::Returned {
            reason: release.reason,
            paid: *paid,
            restocked: release.restocked,
            before_grab: *before_grab,
        },
        OrderEventKind::Changed { release, paid, pay_by, previous_pin } => {
            OrderFactsJson::Changed {
                previous_pin: previous_pin.as_ref(),
                pay_by: pay_by.map(Time),
                reason: release.map(|release| release.reason),
                paid: *paid,
                restocked: release.map(|release| release.restocked),
                position: None,
            }
        }
        OrderEventKind::WaitingChanged { is_moved } => OrderFactsJson::Changed {
            previous_pin: None,
            pay_by: None,
            reason: None,
            paid: false,
            restocked: None,
            position: is_moved.then_some(1),
        },
    }
}

fn extras_json<'a>(extras: &'a OrderExtras, order: &'a OrderEvent) -> EventExtrasJson<'a> {
    let pool_item = |pool: &'a EventItem| {
        let mut json = PoolItemJson::new(&pool.promotion_id, pool.quantity, &extras.pools);
        (json.released, json.taken) = moved_units(pool, order);
        json
    };

    EventExtrasJson {
        draw_entry: extras.listing.map(|listing| listing.in_draw),
        served: extras.listing.map(|listing| listing.served),
        pool_items: order.pools.iter().map(pool_item).collect(),
        key_hashes: extras.keys.iter().map(KeyHashJson::from).collect(),
    }
}

/// The fields `released` and `taken` of an item.
fn moved_units(item: &EventItem, order: &OrderEvent) -> (Option<u32>, Option<u32>) {
    let may_release = matches!(
        order.kind,
        OrderEventKind::Returned { .. }
            | OrderEventKind::Changed { .. }
            | OrderEventKind::WaitingChanged { .. }
    );
    (may_release.then_some(item.released), (item.taken > 0).then_some(item.taken))
}

fn item_json<'a>(item: &'a EventItem, order: &'a OrderEvent) -> EventItemJson<'a> {
    let (released, taken) = moved_units(item, order);
    let additions = order.extras.iter().flat_map(|extras| {
        extras
            .additions
            .iter()
            .filter(|added| added.promotion_id == item.promotion_id && extras.is_own(added))
    });

    EventItemJson {
        promotion_id: item.promotion_id.as_str().into(),
        quantity: item.quantity,
        released,
        taken,
        price_cents: item.price.map(|price| price.cents),
        currency: currency_of(item.price.as_ref()),
        added: additions.map(AdditionJson::from).collect(),
    }
}
