//! Fair sales: waiting lists, draws, pools, limits by key and caller, and exchanges.

mod draw;
mod exchange;
mod interfaces;
mod limits;
mod missing_stock;
mod pools;
mod served_deadlines;
mod strict_lists;
mod waiting_list;

use qiang_tests::{Client, Node, wait_until};
use serde_json::{Value, json};
use std::time::Duration;

/// The timeout for the engine's own steps on a busy machine.
const WITHIN: Duration = Duration::from_secs(30);

const HOUR_MS: i64 = 3_600_000;

/// The values of some fields, in the given order.
fn fields(object: &Value, names: &str) -> Value {
    names.split(' ').map(|name| object[name].clone()).collect()
}

/// The states of some orders, such as `held waiting`.
#[track_caller]
fn states(client: &Client, orders: &str) -> String {
    let states = orders.split(' ').map(|id| client.order(id).state());
    states.collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn wait_for_states(client: &Client, orders: &str, expected: &str) {
    wait_until(WITHIN, "the orders have their states", || {
        let found = states(client, orders);
        (found == expected).then_some(()).ok_or(found)
    });
}

fn item(promotion_id: &str, quantity: u64) -> Value {
    json!({"promotion_id": promotion_id, "quantity": quantity})
}

/// Asserts that the counters match the flows, both over HTTP and in the data directory.
#[track_caller]
fn assert_flows_add_up(mut node: Node) {
    node.cli(&["flows", "verify"]).ok();
    assert!(node.stop_gracefully().success());
    let data_dir = node.data_dir().to_str().expect("a path that is text");
    node.cli(&["flows", "verify", "--data-dir", data_dir]).ok();
}
