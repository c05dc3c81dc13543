//! Checks of whether this node is the leader, each for a different purpose.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::{Instant, RaftMetrics};

use crate::replication::log::types::TypeConfig;

/// This node's leadership of a group, according to the current Raft metrics.
#[derive(Clone, Copy)]
pub struct Leadership<'a>(pub &'a RaftMetrics<TypeConfig>);

impl Leadership<'_> {
    /// Whether this node is the leader and has applied an entry of its own term, and therefore all
    /// earlier entries. Use it before a proposal that depends on the current state.
    pub fn is_caught_up(self) -> bool {
        let applied_term = self.0.last_applied.map(|applied| applied.leader_id.term);
        self.claims_leadership() && applied_term == Some(self.0.current_term)
    }

    /// Whether a quorum has acknowledged a request that this leader sent less than `lease` ago. If
    /// so, no other leader can have been elected since then, except by a leadership transfer.
    pub fn has_recent_quorum(self, lease: Duration) -> bool {
        let is_recent =
            || self.0.last_quorum_acked.is_some_and(|acked| acked.into_inner().elapsed() < lease);
        self.claims_leadership() && self.0.state.is_leader() && (self.is_alone() || is_recent())
    }

    /// The send time of the last request that a quorum has acknowledged. A sole voter is its own
    /// quorum, so it gets the current time.
    pub fn quorum_acked_at(self) -> Option<tokio::time::Instant> {
        let now = tokio::time::Instant::now();
        if self.is_alone() {
            return Some(now);
        }
        now.checked_sub(self.0.last_quorum_acked?.into_inner().elapsed())
    }

    fn claims_leadership(self) -> bool {
        self.0.current_leader == Some(self.0.id)
    }

    fn is_alone(self) -> bool {
        self.voters().iter().all(|voters| voters.len() == 1 && voters.contains(&self.0.id))
    }

    /// One voter set, or two during a joint consensus.
    fn voters(&self) -> &[BTreeSet<u64>] {
        self.0.membership_config.membership().get_joint_config()
    }
}
