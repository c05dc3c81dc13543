//! `GET /v1/changes/snapshot`.

use qiang_tests::Client;
use serde_json::{Value, json};

use crate::agreement::report::Report;
use crate::agreement::sale::Sale;
use crate::agreement::state::{ById, State, list, remove, replicated, text};

/// What a snapshot has in addition to the API's promotions, orders and items.
const PROMOTION_EXTRAS: &[&str] = &[
    "type",
    "stopped",
    "closed",
    "closed_at",
    "last_called_off_at",
    "created_terms",
    "revenue_counted",
];
const ORDER_EXTRAS: &[&str] = &[
    "type",
    "granted_pin",
    "lines",
    "ticket",
    "shrunk",
    "served_quantity",
    "pool_items",
    "key_hashes",
    "reuse",
];
const ITEM_EXTRAS: &[&str] = &["granted_quantity", "remaining", "earlier_unpaid"];

/// The lines of the node's snapshot, with all their fields.
pub fn read(node: &Client) -> State {
    let response = node.get("/v1/changes/snapshot");
    assert_eq!(response.status, 200, "{response}");
    let mut state = State::default();
    for line in response.text.lines().skip(1) {
        let line: Value = serde_json::from_str(line).expect("a line of JSON");
        let (all, id): (&mut ById, _) = match text(&line["type"]) {
            "order" => (&mut state.orders, &line["order_id"]),
            _ => (&mut state.promotions, &line["promotion_id"]),
        };
        all.insert(text(id).to_owned(), replicated(line.clone()));
    }
    state
}

/// A snapshot does not say whether anyone can buy, and its prices follow the state alone.
fn as_stored(live: &Value) -> Value {
    let mut promotion = live.clone();
    remove(&mut promotion, &["buyable", "reason", "obstacles"]);
    if live["state"] == "active" {
        promotion["price_state"] = json!("promotion");
        promotion["current_price_cents"] = live["price"]["promotion_cents"].clone();
    }
    promotion
}

pub fn check(sale: &Sale, state: &State, report: &mut Report) {
    let mut found = read(&sale.node);
    for promotion in found.promotions.values_mut() {
        remove(promotion, PROMOTION_EXTRAS);
    }
    for (id, order) in &mut found.orders {
        let mut items = list(&order["items"]).to_vec();
        items.retain(|item| item["quantity"] != 0);
        for item in &mut items {
            remove(item, ITEM_EXTRAS);
            let is_member = |pool: &&Value| list(&pool["members"]).contains(&item["promotion_id"]);
            let used: Vec<&Value> = list(&order["pool_items"])
                .iter()
                .filter(is_member)
                .map(|pool| &pool["promotion_id"])
                .collect();
            let mut pools = list(&state.promotions[text(&item["promotion_id"])]["pools"]).to_vec();
            pools.retain(|pool| used.contains(&pool));
            item["pools"] = json!((!pools.is_empty()).then_some(pools));
        }
        if let Some(reuse) = order["reuse"].as_str() {
            let is_open =
                reuse == "emptied" || reuse == "after_expiry" && order["reason"] == "expired";
            order["reusable"] =
                json!(is_open && order["pin"] == order["granted_pin"] && order["ip"].is_string());
        }
        remove(order, ORDER_EXTRAS);
        order["items"] = json!(items);
        // A snapshot has no positions.
        order["position"] = json!(state.orders.get(id).map(|order| &order["position"]));
    }
    let stored: ById =
        state.promotions.iter().map(|(id, live)| (id.clone(), as_stored(live))).collect();
    report.compare_all("snapshot", "promotions", &stored, &found.promotions);
    report.compare_all("snapshot", "orders", &state.orders, &found.orders);
}
