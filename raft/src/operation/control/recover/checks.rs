//! Checks that a recovery is needed and can succeed. They run before anything is changed, and again
//! after the survivors are fenced.
//!
//! Invariant: a check only evaluates responses that were already collected. It sends no requests
//! and changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use qiang_storage::{GroupId, node_number};

use super::discovery::{Discovery, is_present};
use super::survivor::successor_of;
use super::{Coordinator, RecoverError};
use crate::base::cluster::member::WITNESS_DC;
use crate::base::peer::{Exclusion, removal_message, rpc};
use crate::operation::lineage::LineageState;
use crate::operation::messages::{GroupEnd, SurvivorState};
use crate::replication::group::status::GroupStatus;
use crate::replication::log::group_id::{GROUPS, META_GROUP, SALES_GROUP, name};

impl Coordinator<'_> {
    /// Checks that a recovery is needed and can succeed. Returns the survivors.
    pub(super) fn check_recovery(
        &self,
        discovery: &Discovery,
        dc: &str,
        lost: &[u64],
        force: bool,
    ) -> Result<BTreeSet<u64>, RecoverError> {
        self.check_coordinator(discovery, dc)?;

        let survivors = find_survivors(discovery, dc, lost, force)?;
        check_no_heartbeats_from_lost(discovery, &survivors)?;
        self.check_not_outlived(&survivors, force)?;
        Self::check_survivors(discovery, &survivors, dc, force)?;
        Ok(survivors.into_keys().collect())
    }

    /// Checks that this node is a member in data centre `dc`, and that no node has refused to
    /// report its state.
    fn check_coordinator(&self, discovery: &Discovery, dc: &str) -> Result<(), RecoverError> {
        let own_id = self.groups.node_id;
        if discovery.removed.contains(&own_id) {
            let removal = removal_message(own_id, discovery.nodes.keys());
            return refused(format!("{removal}: run the command on a member of the cluster"));
        }

        for id in discovery.nodes.keys() {
            if let Err(rpc::RpcError::Refused(why)) = &discovery.answers[id] {
                let number = node_number(*id);
                return refused(format!("node {number} cannot report its state: {why}"));
            }
        }

        if discovery.answers[&own_id].is_ok() && discovery.cluster.nodes.is_empty() {
            return refused(format!(
                "node {} has not been added to the cluster yet: run the command on a member of the cluster",
                node_number(own_id)
            ));
        }

        let in_dc = |id: &u64| discovery.nodes.get(id).is_some_and(|info| info.dc == dc);
        if dc == WITNESS_DC || !discovery.nodes.keys().any(in_dc) {
            return refused(format!(
                "the cluster has no data centre {dc:?} that could be recovered"
            ));
        }
        if !in_dc(&own_id) {
            return refused(format!(
                "this node is not in data centre {dc:?}: run the command on a node that is"
            ));
        }
        Ok(())
    }

    /// Checks that no survivor knows that the cluster has continued without it.
    fn check_not_outlived(
        &self,
        survivors: &BTreeMap<u64, &SurvivorState>,
        force: bool,
    ) -> Result<(), RecoverError> {
        let overruled = self.lineage.read(LineageState::overruled_incarnation);
        let newest =
            survivors.values().map(|state| state.report.incarnation).fold(overruled, u64::max);

        for (id, state) in survivors {
            let number = node_number(*id);
            match state.exclusion {
                Some(Exclusion::Removed) => {
                    return refused(format!("node {number} was removed from the cluster"));
                }
                // Refuse only if no survivor is in that incarnation. An interrupted attempt may
                // have started it on just one survivor.
                Some(Exclusion::SupersededBy(by)) if by > newest && !force => {
                    return refused(format!(
                        "node {number} knows of the newer incarnation {by} of the cluster, which excludes it: run the command on a node of that incarnation, or use --force if that is lost too"
                    ));
                }
                _ => {}
            }
        }

        let successor = survivors
            .values()
            .map(|state| state.successor.clone())
            .find_map(|successor| successor.or_else(|| successor_of(self.lineage)));
        match successor {
            Some(successor) if !force => refused(format!(
                "{successor} may have replaced this one: continue there, or use --force if that is lost too"
            )),
            _ => Ok(()),
        }
    }

    /// Checks that the survivors cannot continue without a recovery, and that they have every
    /// group.
    fn check_survivors(
        discovery: &Discovery,
        survivors: &BTreeMap<u64, &SurvivorState>,
        dc: &str,
        force: bool,
    ) -> Result<(), RecoverError> {
        let newest =
            survivors.values().map(|state| state.report.incarnation).max().unwrap_or_default();
        let is_lost = |voter: &u64| !survivors.contains_key(voter);
        let needs_lost = |group: &GroupStatus| group.voters.iter().any(is_lost);

        for (id, state) in survivors {
            let number = node_number(*id);
            if let Some(fault) = &state.report.fault {
                return refused(format!("node {number} cannot write: {fault}"));
            }

            // Ignore a group whose voters are all survivors. An earlier, interrupted attempt has
            // already recovered that group.
            let led_group =
                state.report.groups.iter().find(|group| {
                    group.leader == Some(*id) && group.has_quorum && needs_lost(group)
                });
            if let Some(led_group) = led_group {
                // Each shard reports its own status, but all belong to the sales group.
                let is_meta = led_group.group == name(META_GROUP);
                return refused(format!(
                    "group {} has a quorum, led by node {number}: nothing is lost. Use remove-node for nodes that will not return",
                    name(if is_meta { META_GROUP } else { SALES_GROUP })
                ));
            }
        }

        // An interrupted attempt leaves at least one of these signs: the desired state still lists
        // lost voters, the survivors are in different incarnations, or a survivor is still fenced.
        let is_needed = survivors.values().any(|state| {
            state.is_fenced
                || state.report.incarnation != newest
                || state.report.groups.iter().any(needs_lost)
                || state.cluster.voters().iter().any(is_lost)
        });
        if !is_needed {
            return refused(if discovery.nodes.keys().all(|id| !is_lost(id)) {
                format!("every node is in data centre {dc:?}: there is nothing to recover from")
            } else {
                format!(
                    "no node outside of data centre {dc:?} votes in any group: nothing is lost. Use remove-node"
                )
            });
        }

        if !force {
            let ends = survivors.values().flat_map(|state| &state.ends);
            check_majorities(ends, is_lost).or_else(refused)?;
        }

        // Use the data on disk: after an interrupted attempt, the groups may not be running.
        let stored_groups: BTreeSet<u16> =
            survivors.values().flat_map(|state| &state.ends).map(|end| end.group).collect();
        match GROUPS.into_iter().find(|group| !stored_groups.contains(&group.0)) {
            Some(missing) => refused(format!("no surviving node has group {}", name(missing))),
            None => Ok(()),
        }
    }
}

/// Returns the survivors with their states. Fails if one of them does not respond, or if a node
/// that counts as lost is running.
fn find_survivors<'a>(
    discovery: &'a Discovery,
    dc: &str,
    lost: &[u64],
    force: bool,
) -> Result<BTreeMap<u64, &'a SurvivorState>, RecoverError> {
    let in_dc = |id: &u64| discovery.nodes.get(id).is_some_and(|info| info.dc == dc);
    let is_lost = |id: &u64| !in_dc(id) || lost.contains(&node_number(*id));

    if let Some((id, why)) = discovery.incompatible.iter().find(|(id, _)| is_lost(id) && !force) {
        let number = node_number(*id);
        let address = &discovery.nodes[id].peer_address;
        return refused(format!(
            "node {number} is not lost: it is running at {address}, but cannot communicate with this node ({why}). Stop it, or use --force if something else answers there"
        ));
    }

    let mut survivors = BTreeMap::new();
    for (id, info) in &discovery.nodes {
        let number = node_number(*id);
        match (in_dc(id), &discovery.answers[id]) {
            (true, Ok(_)) if lost.contains(&number) => {
                return refused(format!("node {number} answers: it is not lost"));
            }
            (true, Ok(state)) => {
                survivors.insert(*id, state);
            }
            (true, Err(_)) if lost.contains(&number) => {}
            (true, Err(_)) => {
                return refused(format!(
                    "node {number} of data centre {dc:?} does not answer: recovery needs every surviving node, because any of them may have the longest log of a group. Start it, or name it with --lost-node if it is permanently lost too, for example because its data directory was replaced"
                ));
            }
            (false, answer) if is_present(answer) => {
                return refused(format!(
                    "node {number} of data centre {:?} answers: it is not lost. Stop it, or use move-leaders",
                    info.dc
                ));
            }
            (false, _) => {}
        }
    }
    Ok(survivors)
}

/// If a survivor receives heartbeats from a node that did not respond here, that node is not lost.
/// A node that did respond is a survivor or is in an old incarnation, so its heartbeats must not
/// block the recovery.
fn check_no_heartbeats_from_lost(
    discovery: &Discovery,
    survivors: &BTreeMap<u64, &SurvivorState>,
) -> Result<(), RecoverError> {
    let is_silent =
        |id: &&u64| discovery.nodes.contains_key(*id) && discovery.answers[*id].is_err();

    for (id, state) in survivors {
        if let Some(lost) = state.alive_peers.iter().find(is_silent) {
            return refused(format!(
                "node {} receives heartbeats from node {} of data centre {:?}: it is not lost. Stop it, or use move-leaders",
                node_number(*id),
                node_number(*lost),
                discovery.nodes[lost].dc
            ));
        }
    }
    Ok(())
}

/// Checks that the lost nodes are not a majority of any group. Otherwise committed entries might
/// exist only on them. The voters come from the longest surviving log. That log has every committed
/// membership change, because each commit needed at least one survivor.
pub(super) fn check_majorities<'a>(
    ends: impl Iterator<Item = &'a GroupEnd>,
    is_lost: impl Fn(&u64) -> bool,
) -> Result<(), String> {
    let mut longest: BTreeMap<u16, &GroupEnd> = BTreeMap::new();
    for end in ends {
        let longest_end = longest.entry(end.group).or_insert(end);
        if end.last > longest_end.last {
            *longest_end = end;
        }
    }

    let voter_sets = longest.values().flat_map(|end| end.voters.iter().map(|set| (end.group, set)));
    for (group, voters) in voter_sets {
        let lost: Vec<String> =
            voters.iter().filter(|id| is_lost(id)).map(|id| node_number(*id).to_string()).collect();
        if 2 * lost.len() > voters.len() {
            return Err(format!(
                "the lost nodes are nodes {}, a majority of the voters of group {}: acknowledged writes may exist only on them. Start one of them if you can, or use --force to continue without those writes",
                lost.join(", "),
                name(GroupId(group))
            ));
        }
    }
    Ok(())
}

/// Repeats the checks with what the survivors reported when they were fenced. Every node of the
/// data centre must be fenced or declared lost. No acknowledged write may be lost, unless the
/// operator has accepted that (`loses_commits`).
pub(super) fn check_fenced(
    discovery: &Discovery,
    ends: &BTreeMap<u64, Vec<GroupEnd>>,
    dc: &str,
    lost: &[u64],
    loses_commits: bool,
) -> Result<(), String> {
    let is_lost = |id: &u64| !ends.contains_key(id);
    let is_late = |id: &u64| is_lost(id) && !lost.contains(&node_number(*id));
    let late = discovery.nodes.iter().find(|(id, info)| info.dc == dc && is_late(id));
    if let Some((id, _)) = late {
        return Err(format!("node {} has joined meanwhile", node_number(*id)));
    }

    if loses_commits {
        return Ok(());
    }
    check_majorities(ends.values().flatten(), is_lost)
}

fn refused<T>(why: impl Into<String>) -> Result<T, RecoverError> {
    Err(RecoverError::Refused(why.into()))
}
