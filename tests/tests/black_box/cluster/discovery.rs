//! Nodes that all run the same command, with `--peers` and `--expect`, and `--join` with several
//! addresses. The simulation covers the founding under faults.
//!
//! Invariant: the nodes form exactly one cluster, and repair it without an operator.

use crate::http::proxies::send;
use qiang_tests::{ClusterPermit, Node, NodeBuilder, TestCa, binary, free_port, run, wait_until};
use serde_json::{Value, json};
use std::process::Command;
use std::time::{Duration, Instant};

/// How long a node must be unreachable before it is replaced.
const GONE_AFTER: Duration = Duration::from_secs(10);

/// Long enough for a replacement on a busy machine.
const WITHIN: Duration = Duration::from_secs(90);

const SECRET: &str = "0123456789abcdef0123456789abcdef";

/// Prepares one node without an id for each data centre in `dcs`. They list each other as
/// `localhost`, and advertise 127.0.0.1.
fn prepare(
    dcs: &[&str],
    expect: usize,
    settings: impl Fn(NodeBuilder) -> NodeBuilder,
) -> Vec<Node> {
    let node = |dc: &&str| settings(Node::builder().node_id(1, dc).without_node_id()).prepare();
    let mut nodes: Vec<Node> = dcs.iter().map(node).collect();
    let peers = peers_of(&nodes);
    for node in &mut nodes {
        node.set_flags(&["--peers", &peers, "--expect", &expect.to_string()]);
        node.expect_elections();
    }
    nodes
}

fn peers_of(nodes: &[Node]) -> String {
    let addresses: Vec<String> = nodes.iter().map(Node::peer_address).collect();
    addresses.join(",").replace("127.0.0.1", "localhost")
}

/// Waits until the node responds to `/readyz` with a text that contains `reason`. The reason must
/// last until the test acts, because a busy machine can miss one that passes by itself.
#[track_caller]
fn wait_for_reason(node: &Node, reason: &str) {
    wait_until(WITHIN, reason, || {
        let response = node.try_get("/readyz").map_err(|error| error.to_string())?;
        let found = response.status == 503 && response.text.contains(reason);
        found.then_some(()).ok_or_else(|| response.to_string())
    });
}

/// Waits until exactly these nodes are the ready voters of one cluster, at their current addresses.
/// Returns their ids.
#[track_caller]
fn wait_for_cluster(nodes: &[Node]) -> Vec<Value> {
    wait_until(WITHIN, "the nodes are one cluster", || {
        let response = nodes[0].try_get("/v1/cluster");
        let response = response.map_err(|error| error.to_string())?;
        let shown = response.json();
        let members = shown["nodes"].as_array().ok_or_else(|| response.to_string())?;
        let id_of = |node: &Node| {
            let mut ready = members.iter().filter(|member| member["state"] == "ready");
            let member = ready.find(|member| member["peer_address"] == node.peer_address())?;
            Some(member["id"].clone())
        };
        let ids: Vec<Value> = nodes.iter().filter_map(id_of).collect();
        let groups = [&shown["shards"][0], &shown["meta"]];
        if groups[0]["voters"] != groups[1]["voters"]
            || groups.iter().any(|it| it["changing"] != false)
        {
            return Err(format!("the voters are changing: {groups:?}"));
        }
        let voters = groups[0]["voters"].as_array().map(Vec::len);
        let is_complete = [Some(ids.len()), Some(members.len()), voters] == [Some(nodes.len()); 3];
        is_complete.then_some(ids).ok_or_else(|| shown["nodes"].to_string())
    })
}

#[test]
fn nodes_found_one_cluster_and_find_each_other_after_all_addresses_change() {
    let _permit = ClusterPermit::acquire();
    let mut nodes = prepare(&["b", "a", "a"], 3, |node| node.env("QIANG_PEER__SECRET", SECRET));
    nodes[..2].iter_mut().for_each(|node| node.launch(false));
    wait_for_reason(&nodes[0], "2 of the 3 expected nodes have met");
    let status = nodes[0].cli(&["status"]);
    status.fails_naming(5, &["2 of the 3 expected nodes have met"]);
    for request in ["GET /readyz", "GET /v1/cluster"] {
        let proxied = send(&nodes[0], request, "X-Forwarded-For: 203.0.113.9", "");
        let detail = "this node has no cluster yet; its log gives the reason";
        assert_eq!(proxied.json()["detail"], detail, "{proxied}");
    }
    assert_eq!(nodes[0].get("/livez").status, 200);
    assert_eq!(nodes[0].get("/v1/promotions").json()["code"], "unavailable");
    assert!(nodes[1].stop_gracefully().success());

    nodes[1..].iter_mut().for_each(|node| node.launch(false));
    let ids = wait_for_cluster(&nodes);
    assert_eq!(ids[0], 3, "the nodes of data centre a come first");
    nodes[0].promotion("A").quantity(2).create();
    nodes[1].grab("o-1", "alice").of("A", 1).granted_within(WITHIN);

    for node in &mut nodes {
        node.kill();
        node.change_peer_port();
    }
    // One common address is enough, because nodes pass on the addresses that they know.
    let peers = peers_of(&nodes[..1]);
    for node in &mut nodes {
        node.set_flags(&["--peers", &peers, "--expect", "3"]);
        node.launch(false);
    }
    assert_eq!(wait_for_cluster(&nodes), ids);
    nodes[2].grab("o-2", "bob").of("A", 1).granted_within(WITHIN);
    assert_eq!(nodes[0].promotion_by_id("A").remaining(), 0);
}

#[test]
fn with_tls_a_late_node_is_added_and_a_lost_volume_is_replaced() {
    let _permit = ClusterPermit::acquire();
    let ca = TestCa::new();
    let mut nodes =
        prepare(&["a", "a", "b"], 2, |node| super::peer_tls::with_certificate(&ca, node));
    nodes[..2].iter_mut().for_each(|node| node.launch(false));
    wait_for_cluster(&nodes[..2]);
    nodes[0].promotion("A").quantity(1).create();
    // The others hear from the first node after this time, while they admit the late one.
    let last_seen_after = Instant::now();
    nodes[2].launch(false);
    let ids = wait_for_cluster(&nodes);

    nodes[0].kill();
    std::fs::remove_dir_all(nodes[0].data_dir()).expect("deleted");
    let logged_before = nodes[0].log().len();
    nodes[0].launch(false);
    assert_eq!(wait_for_cluster(&nodes), ids);
    let elapsed = last_seen_after.elapsed();
    assert!(elapsed >= GONE_AFTER, "a node that may come back was replaced within {elapsed:?}");

    // The other nodes have called the former node for ten seconds.
    let log = nodes[0].log().split_off(logged_before);
    for peer in &ids[1..] {
        let warning = format!("node {peer} was rejected: the node at this address has no data");
        assert_eq!(log.matches(&warning).count(), 1, "{log}");
    }
    nodes[0].grab("o-1", "alice").of("A", 1).granted_within(WITHIN);

    // Only the replacement is a warning, and not the late node's admission.
    let logs: String = nodes.iter().map(Node::log).collect();
    let is_warning = |line: &&str| line.contains("WARN") && line.contains("admitted a node");
    let warnings: Vec<&str> = logs.lines().filter(is_warning).collect();
    assert!(matches!(warnings[..], [line] if line.contains("volume is mounted")), "{logs}");
}

#[test]
fn a_node_of_another_data_centre_replaces_a_learner_but_no_voter() {
    let _permit = ClusterPermit::acquire();
    let mut nodes = prepare(&["a", "a", "a"], 3, |node| node);
    for node in &mut nodes {
        node.launch(false);
    }
    let ids = wait_for_cluster(&nodes);
    let peers = peers_of(&nodes);
    let launch = |id: u64, dc: &str| {
        let node = Node::builder().node_id(id, dc);
        let mut node = node.flags(&["--peers", &peers]).prepare();
        node.launch(false);
        node
    };
    // One data centre has three voters, so a fourth node is a learner.
    launch(4, "a").wait_ready();
    nodes[2].kill();
    let stray = launch(ids[2].as_u64().expect("an id"), "b");
    wait_for_reason(&stray, "a node of another data centre cannot replace it");
    drop(stray);
    nodes[2].launch(false);
    let _successor = launch(4, "b");
    wait_until(WITHIN, "only the learner is replaced", || {
        let shown = nodes[0].get("/v1/cluster?local=true").expect(200);
        let dcs = [0, 1, 2, 3].map(|place| shown["nodes"][place]["dc"].clone());
        let is_replaced = dcs == ["a", "a", "a", "b"];
        is_replaced.then_some(()).ok_or(shown.to_string())
    });
}

#[test]
fn recovery_counts_an_emptied_node_as_lost_and_then_admits_it() {
    let _permit = ClusterPermit::acquire();
    let mut nodes = prepare(&["a", "b"], 2, |node| node);
    for node in &mut nodes {
        node.launch(false);
    }
    wait_for_cluster(&nodes);
    nodes[1].promotion("A").quantity(1).create();
    let history = |node: &Node| node.get("/v1/changes?limit=1").expect(200)["history"].clone();
    let before = history(&nodes[1]);

    nodes[0].kill();
    std::fs::remove_dir_all(nodes[0].data_dir()).expect("deleted");
    nodes[0].launch(false);
    wait_for_reason(&nodes[0], "no leader that could add this node");
    wait_for_reason(&nodes[1], "no quorum");
    nodes[1].cli(&["raft", "recover", "--dc", "b", "--yes"]).ok();
    wait_for_cluster(&nodes);
    assert_eq!(history(&nodes[0]), before);
    assert_eq!(nodes[0].promotion_by_id("A").remaining(), 1);
}

#[test]
fn a_node_with_another_secret_neither_joins_nor_founds() {
    let member = Node::builder().env("QIANG_PEER__SECRET", SECRET).start();
    for secret in ["", &SECRET.replace('0', "x")] {
        let mut node =
            Node::builder().without_node_id().env("QIANG_PEER__SECRET", secret).prepare();
        let peers = format!("{},{}", node.peer_address(), member.peer_address());
        node.set_flags(&["--peers", &peers, "--expect", "1"]);
        node.launch(false);
        wait_for_reason(&node, "requires another peer.secret");
        wait_for_reason(&node, "so it founds no other");
    }
    wait_for_cluster(&[member]);
}

#[test]
fn unusable_discovery_settings_are_named() {
    let node = Node::builder().prepare();
    let open = "--peers a:1 --peer-listen 0.0.0.0:0 --peer-advertise a:1";
    for (flags, named) in [
        (open, "peer.secret"),
        ("--expect 4", "--peers"),
        ("--peers a:1 --expect 65", "at most 64"),
        ("--peers a:1,b", "\"b\" is not a peer address"),
        ("--join a", "\"a\" is not a peer address"),
        ("--peers a:1 --bootstrap", "use --expect"),
    ] {
        let mut command = Command::new(binary());
        command.args(["serve", "--trust-local-processes", "--data-dir"]).arg(node.data_dir());
        run(command.args(flags.split(' '))).fails_naming(2, &[named]);
    }
    assert!(!node.data_dir().exists(), "nothing was created");

    let file = node.scratch("secret");
    std::fs::write(&file, "\n").expect("written");
    let node = Node::builder().env("QIANG_PEER__SECRET", &format!("@{}", file.display()));
    node.prepare().serve_and_fail(true).fails_naming(2, &["peer.secret"]);
}

#[test]
fn a_member_that_requires_tokens_adds_no_node_unless_it_has_opted_in() {
    let member = Node::builder().env("QIANG_HTTP__ADMIN_TOKENS", SECRET).start();
    let node = Node::builder().without_node_id().flags(&["--peers", &member.peer_address()]);
    let mut node = node.prepare();
    node.launch(false);
    wait_for_reason(&node, "adds no nodes automatically");
}

#[test]
fn a_node_does_not_join_a_cluster_that_only_calls_its_address() {
    let mut nodes = prepare(&["a", "a"], 2, |node| node);
    for node in &mut nodes {
        node.launch(false);
    }
    wait_for_cluster(&nodes);
    nodes[1].kill();
    std::fs::remove_dir_all(nodes[1].data_dir()).expect("deleted");
    let own = nodes[1].peer_address();
    nodes[1].set_flags(&["--peers", &own, "--expect", "2"]);
    nodes[1].launch(false);
    wait_for_reason(&nodes[1], "no address in --peers has a member");
}

#[test]
fn join_waits_for_any_of_its_addresses_and_add_node_can_be_repeated() {
    let mut first = Node::builder().prepare();
    let addresses = format!("127.0.0.1:{},{}", free_port(), first.peer_address());
    let mut second = Node::builder().node_id(2, "a").join(&addresses).prepare();
    let wait_for_log = |node: &Node, count: usize| {
        wait_until(WITHIN, "the node waits", || {
            let log = node.log();
            (log.matches("waiting for it").count() >= count).then_some(()).ok_or(log)
        });
    };
    second.launch(false);
    wait_for_log(&second, 2);
    assert!(second.stop_gracefully().success());
    second.launch(false);
    wait_for_log(&second, 4);
    // Scripts add a node as soon as it is live, so it must not respond before it can be added.
    assert!(second.try_get("/livez").is_err());
    first.launch(true);
    first.wait_ready();
    wait_for_reason(&second, "add-node 2");

    let body = json!({"node_id": 2, "address": second.peer_address(), "dc": "a"});
    let added = first.post("/v1/cluster/nodes", &body).expect(200);
    let nodes = [first, second];
    wait_for_cluster(&nodes);
    for node in &nodes {
        assert_eq!(node.post("/v1/cluster/nodes", &body).expect(200), added);
    }
}
