//! The opening of the sale, in which each kind of write finds a promotion and an order that suit
//! it. These promotions have no limits, pools or draws.

use qiang_tests::{Response, wait_until};
use serde_json::{Value, json};

use super::Step;
use super::orders::item;
use crate::agreement::sale::{WITHIN, after_stretches};
use crate::agreement::state::{merge, text};

pub fn create_promotions(step: &mut Step<'_>) {
    for (id, cents) in [("first", 990), ("second", 1290)] {
        let price = json!({"promotion_cents": cents, "currency": "CNY"});
        step.create(id, json!({"quantity": 500, "price": price}));
    }
    step.create("empty", json!({"quantity": 0, "waiting_list": {"max": 30}}));
}

/// Adds a held order, a paid one and a waiting one, and an expired one if there is none.
pub fn place_orders(step: &mut Step<'_>) {
    let cart = [item("first", 2), item("second", 2)];
    grab(step, &cart, json!({"replace": true, "revision": 1}));
    let (paid, _) = grab(step, &cart, json!({}));
    step.sale.node.order(&paid).confirm();
    grab(step, &[item("empty", 2)], json!({"wait": true}));
    if step.reusable_order(is_expired).is_none() {
        expire_a_cart(step);
    }
}

fn expire_a_cart(step: &mut Step<'_>) {
    let id = format!("late-{}", step.sale.ids.promotions.len());
    step.create(&id, json!({"quantity": 9, "payment_timeout_ms": 1}));
    let (order_id, response) = grab(step, &[item(&id, 1)], json!({"replace": true, "revision": 1}));
    response.expect(200);
    let node = &step.sale.node;
    let usual = json!({"payment_timeout_ms": after_stretches(0)});
    node.promotion_by_id(&id).patch(&usual).expect(200);
    wait_until(WITHIN, "the cart has expired", || {
        let order = node.order(&order_id).view();
        is_expired(&order).then_some(()).ok_or(order.to_string())
    });
}

fn is_expired(order: &Value) -> bool {
    order["reason"] == "expired"
}

/// Returns the order id, and the response.
fn grab(step: &mut Step<'_>, items: &[Value], options: Value) -> (String, Response) {
    let mut grab = step.new_grab(items);
    merge(&mut grab, options);
    let response = step.sale.node.post("/v1/grabs", &grab);
    (text(&grab["order_id"]).to_owned(), response)
}
