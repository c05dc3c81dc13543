//! Pauses the heartbeats of a leader that has lost its quorum. Otherwise, the followers that still
//! receive its heartbeats would follow it for ever, and no other node could be elected. The leader
//! turns its heartbeats off and on in phases, until it has a quorum again or is replaced.
//!
//! openraft has a similar feature, but it stops the heartbeats as soon as the lease expires. A few
//! lost packets would then force an election.
//!
//! Invariant: only liveness depends on this module. Leases do not.

use std::collections::BTreeMap;
use std::time::Duration;

use qiang_storage::GroupId;
use tokio::time::Instant;

use crate::base::options::Timing;
use crate::replication::group::groups::Groups;
use crate::replication::group::raft::GroupRaft;
use crate::replication::lease::leadership::Leadership;
use crate::replication::log::election_hold::VOTE_STORED_WITHIN;
use crate::replication::log::group_id::GROUPS;

/// For each group that this node leads: when the node last had a quorum. If it has had none yet,
/// the time by which its followers have stored its election. They acknowledge nothing before that.
pub type QuorumTimes = BTreeMap<GroupId, Instant>;

/// Turns the heartbeats of each group on or off.
pub(crate) fn pause_heartbeats_without_quorum(groups: &Groups, times: &mut QuorumTimes) {
    for group in GROUPS {
        let Some(raft) = groups.raft(group) else {
            times.remove(&group);
            continue;
        };

        let (leads, acked_at) = raft.with_metrics(|metrics| {
            let acked_at = Leadership(metrics).quorum_acked_at();
            (metrics.state.is_leader(), acked_at)
        });
        if !leads {
            times.remove(&group);
            set_heartbeats(&raft, true);
            continue;
        }

        let since = times.entry(group).or_insert_with(|| Instant::now() + VOTE_STORED_WITHIN);
        *since = match acked_at {
            Some(at) if at.elapsed() < groups.timing.lease() => at,
            // A slow follower's first response is to a request of seconds ago.
            Some(at) => at.max(*since),
            None => *since,
        };

        let is_silent = is_silent(since.elapsed(), groups.timing);
        set_heartbeats(&raft, !is_silent);
    }
}

/// Writes the setting only if it changes, because each write wakes Raft.
fn set_heartbeats(raft: &GroupRaft, is_enabled: bool) {
    if raft.runtime_config().is_heartbeat_enabled() != is_enabled {
        raft.runtime_config().heartbeat(is_enabled);
    }
}

/// Whether a leader sends no heartbeats when it has been without a quorum for this long.
fn is_silent(without_quorum: Duration, timing: Timing) -> bool {
    // Phases without and with heartbeats alternate, and have this length. Without heartbeats, a
    // follower starts an election within half a phase.
    let phase_ms = 2 * (timing.election_ms_min + timing.election_ms_max());
    let overdue = without_quorum.checked_sub(timing.quorum_timeout());
    overdue.is_some_and(|overdue| (overdue.as_millis() / u128::from(phase_ms)).is_multiple_of(2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_outlasts_a_retransmission_and_then_alternates_between_silence_and_probing() {
        let at = |ms| is_silent(Duration::from_millis(ms), Timing::default());
        assert_eq!([0, 599, 1_600, 2_599].map(at), [false; 4]);
        assert_eq!([600, 1_599, 2_600].map(at), [true; 3]);
    }
}
