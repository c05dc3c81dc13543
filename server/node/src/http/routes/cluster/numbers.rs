//! Translates internal node ids into the node numbers that operators use.
//!
//! Invariant: a number refers to one node. If a new node has taken over a number, the old node is
//! hidden from all lists, even while the Raft groups still include it. The node that serves the
//! request is never hidden.

use std::collections::BTreeMap;

use qiang_raft::{Cluster, NodeInfo, NodeReport};
use qiang_storage::node_number;

use super::view::NodeResponse;

/// Each node's address information and response, keyed by id or by number.
pub(super) type Nodes = BTreeMap<u64, (NodeInfo, NodeResponse)>;

/// Replaces the node ids in `cluster` and `nodes` with node numbers.
pub(super) fn with_node_numbers(cluster: &Cluster, told_by: u64, nodes: Nodes) -> (Cluster, Nodes) {
    let is_listed = |id: &u64| {
        let holder = cluster.find(node_number(*id)).unwrap_or(*id);
        holder == *id || *id == told_by
    };
    let numbers = |ids: &mut dyn Iterator<Item = u64>| -> Vec<u64> {
        let mut numbers: Vec<u64> = ids.filter(is_listed).map(node_number).collect();
        numbers.sort_unstable();
        numbers
    };

    let mut renumbered = cluster.clone();
    renumbered.nodes =
        cluster.nodes.iter().map(|(id, member)| (node_number(*id), member.clone())).collect();
    renumbered.removed = numbers(&mut cluster.removed.iter().copied()).into_iter().collect();
    renumbered.placement.voters = numbers(&mut cluster.voters().iter().copied());
    renumbered.placement.leader = cluster.placement.leader.map(node_number);

    let report = |mut report: Box<NodeReport>| {
        report.node_id = node_number(report.node_id);
        for group in &mut report.groups {
            group.voters = numbers(&mut group.voters.iter().copied());
            group.learners = numbers(&mut group.learners.iter().copied());
            group.leader = group.leader.map(node_number);
        }
        report
    };

    let mut nodes: Vec<_> = nodes.into_iter().filter(|(id, _)| is_listed(id)).collect();

    // If two nodes share a number, the serving node comes last and so wins in the map.
    nodes.sort_by_key(|(id, _)| *id == told_by);

    let nodes = nodes.into_iter().map(|(id, (info, response))| {
        let response = match response {
            NodeResponse::Report(response) => NodeResponse::Report(report(response)),
            other => other,
        };
        (node_number(id), (info, response))
    });
    (renumbered, nodes.collect())
}
