//! Computes payments and refunds from the units and unit prices in the change feed.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::agreement::state::{add, list, number, purchases, select, text};

/// What a change of an order pays and refunds, by promotion and currency: the difference between
/// its paid units at each price. The released units pay for the new ones.
pub fn amounts(before: &Value, after: &Value) -> Vec<Value> {
    let mut difference = BTreeMap::<(&str, String, i64), i64>::new();
    for (order, sign) in [(before, -1), (after, 1)] {
        let items = list(&order["items"]).iter();
        for item in items.filter(|_| order["state"] == "confirmed") {
            for purchase in purchases(item).iter().filter(|it| it["currency"].is_string()) {
                let currency = text(&purchase["currency"]).to_owned();
                let key = (text(&item["promotion_id"]), currency, number(&purchase["price_cents"]));
                *difference.entry(key).or_default() += sign * number(&purchase["quantity"]);
            }
        }
    }
    let mut amounts = Vec::new();
    for ((id, currency, price), units) in difference {
        if price * units != 0 {
            let total = total_of(&mut amounts, &json!({"promotion_id": id, "currency": currency}));
            let field = if units > 0 { "paid_cents" } else { "refunded_cents" };
            add(total, field, price * units.abs());
        }
    }
    for (field, sign) in [("paid_cents", 1), ("refunded_cents", -1)] {
        move_payments(&mut amounts, field, sign);
    }
    for amount in &mut amounts {
        let fields = amount.as_object_mut().expect("an object");
        fields.retain(|name, cents| name != "moved_cents" || *cents != 0);
    }
    amounts
}

/// Lowers `field` in each currency by the value that is both gained and lost, and counts it as
/// moved.
fn move_payments(amounts: &mut [Value], field: &str, sign: i64) {
    let mut left = BTreeMap::<String, i64>::new();
    for amount in &*amounts {
        let sum = |name: &str| -> i64 {
            let same = amounts.iter().filter(|it| it["currency"] == amount["currency"]);
            same.map(|it| number(&it[name])).sum()
        };
        let moved = match sign {
            1 => sum("paid_cents").min(sum("refunded_cents")),
            _ => sum("moved_cents"),
        };
        left.insert(text(&amount["currency"]).to_owned(), moved);
    }
    for amount in amounts {
        let left = left.get_mut(text(&amount["currency"])).expect("a known currency");
        let cents = number(&amount[field]).min(*left);
        *left -= cents;
        add(amount, field, -cents);
        add(amount, "moved_cents", sign * cents);
    }
}

/// Adds an amount to the `revenue` of its promotion.
pub fn add_revenue(promotion: &mut Value, amount: &Value) {
    let revenue = promotion["revenue"].as_array_mut().expect("a list");
    let total = total_of(revenue, &select(amount, &["currency"]));
    for field in ["paid_cents", "refunded_cents"] {
        add(total, field, number(&amount[field]));
    }
    add(total, "paid_cents", number(&amount["moved_cents"]));
    revenue.retain(|total| total["paid_cents"] != 0 || total["refunded_cents"] != 0);
}

/// Adds the refunds among `amounts` to an order's `refunds`, and shows them on its priced items.
pub fn add_refunds(order: &mut Value, amounts: &[Value]) {
    let key = |of: &Value| select(of, &["promotion_id", "currency"]);
    let mut refunds = list(&order["refunds"]).to_vec();
    for amount in amounts.iter().filter(|it| it["refunded_cents"] != 0) {
        let total = total_of(&mut refunds, &key(amount));
        add(total, "refunded_cents", number(&amount["refunded_cents"]));
        total["paid_cents"] = Value::Null;
    }
    let items = order["items"].as_array_mut().expect("a list").iter_mut();
    for item in items.filter(|item| item["currency"].is_string()) {
        let refund = refunds.iter().find(|refund| key(refund) == key(item));
        item["refunded_cents"] = json!(refund.map_or(0, |it| number(&it["refunded_cents"])));
    }
    order["refunds"] = json!((!refunds.is_empty()).then_some(refunds));
}

/// The order of lists of amounts.
pub fn sort_key(amount: &Value) -> (Option<String>, String) {
    let id = amount["promotion_id"].as_str().map(str::to_owned);
    (id, text(&amount["currency"]).to_owned())
}

/// The element of a sorted list that has the fields of `key`. It is inserted if it is missing.
fn total_of<'a>(totals: &'a mut Vec<Value>, key: &Value) -> &'a mut Value {
    let found = totals.binary_search_by_key(&sort_key(key), sort_key);
    let at = found.unwrap_or_else(|at| {
        totals.insert(at, key.clone());
        (totals[at]["paid_cents"], totals[at]["refunded_cents"]) = (json!(0), json!(0));
        at
    });
    &mut totals[at]
}
