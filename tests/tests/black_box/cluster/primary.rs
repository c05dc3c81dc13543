//! A primary data centre: the loss and the return of the other one, a power cut, a planned move,
//! and the loss of the primary itself.

use super::{FAILS_OVER_WITHIN, buyers, qiang};
use qiang_tests::{Cluster, Node, NodeBuilder, Random, Run, wait_until};
use serde_json::{Value, json};

/// Four nodes with the primary a. Its timeout outlasts a stall of a busy machine, and is shorter
/// than the request timeout.
fn with_primary() -> Cluster {
    let cluster = Cluster::of_four_with(NodeBuilder::slow_to_elect);
    let arguments = ["raft", "primary", "--dc=a", "--timeout-ms=4000"];
    cluster.node(1).cli_with_slow_yes(&arguments).ok();
    cluster
}

/// Runs `qiang status` until it has the reports of all running nodes. It shows a stalled node
/// as unreachable.
#[track_caller]
fn status(cluster: &Cluster, id: u64) -> Run {
    wait_until(FAILS_OVER_WITHIN, "the running nodes respond", || {
        let status = qiang(cluster, id, &["status"]);
        let absent = status.stdout.matches("unreachable").count();
        let is_complete = absent + cluster.running().count() == 4;
        let text = status.to_string();
        is_complete.then_some(status).ok_or(text)
    })
}

/// The data centres of the voters.
fn voters(node: &Node) -> Vec<&'static str> {
    let voters = node.get("/v1/cluster").expect(200)["shards"][0]["voters"].take();
    let dc = |id: &Value| if id.as_u64() <= Some(2) { "a" } else { "b" };
    voters.as_array().expect("voters").iter().map(dc).collect()
}

#[track_caller]
pub(super) fn wait_for_state(node: &Node, state: &str) -> Value {
    wait_until(FAILS_OVER_WITHIN, state, || {
        let primary = node.get("/v1/cluster").json()["primary"].take();
        let is_reached = primary["state"] == state;
        is_reached.then(|| primary.clone()).ok_or(primary.to_string())
    })
}

#[track_caller]
fn assert_has_metric(node: &Node, line: &str) {
    let page = node.get("/metrics").text;
    assert!(page.lines().any(|found| found == line), "{line}: {page}");
}

/// The actions of the audit trail that concern the primary, oldest first.
fn switches(node: &Node) -> Vec<Value> {
    let actions = ["primary_changed", "continued_alone", "rejoined"];
    let query = actions.map(|action| format!("action=cluster.{action}"));
    let page = node.get(&format!("/v1/audit?{}", query.join("&"))).expect(200);
    let entries = page["entries"].as_array().expect("entries").iter();
    entries.map(|entry| entry["action"].clone()).collect()
}

fn kill(cluster: &mut Cluster, ids: [u64; 2]) {
    for id in ids {
        cluster.node_mut(id).kill();
    }
}

/// Starts nodes and waits until they respond. They need not be ready.
fn launch(cluster: &mut Cluster, ids: [u64; 2]) {
    for id in ids {
        cluster.node_mut(id).launch(false);
        wait_until(FAILS_OVER_WITHIN, "the node responds", || {
            let response = cluster.node(id).try_get("/livez");
            response.map(drop).map_err(|error| error.to_string())
        });
    }
}

#[test]
fn the_primary_sells_alone_until_the_other_site_is_back_which_then_has_every_grab() {
    let random = Random::from_environment();
    let mut cluster = with_primary();
    cluster.settle();
    let healthy = status(&cluster, 1);
    assert!(!healthy.stderr.contains("warning"), "{healthy}");
    assert_has_metric(cluster.node(1), "qiang_majority_in_one_dc 0");
    let history = |node: &Node| node.get("/v1/changes?limit=1").expect(200)["history"].take();
    let history_before = history(cluster.node(1));
    let buyers = buyers(&cluster, "p", &cluster.promotions(), &random);
    buyers.wait_for_sales(50);

    kill(&mut cluster, [3, 4]);
    assert_eq!(wait_for_state(cluster.node(1), "alone")["alone"]["dc"], "a");
    buyers.wait_for_sales(50);
    let alone = status(&cluster, 1);
    alone.ok();
    let warning = "warning: grabs are stored in one data centre, a, since";
    assert!(alone.stderr.contains(warning), "{alone}");
    assert_has_metric(cluster.node(1), "qiang_primary_alone 1");
    assert!(!alone.stderr.contains("overdue"), "{alone}");
    cluster.node(1).promotion("brief").payment_timeout_ms(1_000).create();
    cluster.node(1).grab("unpaid", "alice").of("brief", 1).granted();
    wait_until(FAILS_OVER_WITHIN, "the status has the overdue order", || {
        let warnings = status(&cluster, 2).stderr;
        let is_shown = warnings.contains("overdue orders keep their units");
        is_shown.then_some(()).ok_or(warnings)
    });

    launch(&mut cluster, [3, 4]);
    wait_for_state(cluster.node(1), "both");
    buyers.wait_for_sales(50);
    assert_eq!(history(cluster.node(3)), history_before);
    let expected = ["cluster.primary_changed", "cluster.continued_alone", "cluster.rejoined"];
    // Node 4 may have stored the last switch before node 3.
    let found = wait_until(FAILS_OVER_WITHIN, "node 3 has the switches", || {
        let found = switches(cluster.node(3));
        let text = format!("{found:?}");
        (found.len() >= expected.len()).then_some(found).ok_or(text)
    });
    assert_eq!(found, expected);

    kill(&mut cluster, [1, 2]);
    let recover =
        |flags: &[&str]| qiang(&cluster, 3, &[&["raft", "recover", "--dc=b"], flags].concat());
    recover(&[]).fails_naming(2, &["a is the primary", "last reached it at", "cannot know"]);
    let unforced = recover(&["--yes"]);
    assert!(unforced.stderr.contains("use --force"), "{}", unforced.stderr);
    recover(&["--yes", "--force"]).ok();
    qiang(&cluster, 3, &["raft", "take-over", "--yes"]).ok();
    buyers.wait_for_sales(50);
    let (sold, failed) = buyers.stop();
    assert!(failed.is_empty(), "{failed:?}");
    cluster.assert_has_sales(&sold);
    assert_eq!(cluster.node(3).get("/v1/cluster").expect(200)["primary"], Value::Null);
}

#[test]
fn right_after_a_forced_recovery_no_node_advises_starting_the_abandoned_primary() {
    let mut cluster = with_primary();
    cluster.settle();
    kill(&mut cluster, [1, 2]);

    qiang(&cluster, 3, &["raft", "recover", "--dc=b", "--yes", "--force"]).ok();

    // One survivor was a learner, so it may not have heard from the new leader yet.
    for id in [3, 4] {
        let readiness = cluster.node(id).get("/readyz").text;
        assert!(!readiness.contains("other data centre"), "{readiness}");

        let status = qiang(&cluster, id, &["status"]);
        status.ok();
        assert!(!status.stderr.contains("other data centre"), "{status}");
        assert!(status.stderr.contains("Recover them first"), "{status}");

        let check = qiang(&cluster, id, &["check"]);
        assert!(!check.stdout.contains("other data centre"), "{check}");
        assert!(check.stdout.contains("Recover the paid orders"), "{check}");
    }
}

#[test]
fn after_a_power_cut_the_primary_sells_alone_only_if_an_operator_confirms() {
    let mut cluster = with_primary();
    cluster.node(1).promotion("P").create();
    let confirm = ["raft", "primary", "--continue-alone", "--yes"];
    let needless = qiang(&cluster, 1, &confirm);
    assert!(needless.stderr.contains("is waiting for a confirmation"), "{}", needless.stderr);
    kill(&mut cluster, [1, 2]);
    kill(&mut cluster, [3, 4]);

    launch(&mut cluster, [1, 2]);
    wait_for_state(cluster.node(2), "waiting");
    // The request waits longer than the primary's timeout.
    let body = cluster.node(1).grab("o-1", "alice").of("P", 1).body();
    assert_eq!(cluster.node(1).try_post("/v1/grabs", &body).expect("a response").status, 503);
    status(&cluster, 2).fails_naming(6, &["--continue-alone"]);
    let unready = cluster.node(2).get("/readyz").text;
    assert!(unready.contains("has not reached the other data centre"), "{unready}");
    cluster.node(2).cli_with_slow_yes(&confirm[..3]).ok();
    cluster.node(1).grab("o-1", "alice").of("P", 1).granted_within(FAILS_OVER_WITHIN);

    // It was alone, so it needs no second confirmation.
    kill(&mut cluster, [1, 2]);
    launch(&mut cluster, [1, 2]);
    cluster.node(1).grab("o-2", "bob").of("P", 1).granted_within(FAILS_OVER_WITHIN);
}

/// `qiang status` advises this order of starts after a rollback of disks.
#[test]
fn sales_resume_with_one_voter_of_each_site() {
    let mut cluster = with_primary();
    cluster.node(1).promotion("tea").quantity(9).create();
    wait_until(FAILS_OVER_WITHIN, "the primary has the majority", || {
        let sites = voters(cluster.node(1));
        (sites == ["a", "a", "b"]).then_some(()).ok_or(format!("{sites:?}"))
    });
    cluster.settle();
    for id in 1..=4 {
        cluster.node_mut(id).kill();
    }

    cluster.node_mut(1).launch(false);
    let voter_of_b = wait_until(FAILS_OVER_WITHIN, "node 1 lists the voters", || {
        let status = qiang(&cluster, 1, &["status", "--stale", "-o", "json"]);
        let view: Value = serde_json::from_str(&status.stdout).map_err(|_| status.to_string())?;
        let mut nodes = view["nodes"].as_array().into_iter().flatten();
        let voter = nodes.find(|node| node["voter"] == true && node["dc"] == "b");
        voter.and_then(|node| node["id"].as_u64()).ok_or(status.to_string())
    });
    cluster.node_mut(voter_of_b).launch(false);

    cluster.node_mut(1).wait_ready();
    cluster.node(1).grab("ann", "ann").of("tea", 1).granted_within(FAILS_OVER_WITHIN);
}

#[test]
fn the_primary_is_moved_maintained_and_cleared_under_load() {
    let random = Random::from_environment();
    let mut cluster = with_primary();
    let buyers = buyers(&cluster, "m", &cluster.promotions(), &random);
    buyers.wait_for_sales(50);
    assert_eq!(voters(cluster.node(3)), ["a", "a", "b"]);

    qiang(&cluster, 1, &["raft", "primary", "--dc=b"]).ok();
    assert_eq!(voters(cluster.node(3)), ["a", "b", "b"]);
    for id in [1, 2] {
        cluster.node_mut(id).stop_gracefully();
    }
    assert_eq!(wait_for_state(cluster.node(3), "alone")["alone"]["dc"], "b");
    buyers.wait_for_sales(50);
    launch(&mut cluster, [1, 2]);

    qiang(&cluster, 3, &["raft", "primary", "--none"]).ok();
    assert_eq!(voters(cluster.node(3)), ["a", "a", "b", "b"]);
    buyers.wait_for_sales(50);
    let (sold, failed) = buyers.stop();
    assert!(failed.is_empty(), "{failed:?}");
    cluster.assert_has_sales(&sold);

    cluster.add_with(Node::builder().node_id(5, "witness").slow_to_elect());
    let refused = cluster.node(3).post("/v1/cluster/primary", &json!({"dc": "a"}));
    let problem = refused.refused(409, "cluster_refused");
    assert!(problem["detail"].to_string().contains("exclude each other"), "{problem}");
}
