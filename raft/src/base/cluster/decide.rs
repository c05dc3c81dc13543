//! Computes the revisions of the desired state: the first one, and the one that follows a change.
//!
//! Invariant: a revision depends only on the previous one, the change and the reachable nodes.

use std::collections::{BTreeMap, BTreeSet};

use qiang_engine::codec::Since;
use qiang_storage::node_number;

use crate::base::cluster::desired_state::{Cluster, ClusterChange, ClusterRefusal, NODES_MAX};
use crate::base::cluster::member::{Duty, Member, NodeInfo, WITNESS_DC, check_dc};
use crate::base::cluster::placement::{Move, plan};

impl Cluster {
    /// The first revision of a cluster with these founding nodes. The preferred data centre is that
    /// of the node with the lowest number, ignoring witnesses.
    pub(crate) fn founded_by(nodes: &BTreeMap<u64, NodeInfo>) -> Self {
        let first = nodes.values().find(|info| info.dc != WITNESS_DC);
        let mut cluster = Cluster {
            revision: 1,
            preferred_dc: first.map_or_default(|info| info.dc.clone()),
            ..Cluster::default()
        };

        for (node_id, info) in nodes {
            cluster.join(*node_id, info, Duty::Serves);
        }
        cluster.replan();
        cluster
    }

    /// Validates a change and returns the next revision. `alive` lists the nodes that are currently
    /// reachable.
    ///
    /// # Errors
    /// See [`ClusterRefusal`].
    pub fn decide(
        &self,
        change: &ClusterChange,
        alive: &BTreeSet<u64>,
    ) -> Result<Cluster, ClusterRefusal> {
        if self.revision == 0 && !matches!(change, ClusterChange::Found { .. }) {
            return Err(ClusterRefusal::NotFounded);
        }

        let mut next = self.clone();
        next.revision += 1;

        // An arm that returns early skips the new plan below.
        match change {
            ClusterChange::Found { node_id, info } => next.add_founder(*node_id, info)?,
            ClusterChange::Add { node_id, info, learner } => {
                next.add(self, *node_id, info, *learner, alive)?;
            }

            ClusterChange::Readdress { node_id, info } => {
                next.readdress(*node_id, info)?;
                return Ok(next);
            }

            ClusterChange::Drain { node_id, drain } => next.drain(self.find(*node_id)?, *drain)?,
            ClusterChange::Remove { node_id, force } => {
                next.begin_removal(self, *node_id, *force, alive)?;
            }

            ClusterChange::Retire { node_id } => {
                next.retire(*node_id)?;
                return Ok(next);
            }

            ClusterChange::PreferDc { dc } => next.prefer_dc(dc)?,
            ClusterChange::Lead { node_id } => {
                next.lead(self.find(*node_id)?)?;
                return Ok(next);
            }

            ClusterChange::Replace { node_id } => {
                next.replace(*node_id, alive)?;
                // Keep the current leader, which an operator may have chosen.
                if self.placement.leader != Some(*node_id) {
                    return Ok(next);
                }
            }

            ClusterChange::NewHistory(change) => {
                next.history = Since(Some(change.after(self.history.0.as_ref())?));
                return Ok(next);
            }

            ClusterChange::Rebalance => {}

            ClusterChange::SetPrimary { dc, timeout_ms } => {
                next.set_primary(dc, *timeout_ms, alive)?;
                next.replan();

                // The other data centre has only one voter, so prefer a reachable node for it.
                for voter in next.voters().to_vec() {
                    let _ = next.replace(voter, alive);
                }
            }

            ClusterChange::ClearPrimary => next.primary = Since(None),
            ClusterChange::Recovered { dc } => next.keep_only_dc(dc),
        }

        next.replan();
        next.avoid_unreachable_leader(change, self.placement.leader, alive);

        let unchanged = Cluster { revision: next.revision, ..self.clone() };
        if matches!(change, ClusterChange::Rebalance | ClusterChange::PreferDc { .. })
            && next == unchanged
        {
            return Err(ClusterRefusal::Nothing("everything is where it should be".to_owned()));
        }
        Ok(next)
    }

    /// What a rebalance would move while the nodes in `alive` are reachable.
    pub fn planned_move(&self, alive: &BTreeSet<u64>) -> Option<Move> {
        let next = self.decide(&ClusterChange::Rebalance, alive).ok()?;
        self.placement.move_to(&next.placement)
    }

    fn add_founder(&mut self, node_id: u64, info: &NodeInfo) -> Result<(), ClusterRefusal> {
        if !self.nodes.is_empty() {
            return Err(ClusterRefusal::Nothing("the cluster exists already".to_owned()));
        }

        self.preferred_dc.clone_from(&info.dc);
        self.join(node_id, info, Duty::Serves);
        Ok(())
    }

    /// Adds a node to this copy of the `current` revision. The node replaces an unreachable member
    /// with the same number.
    fn add(
        &mut self,
        current: &Cluster,
        node_id: u64,
        info: &NodeInfo,
        learner: bool,
        alive: &BTreeSet<u64>,
    ) -> Result<(), ClusterRefusal> {
        let former = current.check_new_node(node_id, info, alive)?;
        if let Some(former) = former {
            self.nodes.remove(&former);
            self.removed.insert(former);
        }

        self.join(node_id, info, if learner { Duty::Spare } else { Duty::Serves });
        self.replan();

        // Reject a replacement from another data centre if one data centre could then commit alone,
        // or if there is a primary. For such a change, an operator must first remove the old node
        // explicitly.
        let must_keep_dc = current.primary.0.is_some() || self.is_less_spread_than(current);
        if must_keep_dc && let Some(former) = former {
            current.check_same_dc(former, info)?;
        }
        Ok(())
    }

    fn readdress(&mut self, node_id: u64, info: &NodeInfo) -> Result<(), ClusterRefusal> {
        let node_count = self.nodes.len();
        let member = self.member(node_id)?;
        if member.info == *info {
            return Err(ClusterRefusal::Nothing(format!(
                "node {} already has these addresses",
                node_number(node_id)
            )));
        }

        // Placement depends on data centres. Only a single node, as after a restore, may change its
        // data centre.
        if member.info.dc != info.dc && node_count > 1 {
            return Err(ClusterRefusal::OtherDc { node_id, dc: member.info.dc.clone() });
        }

        member.info = info.clone();
        Ok(())
    }

    /// Marks a node as leaving in this copy of the `current` revision, and plans the voters without
    /// it. `node` is its number or its id.
    fn begin_removal(
        &mut self,
        current: &Cluster,
        node: u64,
        force: bool,
        alive: &BTreeSet<u64>,
    ) -> Result<(), ClusterRefusal> {
        let node_id = current.find(node)?;
        current.check_primary_spares(node_id, force)?;

        self.member(node_id)?.duty = Duty::Leaving;
        if !self.nodes.values().any(|member| member.may_vote() && !member.is_witness()) {
            return Err(ClusterRefusal::LastNode(node));
        }

        self.replan();
        for voter in self.voters().to_vec() {
            // If a new voter is unreachable, pick another where possible.
            if !current.voters().contains(&voter) && !alive.contains(&voter) {
                let _ = self.replace(voter, alive);
            }
        }

        // The current voters must commit the change, and the new voters must have a quorum
        // afterwards.
        let keeps_quorum = current.placement.has_quorum(alive) && self.placement.has_quorum(alive);
        if !keeps_quorum && !force {
            return Err(ClusterRefusal::LosesQuorum(node));
        }
        Ok(())
    }

    fn retire(&mut self, node_id: u64) -> Result<(), ClusterRefusal> {
        self.member(node_id)?;
        self.nodes.remove(&node_id);
        self.removed.insert(node_id);
        Ok(())
    }

    fn prefer_dc(&mut self, dc: &str) -> Result<(), ClusterRefusal> {
        let can_lead = |member: &Member| member.info.dc == dc && member.duty == Duty::Serves;
        if dc == WITNESS_DC || !self.nodes.values().any(can_lead) {
            return Err(ClusterRefusal::NoLeaders(dc.to_owned()));
        }

        dc.clone_into(&mut self.preferred_dc);
        Ok(())
    }

    /// Removes the nodes outside `dc`, the only data centre that is left after a recovery.
    fn keep_only_dc(&mut self, dc: &str) {
        let (survivors, lost_nodes): (BTreeMap<_, _>, BTreeMap<_, _>) =
            self.nodes.clone().into_iter().partition(|(_, member)| member.info.dc == dc);
        self.nodes = survivors;
        self.removed.extend(lost_nodes.keys());

        self.primary = Since(None);
        dc.clone_into(&mut self.preferred_dc);
    }

    fn replan(&mut self) {
        self.placement = plan(&self.nodes, &self.placement, &self.preferred_dc, self.primary_dc());
    }

    /// If the planned leader is unreachable, chooses the best reachable voter instead. `before` is
    /// the planned leader of the previous revision.
    ///
    /// If `before` is down, an elected node leads in its place until `before` is back. So only a
    /// change that [places the leader](places_leader) replaces `before` itself, and only with a
    /// voter of the preferred data centre. A `PreferDc` change never chooses a voter elsewhere.
    fn avoid_unreachable_leader(
        &mut self,
        change: &ClusterChange,
        before: Option<u64>,
        alive: &BTreeSet<u64>,
    ) {
        let planned = self.placement.leader;
        // A node that is being added is not among the reachable members yet.
        let is_add = matches!(change, ClusterChange::Add { .. });
        if is_add || planned.is_some_and(|planned| alive.contains(&planned)) {
            return;
        }

        let is_unchanged = planned == before;
        if is_unchanged && !places_leader(change) {
            return;
        }

        let is_away = |id: &u64| self.nodes[id].info.dc != self.preferred_dc;
        let may_be_away = !is_unchanged && !matches!(change, ClusterChange::PreferDc { .. });
        let reachable = self.voters().iter().copied().filter(|id| {
            alive.contains(id) && self.nodes[id].leads() && (may_be_away || !is_away(id))
        });
        let best = reachable.min_by_key(|id| (is_away(id), before != Some(*id), *id));
        self.placement.leader = best.or(planned);
    }

    fn member(&mut self, node_id: u64) -> Result<&mut Member, ClusterRefusal> {
        self.nodes.get_mut(&node_id).ok_or(ClusterRefusal::UnknownNode(node_id))
    }

    fn join(&mut self, node_id: u64, info: &NodeInfo, duty: Duty) {
        let info = info.clone();
        self.nodes.insert(node_id, Member { info, duty });
    }

    /// Checks that a node can join. If an unreachable member has the same number, the new node
    /// replaces that member, and the member's id is returned. This happens when a node returns
    /// without its data, because it then has its old number but a new id.
    fn check_new_node(
        &self,
        node_id: u64,
        info: &NodeInfo,
        alive: &BTreeSet<u64>,
    ) -> Result<Option<u64>, ClusterRefusal> {
        if self.removed.contains(&node_id) {
            return Err(ClusterRefusal::Removed(node_id));
        }

        match self.nodes.get(&node_id) {
            // A learner is promoted to a regular node.
            Some(member) if member.duty == Duty::Spare && member.info.dc == info.dc => {
                return Ok(None);
            }
            Some(_) => return Err(ClusterRefusal::Duplicate(node_id)),
            None => {}
        }

        let former = self.find(node_number(node_id)).ok();
        if former.is_some_and(|former| alive.contains(&former)) {
            return Err(ClusterRefusal::Duplicate(node_id));
        }

        let stays = |(id, _): &(&u64, &Member)| Some(**id) != former;
        let others = || self.nodes.iter().filter(stays);
        let address_owner =
            others().find(|(_, member)| member.info.peer_address == info.peer_address);
        if let Some((other, _)) = address_owner {
            return Err(ClusterRefusal::AddressTaken {
                node_id: *other,
                address: info.peer_address.clone(),
            });
        }

        if others().count() >= NODES_MAX {
            return Err(ClusterRefusal::TooManyNodes);
        }

        self.check_primary_admits(&info.dc)?;
        check_dc(others().map(|(_, member)| member), &info.dc)?;
        Ok(former)
    }

    /// Checks that the new node, described by `info`, is in the same data centre as `former`, the
    /// member to be replaced.
    pub(crate) fn check_same_dc(&self, former: u64, info: &NodeInfo) -> Result<(), ClusterRefusal> {
        let dc = &self.nodes[&former].info.dc;
        if *dc == info.dc {
            return Ok(());
        }
        Err(ClusterRefusal::ReplacesOtherDc { node_id: former, dc: dc.clone() })
    }

    /// Whether one data centre has a majority of the voters in this state, although none had a
    /// majority in `before`.
    fn is_less_spread_than(&self, before: &Cluster) -> bool {
        let commits_alone = |cluster: &Cluster| {
            let counts = cluster.voters_by_dc(cluster.voters()).into_values();
            2 * counts.max().unwrap_or(0) > cluster.voters().len()
        };
        commits_alone(self) && !commits_alone(before)
    }

    fn drain(&mut self, node_id: u64, drain: bool) -> Result<(), ClusterRefusal> {
        let member = self.member(node_id)?;
        let (from, to) =
            if drain { (Duty::Serves, Duty::NoLeading) } else { (Duty::NoLeading, Duty::Serves) };
        if member.duty != from {
            let state = match member.duty {
                Duty::Serves => "is not draining",
                Duty::NoLeading => "is draining already",
                Duty::Leaving => "is leaving",
                Duty::Spare => "is a learner, which never leads",
            };
            let number = node_number(node_id);
            return Err(ClusterRefusal::Nothing(format!("node {number} {state}")));
        }

        member.duty = to;
        Ok(())
    }

    fn lead(&mut self, node_id: u64) -> Result<(), ClusterRefusal> {
        let member = self.member(node_id)?.clone();
        let why = match member.duty {
            _ if member.is_witness() => "is a witness",
            _ if !self.voters().contains(&node_id) => "does not vote",
            Duty::NoLeading => "is draining",
            Duty::Leaving => "is leaving",
            Duty::Serves | Duty::Spare => {
                self.placement.leader = Some(node_id);
                return Ok(());
            }
        };
        Err(ClusterRefusal::CannotLead { node_id, why })
    }

    /// Gives the vote of `lost` to a reachable non-voter in the same data centre.
    fn replace(&mut self, lost: u64, alive: &BTreeSet<u64>) -> Result<(), ClusterRefusal> {
        let dc = self.member(lost)?.info.dc.clone();
        let can_take_over = |id: &u64| {
            let member = &self.nodes[id];
            let is_free = member.info.dc == dc && member.duty == Duty::Serves;
            is_free && alive.contains(id) && !self.voters().contains(id)
        };
        let successor = self.nodes.keys().copied().find(can_take_over);

        let voters = &mut self.placement.voters;
        let seat = voters.iter_mut().find(|voter| **voter == lost);
        match (seat, successor) {
            (Some(seat), Some(successor)) if !alive.contains(&lost) => {
                *seat = successor;
                voters.sort_unstable();
                Ok(())
            }
            _ => Err(ClusterRefusal::Irreplaceable(lost)),
        }
    }
}

/// Whether the operator asks for a leader in the preferred data centre. Draining or removing
/// another node is no such request. An operator drains the nodes whose replicas differ, one by one,
/// and the first drain must not give the leadership to the next of them.
fn places_leader(change: &ClusterChange) -> bool {
    matches!(
        change,
        ClusterChange::PreferDc { .. }
            | ClusterChange::Rebalance
            | ClusterChange::SetPrimary { .. }
            | ClusterChange::ClearPrimary
    )
}

#[cfg(test)]
mod tests;
