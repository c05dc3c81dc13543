//! `qiang restore`: the state and the configuration at a time or a cursor.

use super::{Archive, WITHIN, has_order, number, sell, text};
use crate::sale::erasure::{LEAVER, assert_shows_no_leaver, erase, sell_to_leaver};
use qiang_tests::{Node, SmallDisk, id_on_shard, parse_rfc3339_ms, rfc3339, run, skip, wait_until};
use serde_json::{Value, json};

fn concurrency(node: &Node) -> Value {
    node.get("/v1/config").expect(200)["grab_concurrency"].clone()
}

/// Waits until the clock has passed `time`, so that the next change has a later time.
fn wait_past(time: &str) {
    wait_until(WITHIN, "the time has passed", || {
        let now = rfc3339(-1);
        let has_passed = parse_rfc3339_ms(&now) > parse_rfc3339_ms(time);
        has_passed.then_some(()).ok_or(now)
    });
}

#[test]
fn a_mistaken_call_off_is_undone_by_time_or_by_cursor() {
    let mut node = Node::start();
    let archive = Archive::of(&node, &[]);
    let promotion = node.promotion("A").quantity(10).per_pin(1);
    let promotion = promotion.price(900, 100).create();
    node.cli(&["config", "set", "grab_concurrency=777"]).ok();
    sell(&node, "held");
    sell(&node, "paid");
    node.order("paid").confirm().expect(200);
    let orders = |node: &Node| ["held", "paid"].map(|order| node.order(order).view());
    let before = orders(&node);
    let last = node.changes("").pop().expect("the confirmation");
    wait_past(&text(&last["at"]));
    node.cli(&["config", "set", "grab_concurrency=888"]).ok();
    promotion.call_off(true).expect(200);
    let closed = node.changes("").into_iter();
    let mut closed = closed.filter(|change| change["type"] == "promotion.closed");
    let closed = number(&text(&closed.next().expect("the call-off")["cursor"]));
    archive.wait_for(&node);
    node.kill();

    let just_before = format!("{:020}", closed - 1);
    for (name, until) in [("time", text(&last["at"])), ("cursor", just_before)] {
        let restored = archive.restored(name, &["--until", &until]);
        assert_eq!(orders(&restored), before, "{name}");
        assert_eq!(concurrency(&restored), 777, "{name}");
        restored.recovering().grab("again", "paid").of("A", 1).refused(409, "pin_limit");
        sell(&restored, "new");
        assert_eq!(restored.promotion_by_id("A").remaining(), 7, "{name}");
    }
    let latest = archive.restored("latest", &[]);
    assert_eq!(latest.order("paid").state(), "returned");
    assert_eq!(concurrency(&latest), 888);
}

#[test]
fn one_command_undoes_the_call_off_of_a_promotion_that_had_ended() {
    let node = Node::start();
    let archive = Archive::of(&node, &[]);
    let promotion = node.promotion("A").quantity(10).create();
    node.promotion("B").quantity(10).create();
    for order in ["cart-1", "cart-2"] {
        node.grab(order, order).of("A", 1).of("B", 1).granted();
        node.order(order).confirm().expect(200);
    }
    archive.wait_for(&node);
    let server = node.http_address();
    let undo = ["--before-call-off", "A", "--server", &server];
    archive.restore("new", &undo).fails_naming(2, &["no call-off"]);
    promotion.delete().expect(200);
    promotion.call_off(true).expect(200);
    let marker = &node.changes("&type=promotion.called_off")[0];
    assert_eq!(marker["call_off"], json!({"refund": true}));
    archive.wait_for(&node);
    let restored = archive.restored("new", &undo);
    assert_eq!(restored.promotion_by_id("A").number("confirmed"), 2);

    node.grab("later", "carol").of("B", 1).granted();
    archive.wait_for(&node);
    let unconfirmed = archive.restore("other", &undo);
    unconfirmed.fails_naming(2, &["grants: 1, payments: 0, others: 0", "--yes"]);
    let confirmed = archive.restore("other", &[&undo[..], &["--yes"]].concat());
    assert_eq!(confirmed.json()["held_orders"], 0);
    let [from, to] = [archive.dir(), node.scratch("asked")].map(|dir| dir.display().to_string());
    node.cli_with_slow_yes(&["restore", &from, "--data-dir", &to, "--replace", undo[0], undo[1]])
        .ok();

    for refund in [false, true] {
        node.promotion_by_id("B").call_off(refund).expect(200);
    }
    archive.wait_for(&node);
    let closed = node.changes("&type=promotion.closed&promotion_id=B");
    let twice = archive.restore("third", &["--before-call-off", "B", "--server", &server]);
    twice.fails_naming(2, &["more than once", &text(&closed[0]["cursor"])]);
}

#[test]
fn an_undo_from_an_outdated_archive_needs_confirmation() {
    let mut node = Node::start();
    let mut archive = Archive::of(&node, &[]);
    node.promotion("A").create();
    node.promotion("B").create().call_off(true).expect(200);
    archive.wait_for(&node);
    archive.kill();
    sell(&node, "paid");
    node.order("paid").confirm().expect(200);
    let server = node.http_address();
    let undo = ["--before-call-off", "B", "--server", &server];
    let counted = archive.restore("new", &undo);
    counted.fails_naming(2, &["grants: 1, payments: 1, others: 0", "--yes"]);

    node.kill();
    let in_doubt = archive.restore("new", &undo);
    in_doubt.fails_naming(2, &["cannot compare", "--yes"]);
    archive.restore("new", &[&undo[..], &["--yes"]].concat()).ok();
}

#[test]
fn the_printed_start_command_keeps_the_settings_of_the_node() {
    let node = Node::start();
    let archive = Archive::of(&node, &[]);
    let data_dir = node.scratch("new");
    let mut restore = archive.command(&["restore", "--replace"]);
    let restored = run(restore.arg("--data-dir").arg(&data_dir));
    let start = format!(
        "qiang serve --config /etc/qiang/node.toml --data-dir {} --node-id 1",
        data_dir.display()
    );
    assert!(restored.ok().trim_end().ends_with(&start), "{}", restored.ok());
}

#[test]
fn a_refund_without_restocking_is_restored_completely_or_not_at_all() {
    let node = Node::start();
    let archive = Archive::of(&node, &[]);
    node.promotion("A").quantity(5).create();
    node.grab("o", "alice").of("A", 5).granted();
    let kept = json!([{"promotion_id": "A", "quantity": 2}]);
    let change = json!({"items": kept, "restock": false});
    node.order("o").change(&change).expect(200);
    archive.wait_for(&node);
    for (flag, kind, held) in
        [("--until", "order.changed", 2), ("--before", "promotion.changed", 5)]
    {
        let cursor = text(&node.changes(&format!("&type={kind}"))[0]["cursor"]);
        let restored = archive.restored(kind, &[flag, &cursor]);
        let promotion = restored.promotion_by_id("A");
        assert_eq!((promotion.number("held"), promotion.remaining()), (held, 0));
    }
}

#[test]
fn a_cursor_inside_a_log_entry_restores_whole_carts_up_to_it() {
    let node = Node::start();
    let archive = Archive::of(&node, &[]);
    let promotions = [id_on_shard("P", 11), id_on_shard("Q", 3)];
    for id in &promotions {
        node.promotion(id).quantity(100).price(900, 500).create();
    }
    let cart = |number: u64| {
        let grab = node.grab(&format!("o-{number}"), "alice");
        grab.of(&promotions[0], 1).of(&promotions[1], 2).body()
    };
    let grabs: Vec<Value> = (0..40).map(cart).collect();
    node.grab_batch(&grabs).expect(200);
    archive.wait_for(&node);
    let mut granted = node.changes("");
    granted.retain(|change| change["type"] == "order.granted");
    let is_inside = |change: &Value| number(&text(&change["cursor"])) & 0xffff == 2;
    let last = granted.iter().position(is_inside);
    let last = last.expect("one entry holds several carts");

    let cursor = text(&granted[last]["cursor"]);
    let report = archive.restore("new", &["--until", &cursor]).json();
    assert_eq!(report["cursor"], cursor);
    assert_eq!(report["held_orders"], last + 1);
    let restored = archive.node_on("new");
    for (position, change) in granted.iter().enumerate() {
        let order = text(&change["order_id"]);
        assert_eq!(has_order(&restored, &order), position <= last, "{order}");
    }
    let held = promotions.map(|id| restored.promotion_by_id(&id).view()["held"].clone());
    assert_eq!(held, [last + 1, 2 * (last + 1)]);
    // `qiang sink --reconcile` finds the lost flows only in entries that have none in common.
    let entry = |change: &Value| number(&text(&change["cursor"])) >> 16;
    let kept = restored.changes("&type=order.granted");
    assert_eq!(kept.len(), last + 1);
    assert!(kept.iter().all(|change| entry(change) != entry(&granted[last])));
    for (kept, original) in kept.iter().zip(&granted) {
        assert_eq!(kept["items"], original["items"]);
    }
}

#[test]
fn overdue_orders_are_counted_and_expire_when_the_hold_after_the_restore_ends() {
    let node = Node::start();
    let archive = Archive::of(&node, &[]);
    node.promotion("A").quantity(10).create();
    sell(&node, "early");
    sell(&node, "late");
    // The node rejects a deadline that has passed by the time that the request arrives.
    let pay_by = wait_until(WITHIN, "the deadline is accepted", || {
        let pay_by = rfc3339(2000);
        let response = node.order("early").change(&json!({"pay_by": pay_by}));
        if response.status == 200 {
            return Ok(pay_by);
        }
        Err(response.invalid_field("pay_by").to_string())
    });
    let mut changed = node.changes("");
    changed.retain(|change| change["type"] == "order.changed");
    archive.wait_for(&node);
    wait_past(&pay_by);

    let until = text(&changed[0]["cursor"]);
    let report = archive.restore("new", &["--until", &until]).json();
    assert_eq!([&report["held_orders"], &report["overdue_orders"]], [2, 1]);
    let restored = archive.node_on("new");
    restored.cli(&["raft", "take-over", "--yes"]).ok();
    assert_eq!(restored.wait_for_expiry_hold()["reason"], "outage");
    assert_eq!(restored.order("early").state(), "held");
    restored.disable_outage_hold();
    wait_until(WITHIN, "the overdue order expires", || {
        let state = restored.order("early").state();
        (state == "returned").then_some(()).ok_or(state)
    });
    assert_eq!(restored.order("late").state(), "held");
}

#[test]
fn a_target_outside_the_archive_is_refused() {
    let node = Node::start();
    let archive = Archive::of(&node, &[]);
    for (until, reason) in [
        ("2020-01-01T00:00:00Z", "does not cover"),
        ("00000000000000000001", "does not cover"),
        ("00000009999999999999", "does not cover"),
        ("2999-01-01T00:00:00Z", "ends at"),
        ("1800000000", "20 digits"),
    ] {
        let refused = archive.restore("new", &["--until", until]);
        refused.fails_naming(2, &[reason]);
        assert!(!archive.home.path().join("new").exists());
    }
    let unknown = archive.restore("new", &["--series", "2"]);
    unknown.fails_naming(2, &["no series 2"]);
    let occupied = archive.restore("archive", &[]);
    occupied.fails_naming(2, &["is not empty"]);
}

#[test]
fn a_restore_includes_an_erasure_unless_it_ends_before_it() {
    let node = Node::start();
    let archive = Archive::of(&node, &[]);
    sell_to_leaver(&node);
    let before = archive.wait_for(&node);
    erase(&node, LEAVER).expect(200);
    archive.wait_for(&node);
    let latest = archive.restored("latest", &[]);
    assert_shows_no_leaver(&latest);
    latest.recovering().grab("again", LEAVER).of("A", 1).granted();
    let again = latest.changes("&order_id=again");
    assert_eq!(again[0]["pin"], LEAVER);

    let earlier = archive.restored("earlier", &["--until", &before]);
    assert_eq!(earlier.order("paid").view()["pin"], LEAVER);
    assert_eq!(erase(&earlier, LEAVER).expect(200)["erased_orders"], 5);
    assert_shows_no_leaver(&earlier);
}

#[test]
fn the_archive_of_a_restored_cluster_beats_the_original_only_with_sales_after_its_wait() {
    let original = Node::start();
    original.promotion("A").quantity(10).create();
    let first_archive = Archive::of(&original, &[]);
    let waiting = first_archive.restored("waiting", &[]);
    sell(&waiting, "before-the-base");
    let archive = Archive::of(&waiting, &[]);

    let meet_original = |name: &str| {
        archive.wait_for(&waiting);
        archive.restore(name, &["--series", "1"]).ok();
        let mut node = Node::builder().data_dir(&archive.home.path().join(name)).prepare();
        node.set_flags(&["--peers", &original.peer_address()]);
        node.launch(false);
        node
    };
    let loses = |node: &Node| {
        wait_until(WITHIN, "the node has lost", || {
            let reason = node.try_get("/readyz").map_err(|error| error.to_string())?.text;
            reason.contains("has lost").then_some(()).ok_or(reason)
        });
    };

    sell(&waiting, "recovered");
    loses(&meet_original("early"));

    waiting.cli(&["raft", "take-over", "--yes"]).ok();
    sell(&waiting, "sold");
    let _late = meet_original("late");
    loses(&original);
}

#[test]
fn a_waiting_restore_does_not_stop_an_idle_production_that_was_once_restored() {
    let original = Node::start();
    original.promotion("A").quantity(10).create();
    let first_archive = Archive::of(&original, &[]);
    drop(original);

    let production = first_archive.restored("production", &[]);
    let mut archive = Archive::of(&production, &[]);
    production.cli(&["raft", "take-over", "--yes"]).ok();
    wait_past(&rfc3339(0));
    sell(&production, "sold");
    archive.wait_for(&production);
    archive.wait_for_bases(|bases| bases.len() == 2);
    archive.kill();

    // Without the base backup of the take-over, the restore must infer that time.
    archive.restore("exact", &[]).ok();
    let newest = archive.files_ending_in("backup").pop().expect("a base backup");
    std::fs::remove_file(newest).expect("the file is deleted");
    archive.restore("inferred", &[]).ok();

    for name in ["exact", "inferred"] {
        let mut drill = Node::builder().data_dir(&archive.home.path().join(name)).prepare();
        drill.set_flags(&["--peers", &production.peer_address()]);
        drill.launch(false);
        wait_until(WITHIN, "the restored cluster has lost", || {
            let reason = drill.try_get("/readyz").map_err(|error| error.to_string())?.text;
            reason.contains("has lost").then_some(()).ok_or(reason)
        });
    }
    production.grab("later", "bob").of("A", 1).granted_within(WITHIN);
}

#[test]
fn a_restore_without_room_for_the_old_changes_keeps_the_orders_and_says_so() {
    let disk = match SmallDisk::mount(100) {
        Ok(disk) => disk,
        Err(why) => return skip(&format!("a restore to a small volume: {why}")),
    };
    let mut node = Node::start();
    let mut archive = Archive::of(&node, &[]);
    node.promotion("A").quantity(10).create();
    sell(&node, "old");
    archive.wait_for(&node);
    archive.kill();
    node.kill();

    let data_dir = disk.path().join("data");
    let data_dir = data_dir.to_str().expect("UTF-8");
    let restore = archive.restore(data_dir, &[]);
    restore.ok();
    let warning = format!("lacks the changes up to the cursor {}", text(&restore.json()["cursor"]));
    assert!(restore.stderr.contains(&warning), "{restore}");

    let restored = archive.node_on(data_dir);
    assert!(has_order(&restored, "old") && restored.changes("").is_empty());
    restored.cli(&["raft", "take-over", "--yes"]).ok();
    restored.grab("new", "bob").of("A", 1).granted();
}

#[test]
fn a_copy_does_not_ask_to_stop_the_original() {
    let node = Node::start();
    let archive = Archive::of(&node, &[]);
    for (flag, asks) in [("--copy", false), ("--replace", true)] {
        let mut command = archive.command(&["restore", flag]);
        let restored = run(command.arg("--data-dir").arg(node.scratch(flag)));
        let text = restored.ok();
        assert_eq!(text.contains("Stop the old cluster"), asks, "{restored}");
    }
}
