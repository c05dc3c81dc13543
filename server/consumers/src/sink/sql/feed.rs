//! The tasks that read from the cluster: the flows, the backlog and the configuration.
//!
//! Invariant: the backlog is measured at the node, so it stays right while the database is down.

use std::sync::Arc;
use std::time::Duration;

use qiang_api::reply::cursor::Cursor;
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::client::Client;
use crate::client::change_reader::{ChangeFilter, ChangeReader};
use crate::program::Failure;
use crate::sink::flow::SinkFlow;
use crate::sink::progress::SinkProgress;

/// The long-poll timeout.
const LONG_POLL_WAIT: Duration = Duration::from_secs(20);

/// The delay after a page that did not advance.
const IDLE_PAUSE: Duration = Duration::from_millis(50);

/// How often the backlog and the configuration are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The backlog is estimated from a sample of about this many flows.
const BACKLOG_SAMPLE_FLOWS: u64 = 500;

/// The flows of consecutive, complete log entries.
#[derive(Debug)]
pub(super) struct EntryFlows {
    pub(super) flows: Vec<SinkFlow>,
    /// The end of the last entry.
    pub(super) next: u64,
}

/// A place in the change feed from which to read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FeedStart {
    pub(super) history: String,
    pub(super) cursor: u64,
    /// Only flows about this promotion.
    pub(super) promotion_id: Option<String>,
}

impl FeedStart {
    fn reader(&self, client: &Client) -> ChangeReader {
        let filter = ChangeFilter {
            promotion_id: self.promotion_id.clone(),
            with_flows: true,
            ..ChangeFilter::default()
        };
        ChangeReader::new(client, self.cursor, Some(self.history.clone()), filter)
    }
}

/// Sends pages until the cursor `until` is reached, the receiver is gone, or reading cannot
/// continue.
pub(super) async fn read_pages(
    client: Client,
    start: FeedStart,
    until: Option<u64>,
    sender: mpsc::Sender<Result<EntryFlows, Failure>>,
) {
    let mut reader = start.reader(&client);
    // If `until` is set, do not long-poll. The last entries before `until` may have no flows, and a
    // long poll would then wait for a flow that is not needed.
    let wait = until.map_or(LONG_POLL_WAIT, |_| Duration::ZERO);

    loop {
        let page = match reader.follow(wait).await {
            Ok(page) if page.next == page.after => {
                sleep(IDLE_PAUSE).await;
                continue;
            }
            Ok(page) => SinkFlow::received(&client, page.after, page.flows())
                .map(|flows| EntryFlows { flows, next: page.next }),
            Err(failure) => Err(failure),
        };

        let has_more = page.as_ref().is_ok_and(|page| until.is_none_or(|until| page.next < until));
        if sender.send(page).await.is_err() || !has_more {
            return;
        }
    }
}

/// Periodically measures the backlog: the flows that are not in the tables yet.
pub(super) async fn poll_backlog(
    client: Client,
    written: watch::Receiver<Option<FeedStart>>,
    progress: Arc<SinkProgress>,
) {
    let mut ticks = interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        ticks.tick().await;
        let Some(start) = written.borrow().clone() else {
            progress.on_backlog(0, None);
            continue;
        };

        let mut reader = start.reader(&client).with_limit(BACKLOG_SAMPLE_FLOWS);
        let Ok(page) = reader.next(Duration::ZERO).await else {
            continue;
        };

        // Extrapolate the sample's flows per log entry to the end of the feed.
        let entries_until =
            |cursor| Cursor(cursor).index().saturating_sub(Cursor(page.after).index());
        let entries_read = entries_until(page.next);
        let entries_total = entries_until(page.end).max(entries_read);
        let flows = page.flows().len() as u64 * entries_total / entries_read.max(1);
        if flows == 0 && page.is_last() {
            progress.on_advanced();
        }

        // The page begins with a log entry, whose first flow is never a recovered payment.
        let oldest = page.flows().next().and_then(|line| SinkFlow::read(line).ok());
        progress.on_backlog(flows, oldest.and_then(|flow| flow.due_since));
    }
}

/// The response of `GET /v1/config`.
pub(super) async fn read_config(client: &Client) -> Result<String, Failure> {
    Ok(client.get("/v1/config").await?.json()?.to_string())
}

/// Polls the cluster's configuration for as long as the sink runs. The feed does not contain it.
pub(super) async fn poll_config(client: Client, sender: watch::Sender<Option<String>>) {
    loop {
        // Ignore errors, because the flow reader already logs an unreachable node.
        if let Ok(config) = read_config(&client).await {
            sender.send_replace(Some(config));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The version of a configuration.
pub(super) fn config_version(config: &str) -> Option<u64> {
    serde_json::from_str::<serde_json::Value>(config).ok()?["version"].as_u64()
}
