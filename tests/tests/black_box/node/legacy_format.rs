//! Opening data directories of format 5, which older versions wrote. No acknowledged order may be
//! lost. The fixtures are in `tests/data`:
//!
//! - `four_logs` spreads the shards over four logs, which a node merges at its first start. Its
//!   writer was killed during orders that span shards. Some shards had not yet learned the outcome
//!   of some orders, and `c-1-2` was never granted.
//! - `four_logs.backup` is a backup of `four_logs`, taken by the released version.
//! - `one_log` was written by a released version with a single log, the default on small machines.
//! - `priced` has a snapshot with 30 paid orders of a promotion that has a price. The released
//!   version (aee7833) stored no prices in orders.
//! - `repriced` is like `priced`. Its orders `o-0` to `o-9` cost 500, and `o-10` to `o-24` cost
//!   300. The snapshot lacks the last few.
//! - `shrunk` is node 1 of a four-node cluster with four logs. The released version (aee7833)
//!   removed the other nodes, took a backup and stopped, following the documented upgrade steps.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use super::backup::restored_as;
use super::data_directory::damage_record;
use qiang_tests::{Cluster, FakeClock, Node, audit, wait_until};
use serde_json::{Value, json};

const FOUR_LOGS: &str = "four_logs";

const SHRUNK: &str = "shrunk";

/// After the last fixture was written, and before a node purges the orders of the first.
const NOW: &str = "2026-12-29T00:00:00Z";

/// Long enough for background work on a busy machine.
const SOON: Duration = Duration::from_secs(30);

pub fn data(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("data").join(name)
}

pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a new folder");
    for entry in fs::read_dir(from).expect("a readable folder") {
        let entry = entry.expect("a readable entry");
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            copy(&from, &to);
        } else {
            fs::copy(&from, &to).expect("a copy");
        }
    }
}

/// An unstarted node on a copy of the named fixture.
fn node_on(name: &str, clock: &FakeClock) -> Node {
    let (node, old) = (clock.apply_to(Node::builder()).prepare(), data(name));
    for part in ["db", "snapshots"] {
        copy(&old.join(part), &node.data_dir().join(part));
    }
    let identity = "identity.json";
    fs::copy(old.join(identity), node.data_dir().join(identity)).expect("a copy");
    node
}

/// Asserts that the node has exactly the acknowledged orders. The unpaid ones have expired.
#[track_caller]
fn has_everything(node: &Node) {
    node.disable_outage_hold();
    let ended = |order: &str| {
        wait_until(SOON, "the order is over", || {
            let shown = node.get(&format!("/v1/orders/{order}")).expect(200);
            if shown["state"] == "held" {
                return Err(shown.to_string());
            }
            Ok((shown["state"].clone(), shown["reason"].clone()))
        })
    };
    for number in 0..20 {
        let wanted = match number % 4 {
            1 => (json!("confirmed"), Value::Null),
            2 => (json!("returned"), json!("user")),
            _ => (json!("returned"), json!("expired")),
        };
        assert_eq!(ended(&format!("o-{number}")), wanted, "o-{number}");
    }
    for order in ["c-0-1", "c-1-1", "c-2-1", "c-4-1", "c-0-2", "c-3-1", "c-2-2"] {
        assert_eq!(ended(order), (json!("returned"), json!("expired")), "{order}");
    }
    node.get("/v1/orders/c-1-2").refused(404, "order_not_found");
    for promotion in ["A", "B", "C", "D", "E", "F", "G", "H"] {
        let shown = node.promotion_by_id(promotion).view();
        let units = |field: &str| shown[field].as_u64().expect("a number");
        assert_eq!(units("held"), 0, "{shown}");
        assert_eq!(units("remaining") + units("confirmed"), 100, "{shown}");
    }
    audit(node);
}

/// Asserts that readers can resume from their old cursors: the old flows are unchanged, and new
/// ones follow.
#[track_caller]
fn has_the_same_flows(node: &Node, name: &str) {
    let flows = fs::read_to_string(data(name).join("flows.ndjson")).expect("a string");
    for shard in [4, 14] {
        let is_of_shard = |line: &&str| line.contains(&format!("\"shard\":{shard},"));
        let known: Vec<&str> = flows.lines().filter(is_of_shard).collect();
        let read = node.get(&format!("/v1/flows?shard={shard}&limit=10000"));
        let read: Vec<&str> = read.text.lines().collect();
        assert_eq!(read[..known.len()], known);
        let last: Value = serde_json::from_str(known[known.len() - 1]).expect("a flow");
        let cursor = last["cursor"].as_str().expect("a cursor");
        let after = node.get(&format!("/v1/flows?shard={shard}&limit=10000&after={cursor}"));
        let after: Vec<&str> = after.text.lines().collect();
        // The leader may count the revenue between the two reads, which adds flows.
        let later = &read[known.len()..];
        assert_eq!(after.get(..later.len()), Some(later));
    }
    changes_explain_the_counters(node);
}

/// Asserts that the change feed has one grant for each order, and accounts for every unit.
#[track_caller]
fn changes_explain_the_counters(node: &Node) {
    let changes = node.changes("&type=order.*&limit=7");
    let grants = changes.iter().filter(|change| change["type"] == "order.granted");
    let mut orders: Vec<&str> = grants.filter_map(|grant| grant["order_id"].as_str()).collect();
    orders.sort_unstable();
    assert!(orders.is_sorted_by(|one, next| one < next), "{orders:?}");
    for promotion in ["A", "B", "C", "D", "E", "F", "G", "H"] {
        let units = |kind: &str| -> i64 {
            let of_kind = changes.iter().filter(|change| change["type"] == kind);
            let items = of_kind.flat_map(|change| change["items"].as_array().expect("items"));
            let items = items.filter(|item| item["promotion_id"] == promotion);
            items.filter_map(|item| item["quantity"].as_i64()).sum()
        };
        let shown = node.promotion_by_id(promotion);
        let taken = units("order.granted") - units("order.returned");
        assert_eq!(taken, 100 - shown.remaining(), "{promotion}");
        assert_eq!(units("order.confirmed"), shown.number("confirmed"));
    }
}

#[test]
fn a_directory_with_one_log_opens_without_loss() {
    let Some(clock) = FakeClock::starting_at(NOW) else {
        return;
    };
    let mut node = node_on("one_log", &clock);
    node.restart();
    has_everything(&node);
    has_the_same_flows(&node, "one_log");
    node.kill();
    node.restart();
    has_everything(&node);
}

#[test]
fn several_logs_are_merged_without_loss() {
    let Some(clock) = FakeClock::starting_at(NOW) else {
        return;
    };
    let mut node = node_on(FOUR_LOGS, &clock);
    node.restart();
    has_everything(&node);
    has_the_same_flows(&node, FOUR_LOGS);
    let items = [("A", 1), ("B", 1), ("C", 1), ("D", 1), ("E", 1)];
    let cart =
        items.iter().fold(node.grab("new", "alice"), |cart, (id, units)| cart.of(id, *units));
    cart.granted();
    node.kill();
    node.restart();
    assert_eq!(node.order("new").state(), "held");
    has_the_same_flows(&node, FOUR_LOGS);
    audit(&node);
}

#[test]
fn a_cluster_with_merged_logs_grows_and_new_nodes_get_the_old_flows() {
    let Some(clock) = FakeClock::starting_at(NOW) else {
        return;
    };
    let mut first = node_on(FOUR_LOGS, &clock);
    first.restart();
    has_everything(&first);
    let mut cluster = Cluster::from_node(first);
    cluster.add_with(clock.apply_to(Node::builder().node_id(12, "a")));
    cluster.settle();
    cluster.remove(1);
    cluster.settle();
    has_everything(cluster.node(12));
    has_the_same_flows(cluster.node(12), FOUR_LOGS);
}

/// Checks the `shrunk` fixture. It has three pairs, each of an order for two units of A and a cart
/// with one unit of every promotion. One pair was paid, one was cancelled, and one was still held
/// when the cluster was shrunk.
#[track_caller]
fn has_what_four_nodes_sold(node: &Node) {
    node.disable_outage_hold();
    for (order, state, reason) in [
        ("paid", "confirmed", Value::Null),
        ("cancelled", "returned", json!("user")),
        ("unpaid", "returned", json!("expired")),
    ] {
        for (order, items) in [(order.to_owned(), 1), (format!("{order}-cart"), 8)] {
            let shown = wait_until(SOON, "the order is over", || {
                let shown = node.order(&order).view();
                if shown["state"] == state { Ok(shown) } else { Err(shown.to_string()) }
            });
            assert_eq!(shown["reason"], reason, "{shown}");
            let found = shown["items"].as_array().map(Vec::len);
            assert_eq!(found, Some(items), "{shown}");
        }
    }
    for promotion in ["A", "B", "C", "D", "E", "F", "G", "H"] {
        let sold = if promotion == "A" { 3 } else { 1 };
        let shown = node.promotion_by_id(promotion);
        let units = ["remaining", "held", "confirmed"].map(|field| shown.number(field));
        assert_eq!(units, [100 - sold, 0, sold], "{promotion}");
    }
    has_the_same_flows(node, SHRUNK);
    audit(node);
}

#[test]
fn a_cluster_shrunk_by_the_released_version_opens_intact_and_grows_again() {
    let Some(clock) = FakeClock::starting_at(NOW) else {
        return;
    };
    let mut first = node_on(SHRUNK, &clock);
    first.restart();
    has_what_four_nodes_sold(&first);
    let mut cluster = Cluster::from_node(first);
    cluster.add_with(clock.apply_to(Node::builder().node_id(5, "a")));
    cluster.settle();
    let shown = cluster.node(1).get("/v1/cluster").expect(200);
    assert_eq!(shown["shards"][0]["voters"], json!([1, 5]), "{shown}");
    has_what_four_nodes_sold(cluster.node(5));
    let cart = cluster.node(5).grab("new", "alice").of("A", 1).of("H", 1);
    cart.granted_within(SOON);
}

#[test]
fn a_backup_of_several_logs_is_restored_completely() {
    let Some(clock) = FakeClock::starting_at(NOW) else {
        return;
    };
    let home = tempfile::tempdir().expect("a temporary directory");
    let builder = clock.apply_to(Node::builder());
    let node = restored_as(builder, &data("four_logs.backup"), &home.path().join("data"));
    has_everything(&node);
}

#[test]
fn where_an_old_log_is_damaged_counters_are_rebuilt_from_the_snapshot() {
    let Some(clock) = FakeClock::starting_at(NOW) else {
        return;
    };
    let mut node = node_on(FOUR_LOGS, &clock);
    node.restart();
    has_everything(&node);
    node.stop_gracefully();
    damage_record(node.data_dir(), b"o-17");
    let data_dir = node.data_dir().to_str().expect("a UTF-8 path");
    let rebuilt = node.cli(&["flows", "rebuild", "--data-dir", data_dir, "-o", "json"]);
    rebuilt.fails_naming(5, &["log entries are missing", "from the snapshot of entry"]);
    let reported: Value = serde_json::from_str(&rebuilt.stdout).expect("JSON");
    let promotions = reported["promotions"].as_array().expect("a list");
    assert!(promotions.len() >= 8, "{rebuilt}");
}

#[test]
fn a_log_merge_resumes_after_a_kill() {
    let Some(clock) = FakeClock::starting_at(NOW) else {
        return;
    };
    let mut node = node_on(FOUR_LOGS, &clock);
    for pause_ms in (0..200).step_by(15) {
        node.launch(false);
        sleep(Duration::from_millis(pause_ms));
        node.kill();
    }
    node.restart();
    has_everything(&node);
    has_the_same_flows(&node, FOUR_LOGS);
}

#[test]
fn merged_logs_soon_have_two_snapshots_and_survive_damage_to_either() {
    let Some(clock) = FakeClock::starting_at(NOW) else {
        return;
    };
    let snapshots = |node: &Node| {
        let files = fs::read_dir(node.data_dir().join("snapshots/0")).expect("a folder");
        let paths = files.map(|file| file.expect("a readable entry").path());
        let is_finished = |path: &PathBuf| path.extension().is_some_and(|end| end == "snapshot");
        let mut found: Vec<PathBuf> = paths.filter(is_finished).collect();
        found.sort();
        found
    };
    for bad in 0..2 {
        let mut node = node_on(FOUR_LOGS, &clock);
        node.restart();
        let found = wait_until(SOON, "there is a second snapshot", || {
            let found = snapshots(&node);
            if found.len() == 2 { Ok(found) } else { Err(format!("{found:?}")) }
        });
        node.kill();
        let mut bytes = fs::read(&found[bad]).expect("a snapshot");
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(&found[bad], bytes).expect("a damaged snapshot");
        node.restart();
        has_everything(&node);
    }
}

#[test]
fn a_multi_node_directory_with_several_logs_is_refused_and_left_unchanged() {
    let node = Node::builder().prepare();
    copy(&data("two_nodes"), node.data_dir());
    let identity = || fs::read_to_string(node.data_dir().join("identity.json")).expect("a string");
    let before = identity();
    let refused = node.serve_and_fail(false);
    refused.fails_naming(5, &["remove all nodes but one"]);
    assert_eq!(identity(), before, "the data format must not be upgraded");
}

#[test]
fn a_snapshot_whose_orders_have_no_prices_matches_its_flows() {
    let Some(clock) = FakeClock::starting_at(NOW) else {
        return;
    };
    let mut node = node_on("priced", &clock);
    let rebuild = |node: &Node| {
        let data_dir = node.data_dir().to_str().expect("a UTF-8 path");
        node.cli(&["flows", "rebuild", "--data-dir", data_dir])
            .fails_naming(0, &["16 compared with a snapshot"]);
    };
    rebuild(&node);
    node.restart();
    node.grab("new", "alice").of("A", 1).granted();
    node.stop_gracefully();
    rebuild(&node);
}

#[test]
fn old_orders_get_their_prices_from_the_log_and_count_as_revenue() {
    let Some(clock) = FakeClock::starting_at(NOW) else {
        return;
    };
    let mut node = node_on("repriced", &clock);
    node.restart();
    for number in 0..25 {
        let order = node.order(&format!("o-{number}")).view();
        let cents = if number < 10 { 500 } else { 300 };
        assert_eq!(order["items"][0]["price_cents"], cents, "{order}");
    }
    let promotion = wait_until(SOON, "the revenue is counted", || {
        let promotion = node.promotion_by_id("A").view();
        let is_counted = promotion["revenue_incomplete"] == false;
        is_counted.then(|| promotion.clone()).ok_or(promotion.to_string())
    });
    let revenue = json!([{"currency": "CNY", "paid_cents": 9_500, "refunded_cents": 0}]);
    assert_eq!(promotion["revenue"], revenue);
    node.cli(&["flows", "verify"]).ok();
}
