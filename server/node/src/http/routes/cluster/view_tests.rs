//! The cluster view: which reports take precedence, and how unreachable nodes are shown.

use std::collections::BTreeMap;

use qiang_engine::routing::SHARDS;
use qiang_raft::{Cluster, ClusterChange, Duty, GroupStatus, NodeInfo, NodeReport};
use qiang_storage::new_node_id;
use serde_json::{Value, json};

use super::view::{ClusterReport, NodeResponse};

fn info(id: u64, dc: &str) -> NodeInfo {
    NodeInfo {
        name: format!("node-{id}"),
        dc: dc.to_owned(),
        http_address: format!("127.0.0.1:{}", 7399 + id),
        peer_address: format!("127.0.0.1:{}", 7499 + id),
    }
}

/// A desired state with nodes 1 and 2 in data centre a, and nodes 3 and 4 in b.
fn document() -> Cluster {
    let found = ClusterChange::Found { node_id: 1, info: info(1, "a") };
    let nobody = std::collections::BTreeSet::new();
    let mut cluster = Cluster::default().decide(&found, &nobody).unwrap();
    for (node_id, dc) in [(2, "a"), (3, "b"), (4, "b")] {
        let add = ClusterChange::Add { node_id, info: info(node_id, dc), learner: false };
        cluster = cluster.decide(&add, &nobody).unwrap();
    }
    cluster
}

fn group(name: &str, leader: u64, own: u64) -> GroupStatus {
    GroupStatus {
        group: name.to_owned(),
        hosted: true,
        voters: vec![1, 2, 3, 4],
        learners: Vec::new(),
        changing: false,
        leader: Some(leader),
        term: 2,
        last_index: 9,
        committed_index: if leader == own { 8 } else { 7 },
        applied_index: 6,
        has_quorum: true,
        deciding: leader == own,
        lacking_entries: 0,
        pending_entries: 0,
        mailbox_depth: 0,
        orders: 3,
        digest: None,
        leads: leader == own,
        stopped: None,
    }
}

/// The report of a node that holds all groups. Node 1 leads the even shards and the meta group, and
/// node 2 leads the odd shards.
fn report(id: u64) -> NodeReport {
    let mut groups: Vec<GroupStatus> =
        (0..SHARDS).map(|shard| group(&shard.to_string(), u64::from(1 + shard % 2), id)).collect();
    groups.push(group("meta", 1, id));
    NodeReport {
        node_id: id,
        info: info(id, if id < 3 { "a" } else { "b" }),
        cluster_id: "c".to_owned(),
        incarnation: 1,
        version: "0.1.0".to_owned(),
        started_at: 1000,
        draining: false,
        fault: None,
        fenced: None,
        groups,
        catching_up: None,
        snapshot_progress: None,
        certificate: None,
        sinks: None,
        disk: None,
        archivers: None,
        memory: None,
        sites: None,
        sink_lags_ms: None,
        self_check: None,
        health: None,
        settings: None,
    }
}

fn view(cluster: &Cluster, reports: impl IntoIterator<Item = NodeReport>) -> Value {
    let mut reports: BTreeMap<u64, NodeReport> =
        reports.into_iter().map(|report| (report.node_id, report)).collect();
    let told_by = *reports.keys().next().unwrap();
    let nodes = (1..=4).map(|id| {
        let response = reports.remove(&id);
        let response = response
            .map_or(NodeResponse::Unreachable, |report| NodeResponse::Report(Box::new(report)));
        (id, (info(id, if id < 3 { "a" } else { "b" }), response))
    });
    let known = ClusterReport::from_all_nodes(cluster, told_by, nodes.collect());
    serde_json::to_value(known.to_json()).unwrap()
}

fn states(view: &Value) -> Vec<&str> {
    let nodes = view["nodes"].as_array().unwrap().iter();
    nodes.map(|node| node["state"].as_str().unwrap()).collect()
}

#[test]
fn a_healthy_cluster_shows_its_nodes_and_the_leaders_figures() {
    let view = view(&document(), (1..=4).map(report));
    assert_eq!(states(&view), ["ready"; 4]);
    assert_eq!(
        (&view["cluster_id"], &view["revision"], &view["preferred_dc"]),
        (&json!("c"), &json!(4), &json!("a"))
    );
    let first = &view["nodes"][0];
    assert_eq!(
        (&first["leads"], &first["replicas"], &first["voter"]),
        (&json!(8), &json!(16), &json!(true))
    );
    // Sums over the shards' shared log and the meta group's log.
    assert_eq!(first["commit_index"], 2 * 8);
    assert_eq!(first["lag"], 2 * 2);
    let shard = &view["shards"][3];
    assert_eq!(
        (&shard["shard"], &shard["leader"], &shard["has_quorum"], &shard["committed_index"]),
        (&json!(3), &json!(2), &json!(true), &json!(8))
    );
    assert_eq!(shard["planned_voters"], json!([1, 2, 3, 4]));
    assert_eq!(shard["changing"], false);
    assert_eq!(shard["replicas"].as_array().unwrap().len(), 4);
    assert_eq!(shard["replicas"][3]["lag"], 2);
    let meta = &view["meta"];
    assert!(meta.get("shard").is_none(), "{meta}");
    assert_eq!((&meta["leader"], &meta["planned_leader"]), (&json!(1), &json!(null)));
}

#[test]
fn an_unreachable_node_is_listed_and_its_groups_have_no_leader() {
    let view = view(&document(), [2, 3, 4].map(report));
    assert_eq!(states(&view), ["unreachable", "ready", "ready", "ready"]);
    let silent = &view["nodes"][0];
    assert_eq!(
        (&silent["name"], &silent["dc"], &silent["lag"], &silent["version"]),
        (&json!("node-1"), &json!("a"), &json!(null), &json!(null))
    );
    // The followers' stale information does not count as a leader or a quorum.
    let (led_by_it, other) = (&view["shards"][0], &view["shards"][1]);
    assert_eq!((&led_by_it["leader"], &led_by_it["has_quorum"]), (&json!(null), &json!(false)));
    assert_eq!(led_by_it["committed_index"], 7);
    assert_eq!((&other["leader"], &other["has_quorum"]), (&json!(2), &json!(true)));
}

#[test]
fn of_two_leaders_the_higher_term_wins() {
    let mut newer = report(3);
    newer.groups[0].leader = Some(3);
    newer.groups[0].leads = true;
    newer.groups[0].term = 5;
    let view = view(&document(), [report(1), report(2), newer, report(4)]);
    assert_eq!((&view["shards"][0]["leader"], &view["shards"][0]["term"]), (&json!(3), &json!(5)));
}

#[test]
fn the_node_state_shows_the_most_important_condition() {
    let mut cluster = document();
    cluster.nodes.get_mut(&2).unwrap().duty = Duty::NoLeading;
    let mut faulted = report(1);
    faulted.fault = Some("no space left on device".to_owned());
    let mut joining = report(3);
    for group in &mut joining.groups {
        group.hosted = false;
    }
    let mut degraded = report(4);
    degraded.groups[5].stopped = Some("digest differs".to_owned());
    let shown_now = view(&cluster, [faulted, report(2), joining, degraded]);
    assert_eq!(states(&shown_now), ["faulted", "draining", "joining", "degraded"]);
    assert_eq!(shown_now["nodes"][1]["duty"], "drained");

    let mut cluster = document();
    cluster.removed.insert(4);
    let mut fenced = report(3);
    fenced.fenced = Some("incarnation 2 has begun".to_owned());
    let mut listening = [report(1), report(2)];
    for report in &mut listening {
        // Node 2 is a planned voter of shard 0 but does not vote yet.
        report.groups[0].voters = vec![1, 3, 4];
    }
    let [one, two] = listening;
    let view = view(&cluster, [one, two, fenced, report(4)]);
    assert_eq!(states(&view), ["ready", "joining", "fenced", "removed"]);
}

#[test]
fn a_node_that_a_recovery_has_stopped_is_not_shown_as_joining() {
    let detail =
        "a recovery has stopped this node: if none is running now, run `qiang raft recover` again";
    let mut stopped = report(4);
    for group in &mut stopped.groups {
        group.hosted = false;
    }
    stopped.health = Some(qiang_raft::NodeHealth {
        disk: qiang_raft::DiskHealth::default(),
        silent_nodes: Vec::new(),
        not_selling: Some(qiang_raft::NotSelling {
            cause: qiang_raft::Cause::OutOfCluster,
            detail: detail.to_owned(),
        }),
    });
    let shown = view(&document(), [report(1), report(2), report(3), stopped]);
    assert_eq!(states(&shown), ["ready", "ready", "ready", "degraded"]);
    assert_eq!(shown["nodes"][3]["problem"], detail);
}

#[test]
fn a_node_that_has_diverged_or_is_catching_up_is_not_shown_as_ready() {
    let mut diverged = report(3);
    // It still believes that it leads, in a higher term than the cluster's.
    (diverged.groups[0].leads, diverged.groups[0].term) = (true, 99);
    diverged.groups[0].stopped = Some("diverged: replace node 3".to_owned());
    let mut behind = report(4);
    behind.catching_up = Some("it lacks committed entries".to_owned());
    let shown = view(&document(), [report(1), report(2), diverged, behind]);
    assert_eq!(states(&shown), ["ready", "ready", "diverged", "catching_up"]);
    assert_eq!(shown["nodes"][2]["diverged"], "replace node 3");
    assert_eq!(shown["shards"][0]["leader"], 1);
}

#[test]
fn a_replacement_node_is_shown_instead_of_its_predecessor() {
    let id = new_node_id(4, 1).unwrap();
    let add = ClusterChange::Add { node_id: id, info: info(4, "b"), learner: false };
    let cluster = document().decide(&add, &[1, 2, 3].into()).unwrap();
    let mut nodes: BTreeMap<u64, _> = [1, 2, 3].map(|id| (id, report(id))).into();
    nodes.insert(id, report(id));
    let nodes = nodes.into_iter().map(|(id, mut report)| {
        for group in &mut report.groups {
            group.learners = vec![new_node_id(4, 1).unwrap()];
        }
        (id, (report.info.clone(), NodeResponse::Report(Box::new(report))))
    });
    let known = ClusterReport::from_all_nodes(&cluster, 1, nodes.collect());
    let view = serde_json::to_value(known.to_json()).unwrap();
    let ids: Vec<_> = view["nodes"].as_array().unwrap().iter().collect();
    let ids: Vec<_> = ids.iter().map(|node| &node["id"]).collect();
    assert_eq!(ids, [1, 2, 3, 4]);
    assert_eq!(states(&view), ["ready", "ready", "ready", "joining"]);
    let shard = &view["shards"][0];
    let fields = (&shard["voters"], &shard["learners"], &shard["planned_voters"]);
    assert_eq!(fields, (&json!([1, 2, 3]), &json!([4]), &json!([1, 2, 3, 4])));
    assert_eq!(view["removed"], json!([]));
}

#[test]
fn a_local_view_marks_other_nodes_as_unknown() {
    let known = ClusterReport::from_local_node(&document(), report(3));
    let view = serde_json::to_value(known.to_json()).unwrap();
    assert_eq!(states(&view), ["unknown", "unknown", "ready", "unknown"]);
    assert_eq!(view["told_by"], 3);
    let shard = &view["shards"][1];
    assert_eq!(
        (&shard["leader"], &shard["has_quorum"], &shard["committed_index"]),
        (&json!(2), &json!(true), &json!(7))
    );
    assert_eq!(view["nodes"][1]["leads"], 8);
    assert_eq!(view["nodes"][1]["lag"], json!(null));

    let mut waiting = report(5);
    for group in &mut waiting.groups {
        *group = GroupStatus {
            group: group.group.clone(),
            hosted: false,
            voters: Vec::new(),
            leader: None,
            ..group.clone()
        };
    }
    let known = ClusterReport::from_local_node(&Cluster::default(), waiting);
    let view = serde_json::to_value(known.to_json()).unwrap();
    assert_eq!(states(&view), ["joining"]);
    assert_eq!(view["shards"][0]["has_quorum"], json!(null));
}

#[test]
fn a_sink_has_the_lag_of_its_latest_report() {
    let reports = [(1, 10, 900), (2, 30, 5), (3, 20, 700)].map(|(id, at, lag_ms)| {
        let mut report = report(id);
        report.sinks = Some([("sql".to_owned(), qiang_engine::UnixMs(at))].into());
        report.sink_lags_ms = Some([("sql".to_owned(), lag_ms)].into());
        report
    });
    let latest = json!({"name": "sql", "progress_at": "1970-01-01T00:00:00.030Z", "lag_ms": 5});
    assert_eq!(view(&document(), reports)["sinks"], json!([latest]));
}
