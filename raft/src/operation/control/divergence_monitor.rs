//! Decides which side has diverged when a leader's log contradicts this node's committed entries,
//! and tells the operator which nodes to act on.
//!
//! If a quorum still has this node's log, the other leader is the one that diverged. Otherwise this
//! node marks its own replica as diverged, and is no longer ready.
//!
//! Invariant: the operator is advised to replace this node only while a quorum is committing
//! entries to the other log. Until then, this node may have the only good copy.
//!
//! Limits of the detection:
//!
//! - Only the leader from before the data loss can identify the restored node. That leader records
//!   what each follower has acknowledged. The record can be up to a second old.
//! - If only the group `meta` has diverged, only configuration or membership changes are lost, not
//!   grabs. The history id does not change.
//! - If the two logs differ only in entries with equal ids, the history id does not change either.
//! - If such logs are equally long when a leader is elected, it resends no entry. The states then
//!   differ, which `status::replica_comparison` reports.
//! - If no node with the lost entries returns, nothing is reported.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use qiang_storage::{FIRST_INCARNATION, GroupId, node_number};

use crate::base::runtime::{blocking, sleep_to_tick};
use crate::operation::control::acknowledged::Acknowledged;
use crate::operation::control::log_comparison::find_contradiction;
use crate::operation::control::new_history::HistoryKeeper;
use crate::operation::status::survey::{REPORT_TIMEOUT, fetch_members};
use crate::replication::group::divergence_state::Contradiction;
use crate::replication::group::groups::Groups;
use crate::replication::lease::leadership::Leadership;
use crate::replication::log::group_id::{GROUPS, SALES_GROUP, name};

/// The time between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);

/// The task that reviews contradicting logs.
pub struct DivergenceMonitor {
    groups: Arc<Groups>,
    history: HistoryKeeper,
    /// The numbers of the nodes that have lost entries which they had acknowledged.
    old_copies: BTreeSet<u64>,
    /// The messages that have been logged.
    logged: BTreeSet<String>,
}

impl DivergenceMonitor {
    pub(super) fn new(groups: Arc<Groups>, history: HistoryKeeper) -> Self {
        DivergenceMonitor { groups, history, old_copies: BTreeSet::new(), logged: BTreeSet::new() }
    }

    /// Runs until the task is dropped.
    pub async fn run(mut self) {
        loop {
            sleep_to_tick(ROUND_INTERVAL).await;
            for group in GROUPS {
                if let Some(contradiction) = self.groups.divergence(group).contradiction() {
                    self.review(group, contradiction).await;
                }
            }

            self.history.start_history_if_entries_are_lost().await;
            self.history.adopt_history().await;
        }
    }

    async fn review(&mut self, group: GroupId, contradiction: Contradiction) {
        let groups = self.groups.clone();
        let state = groups.divergence(group);
        let leader = node_number(contradiction.leader.node_id);

        if let Some(own_leader) = leader_with_this_log(&self.groups, group, &contradiction).await {
            if contradiction.is_current() && own_leader != contradiction.leader.node_id {
                self.log(&other_has_diverged(group, leader));
            }
            return state.clear();
        }

        if !contradiction.is_confirmed() {
            return;
        }

        let is_superseded = contradiction.has_committed
            && contradiction.is_current()
            && leads_with_quorum(&self.groups, contradiction.leader.node_id, group).await;
        // The other side may just be electing a new leader, so keep the earlier advice.
        if !is_superseded && contradiction.is_current() && state.is_diverged() {
            return;
        }

        let own_number = node_number(self.groups.node_id);
        let description = if is_superseded {
            if group == SALES_GROUP {
                self.find_old_copies().await;
            }
            let is_recovered = self.groups.store.identity().incarnation > FIRST_INCARNATION;
            entries_are_lost(group, own_number, leader, &cause(&self.old_copies, is_recovered))
        } else {
            neither_has_a_quorum(group, own_number, leader)
        };

        self.log(&description);
        state.set_diverged(description);
    }

    /// Finds the voters that were started on an old copy of their data. Such a voter once
    /// acknowledged an entry of this log, but now has a different entry at that index.
    async fn find_old_copies(&mut self) {
        if !self.old_copies.is_empty() {
            return;
        }

        let dir = self.groups.store.dir().to_owned();
        let acknowledged = blocking(move || Acknowledged::load(&dir)).await;
        for (voter, index) in acknowledged.unwrap_or_default().0 {
            let contradiction =
                find_contradiction(&self.groups, voter, SALES_GROUP, index, REPORT_TIMEOUT).await;
            if matches!(contradiction, Ok(Some(_))) {
                self.old_copies.insert(node_number(voter));
            }
        }
    }

    fn log(&mut self, message: &str) {
        if self.logged.insert(message.to_owned()) {
            tracing::error!("the logs have diverged: {message}");
        }
    }
}

/// The current leader, if it has a quorum and this replica has caught up with the leader's log.
async fn leader_with_this_log(
    groups: &Groups,
    group: GroupId,
    contradiction: &Contradiction,
) -> Option<u64> {
    let leader = groups.raft(group)?.with_metrics(|metrics| {
        let is_rejected =
            contradiction.is_current() && metrics.vote.leader_id == contradiction.leader;
        // Heartbeats give a leader a quorum even if no follower accepts its entries.
        let is_stuck = metrics.state.is_leader() && !Leadership(metrics).is_caught_up();
        if is_rejected || is_stuck { None } else { metrics.current_leader }
    })?;

    let agrees = groups.has_caught_up(group) && leads_with_quorum(groups, leader, group).await;
    agrees.then_some(leader)
}

async fn leads_with_quorum(groups: &Groups, node: u64, group: GroupId) -> bool {
    fetch_members(groups, node, group).await.is_some_and(|members| members.leads)
}

fn entries_are_lost(group: GroupId, own: u64, leader: u64, cause: &str) -> String {
    format!(
        "acknowledged writes are lost: node {own} has committed entries of group {} that the leader, node {leader}, lacks. \
         {cause}. Stop node {own}, keep a copy of its data directory, which has the lost writes, and replace node {own}",
        name(group)
    )
}

/// Explains why the leader lacks committed entries. After a recovery there is a second possible
/// cause. A forced recovery continues from the longest surviving log. That log may lack entries
/// that were committed during an earlier, interrupted recovery.
fn cause(old_copies: &BTreeSet<u64>, is_recovered: bool) -> String {
    let nodes: Vec<String> = old_copies.iter().map(u64::to_string).collect();
    let unknown =
        "One of the voters that elected this leader was started on an old copy of its data";
    match nodes.as_slice() {
        [] if is_recovered => format!("{unknown}, or `recover --force` discarded the entries"),
        [] => unknown.to_owned(),
        [node] => {
            format!("Node {node} had acknowledged them, and was started on an old copy of its data")
        }
        _ => format!(
            "Nodes {} had acknowledged them, and were started on old copies of their data",
            nodes.join(", ")
        ),
    }
}

fn neither_has_a_quorum(group: GroupId, own: u64, other: u64) -> String {
    format!(
        "node {own} has committed entries of group {} that node {other} lacks, and neither log is known to have a quorum. \
         Keep node {own} and its data. Find the node that was started on an old copy of its data, and stop it",
        name(group)
    )
}

fn other_has_diverged(group: GroupId, other: u64) -> String {
    format!(
        "node {other} claims to lead group {}, but lacks entries that the quorum has committed. \
         Stop node {other}, keep a copy of its data directory, and replace node {other}",
        name(group)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forced_recovery_is_a_possible_cause_unless_the_old_copy_is_known() {
        assert!(!cause(&[].into(), false).contains("--force"));
        assert!(cause(&[].into(), true).contains("--force"));
        assert_eq!(
            cause(&[5].into(), true),
            "Node 5 had acknowledged them, and was started on an old copy of its data"
        );
    }

    #[test]
    fn the_rejecting_node_is_to_be_replaced_only_if_a_quorum_has_the_other_log() {
        assert!(entries_are_lost(SALES_GROUP, 4, 3, "").ends_with("replace node 4"));
        assert!(other_has_diverged(SALES_GROUP, 3).ends_with("replace node 3"));
        assert!(!neither_has_a_quorum(SALES_GROUP, 4, 3).contains("replace"));
    }
}
