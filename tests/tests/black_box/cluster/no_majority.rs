//! Half of the replicas become unavailable and then return.

use super::{FAILS_OVER_WITHIN, QUANTITY};
use qiang_tests::{Cluster, wait_until};
use serde_json::{Value, json};
use std::thread;
use std::time::{Duration, Instant};

#[test]
fn grabs_queued_without_a_majority_are_not_granted_when_it_returns() {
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
    // Each waits for the whole request timeout, so they are sent together.
    thread::scope(|scope| {
        for grab in (100..110).map(order) {
            scope.spawn(move || {
                let response = node.post("/v1/grabs", &grab);
                // The node's last internal retry may time out.
                assert!(matches!(response.status, 503 | 504), "{response}");
            });
        }
    });
    // A definite rejection of a later grab shows that none of these is still queued.
    wait_until(FAILS_OVER_WITHIN, "a grab is definitely rejected", || {
        let response = node.post("/v1/grabs", &order(110));
        (response.status == 503)
            .then_some(())
            .ok_or_else(|| response.to_string())
    });
    for id in [3, 4] {
        cluster.node(id).resume();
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

#[test]
fn a_follower_stays_unready_while_its_leader_has_no_majority() {
    let mut cluster = Cluster::of_four();
    for id in [3, 4] {
        cluster.node_mut(id).kill();
    }
    // The leader alternates between a second of silence and a second of heartbeats.
    let mut unready_since = Instant::now();
    wait_until(FAILS_OVER_WITHIN, "both stay unready for 3 s", || {
        if [1, 2]
            .iter()
            .any(|id| cluster.node(*id).get("/readyz").status == 200)
        {
            unready_since = Instant::now();
        }
        let unready_for = unready_since.elapsed();
        (unready_for >= Duration::from_secs(3))
            .then_some(())
            .ok_or(format!("{unready_for:?}"))
    });
}
