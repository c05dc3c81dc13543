//! Reads the cluster's change feed (`GET /v1/changes`), page by page.
//!
//! Invariant: a reader advances only when it returns a page, so a retry after an error never
//! repeats or skips a change.

use std::ops::Range;
use std::time::Duration;

use qiang_api::reply::cursor::Cursor;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::url::with_query;
use super::{Client, unreadable, until_responds};
use crate::program::Failure;

/// The default page size in changes, which gives pages of about a megabyte.
const PAGE_CHANGES: u64 = 4000;

#[derive(Debug, Clone, Default)]
pub struct ChangeFilter {
    /// The types of change; all if empty.
    pub types: Vec<String>,
    pub promotion_id: Option<String>,
    pub order_id: Option<String>,
    /// Read the flows of all shards instead of change events. Each page then ends at the end of a
    /// log entry.
    pub with_flows: bool,
}

/// A reader of the change feed, with its position.
#[derive(Debug, Clone)]
pub struct ChangeReader {
    client: Client,
    after: u64,
    history: Option<String>,
    filter: ChangeFilter,
    limit: u64,
}

/// One response of the change feed.
#[derive(Debug)]
pub struct ChangePage {
    /// The cursor after which the page starts.
    pub after: u64,
    /// The cursor after which the next page starts.
    pub next: u64,
    /// The end of the feed on the node that responded.
    pub end: u64,
    pub history: String,
    body: String,
    /// Where the changes and the flows are in `body`.
    changes: Vec<Range<usize>>,
    flows: Vec<Range<usize>>,
}

#[derive(Deserialize)]
struct PageJson<'a> {
    #[serde(borrow, default)]
    changes: Vec<&'a RawValue>,
    #[serde(borrow, default)]
    flows: Vec<&'a RawValue>,
    next: Cursor,
    end: Cursor,
    history: String,
}

impl ChangePage {
    /// The JSON of each change, as the node wrote it.
    pub fn changes(&self) -> impl ExactSizeIterator<Item = &str> {
        self.changes.iter().map(|at| &self.body[at.clone()])
    }

    /// The JSON of each flow, if the filter asked for flows.
    pub fn flows(&self) -> impl ExactSizeIterator<Item = &str> {
        self.flows.iter().map(|at| &self.body[at.clone()])
    }

    /// Whether the page reaches the end of the feed.
    pub fn is_last(&self) -> bool {
        self.next >= self.end
    }

    fn parse(after: u64, body: String) -> Result<Self, String> {
        let json: PageJson<'_> = serde_json::from_str(&body).map_err(|error| error.to_string())?;
        let range_of = |value: &&RawValue| {
            let start = value.get().as_ptr().addr() - body.as_ptr().addr();
            start..start + value.get().len()
        };

        let next = json.next.0;
        let end = json.end.0;
        if next < after {
            return Err(format!("its cursor {next} is before {after}"));
        }

        Ok(ChangePage {
            after,
            next,
            end,
            changes: json.changes.iter().map(range_of).collect(),
            flows: json.flows.iter().map(range_of).collect(),
            history: json.history,
            body,
        })
    }
}

impl ChangeReader {
    /// Creates a reader that starts after the cursor `after`; 0 is the start of the feed. If
    /// `history` is `None`, the reader uses the history id in the first response.
    pub fn new(client: &Client, after: u64, history: Option<String>, filter: ChangeFilter) -> Self {
        ChangeReader { client: client.clone(), after, history, filter, limit: PAGE_CHANGES }
    }

    /// Reads at most this many changes per page.
    #[must_use]
    pub fn with_limit(mut self, limit: u64) -> Self {
        self.limit = limit;
        self
    }

    /// Reads the next page, waiting up to `wait` for a change. The page may be empty.
    pub async fn next(&mut self, wait: Duration) -> Result<ChangePage, Failure> {
        self.read(wait).await.map(|page| self.advance(page))
    }

    /// Like [`Self::next`], but retries until a node responds.
    pub async fn follow(&mut self, wait: Duration) -> Result<ChangePage, Failure> {
        until_responds(|| self.read(wait)).await.map(|page| self.advance(page))
    }

    fn advance(&mut self, page: ChangePage) -> ChangePage {
        self.after = page.next;
        self.history.get_or_insert_with(|| page.history.clone());
        page
    }

    async fn read(&self, wait: Duration) -> Result<ChangePage, Failure> {
        let filter = &self.filter;
        let types = (!filter.types.is_empty()).then(|| filter.types.join(","));
        let parameters = [
            ("view", filter.with_flows.then(|| "flows".to_owned())),
            ("after", Some(self.after.to_string())),
            ("history", self.history.clone()),
            ("limit", Some(self.limit.to_string())),
            ("wait_ms", Some(wait.as_millis().to_string())),
            ("type", types),
            ("promotion_id", filter.promotion_id.clone()),
            ("order_id", filter.order_id.clone()),
        ];

        let path = with_query("/v1/changes", &parameters);
        read_page(&self.client, &path, self.after, wait).await
    }
}

/// The history id and the cursor at the end of the feed.
pub async fn feed_end(client: &Client) -> Result<(String, u64), Failure> {
    let page = read_page(client, "/v1/changes?after=now&limit=1", 0, Duration::ZERO).await?;
    Ok((page.history, page.end))
}

async fn read_page(
    client: &Client,
    path: &str,
    after: u64,
    wait: Duration,
) -> Result<ChangePage, Failure> {
    let response = client.get_waiting(path, wait).await?;
    ChangePage::parse(after, response.text()?.to_owned())
        .map_err(|why| unreadable(client.server(), "a page of changes", why))
}
