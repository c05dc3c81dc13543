//! Limits the requests of other nodes that wait on this node, for example behind a hanging disk.
//!
//! A sender gives up on such a request and sends another, on a new connection if necessary. The
//! first request cannot be cancelled, because Raft or a blocked thread already has it. So the
//! limits belong to the node, and a request counts until its work ends.
//!
//! Each kind of request, traffic class and group has its own queue. Appends that wait for a slow
//! disk therefore never keep a heartbeat out.
//!
//! Invariant: a refused request has no effect, so to Raft it is a lost message.

// The leader could instead ignore the full memory of a stalled node. But that node would still grow
// until the kernel kills it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use qiang_engine::codec;
use tokio::time::sleep;

use crate::base::peer::rpc::{GroupMessage, MessageKind, encode_public_response};
use crate::base::peer::{Responder, TrafficClass};

/// Maximum requests in a queue. A leader has 64 appends in flight, and sends them again if a slow
/// disk has not synced them in time.
const REQUESTS_MAX: usize = 256;

/// The same for reads, which clients cause, and which may wait for new flows.
const READS_MAX: usize = 8192;

/// The same for the chunks of a snapshot. A leader sends one at a time, and each takes a thread.
const CHUNKS_MAX: usize = 4;

/// A queue with this many bytes accepts no further request. A leader has about 1 MiB in flight.
const BYTES_MAX: usize = 8 << 20;

/// The delay of a refusal. Without it, a leader would send its entries again twenty times a second.
/// It is shorter than the silence after which the sender closes the connection.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);

/// The kind of a request, its traffic class, and its group if it is one of Raft's.
type QueueId = (u8, TrafficClass, Option<u16>);

/// The size of each queue that is not empty. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Backlog(Arc<Mutex<BTreeMap<QueueId, QueueSize>>>);

#[derive(Default)]
struct QueueSize {
    requests: usize,
    bytes: usize,
}

/// A request that has just arrived.
pub(super) struct Arrival<'a> {
    backlog: &'a Backlog,
    queue: QueueId,
    requests_max: usize,
    bytes: usize,
}

/// A request's place in its queue. Dropping it frees the place.
struct Place {
    backlog: Backlog,
    queue: QueueId,
    bytes: usize,
}

impl Backlog {
    pub(super) fn arrival(
        &self,
        kind: MessageKind,
        class: TrafficClass,
        payload: &[u8],
    ) -> Arrival<'_> {
        let (group, requests_max) = match kind {
            MessageKind::Append
            | MessageKind::Vote
            | MessageKind::PreVote
            | MessageKind::TransferLeader
            | MessageKind::SnapshotInstall => (group_of(payload), REQUESTS_MAX),
            MessageKind::SnapshotChunk => (group_of(payload), CHUNKS_MAX),
            MessageKind::Shard => (None, READS_MAX),
            _ => (None, REQUESTS_MAX),
        };

        Arrival {
            backlog: self,
            queue: (kind as u8, class, group),
            requests_max,
            bytes: payload.len(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<QueueId, QueueSize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Decodes only the start of a [`GroupMessage`].
fn group_of(payload: &[u8]) -> Option<u16> {
    let (message, _) = codec::decode_front::<16, GroupMessage<()>>(payload).ok()?;
    Some(message.group)
}

impl Arrival<'_> {
    /// Responds with the output of `response`, which is polled once before this returns. If the
    /// queue is full, drops `response` without polling it, and responds with an error.
    pub(super) fn respond_with(
        self,
        to: Responder,
        response: impl Future<Output = Bytes> + Send + 'static,
    ) {
        match self.enter() {
            Some(place) => to.respond_with(async move {
                let _place = place;
                response.await
            }),
            None => to.respond_with(async {
                sleep(REFUSAL_DELAY).await;
                // The sender may not be a member, and an error has no optional field.
                encode_public_response::<()>(&Err("too many requests wait on this node".to_owned()))
            }),
        }
    }

    fn enter(self) -> Option<Place> {
        let mut queues = self.backlog.lock();
        let size = queues.entry(self.queue).or_default();
        if size.requests >= self.requests_max || size.bytes >= BYTES_MAX {
            return None;
        }

        size.requests += 1;
        size.bytes += self.bytes;
        Some(Place { backlog: self.backlog.clone(), queue: self.queue, bytes: self.bytes })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut queues = self.backlog.lock();
        let size = queues.entry(self.queue).or_default();
        size.requests -= 1;
        size.bytes -= self.bytes;

        if size.requests == 0 {
            queues.remove(&self.queue);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::peer::TrafficClass::{Bulk, Control, Log};
    use crate::base::peer::rpc::MessageKind::{Append, SnapshotChunk};

    /// Sends requests of this size until one is refused.
    fn fill(
        backlog: &Backlog,
        (kind, class, group): (MessageKind, TrafficClass, u16),
        bytes: usize,
    ) -> Vec<Place> {
        let what = Bytes::from(vec![0; bytes]);
        let payload = codec::encode(&GroupMessage { group, what });
        std::iter::from_fn(|| backlog.arrival(kind, class, &payload).enter()).collect()
    }

    #[test]
    fn a_queue_is_limited_by_its_requests_and_by_its_bytes() {
        let backlog = Backlog::default();
        assert_eq!(fill(&backlog, (Append, Log, 0), 10).len(), REQUESTS_MAX);
        assert_eq!(fill(&backlog, (Append, Log, 0), 1 << 20).len(), 8);
        assert_eq!(fill(&backlog, (Append, Log, 0), 2 * BYTES_MAX).len(), 1);
        let chunks = fill(&backlog, (SnapshotChunk, Bulk, 0), 10);
        assert_eq!(chunks.len(), CHUNKS_MAX);
    }

    #[test]
    fn waiting_appends_keep_out_neither_heartbeats_nor_the_other_group() {
        let backlog = Backlog::default();
        let _appends = fill(&backlog, (Append, Log, 0), 10);
        assert_eq!(fill(&backlog, (Append, Control, 0), 10).len(), REQUESTS_MAX);
        assert_eq!(fill(&backlog, (Append, Log, 16), 10).len(), REQUESTS_MAX);
    }

    #[test]
    fn a_request_that_ends_makes_room_for_one_more() {
        let backlog = Backlog::default();
        let mut appends = fill(&backlog, (Append, Log, 0), 1 << 20);
        appends.pop();
        assert_eq!(fill(&backlog, (Append, Log, 0), 1 << 20).len(), 1);
    }
}
