//! Reads flows or changes again before delivery, because a buyer may have been erased meanwhile.
//!
//! Invariant: a line is replaced only by the node's current form of the same flow or change.

// A node decodes a whole log entry for each request, however few changes it returns. So a sender
// reads a second's worth at once. Reading each change alone would cost the node several times more.

use std::time::{Duration, Instant};

use crate::client::flow_reader::{FlowFilter, HttpFlowReader};
use crate::client::{Client, until_responds};
use crate::program::Failure;
use crate::sink::change_source::{as_flow, change_reader};
use crate::sink::feed::Feed;
use crate::sink::flow::SinkFlow;
use crate::sink::resume::OTHER_HISTORY;

/// If a flow was read longer ago than this, it is read again before its first delivery attempt.
/// Before a retry, it is always read again.
const FRESH_FOR: Duration = Duration::from_secs(1);

/// The most flows that one request reads. A fast receiver accepts about this many within
/// [`FRESH_FOR`].
const PAGE_FLOWS_MAX: u64 = 1000;

/// How many of the moments in `times`, which are in order, lie within the last [`FRESH_FOR`].
pub(super) fn count_recent(times: &[Instant]) -> usize {
    times.len() - times.partition_point(|time| time.elapsed() > FRESH_FOR)
}

/// Reads from the feed of one sink.
pub(super) struct Refresher {
    pub(super) client: Client,
    pub(super) feed: Feed,
    pub(super) wanted: FlowFilter,
    /// The types of change to read; all if empty.
    pub(super) types: Vec<String>,
    /// The number of senders among which each page is divided.
    pub(super) senders: u16,
}

impl Refresher {
    /// Like [`Refresher::refresh`], unless the first line was read a moment ago.
    pub(super) async fn refresh_if_stale(&self, flows: &mut [SinkFlow]) -> Result<(), Failure> {
        if flows[0].read_at.is_none_or(|at| at.elapsed() > FRESH_FOR) {
            self.refresh(flows).await?;
        }
        Ok(())
    }

    /// Reads the feed again from `flows[0]` to about the last of `flows`, and replaces each flow
    /// that it finds. `flows` must be consecutive ones of one sender. Waits until a node responds.
    ///
    /// # Errors
    /// The cluster has another history. The sink must then read the flows from that one, because
    /// its copies may show an erased buyer or a lost order.
    pub(super) async fn refresh(&self, flows: &mut [SinkFlow]) -> Result<(), Failure> {
        let first = &flows[0];
        let limit = PAGE_FLOWS_MAX.min(1 + (flows.len() as u64 - 1) * u64::from(self.senders));
        let page = match until_responds(|| self.read_from(first, limit)).await {
            Ok(page) => page,
            Err(failure) if failure.has_code(OTHER_HISTORY) => return Err(failure),
            Err(_) => {
                // The cluster no longer has these flows, so deliver the copies that were read
                // earlier. The next regular read of the feed reports the cause.
                let now = Some(Instant::now());
                for flow in flows {
                    flow.read_at = now;
                }
                return Ok(());
            }
        };

        for fresh in page {
            if let Ok(at) = flows.binary_search_by_key(&fresh.cursor, |flow| flow.cursor) {
                flows[at] = SinkFlow { due_since: flows[at].due_since, ..fresh };
            }
        }
        Ok(())
    }

    async fn read_from(&self, first: &SinkFlow, limit: u64) -> Result<Vec<SinkFlow>, Failure> {
        let client = &self.client;
        let wanted = &self.wanted;
        let after = first.cursor - 1;

        if self.feed == Feed::Flows {
            let mut reader = HttpFlowReader::new(client, first.shard, Some(after))
                .filtered(wanted.clone())
                .with_limit(limit);
            let page = reader.next(Duration::ZERO).await?;
            return SinkFlow::received(client, after, page.lines());
        }

        let page = change_reader(client, after, wanted, &self.types)
            .with_limit(limit)
            .next(Duration::ZERO)
            .await?;
        page.changes().map(as_flow).collect()
    }
}
