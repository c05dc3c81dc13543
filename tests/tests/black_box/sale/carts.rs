//! Carts (orders with several items), on one shard and across shards.
//!
//! Invariant: a cart is atomic, and all its shards report the same state for it.

use qiang_tests::{Node, audit, id_on_another_shard, id_on_shard, shard_of, wait_until};
use serde_json::json;
use std::time::Duration;

/// Three promotions, `X` and `Y` on one shard and `Z` on another one.
fn three_promotions() -> [String; 3] {
    let x = "X".to_owned();
    let y = id_on_shard("Y", shard_of(&x));
    let z = id_on_another_shard("Z", &[&x]);
    [x, y, z]
}

#[test]
fn a_batch_of_carts_and_grabs_across_shards_returns_results_in_request_order() {
    let node = Node::start();
    let [x, y, z] = three_promotions();
    for id in [&x, &y, &z] {
        node.promotion(id).quantity(100).create();
    }
    // Cycle through grabs on one shard, on another, on both, and an invalid grab.
    let grab = |number: usize| {
        let grab = node.grab(&format!("o-{number}"), &format!("buyer-{number}"));
        match number % 5 {
            0 => grab.of(&z, 1),
            1 => grab.of(&x, 1),
            2 => grab.of(&x, 1).of(&z, 1),
            3 => grab.of(&y, 1),
            _ => grab,
        }
    };
    let grabs: Vec<_> = (0..40).map(|number| grab(number).body()).collect();
    let response = node.grab_batch(&grabs).expect(200);
    let results = response["results"].as_array().expect("results are a list");
    assert_eq!(results.len(), grabs.len(), "{response}");
    for (number, result) in results.iter().enumerate() {
        if number % 5 == 4 {
            assert_eq!(result["status"], 400, "no items: {result}");
            continue;
        }
        assert_eq!(result["status"], 200, "{result}");
        assert_eq!(result["order_id"], format!("o-{number}"), "{result}");
        let items = result["items"].as_array().expect("items are a list");
        let expected = if number % 5 == 2 { 2 } else { 1 };
        assert_eq!(items.len(), expected, "{result}");
    }
    audit(&node);
}

#[test]
fn a_cart_over_several_shards_is_all_or_nothing() {
    let node = Node::start();
    let [x, y, z] = three_promotions();
    node.promotion(&x).quantity(10).create();
    node.promotion(&y).quantity(10).create();
    node.promotion(&z).quantity(1).create();
    let cart = node.grab("o-1", "alice").of(&x, 2).of(&z, 1).of(&y, 3);
    let mut granted = cart.granted();
    assert_eq!(
        granted["items"],
        json!([{"promotion_id": x, "quantity": 2, "remaining": 8},
               {"promotion_id": z, "quantity": 1, "remaining": 0},
               {"promotion_id": y, "quantity": 3, "remaining": 7}])
    );
    granted["replayed"] = true.into();
    assert_eq!(cart.replayed(), granted);

    let refused = node.grab("o-2", "bob").of(&x, 1).of(&z, 1).of(&y, 1);
    for _ in 0..2 {
        let problem = refused.refused(409, "sold_out");
        assert_eq!(problem["promotion_id"], z, "{problem}");
        assert_eq!(problem["remaining"], 0, "{problem}");
    }
    assert_remaining(&node, &x, 8);
    assert_remaining(&node, &y, 7);
    node.order("o-2").response().refused(404, "order_not_found");
    audit(&node);
}

/// Asserts a promotion's remaining stock.
#[track_caller]
fn assert_remaining(node: &Node, promotion: &str, remaining: i64) {
    assert_eq!(node.promotion_by_id(promotion).remaining(), remaining, "{promotion}");
}

#[test]
fn the_first_failing_item_in_the_order_given_names_the_code() {
    let node = Node::start();
    let [x, y, z] = three_promotions();
    node.promotion(&x).quantity(1).create();
    node.promotion(&y).create().stop().expect(200);
    node.promotion(&z).per_order(1).create();
    let sold_out = |order: &str| node.grab(order, "alice").of(&x, 2);
    for (cart, status, code, named) in [
        (sold_out("o-1").of(&y, 1).of(&z, 2), 409, "sold_out", &x),
        (node.grab("o-2", "alice").of(&y, 1).of(&z, 2).of(&x, 2), 409, "stopped", &y),
        (node.grab("o-3", "alice").of(&z, 2).of(&x, 2).of(&y, 1), 409, "order_limit", &z),
        (
            node.grab("o-4", "alice").of("none", 1).of(&x, 2),
            404,
            "promotion_not_found",
            &"none".to_owned(),
        ),
        (
            node.grab("o-5", "alice").of(&x, 1).of("none", 1),
            404,
            "promotion_not_found",
            &"none".to_owned(),
        ),
    ] {
        let problem = cart.refused(status, code);
        assert_eq!(problem["promotion_id"], *named, "{problem}");
    }
    assert_remaining(&node, &x, 1);
    audit(&node);
}

#[test]
fn confirm_and_cancel_of_a_cart_reach_every_shard() {
    let node = Node::start();
    let [x, _, z] = three_promotions();
    node.promotion(&x).quantity(10).create();
    node.promotion(&z).quantity(10).create();
    node.grab("paid", "alice").of(&x, 1).of(&z, 2).granted();
    node.grab("left", "bob").of(&x, 3).of(&z, 4).granted();
    node.order("paid").at(&z).confirm().expect(200);
    node.order("left").at(&z).cancel("user").expect(200);
    for (at, (remaining, confirmed)) in [(&x, (9, 1)), (&z, (8, 2))] {
        assert_eq!(node.order("paid").at(at).state(), "confirmed");
        assert_eq!(node.order("left").at(at).state(), "returned");
        assert_remaining(&node, at, remaining);
        assert_eq!(node.promotion_by_id(at).number("confirmed"), confirmed);
    }
    node.grab("left", "bob").of(&x, 3).of(&z, 4).refused(409, "order_returned");
    node.order("left").confirm().refused(409, "order_returned");
    audit(&node);
}

#[test]
fn a_cart_over_several_shards_expires_on_all_of_them() {
    let node = Node::start();
    let [x, _, z] = three_promotions();
    node.promotion(&x).quantity(10).payment_timeout_ms(1000).create();
    node.promotion(&z).quantity(10).payment_timeout_ms(60_000).create();
    node.grab("o-1", "alice").of(&x, 1).of(&z, 2).granted();
    wait_until(Duration::from_secs(10), "the order expires", || {
        let now = node.order("o-1").state();
        (now == "returned").then_some(()).ok_or(now)
    });
    assert_remaining(&node, &x, 10);
    assert_remaining(&node, &z, 10);
    node.order("o-1").confirm().refused(409, "order_returned");
    audit(&node);
}

#[test]
fn a_cart_of_32_promotions_over_many_shards_is_one_order() {
    let node = Node::start();
    let ids: Vec<String> = (0..32).map(|number| format!("P{number}")).collect();
    let mut cart = node.grab("o-1", "alice");
    for id in &ids {
        node.promotion(id).quantity(1).create();
        cart = cart.of(id, 1);
    }
    let granted = cart.granted();
    assert_eq!(granted["items"].as_array().map(Vec::len), Some(32), "{granted}");
    let order = node.order("o-1").view();
    let listed: Vec<&str> = order["items"]
        .as_array()
        .expect("items are a list")
        .iter()
        .map(|item| item["promotion_id"].as_str().expect("an item names its promotion"))
        .collect();
    assert_eq!(listed, ids, "the whole order, as it was given");
    node.order("o-1").cancel("stock").expect(200);
    for id in &ids {
        assert_remaining(&node, id, 1);
    }
    audit(&node);
}

#[test]
fn an_order_id_is_one_order_whatever_its_promotions() {
    let node = Node::start();
    let [x, _, z] = three_promotions();
    node.promotion(&x).create();
    node.promotion(&z).create();
    node.grab("o-1", "alice").of(&x, 1).granted();
    node.grab("o-1", "bob").of(&z, 2).refused(422, "order_mismatch");
    node.grab("o-1", "alice").of(&z, 1).of(&x, 1).refused(422, "order_mismatch");
    let elsewhere = json!({"reason": "user", "promotion_ids": [z]});
    let cancelled = node.order("o-1").cancel_with(&elsewhere);
    cancelled.refused(422, "order_mismatch");
    assert_eq!(node.order("o-1").view()["pin"], "alice");
    node.order("o-1").confirm().expect(200);
    assert_remaining(&node, &z, 100);
    audit(&node);
}

/// A buyer who returns only the phone case wants to keep the phone, but a cancel would release
/// both.
#[test]
fn a_cancel_that_names_a_part_of_a_cart_is_refused() {
    let node = Node::start();
    let [x, y, z] = three_promotions();
    for id in [&x, &y, &z] {
        node.promotion(id).create();
    }
    let cart = node.grab("o-1", "alice").of(&x, 1).of(&y, 1).of(&z, 1);
    cart.granted();
    node.order("o-1").confirm().expect(200);
    let cancel = |ids: &[&String]| {
        let body = json!({"reason": "user", "refund": true, "promotion_ids": ids});
        node.order("o-1").cancel_with(&body)
    };
    for part in [&[&x][..], &[&z], &[&y, &z]] {
        let refused = cancel(part).refused(422, "order_mismatch");
        assert_eq!(
            refused["order"],
            node.order("o-1").view(),
            "the error must include the existing order"
        );
    }
    assert_eq!(node.order("o-1").state(), "confirmed");
    cancel(&[&z, &y, &x]).expect(200);
    for id in [&x, &y, &z] {
        assert_remaining(&node, id, 100);
    }
    audit(&node);
}

#[test]
fn the_same_cart_with_its_lines_in_another_order_is_the_same_order() {
    let node = Node::start();
    let [x, y, z] = three_promotions();
    for id in [&x, &y, &z] {
        node.promotion(id).create();
    }
    let cart = |order: &str| node.grab(order, "alice");
    let granted = cart("o-1").of(&x, 1).of(&z, 2).of(&y, 1).granted();
    let replayed = cart("o-1").of(&z, 2).of(&y, 1).of(&x, 1).replayed();
    assert_eq!(replayed["items"], granted["items"]);
    audit(&node);
}

#[test]
fn exactly_one_of_two_carts_gets_the_last_unit_of_both_promotions() {
    let node = Node::start();
    for round in 0..30 {
        let x = id_on_shard(&format!("X{round}-"), 3);
        let z = id_on_shard(&format!("Z{round}-"), 9);
        node.promotion(&x).quantity(1).create();
        node.promotion(&z).quantity(1).create();
        let together = std::sync::Barrier::new(2);
        let granted: usize = std::thread::scope(|scope| {
            let buyers = [(&x, &z), (&z, &x)].map(|(first, second)| {
                let order = format!("o-{round}-{first}");
                let (node, together) = (&node, &together);
                scope.spawn(move || {
                    let cart = node.grab(&order, "p").of(first, 1).of(second, 1);
                    together.wait();
                    usize::from(cart.response().status == 200)
                })
            });
            buyers.map(|buyer| buyer.join().expect("a buyer")).iter().sum()
        });
        assert_eq!(granted, 1, "in round {round}");
    }
    audit(&node);
}

#[test]
fn a_refused_cart_leaves_nothing_behind_and_takes_nothing_from_others() {
    let node = Node::start();
    let [x, _, z] = three_promotions();
    node.promotion(&x).quantity(1).create();
    node.promotion(&z).quantity(1).create();
    node.grab("last", "alice").of(&z, 1).granted();
    let before: Vec<usize> = node.all_flows().iter().map(Vec::len).collect();
    for number in 0..100 {
        let cart = node.grab(&format!("o-{number}"), "bob").of(&x, 1).of(&z, 1);
        cart.refused(409, "sold_out");
    }
    let after: Vec<usize> = node.all_flows().iter().map(Vec::len).collect();
    assert_eq!(before, after);
    node.grab("alone", "carol").of(&x, 1).granted();
}

#[test]
fn batches_of_large_carts_do_not_starve_single_grabs() {
    const CONNECTIONS: usize = 4;
    const BATCHES: usize = 3;
    const CARTS: usize = 1_150;
    let node = Node::builder().patient().start();
    let ids: Vec<String> = (0..16).map(|shard| id_on_shard("F", shard)).collect();
    for id in &ids {
        node.promotion(id).quantity(1_000_000).create();
    }
    let cart = |order: String| {
        let cart = node.grab(&order, "bot");
        ids.iter().fold(cart, |cart, id| cart.of(id, 1)).body()
    };
    let flood = |connection: usize| {
        for batch in 0..BATCHES {
            let orders = (0..CARTS).map(|number| format!("c-{connection}-{batch}-{number}"));
            let grabs: Vec<_> = orders.map(cart).collect();
            let response = node.grab_batch(&grabs);
            response.expect(200);
        }
    };
    let singles = std::thread::scope(|scope| {
        let floods: Vec<_> =
            (0..CONNECTIONS).map(|connection| scope.spawn(move || flood(connection))).collect();
        let mut singles = 0;
        while singles == 0 || floods.iter().any(|flood| !flood.is_finished()) {
            singles += 1;
            let single = node.grab(&format!("o-{singles}"), "alice");
            single.of(&ids[0], 1).granted();
        }
        singles
    });
    let carts = i64::try_from(CONNECTIONS * BATCHES * CARTS).expect("few carts");
    assert_remaining(&node, &ids[15], 1_000_000 - carts);
    assert_remaining(&node, &ids[0], 1_000_000 - carts - singles);
}

#[test]
fn a_cancel_before_its_cart_wins_on_every_shard_it_names() {
    let node = Node::start();
    let [x, _, z] = three_promotions();
    node.promotion(&x).create();
    node.promotion(&z).create();
    let early = json!({"reason": "downstream", "promotion_ids": [x, z]});
    node.order("o-1").cancel_with(&early).expect(200);
    node.order("o-1").cancel_with(&early).expect(200);
    node.grab("o-1", "alice").of(&x, 1).of(&z, 1).refused(409, "order_returned");
    node.grab("o-1", "alice").of(&x, 1).refused(409, "order_returned");
    assert_remaining(&node, &x, 100);
    assert_remaining(&node, &z, 100);
    audit(&node);
}

#[test]
fn concurrent_duplicates_of_a_cart_are_granted_once_and_otherwise_replayed() {
    let node = Node::start();
    let [x, _, z] = three_promotions();
    node.promotion(&x).quantity(100).create();
    node.promotion(&z).quantity(100).create();
    for round in 0..10 {
        let order = format!("o-{round}");
        let firsts = std::thread::scope(|scope| {
            let clients: Vec<_> = (0..4)
                .map(|_| {
                    let cart = node.grab(&order, "alice").of(&x, 1).of(&z, 1);
                    scope.spawn(move || cart.response().expect(200)["replayed"] == false)
                })
                .collect();
            let responses =
                clients.into_iter().map(|client| client.join().expect("the client does not panic"));
            responses.filter(|first| *first).count()
        });
        assert_eq!(firsts, 1, "{order}");
    }
    assert_remaining(&node, &x, 90);
    assert_remaining(&node, &z, 90);
    audit(&node);
}
