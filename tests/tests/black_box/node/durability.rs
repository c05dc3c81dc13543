//! Durability across repeated `kill -9` under load, graceful shutdown, and a rebuild from the
//! flows.
//!
//! Invariant: after every restart, each acknowledged order exists exactly once, each acknowledged
//! settle stays as it was, and the counters match the flows.

use qiang_tests::{
    Acknowledged, Audit, Client, Deviation, Load, Node, Payment, Random, RawConnection, Response,
    audit, instant_at, parse_rfc3339_ms, shard_of, wait_until, wait_until_by,
};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The number of consecutive kills.
const KILLS: u64 = 20;
const BUYERS: u64 = 4;

/// Creates promotions on several shards: some with a price and ample stock, one that sells out,
/// and one with limits.
fn create_promotions(client: &Client) -> Vec<String> {
    let ids: Vec<String> = (0..6).map(|number| format!("P{number}")).collect();
    for id in &ids[..4] {
        let promotion = client.promotion(id).quantity(10_000_000);
        promotion.price(1990, 990).create();
    }
    client.promotion(&ids[4]).quantity(200).create();
    client.promotion(&ids[5]).quantity(1_000_000).per_pin(5).per_ip(20).create();
    ids
}

#[test]
fn twenty_kills_under_load_lose_nothing_and_grant_nothing_twice() {
    let random = Random::from_environment();
    let mut node = Node::start();
    let promotions = create_promotions(&node);
    let mut all: Vec<Acknowledged> = Vec::new();
    let mut retried: Vec<(Value, bool)> = Vec::new();
    let mut rounds = random.fork(1000);
    for round in 0..KILLS {
        let load =
            Load::start(&node, &format!("r{round}"), &promotions, BUYERS, &random.fork(round));
        let enough = usize::try_from(20 + rounds.below(150)).expect("a small number");
        wait_until(Duration::from_mins(1), "the load is running", || {
            let count = load.acknowledged();
            (count >= enough).then_some(()).ok_or(format!("{count} of {enough} acknowledged"))
        });
        node.kill();
        let (mut acknowledged, unknown) = load.stop();
        verified_offline(node.data_dir(), &node);
        node.restart();

        for one in &mut acknowledged {
            one.retry_settle(&node);
            is_as_acknowledged(&node, one);
        }
        all.extend(acknowledged);
        let audited = audit(&node);
        for one in &all {
            assert_in_flows(&audited, one);
        }
        // Retry the grabs with an unknown outcome. A retry must not reserve units twice.
        for body in unknown {
            let response = node.post("/v1/grabs", &body);
            assert!(matches!(response.status, 200 | 409), "round {round}: {response}");
            retried.push((body, response.status == 200));
        }
        for one in all.iter().rev().take(20) {
            replayed_as_before(&node, one);
        }
        node.cli(&["flows", "verify"]).ok();
    }
    let settles = all.iter().filter(|one| one.settlement.is_some()).count();
    let grabs = all.len();
    assert!(grabs + settles >= 20 * 20, "{grabs} and {settles} in all");
    assert!(settles > 0, "none of {grabs} orders was settled");
    assert_carts_atomic(&node, &retried);
    eprintln!("{grabs} acknowledged grabs and {settles} settles survived {KILLS} kills");
}

/// The fault tests rely on these checks, so each must notice an order that has changed.
#[test]
fn the_checks_of_a_settle_fail_if_it_has_lost_a_unit_or_its_payment() {
    let node = Node::start();
    node.promotion("A").price(1990, 990).create();
    let grant = node.grab("o-1", "alice").replace(1).of("A", 3).granted();
    let payment = Payment::of(&grant, Deviation::OneUnitLess);
    let unpaid = audit(&node);
    let settle = || node.post(&payment.path(), &payment.body());
    let settlement = payment.settled_by(&settle()).expect("two units are sold");
    let passed = || {
        [
            audit(&node).check_settled(&settlement).is_ok(),
            settlement.check_order(&node.order("o-1").view()).is_ok(),
            settlement.check_repeat(&settle().json()).is_ok(),
        ]
    };
    assert_eq!(passed(), [true; 3]);
    assert!(unpaid.check_settled(&settlement).is_err());
    let refund = json!({"items": [{"promotion_id": "A", "quantity": 1}], "refund": true});
    node.order("o-1").change(&refund).expect(200);
    assert_eq!(passed(), [false; 3]);
}

#[track_caller]
fn verified_offline(data_dir: &Path, node: &Node) {
    let data_dir = data_dir.to_str().expect("a UTF-8 path");
    node.cli(&["flows", "verify", "--data-dir", data_dir]).ok();
}

#[track_caller]
fn is_as_acknowledged(node: &Node, one: &Acknowledged) {
    let order = node.order(one.order_id()).at(one.promotion_id()).view();
    match &one.settlement {
        Some(settlement) => settlement.check_order(&order).expect("a settle stays"),
        None => assert_eq!(order["state"], "held", "{order}"),
    }
    assert_eq!(order["pay_by"], one.pay_by, "{order}");
    assert_eq!(order["pin"], one.body["pin"], "{order}");
}

#[track_caller]
fn assert_in_flows(audited: &Audit, one: &Acknowledged) {
    if let Some(settlement) = &one.settlement {
        return audited.check_settled(settlement).expect("a settle stays");
    }
    let items = one.body["items"].as_array().expect("items");
    for item in items {
        let promotion = item["promotion_id"].as_str().expect("an id");
        let held = audited.order(promotion, one.order_id());
        let held =
            held.unwrap_or_else(|| panic!("acknowledged but not in the flows: {}", one.body));
        let units: i64 =
            held.items.iter().filter(|(id, _)| id == promotion).map(|(_, units)| units).sum();
        let asked: i64 = items
            .iter()
            .filter(|item| item["promotion_id"] == promotion)
            .map(|item| item["quantity"].as_i64().expect("a quantity"))
            .sum();
        assert_eq!(units, asked, "{held:?} for {}", one.body);
    }
}

/// Repeats the order's last request.
#[track_caller]
fn replayed_as_before(node: &Node, one: &Acknowledged) {
    if let Some(settlement) = &one.settlement {
        let payment = &settlement.payment;
        let result = node.post(&payment.path(), &payment.body()).expect(200);
        return settlement.check_repeat(&result).expect("a settle stays");
    }
    let response = node.post("/v1/grabs", &one.body);
    let body = response.expect(200);
    assert_eq!(
        (&body["replayed"], &body["pay_by"]),
        (&json!(true), &json!(one.pay_by)),
        "{response}"
    );
}

/// Asserts that each grab that a kill interrupted holds all its items or none, as the result of its
/// retry says.
fn assert_carts_atomic(node: &Node, retried: &[(Value, bool)]) {
    wait_until(Duration::from_secs(30), "all shards agree on every cart", || {
        let audited = audit(node);
        let torn = retried.iter().find(|(body, granted)| {
            let order = body["order_id"].as_str().expect("an id");
            let items = body["items"].as_array().expect("items");
            items.iter().any(|item| {
                let promotion = item["promotion_id"].as_str().expect("an id");
                let held = audited.order(promotion, order).is_some_and(|part| part.state == "held");
                held != *granted
            })
        });
        torn.map_or(Ok(()), |(body, granted)| {
            Err(format!("granted is {granted}, but some shard disagrees: {body}"))
        })
    });
}

#[test]
fn every_kind_of_change_survives_a_kill() {
    let mut node = Node::start();
    let sale = node.promotion("A").quantity(10).per_pin(2).price(2, 1).create();
    sale.patch(&json!({"add_quantity": 5, "title": "changed"})).expect(200);
    node.promotion("stopped").create().stop().expect(200);
    assert_eq!(node.promotion("gone").create().delete().status / 100, 2);
    node.grab("held", "alice").of("A", 1).granted();
    node.grab("paid", "bob").of("A", 2).granted();
    node.order("paid").confirm().expect(200);
    node.grab("left", "carol").of("A", 1).granted();
    node.order("left").cancel("stock").expect(200);
    node.order("early").cancel_with(&json!({"reason": "user", "promotion_ids": ["A"]})).expect(200);
    let everything = |node: &Node| {
        let mut seen: Vec<Value> =
            ["A", "stopped"].map(|id| node.promotion_by_id(id).view()).into();
        for view in &mut seen {
            view["attempts"] = Value::Null;
        }
        seen.extend(["held", "paid", "left"].map(|id| node.order(id).view()));
        seen
    };
    let before = everything(&node);
    for _ in 0..2 {
        node.kill();
        node.restart();
        assert_eq!(everything(&node), before);
    }
    node.grab("early", "dave").of("A", 1).refused(409, "order_returned");
    node.grab("left", "carol").of("A", 1).refused(409, "order_returned");
    node.grab("held", "alice").of("A", 1).replayed();
    node.grab("more", "bob").of("A", 1).refused(409, "pin_limit");
    node.grab("o-1", "erin").of("stopped", 1).refused(409, "stopped");
    node.grab("o-1", "erin").of("gone", 1).refused(409, "deleted");
    audit(&node);
}

/// The fast path rejects grabs of a sold-out promotion without the shard, unless their order id or
/// buyer is already known.
#[test]
fn known_orders_and_buyers_take_precedence_over_sold_out_after_a_kill() {
    let mut node = Node::start();
    node.promotion("A").quantity(3).per_pin(2).create();
    node.grab("o-1", "alice").of("A", 2).granted();
    node.grab("o-2", "bob").of("A", 1).granted();
    for _ in 0..2 {
        node.grab("o-3", "carol").of("A", 1).refused(409, "sold_out");
        // These checks take precedence over the stock check.
        node.grab("o-1", "alice").of("A", 2).replayed();
        node.grab("o-1", "alice").of("A", 1).refused(422, "order_mismatch");
        node.grab("o-4", "alice").of("A", 1).refused(409, "pin_limit");
        node.grab("o-5", "carol").of("A", 3).refused(409, "pin_limit");
        node.kill();
        node.restart();
    }
    let before = node.promotion_by_id("A").number("attempts");
    for _ in 0..10 {
        node.grab("o-3", "carol").of("A", 1).refused(409, "sold_out");
    }
    let after = node.promotion_by_id("A").number("attempts");
    assert_eq!(after, before + 10, "every refusal is an attempt");
    node.order("o-2").at("A").cancel("user").expect(200);
    node.grab("o-3", "carol").of("A", 1).granted();
    audit(&node);
}

/// Starts a node and sends it the start of a grab. Also returns the rest of the request's body.
fn with_partial_request() -> (Node, RawConnection, String) {
    let node = Node::start();
    node.promotion("A").create();
    let body = node.grab("o-1", "alice").of("A", 1).body().to_string();
    let (first, rest) = body.split_at(20);
    let mut slow = RawConnection::connect(node.address());
    slow.send(format!(
        "POST /v1/grabs HTTP/1.1\r\nhost: test\r\ncontent-length: {}\r\n\r\n{first}",
        body.len()
    ));
    // Once a request on a second connection completes, the node has also read our partial request.
    node.grab("o-2", "bob").of("A", 1).granted();
    (node, slow, rest.to_owned())
}

#[test]
fn a_graceful_shutdown_completes_in_flight_requests() {
    let within = Duration::from_secs(10);
    // The node closes its port 300 ms after it becomes unready. If the test misses that period, it
    // starts again with a new node.
    let (mut node, mut slow, rest) = wait_until(3 * within, "readyz reports the shutdown", || {
        let (node, slow, rest) = with_partial_request();
        node.send_sigterm();
        let unready =
            wait_until(within, "the node is no longer ready", || match node.try_get("/readyz") {
                Ok(response) if response.status == 200 => Err(response.to_string()),
                other => Ok(other),
            });
        let unready = unready.map_err(|error| error.to_string())?;
        assert_eq!(unready.status, 503, "{unready}");
        Ok((node, slow, rest))
    });
    slow.send(rest);
    let response = slow.read(within).response();
    assert_eq!(
        response.expect(200)["outcome"],
        "granted",
        "a request accepted before the shutdown must complete"
    );
    let status = node.wait_exit();
    assert!(status.success(), "{status}");
    node.restart();
    assert_eq!(node.order("o-1").state(), "held");
    assert_eq!(node.promotion_by_id("A").remaining(), 98);
}

#[test]
fn a_graceful_shutdown_does_not_wait_for_idle_connections_or_long_polls() {
    let mut node = Node::start();
    node.promotion("A").create();
    let last = node.flows(shard_of("A")).last().expect("the creation").cursor;
    let _idle = RawConnection::connect(node.address());
    let mut reader = RawConnection::connect(node.address());
    let path = format!("/v1/flows?shard={}&after={last}&wait_ms=30000", shard_of("A"));
    reader.request("GET", &path, "");
    let within = Duration::from_secs(10);
    let stopping = std::time::Instant::now();
    let status = node.stop_gracefully();
    assert!(status.success(), "{status}");
    assert!(stopping.elapsed() < within, "the drain took {:?}", stopping.elapsed());
}

#[test]
fn a_graceful_shutdown_under_load_loses_no_acknowledged_grab() {
    let random = Random::from_environment();
    let mut node = Node::start();
    let promotions = create_promotions(&node);
    let mut all: Vec<Acknowledged> = Vec::new();
    for round in 0..3 {
        let load =
            Load::start(&node, &format!("r{round}"), &promotions, BUYERS, &random.fork(round));
        wait_until(Duration::from_mins(1), "the load is running", || {
            let count = load.acknowledged();
            (count >= 300).then_some(()).ok_or(format!("{count} acknowledged"))
        });
        let status = node.stop_gracefully();
        assert!(status.success(), "{status}");
        let (acknowledged, _) = load.stop();
        all.extend(acknowledged);
        verified_offline(node.data_dir(), &node);
        node.restart();
        for one in &mut all {
            one.retry_settle(&node);
        }
        let audited = audit(&node);
        for one in &all {
            assert_in_flows(&audited, one);
        }
    }
}

#[test]
fn a_paused_node_resumes_and_expires_overdue_orders() {
    let node = Node::start();
    let sale = node.promotion("A").payment_timeout_ms(1000).create();
    let granted = node.grab("o-1", "alice").of("A", 1).granted();
    let due = instant_at(parse_rfc3339_ms(granted["pay_by"].as_str().expect("a time")));
    node.pause();
    // This is longer than any lease or heartbeat interval.
    let late = due + Duration::from_secs(3);
    wait_until_by(
        late + Duration::from_secs(1),
        "the deadline passes while the node is paused",
        || (Instant::now() > late).then_some(()).ok_or("not yet".to_owned()),
    );
    node.resume();
    wait_until(Duration::from_secs(10), "o-1 is returned", || {
        let state = node.order("o-1").state();
        (state == "returned").then_some(()).ok_or(state)
    });
    // The next order must not expire before the stock is read.
    sale.patch(&json!({"payment_timeout_ms": 600_000})).expect(200);
    node.grab("o-2", "alice").of("A", 1).granted();
    assert_eq!(sale.remaining(), 99);
    audit(&node);
}

#[test]
fn a_start_from_a_snapshot_equals_a_replay_of_all_flows() {
    let random = Random::from_environment();
    let mut node = Node::builder().env("QIANG_STORAGE__SNAPSHOT_ENTRIES", "300").start();
    node.promotion("A").quantity(100_000_000).per_pin(1_000_000).create();
    let snapshots = node.data_dir().join("snapshots");
    let shard = usize::try_from(shard_of("A")).expect("few shards");
    let log = wait_until(Duration::from_secs(30), "the shard has a log", || {
        let shown = node.get("/v1/cluster").json();
        let log = &shown["shards"][shard]["log"];
        log.as_u64().ok_or_else(|| shown.to_string())
    });
    // One promotion and few buyers produce many small log entries, which trigger automatic
    // snapshots.
    let load = Load::start(&node, "r", &["A".to_owned()], 3, &random);
    wait_until(Duration::from_mins(3), "two snapshots are written", || {
        let count = load.acknowledged();
        let written = files_below(&snapshots.join(log.to_string())).len();
        (written > 1).then_some(()).ok_or(format!("{written} after {count} grabs"))
    });
    node.kill();
    let (mut acknowledged, _) = load.stop();
    verified_offline(node.data_dir(), &node);
    node.restart();
    for one in &mut acknowledged {
        one.retry_settle(&node);
    }
    assert!(!files_below(&snapshots).is_empty(), "the restart had a snapshot to start from");
    let counters = |node: &Node| {
        let mut view = node.promotion_by_id("A").view();
        view["attempts"] = Value::Null;
        view
    };
    let from_snapshot = counters(&node);
    for one in acknowledged.iter().step_by(acknowledged.len() / 500 + 1) {
        is_as_acknowledged(&node, one);
    }
    replayed_as_before(&node, &acknowledged[0]);
    audit(&node);

    // A damaged snapshot is ignored. None is needed, because the flows contain everything.
    assert!(node.stop_gracefully().success());
    for file in files_below(&snapshots) {
        let mut bytes = std::fs::read(&file).expect("a snapshot");
        let middle = bytes.len() / 2;
        bytes[middle] ^= 0x55;
        std::fs::write(&file, bytes).expect("written");
    }
    node.restart();
    assert_eq!(counters(&node), from_snapshot, "started over damaged snapshots");
    assert!(node.stop_gracefully().success());
    assert!(delete_snapshots(node.data_dir()) > 0);
    let data_dir = node.data_dir().to_str().expect("a UTF-8 path").to_owned();
    node.cli(&["flows", "rebuild", "--data-dir", &data_dir]).ok();
    node.restart();
    assert_eq!(counters(&node), from_snapshot, "rebuilt from the flows alone");
    audit(&node);
}

#[test]
fn counters_are_rebuilt_from_the_flows_alone() {
    let random = Random::from_environment();
    let mut node = Node::start();
    let promotions = create_promotions(&node);
    let load = Load::start(&node, "r", &promotions, BUYERS, &random);
    wait_until(Duration::from_mins(1), "some grabs", || {
        let count = load.acknowledged();
        (count >= 500).then_some(()).ok_or(format!("{count} acknowledged"))
    });
    let (settled, unpaid): (Vec<_>, Vec<_>) =
        (load.stop().0.into_iter()).partition(|one| one.settlement.is_some());
    for one in unpaid.iter().step_by(3) {
        node.order(one.order_id()).at(one.promotion_id()).confirm().expect(200);
    }
    for one in unpaid.iter().skip(1).step_by(3) {
        node.order(one.order_id()).at(one.promotion_id()).cancel("user").expect(200);
    }
    let counters = |node: &Node| -> Vec<Value> {
        promotions
            .iter()
            .map(|id| {
                let mut view = node.promotion_by_id(id).view();
                view["attempts"] = Value::Null;
                view
            })
            .collect()
    };
    let before = counters(&node);
    assert!(node.stop_gracefully().success());

    let deleted = delete_snapshots(node.data_dir());
    let data_dir = node.data_dir().to_str().expect("a UTF-8 path").to_owned();
    let rebuilt = node.cli(&["flows", "rebuild", "--data-dir", &data_dir]);
    rebuilt.ok();
    eprintln!("{deleted} snapshot files deleted; rebuild says:\n{}", rebuilt.stdout);
    node.cli(&["flows", "verify", "--data-dir", &data_dir]).ok();
    node.restart();
    assert_eq!(counters(&node), before);
    let plain = unpaid.iter().filter(|one| one.body["replace"] != true);
    for one in plain.take(50) {
        replayed_or_returned(&node.post("/v1/grabs", &one.body));
    }
    for one in settled.iter().take(50) {
        replayed_as_before(&node, one);
    }
    let audited = audit(&node);
    for one in &settled {
        assert_in_flows(&audited, one);
    }
}

#[track_caller]
fn replayed_or_returned(response: &Response) {
    if response.status == 200 {
        assert_eq!(response.json()["replayed"], true, "{response}");
    } else {
        response.refused(409, "order_returned");
    }
}

/// Deletes every snapshot of a stopped node and returns their number.
fn delete_snapshots(data_dir: &Path) -> usize {
    let files = files_below(&data_dir.join("snapshots"));
    for file in &files {
        std::fs::remove_file(file).expect("a snapshot can be deleted");
    }
    files.len()
}

/// All finished snapshots under a folder. Returns an empty list if the folder does not exist.
fn files_below(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        let Ok(entries) = std::fs::read_dir(&folder) else {
            continue;
        };
        for path in entries.flatten().map(|entry| entry.path()) {
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "snapshot") {
                found.push(path);
            }
        }
    }
    found
}
