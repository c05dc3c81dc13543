//! Batch requests that are sent to a follower.

use qiang_tests::{Cluster, Node, audit};
use serde_json::{Value, json};

/// The maximum batch size.
const GRABS: usize = 8_192;

#[test]
fn the_largest_batch_is_executed_in_order_across_all_shards() {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "a");
    cluster.settle();
    let leader = cluster.leader_of(0);
    let follower = cluster.node(3 - leader);
    let (promotions, units) = (cluster.promotions(), 50);
    follower.promotion("gift").quantity(units).create();
    // Some grabs are carts: their first item is on any shard, and their second is the gift.
    let wants_gift = |number: usize| number.is_multiple_of(101);
    let grab = |number: usize| {
        let own = &promotions[number % promotions.len()];
        let mut items = vec![json!({"promotion_id": own, "quantity": 1})];
        if wants_gift(number) {
            items.push(json!({"promotion_id": "gift", "quantity": 1}));
        }
        let id = number.to_string();
        json!({"order_id": id, "pin": id, "ip": "1.1.1.1", "channel": "app", "items": items})
    };
    let grabs: Vec<Value> = (0..GRABS).map(grab).collect();
    let response = follower.post("/v1/grabs/batch", &json!({"grabs": grabs}));
    let response = response.expect(200);
    let results = response["results"].as_array().expect("results");
    assert_eq!(results.len(), GRABS);
    for (number, result) in results.iter().enumerate() {
        if wants_gift(number) && number as u64 >= units * 101 {
            assert_eq!(result["code"], "sold_out", "{number}: {result}");
        } else {
            assert_eq!(result["order_id"], number.to_string(), "{result}");
            assert_eq!(result["status"], 200, "{result}");
        }
    }
    audit(cluster.node(leader));
}
