//! A sale says when it was called off, until it is reopened. Its earlier orders are never paid
//! late, and its list keeps those that were refunded.

use std::collections::{BTreeMap, BTreeSet};

use qiang_tests::{Node, id_on_another_shard, rfc3339};
use serde_json::{Value, json};

/// `called_off_at` in the view, which must equal that in the snapshot.
#[track_caller]
fn called_off_at(node: &Node) -> Value {
    let shown = node.promotion_by_id("A").view()["called_off_at"].clone();
    let snapshot = node.get("/v1/changes/snapshot?orders=false").text;
    let line = snapshot.lines().nth(1).expect("a promotion");
    assert_eq!(serde_json::from_str::<Value>(line).expect("JSON")["called_off_at"], shown);
    shown
}

fn time_of_last_call_off(node: &Node) -> Value {
    let changes = node.changes("");
    changes.iter().rfind(|change| change["call_off"].is_object()).expect("a call-off")["at"].clone()
}

#[test]
fn a_call_off_has_its_time_before_and_after_the_end() {
    let mut node = Node::start();
    let sale = node.promotion("A").with("ends_at", json!(rfc3339(7_200_000))).create();
    node.grab("o-1", "ann").of("A", 1).granted();
    assert_eq!(called_off_at(&node), Value::Null);

    sale.call_off(false).expect(200);
    assert_eq!(called_off_at(&node), time_of_last_call_off(&node));

    sale.patch(&json!({"ends_at": null})).expect(200);
    sale.patch(&json!({"ends_at": rfc3339(-1_000)})).expect(200);
    assert_eq!(called_off_at(&node), Value::Null);

    sale.call_off(false).expect(200);
    let at = time_of_last_call_off(&node);
    assert_eq!(called_off_at(&node), at);

    node.kill();
    node.restart();
    assert_eq!(called_off_at(&node), at);
}

#[test]
fn an_order_from_before_a_call_off_is_not_paid_late_after_a_reopening_and_a_restart() {
    let mut node = Node::start();
    node.disable_outage_hold();
    let sale = node.promotion("A").price(129_900, 100).payment_timeout_ms(1).create();
    node.grab("o-1", "ann").replace(1).of("A", 1).granted();
    node.order("o-1").wait_for_expiry();
    sale.call_off(false).expect(200);
    sale.merge(&json!({"ends_at": null, "price": {"promotion_cents": 99_900}})).expect(200);

    node.kill();
    node.restart();
    let items = json!([{"promotion_id": "A", "quantity": 1}]);
    let settled = node.order("o-1").settle(&json!({"items": items})).expect(200);
    assert_eq!(settled["sold"], json!([]));
    assert_eq!(settled["unsold_reasons"], json!({"A": "ended"}));
}

#[test]
fn a_closed_sale_is_listed_with_its_revenue_only_until_it_closed() {
    let node = Node::start();
    let ends_at = json!(rfc3339(7_200_000));
    let [called_off, _] = ["A", "B"]
        .map(|id| node.promotion(id).price(900, 500).with("ends_at", ends_at.clone()).create());
    node.grab("o-1", "ann").of("B", 1).granted();
    node.order("o-1").pay(&[("B", 1)]).expect(200);
    called_off.call_off(false).expect(200);
    node.cli(&["promo", "delete", "B", "--yes"]).ok();

    let since = |ms| node.get(&format!("/v1/promotions?from={}", rfc3339(ms))).expect(200);
    let today = since(-3_600_000);
    assert!(today["promotions"][0]["called_off_at"].is_string());
    assert_eq!(today["promotions"][1]["revenue"][0]["paid_cents"], 500);
    assert_eq!(since(3_600_000)["promotions"], json!([]));
}

#[test]
fn the_command_asks_before_it_reopens_a_sale_that_was_called_off() {
    let node = Node::start();
    let sale = node.promotion("A").create();
    let reopen = ["promo", "update", "A", "--ends-at", "+2h"];

    sale.patch(&json!({"ends_at": rfc3339(-1_000)})).expect(200);
    node.cli(&reopen).ok();

    sale.call_off(false).expect(200);
    node.cli(&reopen).fails_naming(2, &["A was called off at", "--yes"]);
    assert_eq!(sale.state(), "ended");
}

/// `mug` takes from the pool `kitchen`. Four orders have paid for a mug, and the order `swapped`
/// has exchanged it since. The order `dropped` has paid only for the rest of its cart.
fn sell_mugs(node: &Node) {
    let cable = &id_on_another_shard("cable", &["mug", "kitchen"]);
    node.promotion("kitchen").create();
    node.promotion("mug").price(3000, 2000).with("pools", json!(["kitchen"])).create();
    node.promotion(cable).price(3000, 2000).create();

    node.grab("alone", "ann").of("mug", 1).granted();
    node.grab("first", "bob").of("mug", 1).of(cable, 1).granted();
    node.grab("second", "cai").of(cable, 1).of("mug", 2).granted();
    node.grab("swapped", "dee").of("mug", 1).granted();
    for id in ["alone", "first", "second", "swapped"] {
        node.order(id).confirm().expect(200);
    }

    let take =
        json!([{"promotion_id": "mug", "quantity": 0}, {"promotion_id": cable, "quantity": 1}]);
    node.order("swapped").change(&json!({"take": take, "refund": true})).expect(200);
    node.grab("dropped", "eve").of("mug", 1).of(cable, 1).granted();
    node.order("dropped").pay(&[(cable, 1)]).expect(200);
}

/// The order, the promotion, the quantity and the refund of each row, sorted.
fn refund_rows(text: &str) -> Vec<String> {
    let mut file = csv::Reader::from_reader(text.as_bytes());
    let mut rows = Vec::new();
    for row in file.deserialize::<BTreeMap<String, String>>() {
        let row = row.expect("a valid row");
        let cells = ["order_id", "promotion_id", "quantity", "refunded"].map(|name| &*row[name]);
        rows.push(cells.join(" "));
    }
    rows.sort();
    rows
}

#[test]
fn the_list_of_a_sale_or_its_pool_has_every_order_that_a_call_off_has_refunded() {
    let node = Node::start();
    sell_mugs(&node);
    node.promotion_by_id("mug").call_off(true).expect(200);

    for id in ["mug", "kitchen"] {
        for sort in ["newest", "pay_by"] {
            let page = node.get(&format!("/v1/orders?promotion_id={id}&sort={sort}")).expect(200);
            let orders = page["orders"].as_array().expect("orders").iter();
            let ids: BTreeSet<_> = orders.filter_map(|order| order["order_id"].as_str()).collect();
            assert_eq!(ids, ["alone", "first", "second"].into(), "{id} by {sort}");
        }

        let rows = ["alone mug 1 20.00", "first mug 0 20.00", "second mug 0 40.00"];
        assert_eq!(refund_rows(&node.get(&format!("/v1/orders.csv?promotion_id={id}")).text), rows);
        let exported = node.cli(&["order", "list", "--promotion", id, "-o", "csv"]);
        assert_eq!(refund_rows(exported.ok()), rows);
    }
}

#[test]
fn commands_do_not_count_a_refunded_line_as_paid() {
    let node = Node::start();
    sell_mugs(&node);
    let refund = json!({"items": [{"promotion_id": "mug", "quantity": 0}], "refund": true});
    for id in ["first", "second"] {
        node.order(id).change(&refund).expect(200);
    }

    node.cli(&["promo", "call-off", "mug"]).fails_naming(2, &["keep 1 paid order (1 unit)"]);

    let file = tempfile::NamedTempFile::with_suffix(".csv").expect("a temporary file");
    let paid = "order_id,pin,ip,channel,promotion_id,quantity,total_cents,currency\n\
        alone,ann,0.0.0.0,web,mug,1,2000,CNY\n";
    std::fs::write(&file, paid).expect("a writable file");
    let compared = node.cli(&["order", "recover", &file.path().display().to_string()]);
    assert!(!compared.ok().contains("only in qiang"), "{compared}");
}
