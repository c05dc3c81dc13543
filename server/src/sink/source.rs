//! Reads flows ahead of whoever writes them: a task for each shard, which asks a node and waits
//! where there is nothing yet.
//!
//! Invariant: pages of a shard come in order, each from where the one before it ended, and all of
//! one history.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::flow::Flow;
use super::progress::Progress;
use crate::client::Client;
use crate::client::url::with_query;
use crate::program::Failure;
use crate::program::terminal::tell;

/// Flows asked for at a time: a page of about a megabyte.
const PAGE_FLOWS: u64 = 4000;

/// Pages that wait to be written, beside one in the hands of each shard's task.
const PAGES_AHEAD: usize = 4;

/// How long a node may hold a request back while there is nothing.
const WAIT: Duration = Duration::from_secs(20);

/// Pause before a node that did not answer is asked again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Flows of a shard that follow one another.
#[derive(Debug)]
pub(super) struct Page {
    pub(super) shard: u16,
    /// The cursor that they follow.
    pub(super) after: u64,
    pub(super) flows: Vec<Flow>,
}

/// Which flows to read.
#[derive(Debug, Clone, Default)]
pub(super) struct Wanted {
    /// Only those about this promotion.
    pub(super) promotion_id: Option<String>,
    /// Of which history; flows of another are refused.
    pub(super) history: String,
}

/// All readers. They end when this is dropped.
pub(super) struct Source {
    pages: mpsc::Receiver<Result<Page, Failure>>,
    _readers: JoinSet<()>,
}

impl Source {
    /// Begins to read each of these shards after its cursor.
    pub(super) fn begin(
        client: &Client,
        cursors: impl IntoIterator<Item = (u16, u64)>,
        wanted: &Wanted,
        progress: &Arc<Progress>,
        runtime: &Handle,
    ) -> Self {
        let (to, pages) = mpsc::channel(PAGES_AHEAD);
        let mut readers = JoinSet::new();
        for (shard, after) in cursors {
            let reader = Reader {
                client: client.clone(),
                wanted: wanted.clone(),
                shard,
                after,
            };
            readers.spawn_on(reader.run(to.clone(), progress.clone()), runtime);
        }
        Source {
            pages,
            _readers: readers,
        }
    }

    /// The next page of any shard.
    ///
    /// # Errors
    /// The flows cannot be read on: they are gone, or of another history.
    pub(super) async fn next(&mut self) -> Result<Page, Failure> {
        let page = self.pages.recv().await;
        page.unwrap_or_else(|| Err(Failure::Server("no shard is read any more".to_owned())))
    }

    /// The next page if one is there.
    pub(super) fn next_at_hand(&mut self) -> Option<Result<Page, Failure>> {
        self.pages.try_recv().ok()
    }
}

struct Reader {
    client: Client,
    wanted: Wanted,
    shard: u16,
    after: u64,
}

impl Reader {
    async fn run(mut self, to: mpsc::Sender<Result<Page, Failure>>, progress: Arc<Progress>) {
        let mut is_silent = false;
        loop {
            match self.next().await {
                Ok(page) if page.flows.is_empty() => progress.on_all_read(self.shard),
                Ok(page) => {
                    if to.send(Ok(page)).await.is_err() {
                        return;
                    }
                }
                Err(failure @ (Failure::Connect(_) | Failure::Server(_))) => {
                    // All shards fail together, and one says it.
                    if !is_silent && self.shard == 0 {
                        tell(format_args!("{failure}; asking again until it answers"));
                    }
                    is_silent = true;
                    sleep(RETRY_AFTER).await;
                    continue;
                }
                Err(failure) => {
                    drop(to.send(Err(failure)).await);
                    return;
                }
            }
            is_silent = false;
        }
    }

    async fn next(&mut self) -> Result<Page, Failure> {
        let parameters = [
            ("shard", Some(self.shard.to_string())),
            ("after", Some(self.after.to_string())),
            ("history", Some(self.wanted.history.clone())),
            ("limit", Some(PAGE_FLOWS.to_string())),
            ("wait_ms", Some(WAIT.as_millis().to_string())),
            ("promotion_id", self.wanted.promotion_id.clone()),
        ];
        let path = with_query("/v1/flows", &parameters);
        let answer = self.client.get_waiting(&path, WAIT).await?;
        let flows: Result<Vec<Flow>, _> = answer.text()?.lines().map(Flow::read).collect();
        let (server, shard) = (self.client.server(), self.shard);
        let flows = flows.map_err(|error| {
            Failure::Server(format!(
                "{server} sent a flow of shard {shard} that cannot be read: {error}"
            ))
        })?;
        let after = self.after;
        if let Some(last) = flows.last() {
            self.after = last.cursor;
        }
        Ok(Page {
            shard,
            after,
            flows,
        })
    }
}
