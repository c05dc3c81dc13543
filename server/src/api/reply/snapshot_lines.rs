//! Serializes the state of all shards at one cursor: a head line, the promotions, then the orders.
//!
//! Invariant: the lines hold every fact that the engine keeps about a promotion or an order,
//! except for the seed of a draw that has not taken place.

use std::io::{self, Write};
use std::net::IpAddr;

use qiang_engine::codec::Since;
use qiang_engine::erasure::known_ip;
use qiang_engine::order::{CartRole, Order, OrderState, UnitPrice};
use qiang_engine::promotion::{CloseReason, PromotionView};
use qiang_engine::routing::shard_of;
use qiang_engine::shard::DecisionContext;
use qiang_engine::{OrderId, Pin, PromotionId, Shard, UnixMs};
use serde::Serialize;

use super::flow_lines::FlowCursor;
use super::order_extras::{KeyHashJson, LineJson, PoolItemJson, ticket_json};
use super::promotion_view::{CreatedTermsJson, PromotionJson};
use super::time::Time;
use crate::hex::HexBytes;

/// The first line of a snapshot.
#[derive(Debug, Serialize)]
#[serde(tag = "type", rename = "snapshot")]
pub(crate) struct SnapshotHeadJson {
    pub(crate) cursor: FlowCursor,
    pub(crate) history: String,
    pub(crate) at: Time,
    /// The number of promotion lines that follow.
    pub(crate) promotions: usize,
}

#[derive(Serialize)]
#[serde(tag = "type", rename = "promotion")]
struct SnapshotPromotionJson<'a> {
    #[serde(flatten)]
    view: PromotionJson<'a>,
    stopped: bool,
    closed: Option<CloseReason>,
    closed_at: Option<Time>,
    created_terms: CreatedTermsJson<'a>,
}

#[derive(Serialize)]
#[serde(tag = "type", rename = "order")]
struct SnapshotOrderJson<'a> {
    order_id: &'a OrderId,
    state: &'static str,
    pin: Option<&'a Pin>,
    granted_pin: Option<&'a Pin>,
    ip: Option<IpAddr>,
    channel: Option<&'a str>,
    granted_at: Option<Time>,
    pay_by: Option<Time>,
    closed_at: Option<Time>,
    reason: Option<&'static str>,
    items: Vec<LineJson<'a>>,
    /// The items and their pools as they are stored, if that differs from `items`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lines: Vec<LineJson<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    draw_entry: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    served: Option<bool>,
    /// When an order that was never served joined its waiting list.
    #[serde(skip_serializing_if = "Option::is_none")]
    joined_at: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ticket: Option<HexBytes<8>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pool_items: Vec<PoolItemJson<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    key_hashes: Vec<KeyHashJson<'a>>,
}

/// Every promotion, with the stock of its pools. `shards` must be all shards, in order.
pub(crate) fn promotion_views<'a>(
    shards: &'a [&'a Shard],
) -> impl Iterator<Item = PromotionView> + 'a {
    let remaining = |pool: &PromotionId| {
        let pool = shard_with(shards, pool).and_then(|shard| shard.promotion(pool));
        pool.map_or(0, |pool| pool.counters.remaining)
    };
    let views = shards.iter().flat_map(|shard| {
        let context = DecisionContext::at(UnixMs(0));
        shard
            .promotions()
            .filter_map(move |promotion| shard.view(&promotion.id, &context))
    });
    views.map(move |view| PromotionView {
        attempts: 0,
        pool_remaining: Since(view.promotion.terms.pools.iter().map(remaining).min()),
        ..view
    })
}

fn shard_with<'a>(shards: &[&'a Shard], id: &PromotionId) -> Option<&'a Shard> {
    shards.get(usize::from(shard_of(id).0)).copied()
}

/// Every order once, with what all its shards know about their lines. `shards` must be all shards,
/// in order.
pub(crate) fn whole_orders<'a>(shards: &'a [&'a Shard]) -> impl Iterator<Item = Order> + 'a {
    let is_first = |order: &Order| {
        let role = order.cart.as_deref().map(|cart| &cart.role);
        !matches!(role, Some(CartRole::Other { .. }))
    };
    let orders = shards.iter().flat_map(|shard| shard.orders());
    orders.filter(is_first).map(|mut order| {
        if order.cart.is_some() {
            let mut extras = order.extras().clone();
            (extras.keys, extras.abandoned) = Default::default();
            let prices = order.all_items().iter().map(|item| {
                let id = &item.promotion_id;
                let sub_order = shard_with(shards, id)?.order(&order.order_id)?;
                let own = sub_order.extras();
                extras.keys.extend(
                    own.keys
                        .iter()
                        .filter(|key| key.promotion_id == *id)
                        .cloned(),
                );
                extras
                    .abandoned
                    .extend(own.abandoned.contains(id).then(|| id.clone()));
                price_of(&sub_order, id)
            });
            order.prices = prices.collect();
            order.extras = extras.boxed();
        }
        order
    })
}

fn price_of(sub_order: &Order, id: &PromotionId) -> Option<UnitPrice> {
    let mut items = sub_order.all_items().iter();
    let position = items.position(|item| item.promotion_id == *id)?;
    *sub_order.prices.get(position)?
}

/// Writes a snapshot. `shards` must be all shards, in order.
pub(crate) fn write_snapshot(
    head: &SnapshotHeadJson,
    shards: &[&Shard],
    with_orders: bool,
    out: &mut impl Write,
) -> io::Result<()> {
    write_line(head, out)?;
    for view in promotion_views(shards) {
        write_promotion(&view, head.at.0, out)?;
    }
    if with_orders {
        for stored in whole_orders(shards) {
            let requested = stored
                .extras
                .is_some()
                .then(|| stored.clone().as_requested());
            write_line(
                &order_json(requested.as_ref().unwrap_or(&stored), &stored),
                out,
            )?;
        }
    }
    Ok(())
}

fn write_line(line: &impl Serialize, out: &mut impl Write) -> io::Result<()> {
    serde_json::to_writer(&mut *out, line)?;
    out.write_all(b"\n")
}

fn write_promotion(view: &PromotionView, now: UnixMs, out: &mut impl Write) -> io::Result<()> {
    let promotion = &view.promotion;
    let line = SnapshotPromotionJson {
        view: PromotionJson::new(view, now),
        stopped: promotion.stopped,
        closed: promotion.closed.map(|(reason, _)| reason),
        closed_at: promotion.closed.map(|(_, at)| Time(at)),
        created_terms: (&*promotion.created_terms).into(),
    };
    write_line(&line, out)
}

/// `order` is `stored` as its buyer requested it.
fn order_json<'a>(order: &'a Order, stored: &'a Order) -> SnapshotOrderJson<'a> {
    let (buyer, granted) = (order.buyer.as_ref(), order.as_granted.as_deref());
    let pin = buyer.map(|buyer| &buyer.pin);
    let (extras, was_granted) = (order.extras(), order.was_granted());
    SnapshotOrderJson {
        order_id: &order.order_id,
        state: order.state.as_str(),
        pin,
        granted_pin: granted.map(|granted| &granted.pin).or(pin),
        ip: buyer.and_then(|buyer| known_ip(buyer.ip)),
        channel: buyer.map(|buyer| buyer.channel.as_str()),
        granted_at: was_granted.then_some(Time(order.granted_at)),
        pay_by: was_granted.then_some(Time(order.pay_by)),
        closed_at: order.state.closed_at().map(Time),
        reason: match order.state {
            OrderState::Returned { reason, .. } => Some(reason.as_str()),
            _ => None,
        },
        items: LineJson::list(order),
        lines: if stored.extras().pools.is_empty() && stored.extras().abandoned.is_empty() {
            Vec::new()
        } else {
            LineJson::list(stored)
        },
        draw_entry: extras.listing.map(|listing| listing.in_draw),
        served: extras.listing.map(|listing| listing.served),
        joined_at: (buyer.is_some() && !was_granted).then_some(Time(order.granted_at)),
        ticket: match order.state {
            OrderState::Waiting { ticket } => Some(ticket_json(ticket)),
            _ => None,
        },
        pool_items: pool_items(order),
        key_hashes: stored.extras().keys.iter().map(KeyHashJson::from).collect(),
    }
}

/// The units that the requested items take from each pool.
fn pool_items(order: &Order) -> Vec<PoolItemJson<'_>> {
    let links = &order.extras().pools;
    let mut pools: Vec<(&PromotionId, u32)> = Vec::new();
    for link in links {
        let mut items = order.all_items().iter();
        let member = items.find(|item| item.promotion_id == link.member);
        let units = member.map_or(0, |item| item.quantity);
        match pools.iter_mut().find(|(pool, _)| **pool == link.pool) {
            Some((_, sum)) => *sum = sum.saturating_add(units),
            None => pools.push((&link.pool, units)),
        }
    }
    let json = |(pool, units)| PoolItemJson::new(pool, Some(units), links);
    pools.into_iter().map(json).collect()
}
