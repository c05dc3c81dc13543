//! Reads the flows of one shard from a node, page by page.
//!
//! Invariant: a reader keeps the cursor and history of the last flow that it returned, so resuming
//! never repeats or skips a flow.

use std::time::Duration;

use qiang_api::reply::change_json::FeedLineJson;

use super::url::with_query;
use super::{Client, unreadable, until_responds};
use crate::program::Failure;

/// The default page size in flows, which gives pages of a few hundred kilobytes.
const PAGE: u64 = 1000;

#[derive(Debug, Clone, Default)]
pub struct FlowFilter {
    pub promotion_id: Option<String>,
    pub order_id: Option<String>,
    /// The expected history id. A node with another id refuses the request. If `None`, the reader
    /// uses the id that the cluster has at its first request.
    pub history: Option<String>,
}

/// A reader of one shard, with its position.
#[derive(Debug, Clone)]
pub struct HttpFlowReader {
    client: Client,
    shard: u16,
    after: Option<u64>,
    filter: FlowFilter,
    limit: u64,
}

/// A page of lines, each a flow in JSON as the node wrote it.
#[derive(Debug, Default)]
pub struct FlowPage {
    text: String,
    history: Option<String>,
    /// The cursor at which the node stopped, if it reached its scan limit.
    scanned_to: Option<u64>,
    pub(crate) last: Option<FeedLineJson>,
}

impl FlowPage {
    pub fn lines(&self) -> impl Iterator<Item = &str> {
        self.text.lines().filter(|line| !line.is_empty())
    }

    /// Whether the reader has now seen every flow up to log index `end`. Under load, a reader may
    /// never get an empty page, so it uses this to decide when to stop.
    pub fn covers(&self, end: u64) -> bool {
        // One log entry can hold many flows, and a page may end among them. So only a flow after
        // entry `end` proves that the entry was read completely.
        self.last.as_ref().is_none_or(|last| last.index > Some(end))
    }

    pub fn is_empty(&self) -> bool {
        self.last.is_none()
    }
}

impl HttpFlowReader {
    pub fn new(client: &Client, shard: u16, after: Option<u64>) -> Self {
        Self { client: client.clone(), shard, after, filter: FlowFilter::default(), limit: PAGE }
    }

    #[must_use]
    pub fn filtered(self, filter: FlowFilter) -> Self {
        Self { filter, ..self }
    }

    /// Reads at most this many flows per page.
    #[must_use]
    pub fn with_limit(self, limit: u64) -> Self {
        Self { limit, ..self }
    }

    pub fn shard(&self) -> u16 {
        self.shard
    }

    /// The cursor that the next page follows.
    pub(crate) fn after(&self) -> u64 {
        self.after.unwrap_or_default()
    }

    /// Reads the next page, waiting up to `wait` for flows. An empty page means that there are no
    /// new flows yet.
    pub async fn next(&mut self, wait: Duration) -> Result<FlowPage, Failure> {
        loop {
            let page = self.read(wait).await?;
            if let Some(page) = self.advance(page) {
                return Ok(page);
            }
        }
    }

    /// Like [`Self::next`], but retries until a node responds.
    pub async fn follow(&mut self, wait: Duration) -> Result<FlowPage, Failure> {
        loop {
            let page = until_responds(|| self.read(wait)).await?;
            if let Some(page) = self.advance(page) {
                return Ok(page);
            }
        }
    }

    /// Moves past a page. Returns `None` if the page is empty only because of the scan limit.
    fn advance(&mut self, mut page: FlowPage) -> Option<FlowPage> {
        let last = page.last.as_ref().map(|last| last.cursor.0);
        self.after = self.after.max(last).max(page.scanned_to);
        self.filter.history = self.filter.history.take().or(page.history.take());
        (last.is_some() || page.scanned_to.is_none()).then_some(page)
    }

    async fn read(&self, wait: Duration) -> Result<FlowPage, Failure> {
        let client = &self.client;
        let filter = &self.filter;
        let history = match (&filter.history, self.after) {
            (None, Some(1..)) => Some(client.history().await?),
            (history, _) => history.clone(),
        };

        // With a filter, the node may stop early at its scan limit.
        let is_filtered = filter.promotion_id.is_some() || filter.order_id.is_some();
        let parameters = [
            ("shard", Some(self.shard.to_string())),
            ("after", self.after.map(|cursor| cursor.to_string())),
            ("history", history),
            ("limit", Some(self.limit.to_string())),
            ("wait_ms", Some(wait.as_millis().to_string())),
            ("promotion_id", filter.promotion_id.clone()),
            ("order_id", filter.order_id.clone()),
            ("partial", is_filtered.then(|| "true".to_owned())),
        ];

        let path = with_query("/v1/flows", &parameters);
        let response = client.get_waiting(&path, wait).await?;
        let text = response.text()?.to_owned();

        let last: Option<FeedLineJson> = text
            .lines()
            .rfind(|line| !line.is_empty())
            .map(|line| client.read_line(line))
            .transpose()?;
        if let (Some(last), Some(after)) = (&last, self.after)
            && last.cursor.0 <= after
        {
            let why = format!("cursor {} comes after {after}", last.cursor.0);
            return Err(unreadable(client.server(), "a flow", why));
        }

        Ok(FlowPage { text, history: response.history, scanned_to: response.next, last })
    }
}
