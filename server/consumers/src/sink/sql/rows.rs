//! Builds rows, and merges updates into them.
//!
//! Invariant: merging in memory gives the same result as the SQL statements in `dialect`.

use qiang_api::reply::money_json::RefundJson;
use qiang_api::reply::order_extras::{KeyHashJson, LineJson};
use qiang_api::reply::promotion_view::TermsJson;
use qiang_api::reply::time::Time;
use qiang_engine::order::ReturnReason;
use qiang_engine::promotion::Price;
use qiang_engine::routing::shard_of;
use serde::Deserialize;
use serde_json::{Value, json};

use super::tables::{FlowRow, KeyRow, LineRow, OrderRow, PromotionRow};
use crate::sink::flow::SinkFlow;

/// The fields of a promotion's terms.
const TERMS: [&str; 14] = [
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
    "waiting_list",
    "draw",
    "pools",
    "imported_quantity",
];

/// A field of `created_terms` only. It is true if the creation request listed no channels.
pub(super) const DEFAULT_CHANNELS: &str = "default_channels";

/// The column `created_terms`, from the fields of an object. It has what the request has sent.
pub(super) fn created_terms(mut terms: Value) -> Option<String> {
    if terms["default_ipv6_prefix"] == true {
        terms.get_mut("limits")?.as_object_mut()?.remove("ipv6_prefix");
    }

    let fields = terms.as_object_mut()?;
    fields.retain(|name, _| TERMS.contains(&name.as_str()) || name == DEFAULT_CHANNELS);
    Some(terms.to_string())
}

/// Converts an RFC 3339 time in UTC to the format that both databases accept.
pub(super) fn time(rfc3339: &str) -> String {
    rfc3339.trim_end_matches('Z').replacen('T', " ", 1)
}

pub(super) fn time_column(at: Time) -> String {
    time(&at.to_string())
}

impl From<SinkFlow> for FlowRow {
    fn from(flow: SinkFlow) -> Self {
        FlowRow {
            shard: flow.shard,
            flow_cursor: flow.cursor,
            at: time(&flow.at),
            kind: flow.type_name,
            order_id: flow.order_id,
            promotion_id: flow.promotion_id,
            flow: flow.line,
        }
    }
}

impl KeyRow {
    pub(super) fn of(id: &str, at: Option<&str>) -> Self {
        KeyRow { id: id.to_owned(), at: at.map(str::to_owned) }
    }
}

impl OrderRow {
    /// When the order was granted, or else when it joined a waiting list or was cancelled in
    /// advance. `None` if the row is only an update, or if the order began before the sink started.
    pub(super) fn began_at(&self) -> Option<&str> {
        let cancelled = self.cancelled_in_advance_of.as_ref();
        let cancelled_at = cancelled.and(self.returned_at.as_deref());
        let placed_at = self.granted_at.as_deref().or(self.joined_at.as_deref());
        placed_at.or(cancelled_at)
    }

    /// The id and the time that tell this order from others with its id.
    pub(super) fn key(&self) -> KeyRow {
        KeyRow::of(&self.order_id, self.began_at())
    }

    /// Merges an update into the row, like the upsert of orders.
    pub(super) fn merge(&mut self, new: OrderRow) {
        self.state = new.state;
        self.pin = new.pin.or(self.pin.take());
        self.pay_by = new.pay_by.or(self.pay_by.take());
        self.confirmed_at = new.confirmed_at.or(self.confirmed_at.take());
        self.returned_at = new.returned_at.or(self.returned_at.take());
        self.reason = new.reason.or(self.reason.take());
        self.list_ticket = new.list_ticket.or(self.list_ticket);
        self.revision = new.revision.or(self.revision);
        self.reuse = new.reuse.or(self.reuse.take());
        self.log_index = new.log_index;
        self.order_purged_at = new.order_purged_at;
    }
}

impl LineRow {
    /// The row of a line, without its position in the order. `keys` and `refunds` may include those
    /// of other lines.
    pub(super) fn of(
        order_id: &str,
        granted_at: &str,
        line: &LineJson<'_>,
        keys: &[KeyHashJson<'_>],
        refunds: &[RefundJson<'_>],
    ) -> Self {
        let mut row = LineRow {
            order_id: order_id.to_owned(),
            promotion_id: line.promotion_id.to_string(),
            quantity: line.quantity.into(),
            granted_at: granted_at.to_owned(),
            unit_price_cents: line.price_cents.map(u64::cast_signed),
            unit_currency: line.currency.as_deref().map(str::to_owned),
            item_index: None,
            granted_quantity: line.granted_quantity.map(i64::from),
            remaining_after: Some(line.remaining.cast_signed()),
            additions: (!line.added.is_empty()).then(|| json!(line.added).to_string()),
            key_hashes: key_hashes(keys, &line.promotion_id),
            counts_as_unpaid: line.counts_as_unpaid,
            refunded_cents: None,
            refunds: None,
            pooled_quantity: 0,
            stock_missing: None,
            earlier_unpaid: line.earlier_unpaid.map(i64::from),
        };

        row.set_refunds(refunds);
        row
    }

    /// Whether the line's promotion is on this shard.
    pub(super) fn is_on(&self, shard: u16) -> bool {
        self.promotion_id.parse().is_ok_and(|id| shard_of(&id).0 == shard)
    }
}

pub(super) fn key_hashes(keys: &[KeyHashJson<'_>], promotion_id: &str) -> Option<String> {
    let hashes: Vec<String> = keys
        .iter()
        .filter(|key| key.promotion_id == promotion_id)
        .map(|key| format!("{}={}", key.name, key.hash))
        .collect();
    (!hashes.is_empty()).then(|| hashes.join(" "))
}

/// Joins values of `key_hashes`. A key replaces an earlier one of the same name.
pub(super) fn merged_keys<'a>(values: impl IntoIterator<Item = &'a String>) -> Option<String> {
    let mut merged: Vec<&str> = Vec::new();
    for key in values.into_iter().flat_map(|keys| keys.split(' ')) {
        let has_same_name =
            |earlier_key: &&mut &str| earlier_key.split('=').next() == key.split('=').next();
        match merged.iter_mut().find(has_same_name) {
            Some(earlier_key) => *earlier_key = key,
            None => merged.push(key),
        }
    }
    (!merged.is_empty()).then(|| merged.join(" "))
}

/// Parses the `reason` of a returned order.
pub(super) fn return_reason(name: Option<&str>) -> Option<ReturnReason> {
    serde_json::from_value(name?.into()).ok()
}

pub(super) fn ticket(hex: Option<&str>) -> Option<u64> {
    u64::from_str_radix(hex?, 16).ok()
}

impl PromotionRow {
    /// A row with the terms in a flow's line; an empty row if the line has none.
    pub(super) fn of_line(line: &str) -> Self {
        Self::of_terms(serde_json::from_str(line).unwrap_or_default())
    }

    /// A row that has only the terms, taken from the fields of a JSON object.
    pub(super) fn of_terms(mut terms: Value) -> Self {
        match terms.as_object_mut() {
            Some(fields) if fields.contains_key("payment_timeout_ms") => {
                fields.retain(|name, _| TERMS.contains(&name.as_str()));
            }
            _ => return Self::default(),
        }

        // Each column is read separately, so that one unreadable field cannot empty the others.
        let text = |name: &str| terms[name].as_str();
        let price = Price::deserialize(&terms["price"]).ok();
        PromotionRow {
            // Only the title can contain a NUL character, which PostgreSQL rejects in text.
            title: Some(text("title").unwrap_or_default().replace('\0', "\u{fffd}")),
            starts_at: text("starts_at").map(time),
            ends_at: text("ends_at").map(time),
            price_cents: price.as_ref().map(|price| price.promotion_cents.cast_signed()),
            currency: price.map(|price| price.currency),
            terms: Some(terms.to_string()),
            ..Self::default()
        }
    }

    /// The id and the time that tell this promotion from others with its id.
    pub(super) fn key(&self) -> KeyRow {
        KeyRow::of(&self.promotion_id, self.created_at.as_deref())
    }

    /// The column `terms`. `None` if it is null or invalid.
    pub(super) fn read_terms(&self) -> Option<TermsJson<'static>> {
        serde_json::from_str(self.terms.as_deref()?).ok()
    }

    /// Merges a delta into the row, like the update of promotions.
    pub(super) fn merge(&mut self, new: PromotionRow) {
        self.added += new.added;
        self.remaining += new.remaining;
        self.held += new.held;
        self.confirmed += new.confirmed;
        self.granted += new.granted;
        self.returned += new.returned;
        self.version = self.version.zip(new.version).map(|(old, new)| old + new);

        self.promotion_purged_at = new.promotion_purged_at.or(self.promotion_purged_at.take());
        self.stopped = new.stopped.or(self.stopped);
        self.called_off_at = new.called_off_at.or(self.called_off_at.take());
        self.revenue = new.revenue.or(self.revenue.take());
        self.revenue_incomplete = new.revenue_incomplete.or(self.revenue_incomplete);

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

#[cfg(test)]
mod tests {
    use serde::de::value::Error;
    use serde::de::{Deserializer, Error as _, Visitor};

    use super::*;

    /// Fails with the field names of the struct that is read from it.
    struct FieldNames;

    impl<'de> Deserializer<'de> for FieldNames {
        type Error = Error;

        fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
            Err(Error::custom("not a struct"))
        }

        fn deserialize_struct<V: Visitor<'de>>(
            self,
            _: &'static str,
            fields: &'static [&'static str],
            _: V,
        ) -> Result<V::Value, Error> {
            Err(Error::custom(fields.join(" ")))
        }

        serde::forward_to_deserialize_any! {
            bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit
            unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
        }
    }

    #[test]
    fn the_tables_keep_every_field_of_the_terms() {
        let names = TermsJson::deserialize(FieldNames).unwrap_err().to_string();
        assert_eq!(names, TERMS.join(" "));
    }
}
