//! Each check passes on a healthy cluster, and names its fault.

use std::collections::BTreeMap;

use jiff::Timestamp;
use qiang_api::cluster_config::ClusterConfig;
use qiang_api::reply::checks_view::{CheckStatus, CheckView};
use qiang_api::reply::cluster_view::ClusterView;
use qiang_raft::SelfCheck;
use serde_json::{Value, json};

use super::findings::Findings;
use super::{nodes, readers, self_checks};
use crate::settings::node_config::NodeConfig;

const NOW: &str = "2030-01-01T00:00:00Z";

fn healthy() -> Value {
    let node = |id: u64| {
        json!({
            "id": id, "dc": if id < 3 { "a" } else { "b" }, "state": "ready", "voter": true,
            "version": "1", "clock_offset_ms": -500, "memory_needed_bytes": 75,
            "memory_budget_bytes": 100, "disk_free_bytes": 5_u64 << 30,
            "certificate": {"name": "peer", "expires_at": "2030-01-15T00:00:00Z"},
        })
    };
    let voters = [1, 2, 3, 4];
    let group = json!({
        "leader": 1, "has_quorum": true, "deciding": true, "voters": voters,
        "planned_voters": voters,
    });
    let readers =
        json!([{"name": "reader", "progress_at": "2029-12-31T23:59:00Z", "lag_ms": 299_999}]);
    json!({
        "revision": 1, "preferred_dc": "a", "told_by": 1, "removed": [], "nodes": voters.map(node),
        "shards": [group], "meta": group, "sinks": readers, "archivers": readers,
        "cluster_id": "c", "incarnation": 1, "expiry_hold": null, "other_generations": [],
    })
}

/// The checks of this cluster that do not pass.
fn problems(cluster: Value) -> Vec<CheckView> {
    let view: ClusterView = serde_json::from_value(cluster).unwrap();
    let now: Timestamp = NOW.parse().unwrap();
    let mut checks = vec![
        nodes::health(&view),
        nodes::redundancy(&view),
        nodes::versions(&view),
        nodes::leader(&view, "a"),
        nodes::clocks(&view),
        nodes::memory(&view),
        nodes::disk(&view),
        nodes::certificates(&view, now),
        readers::backup(&view, &[], &[], now),
        readers::sinks(&view, &["reader".to_owned()], now),
        nodes::switches(&view, &ClusterConfig::default()),
    ];
    checks.retain(|check| check.status != CheckStatus::Ok);
    checks
}

#[test]
fn a_cluster_at_every_threshold_passes() {
    let problems = problems(healthy());
    assert!(problems.is_empty(), "{problems:?}");
}

#[test]
fn a_primary_passes_with_its_majority_unless_it_is_alone() {
    let mut cluster = healthy();
    cluster["nodes"][3]["voter"] = false.into();
    cluster["primary"] = json!({"dc": "a", "timeout_ms": 5_000, "state": "both"});
    assert!(problems(cluster.clone()).is_empty());
    cluster["primary"]["state"] = "waiting".into();
    assert!(problems(cluster.clone())[0].detail.contains("sales wait"));
    cluster["primary"]["alone"] = json!({"dc": "a", "since": NOW});
    assert!(problems(cluster)[0].detail.contains("one data centre, a"));
}

#[test]
fn a_node_that_awaits_the_result_of_a_recovery_does_not_advise_starting_the_lost_nodes() {
    let mut cluster = healthy();
    cluster["nodes"][3]["state"] = "unreachable".into();
    let remedy = |cluster: &Value| problems(cluster.clone()).remove(0).remedy.unwrap();
    assert!(remedy(&cluster).starts_with("Start it"));

    cluster["replacement"] = json!({"taken_over": false, "old_side_can_win": true});
    assert!(remedy(&cluster).starts_with("A recovery has not finished"));
}

#[test]
fn without_a_quorum_nobody_leads_and_no_removal_is_advised() {
    let mut cluster = healthy();
    cluster["shards"][0]["has_quorum"] = false.into();
    cluster["nodes"][3]["state"] = "unreachable".into();
    let problems = problems(cluster);
    assert!(problems.iter().any(|check| check.name == "leader"), "{problems:?}");
    assert!(!format!("{problems:?}").contains("remove"), "{problems:?}");
}

#[test]
fn a_default_rate_limit_of_zero_fails() {
    let view: ClusterView = serde_json::from_value(healthy()).unwrap();
    let config = json!({"rate": {"window_ms": 1000, "attempts": 0}});
    let check = nodes::switches(&view, &serde_json::from_value(config).unwrap());
    assert!(check.status != CheckStatus::Ok && check.detail.contains("refuses all grabs"));
}

#[test]
fn a_witness_is_a_warning_unless_every_site_can_be_lost() {
    for (sites, indispensable) in [
        ("a b witness", &[][..]),
        ("a a b b witness", &[]),
        ("a a b witness", &["a"]),
        ("a b witness witness", &["witness"]),
        ("a witness", &["a", "witness"]),
    ] {
        let mut cluster = healthy();
        let template = cluster["nodes"][0].clone();
        let node = |(id, dc): (u64, &str)| {
            let mut node = template.clone();
            (node["id"], node["dc"]) = (id.into(), dc.into());
            node
        };
        cluster["nodes"] = (1..).zip(sites.split(' ')).map(node).collect();
        let check = nodes::redundancy(&serde_json::from_value(cluster).unwrap());
        let is_named = |site: &&str| check.detail.contains(&format!("loss of site {site} "));
        let named: Vec<&str> = ["a", "b", "witness"].into_iter().filter(is_named).collect();
        assert_eq!(named, indispensable, "{sites}");
        assert_eq!(check.status == CheckStatus::Warning, !named.is_empty());
    }
}

#[test]
fn each_fault_fails_its_own_check() {
    let stalled = json!("2029-12-31T23:55:00Z");
    let hold = json!({"until": NOW, "reason": "operator"});
    let winner = json!([{
        "generation": {"id": "g", "history": "h", "has_changes": true, "orders": 1},
        "standing": "won", "newer": true, "node_id": 1, "peer_address": "new:1", "http_address": "",
    }]);
    for (pointer, value, name, detail) in [
        ("/nodes/3/disk_free_bytes", json!(1 << 30), "disk", "1.0 GiB"),
        ("/expiry_hold", hold, "switches", "no unpaid order expires"),
        ("/other_generations", winner, "nodes", "new:1"),
        ("/nodes/3/state", json!("unreachable"), "nodes", "node 4"),
        ("/shards/0/deciding", json!(false), "nodes", "no leader"),
        ("/nodes/3/voter", json!(false), "redundancy", "centre a"),
        ("/nodes/3/version", json!("2"), "versions", "1 and 2"),
        ("/shards/0/leader", json!(3), "leader", "centre b"),
        ("/nodes/3/clock_offset_ms", json!(-501), "clocks", "501 ms"),
        ("/nodes/3/memory_needed_bytes", json!(76), "memory", "76 %"),
        ("/nodes/3/certificate/expires_at", json!(NOW), "certificates", "node 4"),
        ("/archivers", json!([]), "backup", "no archiver"),
        ("/archivers/0/progress_at", stalled.clone(), "backup", "300 s"),
        ("/sinks/0/progress_at", stalled, "sinks", "300 s"),
        ("/sinks", json!([]), "sinks", "reader has not reported"),
        ("/sinks/0/lag_ms", json!(300_000), "sinks", "300 s behind"),
    ] {
        let mut cluster = healthy();
        *cluster.pointer_mut(pointer).unwrap() = value;
        let [check] = &problems(cluster)[..] else {
            panic!("{pointer} did not fail exactly one check");
        };
        assert_eq!((&*check.name, check.status), (name, CheckStatus::Failed));
        assert!(check.detail.contains(detail) && check.remedy.is_some(), "{check:?}");
    }
}

#[test]
fn an_outdated_node_fails_the_check_of_versions() {
    let mut cluster = healthy();
    cluster["nodes"][3]["state"] = json!("outdated");
    cluster["nodes"][3]["version"] = Value::Null;
    let versions = problems(cluster).into_iter().find(|it| it.name == "versions");
    assert_eq!(versions.unwrap().detail, "node 4 runs an older binary");
}

#[test]
fn a_lost_quorum_is_not_called_a_change_of_the_voters() {
    let mut cluster = healthy();
    cluster["meta"]["has_quorum"] = false.into();
    let redundancy = problems(cluster).into_iter().find(|it| it.name == "redundancy");
    assert_eq!(redundancy.unwrap().detail, "a Raft group has no quorum");
}

#[test]
fn sick_nodes_and_stopped_sales_are_named() {
    let found = |change: fn(&mut Value)| {
        let mut cluster = healthy();
        change(&mut cluster);
        let check = problems(cluster).remove(0);
        format!("{:?}: {}", check.status, check.detail)
    };
    assert_eq!(
        found(|it| it["nodes"][2]["disk_stalled"] = true.into()),
        "Failed: the disk of node 3 is stalled"
    );
    assert_eq!(
        found(|it| it["nodes"][2]["disk_slow"] = true.into()),
        "Warning: the disk of node 3 is too slow for a failover"
    );
    assert_eq!(
        found(|it| it["nodes"][2]["silent_nodes"] = json!([2])),
        "Failed: node 2 does not respond to node 3"
    );
    assert_eq!(
        found(|it| it["not_selling"] = json!({"cause": "no_commit", "detail": "why"})),
        "Failed: sales have stopped: why"
    );
    assert_eq!(
        found(|it| {
            it["nodes"][2]["disk_stalled"] = true.into();
            it["awaited_voter"] = 3.into();
        }),
        "Failed: the election waits for node 3, which must be kept"
    );
}

#[test]
fn a_reader_that_is_quiet_for_one_to_five_minutes_is_a_warning() {
    for at in ["2029-12-31T23:58:59Z", "2029-12-31T23:55:01Z"] {
        let mut cluster = healthy();
        cluster["archivers"][0]["progress_at"] = at.into();
        cluster["sinks"][0]["progress_at"] = at.into();
        let found = problems(cluster);
        let statuses: Vec<CheckStatus> = found.iter().map(|check| check.status).collect();
        assert_eq!(statuses, [CheckStatus::Warning; 2], "{found:?}");
    }
}

#[test]
fn a_healthy_reader_does_not_hide_a_named_one_that_the_nodes_have_forgotten() {
    let view: ClusterView = serde_json::from_value(healthy()).unwrap();
    let names = ["reader", "dead"].map(str::to_owned);
    let now = NOW.parse().unwrap();
    for check in [readers::backup(&view, &[], &names, now), readers::sinks(&view, &names, now)] {
        assert_eq!(check.status, CheckStatus::Failed);
        assert_eq!(check.detail, "dead has not reported");
    }
}

#[test]
fn the_sinks_pass_only_if_they_are_named_and_a_retired_one_is_left_out() {
    let mut cluster = healthy();
    let status = |cluster: &Value, names: &[String]| {
        let view: ClusterView = serde_json::from_value(cluster.clone()).unwrap();
        readers::sinks(&view, names, NOW.parse().unwrap()).status
    };
    assert_eq!(status(&cluster, &[]), CheckStatus::Warning);
    let retired = json!({"name": "retired", "progress_at": "2029-12-31T12:00:00Z", "lag_ms": 0});
    cluster["sinks"].as_array_mut().unwrap().push(retired);
    assert_eq!(status(&cluster, &[]), CheckStatus::Failed);
    assert_eq!(status(&cluster, &["reader".to_owned()]), CheckStatus::Ok);
}

#[test]
fn the_leader_is_sent_only_to_a_data_centre_that_exists() {
    let view: ClusterView = serde_json::from_value(healthy()).unwrap();
    let remedy = |dc| nodes::leader(&view, dc).remedy.unwrap();
    assert_eq!(remedy("b"), "Run `qiang raft move-leaders --dc b`");
    assert!(remedy("c").starts_with("Name a data centre"));
}

#[test]
fn the_leader_is_not_sent_to_a_data_centre_whose_nodes_are_dead_or_stalled() {
    let mut cluster = healthy();
    let remedy = |cluster: &Value| {
        let view: ClusterView = serde_json::from_value(cluster.clone()).unwrap();
        nodes::leader(&view, "b").remedy.unwrap()
    };
    cluster["nodes"][2]["state"] = "unreachable".into();
    assert_eq!(remedy(&cluster), "Run `qiang raft move-leaders --dc b`");
    cluster["nodes"][3]["disk_stalled"] = true.into();
    assert_eq!(remedy(&cluster), "First repair a node in data centre b");
}

#[test]
fn the_leader_is_not_sent_to_a_drained_node_or_a_learner() {
    let mut cluster = healthy();
    let remedy = |cluster: &Value| {
        let view: ClusterView = serde_json::from_value(cluster.clone()).unwrap();
        nodes::leader(&view, "b").remedy.unwrap()
    };
    cluster["nodes"][3]["duty"] = "drained".into();
    assert_eq!(remedy(&cluster), "Run `qiang raft move-leaders --dc b`");

    cluster["nodes"][2]["state"] = "unreachable".into();
    assert_eq!(remedy(&cluster), "Run `qiang raft drain 4 --undo`");

    cluster["nodes"][3]["duty"] = "serves".into();
    cluster["shards"][0]["planned_voters"] = json!([1, 2, 3]);
    assert_eq!(remedy(&cluster), "First repair a node in data centre b");
}

#[test]
fn a_shorter_retention_is_no_remedy_for_the_memory_of_a_stalled_node() {
    let mut cluster = healthy();
    cluster["nodes"][0]["memory_full"] = true.into();
    cluster["nodes"][0]["disk_stalled"] = true.into();
    let view: ClusterView = serde_json::from_value(cluster).unwrap();
    let remedy = nodes::memory(&view).remedy.unwrap();
    assert_eq!(remedy, "Repair its stalled disk, or stop the node");
}

#[test]
fn without_a_quorum_a_stalled_or_faulted_voter_must_keep_running() {
    let keep = "Keep each faulted or stalled node running. Start the voters that are down, wait ten \
        seconds, and then ask each of the other voters with `qiang status --server ADDRESS` \
        whether the election waits";
    let view_with = |has_quorum: bool, field: &str, value: Value| -> ClusterView {
        let mut cluster = healthy();
        cluster["shards"][0]["has_quorum"] = has_quorum.into();
        cluster["nodes"][0]["memory_full"] = true.into();
        cluster["nodes"][0][field] = value;
        serde_json::from_value(cluster).unwrap()
    };

    let stalled = view_with(false, "disk_stalled", true.into());
    assert_eq!(nodes::health(&stalled).remedy.unwrap(), keep);
    assert_eq!(nodes::memory(&stalled).remedy.unwrap(), keep);

    let faulted = view_with(false, "state", "faulted".into());
    assert_eq!(nodes::health(&faulted).remedy.unwrap(), keep);

    let damaged = SelfCheck { corruption: Some("entry 7".to_owned()), ..SelfCheck::default() };
    let reports = [(faulted.nodes[0].id, Some(&damaged))];
    assert_eq!(self_checks::storage(&faulted, &reports).remedy.unwrap(), keep);

    let mut awaited = stalled;
    awaited.awaited_voter = Some(1);
    assert!(!nodes::memory(&awaited).remedy.unwrap().contains("Start"));

    let selling = view_with(true, "disk_stalled", true.into());
    assert!(nodes::health(&selling).remedy.unwrap().starts_with("Repair or replace that disk"));
}

#[test]
fn a_setting_that_differs_is_named_with_each_node_s_value() {
    let settings = |text: &str| -> BTreeMap<String, String> {
        toml::from_str::<NodeConfig>(text).unwrap().shared_settings()
    };
    let usual = settings("http.availability_origins = 'https://a.example,https://b.example'");
    let check = |third: Option<&BTreeMap<String, String>>| {
        let check = self_checks::settings(&[(1, Some(&usual)), (2, Some(&usual)), (3, third)]);
        (check.status, check.detail)
    };
    let origins = "http.availability_origins = ['https://b.example', 'https://a.example']\n";
    let with = |line: &str| check(Some(&settings(&format!("{origins}{line}"))));
    assert_eq!(with("memory.budget_bytes = 7").0, CheckStatus::Ok);
    assert_eq!(with("peer.election_timeout_ms = 900").0, CheckStatus::Warning);
    let detail = "the nodes differ in http.availability_public: [1, 2] false, [3] true";
    assert_eq!(with("http.availability_public = true"), (CheckStatus::Failed, detail.to_owned()));
    assert_eq!(check(None).0, CheckStatus::Warning);
    let mut later = usual.clone();
    later.insert("http.of_a_later_version".to_owned(), "1".to_owned());
    assert_eq!(check(Some(&later)).0, CheckStatus::Ok);
}

#[test]
fn a_long_list_shows_the_failures_first() {
    let mut found = Findings::default();
    for _ in 0..6 {
        found.warn("w", "Look");
    }
    found.fail("f", "Fix");
    let check = found.into_check("name", "");
    assert_eq!(check.status, CheckStatus::Failed);
    assert_eq!(check.detail, "f; w; w; w; w; and 2 more");
    assert_eq!(check.remedy.unwrap(), "Fix. Look");
}

#[test]
fn an_older_node_is_unknown_and_hides_no_other_node_s_fault() {
    let (well, mut ill) = (SelfCheck::default(), SelfCheck::default());
    ill.files.tokens_fingerprint = 7;
    ill.files.failed.push("the tokens".to_owned());
    ill.corruption = Some("entry 7".to_owned());
    let storage = |reports: &self_checks::Reports<'_>| {
        self_checks::storage(&serde_json::from_value(healthy()).unwrap(), reports)
    };
    for check in [self_checks::tokens, self_checks::reloads, storage] {
        let reports = [(1, Some(&well)), (2, Some(&well)), (3, None), (4, Some(&ill))];
        let statuses = [2, 3, 4].map(|count| check(&reports[..count]).status);
        assert_eq!(statuses, [CheckStatus::Ok, CheckStatus::Warning, CheckStatus::Failed]);
    }
}
