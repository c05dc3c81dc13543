//! A witness votes, but starts an election only as a last resort. If the other remaining voters
//! lack some of the witness's entries, they cannot win its vote. Only a leader can send them those
//! entries. So the witness leads until another voter has caught up. Then `reconcile` transfers the
//! leadership.
//!
//! Invariant: a witness never deposes a leader, because it uses pre-vote.

use std::collections::BTreeMap;
use std::time::Duration;

use qiang_storage::GroupId;
use tokio::time::Instant;

use crate::base::cluster::member::WITNESS_DC;
use crate::replication::group::groups::Groups;
use crate::replication::group::raft::GroupRaft;
use crate::replication::log::group_id::GROUPS;

/// Time for the other voters to elect a leader, in multiples of the liveness timeout. It allows for
/// several elections. With slow disks, their [holds](crate::replication::log::election_hold) make
/// it longer.
const ELECTION_GRACE_FACTOR: u32 = 4;

/// For each group without a known leader: when the group lost its leader, or when this node last
/// started an election.
pub type Leaderless = BTreeMap<GroupId, Instant>;

/// Whether a candidate has recently failed for lack of this node's entries, and is the only other
/// voter that is alive.
fn is_only_choice(groups: &Groups, raft: &GroupRaft, recently: Duration) -> bool {
    let voters: Vec<u64> =
        raft.with_metrics(|metrics| metrics.membership_config.membership().voter_ids().collect());
    let is_alive = |id: &&u64| {
        **id != groups.node_id
            && groups.liveness.silent_for(**id) < groups.timing.liveness_timeout()
    };
    let is_recent = |at: Instant| at.elapsed() < recently;

    if voters.iter().filter(is_alive).count() != 1 {
        return false;
    }
    raft.shorter_log_met_at().take().is_some_and(is_recent)
}

/// On a witness: starts an election in each group that has had no leader for too long, or in which
/// only the witness can be elected.
pub(crate) fn campaign_if_leaderless(groups: &Groups, leaderless: &mut Leaderless) {
    if groups.info.dc != WITNESS_DC {
        return;
    }

    let liveness_timeout = groups.timing.liveness_timeout();
    for group in GROUPS {
        let raft = groups.raft(group);
        let since_contact = groups.since_leader_contact(group);
        let is_led = since_contact.is_some_and(|ago| ago < liveness_timeout);
        let Some(raft) = raft.filter(|raft| !is_led && !raft.is_leader()) else {
            leaderless.remove(&group);
            continue;
        };

        let since = leaderless.entry(group).or_insert_with(Instant::now);
        let grace = ELECTION_GRACE_FACTOR * liveness_timeout;
        if since.elapsed() < grace && !is_only_choice(groups, &raft, grace) {
            continue;
        }

        *since = Instant::now();
        raft.campaign();
    }
}
