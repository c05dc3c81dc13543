//! Serializes the state of all shards at one cursor: a head line, the promotions, then the orders.
//!
//! Invariant: the lines hold every fact that the engine keeps about a promotion or an order.

use std::io::{self, Write};
use std::net::IpAddr;

use qiang_engine::order::{CartRole, Order, OrderState, UnitPrice};
use qiang_engine::promotion::{CloseReason, Promotion, PromotionView};
use qiang_engine::routing::shard_of;
use qiang_engine::{OrderId, Pin, PromotionId, Shard, UnixMs};
use serde::Serialize;

use super::flow_lines::FlowCursor;
use super::promotion_view::{PromotionJson, TermsJson};
use super::time::Time;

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
    created_terms: TermsJson<'a>,
}

#[derive(Serialize)]
#[serde(tag = "type", rename = "order")]
struct SnapshotOrderJson<'a> {
    order_id: &'a OrderId,
    state: &'static str,
    pin: Option<&'a Pin>,
    granted_pin: Option<&'a Pin>,
    ip: Option<IpAddr>,
    channel: Option<&'static str>,
    granted_at: Option<Time>,
    pay_by: Option<Time>,
    closed_at: Option<Time>,
    reason: Option<&'static str>,
    items: Vec<SnapshotItemJson<'a>>,
}

#[derive(Serialize)]
struct SnapshotItemJson<'a> {
    promotion_id: &'a PromotionId,
    quantity: u32,
    granted_quantity: u32,
    remaining: u64,
    price_cents: Option<u64>,
    currency: Option<&'a str>,
}

/// Every order once, with the prices of all its items. `shards` must be all shards, in order.
pub(crate) fn whole_orders<'a>(shards: &'a [&'a Shard]) -> impl Iterator<Item = Order> + 'a {
    let is_first = |order: &Order| {
        let role = order.cart.as_deref().map(|cart| &cart.role);
        !matches!(role, Some(CartRole::Other { .. }))
    };
    let orders = shards.iter().flat_map(|shard| shard.orders());
    orders.filter(is_first).map(|mut order| {
        if order.cart.is_some() {
            // Each shard knows only the prices of its own items.
            let items = order.all_items().iter();
            let prices = items.map(|item| price_of(shards, &order.order_id, &item.promotion_id));
            order.prices = prices.collect();
        }
        order
    })
}

fn price_of(shards: &[&Shard], order_id: &OrderId, id: &PromotionId) -> Option<UnitPrice> {
    let sub_order = shards.get(usize::from(shard_of(id).0))?.order(order_id)?;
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
    for promotion in shards.iter().flat_map(|shard| shard.promotions()) {
        write_promotion(promotion, head.at.0, out)?;
    }
    if with_orders {
        whole_orders(shards).try_for_each(|order| write_line(&order_json(&order), out))?;
    }
    Ok(())
}

fn write_line(line: &impl Serialize, out: &mut impl Write) -> io::Result<()> {
    serde_json::to_writer(&mut *out, line)?;
    out.write_all(b"\n")
}

fn write_promotion(promotion: &Promotion, now: UnixMs, out: &mut impl Write) -> io::Result<()> {
    let view = PromotionView {
        promotion: promotion.clone(),
        attempts: 0,
    };
    let line = SnapshotPromotionJson {
        view: PromotionJson::new(&view, now),
        stopped: promotion.stopped,
        closed: promotion.closed.map(|(reason, _)| reason),
        closed_at: promotion.closed.map(|(_, at)| Time(at)),
        created_terms: (&*promotion.created_terms).into(),
    };
    write_line(&line, out)
}

fn order_json(order: &Order) -> SnapshotOrderJson<'_> {
    let (buyer, granted) = (order.buyer.as_ref(), order.as_granted.as_deref());
    let pin = buyer.map(|buyer| &buyer.pin);
    let items = order
        .all_items()
        .iter()
        .enumerate()
        .map(|(position, item)| {
            let price = order.prices.get(position).and_then(Option::as_ref);
            let as_granted = granted.and_then(|granted| granted.items.get(position));
            SnapshotItemJson {
                promotion_id: &item.promotion_id,
                quantity: item.quantity,
                granted_quantity: as_granted.unwrap_or(item).quantity,
                remaining: item.remaining,
                price_cents: price.map(|price| price.cents),
                currency: price.map(UnitPrice::currency),
            }
        });
    SnapshotOrderJson {
        order_id: &order.order_id,
        state: order.state.as_str(),
        pin,
        granted_pin: granted.map(|granted| &granted.pin).or(pin),
        ip: buyer.map(|buyer| buyer.ip),
        channel: buyer.map(|buyer| buyer.channel.as_str()),
        granted_at: buyer.map(|_| Time(order.granted_at)),
        pay_by: buyer.map(|_| Time(order.pay_by)),
        closed_at: order.state.closed_at().map(Time),
        reason: match order.state {
            OrderState::Returned { reason, .. } => Some(reason.as_str()),
            _ => None,
        },
        items: items.collect(),
    }
}
