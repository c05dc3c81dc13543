//! Listing promotions by id and by SKU.

use qiang_tests::{Node, shard_of};
use serde_json::{Value, json};

/// The ids on one page, and its cursor.
#[track_caller]
fn page(node: &Node, query: &str) -> Value {
    let page = node.get(&format!("/v1/promotions?{query}")).expect(200);
    let promotions = page["promotions"].as_array().expect("promotions");
    let ids: Vec<&Value> = promotions.iter().map(|it| &it["promotion_id"]).collect();
    json!([ids, page["next"]])
}

/// A node on which A and C sell a phone, B sells a case, and C is stopped.
fn shop() -> Node {
    let node = Node::start();
    for (id, sku) in [("A", "phone"), ("B", "case"), ("C", "phone")] {
        let sku_ids = json!(["gift", sku]);
        node.promotion(id).with("sku_ids", sku_ids).create();
    }
    node.promotion_by_id("C").stop().expect(200);
    node
}

#[test]
fn listed_ids_are_returned_once_in_order_and_unknown_ones_are_left_out() {
    let node = shop();
    let query = "promotion_id=C&promotion_id=none&promotion_id=A&promotion_id=C";
    assert_eq!(page(&node, query), json!([["A", "C"], null]));
    assert_eq!(page(&node, "promotion_id=none"), json!([[], null]));
    node.grab("o-1", "alice").of("A", 1).granted();
    let listed = node.get("/v1/promotions?promotion_id=A").expect(200);
    assert_eq!(listed["promotions"][0], node.promotion_by_id("A").view());
}

#[test]
fn filters_combine_with_each_other_and_with_pagination() {
    let node = shop();
    for (query, expected) in [
        ("sku_id=phone", json!([["A", "C"], null])),
        ("sku_id=pho", json!([[], null])),
        ("sku_id=phone&state=stopped", json!([["C"], null])),
        ("sku_id=phone&limit=1", json!([["A"], "A"])),
        ("sku_id=phone&limit=1&after=A", json!([["C"], null])),
    ] {
        assert_eq!(page(&node, query), expected, "{query}");
    }
    for (query, expected) in [
        ("sku_id=phone", json!([["C"], null])),
        ("state=active", json!([["B"], null])),
        ("limit=1", json!([["B"], "B"])),
        ("limit=1&after=B", json!([["C"], null])),
    ] {
        let query = format!("promotion_id=B&promotion_id=C&{query}");
        assert_eq!(page(&node, &query), expected, "{query}");
    }
}

#[test]
fn a_search_by_sku_among_many_promotions_needs_one_request() {
    let node = Node::start();
    let line = |number| format!(r#"{{"promotion_id":"P{number}","quantity":1}}"#);
    let lines: Vec<String> = (0..5_000).map(line).collect();
    for lines in lines.chunks(1_000) {
        let imported = node.post_text("/v1/promotions/import", &lines.join("\n"));
        assert_eq!(imported.text.matches("created").count(), 1_000);
    }
    node.promotion("Z").with("sku_ids", json!(["x"])).create();
    assert_eq!(page(&node, "sku_id=x"), json!([["Z"], null]));
}

#[test]
fn a_list_by_state_continues_after_the_scan_limit_of_a_shard() {
    let node = Node::start();
    let ids = (0..).map(|number| format!("P{number}"));
    let ids = ids.filter(|id| shard_of(id) == shard_of("Z"));
    let line = |id| format!(r#"{{"promotion_id":"{id}","quantity":1}}"#);
    // One command examines 1,024 promotions.
    let lines: Vec<String> = ids.take(1_100).map(line).collect();
    for lines in lines.chunks(1_000) {
        let imported = node.post_text("/v1/promotions/import", &lines.join("\n"));
        assert_eq!(imported.text.matches("created").count(), lines.len());
    }
    for id in ["A", "Z", "ZZ"] {
        node.promotion(id).quantity(0).create();
    }
    assert_eq!(page(&node, "state=sold_out"), json!([["A", "Z", "ZZ"], null]));
}

#[test]
fn invalid_filters_are_named() {
    let node = Node::start();
    let ids = |count: u32| {
        let ids = (0..count).map(|number| format!("promotion_id=P{number}"));
        ids.collect::<Vec<_>>().join("&")
    };
    assert_eq!(page(&node, &ids(100)), json!([[], null]));
    for (query, field) in [
        (ids(101).as_str(), "promotion_id"),
        ("promotion_id=", "promotion_id"),
        ("sku_id=", "sku_id"),
        ("sku_id=a&sku_id=b", "sku_id"),
    ] {
        let response = node.get(&format!("/v1/promotions?{query}"));
        response.invalid_field(field);
    }
}
