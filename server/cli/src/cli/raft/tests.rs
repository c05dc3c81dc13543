//! Tests of the status output and the wait conditions, using sample node responses.

use clap::Parser;
use qiang_api::reply::cluster_view::ClusterView;
use qiang_consumers::client::cluster_view::check_replicas_agree;
use qiang_raft::Cause;
use serde_json::{Value, json};

use super::node_choice::NodeChoice;
use super::{leaders, listed, nodes, primary, recovery, redundancy, sales, status, upgrade};
use crate::cli::Cli;
use crate::cli::progress::{Progress, Stage};

fn node(id: u64, dc: &str, state: &str, leads: u64) -> Value {
    json!({
        "id": id, "name": format!("node-{id}"), "dc": dc, "state": state, "duty": "serves", "voter": true,
        "leads": leads, "replicas": 2, "http_address": format!("127.0.0.1:{}", 7399 + id),
        "peer_address": "127.0.0.1:7500", "version": "0.1.0", "started_at": null, "commit_index": 40, "lag": 0,
        "fault": null, "fenced": null
    })
}

fn group(shard: Option<u16>, leader: Option<u64>, voters: &[u64]) -> Value {
    let replicas = voters.iter().map(|node| {
        json!({"node": node, "voter": true, "last_index": 9, "committed_index": 9, "applied_index": 9, "lag": 0,
               "stopped": null})
    });
    let mut group = json!({
        "leader": leader, "planned_leader": shard.and(leader), "term": 2, "has_quorum": leader.is_some(), "deciding": true,
        "last_index": 9, "committed_index": 9, "applied_index": 9, "lag": 0, "orders": 0, "stopped": null,
        "voters": voters, "learners": [], "changing": false, "planned_voters": voters, "replicas": replicas.collect::<Vec<_>>()
    });
    if let Some(shard) = shard {
        group["shard"] = json!(shard);
    }
    group
}

/// Two shards on nodes 1 and 2 of data centre a and 3 and 4 of b, led by node 1.
fn cluster() -> Value {
    let all = [1, 2, 3, 4];
    json!({
        "cluster_id": "c", "incarnation": 1, "revision": 7, "preferred_dc": "a", "told_by": 1, "removed": [],
        "nodes": [node(1, "a", "ready", 1), node(2, "a", "ready", 1), node(3, "b", "ready", 0), node(4, "b", "ready", 0)],
        "shards": [group(Some(0), Some(1), &all), group(Some(1), Some(1), &all)],
        "meta": group(None, Some(1), &all),
        "something_newer": true
    })
}

fn set_for_shards(cluster: &mut Value, field: &str, value: &Value) {
    for shard in cluster["shards"].as_array_mut().expect("shards") {
        shard[field] = value.clone();
    }
}

fn view(cluster: &Value) -> ClusterView {
    serde_json::from_value(cluster.clone()).expect("understood")
}

#[test]
fn status_includes_unreachable_nodes() {
    let mut cluster = cluster();
    cluster["nodes"][2] = node(3, "b", "unreachable", 0);
    for unknown in ["commit_index", "lag", "version", "started_at"] {
        cluster["nodes"][2][unknown] = json!(null);
    }
    cluster["nodes"][1]["leads"] = json!(0);
    cluster["nodes"][3]["voter"] = json!(false);
    cluster["nodes"][3]["duty"] = json!("learner");
    cluster["nodes"][0]["disk_free_bytes"] = json!(25_u64 << 29);
    cluster["nodes"][1]["disk_free_bytes"] = json!(310 << 20);
    let expected = "\
ID   NAME     DC   ADDRESS          STATE         VOTER     ROLE       COMMIT   LAG   DISK-FREE
 1   node-1   a    127.0.0.1:7400   ready         yes       leader         40     0       12.5G
 2   node-2   a    127.0.0.1:7401   ready         yes       follower       40     0        310M
 3   node-3   b    127.0.0.1:7402   unreachable   yes       -               -     -           -
 4   node-4   b    127.0.0.1:7403   ready         learner   learner        40     0           -";
    assert_eq!(status::rows(&view(&cluster)), expected);
}

#[test]
fn status_names_no_leader_without_a_quorum() {
    let mut cluster = cluster();
    set_for_shards(&mut cluster, "has_quorum", &json!(false));
    let rows = status::rows(&view(&cluster));
    assert!(!rows.contains("leader") && !rows.contains("follower"), "{rows}");
}

fn warnings(cluster: &Value) -> String {
    let now = "2030-01-01T00:00:00Z".parse().expect("a time");
    redundancy::warnings(&view(cluster), now).join("\n")
}

#[test]
fn a_sink_without_progress_for_five_minutes_is_a_warning() {
    let mut cluster = cluster();
    cluster["sinks"] = json!([
        {"name": "kafka live", "progress_at": "2029-12-31T23:55:01Z"},
        {"name": "kafka stuck", "progress_at": "2029-12-31T23:55:00Z"},
    ]);
    let warnings = warnings(&cluster);
    assert!(warnings.starts_with("warning: the sink kafka stuck has stalled"));
    assert_eq!(warnings.lines().count(), 1);
}

#[test]
fn lost_redundancy_is_a_warning() {
    assert_eq!(warnings(&cluster()), "");
    let with = |field: &str, value: Value| {
        let mut cluster = cluster();
        cluster["nodes"][1][field] = value;
        warnings(&cluster)
    };
    let expiring = |at: &str| with("certificate", json!({"name": "peer", "expires_at": at}));
    for (warning, start) in [
        (with("state", json!("unreachable")), "voter 2 is unreachable"),
        (with("voter", json!(false)), "data centre b has a majority"),
        (expiring("2030-01-14T11:00:00Z"), "the peer certificate of node 2 expires at 2030-01-14"),
        (expiring("2029-01-01T00:00:00Z"), "the peer certificate of node 2 expired at"),
    ] {
        assert!(warning.starts_with(&format!("warning: {start}")), "{warning}");
    }
    assert_eq!(expiring("2030-01-16T00:00:00Z"), "");
}

#[test]
fn a_witness_that_cannot_outvote_one_site_is_a_warning() {
    let mut cluster = cluster();
    cluster["nodes"][3]["dc"] = json!("witness");
    assert!(warnings(&cluster).contains("the loss of site a stops sales"));
    cluster["nodes"][1]["voter"] = json!(false);
    assert_eq!(warnings(&cluster), "");
}

#[test]
fn one_data_centre_is_a_warning_only_after_a_recovery() {
    let mut cluster = cluster();
    cluster["nodes"] = json!([node(1, "a", "ready", 2), node(2, "a", "ready", 0)]);
    assert_eq!(warnings(&cluster), "");
    cluster["incarnation"] = json!(2);
    assert!(warnings(&cluster).contains("data centre a has a majority"));
}

#[test]
fn a_removal_shows_the_address_and_the_state_of_its_node() {
    let mut cluster = cluster();
    cluster["nodes"][2]["state"] = json!("unreachable");
    for (id, start) in [
        (3, "Remove node 3 (127.0.0.1:7402 in data centre b, unreachable) from"),
        (4, "Remove node 4 (127.0.0.1:7403 in data centre b, ready) from"),
    ] {
        let question = nodes::removal_question(&view(&cluster), id);
        assert!(question.starts_with(start), "{question}");
    }
}

#[test]
fn a_host_names_only_a_node_that_is_alone_there() {
    let mut cluster = cluster();
    cluster["nodes"][0]["peer_address"] = json!("10.0.0.11:7500");
    cluster["nodes"][1]["peer_address"] = json!("[fd00::1]:7500");
    let view = view(&cluster);
    let id_on = |host: &str| {
        let choice = NodeChoice::Host(host.parse().expect("a host"));
        choice.find(&view).map(|node| node.map(|node| node.id))
    };
    assert_eq!(id_on("10.0.0.11"), Ok(Some(1)));
    assert_eq!(id_on("FD00:0::1"), Ok(Some(2)));
    assert_eq!(id_on("10.0.0.1"), Ok(None));
    assert!(id_on("127.0.0.1").is_err_and(|why| why.contains("by its id")));
}

#[test]
fn a_removal_says_what_it_puts_at_risk() {
    let mut cluster = cluster();
    let question = nodes::removal_question(&view(&cluster), 2);
    assert!(question.contains("Data centre b will have a majority"), "{question}");
    let mut spare = node(5, "a", "ready", 0);
    spare["voter"] = json!(false);
    cluster["nodes"].as_array_mut().expect("nodes").push(spare);
    cluster["nodes"][1]["state"] = json!("diverged");
    let question = nodes::removal_question(&view(&cluster), 2);
    assert!(question.ends_with("keep a copy of its data."), "{question}");
}

#[test]
fn status_says_to_keep_the_voter_that_the_election_waits_for() {
    let mut cluster = cluster();
    cluster["nodes"][1]["state"] = json!("faulted");
    let warnings = |cluster: &Value| redundancy::warnings(&view(cluster), jiff::Timestamp::now());
    assert!(warnings(&cluster).concat().contains("voter 2 is faulted: restore or replace it"));
    assert!(status::check_no_voter_is_awaited(&view(&cluster)).is_ok());

    cluster["awaited_voter"] = json!(2);
    assert_eq!(warnings(&cluster).concat(), "");
    let advice = status::check_no_voter_is_awaited(&view(&cluster)).unwrap_err().to_string();
    assert!(advice.contains("Keep node 2 and its data"), "{advice}");
    assert!(advice.contains("stop all other nodes first"), "{advice}");
    assert!(advice.contains("a majority together with node 2"), "{advice}");
}

/// The cluster without a quorum for its sales, after `field` of node 2 has changed to `value`.
fn without_quorum(field: &str, value: Value) -> Value {
    let mut cluster = cluster();
    set_for_shards(&mut cluster, "has_quorum", &json!(false));
    cluster["nodes"][1][field] = value;
    cluster
}

/// The warnings and the error of `qiang status` that can have advice for a node.
fn advice(cluster: &Value) -> String {
    let view = view(cluster);
    let error = status::check_health(&view).err().map(|failure| failure.to_string());
    let lines = status::node_problems(&view)
        .into_iter()
        .chain(sales::lines(&view))
        .chain([warnings(cluster)])
        .chain(error);
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn without_a_quorum_status_says_to_keep_a_faulted_or_stalled_voter_running() {
    let faulted = without_quorum("state", json!("faulted"));
    let mut stalled = without_quorum("disk_stalled", json!(true));
    stalled["nodes"][1]["memory_full"] = json!(true);
    let mut blocked = stalled.clone();
    blocked["not_selling"] = json!({"cause": "disk_stalled", "detail": "syncs hang on node 2"});

    for mut cluster in [faulted, stalled, blocked] {
        for responding_node in [1, 2] {
            cluster["told_by"] = json!(responding_node);
            let failure = status::check_health(&view(&cluster)).unwrap_err();
            assert_eq!(failure.exit_code(), 6);
            let steps =
                "replace it, start the voters that are down, wait ten seconds, and then ask each";
            for part in ["Keep node 2 running", steps] {
                assert!(failure.to_string().contains(part), "{failure}");
            }

            let advice = advice(&cluster);
            for harmful in ["restore", "repair or replace", "stop the node"] {
                assert!(!advice.to_lowercase().contains(harmful), "{advice}");
            }
        }
    }
}

#[test]
fn status_fails_if_full_memory_or_disks_stop_sales() {
    for cause in [Cause::MemoryFull, Cause::DiskFull] {
        let mut cluster = cluster();
        cluster["not_selling"] = json!({"cause": cause.as_str(), "detail": "why"});

        let failure = status::check_health(&view(&cluster)).unwrap_err();
        assert_eq!(failure.exit_code(), 6);
        assert_eq!(failure.to_string(), "sales have stopped: why");
    }
}

#[test]
fn while_the_others_sell_status_fails_only_on_the_node_that_has_stopped_working() {
    let mut faulted = cluster();
    faulted["nodes"][1]["fault"] = json!("a write has failed");
    let mut stopped = cluster();
    stopped["shards"][0]["replicas"][1]["stopped"] = json!("a task has ended");

    for mut cluster in [faulted, stopped] {
        cluster["told_by"] = json!(1);
        assert!(status::check_health(&view(&cluster)).is_ok());

        cluster["told_by"] = json!(2);
        let failure = status::check_health(&view(&cluster)).unwrap_err();
        assert_eq!(failure.exit_code(), 6);
        assert!(failure.to_string().starts_with("node 2 has stopped working"), "{failure}");
    }
}

#[test]
fn a_faulted_voter_is_kept_even_if_no_running_node_lists_it_as_a_voter() {
    let mut cluster = without_quorum("state", json!("faulted"));
    cluster["nodes"][1]["voter"] = json!(false);
    assert!(advice(&cluster).contains("Keep node 2 running"));

    // A learner cannot be elected, so no election waits for it.
    cluster["meta"]["planned_voters"] = json!([1, 3, 4]);
    assert!(!advice(&cluster).contains("Keep node 2"));
}

#[test]
fn an_unreachable_voter_is_still_restored_beside_a_voter_that_is_kept() {
    let mut cluster = without_quorum("state", json!("faulted"));
    cluster["nodes"][2]["state"] = json!("unreachable");

    let advice = advice(&cluster);
    for part in ["voter 3 is unreachable: restore", "Restore the unreachable", "Keep node 2"] {
        assert!(advice.contains(part), "{advice}");
    }
}

#[test]
fn a_stalled_voter_may_be_replaced_while_the_sales_have_a_quorum() {
    let mut cluster = cluster();
    cluster["nodes"][1]["disk_stalled"] = json!(true);
    cluster["meta"]["has_quorum"] = json!(false);

    let advice = advice(&cluster);
    assert!(advice.contains("repair or replace it") && !advice.contains("Keep"), "{advice}");
}

#[test]
fn an_awaited_or_diverged_voter_gets_only_its_own_advice() {
    let mut awaited = without_quorum("state", json!("faulted"));
    awaited["awaited_voter"] = json!(2);
    let mut diverged = without_quorum("state", json!("faulted"));
    diverged["nodes"][1]["diverged"] = json!("replace node 2");
    diverged["meta"]["replicas"][1]["stopped"] = json!("diverged: replace node 2");

    for (cluster, own) in [(awaited, "Keep node 2 and its data"), (diverged, "replace node 2")] {
        let advice = advice(&cluster);
        assert!(advice.contains(own) && !advice.contains("ask each"), "{advice}");
    }
}

#[test]
fn while_the_election_waits_status_does_not_say_to_start_every_voter() {
    let mut cluster = without_quorum("state", json!("faulted"));
    cluster["awaited_voter"] = json!(3);

    let advice = advice(&cluster);
    assert!(advice.contains("Keep node 2 running"), "{advice}");
    assert!(!advice.contains("start the voters that are down"), "{advice}");
}

#[test]
fn the_status_of_a_single_faulted_node_does_not_refer_to_other_nodes() {
    let mut cluster = without_quorum("state", json!("faulted"));
    cluster["nodes"] = json!([cluster["nodes"][1]]);
    cluster["nodes"][0]["fault"] = json!("No space left on device");

    let advice = advice(&cluster);
    assert!(advice.ends_with("Keep its data, and repair its disk. Then restart it"), "{advice}");
    assert!(!advice.contains("replace") && !advice.contains("unreachable"), "{advice}");
}

#[test]
fn status_reports_a_diverged_voter_beside_differing_replicas_without_other_advice() {
    let mut cluster = cluster();
    cluster["nodes"][1]["state"] = json!("diverged");
    cluster["nodes"][1]["diverged"] = json!("Keep node 2");
    cluster["differing_replicas"] = json!({"index": 9, "sides": [[1, 3], [4]]});
    assert_eq!(redundancy::warnings(&view(&cluster), jiff::Timestamp::now()).concat(), "");

    let report = check_replicas_agree(&view(&cluster)).unwrap_err().to_string();
    assert!(report.contains("Keep node 2") && report.contains("nodes [1, 3] and [4]"), "{report}");
}

#[test]
fn status_mentions_the_protocol_only_during_an_upgrade() {
    let notice = |protocol: u16, held: bool| {
        let mut cluster = cluster();
        cluster["protocol"] = json!(protocol);
        cluster["upgrade"] =
            json!({"newest_protocol": 15, "rollback_possible": protocol == 14, "held": held});
        upgrade::rollback_notice(&view(&cluster)).unwrap_or_default()
    };
    assert!(notice(14, true).ends_with("is possible until `qiang raft finalize-upgrade`"));
    assert!(notice(14, false).contains("is possible until 10 s after all nodes are ready"));
    assert!(notice(12, true).ends_with("is not possible"));
    assert_eq!(notice(15, true), "");
    assert_eq!(upgrade::rollback_notice(&view(&cluster())), None);
}

#[test]
fn control_characters_in_names_are_replaced() {
    let mut cluster = cluster();
    cluster["nodes"][0]["name"] = json!("\u{1b}[2J");
    assert!(!status::rows(&view(&cluster)).contains('\u{1b}'));
}

#[test]
fn a_group_without_a_quorum_is_exit_code_6_and_named() {
    let mut cluster = cluster();
    assert!(status::check_quorum(&view(&cluster)).is_ok());
    // An unknown quorum does not count as lost.
    cluster["shards"][0]["has_quorum"] = json!(null);
    assert!(status::check_quorum(&view(&cluster)).is_ok());
    set_for_shards(&mut cluster, "has_quorum", &json!(false));
    cluster["meta"]["has_quorum"] = json!(false);
    let failure = status::check_quorum(&view(&cluster)).unwrap_err();
    let advice = "meta. All nodes respond, so check the speed of their disks";
    assert!(failure.to_string().contains(advice), "{failure}");
    cluster["nodes"][2]["state"] = json!("unreachable");
    let failure = status::check_quorum(&view(&cluster)).unwrap_err();
    assert_eq!(failure.exit_code(), 6);
    assert_eq!(
        failure.to_string(),
        "2 of 2 groups have no leader with a quorum: sales, meta. Restore the unreachable \
         nodes; if a data centre is permanently lost, see `qiang raft recover --help`"
    );
}

#[test]
fn shards_on_one_log_are_one_group() {
    let mut cluster = cluster();
    cluster["shards"] = (0..16).map(|shard| group(Some(shard), None, &[1])).collect();
    let failure = status::check_quorum(&view(&cluster)).unwrap_err().to_string();
    let named = "1 of 2 groups have no leader with a quorum: sales.";
    assert!(failure.starts_with(named), "{failure}");
}

#[test]
fn an_excluded_node_does_not_report_lost_quorum() {
    let mut cluster = cluster();
    cluster["meta"]["has_quorum"] = json!(false);
    let args = recovery::RecoverArgs { dc: "a".to_owned(), lost_nodes: Vec::new(), force: false };
    for (state, duty, why) in [
        ("fenced", json!("serves"), "node 1 is out of the cluster"),
        ("removed", json!(null), "node 1 is out of the cluster"),
        ("joining", json!(null), "node 1 waits to be added"),
    ] {
        cluster["nodes"][0]["state"] = json!(state);
        cluster["nodes"][0]["duty"] = duty;
        let failure = status::check_quorum(&view(&cluster)).unwrap_err();
        assert_eq!(failure.exit_code(), 6);
        assert!(failure.to_string().starts_with(why), "{failure}");
        assert!(recovery::confirmation_text(&view(&cluster), &args).contains(why));
        assert!(leaders::describe_plan(&[], &view(&cluster)).contains(why));
    }
}

#[test]
fn the_reason_of_a_fault_is_printed() {
    let mut cluster = cluster();
    cluster["nodes"][1]["fault"] = json!("no space left on device");
    cluster["nodes"][2]["fenced"] = json!("incarnation 2 has begun");
    assert_eq!(
        status::node_problems(&view(&cluster)),
        ["node 2: no space left on device", "node 3: incarnation 2 has begun"]
    );
}

#[test]
fn the_remedy_for_an_interrupted_recovery_is_another_recovery() {
    let mut cluster = cluster();
    cluster["nodes"][2]["problem"] = json!(qiang_raft::IN_RECOVERY);
    cluster["meta"]["has_quorum"] = json!(false);
    let view = view(&cluster);
    let error = status::check_quorum(&view).unwrap_err().to_string();
    for text in [status::node_problems(&view).concat(), error] {
        assert!(text.ends_with("run `qiang raft recover` again"), "{text}");
    }
}

#[test]
fn a_shorter_retention_is_no_remedy_for_the_memory_of_a_stalled_node() {
    let mut cluster = cluster();
    cluster["nodes"][0]["memory_full"] = json!(true);
    let advice = |cluster: &Value| status::node_problems(&view(cluster)).concat();
    assert!(advice(&cluster).ends_with("or lower order_retention_ms"));
    cluster["nodes"][0]["disk_stalled"] = json!(true);
    assert!(advice(&cluster).ends_with("refused: repair its stalled disk, or stop the node"));
}

/// The cluster while node 5 replaces node 2 in shard 0.
fn joining() -> Value {
    let mut cluster = cluster();
    cluster["nodes"].as_array_mut().unwrap().push(node(5, "a", "joining", 0));
    cluster["shards"][0]["planned_voters"] = json!([1, 3, 4, 5]);
    cluster
}

#[test]
fn a_node_has_joined_when_it_has_its_planned_role_in_every_group() {
    let mut cluster = joining();
    let stage = |cluster: &Value| {
        let stage = nodes::joined(&view(cluster), 5, false).unwrap();
        (stage.done, stage.total, stage.moved)
    };
    assert_eq!(stage(&cluster), (0, 2, 0));
    let replica = json!({"node": 5, "applied_index": 4});
    cluster["meta"]["learners"] = json!([5]);
    cluster["meta"]["replicas"][0] = replica.clone();
    assert_eq!(stage(&cluster), (1, 2, 4));
    // A voter has not joined until its replica is reported.
    cluster["shards"][0]["voters"] = json!([1, 3, 4, 5]);
    assert_eq!(stage(&cluster), (1, 2, 4));
    cluster["shards"][0]["replicas"][1] = replica;
    assert_eq!(stage(&cluster), (2, 2, 8));
    let learner = nodes::joined(&view(&cluster), 5, true).unwrap();
    assert_eq!((learner.done, learner.total), (1, 1));
}

#[test]
fn waiting_for_a_concurrently_removed_node_fails() {
    let failure = nodes::joined(&view(&cluster()), 5, false).unwrap_err();
    assert_eq!(failure.exit_code(), 1);
}

#[test]
fn a_node_has_left_only_when_the_desired_state_omits_it() {
    let mut cluster = cluster();
    let done = |cluster: &Value| nodes::left(&view(cluster), 4).done;
    assert_eq!(done(&cluster), 0);
    for group in ["/shards/0", "/shards/1", "/meta"] {
        cluster.pointer_mut(group).unwrap()["voters"] = json!([1, 2, 3]);
    }
    cluster["shards"][0]["learners"] = json!([4]);
    assert_eq!(done(&cluster), 1);
    cluster["shards"][0]["learners"] = json!([]);
    assert_eq!(done(&cluster), 1);
    cluster["nodes"].as_array_mut().unwrap().pop();
    assert!(nodes::left(&view(&cluster), 4).is_over());
}

#[test]
fn a_node_is_drained_when_it_leads_nothing_not_even_the_meta_group() {
    let mut cluster = cluster();
    cluster["shards"][0]["planned_leader"] = json!(3);
    let done = |cluster: &Value| nodes::drained(&view(cluster), 1).unwrap().done;
    assert_eq!(done(&cluster), 0);
    cluster["shards"][0]["leader"] = json!(3);
    assert_eq!(done(&cluster), 1);
    cluster["meta"]["leader"] = json!(2);
    assert!(nodes::drained(&view(&cluster), 1).unwrap().is_over());
    // No other node can lead the shards, so waiting would not help.
    cluster["shards"][0]["planned_leader"] = json!(1);
    assert_eq!(nodes::drained(&view(&cluster), 1).unwrap_err().exit_code(), 6);
}

#[test]
fn shards_are_transferred_when_their_new_leader_leads_them() {
    let mut cluster = cluster();
    let stage = |cluster: &Value| leaders::transferred(&view(cluster), 3).unwrap();
    set_for_shards(&mut cluster, "planned_leader", &json!(3));
    assert_eq!(stage(&cluster), Stage::of(0, 1));
    set_for_shards(&mut cluster, "leader", &json!(3));
    assert_eq!(stage(&cluster), Stage::of(1, 1));
    cluster["shards"][0]["planned_leader"] = json!(4);
    assert!(leaders::transferred(&view(&cluster), 3).is_err());
}

#[test]
fn leaders_have_moved_when_every_shard_is_led_as_planned() {
    let mut cluster = cluster();
    assert!(leaders::is_move_planned(&view(&cluster), "a"));
    assert!(!leaders::is_move_planned(&view(&cluster), "b"));
    cluster["preferred_dc"] = json!("b");
    cluster["shards"][0]["planned_leader"] = json!(3);
    assert!(!leaders::is_move_planned(&view(&cluster), "b"));
    cluster["shards"][1]["planned_leader"] = json!(4);
    assert!(leaders::is_move_planned(&view(&cluster), "b"));
    assert_eq!(leaders::moved(&view(&cluster)).done, 0);
    cluster["shards"][0]["leader"] = json!(3);
    cluster["shards"][1]["leader"] = json!(4);
    assert!(leaders::moved(&view(&cluster)).is_over());
}

#[test]
fn a_handover_lasts_until_the_new_leader_accepts_writes() {
    let mut cluster = cluster();
    assert!(!status::may_be_in_handover(&view(&cluster)));

    cluster["not_selling"] = json!({"cause": "no_leader", "detail": "no leader accepts writes"});
    assert!(!leaders::moved(&view(&cluster)).is_over());
    assert!(!leaders::transferred(&view(&cluster), 1).unwrap().is_over());
    assert!(status::may_be_in_handover(&view(&cluster)));

    // The meta group's leader moves a moment later.
    cluster["not_selling"] = json!(null);
    cluster["meta"]["has_quorum"] = json!(false);
    assert!(status::may_be_in_handover(&view(&cluster)));

    for lost in [2, 3] {
        cluster["nodes"][lost]["state"] = json!("unreachable");
    }
    assert!(!status::may_be_in_handover(&view(&cluster)));
}

#[test]
fn a_node_with_an_older_protocol_needs_a_newer_binary_and_no_replacement() {
    let mut cluster = cluster();
    cluster["nodes"][2]["state"] = json!("outdated");
    cluster["nodes"][2]["problem"] = json!("node 3 speaks protocol 20, not 21");
    let problems = status::node_problems(&view(&cluster));
    assert!(
        problems[0].contains("protocol 20, not 21): keep its data, and restart"),
        "{problems:?}"
    );
    let warnings = redundancy::warnings(&view(&cluster), jiff::Timestamp::now());
    assert!(warnings.is_empty(), "{warnings:?}");

    set_for_shards(&mut cluster, "has_quorum", &json!(false));
    let error = status::check_quorum(&view(&cluster)).unwrap_err().to_string();
    assert!(error.contains("Restart the outdated nodes") && !error.contains("recover"), "{error}");
}

/// Node 3 leads in place of node 1, whose `field` has changed to `value`.
fn with_stand_in(field: &str, value: Value) -> Value {
    let mut cluster = cluster();
    set_for_shards(&mut cluster, "planned_leader", &json!(1));
    set_for_shards(&mut cluster, "leader", &json!(3));
    cluster["nodes"][0]["disk_stalled"] = json!(false);
    cluster["nodes"][0][field] = value;
    cluster
}

#[test]
fn a_move_names_another_voter_only_if_the_planned_leader_cannot_lead() {
    for (field, value, substitute) in [
        ("state", json!("unreachable"), Some(2)),
        ("state", json!("faulted"), Some(2)),
        ("disk_stalled", json!(true), Some(2)),
        ("disk_slow", json!(true), Some(2)),
        ("state", json!("ready"), None),
    ] {
        let view = view(&with_stand_in(field, value));
        assert_eq!(leaders::substitute_leader(&view, "a"), substitute, "{field}");
        assert_eq!(leaders::substitute_leader(&view, "b"), None, "{field}");
    }
}

#[test]
fn a_move_to_another_data_centre_avoids_a_stalled_voter_there() {
    let mut cluster = cluster();
    cluster["nodes"][2]["disk_stalled"] = json!(true);
    assert_eq!(leaders::substitute_leader(&view(&cluster), "b"), Some(4));
}

#[test]
fn a_move_keeps_a_stand_in_that_already_leads_in_the_data_centre() {
    let mut cluster = with_stand_in("state", json!("unreachable"));
    cluster["nodes"][2]["dc"] = json!("a");
    assert_eq!(leaders::substitute_leader(&view(&cluster), "a"), Some(3));
}

#[test]
fn a_move_names_no_drained_node_and_no_learner() {
    let mut drained = with_stand_in("state", json!("unreachable"));
    let mut learner = drained.clone();
    drained["nodes"][1]["duty"] = json!("drained");
    set_for_shards(&mut learner, "planned_voters", &json!([1, 3, 4]));

    for cluster in [drained, learner] {
        assert_eq!(leaders::substitute_leader(&view(&cluster), "a"), None);
    }
}

#[test]
fn a_change_of_the_primary_does_not_wait_for_a_planned_leader_that_is_down() {
    let is_over = |state: &str| {
        let view = view(&with_stand_in("state", json!(state)));
        primary::changed(&view, None).unwrap().is_over()
    };
    assert!(is_over("unreachable"));
    assert!(!is_over("ready"));
}

#[test]
fn a_plan_has_a_row_for_each_group() {
    let lead = json!({"from": 1, "to": 5});
    let of_shard =
        |shard: u16| json!({"group": shard.to_string(), "add": [5], "remove": [1], "lead": lead});
    let meta = json!({"group": "meta", "add": [], "remove": [], "lead": null});
    let moves: Vec<Value> = (0..16).map(of_shard).chain([meta]).collect();
    let moves: Vec<_> = serde_json::from_value(moves.into()).expect("moves");
    let expected = "\
GROUP   TO NODES   FROM NODES   LEADER
sales   5          1            1 -> 5
meta    -          -            -";
    assert_eq!(leaders::describe_plan(&moves, &view(&cluster())), expected);
}

#[test]
fn an_empty_plan_still_lists_problems() {
    let mut cluster = cluster();
    let describe_plan = |cluster: &Value| leaders::describe_plan(&[], &view(cluster));
    assert_eq!(describe_plan(&cluster), "everything is where it should be");
    set_for_shards(&mut cluster, "leader", &json!(1));
    set_for_shards(&mut cluster, "planned_leader", &json!(4));
    cluster["nodes"][3]["state"] = json!("unreachable");
    cluster["meta"]["has_quorum"] = json!(false);
    let expected = "\
a rebalance moves nothing
problems, as seen by node 1:
  node 4 is unreachable
  group sales does not have its planned leader yet
  group meta has no leader with a quorum";
    assert_eq!(describe_plan(&cluster), expected);
}

#[test]
fn progress_names_an_unreachable_planned_leader() {
    let mut cluster = cluster();
    set_for_shards(&mut cluster, "planned_leader", &json!(4));
    cluster["nodes"][3]["state"] = json!("unreachable");
    let stage = leaders::transferred(&view(&cluster), 4).unwrap();
    assert_eq!(
        Progress::new("to node 4".to_owned(), "steps").text(&stage),
        "to node 4 (node 4 is unreachable, and leads only once it is back)"
    );
}

#[test]
fn progress_names_the_stalled_disk_of_a_planned_leader() {
    let mut cluster = cluster();
    set_for_shards(&mut cluster, "planned_leader", &json!(4));
    cluster["nodes"][3]["disk_stalled"] = json!(true);
    let stage = leaders::transferred(&view(&cluster), 4).unwrap();
    assert_eq!(
        stage.blocked_by.unwrap(),
        "node 4 has a stalled disk, and leads only once that is healthy"
    );
}

#[test]
fn a_forced_recovery_says_whether_it_waits_or_sells_at_once() {
    let args = recovery::RecoverArgs { dc: "b".to_owned(), lost_nodes: Vec::new(), force: true };
    for (protocol, expected) in [(20, "sells at once"), (21, "sells nothing until then")] {
        let mut cluster = cluster();
        cluster["protocol"] = json!(protocol);
        let question = recovery::confirmation_text(&view(&cluster), &args);
        assert!(question.contains(expected), "{question}");
    }
}

#[test]
fn recovery_lists_excluded_nodes_before_and_after() {
    let question = |force| {
        let args = recovery::RecoverArgs { dc: "b".to_owned(), lost_nodes: Vec::new(), force };
        recovery::confirmation_text(&view(&cluster()), &args)
    };
    let plain = question(false);
    assert!(plain.contains("data centre b alone") && plain.contains("nodes 1 and 2"), "{plain}");
    assert!(!plain.contains("acknowledged"), "{plain}");
    let forced = question(true);
    assert!(forced.contains("acknowledged grabs may be lost"), "{forced}");
    let recovered =
        json!({"incarnation": 2, "survivors": [3, 4], "abandoned": [1, 2], "groups": 17});
    assert_eq!(
        recovery::summary(&serde_json::from_value(recovered).expect("a recovery")),
        "the cluster continues with nodes 3 and 4; nodes 1 and 2 are out of the cluster. This is incarnation 2"
    );
    let mut cluster = cluster();
    cluster["meta"]["has_quorum"] = json!(false);
    assert_eq!(recovery::recovered_groups(&view(&cluster)).done, 1);
}

#[test]
fn a_recovery_ends_only_when_the_node_knows_its_new_generation() {
    let is_over = |cluster: &Value| recovery::recovered_groups(&view(cluster)).is_over();
    let mut cluster = cluster();
    assert!(!is_over(&cluster));
    cluster["generation"] = json!({"id": "c-2", "history": "h", "has_changes": false, "orders": 0});
    assert!(is_over(&cluster));
}

#[test]
fn numbers_are_joined_with_commas_and_and() {
    assert_eq!(listed(&[]), "no nodes");
    assert_eq!(listed(&[1]), "node 1");
    assert_eq!(listed(&[1, 2, 5]), "nodes 1, 2 and 5");
}

#[test]
fn invalid_numbers_and_missing_flags_are_usage_errors() {
    for line in [
        "qiang raft",
        "qiang raft add-node",
        "qiang raft add-node 0 --address n:1 --dc a",
        "qiang raft add-node 5 --dc a",
        "qiang raft add-node 5 --address n:1",
        "qiang raft remove-node x",
        "qiang raft remove-node",
        "qiang raft remove-node 4 --host 10.1.0.1",
        "qiang raft transfer-leader 0",
        "qiang raft transfer-leader 3 2",
        "qiang raft transfer-leader",
        "qiang raft move-leaders",
        "qiang raft drain",
        "qiang raft recover",
        "qiang raft status",
        "qiang raft snapshot save backup.qiang",
    ] {
        let error = Cli::try_parse_from(line.split(' ')).unwrap_err();
        assert_eq!(error.exit_code(), 2, "{line}");
    }
}
