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
            preferred_dc: first.map(|info| info.dc.clone()).unwrap_or_default(),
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
        match change {
            ClusterChange::Found { node_id, info } => {
                if !self.nodes.is_empty() {
                    return Err(ClusterRefusal::Nothing("the cluster exists already".to_owned()));
                }
                next.preferred_dc.clone_from(&info.dc);
                next.join(*node_id, info, Duty::Serves);
            }
            ClusterChange::Add { node_id, info, learner } => {
                let former = self.check_new_node(*node_id, info, alive)?;
                if let Some(former) = former {
                    next.nodes.remove(&former);
                    next.removed.insert(former);
                }
                next.join(*node_id, info, if *learner { Duty::Spare } else { Duty::Serves });

                next.replan();

                // Reject a replacement from another data centre if one data centre could then
                // commit alone, or if there is a primary. For such a change, an operator must first
                // remove the old node explicitly.
                let must_keep_dc = self.primary.0.is_some() || next.is_less_spread_than(self);
                if let Some(former) = former.filter(|_| must_keep_dc) {
                    self.check_same_dc(former, info)?;
                }
            }
            ClusterChange::Readdress { node_id, info } => {
                let member = next.member(*node_id)?;
                if member.info == *info {
                    return Err(ClusterRefusal::Nothing(format!(
                        "node {} already has these addresses",
                        node_number(*node_id)
                    )));
                }

                // Placement depends on data centres. Only a single node, as after a restore, may
                // change its data centre.
                if member.info.dc != info.dc && self.nodes.len() > 1 {
                    return Err(ClusterRefusal::OtherDc {
                        node_id: *node_id,
                        dc: member.info.dc.clone(),
                    });
                }

                member.info = info.clone();
                return Ok(next);
            }
            ClusterChange::Drain { node_id, drain } => next.drain(self.find(*node_id)?, *drain)?,
            ClusterChange::Remove { node_id, force } => {
                self.check_primary_spares(self.find(*node_id)?, *force)?;
                next.member(self.find(*node_id)?)?.duty = Duty::Leaving;

                let may_stay = |member: &Member| member.may_vote() && !member.is_witness();
                if !next.nodes.values().any(may_stay) {
                    return Err(ClusterRefusal::LastNode(*node_id));
                }

                next.replan();
                for new_node in next.voters().to_vec() {
                    // If a new voter is unreachable, pick another where possible.
                    if !self.voters().contains(&new_node) && !alive.contains(&new_node) {
                        let _ = next.replace(new_node, alive);
                    }
                }

                // The current voters must commit the change, and the new voters must have a quorum
                // afterwards.
                let goes_on = self.placement.has_quorum(alive) && next.placement.has_quorum(alive);
                if !goes_on && !force {
                    return Err(ClusterRefusal::LosesQuorum(*node_id));
                }
            }
            ClusterChange::Retire { node_id } => {
                next.member(*node_id)?;
                next.nodes.remove(node_id);
                next.removed.insert(*node_id);
                return Ok(next);
            }
            ClusterChange::PreferDc { dc } => {
                let leads = |member: &Member| member.info.dc == *dc && member.duty == Duty::Serves;
                if dc == WITNESS_DC || !self.nodes.values().any(leads) {
                    return Err(ClusterRefusal::NoLeaders(dc.clone()));
                }
                next.preferred_dc.clone_from(dc);
            }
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
            ClusterChange::Recovered { dc } => {
                let nodes = self.nodes.clone().into_iter();
                let (kept, lost): (BTreeMap<_, _>, BTreeMap<_, _>) =
                    nodes.partition(|(_, member)| member.info.dc == *dc);
                next.nodes = kept;
                next.removed.extend(lost.keys());
                next.primary = Since(None);
                next.preferred_dc.clone_from(dc);
            }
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
        let next = self.decide(&ClusterChange::Rebalance, alive);
        self.placement.move_to(&next.ok()?.placement)
    }

    fn replan(&mut self) {
        self.placement = plan(&self.nodes, &self.placement, &self.preferred_dc, self.primary_dc());
    }

    /// If the plan moves the leadership from `before` to an unreachable node, chooses the best
    /// reachable voter instead. For a `PreferDc` change, only voters of the preferred data centre
    /// are considered.
    fn avoid_unreachable_leader(
        &mut self,
        change: &ClusterChange,
        before: Option<u64>,
        alive: &BTreeSet<u64>,
    ) {
        let planned = self.placement.leader;
        // A node that is being added is not among the reachable members yet.
        let is_add = matches!(change, ClusterChange::Add { .. });
        if is_add || planned == before || planned.is_some_and(|planned| alive.contains(&planned)) {
            return;
        }

        let is_away = |id: &u64| self.nodes[id].info.dc != self.preferred_dc;
        let may_be_away = !matches!(change, ClusterChange::PreferDc { .. });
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
            Some(known) if known.duty == Duty::Spare && known.info.dc == info.dc => {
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
        let taken = others().find(|(_, member)| member.info.peer_address == info.peer_address);
        if let Some((other, _)) = taken {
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
        let next = self.nodes.keys().copied().find(can_take_over);

        let voters = &mut self.placement.voters;
        let place = voters.iter_mut().find(|voter| **voter == lost);
        match (place, next) {
            (Some(place), Some(next)) if !alive.contains(&lost) => {
                *place = next;
                voters.sort_unstable();
                Ok(())
            }
            _ => Err(ClusterRefusal::Irreplaceable(lost)),
        }
    }
}

#[cfg(test)]
mod tests;
