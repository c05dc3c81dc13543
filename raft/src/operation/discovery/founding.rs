//! A founding is the id and the first voters of a new cluster. The nodes choose one founding by
//! single-decree Paxos. This module defines the founding and implements the proposer.
//!
//! Invariant: a proposer creates a new founding only if none of the nodes in its quorum has already
//! accepted one.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use qiang_storage::{Identity, new_node_id, node_number};
use serde::{Deserialize, Serialize};

use super::acceptor::Ballot;
use super::messages::{DiscoveryRequest, NodeCandidate, Standing};
use super::survey::Survey;
use super::waiting::WaitingNode;
use crate::base::cluster::desired_state::Cluster;
use crate::base::cluster::member::{NodeInfo, WITNESS_DC, check_dc};
use crate::base::runtime::random_u64;

/// What the first nodes of a cluster agree on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    /// The new cluster's id.
    pub cluster_id: String,
    /// The first membership of both groups, by node id. All other nodes are admitted later.
    pub voters: BTreeMap<u64, NodeInfo>,
    /// The newest protocol that all founders support.
    pub protocol: u16,
}

impl Founding {
    /// A new founding. Nodes without a number get the lowest free ones, in the order of their data
    /// centres and addresses.
    pub fn of(candidates: &[NodeCandidate]) -> Result<Self, String> {
        let mut taken_numbers = BTreeSet::new();
        for number in candidates.iter().filter_map(|candidate| candidate.number) {
            if !taken_numbers.insert(number) {
                return Err(format!("two nodes have the id {number}"));
            }
        }

        let mut candidates = candidates.to_vec();
        candidates.sort_by_key(|NodeCandidate { info, .. }| {
            (info.dc == WITNESS_DC, info.dc.clone(), info.peer_address.clone())
        });

        let mut nodes = BTreeMap::new();
        for candidate in &candidates {
            let free_number = || (1..=u64::MAX).find(|number| taken_numbers.insert(*number));
            let number = candidate.number.or_else(free_number).unwrap_or(u64::MAX);
            let id = new_node_id(number, candidate.token)
                .ok_or_else(|| format!("the node id {number} is too large"))?;
            nodes.insert(id, candidate.info_as(number));
        }

        let cluster = Cluster::founded_by(&nodes);
        let members: Vec<_> = cluster.nodes.values().collect();
        for (place, member) in members.iter().enumerate() {
            check_dc(members[..place].iter().copied(), &member.info.dc)
                .map_err(|error| error.to_string())?;
        }
        if cluster.voters().is_empty() {
            return Err("all nodes are witnesses, which cannot lead".to_owned());
        }

        // Keep only the voters and at most one witness, to bound the size of a proposal. The other
        // nodes are admitted later.
        let witness = cluster.nodes.iter().find(|(_, member)| member.is_witness());
        nodes.retain(|id, info| match witness {
            Some((first, _)) if info.dc == WITNESS_DC => id == first,
            _ => cluster.voters().contains(id),
        });

        let protocols = candidates.iter().map(|candidate| candidate.protocol);
        Ok(Founding {
            cluster_id: format!("{:016x}", random_u64()),
            voters: nodes,
            protocol: protocols.min().unwrap_or_default(),
        })
    }

    /// The identity for the data directory with this token. `None` if its node is not a voter.
    pub fn identity_of(&self, token: u64) -> Option<Identity> {
        let node_id = self.voters.keys().find(|id| has_token(**id, token))?;
        Some(Identity { joined: true, ..Identity::new(&self.cluster_id, *node_id, 1) })
    }
}

/// Whether a node id was made from this token.
pub fn has_token(node_id: u64, token: u64) -> bool {
    new_node_id(node_number(node_id), token) == Some(node_id)
}

/// The empty nodes that may take part in a founding, according to one survey.
pub struct Electorate<'a> {
    survey: &'a Survey,
    /// The nodes by token, including this one.
    candidates: BTreeMap<u64, NodeCandidate>,
    /// The highest `expect` of any of them.
    expect: usize,
    /// The highest round that any of them has promised.
    round: u64,
}

impl<'a> Electorate<'a> {
    /// The empty nodes found by `survey`, plus this node. `own_standing` is this node's state.
    pub fn new(survey: &'a Survey, own_standing: &Standing) -> Self {
        let mut electorate =
            Electorate { survey, candidates: BTreeMap::new(), expect: 0, round: 0 };
        let others = survey.greetings().map(|greeting| &greeting.standing);
        for standing in others.chain([own_standing]) {
            if let Standing::Waiting { candidate, promised } = standing
                && candidate.expect > 0
            {
                electorate.candidates.insert(candidate.token, candidate.clone());
                electorate.expect = electorate.expect.max(candidate.expect);
                electorate.round = electorate.round.max(promised.round);
            }
        }

        electorate
    }

    /// Checks that the nodes with these tokens may found a cluster.
    fn check_quorum(&self, tokens: &BTreeSet<u64>) -> Result<(), String> {
        let count = tokens.len();
        let expect = self.expect;
        if count < expect {
            return Err(format!("{count} of the {expect} expected nodes have met"));
        }
        if !self.survey.covers_listed(tokens) {
            return Err(format!(
                "{count} nodes have met, but they need more than half of the addresses in --peers"
            ));
        }
        Ok(())
    }

    /// Checks that all these nodes together may found a cluster.
    pub fn check_complete(&self) -> Result<(), String> {
        self.check_quorum(&self.candidates.keys().copied().collect())
    }

    /// Whether this token is the lowest. The node with the lowest token proposes first, so that
    /// proposals rarely collide.
    pub fn is_first(&self, token: u64) -> bool {
        self.candidates.keys().next() == Some(&token)
    }

    /// Runs one round of Paxos, and returns the chosen founding.
    pub async fn propose(&self, node: &WaitingNode) -> Result<Founding, String> {
        let ballot = Ballot { round: self.round.saturating_add(1), proposer: node.token() };
        let candidates: Vec<NodeCandidate> = self.candidates.values().cloned().collect();
        let prepare = |to| DiscoveryRequest::Prepare { to, ballot };
        let promises: BTreeMap<u64, Option<(Ballot, Founding)>> =
            self.call_quorum(node, &candidates, prepare).await?;
        // The proposer must be among the nodes that promised. Its stored promise keeps it from
        // reusing this ballot after a restart.
        if !promises.contains_key(&node.token()) {
            return Err("another node has made a newer proposal".to_owned());
        }

        let promisers: Vec<NodeCandidate> =
            promises.keys().map(|token| self.candidates[token].clone()).collect();
        let accepted = promises.into_values().flatten();
        let founding = match accepted.max_by_key(|(ballot, _)| *ballot) {
            Some((_, founding)) => founding,
            None => Founding::of(&promisers)?,
        };

        let accept = |to| DiscoveryRequest::Accept { to, ballot, founding: founding.clone() };
        self.call_quorum::<()>(node, &promisers, accept).await?;
        Ok(founding)
    }

    /// Sends a request to each of `candidates`, and returns the responses by token. Fails unless a
    /// quorum has agreed.
    async fn call_quorum<T: serde::de::DeserializeOwned>(
        &self,
        node: &WaitingNode,
        candidates: &[NodeCandidate],
        request: impl Fn(u64) -> DiscoveryRequest,
    ) -> Result<BTreeMap<u64, T>, String> {
        let calls = candidates.iter().map(|to| node.call(to, request(to.token)));
        let mut responses = BTreeMap::new();
        let mut failures = Vec::new();
        for (to, response) in candidates.iter().zip(join_all(calls).await) {
            match response {
                Ok(response) => drop(responses.insert(to.token, response)),
                Err(why) => failures.push(format!("{}: {why}", to.info.peer_address)),
            }
        }

        self.check_quorum(&responses.keys().copied().collect())
            .map_err(|_| format!("too few nodes have agreed; {}", failures.join("; ")))?;
        Ok(responses)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub fn candidate(token: u64, dc: &str, number: Option<u64>) -> NodeCandidate {
        NodeCandidate {
            token,
            number,
            info: NodeInfo {
                peer_address: format!("host-{token}:7500"),
                dc: dc.to_owned(),
                ..NodeInfo::default()
            },
            expect: 1,
            protocol: 14,
        }
    }

    fn found(nodes: &[(&str, Option<u64>)]) -> Result<Founding, String> {
        let candidates = (1..).zip(nodes);
        let candidates = candidates.map(|(token, (dc, number))| candidate(token, dc, *number));
        Founding::of(&candidates.collect::<Vec<_>>())
    }

    #[test]
    fn the_first_voters_follow_the_placement_rules_and_keep_their_configured_numbers() {
        let (a, b, witness) = (("a", None), ("b", None), (WITNESS_DC, None));
        let founding = found(&[witness, ("b", Some(2)), b, a, a, a, witness]).unwrap();
        let voters = founding.voters.values();
        let voters: Vec<String> = voters.map(|it| format!("{} {}", it.name, it.dc)).collect();
        let expected = ["node-1 a", "node-2 b", "node-3 a", "node-5 b", "node-6 witness"];
        assert_eq!(voters, expected);
        assert_eq!(node_number(founding.identity_of(2).unwrap().node_id), 2);
        assert_eq!(founding.identity_of(6), None, "the third node of a");
    }

    #[test]
    fn nodes_that_cannot_form_a_cluster_get_the_reason() {
        let reason = |nodes| found(nodes).unwrap_err();
        assert!(reason(&[("a", Some(1)), ("b", Some(1))]).contains("two nodes have the id 1"));
        let third = reason(&[("a", None), ("b", None), ("c", None)]);
        assert!(third.contains("a third one") && third.contains("qiang serve --dc witness"));
        assert!(reason(&[(WITNESS_DC, None)]).contains("all nodes are witnesses"));
    }
}
