//! Plans how each group resumes after a recovery: its voters, its term, and the node that writes
//! the new membership.
//!
//! Invariant: the survivor with the longest log of a group writes its membership.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::RecoverError;
use super::discovery::Discovery;
use crate::base::cluster::member::NodeInfo;
use crate::operation::messages::{GroupEnd, ResumePlan};
use crate::replication::log::group_id::{GROUPS, name};

/// Added to the highest known term, to get far above any term that unreachable nodes may have
/// reached.
const TERMS_SKIPPED: u64 = 1000;

/// Returns each survivor's instructions for resuming its groups.
pub(super) fn plan(
    discovery: &Discovery,
    ends: &BTreeMap<u64, Vec<GroupEnd>>,
) -> Result<BTreeMap<u64, Vec<ResumePlan>>, RecoverError> {
    let highest_term = ends
        .values()
        .flatten()
        .map(|end| end.term.max(end.last.map_or(0, |last| last.leader_id.term)))
        .max();
    let term = highest_term.unwrap_or(0) + TERMS_SKIPPED;

    let mut plan: BTreeMap<u64, Vec<ResumePlan>> =
        ends.keys().map(|node| (*node, Vec::new())).collect();
    for group in GROUPS {
        let holders: Vec<(u64, &GroupEnd)> = ends
            .iter()
            .filter_map(|(node, ends)| {
                let end = ends.iter().find(|end| end.group == group.0)?;
                Some((*node, end))
            })
            .collect();

        // A learner becomes a voter only if the desired state says so, or if it has the longest
        // log.
        let votes = |node: &u64| discovery.cluster.voters().contains(node);
        // If several logs are equally long, prefer a node that is a voter according to its own log.
        // Such a node might be the sole voter there. It could then elect itself, and become a
        // second leader beside the chosen node.
        let longest = holders.iter().max_by_key(|(node, end)| {
            let has_voted = end.voters.iter().any(|voters| voters.contains(node));
            (end.last, has_voted, votes(node), Reverse(*node))
        });

        let Some((best, _)) = longest else {
            return Err(RecoverError::Interrupted(format!(
                "no survivor has group {}",
                name(group)
            )));
        };

        let voters: Vec<(u64, NodeInfo)> = holders
            .iter()
            .map(|(node, _)| node)
            .filter(|node| votes(node) || *node == best)
            .filter_map(|node| Some((*node, discovery.nodes.get(node)?.clone())))
            .collect();

        for (node, _) in &holders {
            if let Some(groups) = plan.get_mut(node) {
                groups.push(ResumePlan {
                    group: group.0,
                    voters: voters.clone(),
                    writes_membership: node == best,
                    term,
                });
            }
        }
    }

    Ok(plan)
}
