//! The desired state of the cluster: its nodes, their duties, and which of them vote and lead. It
//! is one small record, stored by the meta group. Each node's reconciler applies its own part.
//!
//! Invariant: the record is replaced as a whole, by compare-and-set on its revision. So concurrent
//! changes are serialized, and the second is validated against the result of the first.

use std::collections::{BTreeMap, BTreeSet};

use qiang_engine::codec::Since;
use qiang_storage::node_number;
use serde::{Deserialize, Serialize};

use crate::cluster::history::HistoryChange;
use crate::cluster::member::{DcError, Duty, Member, NodeInfo, WITNESS_DC, check_dc};
use crate::cluster::placement::{Move, Placement, plan};

/// Maximum number of nodes in a cluster.
pub const NODES_MAX: usize = 64;

/// The desired state of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Cluster {
    /// Incremented by every change. 0 before the cluster is bootstrapped.
    pub revision: u64,
    /// Its nodes by id. No two have the same number.
    pub nodes: BTreeMap<u64, Member>,
    /// Ids of removed nodes. An id is never reused, but a node number can be.
    pub removed: BTreeSet<u64>,
    /// The data centre whose nodes lead.
    pub preferred_dc: String,
    /// Which nodes vote, and which should lead.
    pub placement: Placement,
    /// The latest history (change feed id) that was started because committed entries were lost.
    pub history: Since<14, HistoryChange>,
}

/// A change requested by an operator or by a node. Operators identify nodes by number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterChange {
    /// The first node bootstraps the cluster.
    Found {
        /// The node.
        node_id: u64,
        /// Its addresses, data centre and name.
        info: NodeInfo,
    },
    /// A node joins.
    Add {
        /// The node.
        node_id: u64,
        /// Its addresses, data centre and name.
        info: NodeInfo,
        /// Keeps the node a learner until it is added again without this flag.
        learner: bool,
    },
    /// A node has restarted with different addresses.
    Readdress {
        /// The node.
        node_id: u64,
        /// Its new addresses, data centre and name.
        info: NodeInfo,
    },
    /// Starts or stops draining a node. A draining node hands over its leaderships.
    Drain {
        /// The node.
        node_id: u64,
        /// Whether to start draining.
        drain: bool,
    },
    /// Starts the removal of a node.
    Remove {
        /// The node.
        node_id: u64,
        /// Removes the node even if a group could lose its quorum.
        force: bool,
    },
    /// Completes the removal of a node that has left its groups.
    Retire {
        /// The node.
        node_id: u64,
    },
    /// Moves all leaders to a data centre.
    PreferDc {
        /// The data centre.
        dc: String,
    },
    /// Moves the leader of the sales group to a node.
    Lead {
        /// The node.
        node_id: u64,
    },
    /// Replaces an unreachable voter with another node of the same data centre.
    Replace {
        /// The unreachable node.
        node_id: u64,
    },
    /// Resets the voters and the leader to the planned placement.
    Rebalance,
    /// Records a recovery, after which only one data centre is left.
    Recovered {
        /// The data centre.
        dc: String,
    },
    /// Starts a new history. Since protocol 14.
    NewHistory(HistoryChange),
}

/// Why a change was rejected. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClusterRefusal {
    /// The node is already a member, or a reachable member has the same number.
    #[error("node {} is already a member of the cluster", node_number(*.0))]
    Duplicate(u64),
    /// The node was removed.
    #[error(
        "node {} was removed, and its data cannot be reused: delete its data directory, then start it with --join",
        node_number(*.0)
    )]
    Removed(u64),
    /// No such node.
    #[error("the cluster has no node {}", node_number(*.0))]
    UnknownNode(u64),
    /// The data centre's name is invalid, or it would be one too many.
    #[error(transparent)]
    Dc(#[from] DcError),
    /// No node of this data centre can lead.
    #[error("no node of data centre {0:?} can lead")]
    NoLeaders(String),
    /// The node is in another data centre.
    #[error(
        "node {} is in data centre {dc:?}, and cannot change its data centre: add a new node in the other one, then remove this node",
        node_number(*.node_id)
    )]
    OtherDc {
        /// The node.
        node_id: u64,
        /// Its current data centre.
        dc: String,
    },
    /// Another node has the address.
    #[error("node {} already has the address {address}", node_number(*.node_id))]
    AddressTaken {
        /// The node that has it.
        node_id: u64,
        /// The address.
        address: String,
    },
    /// The node cannot lead.
    #[error("node {} cannot lead: it {why}", node_number(*.node_id))]
    CannotLead {
        /// The node.
        node_id: u64,
        /// The reason.
        why: &'static str,
    },
    /// The remaining reachable voters would not form a quorum.
    #[error(
        "removing node {} would leave the cluster without a quorum of reachable nodes; start the nodes that are down first, or use --force",
        node_number(*.0)
    )]
    LosesQuorum(u64),
    /// No other node can take over the node's vote.
    #[error("no other node can take over the vote of node {}", node_number(*.0))]
    Irreplaceable(u64),
    /// The node is the only one that holds data.
    #[error("node {} is the only one that holds replicas: add another first", node_number(*.0))]
    LastNode(u64),
    /// The cluster already has the maximum number of nodes.
    #[error("the cluster already has the maximum of {NODES_MAX} nodes")]
    TooManyNodes,
    /// The first node has not written the first revision yet.
    #[error("the cluster is still being bootstrapped: try again in a moment")]
    NotFounded,
    /// The change would have no effect.
    #[error("{0}")]
    Nothing(String),
}

impl Cluster {
    /// The first revision of a cluster that these nodes found together. The data centre of the
    /// lowest number is preferred.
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

    /// Whether `change` adds a node that is a member already, with the requested role.
    pub(crate) fn has_added(&self, change: &ClusterChange) -> bool {
        let ClusterChange::Add {
            node_id, learner, ..
        } = change
        else {
            return false;
        };
        self.nodes.get(node_id).is_some_and(|member| {
            member.duty != Duty::Leaving && (member.duty == Duty::Spare) == *learner
        })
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
                    return Err(ClusterRefusal::Nothing(
                        "the cluster exists already".to_owned(),
                    ));
                }
                next.preferred_dc.clone_from(&info.dc);
                next.join(*node_id, info, Duty::Serves);
            }
            ClusterChange::Add {
                node_id,
                info,
                learner,
            } => {
                if let Some(former) = self.check_new_node(*node_id, info, alive)? {
                    next.nodes.remove(&former);
                    next.removed.insert(former);
                }
                next.join(
                    *node_id,
                    info,
                    if *learner { Duty::Spare } else { Duty::Serves },
                );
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
            ClusterChange::Recovered { dc } => {
                let nodes = self.nodes.clone().into_iter();
                let (kept, lost): (BTreeMap<_, _>, BTreeMap<_, _>) =
                    nodes.partition(|(_, member)| member.info.dc == *dc);
                next.nodes = kept;
                next.removed.extend(lost.keys());
                next.preferred_dc.clone_from(dc);
            }
        }
        next.replan();
        next.avoid_unreachable_leader(change, self.placement.leader, alive);
        let unchanged = Cluster {
            revision: next.revision,
            ..self.clone()
        };
        if matches!(
            change,
            ClusterChange::Rebalance | ClusterChange::PreferDc { .. }
        ) && next == unchanged
        {
            return Err(ClusterRefusal::Nothing(
                "everything is where it should be".to_owned(),
            ));
        }
        Ok(next)
    }

    /// Resolves a node number or id to the node's id.
    ///
    /// # Errors
    /// If there is no such node.
    pub fn find(&self, node: u64) -> Result<u64, ClusterRefusal> {
        let is_it = |id: &u64| *id == node || node_number(*id) == node;
        let found = self.nodes.keys().copied().find(is_it);
        found.ok_or(ClusterRefusal::UnknownNode(node))
    }

    /// The nodes that should vote, in both groups.
    pub fn voters(&self) -> &[u64] {
        &self.placement.voters
    }

    /// What a rebalance would move while the nodes in `alive` are reachable.
    pub fn planned_move(&self, alive: &BTreeSet<u64>) -> Option<Move> {
        let next = self.decide(&ClusterChange::Rebalance, alive);
        self.placement.move_to(&next.ok()?.placement)
    }

    fn replan(&mut self) {
        self.placement = plan(&self.nodes, &self.placement, &self.preferred_dc);
    }

    /// If the plan moves the leadership from `before` to an unreachable node, chooses the best
    /// reachable voter instead. A change of the preferred data centre stays within that data
    /// centre.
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
        self.nodes
            .get_mut(&node_id)
            .ok_or(ClusterRefusal::UnknownNode(node_id))
    }

    fn join(&mut self, node_id: u64, info: &NodeInfo, duty: Duty) {
        let info = info.clone();
        self.nodes.insert(node_id, Member { info, duty });
    }

    /// Checks that a node can join. If an unreachable member has the same number, the new node
    /// replaces it, and that member's id is returned. A node that returns without its data has a
    /// new id.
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
        check_dc(others().map(|(_, member)| member), &info.dc)?;
        Ok(former)
    }

    fn drain(&mut self, node_id: u64, drain: bool) -> Result<(), ClusterRefusal> {
        let member = self.member(node_id)?;
        let (from, to) = if drain {
            (Duty::Serves, Duty::NoLeading)
        } else {
            (Duty::NoLeading, Duty::Serves)
        };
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
#[path = "desired_state_tests.rs"]
mod tests;
