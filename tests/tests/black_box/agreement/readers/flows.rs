//! The flows: their units and amounts add up to the counters and the revenue, both views of them
//! have the same flows, and `qiang flows verify` accepts them.

use serde_json::{Value, json};

use super::money;
use crate::agreement::report::Report;
use crate::agreement::sale::Sale;
use crate::agreement::state::{ById, State, add, list, number, text};

const READER: &str = "flows";

pub fn check(sale: &Sale, state: &State, report: &mut Report) {
    let flows = sale.flows();
    let mut counters = ById::new();
    for flow in &flows {
        count(flow, &mut counters);
    }
    report.compare_shown(READER, "promotions", &state.promotions, &counters);
    for (shard, found) in (0..).zip(sale.node.all_flows()) {
        let is_change = |flow: &&Value| flow["shard"] == shard && flow["type"] != "checkpoint";
        let expected = flows.iter().filter(is_change).cloned().collect();
        let found = found.iter().map(|flow| &flow.json).filter(is_change).cloned().collect();
        report.compare(READER, &format!("shard {shard}"), &expected, &found);
    }
    if let Err(why) = sale.node.cli(&["flows", "verify"]).if_ok() {
        report.add(READER, why);
    }
}

fn count(flow: &Value, counters: &mut ById) {
    for amount in list(&flow["amounts"]) {
        let promotion = counters.get_mut(text(&amount["promotion_id"]));
        money::add_revenue(promotion.expect("it was created"), amount);
    }
    let mut move_units = |field: &str, from: &str, to: &str| {
        for item in list(&flow[field]) {
            let promotion = counters.get_mut(text(&item["promotion_id"]));
            let promotion = promotion.expect("it was created");
            add(promotion, from, -number(&item["quantity"]));
            add(promotion, to, number(&item["quantity"]));
        }
    };
    let id = flow["promotion_id"].as_str().unwrap_or_default().to_owned();
    match (text(&flow["type"]), flow["from"].as_str()) {
        ("granted", _) => move_units("items", "remaining", "held"),
        ("confirmed", _) => move_units("items", "held", "confirmed"),
        ("returned" | "order_changed" | "order_exchanged", Some(from @ ("held" | "confirmed"))) => {
            move_units("items", from, "remaining");
            move_units("taken", "remaining", from);
        }
        ("promotion_created", _) => {
            counters.insert(
                id,
                json!({"remaining": flow["quantity"], "held": 0, "confirmed": 0, "revenue": []}),
            );
        }
        ("promotion_changed", _) => {
            add(counters.entry(id).or_default(), "remaining", number(&flow["add_quantity"]));
        }
        ("promotion_forgotten", _) => drop(counters.remove(&id)),
        _ => {}
    }
}
