//! The audit trail in a cluster: forwarded changes keep their token's name, and all nodes have the
//! same trail after a failover and a restart. A leader move, a removal and a recovery are recorded.

use super::FAILS_OVER_WITHIN;
use crate::http::audit::{changed, entries, summary};
use crate::http::roles::token;
use qiang_tests::{Client, Cluster, Node, Response, wait_until};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

const NODES: [u64; 3] = [1, 2, 3];

/// A client of one node, whose token is named after that node.
fn client(cluster: &Cluster, id: u64) -> Client {
    cluster.node(id).with_token(&token(&format!("via-{id}")))
}

/// Waits until all nodes vote in both groups. Returns the leader of the shards.
#[track_caller]
fn wait_for_voters(cluster: &Cluster) -> u64 {
    wait_until(FAILS_OVER_WITHIN, "all nodes vote", || {
        let shown = client(cluster, 1).get("/v1/cluster").expect(200);
        let votes = |group: &Value| group["voters"] == json!(NODES) && group["changing"] != true;
        let is_settled = votes(&shown["shards"][0]) && votes(&shown["meta"]);
        let leader = shown["shards"][0]["leader"].as_u64();
        leader.filter(|_| is_settled).ok_or(shown.to_string())
    })
}

/// Waits until the node has caught up with a leader, and returns its trail.
#[track_caller]
fn current_trail(client: &Client) -> Vec<Value> {
    wait_until(FAILS_OVER_WITHIN, "the node has caught up", || {
        let response = client.get("/v1/audit?limit=1");
        let is_current = response.json()["stale"] == false;
        is_current.then_some(()).ok_or(response.to_string())
    });
    entries(client, "")
}

#[test]
fn every_node_has_the_same_trail_after_forwarding_a_failover_and_a_restart() {
    let file = NamedTempFile::new().expect("a temporary file");
    let line = |id| format!("via-{id} admin {}\n", token(&format!("via-{id}")));
    std::fs::write(&file, NODES.map(line).concat()).expect("written");
    let builder = |id| {
        let tokens = format!("@{}", file.path().display());
        let builder = Node::builder().node_id(id, "a");
        builder.env("QIANG_HTTP__TOKENS", &tokens)
    };
    let mut cluster = Cluster::of_one(builder(1));
    client(&cluster, 1).promotion("A").quantity(10).create();
    let mut expected = vec!["via-1 promotion.created A".to_owned()];
    for id in [2, 3] {
        let node = cluster.start_joining(builder(id));
        let body = json!({"node_id": id, "address": node.peer_address(), "dc": "a"});
        wait_until(FAILS_OVER_WITHIN, "the node is added", || {
            let response = client(&cluster, 1).post("/v1/cluster/nodes", &body);
            let is_added = response.status == 200;
            is_added.then_some(()).ok_or(response.to_string())
        });
        cluster.adopt(node);
        expected.push("via-1 cluster.node_added".to_owned());
    }
    let leader = wait_for_voters(&cluster);

    for (version, id) in (0..).zip(NODES) {
        let (via, order) = (client(&cluster, id), format!("o-{id}"));
        let grab = via.grab(&order, "alice").of("A", 1);
        grab.granted_within(FAILS_OVER_WITHIN);
        via.order(&order).confirm().expect(200);
        let refund = json!({"reason": "user", "refund": true});
        via.order(&order).cancel_with(&refund).expect(200);
        expected.push(format!("via-{id} order.refunded {order}"));
        assert_eq!(summary(&entries(&via, "")), expected);
        let config = json!({"version": version, "grab_concurrency": 100 + id});
        via.put("/v1/config", &config).expect(200);
        expected.push(format!("via-{id} config.changed"));
        assert_eq!(summary(&entries(&via, "")), expected);
    }
    let follower = leader % 3 + 1;
    let drain = format!("/v1/cluster/nodes/{follower}/drain");
    let via = client(&cluster, follower);
    via.post(&drain, &json!({"drain": true})).expect(200);
    let before = entries(&via, "");
    let drained = before.last().expect("an entry");
    let duty =
        json!({"field": format!("nodes.{follower}.duty"), "old": "serves", "new": "drained"});
    assert_eq!(drained["changes"], json!([duty]));
    assert_eq!(drained["by"], format!("via-{follower}"));

    cluster.node_mut(leader).kill();
    let grab = via.grab("after", "alice").of("A", 1);
    grab.granted_within(FAILS_OVER_WITHIN);
    via.promotion_by_id("A").stop().expect(200);
    let after = current_trail(&via);
    assert_eq!(after[..before.len()], before);
    let stopped = format!("via-{follower} promotion.stopped A");
    assert_eq!(summary(&after[before.len()..]), [stopped]);

    // The last node has no quorum, and still serves what it has.
    cluster.node_mut(follower % 3 + 1).kill();
    wait_until(FAILS_OVER_WITHIN, "the trail is marked as stale", || {
        let page = via.get("/v1/audit").expect(200);
        assert_eq!(page["entries"], json!(after));
        (page["stale"] == true).then_some(()).ok_or(String::new())
    });
    cluster.node_mut(follower).kill();
    for id in NODES {
        cluster.node_mut(id).launch(false);
    }
    for id in NODES {
        cluster.node_mut(id).wait_ready();
        assert_eq!(current_trail(&client(&cluster, id)), after, "node {id}");
    }
    check_operator_commands(&mut cluster, follower);
}

/// Sends a change of the cluster until it is applied. Returns the revision of the change, or `None`
/// after a 504: that attempt may have committed, and a retry then gets a later revision. After a
/// removal, the retry may instead find the node gone.
#[track_caller]
fn apply(what: &str, send: impl Fn() -> Response) -> Option<u64> {
    let mut may_have_committed = false;
    wait_until(FAILS_OVER_WITHIN, what, || {
        let response = send();
        may_have_committed |= response.status == 504;
        match response.status {
            200 | 404 if may_have_committed => Ok(None),
            200 => Ok(Some(revision_of(&response.json()))),
            _ => Err(response.to_string()),
        }
    })
}

#[track_caller]
fn revision_of(value: &Value) -> u64 {
    value["revision"].as_u64().expect("a revision")
}

/// Moves the leader, removes the `drained` node, and recovers the cluster on the new leader alone.
/// Each command adds its records once, also if it is repeated.
fn check_operator_commands(cluster: &mut Cluster, drained: u64) {
    let status = |client: &Client| client.get("/v1/cluster").expect(200);
    let planned = status(&client(cluster, drained))["shards"][0]["planned_leader"].as_u64();
    let old = planned.expect("a planned leader");
    let new = NODES.into_iter().find(|id| ![old, drained].contains(id));
    let new = new.expect("a third node");
    let (via_old, via_new) = (client(cluster, old), client(cluster, new));
    let earlier = current_trail(&via_new).len();

    let lead = || via_old.post("/v1/cluster/shards/0/leader", &json!({"node_id": new}));
    let moved = apply("the leader is moved", lead);
    apply("the move is repeated", lead);
    let remove = || via_old.delete(&format!("/v1/cluster/nodes/{drained}"));
    let removed = apply("the node is removed", remove);
    wait_until(FAILS_OVER_WITHIN, "the removal is repeated", || {
        let response = remove();
        let is_done = matches!(response.status, 200 | 404);
        is_done.then_some(()).ok_or(response.to_string())
    });
    wait_until(FAILS_OVER_WITHIN, "the node has left", || {
        let shown = status(&via_new);
        let has_left = shown["removed"] == json!([drained]);
        has_left.then_some(()).ok_or(shown.to_string())
    });
    for id in [old, drained] {
        cluster.node_mut(id).kill();
    }
    let recover = json!({"dc": "a", "lost_nodes": [old]});
    wait_until(FAILS_OVER_WITHIN, "the cluster is recovered", || {
        let response = via_new.post("/v1/cluster/recover", &recover);
        let is_done = response.status == 200;
        is_done.then_some(()).ok_or(response.to_string())
    });

    let mut found = current_trail(&via_new).split_off(earlier);
    let revisions: Vec<u64> = found.iter().map(revision_of).collect();
    assert!(revisions.is_sorted_by(|a, b| a < b), "{found:?}");
    for (recorded, returned) in revisions.into_iter().zip([moved, removed]) {
        if let Some(returned) = returned {
            assert_eq!(recorded, returned, "{found:?}");
        }
    }
    for entry in &mut found {
        let fields = entry.as_object_mut().expect("an object");
        fields.retain(|name, _| !["cursor", "at", "revision"].contains(&name.as_str()));
    }
    let (by_old, by_new) = (format!("via-{old}"), format!("via-{new}"));
    let leaves = |id, duty| changed(&format!("nodes.{id}.duty"), duty, "leaving");
    let remaining = [old.min(new), old.max(new)];
    let expected = json!([
        {"by": by_old, "action": "cluster.leader_moved", "node_id": new,
         "changes": [changed("leader", old, new)]},
        {"by": by_old, "action": "cluster.node_removed", "node_id": drained, "force": false,
         "changes": [leaves(drained, "drained"), changed("voters", NODES, remaining)]},
        {"by": by_new, "action": "cluster.recovered", "dc": "a", "changes": []},
        {"by": by_new, "action": "cluster.node_removed", "node_id": old, "force": true,
         "changes": [leaves(old, "serves"), changed("voters", remaining, [new])]},
    ]);
    assert_eq!(json!(found), expected);
}
