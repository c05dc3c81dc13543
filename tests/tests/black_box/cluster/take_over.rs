//! A cluster of `qiang restore --replace` or `qiang raft recover --force`, before and after
//! `qiang raft take-over`.
//!
//! Invariant: until the take-over, only an operator's recovery changes who has the units.

use super::FAILS_OVER_WITHIN;
use crate::http::roles::token;
use qiang_tests::{
    Browser, Client, Cluster, Node, NodeBuilder, RedisClient, Response, free_port, rfc3339,
    wait_until,
};
use serde_json::{Value, json};
use std::path::Path;

const ADVICE: &str = "Recover them first, and then run `qiang raft take-over";

/// Backs up and kills `source`, and starts a node on the restored backup.
fn restored(source: &mut Node, purpose: &str, builder: NodeBuilder) -> Node {
    let backup = source.scratch("backup");
    source.cli(&["backup", text(&backup), "--yes"]).ok();
    source.kill();

    let mut node = builder.patient().prepare();
    node.cli(&["restore", text(&backup), "--data-dir", text(node.data_dir()), purpose]).ok();
    node.restart();
    node
}

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

/// A node with the promotion `A`, and Ann's unpaid order for it.
fn source() -> Node {
    let source = Node::start();
    source.promotion("A").quantity(10).create();
    source.grab("ann", "ann").of("A", 1).granted();
    source
}

fn take_over(node: &Node) {
    node.cli(&["raft", "take-over", "--yes"]).ok();
}

#[track_caller]
fn assert_waits(response: &Response) {
    let problem = response.refused(503, "unavailable");
    assert!(problem["detail"].as_str().is_some_and(|it| it.contains(ADVICE)), "{problem}");
    assert_eq!(response.header("retry-after"), Some("30"));
}

#[track_caller]
fn assert_changes_no_order(client: &Client) {
    let items = json!({"items": [{"promotion_id": "A", "quantity": 1}]});
    assert_waits(&client.grab("bob", "bob").of("A", 1).response());
    assert_waits(&client.order("ann").settle(&items));
    assert_waits(&client.order("ann").confirm());
    assert_waits(&client.order("ann").cancel("user"));
    assert_waits(&client.order("ann").change(&items));
}

#[test]
fn the_prompt_and_the_status_count_an_order_of_several_shards_once() {
    let mut source = source();
    source.promotion("tea").quantity(10).create();
    let shard_of = |id| source.get(&format!("/v1/promotions/{id}")).expect(200)["shard"].clone();
    assert_ne!(shard_of("A"), shard_of("tea"));
    source.grab("bob", "bob").of("A", 1).of("tea", 1).granted();

    let node = restored(&mut source, "--replace", Node::builder());
    node.cli(&["raft", "take-over"]).fails_naming(2, &["stores 2 orders"]);
    let cluster = node.get("/v1/cluster").expect(200);
    let shards = cluster["shards"].as_array().expect("a list").iter();
    assert_eq!(shards.filter_map(|shard| shard["orders"].as_u64()).sum::<u64>(), 2);
}

#[test]
fn no_protocol_changes_an_order_until_the_take_over_even_after_a_restart() {
    let address = format!("127.0.0.1:{}", free_port());
    let builder = Node::builder().env("QIANG_REDIS__LISTEN", &address);
    let mut node = restored(&mut source(), "--replace", builder);
    node.cli(&["config", "set", "degraded=true"]).ok();
    node.cli(&["config", "rollback", "0", "--yes"]).ok();
    node.kill();
    node.restart();

    assert_changes_no_order(&node);
    let batch = json!({"requests": [{"confirm": {"order_id": "ann"}}]});
    assert_waits(&node.post("/v1/batch", &batch));

    let mut redis = RedisClient::connect(&address);
    let rollback = include_str!("../../../../docs/redis/rollback.lua");
    for reply in [
        redis.call("GRAB bob bob 203.0.113.9 web A 1"),
        redis.call("GRAB.CANCEL ann user"),
        redis
            .call_args(&["EVAL", rollback, "4", "C_{A}_S", "C_{A}_P", "C_{A}_I", "C_{A}_R", "ann"]),
    ] {
        assert!(reply.contains("UNAVAILABLE") && reply.contains(ADVICE), "{reply}");
    }
    assert_eq!(node.order("ann").state(), "held");
    assert_eq!(node.promotion_by_id("A").remaining(), 9);

    take_over(&node);
    node.grab("bob", "bob").of("A", 1).granted();
    node.kill();
    node.restart();
    node.order("ann").confirm().expect(200);
}

#[test]
fn only_an_admin_with_the_header_recovers_orders() {
    let tokens = format!("admin admin {},shop checkout {}", token("admin"), token("shop"));
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, tokens.replace(',', "\n")).expect("written");
    let builder = Node::builder().env("QIANG_HTTP__TOKENS", &format!("@{}", text(file.path())));
    let node = restored(&mut source(), "--replace", builder);
    let [admin, shop] = ["admin", "shop"].map(|name| node.with_token(&token(name)));

    assert_changes_no_order(&admin);
    shop.recovering().grab("bob", "bob").of("A", 1).refused(403, "forbidden");
    admin.recovering().grab("bob", "bob").of("A", 1).granted();
    admin.recovering().batched().order("bob").confirm().expect(200);

    let qiang = |arguments: &[&str]| node.cli_with_token(&token("admin"), arguments);
    let refused = qiang(&["order", "confirm", "ann"]);
    assert!(refused.code != Some(0) && refused.stderr.contains("--recovery"), "{refused}");
    qiang(&["order", "confirm", "ann", "--recovery"]).ok();
    let grab = ["grab", "--recovery", "--order=cai", "--pin=cai", "--ip=203.0.113.9", "A:1"];
    qiang(&grab).ok();
    assert_eq!(admin.promotion_by_id("A").number("confirmed"), 2);

    // Without its mark, the shop's repeat would look like a new change.
    qiang(&["raft", "take-over", "--yes"]).ok();
    shop.recovering().order("cai").cancel("user").refused(403, "forbidden");
    let batch = json!({"requests": [{"confirm": {"order_id": "cai"}}]});
    shop.recovering().post("/v1/batch", &batch).refused(403, "forbidden");
    assert_eq!(shop.recovering().order("cai").state(), "held");
    shop.order("cai").confirm().expect(200);
}

#[test]
fn nodes_that_join_are_ready_and_say_that_the_cluster_waits() {
    let mut cluster = Cluster::from_node(restored(&mut source(), "--replace", Node::builder()));
    cluster.add(2, "b");
    cluster.settle();
    let node = cluster.node(2);

    assert_changes_no_order(node);
    assert_eq!(node.get("/readyz").status, 200);
    node.cli(&["raft", "wait", "--nodes", "2"]).ok();
    node.cli(&["raft", "move-leaders", "--dc", "b"]).ok();

    let status = node.cli(&["status"]);
    assert!(status.code == Some(0) && status.stderr.contains(ADVICE), "{status}");
    let check = node.cli(&["check"]);
    assert!(check.code == Some(6) && check.stdout.contains("Recover the paid orders"), "{check}");
    let alert = r#"qiang_not_selling{cause="awaits_take_over"} 1"#;
    assert!(node.get("/metrics").text.contains(alert));
    assert!(!node.log().contains("started selling"), "{}", node.log());

    take_over(node);
    cluster.node(1).grab("bob", "bob").of("A", 1).granted_within(FAILS_OVER_WITHIN);
    assert!(!node.get("/metrics").text.contains(alert));
    assert!(!node.cli(&["status"]).stderr.contains("take-over"));
}

#[test]
fn nothing_is_buyable_until_the_take_over() {
    let node = restored(&mut source(), "--replace", Node::builder());
    let assert_shown = |expected: Value| {
        let list = node.get("/v1/availability/list?promotion_id=A").expect(200);
        let one = node.get("/v1/availability?promotion_id=A").expect(200);
        let promotion = node.get("/v1/promotions/A").expect(200);
        for view in [&list["promotions"][0], &one, &promotion] {
            assert_eq!(json!([view["buyable"], view["reason"]]), expected, "{view}");
        }
    };

    assert_shown(json!([false, "unavailable"]));
    take_over(&node);
    assert_shown(json!([true, null]));
}

#[test]
fn nothing_expires_and_no_list_is_served_until_the_take_over() {
    let mut source = source();
    source.promotion("list").quantity(0).waiting_list(9).create();
    source.grab("bob", "bob").of("list", 1).waits();
    source.promotion("draw").waiting_list(9).draw_in_ms(3_600_000).create();
    source.grab("cai", "cai").of("draw", 1).waits();
    let node = restored(&mut source, "--replace", Node::builder());
    node.disable_outage_hold();

    node.promotion("short").payment_timeout_ms(1).create();
    node.recovering().grab("dan", "dan").of("short", 1).granted();
    node.promotion_by_id("list").merge(&json!({"add_quantity": 1})).expect(200);
    let due = json!({"draw": {"at": "2020-01-01T00:00:00Z"}});
    node.promotion_by_id("draw").merge(&due).expect(200);

    // The leader gets time to expire Dan's order, and to dismiss Bob from a sale that has run out.
    let end = |ms| json!({"ends_at": rfc3339(ms)});
    node.promotion_by_id("list").merge(&end(300)).expect(200);
    let timer = node.promotion("timer").ends_in_ms(1_500).create();
    wait_until(FAILS_OVER_WITHIN, "a later promotion has ended", || {
        let state = timer.state();
        (state == "ended").then_some(()).ok_or(state)
    });
    node.promotion_by_id("list").merge(&end(3_600_000)).expect(200);

    let states = || ["bob", "cai", "dan"].map(|order| node.order(order).state());
    assert_eq!(states(), ["waiting", "waiting", "held"]);

    take_over(&node);
    node.order("dan").wait_for_expiry();
    assert_eq!(states(), ["held", "held", "returned"]);
}

#[test]
fn the_take_over_names_the_ended_sales_that_it_leaves_unfinished() {
    let mut source = source();
    source.promotion("list").quantity(0).waiting_list(9).create();
    source.grab("bob", "bob").of("list", 1).waits();
    source.promotion("lottery").waiting_list(9).draw_in_ms(3_600_000).create();
    source.grab("cai", "cai").of("lottery", 1).waits();
    source.promotion("seat").quantity(0).waiting_list(9).pools(&["A"]).create();
    source.grab("dan", "dan").of("seat", 1).waits();
    let node = restored(&mut source, "--replace", Node::builder());

    let due = json!({"draw": {"at": "2020-01-01T00:00:00Z"}});
    node.promotion_by_id("lottery").merge(&due).expect(200);
    for id in ["A", "list", "lottery"] {
        node.promotion_by_id(id).merge(&json!({"ends_at": rfc3339(300)})).expect(200);
    }
    wait_until(FAILS_OVER_WITHIN, "the last sale has ended", || {
        let state = node.promotion_by_id("lottery").state();
        (state == "ended").then_some(()).ok_or(state)
    });

    let asked = node.cli(&["raft", "take-over"]);
    let list = "list has ended, so the take-over dismisses its waiting list (orders: 1)";
    let draw = "lottery has ended, so the take-over cancels its draw (entrants: 1)";
    let member = "seat takes its units from A, which has ended, so the take-over dismisses";
    asked.fails_naming(2, &[list, draw, member, "Let buyers in?"]);
    assert!(!asked.stderr.contains("A has ended"), "{asked}");

    node.cli(&["promo", "update", "lottery", "--ends-at", "+1h"]).ok();
    let done = node.cli(&["raft", "take-over", "--yes"]);
    assert!(done.stderr.contains(list) && !done.stderr.contains("lottery"), "{done}");
    wait_until(FAILS_OVER_WITHIN, "the draw is held", || {
        let state = node.order("cai").state();
        (state == "held").then_some(()).ok_or(state)
    });
}

#[test]
fn a_forced_recovery_grants_nothing_until_the_take_over_not_even_an_earlier_grab() {
    let mut cluster = Cluster::of_one(Node::builder().patient());
    cluster.add(2, "a");
    cluster.add(3, "b");
    cluster.node(1).promotion("A").quantity(10).create();
    cluster.node(1).grab("ann", "ann").of("A", 1).granted();
    cluster.settle();
    for id in [1, 2] {
        cluster.node_mut(id).kill();
    }

    let node = cluster.node(3);
    std::thread::scope(|scope| {
        let earlier = scope.spawn(|| node.grab("early", "early").of("A", 1).response());
        let recovered = node.cli(&["raft", "recover", "--dc", "b", "--force", "--yes"]);
        assert!(recovered.code == Some(0) && recovered.stderr.contains(ADVICE), "{recovered}");

        assert_changes_no_order(node);
        node.recovering().order("ann").confirm().expect(200);
        assert_eq!(node.promotion_by_id("A").remaining(), 9);

        take_over(node);
        earlier.join().expect("the grab gets a response");
    });
    node.grab("bob", "bob").of("A", 1).granted();
}

#[test]
fn an_ordinary_recovery_inherits_the_wait() {
    let mut cluster = Cluster::from_node(restored(&mut source(), "--replace", Node::builder()));
    cluster.add(2, "b");
    cluster.settle();
    cluster.node_mut(1).kill();

    let node = cluster.node(2);
    let recovered = node.cli(&["raft", "recover", "--dc", "b", "--yes"]);
    assert!(recovered.code == Some(0) && recovered.stderr.contains(ADVICE), "{recovered}");
    assert_changes_no_order(node);

    take_over(node);
    node.grab("bob", "bob").of("A", 1).granted();
}

#[test]
fn the_console_says_that_the_cluster_waits() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = restored(&mut source(), "--replace", Node::builder());
    page.open(&node, "promotions").sees("First recover the paid orders with qiang order recover");
    page.until("return find('code', 'qiang raft take-over')");
    page.sees("A Blocked").press("A").sees("a backup does not restore the activity");
    page.press("Orders").until("front.querySelector('.orders tbody a').click(); return true");
    page.sees("Orders cannot be changed here");
    page.until("return !find('button', 'Refund') && !find('button', 'Confirm payment')");

    page.press("Configuration").press("Hold expiry").press("Hold expiry");
    page.sees("Unpaid orders keep their stock").press("End the hold");
    page.sees("No order expires yet, because the cluster waits").press("End the hold");
    page.until("return !document.body.innerText.includes('Unpaid orders keep their stock')");

    take_over(&node);
    page.press("Promotions")
        .reload()
        .sees("A On sale")
        .does_not_see("First recover the paid orders");

    // The automatic hold that follows continues when an operator's hold ends.
    page.press("Configuration").sees("after an outage, so that").press("Hold expiry");
    page.press("Hold expiry").sees("Unpaid orders keep their stock").press("End the hold");
    page.sees("No order expires yet").does_not_see("expire at once").press("End the hold");
    page.sees("after an outage, so that");
}

#[test]
fn expiry_is_held_from_the_take_over() {
    let node = restored(&mut source(), "--replace", Node::builder());
    node.grab("probe", "probe").of("A", 1).response();
    assert!(node.get("/v1/cluster").expect(200)["expiry_hold"].is_null());

    take_over(&node);
    assert_eq!(node.wait_for_expiry_hold()["reason"], "outage");
}

#[test]
fn a_copy_of_a_waiting_cluster_sells_at_once_and_a_replacement_waits_again() {
    let mut waiting = restored(&mut source(), "--replace", Node::builder());
    let copy = restored(&mut waiting, "--copy", Node::builder());
    copy.grab("bob", "bob").of("A", 1).granted();
    let cursor = copy.changes("")[0]["cursor"].as_str().expect("a cursor").to_owned();
    copy.get(&format!("/v1/changes?after={cursor}")).invalid_field("history");

    waiting.restart();
    take_over(&waiting);
    assert_changes_no_order(&restored(&mut waiting, "--replace", Node::builder()));
}

#[test]
fn a_cursor_without_its_history_is_refused_after_a_restore() {
    let mut source = source();
    let page = source.get("/v1/changes").expect(200);
    let cursor = page["next"].as_str().expect("a cursor");
    source.get(&format!("/v1/changes?after={cursor}")).expect(200);

    let node = restored(&mut source, "--replace", Node::builder());
    take_over(&node);
    node.grab("bob", "bob").of("A", 1).granted();
    for feed in ["/v1/changes?", "/v1/flows?promotion_id=A&"] {
        let problem = node.get(&format!("{feed}after={cursor}")).invalid_field("history");
        assert!(problem.to_string().contains("was restored"), "{problem}");
        assert_eq!(node.get(&format!("{feed}after=0")).status, 200);
    }
    node.get("/v1/changes?after=now").expect(200);

    for command in [&["changes"][..], &["flows", "tail", "--promotion=A"]] {
        let run = node.cli(&[command, &["--after", cursor]].concat());
        assert!(run.ok().contains("bob"), "{run}");
    }
}
