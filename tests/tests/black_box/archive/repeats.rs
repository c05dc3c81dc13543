//! Repeats the changes that a restore has lost, as undo.md says.

use super::attempts::changes_to_repeat;
use super::{Archive, text};
use crate::sink::database::{Sink, wait_for_all};
use qiang_tests::{Database, DatabaseKind, Node};
use serde_json::{Value, json};

fn pay(node: &Node, order: &str, promotion: &str, units: u64) {
    node.grab(order, order).of(promotion, units).granted();
    node.order(order).confirm().expect(200);
}

#[test]
fn until_the_take_over_a_call_off_must_mark_its_refunds_as_recovered() {
    let mut node = Node::start();
    let mut archive = Archive::of(&node, &[]);
    for id in ["flag", "header", "new"] {
        node.promotion(id).quantity(5).create();
        pay(&node, id, id, 1);
    }
    archive.wait_for(&node);
    archive.kill();
    for id in ["flag", "header"] {
        node.promotion_by_id(id).call_off(true).expect(200);
    }

    archive.restore_in_place(&mut node, &[]);
    for refund in [false, true] {
        node.promotion_by_id("new").call_off(refund).refused(503, "unavailable");
    }
    let refused = node.cli(&["promo", "call-off", "new", "--refund"]);
    refused.fails_naming(5, &["nothing was called off", "--recovery", "qiang promo stop"]);
    assert_eq!(node.promotion_by_id("new").state(), "active");
    node.cli(&["promo", "stop", "new"]).ok();

    node.cli(&["promo", "call-off", "flag", "--refund", "--recovery", "--yes"]).ok();
    node.recovering().promotion_by_id("header").call_off(true).expect(200);
    node.cli(&["raft", "take-over", "--yes"]).ok();
    node.cli(&["promo", "call-off", "new", "--refund", "--yes"]).ok();

    let mark = |change: &Value| json!([change["order_id"], change["paid"], change["recovered"]]);
    let marks: Value = node.changes("&type=order.returned").iter().map(mark).collect();
    assert_eq!(marks, json!([["flag", true, true], ["header", true, true], ["new", true, null]]));

    // The audit trail still sums the refunds as steps of the call-off.
    let trail = node.cli(&["audit", "-o", "json"]);
    assert!(!trail.ok().contains("order.refunded"), "{trail}");
}

/// Repeats one listed flow of the promotion `A`. `units` is what its order has in qiang.
fn repeat(node: &Node, flow: &Value, units: u64) {
    if flow["type"] == "promotion_changed" {
        let added = format!("--add-quantity={}", flow["add_quantity"]);
        node.cli(&["promo", "update", "A", &added, "--yes"]).ok();
        return;
    }

    let order = text(&flow["order_id"]);
    let repeated = if flow["type"] == "returned" {
        node.cli(&["order", "refund", &order, "--recovery", "--yes"])
    } else {
        let keep = format!("A:{}", units - flow["items"][0]["quantity"].as_u64().expect("units"));
        node.cli(&["order", "update", &order, "--keep", &keep, "--refund", "--recovery", "--yes"])
    };
    assert!(repeated.code == Some(0) || repeated.stderr.contains("order_not_found"), "{repeated}");
}

fn units_that_refunds_took_off_sale_stay_off(kind: DatabaseKind) {
    let Some(database) = Database::start(kind) else {
        return;
    };
    let mut node = Node::start();
    let mut archive = Archive::of(&node, &[]);
    let sink = Sink::start(&database, &node);
    let refund = |order, keep, flags: &[&str]| {
        let update = ["order", "update", order, "--keep", keep, "--refund", "--yes"];
        node.cli(&[&update, flags].concat()).ok();
    };

    // The sale is sold out in the archive, so no unit can be removed before its refund.
    node.promotion("A").quantity(8).create();
    for order in ["whole", "part", "restocked"] {
        pay(&node, order, "A", 2);
    }
    node.grab("held", "held").of("A", 2).granted();
    archive.wait_for(&node);
    archive.kill();

    refund("whole", "A:0", &["--no-restock"]);
    refund("part", "A:1", &["--no-restock"]);
    node.order("held").confirm().expect(200);
    refund("held", "A:0", &["--no-restock"]);
    refund("restocked", "A:0", &[]);
    node.promotion_by_id("A").patch(&json!({"add_quantity": 5})).expect(200);
    pay(&node, "lost", "A", 2);
    refund("lost", "A:0", &["--no-restock"]);
    node.grab("unpaid", "unpaid").of("A", 1).granted();
    node.order("unpaid").cancel("user").expect(200);
    wait_for_all(&database, &node);
    drop(sink);

    let counters = |node: &Node| {
        ["remaining", "held", "confirmed"].map(|name| node.promotion_by_id("A").number(name))
    };
    assert_eq!(counters(&node), [5, 0, 1]);

    let report = archive.restore_in_place(&mut node, &[]);
    for flow in changes_to_repeat(&database, &text(&report["cursor"])) {
        assert_ne!(flow["order_id"], "unpaid");
        repeat(&node, &flow, 2);
    }
    assert_eq!(counters(&node), [5, 0, 1]);
}

#[test]
fn units_that_refunds_took_off_sale_stay_off_with_postgres() {
    units_that_refunds_took_off_sale_stay_off(DatabaseKind::Postgres);
}

#[test]
fn units_that_refunds_took_off_sale_stay_off_with_mariadb() {
    units_that_refunds_took_off_sale_stay_off(DatabaseKind::MariaDb);
}
