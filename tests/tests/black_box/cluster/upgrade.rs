//! A rolling upgrade under load, a rollback, and a final upgrade.
//!
//! The cluster starts on the binary that the variable `OLD_QIANG` names. `./dev upgrade` sets it,
//! runs these tests, and checks the printed pause.

use super::primary::wait_for_state;
use super::{FAILS_OVER_WITHIN, buyers, groups, wait_for_failover};
use qiang_tests::{Buyers, Cluster, Gap, Node, NodeBuilder, Random, Sale, binary, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};

/// The newest protocol of the binary under test.
const PROTOCOL: u64 = 21;

fn old_binary() -> PathBuf {
    PathBuf::from(std::env::var_os("OLD_QIANG").expect("OLD_QIANG names a binary"))
}

/// With frequent snapshots, each binary starts from a snapshot that the other has written.
fn on_old_binary(node: NodeBuilder) -> NodeBuilder {
    node.binary(&old_binary()).env("QIANG_STORAGE__SNAPSHOT_ENTRIES", "200")
}

fn protocol(node: &Node) -> u64 {
    let shown = node.get("/v1/cluster?local=true").expect(200);
    shown["protocol"].as_u64().expect("a number")
}

fn format(node: &Node) -> u64 {
    let text = fs::read_to_string(node.data_dir().join("identity.json")).expect("a string");
    let identity: Value = serde_json::from_str(&text).expect("JSON");
    identity["format"].as_u64().expect("a number")
}

fn newest_snapshot(node: &Node) -> Option<PathBuf> {
    let files = fs::read_dir(node.data_dir().join("snapshots/0")).ok()?;
    let paths = files.map(|file| file.expect("a readable entry").path());
    paths.filter(|path| path.extension() == Some("snapshot".as_ref())).max()
}

/// Waits until all nodes use this protocol version, and asserts that their data format matches it.
#[track_caller]
fn wait_for_protocol(cluster: &Cluster, wanted: u64) {
    for node in cluster.running() {
        wait_until(FAILS_OVER_WITHIN, "the node uses the protocol version", || {
            let version = protocol(node);
            (version == wanted).then_some(()).ok_or(version.to_string())
        });
        assert_eq!(format(node), wanted, "node {}", node.id());
    }
}

/// Does a rolling restart of `nodes` with another binary, following the documented procedure.
#[track_caller]
fn rolling_restart(cluster: &mut Cluster, buyers: &Buyers, program: &Path, nodes: &[u64]) {
    for id in nodes {
        let node = cluster.node_mut(*id);
        assert!(node.stop_gracefully().success());
        buyers.wait_for_sales(100);
        node.use_binary(program);
        node.restart();
        cluster.settle();
        buyers.wait_for_sales(100);
    }
}

/// Makes `node` the planned leader, and waits until it leads. Returns its term.
#[track_caller]
fn lead_from(cluster: &Cluster, node: u64) -> u64 {
    let body = json!({"node_id": node});
    wait_until(FAILS_OVER_WITHIN, "the transfer is accepted", || {
        let response = cluster.any().post("/v1/cluster/shards/0/leader", &body);
        (response.status == 200).then_some(()).ok_or(response.text)
    });
    wait_until(FAILS_OVER_WITHIN, "the node leads", || {
        let sales = &groups(cluster, node)[0];
        let leads = sales["leader"] == node && sales["deciding"] == true;
        sales["term"].as_u64().filter(|_| leads).ok_or(sales.to_string())
    })
}

/// Transfers the leadership in a single election. On a busy machine, an unplanned election can
/// interfere, so the transfer is tried several times.
#[track_caller]
fn transfer(cluster: &Cluster, buyers: &Buyers, from: u64, to: u64) {
    let takes_one_election = |_| {
        let term = lead_from(cluster, from);
        lead_from(cluster, to) == term + 1
    };
    assert!((0..3).any(takes_one_election), "from {from} to {to}");
    buyers.wait_for_sales(100);
}

/// Makes `node` the leader, kills it, and restarts it once the others sell.
#[track_caller]
fn crash_as_leader(cluster: &mut Cluster, buyers: &Buyers, node: u64) {
    lead_from(cluster, node);
    cluster.node_mut(node).kill();
    wait_for_failover(cluster, node);
    buyers.wait_for_sales(100);
    cluster.node_mut(node).restart();
    cluster.settle();
}

/// Upgrades the `first` nodes, injects the faults, and rolls those nodes back. Then it upgrades all
/// nodes. If that switches no protocol, all of them can still be rolled back.
#[track_caller]
fn upgrade_with_faults(mut cluster: Cluster, first: &[u64], faults: fn(&mut Cluster, &Buyers)) {
    let all: Vec<u64> = cluster.running().map(Node::id).collect();
    let promotions = cluster.promotions();
    let old_protocol = protocol(cluster.any());
    let load = buyers(&cluster, "mixed", &promotions, &Random::from_environment());
    rolling_restart(&mut cluster, &load, &binary(), first);
    let old_snapshot = newest_snapshot(cluster.node(first[0]));
    faults(&mut cluster, &load);
    wait_until(FAILS_OVER_WITHIN, "the new binary writes a snapshot", || {
        load.wait_for_sales(20);
        let newest = newest_snapshot(cluster.node(first[0]));
        (newest > old_snapshot).then_some(()).ok_or(format!("{newest:?}"))
    });
    rolling_restart(&mut cluster, &load, &old_binary(), first);
    rolling_restart(&mut cluster, &load, &binary(), &all);
    wait_for_protocol(&cluster, PROTOCOL);
    if old_protocol == PROTOCOL {
        rolling_restart(&mut cluster, &load, &old_binary(), &all);
    }
    let (sold, failed) = load.stop();
    assert!(failed.is_empty(), "{failed:?}");
    cluster.assert_has_sales(&sold);
    println!("{} sales, none lost", sold.len());
}

/// How many of the sales were reserved, and how many were settled.
fn checkouts(sales: &[Sale]) -> (usize, usize) {
    let reserved = sales.iter().filter(|sale| sale.body["replace"] == true);
    let settled = sales.iter().filter(|sale| sale.settlement.is_some());
    (reserved.count(), settled.count())
}

/// Sets a field of the configuration through `node`, and returns the whole configuration.
fn configure(node: &Node, assignment: &str) -> Value {
    node.cli(&["-o", "json", "config", "set", assignment]).json()
}

#[test]
fn the_data_directories_of_a_new_cluster_record_its_protocol_version() {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "a");
    wait_for_protocol(&cluster, PROTOCOL);
}

#[test]
fn a_new_cluster_has_no_upgrade_to_hold_or_to_finalize() {
    let node = Node::builder().env("QIANG_UPGRADE__HOLD", "true").start();
    let status = node.cli(&["status"]);
    status.ok();
    assert!(!status.stderr.contains("protocol"), "{status}");
    let finalized = node.cli(&["raft", "finalize-upgrade", "-o", "json"]).json();
    assert_eq!(finalized["protocol"], protocol(&node));
}

#[test]
#[ignore = "needs a second binary; run ./dev upgrade"]
fn a_rolling_upgrade_a_rollback_and_a_final_upgrade_lose_no_grab() {
    const TEN_YEARS_MS: u64 = 315_360_000_000;
    let (old, new, random) = (old_binary(), binary(), Random::from_environment());
    let mut cluster = Cluster::of_four_with(on_old_binary);
    let promotions = cluster.promotions();
    let old_protocol = protocol(cluster.any());

    // Nodes 1 and 3 are new, so every majority has both versions. A leader of each version crashes.
    let load = buyers(&cluster, "crashes", &promotions, &random);
    rolling_restart(&mut cluster, &load, &new, &[1, 3]);
    for leader in [2, 1] {
        crash_as_leader(&mut cluster, &load, leader);
    }
    let (sold_during_crashes, failed) = load.stop();
    assert!(failed.is_empty(), "{failed:?}");
    let (reserved, settled) = checkouts(&sold_during_crashes);
    assert!(reserved > 0 && settled > 0, "{reserved} reserved, {settled} settled");

    // Transfers from new to old, old to old, old to new, and new to new.
    let load = buyers(&cluster, "planned", &promotions, &random);
    for (from, to) in [(1, 2), (2, 4), (4, 3), (3, 1)] {
        transfer(&cluster, &load, from, to);
    }

    // One old node keeps the cluster on the old protocol, so all nodes can be rolled back.
    rolling_restart(&mut cluster, &load, &new, &[2]);
    configure(cluster.node(1), &format!("order_retention_ms={TEN_YEARS_MS}"));
    if old_protocol < PROTOCOL {
        let finalized = cluster.node(1).cli(&["raft", "finalize-upgrade", "--yes"]);
        assert!(finalized.stderr.contains("node 4 is not known to support"), "{finalized}");
    }
    rolling_restart(&mut cluster, &load, &old, &[3]);
    rolling_restart(&mut cluster, &load, &new, &[4]);
    rolling_restart(&mut cluster, &load, &old, &[1, 2, 4]);
    let kept = configure(cluster.node(4), "grab_concurrency=9000");
    assert_eq!(kept["order_retention_ms"], TEN_YEARS_MS, "{kept}");
    wait_for_protocol(&cluster, old_protocol);

    rolling_restart(&mut cluster, &load, &new, &[4, 3, 2, 1]);
    wait_for_protocol(&cluster, PROTOCOL);
    transfer(&cluster, &load, 1, 2);

    if old_protocol < PROTOCOL {
        // From now on, the old version refuses to start and changes nothing.
        let node = cluster.node_mut(4);
        node.kill();
        node.use_binary(&old);
        let newer = format!("format version {PROTOCOL}");
        node.serve_and_fail(false).fails_naming(5, &[&newer]);
        node.use_binary(&new);
        node.restart();
        cluster.settle();
        load.wait_for_sales(100);
    }

    let (mut sold, failed) = load.stop();
    assert!(failed.is_empty(), "{failed:?}");
    let pause_ms = Gap::longest(&sold, |_| String::new()).length.as_millis();
    sold.extend(sold_during_crashes);
    cluster.assert_has_sales(&sold);
    let (reserved, settled) = checkouts(&sold);
    assert!(settled > 0, "the upgraded cluster settled nothing");
    println!(
        "{} sales, {reserved} reserved, {settled} settled, none lost; longest pause: {pause_ms} ms",
        sold.len()
    );
}

#[test]
#[ignore = "needs a second binary; run ./dev upgrade"]
fn an_upgrade_and_a_rollback_in_three_zones_lose_no_grab() {
    let mut cluster = Cluster::of_one(on_old_binary(Node::builder()));
    for (id, dc) in [(2, "b"), (3, "witness")] {
        cluster.add_with(on_old_binary(Node::builder().node_id(id, dc)));
    }
    cluster.settle();
    upgrade_with_faults(cluster, &[1, 3], |cluster, load| {
        for leader in [2, 1] {
            crash_as_leader(cluster, load, leader);
        }
    });
}

#[test]
#[ignore = "needs a second binary; run ./dev upgrade"]
fn an_upgrade_and_a_rollback_with_a_primary_lose_no_grab() {
    let cluster = Cluster::of_four_with(|node| on_old_binary(node).slow_to_elect());
    let primary = json!({"dc": "a", "timeout_ms": 4000});
    cluster.node(1).post("/v1/cluster/primary", &primary).expect(200);
    // The primary continues alone under a leader of each version.
    upgrade_with_faults(cluster, &[1, 3], |cluster, load| {
        for leader in [2, 1] {
            lead_from(cluster, leader);
            for id in [3, 4] {
                cluster.node_mut(id).kill();
            }
            wait_for_state(cluster.node(leader), "alone");
            load.wait_for_sales(100);
            for id in [3, 4] {
                cluster.node_mut(id).restart();
            }
            wait_for_state(cluster.node(leader), "both");
            cluster.settle();
        }
    });
}
