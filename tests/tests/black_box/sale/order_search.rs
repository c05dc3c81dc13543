//! Order search: pagination returns each matching order once, sorted by payment deadline.

use qiang_tests::{Client, Node, id_on_another_shard, rfc3339, url_encode};
use serde_json::Value;

/// Returns the ids of all matching orders, and the number of pages.
fn found(node: &Client, query: &str) -> (Vec<String>, usize) {
    let (mut ids, mut after, mut pages) = (Vec::new(), String::new(), 0);
    loop {
        let page = node.get(&format!("/v1/orders?{query}{after}")).expect(200);
        let orders = page["orders"].as_array().expect("a list");
        let id = |order: &Value| order["order_id"].as_str().expect("an id").to_owned();
        ids.extend(orders.iter().map(id));
        pages += 1;
        match page["next"].as_str() {
            Some(next) => after = format!("&after={}", url_encode(next)),
            None => return (ids, pages),
        }
    }
}

#[test]
fn held_orders_are_sorted_by_payment_deadline() {
    let node = Node::start();
    let other = id_on_another_shard("fast", &["slow"]);
    for (promotion, ms) in [("slow", 600_000), (other.as_str(), 500_000)] {
        node.promotion(promotion).payment_timeout_ms(ms).create();
    }
    let mut expected = Vec::new();
    for (promotion, first) in [(other.as_str(), 0), ("slow", 5)] {
        for number in first..first + 5 {
            let order = format!("o-{number}");
            node.grab(&order, "alice").of(promotion, 1).granted();
            expected.push(order);
        }
    }
    assert_eq!(found(&node, "state=held"), (expected.clone(), 1));
    let (paged, pages) = found(&node, "state=held&limit=3");
    assert_eq!(paged, expected);
    assert!(pages >= 4, "{pages} pages");
    let before = url_encode(&rfc3339(550_000));
    let (soon, _) = found(&node, &format!("pay_before={before}"));
    assert_eq!(soon, expected[..5]);
}

#[test]
fn orders_are_found_by_promotion_account_and_state() {
    let node = Node::start();
    let other = id_on_another_shard("B", &["A"]);
    node.promotion("A").create();
    node.promotion(&other).create();
    node.grab("one", "alice").of("A", 1).granted();
    node.grab("both", "李雷").of(&other, 1).of("A", 2).granted();
    node.grab("paid", "alice").of(&other, 1).granted();
    node.order("paid").confirm().expect(200);
    node.grab("back", "alice").of("A", 1).granted();
    node.order("back").cancel("user").expect(200);
    for (query, expected) in [
        (String::new(), vec!["back", "both", "one", "paid"]),
        ("promotion_id=A".to_owned(), vec!["back", "both", "one"]),
        (format!("promotion_id={other}"), vec!["both", "paid"]),
        (format!("pin={}", url_encode("李雷")), vec!["both"]),
        ("pin=alice&state=confirmed".to_owned(), vec!["paid"]),
        ("promotion_id=A&state=held".to_owned(), vec!["both", "one"]),
        ("state=returned&limit=1".to_owned(), vec!["back"]),
        ("pin=nobody".to_owned(), vec![]),
    ] {
        let (mut ids, _) = found(&node, &query);
        ids.sort();
        assert_eq!(ids, expected, "{query}");
        let (mut ids, _) = found(&node, &format!("{}&limit=1", query.replace("&limit=1", "")));
        ids.sort();
        assert_eq!(ids, expected, "{query}, one by one");
    }
    let whole = node.get("/v1/orders?pin=%E6%9D%8E%E9%9B%B7").expect(200);
    assert_eq!(whole["orders"][0], node.order("both").view());
    // Shards are numbered from 0 to 15.
    node.get("/v1/orders?after=~0.16.0").invalid_field("after");
}
