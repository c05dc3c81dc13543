//! A flow as a node sends it: the fields that sinks need, and the original line.
//!
//! Invariant: unknown flow types and fields are accepted.

use std::time::Instant;

use jiff::Timestamp;
use qiang_api::reply::cursor::Cursor;
use qiang_api::reply::flow_kind::FlowKind;
use qiang_api::reply::flow_lines::FlowItemJson;
use qiang_api::reply::money_json::{AmountJson, RefundJson, TotalJson};
use qiang_api::reply::order_extras::{KeyHashJson, LineJson};
use serde::{Deserialize, Deserializer};

use crate::client::{Client, unreadable};
use crate::program::Failure;

/// One accepted change.
#[derive(Debug, Clone, Default, Deserialize)]
pub(super) struct SinkFlow {
    /// The flow's position in its shard.
    #[serde(deserialize_with = "cursor_number")]
    pub(super) cursor: u64,
    pub(super) shard: u16,
    /// The flow's log index. All shards share one log, so the flows of one decision have the same
    /// index even on different shards.
    pub(super) index: u64,
    pub(super) at: String,
    /// The type as the node has written it. It may be unknown, or the type of a change.
    #[serde(rename = "type")]
    pub(super) type_name: String,
    #[serde(skip)]
    pub(super) kind: FlowKind,
    pub(super) promotion_id: Option<String>,
    pub(super) order_id: Option<String>,
    pub(super) pin: Option<String>,
    pub(super) ip: Option<String>,
    pub(super) channel: Option<String>,
    #[serde(default)]
    pub(super) items: Vec<FlowItemJson<'static>>,
    /// The items whose units a cancel took off sale.
    #[serde(default)]
    pub(super) missing: Vec<String>,
    pub(super) cart: Option<FlowCart>,
    /// The orders of a `forgotten` or an `orders_erased` flow.
    #[serde(default)]
    pub(super) order_ids: Vec<String>,
    /// The orders that the erased account had transferred to others. Their `pin` is not erased.
    #[serde(default)]
    pub(super) handed_over_ids: Vec<String>,
    /// The orders that others had transferred to the erased account. Their `granted_pin` stays.
    #[serde(default)]
    pub(super) received_ids: Vec<String>,
    pub(super) pin_hash: Option<String>,
    pub(super) pay_within_ms: Option<i64>,
    pub(super) pay_by: Option<String>,
    pub(super) quantity: Option<i64>,
    pub(super) add_quantity: Option<i64>,
    pub(super) stopped: Option<bool>,
    pub(super) reason: Option<String>,
    pub(super) from: Option<String>,
    pub(super) state: Option<String>,
    pub(super) granted_at: Option<String>,
    pub(super) joined_at: Option<String>,
    pub(super) draw_entry: Option<bool>,
    pub(super) ticket: Option<String>,
    pub(super) shrunk: Option<bool>,
    pub(super) served_quantity: Option<i64>,
    pub(super) requested_quantity: Option<i64>,
    pub(super) counts_as_unpaid: Option<bool>,
    pub(super) revision: Option<u64>,
    pub(super) reuse: Option<String>,
    /// Whether a call-off sets `called_off_at`, which it may also do before the end time.
    #[serde(default)]
    pub(super) after_end: bool,
    /// The units that an exchange took from stock.
    #[serde(default)]
    pub(super) taken: Vec<FlowItemJson<'static>>,
    /// The lines on this shard after an exchange.
    #[serde(default)]
    pub(super) lines: Vec<LineJson<'static>>,
    /// The lines on all shards after an exchange. Only a multi-shard order's first shard has them.
    #[serde(default)]
    pub(super) order_lines: Vec<LineJson<'static>>,
    #[serde(default)]
    pub(super) key_hashes: Vec<KeyHashJson<'static>>,
    /// What the flow pays and refunds.
    #[serde(default)]
    pub(super) amounts: Vec<AmountJson<'static>>,
    /// The new refund totals of the order's lines on this shard, if the flow changes them.
    #[serde(default)]
    pub(super) refunds: Vec<RefundJson<'static>>,
    /// The promotion's revenue at this flow. The amounts of later flows are added to it.
    pub(super) revenue: Option<Vec<TotalJson<'static>>>,
    pub(super) revenue_incomplete: Option<bool>,
    /// The original line, without the newline.
    #[serde(skip)]
    pub(super) line: String,
    /// When the node sent the line.
    #[serde(skip)]
    pub(super) read_at: Option<Instant>,
    /// The time from which the flow counts as lag. It is `at`, unless that may be the time of a
    /// payment that was recovered later.
    #[serde(skip)]
    pub(super) due_since: Option<Timestamp>,
}

/// One shard's part of an order that spans several shards.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct FlowCart {
    /// All items of the order. Only the first shard lists them.
    #[serde(default)]
    pub(super) order_items: Vec<FlowItemJson<'static>>,
}

impl SinkFlow {
    pub(super) fn read(line: &str) -> Result<Self, serde_json::Error> {
        let flow: SinkFlow = serde_json::from_str(line)?;
        Ok(SinkFlow {
            kind: FlowKind::named(&flow.type_name),
            line: line.to_owned(),
            due_since: flow.at.parse().ok(),
            ..flow
        })
    }

    /// Reads the lines that a node has just sent, which follow the cursor `after`.
    pub(super) fn received<'a>(
        client: &Client,
        after: u64,
        lines: impl Iterator<Item = &'a str>,
    ) -> Result<Vec<Self>, Failure> {
        let read_at = Some(Instant::now());
        let mut flows: Vec<Self> = lines
            .map(|line| Self::read(line).map(|flow| SinkFlow { read_at, ..flow }))
            .collect::<Result<_, _>>()
            .map_err(|error| unreadable(client.server(), "a flow", error))?;

        date_payments(&mut flows, after, Timestamp::now());
        Ok(flows)
    }
}

/// The `confirmed` flow of a recovered payment has an old time and no mark, but it is never the
/// first of its log entry. So a payment inside an entry is due since the flow before it. If that
/// flow is on an earlier page, the payment is due since `now`.
fn date_payments(flows: &mut [SinkFlow], after: u64, now: Timestamp) {
    let mut previous_index = Cursor(after).index();
    let mut previous_time = Some(now);
    for flow in flows {
        if flow.kind == FlowKind::Confirmed && flow.index == previous_index {
            flow.due_since = previous_time;
        }
        previous_index = flow.index;
        previous_time = flow.due_since;
    }
}

fn cursor_number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    Ok(Cursor::deserialize(deserializer)?.0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_payment_that_begins_its_log_entry_is_due_since_its_own_time() {
        let time = |second| Timestamp::from_second(second).unwrap();
        let flow = |(index, kind, second): (u64, &str, i64)| {
            let at = time(second).to_string();
            let line = json!({"cursor": "1", "shard": 0, "index": index, "type": kind, "at": at});
            SinkFlow::read(&line.to_string()).unwrap()
        };
        let mut flows = [
            (7, "confirmed", 1),
            (8, "confirmed", 80),
            (9, "order_exchanged", 90),
            (9, "confirmed", 2),
            (9, "confirmed", 3),
        ]
        .map(flow);

        date_payments(&mut flows, Cursor::start_of_entry(7).0, time(100));
        assert_eq!(flows.map(|flow| flow.due_since), [100, 80, 90, 90, 90].map(time).map(Some));
    }
}
