//! A webhook sink whose cluster is replaced by a restore.

use super::{Hook, Received, Service, WITHIN, hook, json_of, wait_for_text};
use crate::archive::Archive;
use crate::sale::erasure::{LEAVER, erase, has_leaver};
use qiang_tests::{Cluster, Node, binary, run, wait_until};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

/// A sink for grants, and its receiver.
struct Shop {
    service: Service,
    state: PathBuf,
    log: PathBuf,
}

impl Shop {
    fn of(node: &Node) -> Self {
        node.promotion("A").quantity(1000).create();
        let (state, log) = (node.scratch("webhook.json"), node.scratch("stderr"));
        Shop { service: Service::start(0), state, log }
    }

    fn command(&self, node: &Node) -> Command {
        let mut command = hook(node, &self.service, &self.state);
        command.args(["--feed=changes", "--types=order.granted"]);
        command
    }

    fn start(&self, node: &Node, flags: &[&str]) -> Hook {
        let mut command = self.command(node);
        command.args(flags).stderr(File::create(&self.log).expect("a file"));
        Hook(command.spawn().expect("a webhook"))
    }

    /// Runs the sink until its checkpoint has passed the node's last grant.
    fn deliver_all(&self, node: &Node) {
        let _running = self.start(node, &[]);
        let last = cursor_of(node.changes("&type=order.granted").last().expect("a grant"));
        wait_until(WITHIN, "the checkpoint has passed the last grant", || {
            let text = fs::read_to_string(&self.state).unwrap_or_default();
            let state: Value = serde_json::from_str(&text).unwrap_or_default();
            let lanes = state["cursors"].as_object().ok_or(text.clone())?;
            lanes.values().all(|cursor| cursor.as_u64() >= Some(last)).then_some(()).ok_or(text)
        });
    }

    /// The order ids of the first `count` requests.
    fn orders(&self, count: usize) -> Vec<Value> {
        let changes = json_of(&self.service.wait_for(count));
        changes.iter().map(|change| change["order_id"].clone()).collect()
    }
}

fn cursor_of(change: &Value) -> u64 {
    change["cursor"].as_str().and_then(|text| text.parse().ok()).expect("a cursor")
}

fn history(node: &Node) -> String {
    let page = node.get("/v1/changes?after=now").expect(200);
    page["history"].as_str().expect("an id").to_owned()
}

fn history_in_id(request: &Received) -> &str {
    request.headers["webhook-id"].split('-').next().expect("an id")
}

fn sell(node: &Node, order: &str) {
    node.grab(order, order).of("A", 1).granted();
}

fn take_over(node: &Node) {
    node.cli(&["raft", "take-over", "--yes"]).ok();
}

/// Restores a backup file, and takes over.
fn replacement(file: &Path) -> Node {
    let data_dir = file.with_extension("data");
    let mut restore = Command::new(binary());
    run(restore.arg("restore").arg(file).args(["--replace", "--data-dir"]).arg(&data_dir)).ok();

    let mut node = Node::builder().data_dir(&data_dir).prepare();
    node.restart_and_take_over();
    node
}

#[test]
fn a_sink_that_was_behind_delivers_the_rest_with_the_old_ids_after_the_take_over() {
    let mut old = Node::start();
    let mut archive = Archive::of(&old, &[]);
    let shop = Shop::of(&old);
    sell(&old, "delivered");
    shop.deliver_all(&old);

    // The erased buyer's order is before the base backup at which the restore begins.
    old.grab("erased", LEAVER).of("A", 1).granted();
    old.order("erased").confirm().expect(200);
    erase(&old, LEAVER).expect(200);
    archive.wait_for(&old);
    archive.kill();
    archive.start(&old.http_address(), &["--base-now"]);
    archive.wait_for_bases(|bases| bases.len() == 2);
    sell(&old, "awaited");
    archive.wait_for(&old);
    archive.kill();
    let (old_history, old_changes) = (history(&old), old.changes(""));
    old.kill();

    let copy = archive.restored("copy", &["--copy"]);
    run(&mut shop.command(&copy)).fails_naming(1, &["other_history"]);

    let new = archive.restored("new", &[]);
    assert_eq!(new.changes(""), old_changes);
    let _running = shop.start(&new, &[]);
    wait_for_text(&shop.log, "waits for `qiang raft take-over`", 1);
    assert_eq!(shop.service.bodies().len(), 1);

    take_over(&new);
    sell(&new, "new");
    assert_eq!(shop.orders(4), ["delivered", "erased", "awaited", "new"]);
    assert!(!has_leaver(shop.service.bodies().concat()));

    let requests = shop.service.wait_for(4);
    let histories: Vec<&str> = requests.iter().map(history_in_id).collect();
    assert_eq!(histories, [&old_history, &old_history, &old_history, &history(&new)]);
}

#[test]
fn a_sink_without_its_state_file_waits_for_the_take_over_and_keeps_the_old_ids() {
    let mut node = Node::start();
    let mut archive = Archive::of(&node, &[]);
    let shop = Shop::of(&node);
    sell(&node, "first");
    let too_early = archive.wait_for(&node);
    sell(&node, "second");
    shop.deliver_all(&node);
    archive.wait_for(&node);
    archive.kill();
    fs::remove_file(&shop.state).expect("the state file");

    let newcomer = Shop {
        service: Service::start(0),
        state: node.scratch("newcomer.json"),
        log: node.scratch("newcomer.log"),
    };

    // Both sinks start during an attempt that is then discarded.
    archive.restore_in_place(&mut node, &["--until", &too_early]);
    let _running = [shop.start(&node, &[]), newcomer.start(&node, &["--from=now"])];
    for sink in [&shop, &newcomer] {
        wait_for_text(&sink.log, "waits for `qiang raft take-over`", 1);
    }
    archive.restore_in_place(&mut node, &[]);
    assert!(!shop.state.exists() && !newcomer.state.exists());
    assert_eq!(shop.service.bodies().len(), 2);

    take_over(&node);
    sell(&node, "new");
    assert_eq!(shop.orders(5), ["first", "second", "first", "second", "new"]);

    let requests = shop.service.wait_for(5);
    let ids: Vec<&String> = requests.iter().map(|request| &request.headers["webhook-id"]).collect();
    assert_eq!(ids[..2], ids[2..4]);
    assert_eq!(history_in_id(&requests[4]), history(&node));

    wait_for_text(&newcomer.state, &history(&node), 1);
    sell(&node, "last");
    wait_until(WITHIN, "the newcomer delivers the last grant", || {
        let bodies = newcomer.service.bodies().concat();
        assert!(!bodies.contains("\"second\""), "{bodies}");
        bodies.contains("\"last\"").then_some(()).ok_or(bodies)
    });
}

#[test]
fn a_sink_that_starts_from_now_during_the_wait_misses_no_sale() {
    let mut node = Node::start();
    let mut archive = Archive::of(&node, &[]);
    let shop = Shop::of(&node);
    sell(&node, "old");
    archive.wait_for(&node);
    archive.kill();

    archive.restore_in_place(&mut node, &[]);
    let _running = shop.start(&node, &["--from=now"]);
    wait_for_text(&shop.log, "waits for `qiang raft take-over`", 1);
    node.recovering().grab("recovered", "ann").of("A", 1).granted();

    take_over(&node);
    sell(&node, "new");
    assert_eq!(shop.orders(2), ["recovered", "new"]);
}

#[test]
fn a_sink_that_starts_from_a_lost_cursor_during_the_wait_misses_no_sale() {
    let mut node = Node::start();
    let mut archive = Archive::of(&node, &[]);
    let shop = Shop::of(&node);
    sell(&node, "old");
    archive.wait_for(&node);
    archive.kill();
    for number in 0..30 {
        sell(&node, &format!("lost-{number}"));
    }
    let lost_cursor = cursor_of(node.changes("&type=order.granted").last().expect("a grant"));

    archive.restore_in_place(&mut node, &[]);
    let _running = shop.start(&node, &[&format!("--from={lost_cursor}")]);
    wait_for_text(&shop.log, "waits for `qiang raft take-over`", 1);

    take_over(&node);
    sell(&node, "new");
    assert!(cursor_of(node.changes("&type=order.granted").last().expect("a grant")) < lost_cursor);
    assert_eq!(shop.orders(1), ["new"]);
}

#[test]
fn after_a_forced_recovery_an_earlier_restore_does_not_move_the_first_cursor() {
    let mut node = Node::start();
    let mut archive = Archive::of(&node, &[]);
    let shop = Shop::of(&node);
    archive.wait_for(&node);
    archive.kill();
    archive.restore_in_place(&mut node, &[]);
    take_over(&node);
    sell(&node, "processed");
    sell(&node, "awaited");
    let awaited = cursor_of(node.changes("&type=order.granted").last().expect("a grant"));

    let mut cluster = Cluster::from_node(node);
    cluster.add(2, "a");
    cluster.add(3, "b");
    cluster.settle();
    for id in [1, 2] {
        cluster.node_mut(id).kill();
    }
    let survivor = cluster.node(3);
    survivor.cli(&["raft", "recover", "--dc", "b", "--force", "--yes"]).ok();

    let _running = shop.start(survivor, &[&format!("--from={awaited}")]);
    wait_for_text(&shop.log, "waits for `qiang raft take-over`", 1);
    take_over(survivor);
    assert_eq!(shop.orders(1), ["awaited"]);
}

#[test]
fn a_running_sink_delivers_no_copy_that_it_has_read_before_an_erasure() {
    let mut old = Node::start();
    let mut archive = Archive::of(&old, &[]);
    let shop = Shop::of(&old);
    let data_dir = old.scratch("restored");
    let mut new = Node::builder().data_dir(&data_dir).prepare();
    old.grab("erased", LEAVER).of("A", 1).granted();
    old.order("erased").confirm().expect(200);

    let refusals = || shop.service.refusals.lock().expect("the lock is not poisoned");
    *refusals() = usize::MAX;
    let servers = format!("--server={},{}", old.http_address(), new.http_address());
    let _running = shop.start(&old, &[&servers]);
    wait_until(WITHIN, "the sink has read the grant", || {
        (*refusals() < usize::MAX).then_some(()).ok_or_else(String::new)
    });

    erase(&old, LEAVER).expect(200);
    archive.wait_for(&old);
    archive.kill();
    old.kill();
    archive.restore(data_dir.to_str().expect("UTF-8"), &[]).ok();
    *refusals() = 0;
    new.restart();
    wait_for_text(&shop.log, "waits for `qiang raft take-over`", 1);

    take_over(&new);
    assert_eq!(shop.orders(1), ["erased"]);
    assert!(!has_leaver(shop.service.bodies().concat()));
}

#[test]
fn a_sink_without_its_state_file_waits_for_a_cluster() {
    let mut node = Node::start();
    let shop = Shop::of(&node);
    sell(&node, "first");
    node.kill();

    let mut empty = Node::builder().prepare();
    empty.set_flags(&["--peers", &empty.peer_address(), "--expect", "2"]);
    empty.launch(false);
    wait_until(WITHIN, "the empty node responds", || {
        empty.try_get("/livez").map(drop).map_err(|error| error.to_string())
    });

    let servers = format!("--server={},{}", empty.http_address(), node.http_address());
    let _running = shop.start(&node, &[&servers]);
    wait_for_text(&shop.log, "retrying until the node responds", 1);
    node.restart();
    assert_eq!(shop.orders(1), ["first"]);
}

#[test]
fn a_retry_during_the_health_check_of_a_frozen_node_does_not_hang_the_sink() {
    let node = Node::start();
    let stopped_node = Node::builder().prepare();
    let shop = Shop::of(&node);
    sell(&node, "retried");

    let refusals = || shop.service.refusals.lock().expect("the lock is not poisoned");
    *refusals() = usize::MAX;
    let servers = format!("--server={},{}", node.http_address(), stopped_node.http_address());
    let _running = shop.start(&node, &[&servers]);
    wait_until(WITHIN, "the second attempt has failed", || {
        (*refusals() < usize::MAX - 1).then_some(()).ok_or_else(String::new)
    });

    // The next retry is due in two seconds, and a health check takes three.
    node.pause();
    wait_for_text(&shop.log, "retrying until the node responds", 1);
    *refusals() = 0;
    node.resume();
    assert_eq!(shop.orders(1), ["retried"]);
}

#[test]
fn a_part_of_a_log_entry_reaches_only_a_sink_that_was_behind() {
    let mut old = Node::start();
    let mut archive = Archive::of(&old, &[]);
    let ahead = Shop::of(&old);
    let behind = Shop {
        service: Service::start(0),
        state: old.scratch("behind.json"),
        log: old.scratch("behind.log"),
    };
    sell(&old, "first");
    behind.deliver_all(&old);

    let grab = |number: usize| {
        let items = json!([{"promotion_id": "A", "quantity": 1}]);
        let id = format!("o-{number}");
        json!({"order_id": id, "pin": id, "ip": "192.0.2.1", "channel": "app", "items": items})
    };
    old.grab_batch(&(0..40).map(grab).collect::<Vec<_>>()).expect(200);
    ahead.deliver_all(&old);
    archive.wait_for(&old);
    archive.kill();
    let granted = old.changes("&type=order.granted");
    old.kill();

    let last = granted.iter().position(|change| cursor_of(change) & 0xffff == 2);
    let last = last.expect("one entry holds several grabs");
    let new =
        archive.restored("new", &["--until", granted[last]["cursor"].as_str().expect("text")]);
    take_over(&new);
    sell(&new, "new");

    for (shop, delivered) in [(&behind, &granted[..=last]), (&ahead, &granted[..])] {
        let _running = shop.start(&new, &[]);
        let orders = delivered.iter().map(|change| change["order_id"].clone());
        let expected: Vec<Value> = orders.chain([json!("new")]).collect();
        assert_eq!(shop.orders(expected.len()), expected);
    }
    wait_for_text(&ahead.log, "the restore has lost what followed", 1);
}

#[test]
fn after_a_restore_from_a_backup_a_sink_skips_the_gap_only_when_told_to() {
    let mut old = Node::start();
    let shop = Shop::of(&old);
    sell(&old, "delivered");
    shop.deliver_all(&old);
    sell(&old, "missed");
    let file = old.scratch("backup.qiang");
    old.cli(&["backup", file.to_str().expect("UTF-8")]).ok();
    old.kill();

    let new = replacement(&file);
    sell(&new, "new");
    let refused = run(&mut shop.command(&new));
    refused.fails_naming(1, &["cannot be delivered", "--skip-gap"]);
    run(shop.command(&new).arg("--skip-gap=1")).fails_naming(1, &["--skip-gap"]);

    let end = refused.stderr.split_whitespace().next_back().expect("a cursor");
    let _running = shop.start(&new, &["--skip-gap", end]);
    assert_eq!(shop.orders(2), ["delivered", "new"]);
}

#[test]
fn a_damaged_segment_before_the_base_backup_only_shortens_the_feed() {
    let mut old = Node::start();
    let mut archive = Archive::of(&old, &[]);
    old.promotion("A").quantity(10).create();
    sell(&old, "damaged");
    archive.wait_for(&old);
    let damaged = archive.files_ending_in("segment").pop().expect("a segment");
    sell(&old, "kept");
    archive.wait_for(&old);
    archive.kill();
    archive.start(&old.http_address(), &["--base-now"]);
    archive.wait_for_bases(|bases| bases.len() == 2);
    archive.kill();
    old.kill();

    fs::write(damaged, "damaged").expect("the segment");
    let restore = archive.restore("new", &[]);
    restore.ok();
    assert!(restore.stderr.contains("the change feed lacks"), "{}", restore.stderr);

    let new = archive.node_on("new");
    new.order("damaged").response().expect(200);
    let changes = new.changes("");
    assert_eq!((changes.len(), &changes[0]["order_id"]), (1, &json!("kept")));
}
