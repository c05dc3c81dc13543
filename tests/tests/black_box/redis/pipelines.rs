//! Pipelined commands are executed in order, on any node, and even if the node or the client fails.

use super::serving;
use qiang_tests::{Cluster, Node, RedisClient, free_port, id_on_shard, wait_until};
use serde_json::Value;
use std::sync::mpsc;
use std::time::Duration;

const DONE_WITHIN: Duration = Duration::from_secs(30);

/// Enough promotions to cover most shards.
const PROMOTIONS: usize = 24;

fn grab(order: &str, items: &str) -> String {
    format!("GRAB {order} alice 203.0.113.9 app {items}")
}

/// Pipelines the commands. Returns `granted` or the error code for each.
fn outcomes(redis: &mut RedisClient, commands: &[String]) -> Vec<String> {
    let commands: Vec<&str> = commands.iter().map(String::as_str).collect();
    let outcome = |response: String| match response.split_once(' ') {
        Some((code, _)) if code.starts_with('-') => code.to_owned(),
        _ if response.contains("\"outcome\":\"granted\"") => "granted".to_owned(),
        _ => response,
    };
    redis.pipeline(&commands).into_iter().map(outcome).collect()
}

#[test]
fn a_follower_keeps_pipeline_order_across_shards_and_replies_after_a_failover() {
    let address = format!("127.0.0.1:{}", free_port());
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "a");
    cluster.add(3, "b");
    let last = Node::builder().node_id(4, "b");
    cluster.add_with(last.env("QIANG_REDIS__LISTEN", &address));
    cluster.settle();
    let leader = cluster.leader_of(0);
    assert_ne!(leader, 4);
    for number in 0..PROMOTIONS {
        let name = format!("P{number}");
        cluster.any().promotion(&name).quantity(3).create();
    }
    // Each result depends on the previous grab, which is for another promotion.
    let chain = |number: usize| {
        let (order, next) = (format!("o-{number}"), (number + 1) % PROMOTIONS);
        [
            grab(&order, &format!("P{number} 1")),
            grab(&order, &format!("P{next} 1")),
            grab("cart", &format!("P{next} 1 P{number} 3")),
        ]
    };
    let chains: Vec<String> = (0..PROMOTIONS).flat_map(chain).collect();
    let mut redis = RedisClient::connect(&address);
    let expected = ["granted", "-ORDER_MISMATCH", "-SOLD_OUT"].repeat(PROMOTIONS);
    assert_eq!(outcomes(&mut redis, &chains), expected);

    cluster.node_mut(leader).kill();
    let one_each = |number| grab(&format!("later-{number}"), &format!("P{number} 1"));
    let one_each: Vec<String> = (0..PROMOTIONS).map(one_each).collect();
    wait_until(DONE_WITHIN, "another leader has granted all", || {
        let outcomes = outcomes(&mut redis, &one_each);
        let may_be = ["granted", "-UNAVAILABLE", "-OUTCOME_UNKNOWN"];
        let is_possible = |outcome: &String| may_be.contains(&outcome.as_str());
        assert!(outcomes.iter().all(is_possible), "{outcomes:?}");
        let is_done = outcomes.iter().all(|outcome| outcome == "granted");
        is_done.then_some(()).ok_or(format!("{outcomes:?}"))
    });
    for number in 0..PROMOTIONS {
        assert_eq!(redis.call(&format!("HGET C_P{number}_0 b")), "1");
    }
}

/// The client sends continuously, so its commands are spread over many submissions. The promotion
/// has one unit, so every reply depends on the command before it.
#[test]
fn a_follower_keeps_the_order_of_mixed_commands_through_a_leader_change() {
    const ORDERS: usize = 600;
    let address = format!("127.0.0.1:{}", free_port());
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "a");
    cluster.add(3, "b");
    // The timeout of a command also covers the election and the commands queued before it.
    let last = Node::builder().node_id(4, "b").env("QIANG_HTTP__REQUEST_TIMEOUT_MS", "15000");
    cluster.add_with(last.env("QIANG_REDIS__LISTEN", &address));
    cluster.settle();
    let name = id_on_shard("P", 5);
    cluster.any().promotion(&name).quantity(1).create();
    let mut redis = RedisClient::connect(&address);
    let mut run = |orders: std::ops::Range<usize>| {
        for number in orders.clone() {
            let order = format!("o-{number}");
            let (take, read) = (grab(&order, &format!("{name} 1")), format!("HGET C_{name}_0 b"));
            let pay = format!("GRAB.CONFIRM {order}\r\nGRAB.ORDER {order}");
            let refund = format!("GRAB.CANCEL {order} user REFUND");
            redis.send(format!("{take}\r\n{read}\r\n{pay}\r\n{refund}\r\n{read}\r\n"));
        }
        for number in orders {
            let replies: [String; 6] = std::array::from_fn(|_| redis.read());
            let expected = ["granted", "0", "confirmed", "confirmed", "returned", "1"];
            let is_right = |(reply, part): (&String, &str)| {
                reply == part || reply.contains(&format!(":\"{part}\""))
            };
            assert!(replies.iter().zip(expected).all(is_right), "{number}: {replies:?}");
        }
    };
    run(0..ORDERS);
    let leader = cluster.leader_of(0);
    assert_ne!(leader, 4);
    cluster.node_mut(leader).kill();
    // These commands are retried until the next leader is elected.
    run(ORDERS..2 * ORDERS);
}

#[test]
fn a_pipeline_over_the_concurrency_limit_is_rejected_in_order_and_frees_its_capacity() {
    const BOUND: usize = 4;
    const SENT: usize = 32;
    let (node, address) = serving(Node::builder());
    node.promotion("A").quantity(100).create();
    let bound = format!("grab_concurrency={BOUND}");
    node.cli(&["config", "set", &bound]).ok();
    let one = |number: usize| grab(&format!("o-{number}"), "A 1");
    let grabs: Vec<String> = (0..SENT).map(one).collect();
    let grabs: Vec<&str> = grabs.iter().map(String::as_str).collect();
    let is_first_grant = |number: usize, response: &str| {
        let reported: Value = serde_json::from_str(response).unwrap_or_default();
        reported["order_id"] == format!("o-{number}") && reported["replayed"] == false
    };

    // The grabs arrive in one small write, so the node reads them all before it replies to any.
    let mut redis = RedisClient::connect(&address);
    let responses = redis.pipeline(&grabs);
    for (number, response) in responses.iter().enumerate() {
        if number < BOUND {
            assert!(is_first_grant(number, response), "{number}: {responses:?}");
        } else {
            assert!(response.starts_with("-OVERLOADED "), "{number}: {responses:?}");
        }
    }
    assert_eq!(node.promotion_by_id("A").view()["granted"], BOUND);

    // All capacity is free again, and the rejected grabs had no effect.
    let again = redis.pipeline(&grabs[BOUND..2 * BOUND]);
    for (number, response) in (BOUND..).zip(&again) {
        assert!(is_first_grant(number, response), "{number}: {again:?}");
    }
    assert_eq!(node.promotion_by_id("A").view()["granted"], 2 * BOUND);
}

#[test]
fn received_commands_are_executed_although_the_client_disconnects() {
    let (node, address) = serving(Node::builder());
    node.promotion("A").quantity(100).create();
    let both = |number| {
        let grab = grab(&format!("o-{number}"), "A 2");
        format!("{grab}\r\nGRAB.CONFIRM o-{number}\r\n")
    };
    RedisClient::connect(&address).send((0..40).map(both).collect::<String>());
    wait_until(DONE_WITHIN, "all are paid", || {
        let shown = node.get("/v1/promotions/A").expect(200);
        let is_done = shown["confirmed"] == 80;
        is_done.then_some(()).ok_or(shown.to_string())
    });
}

#[test]
fn a_graceful_shutdown_replies_to_every_grab_that_it_has_started() {
    const QUANTITY: u64 = 10_000_000;
    let (mut node, address) = serving(Node::builder());
    node.promotion("A").quantity(QUANTITY).create();
    let (has_begun, begun) = mpsc::channel();
    let buyer = std::thread::spawn(move || {
        let mut redis = RedisClient::connect(&address);
        let (mut granted, mut sent) = (0, 0);
        loop {
            // Keep some grabs in flight at all times.
            while sent < granted + 100 {
                redis.send(grab(&format!("o-{sent}"), "A 1\r\n"));
                sent += 1;
            }
            match redis.read().as_str() {
                "closed" => return granted,
                response => assert!(response.contains("granted"), "{response}"),
            }
            granted += 1;
            let _ = has_begun.send(());
        }
    });
    begun.recv().expect("a grab is granted");
    assert!(node.stop_gracefully().success());
    let granted = buyer.join().expect("the buyer ends");
    node.restart();
    assert_eq!(node.promotion_by_id("A").remaining(), QUANTITY.cast_signed() - granted);
}
