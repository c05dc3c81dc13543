//! 200,000 orders expire in the same second. `TEST_EXPIRING_ORDERS=N` changes the number, for
//! example to a million.
//!
//! Invariant: each order is released exactly once, and the same shard keeps serving grabs
//! meanwhile.

use qiang_tests::{Client, Node, id_on_shard, millis_since_epoch, shard_of, wait_until};
use serde_json::{Value, json};
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

const ORDERS_DEFAULT: usize = 200_000;
/// The maximum batch size.
const BATCH_SIZE: usize = 8192;
/// Long enough for a slow machine to release a million orders. The test prints the real time.
const RETURNED_WITHIN: Duration = Duration::from_mins(2);
/// The maximum grab latency during the expiry: half of the shortest sensible client timeout.
const LATENCY_MAX: Duration = Duration::from_secs(1);
/// The sampling interval for machine stalls.
const STALLS_EVERY: Duration = Duration::from_millis(5);
const TOO_SLOW: &str = "too slow to have them all due at once: set TEST_EXPIRING_ORDERS to fewer";

#[test]
fn grabs_continue_while_many_orders_expire_in_the_same_second() {
    let orders = std::env::var("TEST_EXPIRING_ORDERS").map_or(ORDERS_DEFAULT, |text| {
        text.parse()
            .expect("TEST_EXPIRING_ORDERS is a whole number")
    });
    let mut node = Node::start();
    let beside = id_on_shard("beside", shard_of("A"));
    node.promotion("A")
        .quantity(orders as u64)
        .payment_timeout_ms(3_600_000)
        .create();
    node.promotion(&beside).quantity(1_000_000).create();

    let due_ms = grab_all(&node, orders);
    assert_eq!(node.promotion_by_id("A").remaining(), 0);
    let now_ms = millis_since_epoch(SystemTime::now());
    assert!(now_ms < due_ms, "{TOO_SLOW}");

    let over = AtomicBool::new(false);
    let (grabs, slowest, stalled, took) = std::thread::scope(|scope| {
        let stalls = scope.spawn(|| longest_stall(&node.scratch("stalls"), &over));
        let buyer = scope.spawn(|| grab_concurrently(&node, &beside, &over));
        let due = qiang_tests::instant_at(due_ms);
        let took = wait_until(
            due.saturating_duration_since(Instant::now()) + RETURNED_WITHIN,
            "all are returned",
            || {
                let view = node.promotion_by_id("A").view();
                let returned = view["returned"].as_u64();
                (returned == Some(orders as u64))
                    .then(|| Instant::now().saturating_duration_since(due))
                    .ok_or(view.to_string())
            },
        );
        over.store(true, Ordering::Relaxed);
        let (grabs, slowest) = buyer.join().expect("the buyer");
        let stalled = stalls.join().expect("the stall monitor does not panic");
        (grabs, slowest, stalled, took)
    });
    eprintln!(
        "{orders} orders were released {took:?} after their deadline; {grabs} concurrent grabs, slowest {slowest:?}; the machine stalled for {stalled:?}"
    );
    assert!(grabs > 0, "no grab completed during the expiry");
    assert!(
        slowest < LATENCY_MAX + stalled,
        "a grab took {slowest:?} while orders expired, and the machine stalled for at most {stalled:?}"
    );

    node.kill();
    let began = Instant::now();
    node.restart();
    eprintln!("ready {:?} after a start with all of them", began.elapsed());
    let sale = node.promotion_by_id("A");
    assert_eq!(sale.remaining(), i64::try_from(orders).expect("a count"));
    sale.assert_balanced(0);
    for number in (0..orders).step_by(orders / 200 + 1) {
        assert_eq!(
            node.order(&format!("o-{number}")).at("A").state(),
            "returned"
        );
    }
    node.cli(&["flows", "verify"]).ok();
}

/// Grabs all units in batches, adjusting the payment timeout so that all orders expire together.
/// Returns that time.
fn grab_all(node: &Node, orders: usize) -> i64 {
    node.promotion("warm").quantity(1_000_000).create();
    let started = Instant::now();
    for batch in 0..2 {
        grab_batch(node, "warm", "w", batch * BATCH_SIZE, BATCH_SIZE);
    }
    // Estimate the total time from two batches. Double it and add ten seconds for a noisy machine.
    let all_of_them =
        started.elapsed() / 2 * u32::try_from(orders / BATCH_SIZE + 1).expect("a count");
    let margin_ms = i64::try_from((2 * all_of_them).as_millis()).expect("a short time") + 10_000;
    let due_ms = millis_since_epoch(SystemTime::now()) + margin_ms;

    for first in (0..orders).step_by(BATCH_SIZE) {
        let left = due_ms - millis_since_epoch(SystemTime::now());
        assert!(left > 0, "{TOO_SLOW}");
        node.promotion_by_id("A")
            .patch(&json!({"payment_timeout_ms": left}))
            .expect(200);
        grab_batch(node, "A", "o", first, BATCH_SIZE.min(orders - first));
    }
    due_ms
}

#[track_caller]
fn grab_batch(node: &Node, promotion: &str, name: &str, first: usize, count: usize) {
    let grabs: Vec<Value> = (first..first + count)
        .map(|number| {
            json!({"order_id": format!("{name}-{number}"), "pin": format!("p{number}"), "ip": "10.0.0.1",
                   "channel": "app", "items": [{"promotion_id": promotion, "quantity": 1}]})
        })
        .collect();
    let response = node
        .post("/v1/grabs/batch", &json!({"grabs": grabs}))
        .expect(200);
    let results = response["results"].as_array().expect("results");
    let refused = results.iter().find(|result| result["outcome"] != "granted");
    assert!(refused.is_none() && results.len() == count, "{refused:?}");
}

fn grab_concurrently(client: &Client, promotion: &str, over: &AtomicBool) -> (usize, Duration) {
    let mut slowest = Duration::ZERO;
    for number in 0.. {
        if over.load(Ordering::Relaxed) {
            return (number, slowest);
        }
        let sent_at = Instant::now();
        client
            .grab(&format!("b-{number}"), "alice")
            .of(promotion, 1)
            .granted();
        slowest = slowest.max(sent_at.elapsed());
    }
    unreachable!("numbers do not run out")
}

/// The machine's longest stall, measured without the node: the delay of a short sleep plus a small
/// synced write to the same disk.
fn longest_stall(path: &Path, over: &AtomicBool) -> Duration {
    let mut file = File::create(path).expect("a file");
    let mut longest = Duration::ZERO;
    while !over.load(Ordering::Relaxed) {
        let began = Instant::now();
        std::thread::sleep(STALLS_EVERY);
        file.write_all(&[0; 4096]).expect("written");
        file.sync_data().expect("synced");
        longest = longest.max(began.elapsed().saturating_sub(STALLS_EVERY));
    }
    longest
}
