//! The steps that bring a group's members to what the cluster's document says: who listens, who
//! votes, and at which address. On the group's leader `reconcile` asks for one step at a time.
//!
//! Invariant: a node listens before it votes, and is given a vote only when it has caught up.

use std::collections::{BTreeMap, BTreeSet};

use openraft::{ChangeMembers, RaftMetrics};
use qiang_storage::GroupId;

use crate::cluster::desired_state::Cluster;
use crate::cluster::member::{Duty, Member, NodeInfo};
use crate::group::raft::GroupRaft;
use crate::log::group_id::{META_GROUP, name};
use crate::log::types::TypeConfig;
use crate::node::Node;

/// Entries that a learner may lack when it becomes a voter: it has them within a moment.
const CAUGHT_UP_ENTRIES: u64 = 512;

/// How a group's members differ from what they should be.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// These are to listen first.
    AddLearners(BTreeMap<u64, NodeInfo>),
    /// The voters are to be these; then nobody else is to listen but the rest.
    SetVoters(BTreeSet<u64>),
    /// These have other addresses now.
    Readdress(BTreeMap<u64, NodeInfo>),
    /// These are no longer to listen.
    RemoveLearners(BTreeSet<u64>),
}

impl Node {
    /// The next step of a group that can be taken now: who has flows that others still
    /// lack listens until they have them.
    pub(super) async fn due_step(
        &self,
        cluster: &Cluster,
        group: GroupId,
        raft: &GroupRaft,
    ) -> Option<Step> {
        match next_step(cluster, group, raft, self.node_id())? {
            Step::RemoveLearners(leaving) => {
                let free = self.removable_nodes(cluster, group, leaving).await;
                (!free.is_empty()).then_some(Step::RemoveLearners(free))
            }
            // It would be begun and never end.
            Step::SetVoters(wanted) => {
                let is_there = |id: &&u64| **id == self.node_id() || self.is_healthy(raft, **id);
                let there = wanted.iter().filter(is_there).count();
                // Nobody is given a vote that is not there to use it: one more failure would stop
                // the sale.
                let votes = |metrics: &RaftMetrics<TypeConfig>| {
                    metrics.membership_config.voter_ids().collect()
                };
                let voters: BTreeSet<u64> = raft.with_metrics(votes);
                let come = wanted.difference(&voters).all(|id| is_there(&id));
                (come && there > wanted.len() / 2).then_some(Step::SetVoters(wanted))
            }
            step => Some(step),
        }
    }

    /// Whether a node is alive and not far behind.
    pub(crate) fn is_healthy(&self, raft: &GroupRaft, node: u64) -> bool {
        self.groups().liveness.is_alive(node)
            && raft.with_metrics(|metrics| caught_up(metrics, node))
    }
}

fn caught_up(metrics: &RaftMetrics<TypeConfig>, node: u64) -> bool {
    let matched = metrics
        .replication
        .as_ref()
        .and_then(|progress| *progress.get(&node)?);
    let last = metrics.last_log_index.unwrap_or(0);
    matched.is_some_and(|matched| matched.index + CAUGHT_UP_ENTRIES >= last)
}

/// The next step towards the members that a group should have. Its leader `own`
/// votes until it has handed over.
fn next_step(cluster: &Cluster, group: GroupId, raft: &GroupRaft, own: u64) -> Option<Step> {
    let mut wanted: BTreeSet<u64> = cluster.voters().iter().copied().collect();
    if wanted.is_empty() {
        return None;
    }
    wanted.insert(own);
    // All others listen. Who leaves the cluster leaves the sales first, once others have its flows;
    // of its leaving it is told by the meta group.
    let is_learner = |(id, member): &(&u64, &Member)| {
        !wanted.contains(id) && (group == META_GROUP || member.duty != Duty::Leaving)
    };
    let learners = cluster.nodes.iter().filter(is_learner);
    let learners: BTreeSet<u64> = learners.map(|(id, _)| *id).collect();
    raft.with_metrics(|metrics| {
        let config = &metrics.membership_config;
        let present: BTreeMap<u64, NodeInfo> = config
            .nodes()
            .map(|(id, info)| (*id, info.clone()))
            .collect();
        let known = |id: &u64| Some((*id, cluster.nodes.get(id)?.info.clone()));
        let missing: BTreeMap<u64, NodeInfo> = wanted
            .union(&learners)
            .filter(|id| !present.contains_key(id))
            .filter_map(known)
            .collect();
        if !missing.is_empty() {
            return Some(Step::AddLearners(missing));
        }
        let voters: BTreeSet<u64> = config.voter_ids().collect();
        let is_joint = config.membership().get_joint_config().len() > 1;
        if voters != wanted || is_joint {
            let new_voters = wanted.difference(&voters);
            let ready = new_voters.into_iter().all(|id| caught_up(metrics, *id));
            return ready.then_some(Step::SetVoters(wanted));
        }
        let moved: BTreeMap<u64, NodeInfo> = present
            .iter()
            .filter_map(|(id, info)| known(id).filter(|(_, now)| now != info))
            .collect();
        if !moved.is_empty() {
            return Some(Step::Readdress(moved));
        }
        // Last, for it may have to wait.
        let superfluous: BTreeSet<u64> = present
            .keys()
            .copied()
            .filter(|id| !wanted.contains(id) && !learners.contains(id))
            .collect();
        (!superfluous.is_empty()).then_some(Step::RemoveLearners(superfluous))
    })
}

pub(super) async fn take_step(group: GroupId, raft: &GroupRaft, step: Step) -> Result<(), String> {
    tracing::info!(
        group = name(group),
        ?step,
        "changing the group's membership"
    );
    let change = match step {
        Step::AddLearners(nodes) => {
            for (node_id, info) in nodes {
                let added = raft.add_learner(node_id, info, false).await;
                added.map_err(|error| error.to_string())?;
            }
            return Ok(());
        }
        // Who no longer votes listens until the next step, so that it hears of it.
        Step::SetVoters(voters) => ChangeMembers::ReplaceAllVoters(voters),
        Step::RemoveLearners(nodes) => ChangeMembers::RemoveNodes(nodes),
        Step::Readdress(nodes) => ChangeMembers::SetNodes(nodes),
    };
    let changed = raft.change_membership(change, true).await;
    changed.map(drop).map_err(|error| error.to_string())
}
