//! Parses the body of `POST /v1/paid-orders`.

use std::net::IpAddr;

use qiang_engine::command::{PaidOrder, Payment};
use qiang_engine::order::Buyer;
use qiang_engine::{OrderId, Pin};
use serde::Deserialize;

use super::channels::ChannelName;
use super::items::ItemsBody;
use super::json::{List, Object, TimeText, parse, present};
use super::keys::KeysBody;
use super::query::check_in_path;
use crate::Problem;
use crate::limits::PAID_ORDERS_MAX;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PaidOrdersBody {
    #[serde(default, deserialize_with = "present")]
    orders: Option<List<Object<PaidOrderBody>, 0, PAID_ORDERS_MAX>>,
    #[serde(default, deserialize_with = "present")]
    expire: Option<List<OrderId, 0, PAID_ORDERS_MAX>>,
    #[serde(default)]
    dry_run: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PaidOrderBody {
    order_id: OrderId,
    pin: Pin,
    ip: IpAddr,
    /// It need not be declared, because its declaration may have been lost too.
    channel: ChannelName,
    items: ItemsBody,
    #[serde(default)]
    keys: KeysBody,
    #[serde(default, deserialize_with = "present")]
    paid_at: Option<TimeText>,
}

/// A request to book paid orders.
#[derive(Debug)]
pub struct PaidOrders {
    /// The holds that must expire first.
    pub expire: Vec<OrderId>,
    pub orders: Vec<PaidOrder>,
    pub is_dry_run: bool,
}

/// Parses the request. `retention_ms` is the cluster's `order_retention_ms`.
///
/// # Errors
/// 400 `invalid_request`, naming the invalid field.
pub fn parse_paid_orders(body: &[u8], retention_ms: u64) -> Result<PaidOrders, Problem> {
    let Object(body) = parse::<Object<PaidOrdersBody>>(body)?;
    let expire = body.expire.map_or_default(|list| list.0);
    if body.dry_run && !expire.is_empty() {
        return Err(Problem::invalid("expire", "cannot be combined with dry_run"));
    }

    let orders = body.orders.into_iter().flat_map(|list| list.0);
    let orders = orders.map(|Object(order)| order.into_order(retention_ms));
    Ok(PaidOrders { expire, orders: orders.collect::<Result<_, _>>()?, is_dry_run: body.dry_run })
}

impl PaidOrderBody {
    fn into_order(self, retention_ms: u64) -> Result<PaidOrder, Problem> {
        check_in_path("order_id", self.order_id.as_str())?;
        self.items.check_not_empty()?;
        let ItemsBody { items, totals, skus: _ } = self.items.summed()?;

        Ok(PaidOrder {
            order_id: self.order_id,
            buyer: Buyer { pin: self.pin, ip: self.ip.to_canonical(), channel: self.channel.0 },
            payment: Payment { items, totals },
            keys: self.keys.into_keys(),
            paid_at: self.paid_at.map(|time| time.0),
            retention_ms,
        })
    }
}
