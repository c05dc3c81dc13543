//! Serializes the state of all shards at one cursor: a head line, the promotions, then the orders.
//!
//! Invariant: the lines hold every fact that the engine keeps about a promotion or an order,
//! except for the seed of a draw that has not taken place, and the former owners who added keys.

use std::io::{self, Write};
use std::net::IpAddr;

use hex::Hex;
use qiang_engine::erasure::known_ip;
use qiang_engine::order::{Order, OrderState, Reuse};
use qiang_engine::promotion::{CloseReason, PromotionView};
use qiang_engine::routing::shard_of;
use qiang_engine::shard::DecisionContext;
use qiang_engine::{PromotionId, Shard, UnixMs};
use serde::{Deserialize, Serialize};

use super::Text;
use super::cursor::Cursor;
use super::money_json::RefundJson;
use super::order_extras::{KeyHashJson, LineJson, PoolItemJson, ticket_json};
use super::order_view::{known_pin, missing_of};
use super::promotion_view::{CreatedTermsJson, PromotionJson};
use super::time::Time;

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename = "snapshot")]
pub struct SnapshotHeadJson {
    pub cursor: Cursor,
    pub history: String,
    pub at: Time,
    /// The number of promotion lines that follow.
    pub promotions: usize,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename = "promotion")]
pub struct SnapshotPromotionJson<'a> {
    #[serde(flatten)]
    pub view: PromotionJson<'a>,
    pub stopped: bool,
    pub closed: Option<Text<'a>>,
    pub closed_at: Option<Time>,
    /// Orders that were granted until this time are not paid late. Unlike the view's
    /// `called_off_at`, it stays after a reopening.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_called_off_at: Option<Time>,
    pub created_terms: CreatedTermsJson<'a>,
    /// False if an earlier qiang version created the promotion, and its `revenue_counted` flow has
    /// not been written yet.
    #[serde(default)]
    pub revenue_counted: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename = "order")]
pub struct SnapshotOrderJson<'a> {
    pub order_id: Text<'a>,
    pub state: Text<'a>,
    pub pin: Option<Text<'a>>,
    pub granted_pin: Option<Text<'a>>,
    pub ip: Option<IpAddr>,
    pub channel: Option<Text<'a>>,
    pub granted_at: Option<Time>,
    pub pay_by: Option<Time>,
    pub closed_at: Option<Time>,
    pub reason: Option<Text<'a>>,
    pub confirmed_at: Option<Time>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refunds: Vec<RefundJson<'a>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<Text<'a>>,
    pub items: Vec<LineJson<'a>>,
    /// The order's lines as the engine stores them, including the lines of pools. Omitted if they
    /// would add no information to `items`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<LineJson<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub draw_entry: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub served: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shrunk: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub served_quantity: Option<u32>,
    /// When the order joined its waiting list. Set only if the order was never served.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub joined_at: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ticket: Option<Hex<[u8; 8]>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pool_items: Vec<PoolItemJson<'a>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub key_hashes: Vec<KeyHashJson<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reuse: Option<Reuse>,
}

/// Every promotion, with the stock of its pools. `shards` must be all shards, in order.
pub fn promotion_views<'a>(shards: &'a [&'a Shard]) -> impl Iterator<Item = PromotionView> + 'a {
    let remaining = |pool: &PromotionId| {
        shards
            .get(usize::from(shard_of(pool).0))
            .and_then(|shard| shard.promotion(pool))
            .map_or(0, |pool| pool.counters.remaining)
    };

    let views = shards.iter().flat_map(|shard| {
        let context = DecisionContext::at(UnixMs(0));
        shard.promotions().filter_map(move |promotion| shard.view(&promotion.id, &context))
    });
    views.map(move |view| PromotionView {
        attempts: 0,
        pool_remaining: view.promotion.terms.pools.iter().map(remaining).min(),
        ..view
    })
}

/// Writes the first line of a snapshot.
pub fn write_head(head: &SnapshotHeadJson, out: &mut impl Write) -> io::Result<()> {
    write_line(head, out)
}

pub fn write_order(order: &Order, out: &mut impl Write) -> io::Result<()> {
    write_line(&order_json(order), out)
}

fn write_line(line: &impl Serialize, out: &mut impl Write) -> io::Result<()> {
    serde_json::to_writer(&mut *out, line)?;
    out.write_all(b"\n")
}

/// `now` is the time in the head line.
pub fn write_promotion(view: &PromotionView, now: UnixMs, out: &mut impl Write) -> io::Result<()> {
    let promotion = &view.promotion;
    let line = SnapshotPromotionJson {
        view: PromotionJson::new(view, now),
        stopped: promotion.stopped,
        closed: promotion.closed.map(|(reason, _)| match reason {
            CloseReason::Ended => "ended".into(),
            CloseReason::Deleted => "deleted".into(),
        }),
        closed_at: promotion.closed.map(|(_, at)| Time(at)),
        last_called_off_at: promotion.called_off_at.map(Time),
        created_terms: (&*promotion.created_terms).into(),
        revenue_counted: promotion.revenue.is_counted(),
    };

    write_line(&line, out)
}

fn order_json(order: &Order) -> SnapshotOrderJson<'_> {
    let buyer = order.buyer.as_ref();
    let pin = buyer.map(|buyer| &buyer.pin);
    let extras = order.extras();
    let was_granted = order.was_granted();

    let has_lines = !extras.pools.is_empty() || !extras.abandoned.is_empty() || extras.is_offer();
    let lines: &[_] = if has_lines { order.lines() } else { &[] };
    let pool_item = |(pool, units)| PoolItemJson::new(pool, Some(units), &extras.pools);

    SnapshotOrderJson {
        order_id: order.order_id.as_str().into(),
        state: order.state.as_str().into(),
        pin: pin.and_then(known_pin),
        granted_pin: order.granted_pin.as_ref().or(pin).and_then(known_pin),
        ip: buyer.and_then(|buyer| known_ip(buyer.ip)),
        channel: buyer.map(|buyer| buyer.channel.as_str().into()),
        granted_at: was_granted.then_some(Time(order.granted_at)),
        pay_by: was_granted.then_some(Time(order.pay_by)),
        closed_at: order.state.closed_at().map(Time),
        reason: match order.state {
            OrderState::Returned { reason, .. } => Some(reason.as_str().into()),
            _ => None,
        },
        confirmed_at: order.confirmed_at().map(Time),
        refunds: RefundJson::list(order.refunded()),
        missing: missing_of(order),
        items: order.items.iter().map(|item| LineJson::of_item(item, order)).collect(),
        lines: lines.iter().map(|line| LineJson::new(line, extras)).collect(),
        draw_entry: extras.listing.map(|listing| listing.in_draw),
        served: extras.listing.map(|listing| listing.served),
        shrunk: extras.listing.and_then(|listing| listing.is_shrunk.then_some(true)),
        served_quantity: extras.served_units(),
        joined_at: (buyer.is_some() && !was_granted).then_some(Time(order.granted_at)),
        ticket: match order.state {
            OrderState::Waiting { ticket } => Some(ticket_json(ticket)),
            _ => None,
        },
        pool_items: order.pool_units().into_iter().map(pool_item).collect(),
        key_hashes: extras.keys.iter().map(KeyHashJson::from).collect(),
        revision: extras.checkout.map(|checkout| checkout.revision.get()),
        reuse: extras.checkout.map(|checkout| checkout.reuse),
    }
}
