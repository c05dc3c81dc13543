//! Every reader says in the same way whether anyone can buy, and a grab agrees with them.

use qiang_tests::{Node, rfc3339};
use serde_json::{Value, json};

/// Asserts the obstacles of `seat` in each view of it, and that availability and a grab agree.
#[track_caller]
fn assert_obstacles(node: &Node, expected: &Value) {
    let reason = &expected[0]["code"];
    let cents = if reason.is_null() { 500 } else { 900 };
    let get = |path| node.get(path).expect(200);

    let views = [
        get("/v1/promotions/seat"),
        get("/v1/promotions/seat?consistency=stale"),
        get("/v1/promotions?search=seat")["promotions"][0].clone(),
        node.promotion_by_id("seat").patch(&json!({})).expect(200),
    ];
    for view in &views {
        assert_eq!(&view["obstacles"], expected, "{view}");
    }
    for view in views.iter().chain([&get("/v1/availability?promotion_id=seat")]) {
        let shown = json!([view["buyable"], view["reason"], view["current_price_cents"]]);
        assert_eq!(shown, json!([reason.is_null(), reason, cents]), "{view}");
    }

    if !reason.is_null() {
        assert_eq!(&node.grab("probe", "ann").of("seat", 1).response().json()["code"], reason);
    }
}

fn findings(node: &Node) -> String {
    let checks = node.get("/v1/cluster/checks").expect(200);
    let mut checks = checks["checks"].as_array().expect("a list").iter();
    checks.find(|check| check["name"] == "promotions").expect("the check")["detail"].to_string()
}

#[test]
fn all_readers_name_the_pool_that_keeps_a_member_from_selling() {
    let node = Node::start();
    let hall = node.promotion("hall").quantity(5).create();
    node.promotion("seat")
        .price(900, 500)
        .pools(&["hall"])
        .with("channels", json!(["app"]))
        .create();
    let in_hall = |code: &str| json!({"code": code, "pool": "hall"});
    assert_obstacles(&node, &json!([]));
    assert!(!findings(&node).contains("seat"));

    node.post_text("/v1/promotions/hall/stop", "").expect(200);
    assert_obstacles(&node, &json!([in_hall("stopped")]));
    assert!(findings(&node).contains("seat cannot sell while its pool hall is stopped"));
    assert!(node.cli(&["promo", "get", "seat"]).stdout.contains("stopped (pool hall)"));

    node.post_text("/v1/promotions/hall/resume", "").expect(200);
    hall.patch(&json!({"channels": ["web"], "add_quantity": -5})).expect(200);
    assert_obstacles(&node, &json!([in_hall("channel_closed"), in_hall("sold_out")]));

    hall.patch(&json!({"add_quantity": 5})).expect(200);
    assert!(findings(&node).contains("seat shares no channel with its pool hall"));

    let later = hall.patch(&json!({"channels": null, "starts_at": rfc3339(3_600_000)})).expect(200);
    let not_started = json!({"code": "not_started", "pool": "hall", "until": later["starts_at"]});
    assert_obstacles(&node, &json!([not_started]));
    assert!(findings(&node).contains("seat cannot sell until its pool hall starts"));

    hall.patch(&json!({"starts_at": null})).expect(200);
    hall.call_off(false).expect(200);
    node.post_text("/v1/promotions/seat/stop", "").expect(200);
    assert_obstacles(&node, &json!([{"code": "stopped"}, in_hall("ended")]));
}

#[test]
fn nobody_can_buy_at_a_rate_of_zero() {
    let node = Node::start();
    let seat = node.promotion("seat").price(900, 500).create();
    let rate = |attempts| json!({"window_ms": 1000, "attempts": attempts});
    let rate_limited = json!([{"code": "rate_limited"}]);

    node.put("/v1/config", &json!({"version": 0, "rate": rate(0)})).expect(200);
    assert_obstacles(&node, &rate_limited);

    seat.patch(&json!({"rate": rate(1)})).expect(200);
    assert_obstacles(&node, &json!([]));

    seat.patch(&json!({"rate": rate(0)})).expect(200);
    assert_obstacles(&node, &rate_limited);
    assert!(findings(&node).contains("seat has a rate limit of 0"));
}

#[test]
fn an_ended_sale_lists_its_draw_only_if_reopening_would_wait_for_it() {
    let node = Node::start();
    let sale = node.promotion("A").with("waiting_list", json!({"max": 5}));
    let sale = sale.with("draw", json!({"at": rfc3339(3_600_000)})).create();

    let ended = sale.call_off(false).expect(200);
    let draw = json!({"code": "draw_pending", "until": ended["draw"]["at"]});
    assert_eq!(ended["obstacles"], json!([{"code": "ended"}, draw]));

    let overdue = json!({"ends_at": rfc3339(-1_000), "draw": {"at": rfc3339(-2_000)}});
    sale.patch(&json!({"ends_at": null})).expect(200);
    assert_eq!(sale.patch(&overdue).expect(200)["obstacles"], json!([{"code": "ended"}]));
}
