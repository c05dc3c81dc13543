//! The row types: their columns, their conversion from a node's responses, and how updates are
//! merged into them.
//!
//! Invariant: merging in memory gives the same result as the SQL statements in `dialect`.

use serde::Serialize;
use serde_json::Value;

use crate::sink::end_of_entry;

/// A row of `flows`.
#[derive(Debug, Serialize)]
pub(super) struct FlowRow {
    pub(super) shard: u16,
    pub(super) flow_cursor: u64,
    pub(super) at: String,
    #[serde(rename = "type")]
    pub(super) kind: String,
    pub(super) order_id: Option<String>,
    pub(super) promotion_id: Option<String>,
    pub(super) flow: String,
}

/// A row of `orders`, or an update to one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(super) struct OrderRow {
    pub(super) order_id: String,
    pub(super) state: &'static str,
    pub(super) pin: Option<String>,
    pub(super) ip: Option<String>,
    pub(super) channel: Option<String>,
    pub(super) granted_at: Option<String>,
    pub(super) pay_by: Option<String>,
    pub(super) confirmed_at: Option<String>,
    pub(super) returned_at: Option<String>,
    pub(super) reason: Option<String>,
    pub(super) log_index: u64,
}

/// A row of `order_lines`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct LineRow {
    pub(super) order_id: String,
    pub(super) promotion_id: String,
    pub(super) quantity: i64,
    pub(super) granted_at: String,
}

/// A row of `promotions`, or a delta to one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(super) struct PromotionRow {
    pub(super) promotion_id: String,
    pub(super) shard: u16,
    pub(super) title: Option<String>,
    pub(super) starts_at: Option<String>,
    pub(super) ends_at: Option<String>,
    pub(super) price_cents: Option<i64>,
    pub(super) currency: Option<String>,
    pub(super) original: i64,
    pub(super) added: i64,
    pub(super) remaining: i64,
    pub(super) held: i64,
    pub(super) confirmed: i64,
    pub(super) granted: i64,
    pub(super) returned: i64,
    pub(super) stopped: Option<bool>,
    pub(super) closed: Option<String>,
    pub(super) closed_at: Option<String>,
    pub(super) created_at: Option<String>,
    pub(super) terms: Option<String>,
    /// The counters include all flows up to this cursor.
    pub(super) counted_from: u64,
}

/// The fields of a promotion's terms.
const TERMS: [&str; 10] = [
    "kind",
    "title",
    "sku_ids",
    "starts_at",
    "ends_at",
    "limits",
    "rate",
    "payment_timeout_ms",
    "channels",
    "price",
];

/// Converts an RFC 3339 time in UTC to the format that both databases accept.
pub(super) fn time(rfc3339: &str) -> String {
    rfc3339.trim_end_matches('Z').replacen('T', " ", 1)
}

impl OrderRow {
    /// Merges an update into the row, like the upsert of orders.
    pub(super) fn merge(&mut self, new: OrderRow) {
        if new.log_index < self.log_index {
            return;
        }
        if new.granted_at.is_some() {
            *self = new;
            return;
        }
        self.state = new.state;
        self.pin = new.pin.or(self.pin.take());
        self.log_index = new.log_index;
        self.pay_by = new.pay_by.or(self.pay_by.take());
        self.confirmed_at = new.confirmed_at.or(self.confirmed_at.take());
        self.returned_at = new.returned_at.or(self.returned_at.take());
        self.reason = new.reason.or(self.reason.take());
    }
}

impl LineRow {
    /// The lines of an order, from the response of `GET /v1/orders/{id}`.
    pub(super) fn of_view(view: &Value) -> Vec<Self> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let items = view["items"].as_array().into_iter().flatten();
        let line = |item: &Value| LineRow {
            order_id: text(&view["order_id"]),
            promotion_id: text(&item["promotion_id"]),
            quantity: item["quantity"].as_i64().unwrap_or_default(),
            granted_at: time(&text(&view["granted_at"])),
        };
        items.map(line).collect()
    }
}

impl PromotionRow {
    /// A row with the terms in a flow's line; an empty row if the line has none.
    pub(super) fn of_line(line: &str) -> Self {
        let Ok(Value::Object(mut fields)) = serde_json::from_str(line) else {
            return Self::default();
        };
        if !fields.contains_key("payment_timeout_ms") {
            return Self::default();
        }
        fields.retain(|name, _| TERMS.contains(&name.as_str()));
        Self::of_terms(&Value::Object(fields))
    }

    /// A row with these terms and nothing else.
    fn of_terms(terms: &Value) -> Self {
        let text = |name: &str| terms[name].as_str();
        PromotionRow {
            // Only the title can contain a NUL character, which PostgreSQL rejects in text.
            title: Some(text("title").unwrap_or_default().replace('\0', "\u{fffd}")),
            starts_at: text("starts_at").map(time),
            ends_at: text("ends_at").map(time),
            price_cents: terms["price"]["promotion_cents"].as_i64(),
            currency: terms["price"]["currency"].as_str().map(str::to_owned),
            terms: Some(terms.to_string()),
            ..Self::default()
        }
    }

    /// Converts the response of `GET /v1/promotions/{id}?consistency=stale`; `None` if a field is
    /// missing.
    pub(super) fn of_view(view: &Value) -> Option<Self> {
        let units = |name: &str| view[name].as_i64();
        let state = view["state"].as_str()?;
        let closed = matches!(state, "ended" | "deleted").then(|| state.to_owned());
        let applied_index = view["stale"]["applied_index"].as_u64()?;
        Some(PromotionRow {
            promotion_id: view["promotion_id"].as_str()?.to_owned(),
            shard: u16::try_from(view["shard"].as_u64()?).ok()?,
            original: units("original")?,
            added: units("added")?,
            remaining: units("remaining")?,
            held: units("held")?,
            confirmed: units("confirmed")?,
            granted: units("granted")?,
            returned: units("returned")?,
            stopped: Some(state == "stopped"),
            closed,
            created_at: Some(time(view["created_at"].as_str()?)),
            counted_from: end_of_entry(applied_index),
            ..Self::of_line(&view.to_string())
        })
    }

    /// Merges a delta into the row, like the update of promotions.
    pub(super) fn merge(&mut self, new: PromotionRow) {
        self.added += new.added;
        self.remaining += new.remaining;
        self.held += new.held;
        self.confirmed += new.confirmed;
        self.granted += new.granted;
        self.returned += new.returned;
        self.stopped = new.stopped.or(self.stopped);
        if new.terms.is_none() {
            self.closed = new.closed.or(self.closed.take());
            self.closed_at = new.closed_at.or(self.closed_at.take());
        } else {
            // A row with new terms means that the promotion is open, even if it had ended.
            self.closed = new.closed;
            self.closed_at = new.closed_at;
            self.title = new.title;
            self.starts_at = new.starts_at;
            self.ends_at = new.ends_at;
            self.price_cents = new.price_cents;
            self.currency = new.currency;
            self.terms = new.terms;
        }
    }
}
