//! The sales timeline is the same on every node, survives restarts, and agrees with the flows.

use std::fs;
use std::process::Command;
use std::time::Duration;

use qiang_tests::{
    Client, Cluster, Node, binary, id_on_another_shard, parse_rfc3339_ms, run, wait_until,
};
use serde_json::{Value, json};

const COUNTED_WITHIN: Duration = Duration::from_mins(1);

/// Waits until no node is missing from the timeline and its totals include `totals`, then returns
/// it.
#[track_caller]
fn wait_for_totals(node: &Client, query: &str, totals: &Value) -> Value {
    wait_until(COUNTED_WITHIN, &format!("totals of {totals}"), || {
        let timeline = node.get(&format!("/v1/timeline?{query}")).json();
        let mut fields = totals.as_object().expect("members").iter();
        let is_match = fields.all(|(name, total)| timeline["totals"][name] == *total);
        if is_match && timeline["missing_nodes"] == json!([]) {
            Ok(timeline)
        } else {
            Err(timeline.to_string())
        }
    })
}

fn numbers(row: &Value) -> Vec<i64> {
    serde_json::from_value(row.clone()).expect("numbers")
}

fn ms(time: &Value) -> i64 {
    parse_rfc3339_ms(time.as_str().expect("a time"))
}

#[test]
fn the_timeline_shows_the_sell_out_time_rejections_and_expired_orders() {
    let node = Node::start();
    let other = id_on_another_shard("B", &["A"]);
    let sale = node.promotion("A").quantity(15).per_order(8).create();
    node.promotion(&other).quantity(100).create();
    node.grab("greedy", "eve").of("A", 9).refused(409, "order_limit");
    node.grab("paid", "alice").of("A", 8).granted();
    node.grab("paid", "alice").of("A", 8).replayed();
    node.grab("cart", "bob").of(&other, 1).of("A", 4).granted();
    node.grab("last", "carol").of("A", 3).granted();
    // Sold-out rejections through the fast path, through hyper, and in a batch.
    let late = node.grab("late", "dave").of("A", 1);
    Client::new(node.address()).post("/v1/grabs", &late.body()).refused(409, "sold_out");
    late.refused(409, "sold_out");
    let nowhere = node.grab("lost", "dave").of("nowhere", 1).body();
    node.grab_batch(&[late.body(), nowhere]).expect(200);
    node.order("paid").confirm().expect(200);
    let keep =
        json!({"items": [{"promotion_id": "A", "quantity": 7}], "refund": true, "restock": false});
    node.order("paid").change(&keep).expect(200);
    node.order("cart").cancel("user").expect(200);
    sale.patch(&json!({"add_quantity": 5, "payment_timeout_ms": 1000})).expect(200);
    node.grab("unpaid", "frank").of("A", 2).granted();

    let totals = json!({"orders": 4, "granted": 17, "confirmed": 8, "expired": 2, "cancelled": 4,
        "refunded": 1, "refused": {"order_limit": 1, "sold_out": 3}});
    let timeline = wait_for_totals(&node, "promotion_id=A", &totals);
    let granted_at = |order| node.order(order).view()["granted_at"].clone();
    assert_eq!(ms(&timeline["first_granted_at"]), ms(&granted_at("paid")));
    assert_eq!(ms(&timeline["sold_out_at"]), ms(&granted_at("last")));
    let step_of = |order| {
        usize::try_from((ms(&granted_at(order)) - ms(&timeline["from"])) / 1000).expect("a step")
    };
    let remaining = numbers(&timeline["steps"]["remaining"]);
    assert_eq!((remaining[step_of("unpaid")], remaining.last()), (7, Some(&9)));
    assert_eq!(sale.remaining(), 9);
    let mut granted = vec![0; remaining.len()];
    for (order, units) in [("paid", 8), ("cart", 4), ("last", 3), ("unpaid", 2)] {
        granted[step_of(order)] += units;
    }
    assert_eq!(numbers(&timeline["steps"]["granted"]), granted);

    let refused = json!({"order_limit": 1, "sold_out": 3, "promotion_not_found": 1});
    let all = wait_for_totals(&node, "", &json!({"orders": 4, "granted": 18, "refused": refused}));
    assert_eq!(numbers(&all["steps"]["remaining"]).last(), Some(&109));

    assert_eq!(node.cli(&["timeline", "A", "--steps", "300", "-o", "json"]).json(), timeline);
    let arguments = ["timeline", "A", "--server", node.address()];
    let shown = run(Command::new(binary()).args(arguments).env("TZ", "CST-8"));
    let shown = shown.ok().split_whitespace().collect::<Vec<_>>().join(" ");
    for part in ["+08:00 orders 4", "expired 2", "refused.sold_out 3 FROM REMAINING"] {
        assert!(shown.contains(part), "{part}: {shown}");
    }
}

#[test]
fn all_nodes_report_the_same_timeline_including_new_and_restarted_ones() {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.any().promotion("A").quantity(2).create();
    cluster.any().grab("o-1", "alice").of("A", 2).granted();
    cluster.add(2, "a");
    cluster.settle();
    for id in [1, 2, 2] {
        wait_until(COUNTED_WITHIN, "a refusal", || {
            let response = cluster.node(id).grab("late", "bob").of("A", 1).response();
            (response.status == 409).then_some(()).ok_or(response.to_string())
        });
    }
    let totals = json!({"granted": 2, "refused": {"sold_out": 3}});
    let timeline = wait_for_totals(cluster.node(1), "promotion_id=A", &totals);
    assert_eq!(wait_for_totals(cluster.node(2), "promotion_id=A", &totals), timeline);

    // Without a quorum, a node returns its own data and lists the missing nodes.
    cluster.node_mut(1).kill();
    let alone = wait_until(COUNTED_WITHIN, "node 2 has read the flows", || {
        let alone = cluster.node(2).get("/v1/timeline?promotion_id=A").json();
        let has_read = alone["sold_out_at"] == timeline["sold_out_at"];
        has_read.then(|| alone.clone()).ok_or(alone.to_string())
    });
    assert_eq!(alone["missing_nodes"], json!([1]));
    assert_eq!(alone["totals"]["refused"], json!({"sold_out": 2}));

    cluster.node_mut(2).kill();
    for id in [1, 2] {
        cluster.node_mut(id).launch(false);
    }
    for id in [1, 2] {
        cluster.node_mut(id).wait_ready();
        assert_eq!(wait_for_totals(cluster.node(id), "promotion_id=A", &totals), timeline);
    }
}

#[test]
fn the_timeline_survives_a_shutdown_and_a_damaged_file_loses_only_rejections() {
    let mut node = Node::start();
    node.promotion("A").quantity(2).create();
    node.grab("o-1", "alice").of("A", 2).granted();
    wait_for_totals(&node, "", &json!({"granted": 2}));
    node.grab("o-2", "bob").of("A", 1).refused(409, "sold_out");
    node.stop_gracefully();
    node.restart();
    node.order("o-1").confirm().expect(200);
    wait_for_totals(&node, "", &json!({"granted": 2, "confirmed": 2, "refused": {"sold_out": 1}}));
    node.kill();
    fs::write(node.data_dir().join("timeline"), "something else").expect("a file");
    node.restart();
    wait_for_totals(&node, "", &json!({"granted": 2, "confirmed": 2, "refused": {}}));
    assert!(node.log().contains("cannot read the timeline file"));
}

#[test]
fn the_timeline_of_a_restored_cluster_continues_from_the_remaining_stock() {
    let old = Node::start();
    old.promotion("A").quantity(10).create();
    old.grab("o-1", "alice").of("A", 3).granted();
    let (file, dir) = (old.scratch("backup"), old.scratch("restored"));
    let [file_name, dir_name] = [&file, &dir].map(|path| path.to_str().expect("a string"));
    old.cli(&["backup", file_name]).ok();
    old.cli(&["restore", file_name, "--copy", "--data-dir", dir_name]).ok();
    let mut node = Node::builder().data_dir(&dir).prepare();
    node.restart();
    node.cli(&["timeline", "A"]).fails_naming(0, &["A backup does not restore earlier activity"]);
    node.grab("o-2", "bob").of("A", 2).granted();
    let timeline = wait_for_totals(&node, "promotion_id=A", &json!({"granted": 2}));
    assert_eq!(timeline["steps"]["remaining"], json!([5]));
    assert_eq!(timeline["sold_out_at"], Value::Null);
}

#[test]
fn the_timeline_bounds_its_steps_for_any_range_and_rejects_invalid_parameters() {
    let node = Node::start();
    let ask = |query: &str| node.get(&format!("/v1/timeline?{query}"));
    assert_eq!(ask("").expect(200)["from"], Value::Null);
    node.cli(&["timeline"]).ok();
    node.promotion("A").quantity(5).create();
    node.grab("o-1", "alice").of("A", 2).granted();
    let ever = "from=1970-01-01T00:00:00Z&to=2500-01-01T00:00:00Z&steps=2";
    let ever = wait_for_totals(&node, ever, &json!({"granted": 2}));
    assert_eq!(ever["steps"]["remaining"], json!([3, 3]));
    let before = ask("from=2020-01-01T08:00:00+08:00&to=2020-01-01T00:00:02Z").expect(200);
    assert_eq!(before["steps"]["remaining"], json!([0, 0]));
    ask("promotion_id=B").refused(404, "promotion_not_found");
    ask("steps=1").invalid_field("steps");
    ask("from=yesterday").invalid_field("from");
    ask("from=2027-01-01T00:00:00Z&to=2026-01-01T00:00:00Z").invalid_field("to");
    ask("shard=1").invalid_field("shard");
}

#[test]
fn deleted_promotions_are_dropped_from_the_metrics() {
    let node = Node::start();
    for id in (0..50).map(|number| format!("rehearsal-{number}")) {
        node.promotion(&id).quantity(1).create();
        node.grab(&id, "alice").of(&id, 1).granted();
        node.grab("late", "bob").of(&id, 1).refused(409, "sold_out");
        assert!(node.promotion_by_id(&id).delete().status < 300);
    }
    node.promotion("A").quantity(5).create();
    node.grab("o-1", "alice").of("A", 2).granted();
    wait_until(Duration::from_mins(1), "A alone has metrics", || {
        let page = node.get("/metrics").text;
        let is_match = page.contains("qiang_promotion_remaining{promotion=\"A\"} 3")
            && !page.contains("rehearsal");
        is_match.then_some(()).ok_or(page)
    });
}
