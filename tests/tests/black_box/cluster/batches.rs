//! Batch requests that are sent to a follower.

use super::FAILS_OVER_WITHIN;
use qiang_tests::{Client, Cluster, Node, audit, total_stall_time, wait_until};
use serde_json::{Value, json};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

/// The maximum batch size.
const GRABS: usize = 8_192;

/// A leader that pauses for longer than its lease can refuse a part of a batch, without an
/// election. It cannot know that it still leads, so Raft refuses its pending proposal. If a later
/// part of the batch is then decided, a retry would run the two out of order.
///
/// These nodes have a longer lease, so such a pause also counts as a stall of the machine.
fn two_nodes() -> Cluster {
    let node = || Node::builder().patient().slow_to_elect();
    let mut cluster = Cluster::of_one(node());
    cluster.add_with(node().node_id(2, "a"));
    cluster.settle();
    cluster
}

#[test]
fn the_largest_batch_is_executed_in_order_across_all_shards() {
    let cluster = two_nodes();
    let leader = cluster.leader_of(0);
    let follower = cluster.node(3 - leader);
    let (promotions, units) = (cluster.promotions(), 50);
    // Some grabs are carts: their first item is on any shard, and their second is the gift.
    let wants_gift = |number: usize| number.is_multiple_of(101);
    // An election interrupts a batch. The next attempt then has its own gift and order ids.
    let mut attempt = 0;
    let results = wait_until(FAILS_OVER_WITHIN, "a batch is not interrupted", || {
        attempt += 1;
        let gift = format!("gift-{attempt}");
        follower.promotion(&gift).quantity(units).create();
        let grab = |number: usize| {
            let own = &promotions[number % promotions.len()];
            let mut items = vec![json!({"promotion_id": own, "quantity": 1})];
            if wants_gift(number) {
                items.push(json!({"promotion_id": gift, "quantity": 1}));
            }
            let id = format!("{attempt}-{number}");
            json!({"order_id": id, "pin": id, "ip": "1.1.1.1", "channel": "app", "items": items})
        };
        let grabs: Vec<Value> = (0..GRABS).map(grab).collect();
        let response = follower.grab_batch(&grabs);
        let results = response.expect(200)["results"].take();
        let is_temporary = |result: &&Value| result["status"].as_u64() >= Some(503);
        let failed = results.as_array().expect("results").iter().find(is_temporary);
        let failed = failed.inspect(|result| follower.assert_disturbed(result));
        failed.map(Value::to_string).map_or(Ok(results), Err)
    });
    let results = results.as_array().expect("results");
    assert_eq!(results.len(), GRABS);
    for (number, result) in results.iter().enumerate() {
        if wants_gift(number) && number as u64 >= units * 101 {
            assert_eq!(result["code"], "sold_out", "{number}: {result}");
        } else {
            assert_eq!(result["order_id"], format!("{attempt}-{number}"), "{result}");
            assert_eq!(result["status"], 200, "{result}");
        }
    }
    audit(cluster.node(leader));
}

/// A mixed batch of `orders` grabs. Even orders are then confirmed, and odd orders cancelled. The
/// first request is an extra grab, so that the boundaries of forwarded chunks separate a grab from
/// its confirm or cancel.
fn checkouts(name: &str, orders: usize, promotions: &[String]) -> Vec<Value> {
    let grab = |id: &str, number: usize| {
        let item = json!({"promotion_id": promotions[number % promotions.len()], "quantity": 1});
        json!({"grab": {"order_id": id, "pin": id, "ip": "1.1.1.1", "channel": "app",
            "items": [item]}})
    };
    let checkout = |number: usize| {
        let id = format!("{name}-{number}");
        let closing = if number.is_multiple_of(2) {
            json!({"confirm": {"order_id": id}})
        } else {
            json!({"cancel": {"order_id": id, "reason": "user"}})
        };
        [grab(&id, number / 2), closing]
    };
    let checkouts = (0..orders).flat_map(checkout);
    [grab(name, 0)].into_iter().chain(checkouts).collect()
}

/// Sends a mixed batch and returns the requests that got a temporary error. Asserts that the
/// others took effect.
#[track_caller]
fn send_checkouts(client: &Client, requests: &[Value]) -> Vec<Value> {
    let response = client.post("/v1/batch", &json!({"requests": requests}));
    let response = response.expect(200);
    let results = response["results"].as_array().expect("results");
    assert_eq!(results.len(), requests.len());
    let mut to_retry = Vec::new();
    for (request, result) in requests.iter().zip(results) {
        match result["code"].as_str() {
            Some("overloaded" | "unavailable" | "outcome_unknown") => {
                to_retry.push(request.clone());
            }
            // The grab was retried after its cancel.
            Some("order_returned") if request.get("grab").is_some() => {}
            _ => assert_eq!(result["status"], 200, "{request}: {result}"),
        }
    }
    to_retry
}

/// Sends a mixed batch, and retries its requests until every result is final.
#[track_caller]
fn complete_checkouts(client: &Client, mut requests: Vec<Value>) {
    wait_until(FAILS_OVER_WITHIN, "every result is final", || {
        requests = send_checkouts(client, &requests);
        let left = format!("{} requests are left", requests.len());
        requests.is_empty().then_some(()).ok_or(left)
    });
}

/// Asserts the stock after `batches` complete batches of [`checkouts`].
#[track_caller]
fn assert_checked_out(node: &Node, promotions: &[String], batches: usize, orders: usize) {
    let total = |field: &str| {
        let numbers = promotions.iter().map(|id| node.promotion_by_id(id).number(field));
        usize::try_from(numbers.sum::<i64>()).expect("a count")
    };
    assert_eq!(total("confirmed"), batches * orders / 2);
    assert_eq!(total("held"), batches, "only the extra grabs are held");
    audit(node);
}

#[test]
fn a_follower_keeps_confirms_and_cancels_after_their_grabs() {
    let cluster = two_nodes();
    let follower = cluster.node(3 - cluster.leader_of(0));
    let (promotions, orders) = (cluster.promotions(), 4_000);
    let term = || follower.get("/v1/cluster").expect(200)["shards"][0]["term"].as_u64();
    let (term_before, stalled_before) = (term(), total_stall_time());
    let to_retry = send_checkouts(follower, &checkouts("f", orders, &promotions));
    if !to_retry.is_empty() {
        let stalled = total_stall_time().saturating_sub(stalled_before);
        assert!(
            term() != term_before || stalled > Duration::from_secs(1),
            "{} requests failed without an election or a stall of the machine",
            to_retry.len()
        );
        complete_checkouts(follower, to_retry);
    }
    assert_checked_out(follower, &promotions, 1, orders);
}

#[test]
fn a_killed_leader_loses_no_confirm_or_cancel_of_a_mixed_batch() {
    const CLIENTS: usize = 3;
    const BATCHES: usize = 2;
    const ORDERS: usize = 1_100;
    let mut cluster = Cluster::of_four();
    let promotions = cluster.promotions();
    let leader = cluster.leader_of(0);
    let follower = leader % 4 + 1;
    let address = cluster.node(follower).http_address();
    let (completed, completions) = mpsc::channel();
    thread::scope(|scope| {
        for number in 0..CLIENTS {
            let (client, completed) = (Client::new(&address), completed.clone());
            let promotions = &promotions;
            scope.spawn(move || {
                for batch in 0..BATCHES {
                    let name = format!("k{number}.{batch}");
                    complete_checkouts(&client, checkouts(&name, ORDERS, promotions));
                    completed.send(()).expect("the receiver exists");
                }
            });
        }
        let first = completions.recv_timeout(FAILS_OVER_WITHIN);
        first.expect("a batch completes");
        cluster.node_mut(leader).kill();
    });
    cluster.wait_for_leaders();
    let batches = CLIENTS * BATCHES;
    assert_checked_out(cluster.node(follower), &promotions, batches, ORDERS);
}
