//! The reads that a replica serves: `GET /v1/availability`, and a promotion with
//! `consistency=stale`. The probes of `copies` check the predictions.

use qiang_tests::Client;
use serde_json::{Value, json};

use crate::agreement::report::Report;
use crate::agreement::sale::Sale;
use crate::agreement::state::{State, list, number, remove, replicated, select};

/// The fields that are the same as in the promotion.
const SHARED: &[&str] = &[
    "promotion_id",
    "state",
    "remaining",
    "available",
    "buyable",
    "reason",
    "price_state",
    "current_price_cents",
    "price",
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
        expected["limit_per_pin"] = json!(limit_per_pin(state, promotion));
        let units = ["remaining", "held", "confirmed"].map(|field| number(&promotion[field]));
        expected["total_quantity"] = json!(units.iter().sum::<i64>());
        expected["stale"] = json!(false);
        let mut found = read(&sale.node, id);
        check_listed(sale, promotion, &found, report);
        remove(&mut found, &["server_time", "waiting_list_open"]);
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

/// The lowest limit of the promotion and its pools. A purged pool has none.
fn limit_per_pin(state: &State, promotion: &Value) -> Option<u64> {
    let pools = list(&promotion["pools"]).iter();
    let pools = pools.filter_map(|id| state.promotions.get(id.as_str()?));
    let sources = pools.chain([promotion]);
    sources.filter_map(|it| it["limits"]["per_pin"].as_u64()).min()
}

/// Checks that a list by SKU shows an open promotion as `/v1/availability` does.
fn check_listed(sale: &Sale, promotion: &Value, single: &Value, report: &mut Report) {
    let is_closed = promotion["state"] == "ended" || promotion["state"] == "deleted";
    for sku_id in list(&promotion["sku_ids"]) {
        let sku_id = sku_id.as_str().expect("a SKU");
        let path = format!("/v1/availability/list?sku_id={sku_id}");
        let listed = sale.node.get(&path).expect(200);
        let entries = list(&listed["promotions"]);
        let is_it = |entry: &&Value| entry["promotion_id"] == promotion["promotion_id"];
        let found = entries.iter().find(is_it).cloned();
        // A SKU gives only ten running and ten coming promotions.
        if found.is_none() && entries.len() >= 10 {
            continue;
        }
        let mut expected = Value::Null;
        if !is_closed {
            expected = single.clone();
            expected["sku_ids"] = json!([sku_id]);
            expected["server_time"] = listed["server_time"].clone();
        }
        report.compare("availability list", sku_id, &expected, &found.unwrap_or_default());
    }
}
