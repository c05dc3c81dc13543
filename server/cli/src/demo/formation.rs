//! Forms a demo's cluster: starts the nodes, adds them, and waits until every group has its planned
//! voters and leader.
//!
//! Invariant: when data of an earlier demo is reused, no node is added twice, and nodes that a
//! recovery excluded stay excluded.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use qiang_api::reply::cluster_view::{ClusterView, GroupView};
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::print_stderr;
use serde_json::json;

use super::DemoOptions;
use super::home::DemoDir;
use super::ports::check_free;
use super::process::{DemoStartMode, NodeProcess, NodeSpec};

/// The time allowed for the cluster to form, including the replay of existing logs.
const FORMATION_TIMEOUT: Duration = Duration::from_mins(2);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The delay before the first progress message, and between later ones.
const QUIET_FOR: Duration = Duration::from_secs(5);

/// The demo fails after this many refused requests to add a node. It retries until then, because
/// the cluster may refuse a healthy node that responds slowly.
const REFUSALS_MAX: u32 = 10;

/// Starts every node. Nodes without data join through the first node, so it must be running first.
pub(super) async fn begin(
    options: &DemoOptions,
    nodes: &mut Vec<NodeProcess>,
    home: &DemoDir,
) -> Result<(), Failure> {
    let spec = |number| NodeSpec::of(number, options.layout(), options.base_port, home);
    for spec in (1..=options.nodes).map(spec) {
        check_free(spec.http)?;
        check_free(spec.peer)?;
    }

    let first = spec(1);
    let join = DemoStartMode::Join(first.peer);
    nodes.push(NodeProcess::start(first, DemoStartMode::Bootstrap)?);

    let mut waited = false;
    for number in 2..=options.nodes {
        let spec = spec(number);
        if !waited && !spec.data_dir.exists() {
            nodes[0].wait_alive().await?;
            waited = true;
        }
        nodes.push(NodeProcess::start(spec, join)?);
    }

    for node in nodes {
        node.wait_alive().await?;
    }
    Ok(())
}

/// Adds the nodes that are not yet members, and waits until every group has its planned voters and
/// leader. Returns the index of a node that is a member and can serve requests.
pub(super) async fn form(nodes: &mut [NodeProcess]) -> Result<usize, Failure> {
    let deadline = Instant::now() + FORMATION_TIMEOUT;
    let mut quiet_until = Instant::now() + QUIET_FOR;
    let mut added = AddedNodes::default();
    let ids: Vec<u64> = nodes.iter().map(|node| node.spec.id).collect();

    loop {
        for node in nodes.iter_mut() {
            node.check_alive()?;
        }

        let serving_view = fetch_cluster_view(nodes).await;
        let state = match &serving_view {
            Some((serving, view)) => {
                added.add_missing(nodes, *serving, view).await?;
                if is_formed(&ids, view) {
                    report_left_behind(&ids, view);
                    return Ok(*serving);
                }
                format!("{} of {} groups are ready", view.groups_as_planned(), view.groups_count())
            }
            None => "no node knows a leader of the cluster yet".to_owned(),
        };

        let now = Instant::now();
        if now >= deadline {
            return Err(Failure::Server(format!(
                "the cluster is not formed after {FORMATION_TIMEOUT:?}: {state}{}",
                nodes[0].last_log()
            )));
        }
        if now >= quiet_until {
            quiet_until = now + QUIET_FOR;
            print_stderr(format_args!("forming the cluster: {state}"));
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The index and view of the first node that can reach the meta group's leader.
async fn fetch_cluster_view(nodes: &[NodeProcess]) -> Option<(usize, ClusterView)> {
    for (index, node) in nodes.iter().enumerate() {
        if let Ok(view) = node.client.cluster(false).await
            && view.meta.has_quorum == Some(true)
            && view.revision > 0
        {
            return Some((index, view));
        }
    }
    None
}

/// The nodes that this demo has added.
#[derive(Default)]
struct AddedNodes {
    confirmed: BTreeSet<u64>,
    refusals: u32,
}

impl AddedNodes {
    /// Sends one request for each missing node. The next call retries those that failed.
    async fn add_missing(
        &mut self,
        nodes: &[NodeProcess],
        serving: usize,
        view: &ClusterView,
    ) -> Result<(), Failure> {
        let client = &nodes[serving].client;
        for spec in nodes.iter().map(|node| &node.spec) {
            let id = spec.id;
            // The serving node may have acknowledged an addition that its view does not show yet.
            // So check `confirmed` too.
            let is_known = view.node(id).is_some() || view.removed.contains(&id);
            if is_known || self.confirmed.contains(&id) {
                continue;
            }

            let body = json!({"node_id": id, "address": spec.peer.to_string(), "dc": spec.dc});
            let response = client.post("/v1/cluster/nodes", Some(&body)).await;
            self.on_response(id, response.map(drop))?;
        }
        Ok(())
    }

    /// Returns the failure if the request must not be retried.
    fn on_response(&mut self, id: u64, response: Result<(), Failure>) -> Result<(), Failure> {
        match response {
            Ok(()) => {
                self.confirmed.insert(id);
            }
            Err(Failure::Server(_)) => {}
            Err(Failure::Refused(_)) if self.refusals + 1 < REFUSALS_MAX => self.refusals += 1,
            Err(failure) => return Err(failure),
        }
        Ok(())
    }
}

/// Whether all demo nodes are up and every group has its planned voters and leader. If the planned
/// leader is a node that the user added outside the demo, any leader is accepted.
fn is_formed(nodes: &[u64], view: &ClusterView) -> bool {
    let is_up = |id: &u64| {
        let node = view.node(*id);
        view.removed.contains(id)
            || node.is_some_and(|node| matches!(node.state.as_str(), "ready" | "draining"))
    };
    let is_served = |group: &GroupView| {
        let is_led_elsewhere =
            group.planned_leader.is_some_and(|planned| !nodes.contains(&planned));
        group.votes_as_planned() && (group.is_led_as_planned() || is_led_elsewhere)
    };
    nodes.iter().all(is_up) && view.groups().all(is_served)
}

fn report_left_behind(nodes: &[u64], view: &ClusterView) {
    for id in nodes {
        if view.removed.contains(id) {
            print_stderr(format_args!(
                "node {id} was removed from this cluster before and stays out of it"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn group(planned: Option<u64>, leader: u64) -> Value {
        json!({"leader": leader, "planned_leader": planned, "has_quorum": true, "voters": [1, 2],
               "learners": [], "changing": false, "planned_voters": [1, 2], "replicas": []})
    }

    /// A cluster of nodes 1 and 2 with one shard.
    fn cluster_view(shard: Value, second: &str) -> ClusterView {
        let node = |id: u64, state: &str| {
            json!({"id": id, "name": "n", "dc": "a", "state": state, "duty": "serves", "voter": true, "leads": 0,
                   "replicas": 1, "http_address": "n:1", "peer_address": "n:2", "commit_index": 0, "lag": 0,
                   "fault": null, "fenced": null})
        };
        let mut shard = shard;
        shard["shard"] = json!(0);
        let cluster = json!({
            "cluster_id": "c", "incarnation": 1, "revision": 3, "preferred_dc": "a", "told_by": 1, "removed": [4],
            "nodes": [node(1, "ready"), node(2, second)], "shards": [shard], "meta": group(None, 1)
        });
        serde_json::from_value(cluster).expect("understood")
    }

    #[test]
    fn a_cluster_is_formed_when_its_nodes_are_up_and_lead_as_planned() {
        assert!(is_formed(&[1, 2], &cluster_view(group(Some(2), 2), "ready")));
        assert!(!is_formed(&[1, 2], &cluster_view(group(Some(2), 1), "ready")));
        assert!(!is_formed(&[1, 2], &cluster_view(group(Some(2), 2), "joining")));
        assert!(!is_formed(&[1, 2, 3], &cluster_view(group(Some(2), 2), "ready")));
        let mut lost = group(Some(2), 2);
        lost["has_quorum"] = json!(false);
        assert!(!is_formed(&[1, 2], &cluster_view(lost, "ready")));
        let mut changing = group(Some(2), 2);
        changing["changing"] = json!(true);
        assert!(!is_formed(&[1, 2], &cluster_view(changing, "ready")));
    }

    #[test]
    fn a_refused_addition_is_retried_a_limited_number_of_times() {
        let refused = || Err(Failure::Refused("no node answers".to_owned()));
        let mut added = AddedNodes::default();
        for _ in 1..REFUSALS_MAX {
            assert!(added.on_response(2, refused()).is_ok());
        }
        assert!(added.confirmed.is_empty());
        assert!(added.on_response(2, refused()).is_err());
    }

    #[test]
    fn nodes_that_were_removed_or_added_by_others_are_not_waited_for() {
        assert!(is_formed(&[1, 2, 4], &cluster_view(group(Some(2), 2), "ready")));
        assert!(is_formed(&[1, 2], &cluster_view(group(Some(5), 1), "ready")));
    }
}
