//! Support for the server's timeline: reading the log change set by change set, and querying other
//! nodes for their counts. The server defines the requests and responses. They are opaque bytes
//! here.
//!
//! Invariant: only committed change sets are returned, and skipped change sets are left out.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use qiang_engine::UnixMs;

use crate::log::types::change_set_in;
use crate::node::Node;
use crate::node::messages::ShardRequest;
use crate::peer::rpc::MessageKind;
use crate::runtime::blocking;

/// The first peer protocol that supports timeline requests.
const PROTOCOL: u16 = 13;

/// Timeout of a request to another node.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(700);

/// Bytes of entries per read, small enough to stay in the CPU cache.
const READ_BYTES: usize = 256 << 10;

/// The result of reading the sales log from some index.
#[derive(Debug)]
pub enum LogChunk {
    /// Consecutive entries.
    Entries {
        /// Their encoded change sets.
        change_sets: Vec<Bytes>,
        /// The index after these entries.
        next: u64,
    },
    /// A range of missing entries.
    Gap {
        /// Whether backfill may still fetch them from other nodes.
        may_fill: bool,
        /// The index after the gap.
        next: u64,
    },
    /// No further entries are applied yet.
    End,
}

impl Node {
    /// A clock that reads like [`Node::now`] but does not keep the node alive.
    pub fn clock(&self) -> Box<dyn Fn() -> UnixMs + Send + Sync> {
        let time = self.inner.clock.clone();
        Box::new(move || time.now())
    }

    /// Reads the local sales log from entry `index`. Blocks on the disk.
    pub fn read_log(&self, index: u64) -> io::Result<LogChunk> {
        let reader = &self.inner.flows[0];
        let (group, log) = (&reader.group, &reader.log);
        let end = *group.applied.borrow() + 1;
        if index >= end {
            return Ok(LogChunk::End);
        }
        if let Some(old) = reader.old.as_ref().filter(|old| index < old.next_index) {
            let (may_fill, next) = (false, old.next_index);
            return Ok(LogChunk::Gap { may_fill, next });
        }
        // Read the list of gaps before the list of present entries. An entry that is backfilled in
        // between then appears in both lists, rather than in neither.
        let is_asked_for = log.gaps().iter().any(|gap| gap.contains(&index));
        let run = log.runs().into_iter().find(|run| run.end > index);
        let next = run.map_or(end, |run| run.start.min(end));
        if next > index {
            let may_fill = is_asked_for && !self.candidate_nodes().is_empty();
            return Ok(LogChunk::Gap { may_fill, next });
        }
        let values = log.read(index, end, READ_BYTES).map_err(io::Error::other)?;
        let mut change_sets = Vec::with_capacity(values.len());
        for (index, value) in (index..).zip(&values) {
            change_sets.extend(change_set_in(index, value)?.filter(|_| !group.is_skipped(index)));
        }
        // A reset of the group during the read clears its list of skipped change sets, so the
        // result could include skipped change sets.
        if values.is_empty() || *group.applied.borrow() + 1 < end {
            return Ok(LogChunk::End);
        }
        let next = index + values.len() as u64;
        Ok(LogChunk::Entries { change_sets, next })
    }

    /// Registers the handler for other nodes' [`Node::query_timelines`]. Later calls have no
    /// effect.
    pub fn serve_timeline(&self, answer: impl Fn(&[u8]) -> Option<Bytes> + Send + Sync + 'static) {
        self.inner.timeline.get_or_init(|| Box::new(answer));
    }

    /// Sends `request` to all other nodes concurrently. Returns each node's id, with its response
    /// if that arrived in time.
    pub async fn query_timelines(&self, request: Bytes) -> Vec<(u64, Option<Bytes>)> {
        let request = &ShardRequest::Timeline { request };
        let ask = |node| async move {
            if self.protocol_version() < PROTOCOL {
                return (node, None);
            }
            let response = self
                .call_node(node, MessageKind::Shard, request, REQUEST_TIMEOUT)
                .await;
            (node, response.unwrap_or(None))
        };
        join_all(self.other_nodes().into_iter().map(ask)).await
    }

    /// Handles another node's timeline request.
    pub(crate) async fn local_timeline(&self, request: Bytes) -> Option<Bytes> {
        let node = self.clone();
        let answer = move || node.inner.timeline.get()?(&request);
        blocking(answer).await.ok()?
    }
}
