//! Pipelined grabs are executed in order, on any node, and even if the node or the client fails.

use super::serving;
use qiang_tests::{Cluster, Node, Redis, free_port, wait_until};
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
fn outcomes(redis: &mut Redis, commands: &[String]) -> Vec<String> {
    let commands: Vec<&str> = commands.iter().map(String::as_str).collect();
    let outcome = |answer: String| match answer.split_once(' ') {
        Some((code, _)) if code.starts_with('-') => code.to_owned(),
        _ if answer.contains("\"outcome\":\"granted\"") => "granted".to_owned(),
        _ => answer,
    };
    redis.ask_all(&commands).into_iter().map(outcome).collect()
}

#[test]
fn a_follower_has_grabs_of_all_shards_decided_in_their_order_and_all_answered_also_by_a_new_leader()
{
    let address = format!("127.0.0.1:{}", free_port());
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "a");
    cluster.add(3, "b");
    let last = Node::builder().number(4, "b");
    cluster.add_built(last.env("QIANG_REDIS__LISTEN", &address));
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
    let mut redis = Redis::connect(&address);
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
        assert_eq!(redis.ask(&format!("HGET C_P{number}_0 b")), "1");
    }
}

#[test]
fn a_pipeline_past_the_bound_of_grabs_is_answered_in_order_and_leaves_room_again() {
    const BOUND: usize = 4;
    const SENT: usize = 32;
    let (node, address) = serving(Node::builder());
    node.promotion("A").quantity(100).create();
    let bound = format!("grab_concurrency={BOUND}");
    node.cli(&["config", "set", &bound]).ok();
    let one = |number: usize| grab(&format!("o-{number}"), "A 1");
    let grabs: Vec<String> = (0..SENT).map(one).collect();
    let grabs: Vec<&str> = grabs.iter().map(String::as_str).collect();
    let is_first_grant = |number: usize, answer: &str| {
        let told: Value = serde_json::from_str(answer).unwrap_or_default();
        told["order_id"] == format!("o-{number}") && told["replayed"] == false
    };

    // The grabs arrive in one small write, so the node reads them all before it replies to any.
    let mut redis = Redis::connect(&address);
    let answers = redis.ask_all(&grabs);
    for (number, answer) in answers.iter().enumerate() {
        if number < BOUND {
            assert!(is_first_grant(number, answer), "{number}: {answers:?}");
        } else {
            assert!(answer.starts_with("-OVERLOADED "), "{number}: {answers:?}");
        }
    }
    assert_eq!(node.offered("A").view()["granted"], BOUND);

    // All capacity is free again, and the rejected grabs had no effect.
    let again = redis.ask_all(&grabs[BOUND..2 * BOUND]);
    for (number, answer) in (BOUND..).zip(&again) {
        assert!(is_first_grant(number, answer), "{number}: {again:?}");
    }
    assert_eq!(node.offered("A").view()["granted"], 2 * BOUND);
}

#[test]
fn what_was_read_is_carried_out_though_its_client_is_gone() {
    let (node, address) = serving(Node::builder());
    node.promotion("A").quantity(100).create();
    let both = |number| {
        let grab = grab(&format!("o-{number}"), "A 2");
        format!("{grab}\r\nGRAB.CONFIRM o-{number}\r\n")
    };
    Redis::connect(&address).send((0..40).map(both).collect::<String>());
    wait_until(DONE_WITHIN, "all are paid", || {
        let shown = node.get("/v1/promotions/A").expect(200);
        let is_done = shown["confirmed"] == 80;
        is_done.then_some(()).ok_or(shown.to_string())
    });
}

#[test]
fn a_node_that_stops_answers_every_grab_that_it_has_begun() {
    const QUANTITY: u64 = 10_000_000;
    let (mut node, address) = serving(Node::builder());
    node.promotion("A").quantity(QUANTITY).create();
    let (has_begun, begun) = mpsc::channel();
    let buyer = std::thread::spawn(move || {
        let mut redis = Redis::connect(&address);
        let (mut granted, mut sent) = (0, 0);
        loop {
            // Keep some grabs in flight at all times.
            while sent < granted + 100 {
                redis.send(grab(&format!("o-{sent}"), "A 1\r\n"));
                sent += 1;
            }
            match redis.read().as_str() {
                "closed" => return granted,
                answer => assert!(answer.contains("granted"), "{answer}"),
            }
            granted += 1;
            let _ = has_begun.send(());
        }
    });
    begun.recv().expect("a grab is granted");
    assert!(node.stop_gracefully().success());
    let granted = buyer.join().expect("the buyer ends");
    node.restart();
    assert_eq!(
        node.offered("A").remaining(),
        QUANTITY.cast_signed() - granted
    );
}
