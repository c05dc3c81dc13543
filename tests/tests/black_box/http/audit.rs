//! The audit trail of one node: every audited route and protocol, filters, paging and the CLI.

use super::proxies::send;
use super::roles::{RoleNode, token};
use crate::node::backup::restored;
use qiang_tests::{Client, Node, rfc3339};
use serde_json::{Value, json};

/// All records that match `query`, read in pages of three.
#[track_caller]
pub(crate) fn entries(client: &Client, query: &str) -> Vec<Value> {
    let (mut all, mut after) = (Vec::new(), String::new());
    loop {
        let page = client.get(&format!("/v1/audit?limit=3&{query}{after}"));
        let page = page.expect(200);
        all.extend_from_slice(page["entries"].as_array().expect("entries"));
        match page["next"].as_str() {
            Some(next) => after = format!("&after={next}"),
            None => return all,
        }
    }
}

/// Each record as its token, its action and its order or promotion.
pub(crate) fn summary(entries: &[Value]) -> Vec<String> {
    let line = |entry: &Value| {
        let fields = ["by", "action", "order_id", "promotion_id"];
        let texts = fields.into_iter().filter_map(|field| entry[field].as_str());
        texts.collect::<Vec<_>>().join(" ")
    };
    entries.iter().map(line).collect()
}

pub(crate) fn changed(field: &str, old: impl Into<Value>, new: impl Into<Value>) -> Value {
    json!({"field": field, "old": old.into(), "new": new.into()})
}

#[test]
fn every_change_of_a_promotion_has_its_token_and_its_old_and_new_values() {
    let roles = RoleNode::start(Node::builder());
    let (admin, planner) = (roles.client("admin"), roles.client("merchandiser"));
    let create = || planner.promotion("B").quantity(10).price(900, 500);
    let promotion = create().create();
    create().response().expect(200);
    let price = json!({"original_cents": 900, "promotion_cents": 400, "currency": "CNY"});
    let change = json!({"add_quantity": 5, "price": price});
    promotion.patch(&change).expect(200);
    promotion.merge(&json!({"limits": {"per_pin": 9}})).expect(200);
    promotion.patch(&json!({"add_quantity": -99})).problem(409);
    promotion.stop().expect(200);
    promotion.resume().expect(200);
    for order in ["held", "paid"] {
        admin.grab(order, "alice").of("B", 2).granted();
    }
    admin.order("paid").confirm().expect(200);
    admin.promotion_by_id("B").call_off(true).expect(200);
    promotion.patch(&json!({"ends_at": null})).expect(200);
    admin.promotion_by_id("B").delete().expect(200);
    let line = r#"{"promotion_id":"C","quantity":1}"#;
    assert_eq!(planner.post_text("/v1/promotions/import", line).status, 200);

    let found = entries(&admin, "promotion_id=B");
    let expected = [
        "merchandiser promotion.created B",
        "merchandiser promotion.changed B",
        "merchandiser promotion.changed B",
        "merchandiser promotion.stopped B",
        "merchandiser promotion.resumed B",
        "admin promotion.called_off B",
        "admin promotion.called_off B",
        "merchandiser promotion.reopened B",
        "admin promotion.deleted B",
    ];
    assert_eq!(summary(&found), expected);
    let created = found[0]["changes"].as_array().expect("changes");
    assert!(created.contains(&changed("stock", (), 10)), "{created:?}");
    assert!(created.contains(&changed("price.promotion_cents", (), 500)));
    let changes: Vec<&Value> = found[1..].iter().map(|entry| &entry["changes"]).collect();
    let expected = json!([
        [changed("price.promotion_cents", 500, 400), changed("stock", 10, 15)],
        [changed("limits.per_pin", (), 9)],
        [changed("stopped", false, true)],
        [changed("stopped", true, false)],
        [changed("closed", (), "ended")],
        [],
        [changed("closed", "ended", ())],
        [changed("closed", (), "deleted")],
    ]);
    assert_eq!(json!(changes), expected);
    let released = json!({"held_orders": 1, "paid_orders": 1, "units": 4});
    assert_eq!(found[6]["released"], released);
    let imported = entries(&admin, "promotion_id=C");
    assert_eq!(summary(&imported), ["merchandiser promotion.created C"]);

    let events = admin.changes("&promotion_id=B");
    let names: Vec<_> = events.iter().map(|event| event["by"].as_str()).collect();
    let [planner, admin] = [Some("merchandiser"), Some("admin")];
    let expected = [&[planner; 5][..], &[None; 3], &[admin; 3], &[planner, admin]];
    assert_eq!(names, expected.concat());
}

#[test]
fn refunds_by_every_protocol_and_hand_overs_are_recorded_without_the_buyer() {
    let roles = RoleNode::start(Node::builder());
    let (admin, support) = (roles.client("admin"), roles.client("support"));
    admin.promotion("B").price(900, 500).create();
    let paid = ["fast", "hyper", "batch", "redis", "multi", "part", "gift"];
    for order in paid.iter().chain(&["late", "unpaid", "plain"]) {
        let grab = admin.grab(order, "alice").ip("203.0.113.77");
        grab.of("B", 2).granted();
        if paid.contains(order) {
            admin.order(order).confirm().expect(200);
        }
    }
    let refund = json!({"reason": "user", "refund": true});
    for (order, connection) in [("fast", "keep-alive"), ("hyper", "close")] {
        let bearer = token("support");
        let headers = format!("connection: {connection}\r\nauthorization: Bearer {bearer}");
        let request = format!("POST /v1/orders/{order}/cancel");
        send(&roles.node, &request, &headers, &refund.to_string()).expect(200);
    }
    let cancel = json!({"cancel": {"order_id": "batch", "reason": "user", "refund": true}});
    let batch = json!({"requests": [cancel]});
    roles.client("unnamed-admin").post("/v1/batch", &batch).expect(200);
    let mut redis = roles.redis_client("support");
    redis.call("GRAB.CANCEL redis user REFUND");
    for command in ["MULTI", "GRAB.CANCEL multi user REFUND", "EXEC"] {
        redis.call(command);
    }
    let kept = json!([{"promotion_id": "B", "quantity": 1}]);
    for (order, change) in [
        ("part", json!({"items": kept, "refund": true, "restock": false})),
        ("gift", json!({"pin": "bob"})),
        ("late", json!({"pay_by": rfc3339(60_000)})),
    ] {
        support.order(order).change(&change).expect(200);
    }
    support.order("unpaid").cancel_with(&refund).expect(200);
    support.order("plain").cancel("user").expect(200);
    support.order("fast").cancel_with(&refund).expect(200);

    let found = entries(&admin, "action=order&promotion_id=B");
    let expected = [
        "support order.refunded fast",
        "support order.refunded hyper",
        "admin_tokens order.refunded batch",
        "support order.refunded redis",
        "support order.refunded multi",
        "support order.refunded part",
        "support order.handed_over gift",
        "support order.changed late",
        "support order.cancelled unpaid",
    ];
    assert_eq!(summary(&found), expected);
    let returned = [changed("items.B", 2, 0), changed("state", "confirmed", "returned")];
    assert_eq!(found[0]["changes"], json!(returned));
    let item = json!({
        "promotion_id": "B", "quantity": 1, "released": 1, "price_cents": 500, "currency": "CNY",
    });
    assert_eq!((&found[5]["items"][0], &found[5]["restocked"]), (&item, &json!(false)));
    assert_eq!(found[7]["changes"][0]["field"], "pay_by");
    let text = json!(found).to_string();
    for secret in ["alice", "bob", "203.0.113.77"] {
        assert!(!text.contains(secret), "{text}");
    }
    let by = |order: &str| {
        let last = admin.changes(&format!("&order_id={order}")).pop();
        last.expect("an event")["by"].clone()
    };
    assert_eq!(json!(["gift", "plain"].map(by)), json!(["support", null]));
    let of_order = entries(&admin, "order_id=gift");
    assert_eq!(summary(&of_order), ["support order.handed_over gift"]);
}

#[test]
fn an_exchange_inside_a_pool_lists_the_requested_items_and_a_draw_keeps_its_seed() {
    let roles = RoleNode::start(Node::builder());
    let admin = roles.client("admin");
    for member in ["S", "M"] {
        admin.promotion(member).with("pools", json!(["A"])).create();
    }
    admin.grab("o-1", "alice").of("S", 2).granted();
    let mut redis = roles.redis_client("checkout");
    redis.call("GRAB.TAKE o-1 S 0 M 3");
    admin.promotion_by_id("A").call_off(false).expect(200);
    let found = entries(&admin, "promotion_id=A");
    assert_eq!(summary(&found[1..2]), ["checkout order.exchanged o-1"]);
    let swapped = [changed("items.M", 0, 3), changed("items.S", 2, 0)];
    assert_eq!(found[1]["changes"], json!(swapped));
    let released = json!({"held_orders": 1, "paid_orders": 0, "units": 3});
    assert_eq!((found.len(), &found[3]["released"]), (4, &released));

    let drawn = admin.promotion("D").with("waiting_list", json!({"max": 9}));
    drawn.with("draw", json!({"at": rfc3339(600_000)})).create();
    let created = json!(entries(&admin, "promotion_id=D")).to_string();
    assert!(created.contains("draw.commitment"), "{created}");
    assert!(!created.contains("draw.seed"), "{created}");
}

#[test]
fn an_erasure_is_recorded_with_its_orders_and_without_its_account() {
    let roles = RoleNode::start(Node::builder());
    let (admin, support) = (roles.client("admin"), roles.client("support"));
    for order in ["o-2", "o-1"] {
        admin.grab(order, "alice").of("A", 1).granted();
        admin.order(order).confirm().expect(200);
    }
    support.post("/v1/pins/alice/erase", &json!({})).expect(200);
    let found = entries(&admin, "action=buyer");
    assert_eq!(summary(&found), ["support buyer.erased"; 2]);
    let step = |entry: &Value| json!([entry["order_ids"], entry["done"]]);
    let steps: Value = found.iter().map(step).collect();
    assert_eq!(steps, json!([[["o-1", "o-2"], false], [[], true]]));
    assert!(!json!(found).to_string().contains("alice"));
    assert_eq!(entries(&admin, "order_id=o-2"), found[..1]);
    let events = admin.changes("&type=buyer.erased");
    assert_eq!(events[0]["by"], "support");
}

#[test]
fn pages_merge_both_groups_and_continue_in_either_direction() {
    let roles = RoleNode::start(Node::builder());
    let (admin, planner) = (roles.client("admin"), roles.client("merchandiser"));
    for version in 0..4 {
        let config = json!({"version": version, "grab_concurrency": 100 + version});
        admin.put("/v1/config", &config).expect(200);
        planner.promotion(&format!("P{version}")).create();
    }
    admin.put("/v1/config", &json!({"version": 0})).problem(409);
    let all = entries(&admin, "");
    assert_eq!(all.len(), 9);
    assert!(all.is_sorted_by_key(|entry| entry["at"].to_string()));
    let mut newest_first = summary(&entries(&admin, "order=desc"));
    newest_first.reverse();
    assert_eq!(newest_first, summary(&all));
    let expected = [0, 1, 2, 3].map(|at| format!("merchandiser promotion.created P{at}"));
    assert_eq!(summary(&entries(&admin, "by=merchandiser")), expected);
    assert!(entries(&admin, "by=nobody").is_empty());

    let cursor = all[8]["cursor"].as_str().expect("a cursor");
    let unnamed = roles.client("unnamed-admin");
    let rollback = unnamed.post("/v1/config/rollback", &json!({"version": 1}));
    rollback.expect(200);
    let newer = admin.get(&format!("/v1/audit?after={cursor}")).expect(200);
    let newer = newer["entries"].as_array().expect("entries");
    assert_eq!(summary(newer), ["admin_tokens config.changed"]);
    assert_eq!(newer[0]["version"], 5);
    let restored = changed("grab_concurrency", 103, 100);
    assert_eq!(newer[0]["changes"], json!([restored]));

    for query in ["after=x", "after=1-", "by=", "action=order.x", "order=up", "limit=0", "pin=a"] {
        let (field, _) = query.split_once('=').expect("a parameter");
        admin.get(&format!("/v1/audit?{query}")).invalid_field(field);
    }

    let cli = |arguments: &str| {
        let arguments: Vec<&str> = arguments.split(' ').collect();
        let run = roles.node.cli_with_token(&token("feed"), &arguments);
        run.ok().to_owned()
    };
    let table = cli("audit --action config,cluster --newest-first --limit 1");
    let row: Vec<&str> = table.split_whitespace().skip(6).collect();
    let expected = "admin_tokens config.changed version 5 grab_concurrency: 103 → 100";
    assert_eq!(row.join(" "), expected, "{table}");
    let lines = cli("audit -o json --by merchandiser --promotion P2");
    let printed: Value = serde_json::from_str(&lines).expect("one line of JSON");
    assert_eq!([printed][..], entries(&admin, "promotion_id=P2"));
}

#[test]
fn a_node_without_tokens_records_changes_without_a_name_and_restores_them() {
    let node = Node::start();
    node.promotion("A").create();
    node.cli(&["config", "set", "grab_concurrency=777"]).ok();
    let before = entries(&node, "");
    assert_eq!(summary(&before), ["promotion.created A", "config.changed"]);
    let backup = node.scratch("backup");
    let file = backup.to_str().expect("a UTF-8 path");
    node.cli(&["backup", file]).ok();
    let restored = restored(&backup, &node.scratch("restored"));
    let after = entries(&restored, "");
    assert_eq!(after[..2], before);
    assert_eq!(summary(&after[2..]), ["cluster.taken_over"]);
}

#[test]
fn support_sees_only_the_history_of_one_order_and_a_merchandiser_that_of_one_promotion() {
    let roles = RoleNode::start(Node::builder());
    let (admin, support) = (roles.client("admin"), roles.client("support"));
    admin.promotion("B").quantity(10).create();
    for order in ["changed", "called-off"] {
        admin.grab(order, "alice").of("B", 2).granted();
        admin.order(order).confirm().expect(200);
    }
    let handed_over = json!({"pin": "bob"});
    admin.order("changed").change(&handed_over).expect(200);
    let refund = json!({"reason": "user", "refund": true});
    support.order("changed").cancel_with(&refund).expect(200);
    let expected = ["admin order.handed_over changed", "support order.refunded changed"];
    assert_eq!(summary(&entries(&support, "order_id=changed")), expected);
    admin.promotion_by_id("B").call_off(true).expect(200);
    let called_off = entries(&support, "order_id=called-off");
    assert_eq!(summary(&called_off), ["admin promotion.called_off B"]);
    for query in ["", "?promotion_id=B", "?by=admin"] {
        support.get(&format!("/v1/audit{query}")).problem(403);
    }
    let merchandiser = roles.client("merchandiser");
    for query in [
        "order_id=changed&promotion_id=B&action=promotion",
        "promotion_id=B",
        "promotion_id=B&action=promotion&action=order",
        "action=promotion",
    ] {
        merchandiser.get(&format!("/v1/audit?{query}")).problem(403);
    }
    let own = "promotion_id=B&action=promotion";
    // The call-off has one record for closing the sale, and one for releasing its orders.
    let expected = [
        "admin promotion.created B",
        "admin promotion.called_off B",
        "admin promotion.called_off B",
    ];
    assert_eq!(summary(&entries(&merchandiser, own)), expected);
    support.get(&format!("/v1/audit?{own}")).problem(403);
}
