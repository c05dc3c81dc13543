//! Counts the flows or changes that a webhook or Kafka sink has not read yet. A sink reads only
//! about a page ahead, so while its destination is down, it would not know the rest of its lag.
//!
//! Invariant: the count begins where the sink's own reading ends, and never goes back. So it costs
//! almost nothing while the sink keeps up, and reads a backlog only once.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::FlowOptions;
use super::change_source::{Cursors, as_flow, change_reader};
use super::feed::Feed;
use super::flow::SinkFlow;
use super::progress::SinkProgress;
use super::state::SinkState;
use crate::client::Client;
use crate::client::flow_reader::{FlowFilter, HttpFlowReader};
use crate::program::Failure;

/// The pause between two counts.
const COUNT_INTERVAL: Duration = Duration::from_secs(2);

/// The page size in flows. A shorter page ends a shard's count.
const PAGE_FLOWS: u64 = 1000;

pub(super) struct BacklogCounter {
    client: Client,
    feed: Feed,
    wanted: FlowFilter,
    types: Vec<String>,
    /// The position of the count in each shard or lane.
    cursors: Cursors,
    progress: Arc<SinkProgress>,
}

impl BacklogCounter {
    pub(super) fn new(
        client: &Client,
        state: &SinkState,
        options: &FlowOptions,
        progress: &Arc<SinkProgress>,
    ) -> Self {
        BacklogCounter {
            client: client.clone(),
            feed: state.feed,
            wanted: state.wanted(options),
            types: options.types.clone(),
            cursors: state.cursors.clone(),
            progress: progress.clone(),
        }
    }

    /// Counts until the future is dropped.
    pub(super) async fn run(mut self) -> ! {
        loop {
            sleep(COUNT_INTERVAL).await;
            for (shard, cursor) in &mut self.cursors {
                *cursor = self.progress.read_until(*shard).max(*cursor);
            }

            // The sink's own reader reports the same failures.
            let _ = match self.feed {
                Feed::Changes => self.count_changes().await,
                Feed::Flows => self.count_flows().await,
            };
            self.progress.show();
        }
    }

    async fn count_changes(&mut self) -> Result<(), Failure> {
        let after = self.cursors.values().copied().min().unwrap_or_default();
        let mut reader = change_reader(&self.client, after, &self.wanted, &self.types);

        // The feed keeps growing, so stop where it ended at first.
        let mut end = None;
        loop {
            let page = reader.next(Duration::ZERO).await?;
            self.progress.on_counted(&page.changes().map(as_flow).collect::<Result<Vec<_>, _>>()?);
            for cursor in self.cursors.values_mut() {
                *cursor = page.next.max(*cursor);
            }

            if page.next == page.after || page.next >= *end.get_or_insert(page.end) {
                return Ok(());
            }
        }
    }

    async fn count_flows(&mut self) -> Result<(), Failure> {
        for (shard, cursor) in &mut self.cursors {
            let mut reader = HttpFlowReader::new(&self.client, *shard, Some(*cursor))
                .filtered(self.wanted.clone())
                .with_limit(PAGE_FLOWS);

            // Flows are prefetched, so a shard with none queued has none to count.
            while self.progress.has_queued(*shard) {
                let page = reader.next(Duration::ZERO).await?;
                let flows = SinkFlow::received(&self.client, *cursor, page.lines())?;
                self.progress.on_counted(&flows);
                *cursor = flows.last().map_or(*cursor, |last| last.cursor);

                if (flows.len() as u64) < PAGE_FLOWS {
                    break;
                }
            }
        }
        Ok(())
    }
}
