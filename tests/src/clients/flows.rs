//! Reads flows (the change feed) page by page, as NDJSON in commit order.
//!
//! Invariant: every read checks that the shard's cursors strictly increase.

use crate::{Client, Response, SHARDS};
use serde_json::Value;

/// The page size.
const PAGE: usize = 1000;

/// The flow types that tests distinguish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FlowKind {
    /// A promotion was created.
    Created,
    /// A promotion's terms or quantity changed, or it was stopped or resumed.
    Changed,
    /// A promotion ended or was deleted.
    Closed,
    /// Units were reserved. In legacy data, this may be for a cart that was not yet decided.
    Granted,
    /// A cart was committed (legacy two-phase commit).
    Sealed,
    /// An order was paid.
    Confirmed,
    /// An order was released.
    Returned,
    /// A cart's attempt was aborted (legacy two-phase commit).
    Undone,
    /// A live order released some units, or moved to another buyer.
    OrderChanged,
    /// An order's items were replaced, for example by a settle of fewer units than it held.
    OrderExchanged,
    /// Bookkeeping that moves no units.
    Other,
}

/// One committed change.
#[derive(Debug, Clone)]
pub struct Flow {
    /// Its position in the shard's feed.
    pub cursor: u64,
    /// What changed.
    pub kind: FlowKind,
    /// The complete JSON object.
    pub json: Value,
}

impl Flow {
    fn parse(line: &str) -> Self {
        let json: Value = serde_json::from_str(line)
            .unwrap_or_else(|error| panic!("a flow is not JSON ({error}): {line}"));

        let cursor = match &json["cursor"] {
            Value::Number(number) => number.as_u64(),
            Value::String(text) => text.parse().ok(),
            _ => None,
        };
        let cursor = cursor.unwrap_or_else(|| panic!("a flow without a cursor: {line}"));

        let kind = match json["type"].as_str() {
            Some("promotion_created") => FlowKind::Created,
            Some("promotion_changed") => FlowKind::Changed,
            Some("promotion_closed") => FlowKind::Closed,
            Some("granted") => FlowKind::Granted,
            Some("sealed") => FlowKind::Sealed,
            Some("confirmed") => FlowKind::Confirmed,
            Some("returned") => FlowKind::Returned,
            Some("undone") => FlowKind::Undone,
            Some("order_changed") => FlowKind::OrderChanged,
            Some("order_exchanged") => FlowKind::OrderExchanged,
            Some(_) => FlowKind::Other,
            None => panic!("a flow without a type: {line}"),
        };
        Self { cursor, kind, json }
    }

    /// Parses NDJSON and asserts that the cursors increase.
    #[track_caller]
    pub fn parse_all(text: &str) -> Vec<Self> {
        let flows: Vec<Self> =
            text.lines().filter(|line| !line.is_empty()).map(Self::parse).collect();
        for pair in flows.windows(2) {
            assert!(
                pair[0].cursor < pair[1].cursor,
                "cursors do not grow: {} then {}",
                pair[0].json,
                pair[1].json
            );
        }
        flows
    }

    /// The flow's order id, if it has one.
    pub fn order_id(&self) -> Option<&str> {
        self.json["order_id"].as_str()
    }

    /// The flow's promotion id, if it has one.
    pub fn promotion_id(&self) -> Option<&str> {
        self.json["promotion_id"].as_str()
    }

    /// The promotion id and quantity of each item, for [`FlowKind::Granted`].
    #[track_caller]
    pub fn items(&self) -> Vec<(String, i64)> {
        let items = self.json["items"].as_array();
        let items = items.unwrap_or_else(|| panic!("a grant without items: {}", self.json));
        items
            .iter()
            .map(|item| {
                let promotion = item["promotion_id"].as_str().expect("an item names its promotion");
                let quantity = item["quantity"].as_i64().expect("an item has a quantity");
                (promotion.to_owned(), quantity)
            })
            .collect()
    }
}

#[track_caller]
fn flows_in(response: &Response) -> Vec<Flow> {
    assert_eq!(response.status, 200, "{response}");
    let media = response.header("content-type").unwrap_or_default();
    assert!(media.starts_with("application/x-ndjson"), "content-type is {media:?}");
    Flow::parse_all(&response.text)
}

impl Client {
    /// Reads all flows of a shard, page by page.
    #[track_caller]
    pub fn flows(&self, shard: u64) -> Vec<Flow> {
        self.flows_after(shard, None, "")
    }

    /// Reads the flows of a shard after a cursor. `more` holds extra query parameters, such as
    /// `&order_id=o-1`.
    #[track_caller]
    pub fn flows_after(&self, shard: u64, after: Option<u64>, more: &str) -> Vec<Flow> {
        let mut all: Vec<Flow> = Vec::new();
        let mut cursor = after;
        let mut history = String::new();
        loop {
            let response =
                self.flow_response(shard, cursor, &format!("&limit={PAGE}{history}{more}"));
            let response = response.after_retries();
            let page = flows_in(&response);
            history = format!("&history={}", response.header("qiang-history").expect("a history"));
            let Some(last) = page.last() else { return all };
            assert!(
                cursor.is_none_or(|cursor| page[0].cursor > cursor),
                "a page repeats flows from before cursor {cursor:?}: {}",
                page[0].json
            );
            cursor = Some(last.cursor);
            all.extend(page);
        }
    }

    /// Reads one page of flows. `more` holds extra query parameters.
    #[track_caller]
    pub fn flow_page(&self, shard: u64, after: Option<u64>, more: &str) -> Vec<Flow> {
        flows_in(&self.flow_response(shard, after, more).after_retries())
    }

    /// Requests one page of flows and returns the unchecked response.
    #[track_caller]
    pub fn flow_response(&self, shard: u64, after: Option<u64>, more: &str) -> Response {
        let after = after.map_or_default(|cursor| format!("&after={cursor}"));
        self.get(&format!("/v1/flows?shard={shard}{after}{more}"))
    }

    /// Reads all flows, grouped by shard.
    #[track_caller]
    pub fn all_flows(&self) -> Vec<Vec<Flow>> {
        (0..SHARDS).map(|shard| self.flows(shard)).collect()
    }
}
