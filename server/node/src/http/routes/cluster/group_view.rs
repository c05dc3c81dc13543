//! The operator's view of one group. The figures come from its leader or, if no leader is
//! reachable, from its most advanced replica.
//!
//! Invariant: when all nodes are queried, a group has a quorum only if its leader reports one. A
//! follower's information may be out of date.

use qiang_api::reply::cluster_view::{GroupView, ReplicaView};
use qiang_engine::routing::SHARDS;
use qiang_raft::{Cluster, GroupStatus, NodeReport, divergence_in};

/// Which nodes the figures come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// All nodes were queried. A node without a report is unreachable.
    All,
    /// One node's local knowledge, which may be out of date.
    One,
}

/// Builds the view of the group `name`. `number` is its shard number, or `SHARDS` for the meta
/// group.
pub(super) fn group_view(
    name: &str,
    number: u16,
    cluster: &Cluster,
    reports: &[&NodeReport],
    scope: Scope,
) -> GroupView {
    let replicas = replicas(name, reports);

    // Ignore diverged replicas. Their terms belong to another log and may exceed the real leader's.
    let leads = |(_, status): &&(u64, &GroupStatus)| {
        status.leads && status.stopped.as_deref().and_then(divergence_in).is_none()
    };
    // After a partition, a deposed leader may still believe that it leads.
    let leading = replicas.iter().filter(leads).max_by_key(|(_, status)| status.term);

    let source = leading.or_else(|| {
        let progress = |(_, status): &&(u64, &GroupStatus)| (status.committed_index, status.term);
        replicas.iter().max_by_key(progress)
    });
    let status = source.map(|(_, status)| *status);

    GroupView {
        shard: (number < SHARDS).then_some(number),
        log: (number < SHARDS).then_some(0),
        leader: match scope {
            Scope::All => leading.map(|(node, _)| *node),
            Scope::One => status.and_then(|status| status.leader),
        },
        planned_leader: if number < SHARDS { cluster.placement.leader } else { None },
        term: status.map_or(0, |status| status.term),
        has_quorum: match scope {
            Scope::All => Some(leading.is_some_and(|(_, status)| status.has_quorum)),
            Scope::One => status.map(|status| status.has_quorum),
        },
        deciding: status.is_some_and(|status| status.deciding),
        last_index: status.map_or(0, |status| status.last_index),
        committed_index: status.map_or(0, |status| status.committed_index),
        applied_index: status.map_or(0, |status| status.applied_index),
        lag: status.map_or(0, |status| status.committed_index.saturating_sub(status.applied_index)),
        orders: status.map_or(0, |status| status.orders),
        stopped: status.and_then(|status| status.stopped.clone()),
        voters: status.map_or(Vec::new(), |status| status.voters.clone()),
        learners: status.map_or(Vec::new(), |status| status.learners.clone()),
        changing: status.is_some_and(|status| status.changing),
        planned_voters: cluster.voters().to_vec(),
        replicas: replica_views(&replicas, status),
    }
}

/// The group's replicas on reachable nodes that are not fenced.
fn replicas<'a>(name: &str, reports: &[&'a NodeReport]) -> Vec<(u64, &'a GroupStatus)> {
    reports
        .iter()
        .filter(|report| report.fenced.is_none())
        .filter_map(|report| {
            let status = report.groups.iter().find(|group| group.group == name)?;
            status.hosted.then_some((report.node_id, status))
        })
        .collect()
}

fn replica_views(
    replicas: &[(u64, &GroupStatus)],
    reference: Option<&GroupStatus>,
) -> Vec<ReplicaView> {
    let committed = reference.map_or(0, |reference| reference.committed_index);
    let to_json = |(node, status): &(u64, &GroupStatus)| ReplicaView {
        node: *node,
        voter: reference.is_some_and(|reference| reference.voters.contains(node)),
        last_index: status.last_index,
        committed_index: status.committed_index,
        applied_index: status.applied_index,
        lag: committed.saturating_sub(status.applied_index),
        lacking_entries: status.lacking_entries,
        stopped: status.stopped.clone(),
    };
    replicas.iter().map(to_json).collect()
}
