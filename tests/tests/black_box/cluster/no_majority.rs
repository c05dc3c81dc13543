//! Half of the replicas become unavailable and then return.

use super::{FAILS_OVER_WITHIN, QUANTITY};
use qiang_tests::{Cluster, wait_until};
use serde_json::{Value, json};

#[test]
fn without_a_majority_nothing_waits_that_would_be_sold_once_there_is_one() {
    let cluster = Cluster::of_four();
    let node = cluster.node(1);
    node.promotion("W").quantity(QUANTITY).create();
    for id in [3, 4] {
        cluster.node(id).pause();
    }
    let order = |number: usize| {
        json!({
            "order_id": format!("w-{number}"), "pin": "alice", "ip": "203.0.113.9",
            "channel": "app", "items": [{"promotion_id": "W", "quantity": 1}],
        })
    };
    let batch = |first: usize| {
        let grabs: Vec<Value> = (first..first + 100).map(order).collect();
        node.post("/v1/grabs/batch", &json!({"grabs": grabs}))
    };
    // Grabs that arrive before the leader notices are in flight, and may commit later.
    let early = batch(0);
    assert!(matches!(early.status, 200 | 504), "{early}");
    // With that many records in flight, these few grabs stay queued instead of forming a log entry.
    for number in 100..110 {
        let answer = node.post("/v1/grabs", &order(number));
        // The node's last internal retry may time out.
        assert!(matches!(answer.status, 503 | 504), "{answer}");
    }
    // A definite rejection of a later grab shows that none of these is still queued.
    wait_until(FAILS_OVER_WITHIN, "a grab is refused for good", || {
        let answer = node.post("/v1/grabs", &order(110));
        (answer.status == 503)
            .then_some(())
            .ok_or_else(|| answer.to_string())
    });
    for id in [3, 4] {
        cluster.node(id).go_on();
    }
    cluster.settle();
    let shown = node.get("/v1/promotions/W").expect(200);
    let sold = shown["granted"].as_u64().expect("a number");
    assert!(sold <= 100, "{shown}");
    for number in 100..=110 {
        let path = format!("/v1/orders/w-{number}?promotion_id=W");
        node.get(&path).refused(404, "order_not_found");
    }
}
