//! Passes Raft's appends, votes and leadership transfers to their groups.
//!
//! Invariant: an append or a vote reaches Raft only after this node's own checks have accepted it.

use std::time::Duration;

use bytes::Bytes;
use openraft::raft::TransferLeaderRequest;
use qiang_storage::GroupId;
use tokio::time::Instant;

use super::{decode, error_text, undecodable};
use crate::base::health_state::GRAB_TIMEOUT;
use crate::base::peer::rpc::GroupMessage;
use crate::operation::node::Node;
use crate::replication::group::groups::Groups;
use crate::replication::group::messages::{Append, AppendResponse, RequestVote};
use crate::replication::log::types::TypeConfig;

pub(super) async fn append(node: &Node, payload: &Bytes) -> Result<AppendResponse, String> {
    let (group, mut request) = Append::decode(payload).map_err(|error| undecodable(&error))?;
    let groups = node.groups();
    let id = GroupId(group);
    let is_first_contact = groups.raft(id).is_none();

    // Start the group first, because the check of the leader needs the group's membership.
    let raft = groups.get_or_start(id).await.map_err(error_text)?;
    groups.check_append(id, &request)?;

    // Raft must see the leader in any case, because the leader counts a conflict towards its lease.
    let needs_overlap = groups.needs_overlap(id, &request);
    if needs_overlap {
        request.entries.clear();
        request.leader_commit = None;
    }

    let is_heartbeat = request.entries.is_empty();
    let appended = AppendResponse::from(raft.append_entries(request).await.map_err(error_text)?);
    if !matches!(appended, AppendResponse::HigherVote(_)) {
        groups.record_leader_contact(id);
    }

    if is_first_contact {
        groups.mark_initialized().await.map_err(error_text)?;
    }

    // After a conflict, the leader sends earlier entries.
    if needs_overlap && matches!(appended, AppendResponse::Success) {
        return Ok(AppendResponse::Conflict);
    }

    // A follower whose disk hangs keeps following, but must not count towards the leader's quorum.
    if is_heartbeat && matches!(appended, AppendResponse::Success) {
        let log = groups.store.log(id).map_err(error_text)?;
        if groups.sync_progress.stalled_for(&log) > sync_timeout(groups) {
            return Err("the disk has not synced the log in time".to_owned());
        }
    }

    Ok(appended)
}

/// A slow follower stays in the quorum, because an election would only wait for the same disk.
fn sync_timeout(groups: &Groups) -> Duration {
    groups.timing.lease().max(GRAB_TIMEOUT)
}

pub(super) async fn vote(
    node: &Node,
    payload: &[u8],
    pre: bool,
) -> Result<openraft::raft::VoteResponse<TypeConfig>, String> {
    let GroupMessage { group, what } = decode::<GroupMessage<RequestVote>>(payload)?;
    let raft = node.groups().raft(GroupId(group)).ok_or("the group does not run here")?;
    let request = what.into_request();

    // A witness uses this time to notice that only it can be elected.
    let candidate_index = request.last_log_id.map(|id| id.index);
    if pre && candidate_index < raft.with_metrics(|metrics| metrics.last_log_index) {
        *raft.shorter_log_met_at() = Some(Instant::now());
    }

    // Refuse a candidate that fails this node's own checks, before Raft sees its request.
    let had_longer_log = node.groups().had_longer_log(GroupId(group), request.last_log_id);
    if had_longer_log.map_err(error_text)? {
        return Err(
            "the candidate's log is older than this node's was when it left the group".to_owned()
        );
    }
    node.groups().check_vote(GroupId(group), &request)?;

    // The target of a transfer has the whole log of an elected leader.
    if request.leadership_transfer_from.is_none() {
        node.groups().vote_guard(GroupId(group)).check(request.last_log_id).map_err(error_text)?;
    }

    let response = if pre {
        raft.election_hold.check_released().map_err(error_text)?;
        raft.pre_vote(request).await
    } else {
        raft.vote(request).await
    };
    response.map_err(error_text)
}

pub(super) async fn transfer_leader(
    node: &Node,
    payload: &[u8],
) -> Result<openraft::raft::TransferLeaderResponse<TypeConfig>, String> {
    let GroupMessage { group, what } =
        decode::<GroupMessage<TransferLeaderRequest<TypeConfig>>>(payload)?;
    let raft = node.groups().raft(GroupId(group)).ok_or("the group does not run here")?;
    raft.handle_transfer_leader(what).await.map_err(error_text)
}
