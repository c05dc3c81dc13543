//! Erasing a buyer: afterwards no route, command or new snapshot has the account or its addresses.

use qiang_tests::{
    Client, FakeClock, Node, NodeBuilder, RedisClient, Response, SHARDS, binary, free_port,
    id_on_shard, run, url_encode, wait_until,
};
use serde_json::{Value, json};
use std::fs;
use std::net::Ipv6Addr;
use std::process::Command;
use std::time::Duration;

const WITHIN: Duration = Duration::from_mins(1);

/// The account to erase. JSON, URLs and SQL all have to escape it, but never [`MARK`].
pub(crate) const LEAVER: &str = "leaver/李\"'@example.com";
const MARK: &str = "leaver";
const IPV4: &str = "198.51.100.77";
const IPV6: &str = "2001:db8:aaaa:bbbb:cccc:dddd:eeee:77";

/// The orders of [`sell_to_leaver`] that refer to the account.
pub(crate) const ERASED_ORDERS: [&str; 5] = ["cart", "given", "paid", "received", "refunded"];

/// Gives the account every kind of order, and creates one order of another buyer.
pub(crate) fn sell_to_leaver(node: &Client) {
    let other = id_on_shard("B", (qiang_tests::shard_of("A") + 1) % SHARDS);
    node.promotion("A").price(900, 500).create();
    node.promotion(&other).create();
    node.grab("kept", "bob").of("A", 1).granted();
    for order in ["paid", "refunded"] {
        node.grab(order, LEAVER).ip(IPV4).of("A", 1).granted();
    }
    for order in ["cart", "given"] {
        let cart = node.grab(order, LEAVER).ip(IPV6);
        cart.of("A", 2).of(&other, 1).granted();
    }
    for order in ["received", "passed-on"] {
        node.grab(order, "carol").of(&other, 1).of("A", 1).granted();
        node.order(order).change(&json!({"pin": LEAVER})).expect(200);
    }
    for order in ["given", "passed-on"] {
        node.order(order).change(&json!({"pin": "dave"})).expect(200);
    }
    let fewer = json!({"items": [{"promotion_id": "A", "quantity": 1}]});
    node.order("cart").change(&fewer).expect(200);
    for order in ["paid", "refunded", "cart", "received"] {
        node.order(order).confirm().expect(200);
    }
    let refund = json!({"reason": "user", "refund": true});
    node.order("refunded").cancel_with(&refund).expect(200);
}

pub(crate) fn erase(node: &Client, pin: &str) -> Response {
    node.post(&format!("/v1/pins/{}/erase", url_encode(pin)), &json!({}))
}

/// Whether the bytes have the account or one of its addresses, as text or in binary.
pub(crate) fn has_leaver(bytes: impl AsRef<[u8]>) -> bool {
    let ipv6: Ipv6Addr = IPV6.parse().expect("an address");
    let parts: [&[u8]; 5] =
        [MARK.as_bytes(), IPV4.as_bytes(), IPV6.as_bytes(), &[198, 51, 100, 77], &ipv6.octets()];
    let has = |part: &&[u8]| bytes.as_ref().windows(part.len()).any(|at| at == *part);
    parts.iter().any(has)
}

/// The paths whose responses show the account.
pub(crate) fn paths_with_leaver(node: &Client) -> Vec<String> {
    let lists = [
        "/v1/changes",
        "/v1/changes?view=flows",
        "/v1/changes?order_id=cart",
        "/v1/changes/snapshot",
        "/v1/orders",
        "/v1/orders.csv",
        "/metrics",
    ];
    let flows = (0..SHARDS).map(|shard| format!("/v1/flows?shard={shard}"));
    let orders = ERASED_ORDERS.map(|order| format!("/v1/orders/{order}"));
    let paths = lists.map(str::to_owned).into_iter().chain(flows).chain(orders);
    let shows_leaver = |path: &String| {
        let response = node.get(path);
        assert_eq!(response.status, 200, "{path}: {response}");
        has_leaver(response.text)
    };
    paths.filter(shows_leaver).collect()
}

#[track_caller]
pub(crate) fn assert_shows_no_leaver(node: &Client) {
    assert_eq!(paths_with_leaver(node), [""; 0]);
}

/// Starts a node on which an order of the account, `purged`, can be [purged](purge) at once.
pub(crate) fn with_order_to_purge(clock: &FakeClock) -> Node {
    let node = clock.apply_to(Node::builder()).start();
    node.cli(&["config", "set", "order_retention_ms=60000", "--yes"]).ok();
    let sale = node.promotion("old").create();
    node.grab("purged", LEAVER).ip(IPV4).of("old", 1).granted();
    node.order("purged").confirm().expect(200);
    sale.delete().expect(200);
    node
}

pub(crate) fn purge(node: &mut Node, clock: &FakeClock) {
    clock.restart_ahead(node, 600);
    // A promotion is purged after its orders.
    wait_until(2 * WITHIN, "the deleted promotions are purged", || {
        let deleted = node.get("/v1/promotions?state=deleted").expect(200);
        let is_empty = deleted["promotions"] == json!([]);
        is_empty.then_some(()).ok_or(deleted.to_string())
    });
    assert_eq!(node.order("purged").response().status, 404);
}

/// A node that builds a snapshot after every few log entries.
pub(crate) fn snapshotting(node: NodeBuilder) -> NodeBuilder {
    node.env("QIANG_STORAGE__SNAPSHOT_ENTRIES", "1")
}

/// Waits for a snapshot file that includes the log so far, and returns its bytes.
fn new_snapshot(node: &Node) -> Vec<u8> {
    let end = node.get("/v1/changes?after=now").expect(200);
    let index = qiang_tests::cursor_in(&end, "end") >> 16;
    // A snapshot is due only after one log entry for every 512 bytes of the previous snapshot.
    for number in 0..16 {
        node.promotion(&format!("filler-{index}-{number}")).create();
    }
    let directory = node.data_dir().join("snapshots/0");
    let read = |at: u64| fs::read(directory.join(format!("{at:020}.snapshot"))).ok();
    wait_until(WITHIN, "a snapshot is built", || {
        let end = node.get("/v1/changes?after=now").expect(200);
        let last = qiang_tests::cursor_in(&end, "end") >> 16;
        let missing = || format!("none from index {index} in {}", directory.display());
        (index..=last).find_map(read).ok_or_else(missing)
    })
}

#[test]
fn no_route_command_or_new_snapshot_shows_an_erased_buyer() {
    let redis = format!("127.0.0.1:{}", free_port());
    let builder = snapshotting(Node::builder()).env("QIANG_REDIS__LISTEN", &redis);
    let mut node = builder.env("QIANG_LOG__LEVEL", "debug").start();
    sell_to_leaver(&node);
    assert_eq!(paths_with_leaver(&node).len(), 13, "all but metrics and 14 shards");
    assert!(has_leaver(new_snapshot(&node)));
    let promotion = node.promotion_by_id("A").view();
    let (mut paid, kept) = (node.order("paid").view(), node.order("kept").view());
    let cursors = |node: &Node| -> Vec<Value> {
        let changes = node.changes("&type=order.*").into_iter();
        changes.map(|change| change["cursor"].clone()).collect()
    };
    let cursors_before = cursors(&node);

    let erased = erase(&node, LEAVER).expect(200);
    assert_eq!(erased, json!({"erased_orders": 5, "done": true}));
    assert_shows_no_leaver(&node);
    assert_eq!(node.promotion_by_id("A").view(), promotion);
    (paid["pin"], paid["ip"]) = (Value::Null, Value::Null);
    assert_eq!(node.order("paid").view(), paid);
    assert_eq!(node.order("kept").view(), kept);
    assert_eq!(node.order("given").view()["pin"], "dave");
    assert_eq!(cursors(&node), cursors_before);
    assert_eq!(node.changes("&order_id=kept")[0]["pin"], "bob");
    let found = node.get(&format!("/v1/orders?pin={}", url_encode(LEAVER)));
    assert_eq!(found.expect(200)["orders"], json!([]));
    let events = node.changes("&type=buyer.erased&order_id=cart&promotion_id=A");
    let lists = |event: &Value| {
        ["order_ids", "handed_over_ids", "received_ids"].map(|list| event[list].clone())
    };
    let expected = [json!(ERASED_ORDERS), json!(["given"]), json!(["received"])];
    assert_eq!(events.iter().map(lists).collect::<Vec<_>>(), [expected]);
    let reply = RedisClient::connect(&redis).call("GRAB.ORDER cart");
    assert!(
        reply.contains("confirmed") && !has_leaver(&reply) && !reply.contains("erased"),
        "{reply}"
    );
    let retry = node.grab("paid", LEAVER).of("A", 1);
    assert!(!has_leaver(retry.refused(422, "order_mismatch").to_string()));

    assert!(!has_leaver(new_snapshot(&node)));
    let backup = node.scratch("backup");
    node.cli(&["backup", backup.to_str().expect("UTF-8")]).ok();
    assert!(!has_leaver(fs::read(backup).expect("a backup")));
    let online = node.cli(&["flows", "export"]).ok().to_owned();
    assert!(!has_leaver(node.log()));
    node.kill();
    let offline = |command| {
        let mut qiang = Command::new(binary());
        run(qiang.args(["flows", command, "--data-dir"]).arg(node.data_dir())).ok().to_owned()
    };
    assert_eq!(offline("export"), online);
    offline("verify");
    node.restart();
    assert_shows_no_leaver(&node);
    node.cli(&["flows", "verify"]).ok();
}

#[test]
fn the_changes_of_an_order_that_was_already_purged_are_redacted() {
    let Some(clock) = FakeClock::ahead(0) else {
        return;
    };
    let mut node = with_order_to_purge(&clock);
    purge(&mut node, &clock);
    let shown = |node: &Node| {
        ["/v1/changes", "/v1/flows?promotion_id=old"].map(|path| has_leaver(node.get(path).text))
    };
    assert_eq!(shown(&node), [true, true]);
    assert_eq!(erase(&node, LEAVER).expect(200)["erased_orders"], 0);
    assert_eq!(shown(&node), [false, false]);
    node.kill();
    node.restart();
    assert_eq!(shown(&node), [false, false]);
}

#[test]
fn an_account_with_a_held_order_is_not_erased() {
    let node = Node::start();
    node.promotion("A").create();
    for order in ["held", "paid"] {
        node.grab(order, "alice").of("A", 1).granted();
    }
    node.order("paid").confirm().expect(200);
    let refusal = erase(&node, "alice").refused(409, "open_orders");
    assert_eq!(refusal["orders"], json!(["held"]));
    node.cli(&["erase", "alice", "--yes"]).fails_naming(1, &["open_orders", "held"]);
    assert_eq!(node.order("paid").view()["pin"], "alice");
    assert!(node.changes("&type=order.*").iter().all(|change| change["pin"] == "alice"));
    node.order("held").cancel("user").expect(200);
    node.cli(&["erase", "alice"]).fails_naming(2, &["--yes"]);
    assert!(node.cli(&["erase", "alice", "--yes"]).ok().contains("2 orders"));
    let again = erase(&node, "alice").expect(200);
    assert_eq!(again, json!({"erased_orders": 0, "done": true}));
}

#[test]
fn waiting_entries_pools_exchanges_and_keys_are_erased_too() {
    let node = Node::start();
    let by_card = json!({"per_key": {"card": 2}});
    node.promotion("hall").with("limits", by_card.clone()).create();
    node.promotion("shirt").with("limits", by_card).create();
    let seat = node.promotion("seat").quantity(1).with("pools", json!(["hall"]));
    seat.with("waiting_list", json!({"max": 5})).create();
    let card = json!({"card": "4111"});
    let grab = |order, pin, promotion| {
        let grab = node.grab(order, pin).of(promotion, 1);
        grab.with("keys", card.clone())
    };
    grab("first", LEAVER, "seat").ip(IPV4).granted();
    let waiting = grab("served", LEAVER, "seat").ip(IPV6).with("wait", true);
    waiting.response().expect(202);
    node.order("first").confirm().expect(200);
    let refusal = erase(&node, LEAVER).refused(409, "open_orders");
    assert_eq!(refusal["orders"], json!(["served"]));
    let refund = json!({"reason": "user", "refund": true});
    node.order("first").cancel_with(&refund).expect(200);
    let take =
        |promotion| json!({"take": [{"promotion_id": promotion, "quantity": 1}], "keys": card});
    node.order("served").change(&take("shirt")).expect(200);
    node.order("served").confirm().expect(200);
    // The new owner's exchange must not repeat the keys of the former owner.
    grab("given", LEAVER, "shirt").granted();
    node.order("given").change(&json!({"pin": "dave"})).expect(200);
    node.promotion("cap").create();
    node.order("given").change(&take("cap")).expect(200);
    grab("more", "bob", "shirt").refused(409, "key_limit");

    let shown = || {
        let paths = ["/v1/changes", "/v1/changes?view=flows", "/v1/changes/snapshot"];
        paths.map(|path| node.get(path).text).concat()
    };
    assert!(has_leaver(shown()) && shown().contains(r#""hash":"#));
    assert_eq!(erase(&node, LEAVER).expect(200)["erased_orders"], 3);
    let shown = shown();
    assert!(!has_leaver(&shown) && !shown.contains(r#""hash":"#), "{shown}");
    assert!(!shown.contains("::ffff"), "the placeholder is shown: {shown}");
    grab("more", "bob", "shirt").granted();
    node.cli(&["flows", "verify"]).ok();
}

/// Carol grabs `plain`, and gives the order to the account. The account adds a unit of `by-card`
/// with a key, and gives the order to Dave.
pub(crate) fn pass_on_with_a_key(node: &Client, order_id: &str, [plain, by_card]: [&str; 2]) {
    node.promotion(plain).create();
    let limits = json!({"per_key": {"card": 1}});
    node.promotion(by_card).with("limits", limits).create();
    node.grab(order_id, "carol").of(plain, 1).granted();
    let take = json!([{"promotion_id": by_card, "quantity": 1}]);
    for change in [
        json!({"pin": LEAVER}),
        json!({"take": take, "keys": {"card": "4111"}}),
        json!({"pin": "dave"}),
    ] {
        node.order(order_id).change(&change).expect(200);
    }
}

#[test]
fn the_key_of_an_account_that_received_an_order_and_passed_it_on_is_erased() {
    let mut node = snapshotting(Node::builder()).start();
    let shirt = id_on_shard("shirt", (qiang_tests::shard_of("cap") + 1) % SHARDS);
    pass_on_with_a_key(&node, "o-1", ["cap", &shirt]);
    new_snapshot(&node);
    node.kill();
    node.restart();
    let same_card = || {
        let grab = node.grab("more", "bob").of(&shirt, 1);
        grab.with("keys", json!({"card": "4111"}))
    };
    same_card().refused(409, "key_limit");

    assert_eq!(erase(&node, LEAVER).expect(200)["erased_orders"], 1);
    let snapshot = node.get("/v1/changes/snapshot").text;
    let owners = r#""pin":"dave","granted_pin":"carol""#;
    assert!(snapshot.contains(owners) && !snapshot.contains(r#""hash":"#), "{snapshot}");
    let event = &node.changes("&type=buyer.erased")[0];
    for list in ["order_ids", "handed_over_ids", "received_ids"] {
        assert_eq!(event[list], json!(["o-1"]), "{list}");
    }
    assert!(!has_leaver(new_snapshot(&node)));
    same_card().granted();
}

#[test]
fn the_exchange_of_an_erased_order_is_not_limited_by_other_erased_orders() {
    let node = Node::start();
    for size in ["M", "L"] {
        node.promotion(size).per_pin(1).per_ip(1).create();
    }
    for (pin, size) in [("alice", "M"), ("bob", "L")] {
        node.grab(pin, pin).of(size, 1).granted();
        node.order(pin).confirm().expect(200);
        erase(&node, pin).expect(200);
    }
    let take = |quantity: u32| {
        let take = json!([{"promotion_id": "L", "quantity": quantity}]);
        node.order("alice").change(&json!({"take": take}))
    };
    take(1).expect(200);
    take(2).refused(409, "pin_limit");

    // No erasure could find this key, so it is not stored.
    let by_card = json!({"per_key": {"card": 1}});
    node.promotion("cap").with("limits", by_card).create();
    let cap = json!({"take": [{"promotion_id": "cap", "quantity": 1}], "keys": {"card": "4111"}});
    node.order("alice").change(&cap).expect(200);
    for path in ["/v1/changes?view=flows", "/v1/changes/snapshot"] {
        assert!(!node.get(path).text.contains(r#""hash":"#), "{path}");
    }
}

#[test]
fn an_erased_account_starts_with_fresh_limits_and_its_orders_can_still_be_changed() {
    let node = Node::start();
    let sale = node.promotion("A").quantity(5).per_pin(2).per_ip(2).create();
    node.grab("old", "alice").of("A", 2).granted();
    node.order("old").confirm().expect(200);
    node.grab("new", "alice").of("A", 1).refused(409, "pin_limit");
    erase(&node, "alice").expect(200);
    node.grab("new", "alice").of("A", 2).granted();
    assert_eq!(node.changes("&order_id=new")[0]["pin"], "alice");

    let fewer = json!({"items": [{"promotion_id": "A", "quantity": 1}], "refund": true});
    assert_eq!(node.order("old").change(&fewer).expect(200)["pin"], Value::Null);
    let given = node.order("old").change(&json!({"pin": "bob"})).expect(200);
    assert_eq!((&given["pin"], &given["ip"]), (&json!("bob"), &Value::Null));
    let refund = json!({"reason": "user", "refund": true});
    node.order("old").cancel_with(&refund).expect(200);
    assert_eq!(sale.remaining(), 3);
    node.cli(&["flows", "verify"]).ok();
}

#[test]
fn the_events_of_an_account_with_many_orders_list_each_order_once() {
    let node = Node::start();
    node.promotion("A").quantity(1_000).create();
    let ids: Vec<String> = (0..700).map(|number| format!("o-{number:03}")).collect();
    let requests = ids.iter().flat_map(|id| {
        let grab = node.grab(id, "alice").of("A", 1).body();
        [json!({"grab": grab}), json!({"confirm": {"order_id": id}})]
    });
    let requests: Vec<Value> = requests.collect();
    node.post("/v1/batch", &json!({"requests": requests})).expect(200);
    let erased = node.cli(&["erase", "alice", "--yes", "-o", "json"]).json();
    assert_eq!(erased, json!({"erased_orders": 700, "done": true}));
    let events = node.changes("&type=buyer.erased");
    let list = |event: Value| serde_json::from_value(event["order_ids"].clone()).expect("ids");
    let lists: Vec<Vec<String>> = events.into_iter().map(list).collect();
    assert_eq!(lists.iter().map(Vec::len).collect::<Vec<_>>(), [256, 256, 188]);
    let mut listed = lists.concat();
    listed.sort();
    assert_eq!(listed, ids);
}

#[test]
fn invalid_requests_are_refused_and_the_placeholder_is_no_account() {
    let node = Node::start();
    node.promotion("A").create();
    erase(&node, " erased").invalid_field("pin");
    erase(&node, &"x".repeat(129)).invalid_field("pin");
    node.post("/v1/pins/alice/erase?force=true", &json!({})).invalid_field("force");
    node.post("/v1/pins/alice/erase", &json!({"force": true})).invalid_field("force");
    node.grab("o-1", " erased").of("A", 1).response().invalid_field("pin");
    node.grab("o-2", "bob").ip("::ffff:0.0.0.0").of("A", 1).granted();
    assert_eq!(node.order("o-2").view()["ip"], "0.0.0.0");
}
