//! Half of the replicas become unavailable and then return.

use super::{FAILS_OVER_WITHIN, QUANTITY};
use qiang_tests::{Cluster, Node, Response, wait_until};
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
        node.grab_batch(&grabs)
    };
    // Grabs that arrive before the leader notices are in flight, and may commit later.
    let early = batch(0);
    early.expect(200);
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
        (response.status == 503).then_some(()).ok_or_else(|| response.to_string())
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
        if [1, 2].iter().any(|id| cluster.node(*id).get("/readyz").status == 200) {
            unready_since = Instant::now();
        }
        let unready_for = unready_since.elapsed();
        (unready_for >= Duration::from_secs(3)).then_some(()).ok_or(format!("{unready_for:?}"))
    });
}

#[test]
fn without_a_majority_a_move_to_the_leaders_own_data_centre_fails() {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "b");
    cluster.settle();
    cluster.node_mut(2).kill();
    let node = cluster.node(1);
    wait_until(FAILS_OVER_WITHIN, "the quorum is lost", || {
        let status = node.cli(&["status"]);
        (status.code == Some(6)).then_some(()).ok_or_else(|| status.to_string())
    });

    let moved = node.cli(&["raft", "move-leaders", "--dc", "a"]);
    moved.fails_naming(6, &["no leader with a quorum"]);
}

#[test]
fn in_a_known_outage_grabs_fail_at_once_while_a_confirm_waits_for_the_quorum() {
    let mut cluster = Cluster::of_four();
    cluster.node(1).promotion("W").create();
    cluster.node(1).grab("paid", "ann").of("W", 1).granted();
    let failed_at = Instant::now();
    for id in [3, 4] {
        cluster.node_mut(id).kill();
    }
    for node in cluster.running() {
        wait_until(Duration::from_mins(1), "the outage is known", || {
            let ready = node.get("/readyz");
            let is_known = ready.status == 503 && ready.json()["outage"] == true;
            is_known.then_some(()).ok_or(ready.to_string())
        });
        assert!(failed_at.elapsed() >= Duration::from_secs(10));
    }
    // A request that waits takes the node's whole timeout of 5 s.
    let waits = |send: &dyn Fn() -> Response| {
        let sent_at = Instant::now();
        let status = send().status;
        (sent_at.elapsed() > Duration::from_secs(4), status)
    };
    for node in cluster.running() {
        for client in [node.batched(), node.unbatched()] {
            let grab = client.grab("late", "bob").of("W", 1);
            assert_eq!(waits(&|| grab.response()), (false, 503));
        }
        let grab = node.grab("late", "bob").of("W", 1).body();
        let mixed = json!({"requests": [{"confirm": {"order_id": "paid"}}, {"grab": grab}]});
        let send_mixed = || {
            let response = node.post("/v1/batch", &mixed);
            for position in 0..2 {
                assert_eq!(response.json()["results"][position]["code"], "unavailable");
            }
            response
        };
        assert_eq!(waits(&send_mixed), (false, 200));
    }
    assert!(waits(&|| cluster.node(2).order("paid").confirm()).0);
    cluster.node_mut(3).restart();
    cluster.node_mut(2).wait_ready();
    let node = cluster.node(2);
    node.order("late").response().refused(404, "order_not_found");
    node.grab("late", "bob").of("W", 1).granted();
}
