//! A settle reports a payment in one request, and a cart or a settle states its keys.

use qiang_tests::{Cluster, Node};
use serde_json::{Value, json};

fn line(id: &str, units: u64, cents: u64) -> Value {
    json!({"promotion_id": id, "quantity": units, "total_cents": cents, "currency": "CNY"})
}

#[test]
fn a_settle_says_what_is_sold_alone_and_in_a_batch_and_after_a_refund() {
    let node = Node::start();
    let sale = node.promotion("A").price(900, 100).create();
    let items = json!([line("A", 2, 200), {"promotion_id": "B", "quantity": 1}, line("A", 1, 100)]);
    let (order, payment) = (node.order("o"), json!({"items": items}));
    order.settle(&payment).refused(404, "order_not_found");
    order.settle(&json!({"items": []})).invalid_field("items");
    node.grab("o", "ann").replace(1).of("A", 2).granted();
    let mut settled = order.settle(&payment).expect(200);
    let reasons = settled.as_object_mut().unwrap().remove("unsold_reasons");
    assert_eq!(reasons, Some(json!({"A": "not_held", "B": "not_held"})));
    let unsold = json!([line("A", 1, 100), {"promotion_id": "B", "quantity": 1}]);
    assert_eq!(
        settled,
        json!({"sold": [line("A", 2, 200)], "unsold": unsold, "order": order.view()})
    );

    let requests = json!([
        {"settle": {"order_id": "o", "items": items}},
        {"grab": node.grab("p", "bob").replace(1).of("A", 1).body()},
        {"settle": {"order_id": "p", "items": [line("A", 1, 99)]}},
        {"settle": {"order_id": "p"}},
    ]);
    let batch = node.post("/v1/batch", &json!({"requests": requests}));
    let results = &batch.expect(200)["results"];
    settled["status"] = json!(200);
    assert_eq!(results[0], settled);
    assert_eq!(
        json!([
            results[2]["sold"],
            results[2]["unsold_reasons"],
            results[2]["order"]["reason"],
            results[3]["field"]
        ]),
        json!([[], {"A": "payment_too_low"}, "downstream", "items"])
    );
    assert_eq!((sale.remaining(), sale.number("confirmed")), (98, 2));

    let refund = json!({"items": [{"promotion_id": "A", "quantity": 1}], "refund": true});
    order.change(&refund).expect(200);
    assert_eq!(order.settle(&payment).expect(200)["sold"], json!([line("A", 1, 100)]));
    let metrics = node.get("/metrics").text;
    let counted = r#"qiang_order_updates_total{operation="settle",result="ok"} 4"#;
    assert!(metrics.contains(counted), "{metrics}");
    for (reason, count) in [("not_held", 1), ("payment_too_low", 1), ("sold_out", 0)] {
        let counted = format!("qiang_unsold_settles_total{{reason={reason:?}}} {count}\n");
        assert!(metrics.contains(&counted), "{counted} is not in {metrics}");
    }
}

#[test]
fn a_node_that_forwards_a_settle_returns_and_counts_its_reasons() {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "a");
    cluster.node(1).promotion("A").price(900, 100).create();
    // One of the two nodes is not the leader.
    for node in cluster.running() {
        let id = format!("o-{}", node.id());
        node.grab(&id, &id).replace(1).of("A", 1).granted();
        let payment = json!({"items": [line("A", 1, 99)]});
        let reasons = || node.order(&id).settle(&payment).expect(200)["unsold_reasons"].clone();
        assert_eq!(reasons(), json!({"A": "payment_too_low"}));
        assert_eq!(reasons(), Value::Null, "a retry");
        let metrics = node.get("/metrics").text;
        let counted = "qiang_unsold_settles_total{reason=\"payment_too_low\"} 1\n";
        assert!(metrics.contains(counted), "{metrics}");
    }
}

#[test]
fn the_card_that_pays_counts_and_the_feed_shows_it_until_the_buyer_is_erased() {
    let mut node = Node::start();
    let limits = json!({"per_key": {"card": 1, "device": 9}});
    node.promotion("A").with("limits", limits).create();
    let payment =
        json!({"items": [{"promotion_id": "A", "quantity": 1}], "keys": {"card": "good"}});
    let keys = |card: &str| json!({"card": card, "device": "d"});
    for id in ["ann", "bob"] {
        let cart = |revision| node.grab(id, id).replace(revision).of("A", 1);
        cart(1).with("keys", keys("declined")).granted();
        cart(2).with("keys", keys(id)).granted();
    }
    assert_eq!(node.order("ann").settle(&payment).expect(200)["unsold"], json!([]));
    node.kill();
    node.restart();
    let cart = node.grab("bob", "bob").replace(3).of("A", 1);
    assert_eq!(cart.with("keys", keys("good")).refused(409, "key_limit")["key"], "card");
    let settled = node.order("bob").settle(&payment).expect(200);
    assert_eq!(settled["sold"], json!([]));
    assert_eq!(settled["unsold_reasons"], json!({"A": "key_limit"}));

    let shown_keys = || -> Value {
        let changes = node.changes("&order_id=ann");
        let count = |change: &Value| change["key_hashes"].as_array().map_or(0, Vec::len);
        changes
            .iter()
            .filter(|change| change["type"] != "buyer.erased")
            .map(|change| json!([change["type"], count(change)]))
            .collect()
    };
    let expected = |granted: u32, changed: u32| {
        json!([
            ["order.granted", granted],
            ["order.changed", changed],
            ["order.changed", changed],
            ["order.confirmed", 0],
        ])
    };
    assert_eq!(shown_keys(), expected(2, 1));
    node.post_text("/v1/pins/ann/erase", "").expect(200);
    assert_eq!(shown_keys(), expected(0, 0));
    node.cli(&["flows", "verify"]).ok();
}
