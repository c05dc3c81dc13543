//! `GET /v1/changes`: replaying the feed gives the state, and its filters select the right changes.

use qiang_tests::parse_rfc3339_ms;
use serde_json::{Value, json};

use super::replay::Replay;
use crate::agreement::report::Report;
use crate::agreement::sale::{RETENTION_MS, Sale};
use crate::agreement::state::{ById, State, list, text};

const READER: &str = "changes";

/// How many of the newest promotions and orders are used as filters. Each request scans the log.
const FILTERED: usize = 4;

pub fn check(sale: &Sale, state: &State, (feed, replay): (&[Value], &Replay), report: &mut Report) {
    for difference in &replay.contradictions {
        report.add(READER, difference.clone());
    }
    // The feed does not report purges, so anything that is past its retention may be missing.
    let unpurged = |replayed: &ById, existing: &ById| {
        let may_be_purged = |one: &Value| {
            let closed_at = one["closed_at"].as_str().map(parse_rfc3339_ms);
            closed_at.is_some_and(|at| at + RETENTION_MS <= sale.now_ms())
        };
        let mut all = replayed.clone();
        all.retain(|id, one| existing.contains_key(id) || !may_be_purged(one));
        all
    };
    let orders = unpurged(&replay.orders, &state.orders);
    report.compare_shown(READER, "orders", &state.orders, &orders);
    let mut promotions = unpurged(&replay.promotions, &state.promotions);
    for promotion in promotions.values_mut() {
        promotion["closed_at"] = Value::Null;
    }
    report.compare_shown(READER, "promotions", &state.promotions, &promotions);

    let mut check_filter = |query: String, matches: &dyn Fn(&Value) -> bool| {
        let expected: Vec<&Value> = feed.iter().filter(|change| matches(change)).collect();
        let found = sale.node.changes(&query);
        let cursors = |changes: &[&Value]| changes.iter().map(|it| it["cursor"].clone()).collect();
        report.compare(
            READER,
            &query,
            &cursors(&expected),
            &cursors(&found.iter().collect::<Vec<_>>()),
        );
    };
    check_filter("&type=order.*".to_owned(), &|change| text(&change["type"]).starts_with("order."));
    for id in sale.ids.orders.iter().rev().take(FILTERED) {
        let is_erased = |change: &Value| list(&change["order_ids"]).contains(&json!(id));
        check_filter(format!("&order_id={id}"), &|change| {
            change["order_id"] == *id || is_erased(change)
        });
    }
    for id in sale.ids.promotions.iter().rev().take(FILTERED) {
        check_filter(format!("&promotion_id={id}&type=order.*,promotion.*"), &|change| {
            let items = list(&change["items"]).iter().chain(list(&change["pool_items"]));
            items.chain([change]).any(|about| about["promotion_id"] == *id)
        });
    }
}
