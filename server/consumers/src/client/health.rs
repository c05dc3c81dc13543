//! Reads a cluster's health from its status, which a node of any release may have sent.

use qiang_api::reply::cluster_view::{ClusterView, GroupView, NodeView, PrimaryState};
use qiang_raft::{ClusterHealth, MemberHealth};

/// `earlier` is the view of the previous poll.
pub fn health_of(view: &ClusterView, earlier: &ClusterView) -> ClusterHealth {
    let member = |node: &NodeView| MemberHealth {
        name: format!("node {} ({})", node.id, node.http_address),
        not_ready: (!is_ready(node, view, earlier)).then(|| match &node.problem {
            Some(problem) => format!("{}: {problem}", node.state),
            None => node.state.clone(),
        }),
        has_stalled_disk: node.disk_stalled == Some(true),
        has_slow_disk: node.disk_slow == Some(true),
        has_full_disk: node.disk_full == Some(true) && !view.disk_full,
    };

    let primary = view.primary.as_ref().map(|primary| primary.state);
    let stop = view.not_selling.as_ref().filter(|stop| !stop.can_commit());
    ClusterHealth {
        members: view.nodes.iter().map(member).collect(),
        voters: view.meta.voters.len(),
        has_planned_voters: view.groups().all(GroupView::votes_as_planned),
        lacks_other_dc: matches!(primary, Some(PrimaryState::Alone | PrimaryState::Waiting)),
        stop: stop.map(|stop| stop.detail.clone()),
        broken_link: view.broken_links().next(),
        differing_replicas: view.differing_replicas.as_ref().map(ToString::to_string),
    }
}

fn is_ready(node: &NodeView, view: &ClusterView, earlier: &ClusterView) -> bool {
    // The state of a drained node does not show whether it has caught up.
    let has_caught_up = |(now, before): (&GroupView, &GroupView)| {
        now.replicas
            .iter()
            .find(|replica| replica.node == node.id)
            .is_some_and(|replica| replica.applied_index >= before.committed_index)
    };
    node.state == "ready"
        || node.is_only_drained() && view.groups().zip(earlier.groups()).all(has_caught_up)
}

#[cfg(test)]
mod tests {
    use qiang_api::reply::cluster_view::{NotSellingView, ReplicaView};

    use super::*;

    /// The risk in a healthy cluster of `count` voters after `change`, or an empty string.
    fn after(count: u64, change: fn(&mut ClusterView)) -> String {
        let node = |id| NodeView {
            id,
            state: "ready".to_owned(),
            version: Some("1".to_owned()),
            http_address: "h".to_owned(),
            ..NodeView::default()
        };
        let replica = |node| ReplicaView { node, ..ReplicaView::default() };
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
        let health = health_of(&view, &view);
        health.restart_risk().unwrap_or_default()
    }

    #[test]
    fn a_stalled_disk_is_a_risk_in_a_cluster_of_any_size() {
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
