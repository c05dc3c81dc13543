//! Writes to the log of the meta group, on its leader.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::base::cluster::state::{EntryOutcome, MetaCommand};
use crate::operation::messages::MetaResponse;
use crate::replication::group::groups::Groups;
use crate::replication::group::site_gate::stored_index;
use crate::replication::lease::leadership::Leadership;
use crate::replication::log::group_id::META_GROUP;
use crate::replication::log::types::Payload;

/// Timeout of a write, and of a change request to the meta leader.
pub(super) const META_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a configuration change checks whether both data centres have it.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A redirect to the meta leader. `None` if this node is the leader and has caught up.
pub(super) fn meta_redirect(groups: &Groups) -> Option<MetaResponse> {
    let Some(raft) = groups.raft(META_GROUP) else {
        return Some(MetaResponse::NotLeader { leader: None });
    };

    let leads = raft.is_leader() && raft.with_metrics(|metrics| Leadership(metrics).is_caught_up());
    if leads {
        return None;
    }

    let leader = groups
        .raft(META_GROUP)
        .and_then(|raft| raft.with_metrics(|metrics| metrics.current_leader))
        .filter(|leader| *leader != groups.node_id);
    Some(MetaResponse::NotLeader { leader })
}

pub(super) async fn propose_meta(groups: &Groups, command: &MetaCommand) -> MetaResponse {
    let Some(raft) = groups.raft(META_GROUP) else {
        return MetaResponse::NotLeader { leader: None };
    };

    // Without a quorum, the write would block until the quorum is back.
    match timeout(META_TIMEOUT, raft.client_write(Payload(command.encode()))).await {
        Err(_) => MetaResponse::Unknown,
        Ok(Ok(written)) => match written.data {
            EntryOutcome::Done(number) => MetaResponse::Done(number),
            EntryOutcome::Conflict(current) => MetaResponse::Conflict(current),
        },
        Ok(Err(error)) => match error.forward_to_leader() {
            Some(forward) => MetaResponse::NotLeader { leader: forward.leader_id },
            None => MetaResponse::Unknown,
        },
    }
}

/// On the meta leader: waits until the log of `meta` is in both data centres, if grabs must be.
/// Returns false if that takes longer than `timeout`.
pub(super) async fn wait_for_both_sites(groups: &Groups, timeout: Duration) -> bool {
    let Some(raft) = groups.raft(META_GROUP) else {
        return !groups.shards.sites.mode().requires_both();
    };

    let last = raft.with_metrics(|metrics| metrics.last_log_index);
    let until = Instant::now() + timeout;
    loop {
        let mode = groups.shards.sites.mode();
        let stored = || raft.with_metrics(|metrics| stored_index(metrics, &mode));
        if !mode.requires_both() || stored() >= last {
            return true;
        }
        if Instant::now() >= until {
            return false;
        }
        sleep(POLL_INTERVAL).await;
    }
}
