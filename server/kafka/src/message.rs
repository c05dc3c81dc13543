//! Converts a flow to a Kafka message with CloudEvents headers.

use std::borrow::Cow;

use rdkafka::message::{Header, Headers, OwnedHeaders};
use serde::Deserialize;

/// The header that identifies the flow: history, shard and cursor.
const ID: &str = "ce_id";

/// The header that names the sink.
const SINK: &str = "qiang_sink";

/// The fields of a flow that the key and headers need.
#[derive(Deserialize)]
pub struct Flow<'a> {
    pub cursor: &'a str,
    pub shard: u16,
    at: &'a str,
    #[serde(rename = "type")]
    kind: &'a str,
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

impl Flow<'_> {
    /// The message key: the flow's promotion id, or that of its first item, or an empty string.
    pub fn key(&self) -> &str {
        let of_order = self.items.first().map(|item| &item.promotion_id);
        self.promotion_id.as_ref().or(of_order).map_or("", |id| id)
    }

    pub fn headers(&self, history: &str, sink: &str) -> OwnedHeaders {
        let headers: [(&str, &str); 7] = [
            ("ce_specversion", "1.0"),
            (ID, &format!("{history}-{}-{}", self.shard, self.cursor)),
            ("ce_source", &format!("urn:qiang:{history}")),
            ("ce_type", &format!("qiang.{}", self.kind)),
            ("ce_time", self.at),
            ("content-type", "application/json"),
            (SINK, sink),
        ];
        let add = |all: OwnedHeaders, (key, value): (&str, &str)| {
            let value = Some(value);
            all.insert(Header { key, value })
        };
        headers.into_iter().fold(OwnedHeaders::new(), add)
    }
}

/// The shard and cursor of a message; `None` unless this sink sent it in this history.
pub fn flow_position(headers: &impl Headers, history: &str, sink: &str) -> Option<(u16, u64)> {
    let text = |name| {
        let header = headers.iter().find(|header| header.key == name)?;
        std::str::from_utf8(header.value?).ok()
    };
    let rest = text(ID).filter(|_| text(SINK) == Some(sink))?;
    let (shard, cursor) = rest
        .strip_prefix(history)?
        .strip_prefix('-')?
        .split_once('-')?;
    Some((shard.parse().ok()?, cursor.parse().ok()?))
}
