//! Waiting lists, draws, pools, keys and exchanges reach the tables, and a rebuild restores them.

use super::database::{Sink, WITHIN};
use super::recovery::{assert_rebuilds_exactly, rebuild, whole_state};
use qiang_tests::{Database, DatabaseKind, Node, Random, id_on_shard, wait_until};
use serde_json::{Value, json};

fn create(node: &Node, id: &str, quantity: u64, mut terms: Value) {
    (terms["promotion_id"], terms["quantity"]) = (id.into(), quantity.into());
    node.post("/v1/promotions", &terms).expect(201);
}

fn price(cents: u64) -> Value {
    json!({"original_cents": 999, "promotion_cents": cents, "currency": "CNY"})
}

fn grab(order: &str, pin: &str, promotion: &str, quantity: u64) -> Value {
    json!({
        "order_id": order, "pin": pin, "ip": "203.0.113.9", "channel": "app", "wait": true,
        "keys": {"card": format!("card-of-{pin}")},
        "items": [{"promotion_id": promotion, "quantity": quantity}],
    })
}

/// A pool and two members on three shards, and a second pool on the shard of a member.
fn open_sale(node: &Node) -> [String; 4] {
    let ids =
        [("M", 9), ("L", 2), ("hall", 5), ("day", 9)].map(|(name, shard)| id_on_shard(name, shard));
    let [small, large, hall, day] = &ids;
    let list = json!({"max": 200});
    create(node, hall, 12, json!({"limits": {"per_key": {"card": 9}}}));
    let limits = json!({"unpaid_per_pin": 99, "unpaid_counts_cancels": true});
    create(node, day, 999, json!({"limits": limits}));
    create(node, small, 8, json!({"pools": [hall, day], "waiting_list": list, "price": price(10)}));
    let limits = json!({"per_key": {"card": 9}, "period_ms": 3_600_000});
    create(node, large, 8, json!({"pools": [hall], "waiting_list": list, "limits": limits}));
    ids
}

/// Sends random requests. Many are refused, which is part of the test.
fn shop(node: &Node, ids: &[String; 4], random: &mut Random, orders: std::ops::Range<u64>) {
    for number in orders {
        let member = &ids[random.below(2) as usize];
        let pin = format!("pin-{}", random.below(12));
        node.post("/v1/grabs", &grab(&format!("o{number}"), &pin, member, 1 + random.below(2)));
        let order = node.order(&format!("o{}", number.saturating_sub(random.below(12))));
        let target =
            |at: u64, quantity| json!([{"promotion_id": ids[at as usize], "quantity": quantity}]);
        let (at, keys) = (random.below(2), json!({"card": "another"}));
        let response = match random.below(8) {
            0 => order.confirm(),
            1..=3 => order.cancel_with(&json!({"reason": "user", "refund": true})),
            4 => order.change(&json!({"take": target(random.below(3), 1 + random.below(2)), "keys": keys, "refund": true})),
            5 => order.change(&json!({"take": target(at, 1), "items": target(1 - at, 0), "keys": keys, "refund": true, "pin": pin})),
            6 => order.change(&json!({"items": target(at, random.below(2)), "refund": true, "restock": random.below(4) > 0})),
            _ => node
                .promotion_by_id(&ids[random.below(3) as usize])
                .patch(&json!({"add_quantity": 1, "price": price(1 + number)})),
        };
        assert!(response.status < 500, "{response}");
    }
}

/// Gives one line eight keys with the longest names, by changing which keys are limited.
fn collect_keys(node: &Node) {
    let keys = |prefix: &str, value: Value| -> Value {
        let key = |number| (format!("{prefix}{number:063}"), value.clone());
        Value::Object((0..4).map(key).collect())
    };
    let limits = |prefix| json!({"limits": {"per_key": keys(prefix, json!(9))}});
    create(node, "keyed", 9, limits("a"));
    let grab = node.grab("keyed", "kim").of("keyed", 1);
    grab.with("keys", keys("a", json!("x"))).granted();
    node.patch("/v1/promotions/keyed", &json!({"limits": {"per_key": null}})).expect(200);
    node.patch("/v1/promotions/keyed", &limits("b")).expect(200);
    let take = json!([{"promotion_id": "keyed", "quantity": 2}]);
    let change = json!({"take": take, "keys": keys("b", json!("x"))});
    node.order("keyed").change(&change).expect(200);
}

fn restores_fair_sales(kind: DatabaseKind) {
    let Some(database) = Database::start(kind) else {
        return;
    };
    let (node, mut random) = (Node::start(), Random::from_environment());
    let ids = open_sale(&node);
    let draw = |at| json!({"waiting_list": {"max": 9}, "draw": {"at": at}});
    create(&node, "drawn", 2, draw("2099-01-01T00:00:00Z"));
    for pin in ["a", "b", "c", "d", "e"] {
        node.post("/v1/grabs", &grab(pin, pin, "drawn", 1)).expect(202);
    }
    let now = json!({"draw": {"at": "2020-01-01T00:00:00Z"}});
    node.patch("/v1/promotions/drawn", &now).expect(200);
    collect_keys(&node);
    node.post("/v1/grabs", &grab("abandoned", "amy", &ids[0], 1)).expect(200);
    node.order("abandoned").cancel("user").expect(200);
    // The sink reads these requests as one batch, and the later ones as they happen.
    shop(&node, &ids, &mut random, 0..80);
    let sink = Sink::start(&database, &node);
    shop(&node, &ids, &mut random, 80..160);
    node.post("/v1/grabs", &grab("last", "zoe", &ids[0], 9)).expect(202);
    assert_rebuilds_exactly(&database, &node);
    for used in [
        "orders WHERE state = 'waiting' AND granted_at IS NULL",
        "orders WHERE joined_at IS NOT NULL AND granted_at IS NOT NULL",
        "order_lines WHERE key_hashes IS NOT NULL",
        "order_lines WHERE counts_as_unpaid",
    ] {
        assert!(!database.query(&format!("SELECT 1 FROM {used}")).is_empty(), "{used}");
    }
    let raw_keys = "SELECT 1 FROM flows WHERE flow LIKE '%card-of%'";
    assert!(database.query(raw_keys).is_empty());

    // A load from a snapshot gives the same rows.
    drop(sink);
    let lines = "SELECT * FROM order_lines ORDER BY order_id, promotion_id";
    let from_flows = database.query(lines);
    database.query("DELETE FROM order_lines");
    database.query("DELETE FROM orders");
    let mut reload = database.sink(&node.http_address(), &["--reconcile"]);
    reload.arg(node.scratch("lost.ndjson"));
    let _sink = Sink::of(reload);
    wait_until(WITHIN, "the rows are loaded", || {
        let rows = database.query(lines);
        (rows == from_flows).then_some(()).ok_or(format!("{rows:?} instead of {from_flows:?}"))
    });
    assert_rebuilds_exactly(&database, &node);

    // The seed of a pending draw is secret, so a rebuild replaces it and says so.
    create(&node, "pending", 1, draw("2099-01-01T00:00:00Z"));
    node.post("/v1/grabs", &grab("entry", "f", "pending", 1)).expect(202);
    node.order("last").cancel("user").expect(200);
    node.post("/v1/pins/zoe/erase", &json!({})).expect(200);
    wait_until(WITHIN, "the erasure removes the keys", || {
        let kept = "SELECT 1 FROM order_lines WHERE order_id = 'last' AND key_hashes IS NOT NULL \
                    UNION SELECT 1 FROM flows WHERE order_id = 'last' AND flow LIKE '%key_hashes%'";
        let rows = database.query(kept);
        rows.is_empty().then_some(()).ok_or(format!("{rows:?}"))
    });
    let rebuilt = rebuild(&database);
    assert!(rebuilt.report.contains("pending: its draw has a new seed"), "{}", rebuilt.report);
    assert_eq!(rebuilt.node.order("entry").view()["state"], "waiting");
    let position = |node: &Node, order| node.order(order).view()["position"].clone();
    for order in ["a", "b", "c", "d", "e"] {
        assert_eq!(position(&rebuilt.node, order), position(&node, order));
    }
}

#[test]
fn mariadb_keeps_and_restores_fair_sales() {
    restores_fair_sales(DatabaseKind::MariaDb);
}

#[test]
fn mysql_keeps_and_restores_fair_sales() {
    restores_fair_sales(DatabaseKind::MySql);
}

#[test]
fn postgresql_keeps_and_restores_fair_sales() {
    restores_fair_sales(DatabaseKind::Postgres);
}

#[test]
fn a_rebuild_during_a_load_keeps_waiting_and_exchanged_orders() {
    let Some(database) = Database::start(DatabaseKind::Postgres) else {
        return;
    };
    let node = Node::start();
    let [small, large, ..] = &open_sale(&node);
    node.post("/v1/grabs", &grab("waits", "ann", small, 9)).expect(202);
    for (order, taken) in [("grown", small), ("spread", large)] {
        node.post("/v1/grabs", &grab(order, "bob", small, 1)).expect(200);
        let take = json!([{"promotion_id": taken, "quantity": 2}]);
        let change = json!({"take": take, "keys": {"card": "another"}});
        node.order(order).change(&change).expect(200);
    }
    let sink = Sink::start(&database, &node);
    assert_rebuilds_exactly(&database, &node);
    drop(sink);
    // An earlier load has rewritten the promotions, and another one has begun.
    database.query(
        "UPDATE promotions SET counted_from = (SELECT feed_cursor FROM sink_state); \
         UPDATE sink_state SET pending_copy = 'all_orders'",
    );
    let rebuilt = rebuild(&database);
    assert_eq!(whole_state(&rebuilt.node), whole_state(&node));
    let warning = "does not store waiting lists";
    assert!(rebuilt.report.contains(warning), "{}", rebuilt.report);

    // The rebuild reads the flows in pages, so it may see a grant without the exchange.
    database.query("DELETE FROM flows WHERE type = 'order_exchanged'");
    assert_eq!(whole_state(&rebuild(&database).node), whole_state(&node));
}

#[test]
fn erasing_a_former_owner_adds_no_keys_to_an_exchange() {
    let Some(database) = Database::start(DatabaseKind::Postgres) else {
        return;
    };
    let node = Node::start();
    let [small, ..] = &open_sale(&node);
    for (order, first_owner) in [("own", "zoe"), ("received", "ann")] {
        node.post("/v1/grabs", &grab(order, first_owner, small, 1)).expect(200);
        node.order(order).change(&json!({"pin": "zoe"})).expect(200);
        let take = json!([{"promotion_id": small, "quantity": 2}]);
        let change = json!({"take": take, "pin": "bob"});
        node.order(order).change(&change).expect(200);
    }
    node.post("/v1/pins/zoe/erase", &json!({})).expect(200);
    let _sink = Sink::start(&database, &node);
    assert_rebuilds_exactly(&database, &node);
    let with_keys = "SELECT order_id, type FROM flows WHERE flow LIKE '%key_hashes%'";
    assert_eq!(database.query(with_keys), [["received", "granted"]]);
}
