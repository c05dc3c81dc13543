//! The reads that a replica serves: `GET /v1/availability`, and a promotion with
//! `consistency=stale`. The probes of `copies` check the predictions.

use qiang_tests::Client;
use serde_json::{Value, json};

use crate::agreement::report::Report;
use crate::agreement::sale::Sale;
use crate::agreement::state::{State, remove, replicated, select};

/// The fields that are the same as in the promotion.
const SHARED: &[&str] = &[
    "promotion_id",
    "state",
    "remaining",
    "available",
    "price_state",
    "current_price_cents",
    "starts_at",
    "ends_at",
];

pub fn read(node: &Client, id: &str) -> Value {
    let path = format!("/v1/availability?promotion_id={id}");
    node.get(&path).expect(200)
}

pub fn check(sale: &Sale, state: &State, report: &mut Report) {
    for (id, promotion) in &state.promotions {
        let mut expected = select(promotion, SHARED);
        expected["currency"] = promotion["price"]["currency"].clone();
        expected["draw_at"] = promotion["draw"]["at"].clone();
        let mut found = read(&sale.node, id);
        remove(
            &mut found,
            &["server_time", "buyable", "reason", "waiting_list_open"],
        );
        report.compare("availability", id, &expected, &found);

        let path = format!("/v1/promotions/{id}?consistency=stale");
        let stale = sale.node.get(&path).expect(200);
        let kept = select(&sale.node.promotion_by_id(id).view(), &["kept"]);
        report.compare("stale reads", id, &kept, &select(&stale, &["kept"]));
        if let Some(order_id) = kept["kept"]["order_id"].as_str() {
            let order = select(&state.orders[order_id], &["state"]);
            report.compare("kept units", id, &json!({"state": "waiting"}), &order);
        }
        let mut stale = replicated(stale);
        remove(&mut stale, &["stale"]);
        report.compare("stale reads", id, promotion, &stale);
    }
}
