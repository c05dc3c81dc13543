//! Reads flows across nodes: from the local log as far as it goes, then from another node's log.
//!
//! Invariant: the returned flows have no gap. A read ends early only with an error or at the scan
//! limit. A node serves a peer's request only if its own log has the first requested entry, so
//! every request between nodes makes progress.

use std::sync::Arc;
use std::time::Duration;

use qiang_engine::{Flow, ShardId};
use serde::de::DeserializeOwned;

use crate::base::peer::rpc::MessageKind;
use crate::operation::across_nodes::backfill::candidate_nodes;
use crate::operation::across_nodes::erasure::wait_for_replay;
use crate::operation::messages::ShardRequest;
use crate::replication::flows::cursor::{FIRST_ENTRY, before};
use crate::replication::flows::error::FlowError;
use crate::replication::flows::reader::{FlowQuery, FlowReader, Page, ScanLimit, redact};
use crate::replication::group::groups::Groups;

/// The timeout of a request to another node. The query's long-poll time is added to it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a read without a cursor follows the start of the flows. Retention moves it only every
/// few seconds, but a request to a sick node can take that long too.
const MOVES_MAX: usize = 4;

/// Flows of one shard, for a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FlowPage {
    /// The id of the change feed that the cursors belong to.
    pub history: String,
    pub flows: Vec<Flow>,
    /// If the scan limit has ended the page: the cursor from which to continue.
    pub scanned_to: Option<u64>,
}

/// Reads the flows of a shard, wherever they are stored.
pub struct FlowReads {
    pub(crate) groups: Arc<Groups>,
    /// For each shard, the reader of the local log.
    pub(crate) readers: Vec<FlowReader>,
}

impl FlowReads {
    /// Reads a shard's flows. Cursor 0 starts at the oldest flow that any reachable node has.
    /// `known` is the history id that the client expects. The read fails if the current id differs.
    pub async fn page(
        &self,
        known: Option<&str>,
        query: FlowQuery,
        scan_limit: ScanLimit,
        stop: impl Fn() -> bool,
    ) -> Result<FlowPage, FlowError> {
        let history = self.groups.history();
        if known.is_some_and(|known| known != history) {
            return Err(FlowError::OtherHistory { history });
        }

        let page = self.read_flows(query, scan_limit, stop).await?;
        // If a recovery started a new history during the read, these flows could belong to the old
        // history or the new one.
        if self.groups.history() != history {
            return Err(FlowError::Unavailable);
        }

        Ok(FlowPage { history, flows: page.flows, scanned_to: page.scanned_to })
    }

    /// Like [`FlowReads::page`], in any history and without a scan limit.
    pub async fn read(
        &self,
        query: FlowQuery,
        stop: impl Fn() -> bool,
    ) -> Result<Vec<Flow>, FlowError> {
        let page = self.read_flows(query, ScanLimit::Continue, stop).await?;
        Ok(page.flows)
    }

    async fn read_flows(
        &self,
        query: FlowQuery,
        scan_limit: ScanLimit,
        stop: impl Fn() -> bool,
    ) -> Result<Page, FlowError> {
        if !self.groups.is_log_readable() {
            return Err(FlowError::Unavailable);
        }

        let read_after = |after| {
            let query = FlowQuery { after, ..query.clone() };
            self.stored_flows(query, scan_limit, &stop)
        };
        let mut page = match query.after {
            0 => from_oldest(read_after).await?,
            after => read_after(after.max(before(FIRST_ENTRY))).await?,
        };

        redact(&mut page.flows, &self.groups.shards.erased_pins());
        Ok(page)
    }

    fn reader(&self, shard: ShardId) -> Result<&FlowReader, FlowError> {
        self.readers.get(usize::from(shard.0)).ok_or(FlowError::Unavailable)
    }

    /// Reads from the local log as far as it goes, and from another node after a gap.
    async fn stored_flows(
        &self,
        query: FlowQuery,
        scan_limit: ScanLimit,
        stop: impl Fn() -> bool,
    ) -> Result<Page, FlowError> {
        let reader = self.reader(query.shard)?;
        if !self.groups.shards.is_alive() {
            return self.remote_flows(query, scan_limit).await;
        }

        wait_for_replay(&self.groups).await?;
        let mut page = match reader.query(&query, scan_limit, stop).await {
            Err(local_error @ FlowError::Forgotten { .. }) => {
                return self
                    .remote_flows(query, scan_limit)
                    .await
                    .map_err(|remote_error| local_error.or(remote_error));
            }
            page => page?,
        };

        let Some(gap) = page.gap.take() else {
            return Ok(page);
        };

        let rest = FlowQuery {
            after: query.after.max(before(gap)),
            limit: query.limit - page.flows.len(),
            wait: if page.flows.is_empty() { query.wait } else { Duration::ZERO },
            ..query
        };

        // Read the rest from another node. If the page were short, the client would assume that it
        // has reached the end of the feed.
        let remote_page = self.remote_flows(rest, scan_limit).await;
        // Retention trims the legacy log and the current log separately, which can also leave a
        // gap. In that case, this node's own error is `Forgotten`.
        let local_error = || reader.start(before(gap)).err().unwrap_or(FlowError::Unavailable);
        let remote_page = remote_page.map_err(|remote_error| local_error().or(remote_error))?;

        page.flows.extend(remote_page.flows);
        page.scanned_to = remote_page.scanned_to;
        Ok(page)
    }

    /// Handles a peer's request for flows. Fails unless the local log has the first entry to read.
    pub(crate) async fn local_flows(
        &self,
        query: FlowQuery,
        scan_limit: ScanLimit,
        stop: impl Fn() -> bool,
    ) -> Result<Page, FlowError> {
        let reader = self.reader(query.shard)?;
        let is_hosted = self.groups.shards.is_alive() && self.groups.is_log_readable();
        if is_hosted && reader.has_entry_after(query.after)? {
            return self.read_flows(query, scan_limit, stop).await;
        }

        // A node that has just started may have entries that it has not applied yet. The peer must
        // not conclude that they were deleted.
        Err(if reader.may_have_after(query.after) {
            FlowError::NodeUnreachable { node: self.groups.node_id, oldest: None }
        } else {
            FlowError::Unavailable
        })
    }

    /// Reads a shard's flows from other nodes, because the local log lacks the next entry.
    async fn remote_flows(
        &self,
        query: FlowQuery,
        scan_limit: ScanLimit,
    ) -> Result<Page, FlowError> {
        let timeout = query.wait + REQUEST_TIMEOUT;

        if scan_limit == ScanLimit::Stop {
            let request = ShardRequest::PartialFlows { query };
            let (flows, scanned_to) = self.call_candidates(&request, timeout).await?;
            return Ok(Page::remote(flows, scanned_to));
        }

        let request = ShardRequest::Flows { query };
        let flows = self.call_candidates(&request, timeout).await?;
        Ok(Page::remote(flows, None))
    }

    /// Sends a request for flows to one node after the other, until one serves it.
    async fn call_candidates<T: DeserializeOwned>(
        &self,
        request: &ShardRequest,
        timeout: Duration,
    ) -> Result<T, FlowError> {
        let mut failure = FlowError::Unavailable;
        for node in candidate_nodes(&self.groups) {
            let response = self
                .groups
                .peers
                .request::<Result<T, FlowError>>(node, MessageKind::Shard, request, timeout)
                .await;

            failure = match response {
                Ok(Ok(flows)) => return Ok(flows),
                Ok(Err(error)) => failure.or(error),
                Err(_) => failure.or(FlowError::NodeUnreachable { node, oldest: None }),
            };
        }
        Err(failure)
    }
}

/// Reads from the oldest flow that a reachable node has. Retention may move that start meanwhile.
async fn from_oldest<T, F: Future<Output = Result<T, FlowError>>>(
    read_after: impl Fn(u64) -> F,
) -> Result<T, FlowError> {
    let mut page = read_after(before(FIRST_ENTRY)).await;
    for _ in 0..MOVES_MAX {
        match page {
            Err(
                FlowError::Forgotten { oldest }
                | FlowError::NodeUnreachable { oldest: Some(oldest), .. },
            ) => page = read_after(oldest).await,
            _ => break,
        }
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_read_without_a_cursor_follows_retention() {
        let starts = [5, 7, 9].map(before);
        let read_after = async |after| match starts.iter().find(|start| **start > after) {
            Some(&oldest) => Err(FlowError::Forgotten { oldest }),
            None => Ok(after),
        };
        assert_eq!(from_oldest(read_after).await, Ok(before(9)));
    }

    #[tokio::test]
    async fn a_read_without_a_cursor_ends_if_retention_is_always_faster() {
        let moved = |after| async move { Err::<(), _>(FlowError::Forgotten { oldest: after + 1 }) };
        assert!(from_oldest(moved).await.is_err());
    }
}
