//! The steps that move a group's Raft membership towards the desired state: its learners, voters
//! and addresses. On the group's leader, `reconcile` takes one step at a time.
//!
//! Invariant: a node joins as a learner, and becomes a voter only after it has caught up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use openraft::{ChangeMembers, RaftMetrics};
use qiang_engine::sites::SiteMode;
use qiang_storage::GroupId;

use crate::base::cluster::desired_state::Cluster;
use crate::base::cluster::member::{Duty, Member, NodeInfo};
use crate::operation::across_nodes::backfill::removable_nodes;
use crate::replication::group::groups::Groups;
use crate::replication::group::raft::GroupRaft;
use crate::replication::lease::leadership::Leadership;
use crate::replication::log::group_id::{META_GROUP, name};
use crate::replication::log::types::TypeConfig;

/// One change of a group's membership.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum MembershipStep {
    /// Add these nodes as learners.
    AddLearners(BTreeMap<u64, Arc<NodeInfo>>),
    /// Replace the voters with these nodes.
    SetVoters(BTreeSet<u64>),
    /// Update the addresses of these nodes.
    Readdress(BTreeMap<u64, Arc<NodeInfo>>),
    /// Remove these learners.
    RemoveLearners(BTreeSet<u64>),
}

/// The next step that can be taken now. A leaving node stays a learner until the remaining
/// nodes have its flows.
pub(super) async fn due_step(
    groups: &Groups,
    cluster: &Cluster,
    group: GroupId,
    raft: &GroupRaft,
) -> Option<MembershipStep> {
    match next_step(cluster, group, raft, groups.node_id)? {
        MembershipStep::RemoveLearners(leaving) => {
            let removable = removable_nodes(groups, cluster, group, leaving).await;
            (!removable.is_empty()).then_some(MembershipStep::RemoveLearners(removable))
        }
        MembershipStep::SetVoters(_) if !may_change_voters(groups, cluster, group, raft) => None,
        // Without a healthy majority of the new voters, the change would never complete.
        MembershipStep::SetVoters(wanted) => {
            let is_healthy = |id: &&u64| **id == groups.node_id || groups.is_healthy(group, **id);
            let healthy_count = wanted.iter().filter(is_healthy).count();

            // Never promote an unhealthy node: one more failure would stop the sale.
            let voter_ids =
                |metrics: &RaftMetrics<TypeConfig>| metrics.membership_config.voter_ids().collect();
            let voters: BTreeSet<u64> = raft.with_metrics(voter_ids);
            let are_new_voters_healthy = wanted.difference(&voters).all(|id| is_healthy(&id));
            (are_new_voters_healthy && healthy_count > wanted.len() / 2)
                .then_some(MembershipStep::SetVoters(wanted))
        }
        step => Some(step),
    }
}

/// A primary gets its majority in the sales group only after responses have begun to wait for
/// both data centres. The leader must have applied all earlier switches to know that.
fn may_change_voters(groups: &Groups, cluster: &Cluster, group: GroupId, raft: &GroupRaft) -> bool {
    let waits_for_sites = || {
        raft.with_metrics(|metrics| Leadership(metrics).is_caught_up())
            && groups.shards.sites.mode() != SiteMode::Quorum
    };
    group == META_GROUP || cluster.primary.0.is_none() || waits_for_sites()
}

/// The next step towards the desired membership. The leader, `own_id`, remains a voter until it has
/// transferred leadership.
fn next_step(
    cluster: &Cluster,
    group: GroupId,
    raft: &GroupRaft,
    own_id: u64,
) -> Option<MembershipStep> {
    let mut wanted: BTreeSet<u64> = cluster.voters().iter().copied().collect();
    if wanted.is_empty() {
        return None;
    }
    wanted.insert(own_id);

    // All other nodes are learners. A leaving node is removed from the sales group as soon as the
    // other nodes have its flows. It stays in the meta group, so that it learns of its removal.
    let is_learner = |(id, member): &(&u64, &Member)| {
        !wanted.contains(id) && (group == META_GROUP || member.duty != Duty::Leaving)
    };
    let learners: BTreeSet<u64> =
        cluster.nodes.iter().filter(is_learner).map(|(id, _)| *id).collect();

    raft.with_metrics(|metrics| {
        let config = &metrics.membership_config;
        let members: BTreeMap<u64, Arc<NodeInfo>> =
            config.nodes().map(|(id, info)| (*id, info.clone())).collect();
        let with_desired_info =
            |id: &u64| Some((*id, Arc::new(cluster.nodes.get(id)?.info.clone())));

        let missing: BTreeMap<u64, Arc<NodeInfo>> = wanted
            .union(&learners)
            .filter(|id| !members.contains_key(id))
            .filter_map(with_desired_info)
            .collect();
        if !missing.is_empty() {
            return Some(MembershipStep::AddLearners(missing));
        }

        let voters: BTreeSet<u64> = config.voter_ids().collect();
        let is_joint = config.membership().get_joint_config().len() > 1;
        if voters != wanted || is_joint {
            return Some(MembershipStep::SetVoters(wanted));
        }

        let moved: BTreeMap<u64, Arc<NodeInfo>> = members
            .iter()
            .filter_map(|(id, info)| with_desired_info(id).filter(|(_, desired)| desired != info))
            .collect();
        if !moved.is_empty() {
            return Some(MembershipStep::Readdress(moved));
        }

        // Removal comes last, because it may have to wait for backfill.
        let superfluous: BTreeSet<u64> = members
            .keys()
            .copied()
            .filter(|id| !wanted.contains(id) && !learners.contains(id))
            .collect();
        (!superfluous.is_empty()).then_some(MembershipStep::RemoveLearners(superfluous))
    })
}

pub(super) async fn take_step(
    group: GroupId,
    raft: &GroupRaft,
    step: MembershipStep,
) -> Result<(), String> {
    tracing::debug!(group = name(group), ?step, "changing the group's membership");

    let change = match step {
        MembershipStep::AddLearners(nodes) => {
            for (node_id, info) in nodes {
                raft.add_learner(node_id, info, false).await.map_err(|error| error.to_string())?;
            }
            return Ok(());
        }
        // A demoted voter stays a learner until the next step, so that it learns of the change.
        MembershipStep::SetVoters(voters) => ChangeMembers::ReplaceAllVoters(voters),
        MembershipStep::RemoveLearners(nodes) => ChangeMembers::RemoveNodes(nodes),
        MembershipStep::Readdress(nodes) => ChangeMembers::SetNodes(nodes),
    };

    raft.change_membership(change, true).await.map(drop).map_err(|error| error.to_string())
}
