//! JSON views of orders and of granted grabs.
//!
//! Invariant: an order that was cancelled before its grab arrived (a tombstone) shows no buyer and
//! no units. No view shows keys.

use std::net::IpAddr;

use qiang_engine::Pin;
use qiang_engine::command::{Granted, Waiting};
use qiang_engine::erasure::known_ip;
use qiang_engine::money::Cents;
use qiang_engine::order::{Addition, GrantedItem, Order, OrderState, UnitPrice};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use smallvec::SmallVec;

use super::Text;
use super::money_json::RefundJson;
use super::time::Time;

#[derive(Debug, Serialize, Deserialize)]
pub struct OrderJson<'a> {
    pub order_id: Text<'a>,
    pub state: Text<'a>,
    pub pin: Option<Text<'a>>,
    pub ip: Option<IpAddr>,
    pub channel: Option<Text<'a>>,
    pub items: Vec<ItemJson<'a>>,
    pub granted_at: Option<Time>,
    pub pay_by: Option<Time>,
    pub closed_at: Option<Time>,
    pub reason: Option<Text<'a>>,
    pub confirmed_at: Option<Time>,
    /// All refunds of the order. Unlike `items`, this also covers refunds in other currencies and
    /// refunds for removed items.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refunds: Vec<RefundJson<'a>>,
    /// The items whose units the order's cancel took off sale.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<Text<'a>>,
    #[serde(flatten)]
    pub listing: Option<ListingJson>,
    /// Set once a grab with `replace` was granted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// Whether it has expired or was emptied, and can be held again. Set with `revision`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reusable: Option<bool>,
}

impl OrderJson<'_> {
    /// Whether the order has units of a promotion, as an item or as the pool of an item. The list
    /// of a promotion's orders also has those with only a refund for it.
    pub fn has_units_of(&self, id: &str) -> bool {
        let takes_from = |item: &ItemJson<'_>| {
            item.promotion_id == id || item.pools.iter().any(|pool| pool == id)
        };
        self.items.iter().any(takes_from)
    }
}

/// A response of `GET /v1/orders`.
#[derive(Debug, Serialize, Deserialize)]
pub struct OrdersPage<T> {
    pub orders: Vec<T>,
    pub next: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_repeat: bool,
}

/// The response to the erasure of a buyer.
#[derive(Debug, Serialize, Deserialize)]
pub struct ErasureJson {
    pub erased_orders: u64,
    pub done: bool,
}

/// The fields of an order that has joined a waiting list.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListingJson {
    /// The position on the list. Null if the order is not waiting, or if the draw is still pending.
    pub position: Option<u32>,
    /// Null once the order is served.
    pub joined_at: Option<Time>,
    pub draw_entry: bool,
    pub served: bool,
}

impl ListingJson {
    fn of(order: &Order) -> Option<Self> {
        let extras = order.extras();
        extras.listing.map(|listing| ListingJson {
            position: extras.position,
            joined_at: (!listing.served).then_some(Time(order.granted_at)),
            draw_entry: listing.in_draw,
            served: listing.served,
        })
    }
}

/// Units that an exchange added to an item.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AdditionJson<'a> {
    pub quantity: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub price_cents: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub currency: Option<Text<'a>>,
    pub at: Time,
    /// Unknown fields from a newer node. They are kept so that the SQL sink can store them.
    #[serde(flatten)]
    later: Map<String, Value>,
}

impl<'a> From<&'a Addition> for AdditionJson<'a> {
    fn from(added: &'a Addition) -> Self {
        AdditionJson {
            quantity: added.quantity,
            price_cents: added.price.map(|price| price.cents),
            currency: currency_of(added.price.as_ref()),
            at: Time(added.at),
            later: Map::new(),
        }
    }
}

/// The response to a grab that is on a waiting list.
#[derive(Debug, Serialize, Deserialize)]
pub struct WaitingJson<'a> {
    pub order_id: Text<'a>,
    pub outcome: Text<'a>,
    pub position: Option<u32>,
    pub replayed: bool,
}

impl<'a> From<&'a Waiting> for WaitingJson<'a> {
    fn from(waiting: &'a Waiting) -> Self {
        WaitingJson {
            order_id: waiting.order_id.as_str().into(),
            outcome: "waiting".into(),
            position: waiting.position,
            replayed: waiting.replayed,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ItemJson<'a> {
    pub promotion_id: Text<'a>,
    pub quantity: u32,
    /// The unit price. Absent if the promotion had no price.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub price_cents: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub currency: Option<Text<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refunded_cents: Option<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub added: Vec<AdditionJson<'a>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pools: Vec<Text<'a>>,
}

impl<'a> From<&'a Order> for OrderJson<'a> {
    fn from(order: &'a Order) -> Self {
        let buyer = order.buyer.as_ref();
        let checkout = order.extras().checkout;
        let items = order.items.iter().filter(|item| item.quantity > 0);
        let if_granted = |time| order.was_granted().then_some(Time(time));

        OrderJson {
            order_id: order.order_id.as_str().into(),
            state: order.state.as_str().into(),
            pin: buyer.and_then(|buyer| known_pin(&buyer.pin)),
            ip: buyer.and_then(|buyer| known_ip(buyer.ip)),
            channel: buyer.map(|buyer| buyer.channel.as_str().into()),
            items: items
                .map(|item| ItemJson {
                    promotion_id: item.promotion_id.as_str().into(),
                    quantity: item.quantity,
                    price_cents: item.price.map(|price| price.cents),
                    currency: currency_of(item.price.as_ref()),
                    refunded_cents: order.refunded_for(item).map(Cents::shown),
                    added: order.additions_to(item).map(AdditionJson::from).collect(),
                    pools: order.pools_of(item).map(|id| id.as_str().into()).collect(),
                })
                .collect(),
            granted_at: if_granted(order.granted_at),
            pay_by: if_granted(order.pay_by),
            closed_at: order.state.closed_at().map(Time),
            reason: match order.state {
                OrderState::Returned { reason, .. } => Some(reason.as_str().into()),
                _ => None,
            },
            confirmed_at: order.confirmed_at().map(Time),
            refunds: RefundJson::list(order.refunded()),
            missing: missing_of(order),
            listing: ListingJson::of(order),
            revision: checkout.map(|checkout| checkout.revision.get()),
            reusable: checkout.map(|_| order.is_reusable()),
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct GrantedJson<'a> {
    pub order_id: Text<'a>,
    pub outcome: Text<'a>,
    pub replayed: bool,
    pub pay_by: Time,
    pub items: SmallVec<GrantedItemJson<'a>, 1>,
    /// Whether the order of a replayed grab has other items or another pin now.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub changed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<Box<OrderJson<'a>>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct GrantedItemJson<'a> {
    pub promotion_id: Text<'a>,
    pub quantity: u32,
    pub remaining: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub price_cents: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub currency: Option<Text<'a>>,
}

impl<'a> From<&'a Granted> for GrantedJson<'a> {
    fn from(granted: &'a Granted) -> Self {
        let item = |(at, item): (usize, &'a GrantedItem)| {
            let price = granted.prices.get(at).and_then(Option::as_ref);
            GrantedItemJson {
                promotion_id: item.promotion_id.as_str().into(),
                quantity: item.quantity,
                remaining: item.remaining,
                price_cents: price.map(|price| price.cents),
                currency: currency_of(price),
            }
        };
        let items = match granted.items.as_slice() {
            [one] => SmallVec::inline([item((0, one))]),
            several => several.iter().enumerate().map(item).collect(),
        };

        let current = granted.current.as_deref();
        GrantedJson {
            order_id: granted.order_id.as_str().into(),
            outcome: "granted".into(),
            replayed: granted.replayed,
            pay_by: Time(granted.pay_by),
            items,
            changed: current.is_some_and(|current| current.is_changed),
            order: current.map(|current| Box::new((&current.order).into())),
        }
    }
}

pub(super) fn missing_of(order: &Order) -> Vec<Text<'_>> {
    order.extras().missing.iter().map(|id| id.as_str().into()).collect()
}

/// `None` if the account was erased.
pub(super) fn known_pin(pin: &Pin) -> Option<Text<'_>> {
    (!pin.is_erased()).then(|| pin.as_str().into())
}

pub(super) fn currency_of(price: Option<&UnitPrice>) -> Option<Text<'_>> {
    price.map(|price| price.currency().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reply::json_writer::write_json;
    use qiang_engine::order::{Buyer, OrderLine, Prices, ReturnReason};
    use qiang_engine::promotion::{Channel, Price};
    use qiang_engine::{OrderId, PromotionId, UnixMs};
    use serde_json::{Value, json};

    fn granted_body(granted: &Granted) -> Vec<u8> {
        let mut body = Vec::new();
        write_json(&GrantedJson::from(granted), &mut body);
        body
    }

    fn item(id: &str, quantity: u32, remaining: u64) -> GrantedItem {
        GrantedItem { promotion_id: PromotionId::new(id).unwrap(), quantity, remaining }
    }

    fn order(state: OrderState) -> Order {
        let buyer = Buyer {
            pin: Pin::new("alice").unwrap(),
            ip: "2001:db8::1".parse().unwrap(),
            channel: Channel::Wechat,
        };
        let line = OrderLine {
            promotion_id: PromotionId::new("A").unwrap(),
            quantity: 2,
            granted_quantity: 2,
            remaining: 98,
            price: None,
        };
        let order_id = OrderId::new("o-1").unwrap();
        let mut order = Order::new(order_id, state, UnixMs(1000), [line].into(), None);
        (order.buyer, order.pay_by) = (Some(buyer), UnixMs(61_000));
        order
    }

    fn to_json(order: &Order) -> Value {
        serde_json::to_value(OrderJson::from(order)).unwrap()
    }

    #[test]
    fn a_held_order_shows_the_requested_items() {
        let expected = json!({
            "order_id": "o-1", "state": "held", "pin": "alice", "ip": "2001:db8::1", "channel": "wechat",
            "items": [{"promotion_id": "A", "quantity": 2}], "granted_at": "1970-01-01T00:00:01.000Z",
            "pay_by": "1970-01-01T00:01:01.000Z", "closed_at": null, "reason": null, "confirmed_at": null,
        });
        assert_eq!(to_json(&order(OrderState::Held)), expected);
    }

    #[test]
    fn a_closed_order_shows_when_and_why() {
        let confirmed = to_json(&order(OrderState::Confirmed { at: UnixMs(2000) }));
        assert_eq!(confirmed["state"], "confirmed");
        assert_eq!(
            (&confirmed["closed_at"], &confirmed["reason"]),
            (&json!("1970-01-01T00:00:02.000Z"), &Value::Null)
        );
        let reason = ReturnReason::Expired;
        let returned = to_json(&order(OrderState::Returned { at: UnixMs(2000), reason }));
        assert_eq!(
            (&returned["state"], &returned["reason"]),
            (&json!("returned"), &json!("expired"))
        );
    }

    #[test]
    fn a_tombstone_shows_no_buyer_and_no_units() {
        let reason = ReturnReason::User;
        let mut tombstone = order(OrderState::Returned { at: UnixMs(2000), reason });
        tombstone.buyer = None;
        tombstone.items[0].quantity = 0;
        let to_json = to_json(&tombstone);
        for field in ["pin", "ip", "channel", "granted_at", "pay_by"] {
            assert_eq!(to_json[field], Value::Null, "{field}");
        }
        assert_eq!((&to_json["items"], &to_json["state"]), (&json!([]), &json!("returned")));
    }

    #[test]
    fn a_grant_is_written_in_the_documented_format() {
        let granted = Granted {
            order_id: OrderId::new("o-1001").unwrap(),
            replayed: false,
            pay_by: UnixMs(1_781_742_000_000),
            items: vec![item("A", 1, 99)].into(),
            prices: Prices::new(),
            current: None,
        };
        let price =
            Price { original_cents: 499_900, promotion_cents: 449_900, currency: "CNY".to_owned() };
        let priced = Granted { prices: [UnitPrice::of(&price)].into(), ..granted.clone() };
        let read: Value = serde_json::from_slice(&granted_body(&priced)).unwrap();
        let read = (&read["items"][0]["price_cents"], &read["items"][0]["currency"]);
        assert_eq!(read, (&json!(449_900), &json!("CNY")));
        let odd = r#"C:\红 "XL""#;
        let quoted = Granted {
            order_id: OrderId::new(odd).unwrap(),
            items: vec![item(odd, 1, 99)].into(),
            ..granted.clone()
        };
        let read: Value = serde_json::from_slice(&granted_body(&quoted)).unwrap();
        let ids = (&read["order_id"], &read["items"][0]["promotion_id"]);
        assert_eq!(ids, (&json!(odd), &json!(odd)));
        let text = concat!(
            r#"{"order_id":"o-1001","outcome":"granted","replayed":false,"pay_by":"2026-06-18T00:20:00.000Z","#,
            r#""items":[{"promotion_id":"A","quantity":1,"remaining":99}]}"#
        );
        assert_eq!(String::from_utf8(granted_body(&granted)).unwrap(), text);
        let items = vec![item("A", 1 << 31, u64::MAX), item("B", 10, 0)];
        let replayed = Granted { replayed: true, items: items.into(), ..granted };
        let read: Value = serde_json::from_slice(&granted_body(&replayed)).unwrap();
        assert_eq!(read["replayed"], true);
        assert_eq!(
            read["items"],
            json!([{"promotion_id": "A", "quantity": 1_u64 << 31, "remaining": u64::MAX},
                   {"promotion_id": "B", "quantity": 10, "remaining": 0}])
        );
    }
}
