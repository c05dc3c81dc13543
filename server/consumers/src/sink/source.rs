//! Prefetches flows for a sink, with one long-polling task per shard.
//!
//! Invariant: a shard's pages arrive in order and without gaps, and all belong to one history.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::flow::SinkFlow;
use super::progress::SinkProgress;
use crate::client::flow_reader::{FlowFilter, HttpFlowReader};
use crate::client::{Client, until_responds};
use crate::program::Failure;

/// The page size in flows, which gives pages of about a megabyte.
const PAGE_FLOWS: u64 = 4000;

/// The capacity of the page queue. Each shard's task may hold one more page.
const PAGES_AHEAD: usize = 4;

const LONG_POLL_WAIT: Duration = Duration::from_secs(20);

/// Consecutive flows of one shard.
type ShardPage = Vec<SinkFlow>;

/// The reader tasks of all shards. They are aborted on drop.
pub(super) struct FlowSource {
    pages: mpsc::Receiver<Result<ShardPage, Failure>>,
    _readers: JoinSet<()>,
}

impl FlowSource {
    /// Starts reading each shard after its cursor.
    pub(super) fn begin(
        client: &Client,
        cursors: impl IntoIterator<Item = (u16, u64)>,
        filter: &FlowFilter,
        progress: &Arc<SinkProgress>,
        runtime: &Handle,
    ) -> Self {
        let (sender, pages) = mpsc::channel(PAGES_AHEAD);
        let mut readers = JoinSet::new();

        for (shard, after) in cursors {
            let reader = HttpFlowReader::new(client, shard, Some(after))
                .filtered(filter.clone())
                .with_limit(PAGE_FLOWS);
            let task = read_shard(client.clone(), reader, sender.clone(), progress.clone());
            readers.spawn_on(task, runtime);
        }

        FlowSource { pages, _readers: readers }
    }

    /// Waits for the next page of any shard.
    ///
    /// # Errors
    /// Reading cannot continue: the flows were purged, or the history has changed.
    pub(super) async fn next(&mut self) -> Result<ShardPage, Failure> {
        self.pages
            .recv()
            .await
            .unwrap_or_else(|| Err(Failure::Server("all shard readers have stopped".to_owned())))
    }

    /// The next page, if one is ready.
    pub(super) fn try_next(&mut self) -> Option<Result<ShardPage, Failure>> {
        self.pages.try_recv().ok()
    }
}

async fn read_shard(
    client: Client,
    mut reader: HttpFlowReader,
    sender: mpsc::Sender<Result<ShardPage, Failure>>,
    progress: Arc<SinkProgress>,
) {
    loop {
        let result = until_responds(|| read_page(&client, reader.clone())).await;
        let (flows, advanced_reader) = match result {
            Ok(page) => page,
            Err(failure) => return drop(sender.send(Err(failure)).await),
        };
        reader = advanced_reader;

        if flows.is_empty() {
            progress.on_advanced();
            continue;
        }

        progress.on_read(&flows);
        if sender.send(Ok(flows)).await.is_err() {
            return;
        }
    }
}

/// Returns the next page, and the advanced reader. The caller passes a copy of its reader. So if a
/// flow is unreadable, the original has not advanced, and requests the same page again.
async fn read_page(
    client: &Client,
    mut reader: HttpFlowReader,
) -> Result<(ShardPage, HttpFlowReader), Failure> {
    let after = reader.after();
    let page = reader.next(LONG_POLL_WAIT).await?;
    let flows = SinkFlow::received(client, after, page.lines())?;
    Ok((flows, reader))
}
