//! A grab with `replace` states the cart, and a confirm with items states what was paid.

use qiang_tests::Node;
use serde_json::{Value, json};

fn events(node: &Node, order: &str) -> Vec<Value> {
    let changes = node.changes(&format!("&order_id={order}"));
    changes.iter().map(|change| change["type"].clone()).collect()
}

#[test]
fn a_cart_holds_what_its_highest_revision_states() {
    let node = Node::start();
    let sale = node.promotion("A").quantity(2).price(900, 100).create();
    let cart = |revision, units| node.grab("o", "ann").replace(revision).of("A", units);
    let first = cart(1, 2).total(200).granted();
    assert_eq!(first.get("order"), None);
    cart(3, 1).granted();
    let stale = cart(2, 2).refused(409, "stale_revision");
    assert_eq!(stale["order"], node.order("o").view());
    cart(2, 1).replayed();
    sale.merge(&json!({"price": {"promotion_cents": 150}})).expect(200);
    let changed = cart(4, 2).total(300).refused(409, "price_changed");
    assert_eq!(json!([changed["total_cents"], changed["currency"]]), json!([250, "CNY"]));
    assert_eq!(cart(4, 3).refused(409, "sold_out")["order"]["revision"], 3);
    assert_eq!(cart(4, 2).total(250).granted()["pay_by"], first["pay_by"]);
    cart(5, 2).with("pin", "bob").refused(422, "order_mismatch");
    cart(5, 2).granted();
    assert_eq!(sale.remaining(), 0);
    assert_eq!(events(&node, "o"), ["order.granted", "order.changed", "order.changed"]);
}

#[test]
fn a_payment_for_a_sale_that_was_called_off_is_refused_and_the_rest_can_be_confirmed() {
    let node = Node::start();
    let [kept, other] = ["A", "B"].map(|id| node.promotion(id).price(900, 100).create());
    let (grab, order) = (node.grab("o", "ann").of("A", 2).of("B", 1), node.order("o"));
    grab.granted();
    assert_eq!(grab.replayed().get("changed"), None);
    other.call_off(false).expect(200);
    let replay = grab.replayed();
    assert_eq!((&replay["changed"], &replay["order"]), (&json!(true), &order.view()));
    assert_eq!(order.pay(&[("A", 2), ("B", 1)]).refused(409, "not_held")["promotion_id"], "B");
    order.pay(&[]).invalid_field("items");
    let paid = order.pay(&[("A", 1)]).expect(200);
    assert_eq!(order.pay(&[("A", 1)]).expect(200), paid);
    assert_eq!(order.pay(&[("A", 2)]).refused(409, "order_confirmed")["order"], paid);
    grab.replace(1).refused(409, "order_confirmed");
    assert_eq!(kept.remaining(), 99);
    assert_eq!(kept.view()["revenue"][0]["paid_cents"], 100);
}

#[test]
fn a_removed_sku_is_refused_at_the_next_checkout_but_its_payment_is_sold() {
    let node = Node::start();
    let sale = node.promotion("A").with("sku_ids", json!(["cable", "手表 XL"])).create();
    let cart = |revision| node.grab("o", "ann").replace(revision).of("A", 1).skus(&["手表 XL"]);
    cart(2).granted();
    cart(2).replayed();

    sale.merge(&json!({"sku_ids": ["cable"]})).expect(200);
    for revision in [1, 2, 3] {
        let refusal = cart(revision).refused(409, "sku_mismatch");
        assert_eq!(json!([refusal["promotion_id"], refusal["sku_id"]]), json!(["A", "手表 XL"]));
        assert_eq!(refusal["order"], node.order("o").view());
    }

    let payment = json!({"items": cart(2).body()["items"]});
    assert_eq!(node.order("o").settle(&payment).expect(200)["unsold"], json!([]));
    assert_eq!(events(&node, "o"), ["order.granted", "order.confirmed"]);
}

#[test]
fn an_emptied_order_keeps_its_id_until_it_is_cancelled() {
    let mut node = Node::start();
    node.promotion("A").create();
    assert_eq!(node.grab("o", "ann").replace(1).granted()["items"], json!([]));
    node.order("o").pay(&[("A", 1)]).refused(404, "order_not_found");
    for revision in [2, 4] {
        node.grab("o", "ann").replace(revision).of("A", 1).granted();
        let emptied = node.grab("o", "ann").replace(revision + 1).granted();
        assert_eq!(emptied["order"]["reusable"], true);
        node.order("o").pay(&[("A", 1)]).refused(409, "order_returned");
    }
    assert_eq!(node.order("o").cancel("downstream").expect(200)["reusable"], false);
    node.kill();
    node.restart();
    node.grab("o", "ann").replace(9).of("A", 1).refused(409, "order_returned");
    assert_eq!(events(&node, "o"), ["order.granted", "order.returned"].repeat(2));
    node.cli(&["flows", "verify"]).ok();
}

#[test]
fn a_batch_and_the_command_line_take_the_same_options() {
    let node = Node::start();
    let sale = node.promotion("A").price(900, 100).create();
    let cart = |revision| node.grab("o", "ann").replace(revision);
    let requests = json!([
        {"grab": cart(1).of("A", 1).body()},
        {"grab": cart(2).body()},
        {"grab": cart(3).of("A", 3).total(300).body()},
        {"confirm": {"order_id": "o", "items": cart(3).of("A", 2).total(200).body()["items"]}},
    ]);
    let results = node.post("/v1/batch", &json!({"requests": requests})).expect(200);
    assert_eq!(results["results"][3]["state"], "confirmed", "{results}");
    let cli = |line: &str| node.cli(&line.split(' ').collect::<Vec<_>>());
    for items in [" A:1", "", " A:3 --total A:300:CNY"] {
        cli(&format!("grab --order p --pin bob --ip ::1 --replace{items}")).ok();
    }
    let refused = cli("order confirm p A:1 --total A:99:CNY").if_ok().err();
    assert!(refused.is_some_and(|why| why.contains("stated total")));
    cli("order confirm p A:1 --total A:100:CNY").ok();
    assert_eq!((sale.remaining(), sale.number("confirmed")), (97, 3));

    let cart = |items: &str| cli(&format!("grab --order q --pin cai --ip ::1 --replace{items}"));
    cart(" A:2").ok();
    cart(" A:500").fails_naming(1, &["it is A:2 for cai"]);
    cart("").ok();
    cart(" A:500").fails_naming(1, &["the order of cai holds nothing"]);
}
