//! The cluster as it should be: its nodes, what each is to be used for, and which of them vote and
//! lead. One small document, kept by the meta group; every node brings about its own part of it.
//!
//! Invariant: the document only changes as a whole, from the revision it was decided on; so two
//! operators at once are one after the other, and the second is judged by what the first has done.

use std::collections::{BTreeMap, BTreeSet};

use qiang_storage::node_number;
use serde::{Deserialize, Serialize};

use crate::cluster::member::{DcError, Duty, Member, NodeInfo, WITNESS_DC, check_dc};
use crate::cluster::placement::{Move, Placement, plan};

/// Nodes of a cluster at most.
pub const NODES_MAX: usize = 64;

/// The document.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Cluster {
    /// Grows by one with every change; 0 before the first.
    pub revision: u64,
    /// Its nodes by id. No two have the same number.
    pub nodes: BTreeMap<u64, Member>,
    /// Ids of nodes that were removed. They never come back; others may have their numbers.
    pub removed: BTreeSet<u64>,
    /// The data centre whose nodes lead.
    pub preferred_dc: String,
    /// Which nodes vote, and which should lead.
    pub placement: Placement,
}

/// A change that an operator, or a node on its own, asks for. Operators name nodes by number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterChange {
    /// The first node begins the cluster.
    Found {
        /// The node.
        node_id: u64,
        /// What others know of it.
        info: NodeInfo,
    },
    /// A node joins.
    Add {
        /// The node.
        node_id: u64,
        /// What others know of it.
        info: NodeInfo,
        /// Only to listen, until it is added without this.
        learner: bool,
    },
    /// A node comes back with other addresses.
    Readdress {
        /// The node.
        node_id: u64,
        /// What others know of it now.
        info: NodeInfo,
    },
    /// A node is to lead nothing, or may lead again.
    Drain {
        /// The node.
        node_id: u64,
        /// Whether it is to lead nothing.
        drain: bool,
    },
    /// A node is to give up everything and leave.
    Remove {
        /// The node.
        node_id: u64,
        /// Also if a group could lose its quorum.
        force: bool,
    },
    /// A node that was leaving holds nothing any more.
    Retire {
        /// The node.
        node_id: u64,
    },
    /// All leaders to the nodes of a data centre.
    PreferDc {
        /// The data centre.
        dc: String,
    },
    /// The leader of all shards to one node.
    Lead {
        /// The node.
        node_id: u64,
    },
    /// Another node of the data centre votes in the place of one that is not heard any more.
    Replace {
        /// The node that is not heard.
        node_id: u64,
    },
    /// Voters and leader as they would be planned.
    Rebalance,
    /// Only one data centre is left, after recovery.
    Recovered {
        /// The data centre.
        dc: String,
    },
}

/// Why a change cannot be; nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClusterRefusal {
    /// The node is there, or another of its number, which answers.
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
    /// No such data centre, or one too many.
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
        /// Where it is.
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
        /// Why not.
        why: &'static str,
    },
    /// No living majority would be left.
    #[error(
        "removing node {} would leave the cluster without a quorum of reachable nodes; start the nodes that are down first, or use --force",
        node_number(*.0)
    )]
    LosesQuorum(u64),
    /// Nobody can vote in the node's place.
    #[error("no other node can take over the vote of node {}", node_number(*.0))]
    Irreplaceable(u64),
    /// It is the only node.
    #[error("node {} is the only one that holds replicas: add another first", node_number(*.0))]
    LastNode(u64),
    /// More than are supported.
    #[error("the cluster already has the maximum of {NODES_MAX} nodes")]
    TooManyNodes,
    /// The first node has not written the first revision yet.
    #[error("the cluster is still being bootstrapped: try again in a moment")]
    NotFounded,
    /// It was done already, or is not needed.
    #[error("{0}")]
    Nothing(String),
}

impl Cluster {
    /// Decides a change; `alive` are the nodes that answer now. The result is the next revision.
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
                // Replicas are spread by it. Who is alone, as after a restore, has none elsewhere.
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
                    // Another takes its place, if there is one.
                    if !self.voters().contains(&new_node) && !alive.contains(&new_node) {
                        let _ = next.replace(new_node, alive);
                    }
                }
                // Those of today have to agree to it, and those of then to go on.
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
                // Who leads stays, wherever an operator has put it.
                if self.placement.leader != Some(*node_id) {
                    return Ok(next);
                }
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

    /// The id of the node that has this number, or this id.
    ///
    /// # Errors
    /// If there is none.
    pub fn find(&self, node: u64) -> Result<u64, ClusterRefusal> {
        let is_it = |id: &u64| *id == node || node_number(*id) == node;
        let found = self.nodes.keys().copied().find(is_it);
        found.ok_or(ClusterRefusal::UnknownNode(node))
    }

    /// The nodes that should vote, in both groups.
    pub fn voters(&self) -> &[u64] {
        &self.placement.voters
    }

    /// What a rebalance would move.
    pub fn planned_move(&self) -> Option<Move> {
        let next = self.decide(&ClusterChange::Rebalance, &BTreeSet::new());
        self.placement.move_to(&next.ok()?.placement)
    }

    fn replan(&mut self) {
        self.placement = plan(&self.nodes, &self.placement, &self.preferred_dc);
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

    /// Makes sure that a node can join. It takes the place of the one that has its number, if that
    /// is silent: whoever comes back without its data is another node.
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
            // A learner that is to serve from now on.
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

    /// Has a node vote in the place of `lost`: one that lives and only listens, of its data centre.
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
