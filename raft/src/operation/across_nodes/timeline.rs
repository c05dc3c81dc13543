//! Support for the server's timeline: reading the log change set by change set, and querying other
//! nodes for their counts. The server defines the requests and responses. They are opaque bytes
//! here.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;

use crate::base::peer::rpc::MessageKind;
use crate::base::runtime::blocking;
use crate::operation::across_nodes::backfill::candidate_nodes;
use crate::operation::messages::ShardRequest;
use crate::replication::flows::error::FlowError;
use crate::replication::flows::reader::FlowReader;
use crate::replication::group::groups::Groups;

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

/// Handles another node's timeline request. It may block.
type Handler = Box<dyn Fn(&[u8]) -> Option<Bytes> + Send + Sync>;

/// The sources of a timeline: the local log, and the counts of the other nodes.
pub struct Timelines {
    groups: Arc<Groups>,
    /// A reader of any shard. All shards share one log.
    reader: FlowReader,
    /// Serves this node's counts to other nodes.
    handler: Arc<OnceLock<Handler>>,
}

impl Timelines {
    pub(crate) fn new(groups: Arc<Groups>, reader: FlowReader) -> Self {
        Timelines { groups, reader, handler: Arc::default() }
    }

    /// Reads the local sales log from entry `index`. Blocks on the disk.
    pub fn read_log(&self, index: u64) -> Result<LogChunk, FlowError> {
        let log = self.reader.committed();
        if index >= log.end {
            return Ok(LogChunk::End);
        }

        if let Some(old) = &self.reader.old
            && index < old.next_index
        {
            return Ok(LogChunk::Gap { may_fill: false, next: old.next_index });
        }

        // Check the list of gaps before reading the entries. In the opposite order, an entry that
        // is backfilled between the two steps would look permanently lost.
        let is_in_gap = log.log.gaps().iter().any(|gap| gap.contains(&index));
        let entries = match log.read(index, READ_BYTES) {
            Err(FlowError::Unavailable) => return Ok(LogChunk::End),
            entries => entries?,
        };

        if entries.is_empty() {
            let may_fill = is_in_gap && !candidate_nodes(&self.groups).is_empty();
            let next = log.resumes_after(index);
            return Ok(LogChunk::Gap { may_fill, next });
        }

        let next = index + entries.len() as u64;
        let change_sets = entries.into_iter().filter_map(|entry| entry.change_set).collect();
        Ok(LogChunk::Entries { change_sets, next })
    }

    /// Registers the handler for other nodes' [`Timelines::query`]. Later calls have no
    /// effect.
    pub fn serve(&self, answer: impl Fn(&[u8]) -> Option<Bytes> + Send + Sync + 'static) {
        self.handler.get_or_init(|| Box::new(answer));
    }

    /// Sends `request` to all other nodes concurrently. Returns each node's id, with its response
    /// if that arrived in time.
    pub async fn query(&self, request: Bytes) -> Vec<(u64, Option<Bytes>)> {
        let request = &ShardRequest::Timeline { request };
        let ask = |node| async move {
            let response =
                self.groups.peers.request(node, MessageKind::Shard, request, REQUEST_TIMEOUT).await;
            (node, response.unwrap_or(None))
        };

        join_all(self.groups.other_nodes().into_iter().map(ask)).await
    }

    /// Handles another node's timeline request.
    pub(crate) async fn local_timeline(&self, request: Bytes) -> Option<Bytes> {
        let handler = self.handler.clone();
        let answer = move || handler.get()?(&request);
        blocking(answer).await.ok()?
    }
}
