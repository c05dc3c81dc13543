//! Proposes a change set to the Raft log.
//!
//! Invariant: the sequencer learns the result of every proposal. There are three results: the entry
//! is committed, it is certainly not in the log (refused), or its outcome is unknown.

use bytes::Bytes;
use futures::FutureExt;
use openraft::error::ClientWriteError;
use openraft::raft::ClientWriteResult;
use qiang_engine::ChangeSetId;

use crate::replication::group::shard_group::ShardGroup;
use crate::replication::log::types::{LogId, Payload, ProposalCallback, TypeConfig};
use crate::replication::mailbox::LogEvent;

/// Proposes a decided change set to Raft as one entry. `leadership` identifies the leader and term
/// that decided the change set. Raft refuses the entry if either has changed since then.
pub fn propose(
    group: &ShardGroup,
    leadership: Option<LogId>,
    change_set_id: ChangeSetId,
    bytes: Bytes,
) {
    let mailbox = group.mailbox.clone();
    let callback =
        ProposalCallback::new(move |result: Option<ClientWriteResult<TypeConfig>>| match result {
            // Committed. The sequencer learns that from the entry itself, in log order.
            Some(Ok(_)) => {}
            Some(Err(ClientWriteError::ForwardToLeader(_))) => {
                mailbox.push_log(LogEvent::Refused { change_set_id });
            }
            Some(Err(_)) | None => mailbox.push_log(LogEvent::Unknown { change_set_id }),
        });

    let refused = || group.mailbox.push_log(LogEvent::Refused { change_set_id });
    let (Some(raft), Some(leadership)) = (group.raft(), leadership) else {
        return refused();
    };

    let write = raft.write(Payload(bytes)).with_leader(leadership.leader_id).responder(callback);
    // Submitting does not wait unless Raft's queue is full. A write that was not submitted was
    // never appended.
    match write.into_future().now_or_never() {
        Some(Ok(())) => {}
        Some(Err(_)) | None => refused(),
    }
}
