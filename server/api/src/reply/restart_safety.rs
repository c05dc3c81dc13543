//! The rule of `qiang raft wait`: whether one node may be stopped. It combines the verdicts on the
//! nodes, which the status has, with the cluster's membership. The simulation checks this rule.
//! It runs in the command, because an upgrade needs it while the nodes are of an earlier release.
//!
//! Invariant: if there is no obstacle, stopping any one node costs at most a failover, or the
//! primary's timeout. This needs at least three voters, and faults that are 15 s old.

use super::cluster_view::{ClusterView, GroupView, NodeView, PrimaryState};

/// With fewer voters, stopping one stops sales however healthy the others are.
const VOTERS_MIN: usize = 3;

/// Why no node should be stopped now. `earlier` is the view of the previous poll.
pub fn obstacle(view: &ClusterView, earlier: &ClusterView) -> Option<String> {
    // A stalled disk comes first, because it can make all other nodes unready.
    if let Some(node) = view.nodes.iter().find(|it| it.disk_stalled == Some(true)) {
        return Some(format!("the disk of {} is stalled", name(node)));
    }
    if let Some(node) = view.nodes.iter().find(|it| !is_ready(it, view, earlier)) {
        let problem = node.problem.as_ref();
        let problem = problem.map(|it| format!(": {it}")).unwrap_or_default();
        return Some(format!("{} is {}{problem}", name(node), node.state));
    }
    if !view.groups().all(GroupView::votes_as_planned) {
        return Some("the voters are not the planned ones".to_owned());
    }
    let state = view.primary.as_ref().map(|primary| primary.state);
    if matches!(state, Some(PrimaryState::Alone | PrimaryState::Waiting)) {
        return Some("grabs are not stored in both data centres".to_owned());
    }
    // A restart is how a full cluster gets more room.
    if let Some(stop) = view.not_selling.as_ref().filter(|stop| !stop.is_full()) {
        return Some(format!("sales have stopped: {}", stop.detail));
    }
    hidden_fault(view).filter(|_| view.meta.voters.len() >= VOTERS_MIN)
}

fn name(node: &NodeView) -> String {
    format!("node {} ({})", node.id, node.http_address)
}

fn is_ready(node: &NodeView, view: &ClusterView, earlier: &ClusterView) -> bool {
    // The state of a drained node does not show whether it has caught up.
    let has_caught_up = |(now, before): (&GroupView, &GroupView)| {
        let own = now.replicas.iter().find(|it| it.node == node.id);
        own.is_some_and(|own| own.applied_index >= before.committed_index)
    };
    node.state == "ready"
        || node.is_only_drained() && view.groups().zip(earlier.groups()).all(has_caught_up)
}

/// A fault that leaves every node ready, and stops sales once one more node is missing.
fn hidden_fault(view: &ClusterView) -> Option<String> {
    if let Some(node) = view.nodes.iter().find(|it| it.disk_slow == Some(true)) {
        return Some(format!(
            "the disk of {} is too slow for a failover: repair it, or raise peer.election_timeout_ms",
            name(node)
        ));
    }
    if let Some((from, to)) = view.broken_links().next() {
        return Some(format!("node {to} does not respond to node {from}"));
    }
    let mut nodes = view.nodes.iter().filter(|_| !view.disk_full);
    let full = nodes.find(|it| it.disk_full == Some(true))?;
    Some(format!("the disk of {} is full", name(full)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reply::cluster_view::{NotSellingView, ReplicaView};

    /// The obstacle in a healthy cluster of `count` voters after `change`, or an empty string.
    fn after(count: u64, change: fn(&mut ClusterView)) -> String {
        let node = |id| NodeView {
            id,
            state: "ready".to_owned(),
            version: Some("1".to_owned()),
            http_address: "h".to_owned(),
            ..NodeView::default()
        };
        let replica = |node| ReplicaView {
            node,
            ..ReplicaView::default()
        };
        let group = GroupView {
            has_quorum: Some(true),
            voters: (1..=count).collect(),
            planned_voters: (1..=count).collect(),
            replicas: (1..=count).map(replica).collect(),
            ..GroupView::default()
        };
        let mut view = ClusterView {
            nodes: (1..=count).map(node).collect(),
            shards: vec![group.clone()],
            meta: group,
            ..ClusterView::default()
        };
        change(&mut view);
        obstacle(&view, &view).unwrap_or_default()
    }

    #[test]
    fn a_stalled_disk_is_an_obstacle_in_a_cluster_of_any_size() {
        for count in [1, 4] {
            assert_eq!(after(count, |_| ()), "");
            let stalled = after(count, |it| it.nodes[0].disk_stalled = Some(true));
            assert_eq!(stalled, "the disk of node 1 (h) is stalled");
        }
    }

    #[test]
    fn a_fault_that_needs_a_second_one_counts_from_three_voters() {
        let faults: [fn(&mut ClusterView); 3] = [
            |it| it.nodes[1].disk_slow = Some(true),
            |it| it.nodes[1].disk_full = Some(true),
            |it| it.nodes[0].silent_nodes = vec![2],
        ];
        for fault in faults {
            assert_eq!(after(2, fault), "");
            assert!(after(3, fault).contains("node 2"));
        }
    }

    #[test]
    fn draining_hides_no_problem() {
        fn drain(view: &mut ClusterView) {
            view.nodes[1].state = "draining".to_owned();
            view.nodes[1].duty = Some("drained".to_owned());
        }
        assert_eq!(after(4, drain), "");
        let stopped = after(4, |it| {
            drain(it);
            it.nodes[1].problem = Some("stopped".to_owned());
        });
        assert_eq!(stopped, "node 2 (h) is draining: stopped");
    }

    #[test]
    fn a_full_cluster_may_be_restarted() {
        let full = after(4, |it| {
            let (cause, detail) = ("disk_full".to_owned(), String::new());
            it.not_selling = Some(NotSellingView { cause, detail });
            it.disk_full = true;
            it.nodes[1].disk_full = Some(true);
        });
        assert_eq!(full, "");
    }
}
