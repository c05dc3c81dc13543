//! Converts a flow or a change to a Kafka message with CloudEvents headers.

use std::borrow::Cow;

use rdkafka::message::{Header, Headers, OwnedHeaders};
use serde::Deserialize;

use crate::state::State;

/// The header that identifies the message: history, shard (only for a flow) and cursor.
const ID: &str = "ce_id";

/// The header that names the sink.
const SINK: &str = "qiang_sink";

/// The header with the lane of a change.
const LANE: &str = "qiang_lane";

/// A flow or a change to send.
pub struct Outgoing<'a> {
    /// The shard of a flow, or the lane of a change. It selects the partition.
    pub lane: u16,
    pub payload: &'a str,
    cursor: u64,
    fields: Fields<'a>,
}

/// The fields of the payload that the key and headers need.
#[derive(Deserialize)]
struct Fields<'a> {
    cursor: &'a str,
    /// Only a flow has a shard.
    shard: Option<u16>,
    at: &'a str,
    #[serde(rename = "type")]
    kind: &'a str,
    #[serde(borrow)]
    order_id: Option<Cow<'a, str>>,
    #[serde(borrow)]
    promotion_id: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    items: Vec<Item<'a>>,
}

#[derive(Deserialize)]
struct Item<'a> {
    #[serde(borrow)]
    promotion_id: Cow<'a, str>,
}

impl<'a> Outgoing<'a> {
    /// Parses a line. A flow is sent as plain JSON, and a change as `LANE JSON`.
    pub fn parse(line: &'a str) -> Result<Self, String> {
        let (lane, payload) = line.split_at(line.find('{').unwrap_or_default());
        let fields: Fields<'_> =
            serde_json::from_str(payload).map_err(|error| error.to_string())?;
        let lane = fields.shard.or_else(|| lane.trim_end().parse().ok());
        let lane = lane.ok_or("a line has neither a shard nor a lane")?;
        let cursor = fields.cursor.parse().map_err(|_| "a line has an invalid cursor")?;
        Ok(Outgoing { lane, payload, cursor, fields })
    }

    /// The message key. For a change, it is the order id, or else the promotion id. For a flow, it
    /// is the promotion id of the flow, or else of its first item. Without such an id, the key is
    /// empty. Each erasure has a unique key, so that a compacted topic keeps all erasures.
    pub fn key(&self) -> Cow<'_, str> {
        let fields = &self.fields;
        if matches!(fields.kind, "buyer.erased" | "orders_erased" | "pin_erased") {
            return format!("erasure-{}-{}", self.lane, fields.cursor).into();
        }

        let promotion_id = fields.promotion_id.as_ref();
        let key = match fields.shard {
            Some(_) => promotion_id.or(fields.items.first().map(|item| &item.promotion_id)),
            None => fields.order_id.as_ref().or(promotion_id),
        };
        Cow::Borrowed(key.map_or("", |id| id))
    }

    /// Names the flow or change in an error message.
    pub fn name(&self) -> String {
        let cursor = self.fields.cursor;
        match self.fields.shard {
            Some(shard) => format!("the flow of shard {shard} with cursor {cursor}"),
            None => format!("the change with cursor {cursor}"),
        }
    }

    pub fn headers(&self, state: &State) -> OwnedHeaders {
        let fields = &self.fields;
        let cursor = fields.cursor;
        let history = state.history_of(self.cursor);
        let (id, lane) = match fields.shard {
            Some(shard) => (format!("{history}-{shard}-{cursor}"), None),
            None => (format!("{history}-{cursor}"), Some(self.lane.to_string())),
        };

        let headers: [(&str, &str); 7] = [
            ("ce_specversion", "1.0"),
            (ID, &id),
            ("ce_source", &format!("urn:qiang:{history}")),
            ("ce_type", &format!("qiang.{}", fields.kind)),
            ("ce_time", fields.at),
            ("content-type", "application/json"),
            (SINK, &state.sink),
        ];

        let add = |headers: OwnedHeaders, (key, value): (&str, &str)| {
            headers.insert(Header { key, value: Some(value) })
        };
        let lane = lane.as_deref().map(|lane| (LANE, lane));
        headers.into_iter().chain(lane).fold(OwnedHeaders::new(), add)
    }
}

/// The shard or lane of a message, and its cursor. `None` if the message is from another sink, or
/// if the cluster's feed has another change at that cursor.
pub fn position_of(headers: &impl Headers, state: &State) -> Option<(u16, u64)> {
    let text = |name| {
        let header = headers.iter().find(|header| header.key == name)?;
        std::str::from_utf8(header.value?).ok()
    };

    let id = text(ID)?;
    if text(SINK) != Some(state.sink.as_str()) {
        return None;
    }

    let (history, rest) = id.split_once('-')?;
    let (lane, cursor) = match text(LANE) {
        Some(lane) => (lane, rest),
        None => rest.split_once('-')?,
    };
    let cursor = cursor.parse().ok()?;
    (history == state.history_of(cursor)).then_some((lane.parse().ok()?, cursor))
}
