//! Real-world ids: every interface accepts them, stores them unchanged, and finds them again.

use qiang_tests::{Node, audit, binary, run, url_encode};
use serde_json::{Value, json};
use std::process::Command;

const IDS: [&str; 8] = [
    "li.lei@example.com",
    "+8613800138000",
    "#1001",
    "gid://shopify/Order/4507",
    "李雷",
    "30612190-5233 16½",
    "=HYPERLINK(\"x\")",
    "<img src=x>'; DROP TABLE orders;--\\",
];

#[test]
fn ids_are_preserved_by_every_interface() {
    let node = Node::start();
    for id in IDS {
        node.promotion(id).with("sku_ids", json!([id])).create();
        let granted = node.grab(id, id).of(id, 2).granted();
        assert_eq!(granted["order_id"], id);
        assert_eq!(granted["items"][0]["promotion_id"], id);
        let order = node.order(id).at(id).view();
        assert_eq!((&order["order_id"], &order["pin"]), (&json!(id), &json!(id)));
        node.order(id).confirm().expect(200);
        let sale = node.promotion_by_id(id).view();
        assert_eq!((&sale["promotion_id"], &sale["confirmed"]), (&json!(id), &json!(2)));
        assert_eq!(sale["sku_ids"], json!([id]));
        let refused = node.grab("other", id).of(id, 99).refused(409, "sold_out");
        assert_eq!(refused["promotion_id"], id);
        let flows = node.get(&format!("/v1/flows?promotion_id={0}&order_id={0}", url_encode(id)));
        let flows = flows.text;
        let lines: Vec<Value> =
            flows.lines().map(|line| serde_json::from_str(line).expect("a flow a line")).collect();
        assert_eq!(lines.len(), 2, "granted and confirmed: {flows}");
        let mut get = Command::new(binary());
        get.args(["order", "get", id, "-o", "json", "--server"]);
        let shown = run(get.arg(node.http_address()));
        let shown: Value = serde_json::from_str(shown.ok()).expect("JSON");
        assert_eq!(shown["order_id"], id);
    }
    let listed = node.get("/v1/promotions").expect(200);
    let listed = listed["promotions"].as_array().expect("a list");
    assert_eq!(listed.len(), IDS.len());
    audit(&node);
}

#[test]
fn the_longest_ids_are_there_after_a_restart() {
    let mut node = Node::start();
    let id = "李".repeat(42) + "#1";
    node.promotion(&id).create();
    node.grab(&id, &id).of(&id, 1).granted();
    let before = node.order(&id).view();
    node.kill();
    node.restart();
    assert_eq!(node.order(&id).view(), before);
    audit(&node);
}
