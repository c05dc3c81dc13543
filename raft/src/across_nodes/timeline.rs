//! What the server's timeline needs of a node: its log batch by batch, and a way to ask the others
//! for their counts. Questions and answers are the server's own, and only bytes here.
//!
//! Invariant: only batches are given out that are committed and took effect.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use qiang_engine::UnixMs;

use crate::log::types::batch_in;
use crate::node::Node;
use crate::node::messages::ShardRequest;
use crate::peer::rpc::MessageKind;
use crate::runtime::blocking;

/// The peer protocol from which on nodes answer.
const PROTOCOL: u16 = 13;

/// How long another node may take to answer.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(700);

/// Bytes of entries read at once: they stay in the processor's cache.
const READ_BYTES: usize = 256 << 10;

/// What the log of the sales has from some index on.
#[derive(Debug)]
pub enum LogChunk {
    /// Some entries.
    Entries {
        /// Their encoded batches.
        batches: Vec<Bytes>,
        /// The index behind them.
        next: u64,
    },
    /// Entries are lacking.
    Gap {
        /// Whether other nodes are being asked for them.
        may_fill: bool,
        /// The index behind them.
        next: u64,
    },
    /// Nothing yet.
    End,
}

impl Node {
    /// Tells the time as [`Node::now`] does, without keeping the node alive.
    pub fn clock(&self) -> Box<dyn Fn() -> UnixMs + Send + Sync> {
        let time = self.inner.clock.clone();
        Box::new(move || time.now())
    }

    /// Reads on in this node's log of the sales at entry `index`. Blocks on the disk.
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
        // Looked at first: what is filled in meanwhile is in both.
        let is_asked_for = log.gaps().iter().any(|gap| gap.contains(&index));
        let run = log.runs().into_iter().find(|run| run.end > index);
        let next = run.map_or(end, |run| run.start.min(end));
        if next > index {
            let may_fill = is_asked_for && !self.candidate_nodes().is_empty();
            return Ok(LogChunk::Gap { may_fill, next });
        }
        let values = log.read(index, end, READ_BYTES).map_err(io::Error::other)?;
        let mut batches = Vec::with_capacity(values.len());
        for (index, value) in (index..).zip(&values) {
            batches.extend(batch_in(index, value)?.filter(|_| !group.is_void(index)));
        }
        // A group that has begun anew meanwhile no longer knew which entries are void.
        if values.is_empty() || *group.applied.borrow() + 1 < end {
            return Ok(LogChunk::End);
        }
        let next = index + values.len() as u64;
        Ok(LogChunk::Entries { batches, next })
    }

    /// Has `answer` answer what other nodes ask by [`Node::query_timelines`]. The first one stays.
    pub fn serve_timeline(&self, answer: impl Fn(&[u8]) -> Option<Bytes> + Send + Sync + 'static) {
        self.inner.timeline.get_or_init(|| Box::new(answer));
    }

    /// Asks all other nodes at once: the id of each, and its answer if it gave one in time.
    pub async fn query_timelines(&self, request: Bytes) -> Vec<(u64, Option<Bytes>)> {
        let request = &ShardRequest::Timeline { request };
        let ask = |node| async move {
            if self.protocol() < PROTOCOL {
                return (node, None);
            }
            let response = self
                .call_node(node, MessageKind::Shard, request, REQUEST_TIMEOUT)
                .await;
            (node, response.unwrap_or(None))
        };
        join_all(self.other_nodes().into_iter().map(ask)).await
    }

    /// This node's answer to another's question.
    pub(crate) async fn local_timeline(&self, request: Bytes) -> Option<Bytes> {
        let node = self.clone();
        let answer = move || node.inner.timeline.get()?(&request);
        blocking(answer).await.ok()?
    }
}
