//! The status of a group, as reported to operators.

use std::time::Duration;

use openraft::RaftMetrics;

use crate::replication::lease::leadership::Leadership;
use crate::replication::log::types::TypeConfig;

/// The status of one shard or of the meta group. All shards share one log and one sequencer, so the
/// fields about the log and the sequencer are the same for every shard. The default is a group
/// that has not started.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "a report of independent facts, not a state machine"
)]
pub struct GroupStatus {
    /// The shard's number, or `meta`.
    pub group: String,
    /// Whether the group runs on this node.
    pub hosted: bool,
    /// The voters known to this node, ascending.
    pub voters: Vec<u64>,
    /// The learners, ascending.
    pub learners: Vec<u64>,
    /// Whether the set of voters is changing. Until the change is committed, a quorum also needs a
    /// majority of the old voters.
    pub changing: bool,
    /// The leader, if one is known.
    pub leader: Option<u64>,
    /// The Raft term.
    pub term: u64,
    /// Index of the last entry in the log.
    pub last_index: u64,
    /// Index up to which entries are committed.
    pub committed_index: u64,
    /// Index up to which entries are applied.
    pub applied_index: u64,
    /// Whether this node is a leader with a quorum, or follows a leader.
    pub has_quorum: bool,
    /// Whether this node is the leader and currently accepts writes.
    pub deciding: bool,
    /// The number of older log entries that this node has yet to fetch from other nodes (backfill).
    /// The node lacks these entries because it caught up from a snapshot.
    pub lacking_entries: u64,
    /// Change sets that are proposed but not yet committed, for all shards together.
    pub pending_entries: usize,
    /// Commands queued in the mailbox, for all shards.
    pub mailbox_depth: usize,
    /// Orders held in memory, in any state. An order of several shards counts only on its first.
    pub orders: u64,
    /// A log index and the digest of the shard's counters at that index. Replicas have equal
    /// digests at equal indexes.
    pub digest: Option<(u64, u64)>,
    /// Whether this node is the leader, with or without a quorum.
    pub leads: bool,
    /// Why the group was stopped, if it was.
    pub stopped: Option<String>,
}

/// The voters and the learners of a group, each ascending.
pub fn members(metrics: &RaftMetrics<TypeConfig>) -> (Vec<u64>, Vec<u64>) {
    let config = &metrics.membership_config;
    let learners = config.membership().non_write_voter_ids();
    (config.voter_ids().collect(), learners.collect())
}

/// Whether the group is in a joint consensus, or its membership is not committed yet.
pub fn is_changing(metrics: &RaftMetrics<TypeConfig>) -> bool {
    let config = &metrics.membership_config;
    let committed = metrics.local_committed.map(|committed| committed.index);
    config.membership().get_joint_config().len() > 1
        || config.log_id().map(|log_id| log_id.index) > committed
}

/// The status according to a Raft instance's metrics.
pub fn raft_status(metrics: &RaftMetrics<TypeConfig>, lease: Duration) -> GroupStatus {
    let leads = metrics.current_leader == Some(metrics.id);
    let (voters, learners) = members(metrics);
    GroupStatus {
        hosted: true,
        voters,
        learners,
        changing: is_changing(metrics),
        leads: metrics.state.is_leader(),
        leader: metrics.current_leader,
        term: metrics.current_term,
        last_index: metrics.last_log_index.unwrap_or(0),
        committed_index: metrics.local_committed.map_or(0, |committed| committed.index),
        applied_index: metrics.last_applied.map_or(0, |applied| applied.index),
        has_quorum: metrics.running_state.is_ok()
            && metrics.current_leader.is_some()
            && (!leads || Leadership(metrics).has_recent_quorum(lease)),
        stopped: metrics.running_state.as_ref().err().map(ToString::to_string),
        ..GroupStatus::default()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::sync::Arc;

    use openraft::Membership;

    use super::*;
    use crate::base::cluster::member::NodeInfo;
    use crate::replication::log::types::StoredMembership;
    use crate::testing::log_id;

    /// Whether the membership counts as changing, given a membership entry at index `at` with these
    /// voter sets, and the commit index `committed`.
    fn changing(sets: &[&[u64]], at: u64, committed: u64) -> bool {
        let sets = sets.iter().map(|ids| ids.iter().copied().collect());
        let sets: Vec<BTreeSet<u64>> = sets.collect();
        let nodes: BTreeMap<u64, Arc<NodeInfo>> = (1..=4).map(|id| (id, Arc::default())).collect();
        let membership = Membership::new(sets, nodes).expect("every voter is a node");
        let mut metrics = RaftMetrics::<TypeConfig>::new_initial(1);
        metrics.membership_config = Arc::new(StoredMembership::new(Some(log_id(at)), membership));
        metrics.local_committed = Some(log_id(committed));
        is_changing(&metrics)
    }

    #[test]
    fn a_group_is_changing_until_one_set_of_voters_is_committed() {
        assert!(changing(&[&[1], &[1, 2, 3, 4]], 5, 4), "in progress");
        assert!(changing(&[&[1], &[1, 2, 3, 4]], 5, 5), "both are needed");
        assert!(changing(&[&[1, 2, 3, 4]], 6, 5), "not committed");
        assert!(!changing(&[&[1, 2, 3, 4]], 6, 6));
    }
}
