//! A batch on its way into the log.
//!
//! Invariant: its actor hears of every proposal: the entry itself, once it is committed; that it
//! was refused, if it is certain not to be in the log; or that what became of it is not known.

use bytes::Bytes;
use futures::FutureExt;
use openraft::error::ClientWriteError;
use openraft::raft::ClientWriteResult;
use qiang_engine::Tag;

use crate::group::shard_group::ShardGroup;
use crate::log::types::{LogId, Payload, ProposalCallback, TypeConfig};
use crate::mailbox::LogEvent;

/// Proposes a decided batch to Raft as one entry. Raft accepts it only under `leadership`, the
/// leadership under which the batch was decided.
pub fn propose(group: &ShardGroup, leadership: Option<LogId>, tag: Tag, bytes: Bytes) {
    let mailbox = group.mailbox.clone();
    let callback =
        ProposalCallback::new(
            move |result: Option<ClientWriteResult<TypeConfig>>| match result {
                // Committed: the entry itself has said so, in its place in the log.
                Some(Ok(_)) => {}
                Some(Err(ClientWriteError::ForwardToLeader(_))) => {
                    mailbox.push_log(LogEvent::Refused { tag });
                }
                Some(Err(_)) | None => mailbox.push_log(LogEvent::Unknown { tag }),
            },
        );
    let refused = || group.mailbox.push_log(LogEvent::Refused { tag });
    let (Some(raft), Some(leadership)) = (group.raft(), leadership) else {
        return refused();
    };
    let write = raft
        .write(Payload(bytes))
        .with_leader(leadership.leader_id)
        .responder(callback);
    // Handing over needs no waiting unless Raft's queue is full; what was not handed over was
    // never appended.
    match write.into_future().now_or_never() {
        Some(Ok(())) => {}
        Some(Err(_)) | None => refused(),
    }
}
