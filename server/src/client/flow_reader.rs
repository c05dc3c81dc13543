//! Reading the flows of one shard from a node, page by page. Invariant: a reader keeps the cursor
//! of the last line it gave out, and the history that it belongs to, so that going on never repeats
//! or skips one.

use std::time::Duration;

use serde::Deserialize;

use super::Client;
use super::url::with_query;
use crate::program::Failure;

/// Flows asked for at a time: a page of some hundred kilobytes.
const PAGE: u64 = 1000;

/// Where a reader stands in one shard.
#[derive(Debug, Clone)]
pub(crate) struct FlowReader {
    client: Client,
    shard: u16,
    after: Option<u64>,
    history: Option<String>,
    promotion: Option<String>,
    order: Option<String>,
}

/// A page of lines, each a flow in JSON as the node wrote it.
#[derive(Debug, Default)]
pub(crate) struct FlowPage {
    text: String,
    /// The log index of the last flow.
    reaches: Option<u64>,
}

impl FlowPage {
    /// The lines.
    pub(crate) fn lines(&self) -> impl Iterator<Item = &str> {
        self.text.lines().filter(|line| !line.is_empty())
    }

    /// Whether it has all that was committed up to this log index. More may follow without an end.
    pub(crate) fn covers(&self, end: u64) -> bool {
        // A page may end within an entry.
        self.is_empty() || self.reaches > Some(end)
    }

    /// Whether it has none.
    pub(crate) fn is_empty(&self) -> bool {
        self.lines().next().is_none()
    }
}

/// The part of a flow that a reader needs. A cursor is a text of digits.
#[derive(Deserialize)]
struct FlowPosition {
    cursor: String,
    index: Option<u64>,
}

/// Up to which log index each shard's flows are committed by now; of a shard whose leader is not
/// known, or does not know that itself yet, as far as there are any.
pub(crate) async fn committed_indexes(client: &Client) -> Result<Vec<u64>, Failure> {
    let cluster = client.get("/v1/cluster").await?.json()?;
    let shards = cluster["shards"].as_array().into_iter().flatten();
    let ends = shards.map(|shard| {
        if shard["deciding"].as_bool()? {
            shard["committed_index"].as_u64()
        } else {
            Some(u64::MAX)
        }
    });
    let ends: Option<Vec<u64>> = ends.collect();
    ends.ok_or_else(|| {
        let server = client.server();
        Failure::Server(format!(
            "{server} does not say how long the shards' logs are"
        ))
    })
}

impl FlowReader {
    /// A reader of `shard` after the cursor `after`.
    pub(crate) fn new(client: &Client, shard: u16, after: Option<u64>) -> Self {
        Self {
            client: client.clone(),
            shard,
            after,
            history: None,
            promotion: None,
            order: None,
        }
    }

    /// Reads only flows about this promotion and this order, where given.
    pub(crate) fn filtered(mut self, promotion: Option<String>, order: Option<String>) -> Self {
        self.promotion = promotion;
        self.order = order;
        self
    }

    /// The shard read.
    pub(crate) fn shard(&self) -> u16 {
        self.shard
    }

    /// The next page; an empty one means that there is nothing more for
    /// now, after waiting for `wait`.
    pub(crate) async fn next(&mut self, wait: Duration) -> Result<FlowPage, Failure> {
        let parameters = [
            ("shard", Some(self.shard.to_string())),
            ("after", self.after.map(|cursor| cursor.to_string())),
            ("history", self.history.clone()),
            ("limit", Some(PAGE.to_string())),
            (
                "wait_ms",
                (!wait.is_zero()).then(|| wait.as_millis().to_string()),
            ),
            ("promotion_id", self.promotion.clone()),
            ("order_id", self.order.clone()),
        ];
        let response = self
            .client
            .get_waiting(&with_query("/v1/flows", &parameters), wait)
            .await?;
        self.history.clone_from(&response.history);
        let mut page = FlowPage {
            text: response.text()?.to_owned(),
            reaches: None,
        };
        if let Some(last) = page.lines().last() {
            let (cursor, index) = self.position_of(last)?;
            self.after = Some(cursor);
            page.reaches = index;
        }
        Ok(page)
    }

    /// The cursor and the log index of a line.
    fn position_of(&self, line: &str) -> Result<(u64, Option<u64>), Failure> {
        let wrong = |why: String| {
            let (server, shard) = (self.client.server(), self.shard);
            Failure::Server(format!(
                "{server} sent a flow of shard {shard} that cannot be read: {why}"
            ))
        };
        let head: FlowPosition =
            serde_json::from_str(line).map_err(|error| wrong(error.to_string()))?;
        let cursor = head
            .cursor
            .parse()
            .map_err(|_| wrong(format!("its cursor is {:?}", head.cursor)))?;
        match self.after {
            Some(after) if cursor <= after => {
                Err(wrong(format!("cursor {cursor} comes after {after}")))
            }
            _ => Ok((cursor, head.index)),
        }
    }
}
