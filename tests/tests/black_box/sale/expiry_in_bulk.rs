//! 50,000 orders expire at the same moment. `TEST_EXPIRING_ORDERS=N` changes the number, and the
//! nightly run uses 200,000.
//!
//! Invariant: each order is released exactly once, and the same shard keeps serving grabs
//! meanwhile. A grab waits for the batch before it, so no batch may release many orders.

use qiang_tests::{
    Client, FakeClock, FlowKind, Node, StopOnDrop, id_on_shard, shard_of, wait_until,
};
use serde_json::{Value, json};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const ORDERS_DEFAULT: usize = 50_000;
/// The maximum batch size.
const BATCH_SIZE: usize = 8192;
/// Long enough for a slow machine to release a million orders.
const RETURNED_WITHIN: Duration = Duration::from_mins(2);
/// The most orders that one batch releases: the engine's `EXPIRY_BUDGET_IDLE`.
const RELEASED_PER_BATCH_MAX: usize = 6144;
/// The pause between the concurrent grabs.
const PACE: Duration = Duration::from_millis(20);
/// The payment timeout of the expiring orders. The clock then jumps by the same time.
const TIMEOUT_S: u32 = 600;

#[test]
fn grabs_continue_while_many_orders_expire_in_the_same_second() {
    let orders = std::env::var("TEST_EXPIRING_ORDERS").map_or(ORDERS_DEFAULT, |text| {
        text.parse().expect("TEST_EXPIRING_ORDERS is a whole number")
    });
    let Some(clock) = FakeClock::ahead(0) else {
        return;
    };
    let mut node = clock.apply_to(Node::builder().patient()).start();
    let beside = id_on_shard("beside", shard_of("A"));
    node.promotion("A")
        .quantity(orders as u64)
        .payment_timeout_ms(u64::from(TIMEOUT_S) * 1000)
        .create();
    node.promotion(&beside).quantity(1_000_000).create();

    for first in (0..orders).step_by(BATCH_SIZE) {
        grab_batch(&node, first..orders.min(first + BATCH_SIZE));
    }
    assert_eq!(node.promotion_by_id("A").remaining(), 0);

    let over = AtomicBool::new(false);
    let grabs = std::thread::scope(|scope| {
        let buyer = scope.spawn(|| grab_concurrently(&node, &beside, &over));
        // The node accepts the jump after ten seconds, and then finds all orders overdue.
        clock.set_ahead(TIMEOUT_S.into());
        let stop = StopOnDrop(&over);
        wait_until(RETURNED_WITHIN, "all are returned", || {
            let view = node.promotion_by_id("A").view();
            let are_returned = view["returned"] == orders;
            are_returned.then_some(()).ok_or(view.to_string())
        });
        drop(stop);
        buyer.join().expect("the buyer")
    });
    assert!(grabs > 0, "no grab completed during the expiry");
    let mut returns = node.flows(shard_of("A"));
    returns.retain(|flow| flow.kind == FlowKind::Returned);
    assert_eq!(returns.len(), orders);
    for batch in returns.chunk_by(|a, b| a.json["index"] == b.json["index"]) {
        let (released, first) = (batch.len(), &batch[0].json);
        assert!(released <= RELEASED_PER_BATCH_MAX, "{released}: {first}");
    }

    node.kill();
    let began = Instant::now();
    node.restart();
    eprintln!("ready {:?} after a start with all of them", began.elapsed());
    let sale = node.promotion_by_id("A");
    assert_eq!(sale.remaining(), i64::try_from(orders).expect("a count"));
    sale.assert_balanced(0);
    for number in (0..orders).step_by(orders / 200 + 1) {
        assert_eq!(node.order(&format!("o-{number}")).at("A").state(), "returned");
    }
    node.cli(&["flows", "verify"]).ok();
}

#[track_caller]
fn grab_batch(node: &Node, numbers: Range<usize>) {
    let count = numbers.len();
    let grabs: Vec<Value> = numbers
        .map(|number| {
            json!({"order_id": format!("o-{number}"), "pin": format!("p{number}"), "ip": "10.0.0.1",
                   "channel": "app", "items": [{"promotion_id": "A", "quantity": 1}]})
        })
        .collect();
    let response = node.grab_batch(&grabs).expect(200);
    let results = response["results"].as_array().expect("results");
    let refused = results.iter().find(|result| result["outcome"] != "granted");
    assert!(refused.is_none() && results.len() == count, "{refused:?}");
}

/// Returns the number of grabs.
fn grab_concurrently(client: &Client, promotion: &str, over: &AtomicBool) -> usize {
    let mut grabs = 0;
    while !over.load(Ordering::Relaxed) {
        client.grab(&format!("b-{grabs}"), "alice").of(promotion, 1).granted();
        grabs += 1;
        // This sleep only limits the request rate.
        std::thread::sleep(PACE);
    }
    grabs
}
