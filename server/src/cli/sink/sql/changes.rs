//! What flows change in the tables: many flows become one row for each order and promotion that
//! they are about.
//!
//! Invariant: folding the same flows in other batches leads to the same tables.

use std::collections::{BTreeMap, HashMap};

use jiff::{SignedDuration, Timestamp};
use serde::Serialize;
use serde_json::Value;

use crate::cli::Failure;
use crate::cli::sink::end_of_entry;
use crate::cli::sink::flow::Flow;

/// A row of `flows`.
#[derive(Debug, Serialize)]
pub(super) struct FlowRow {
    shard: u16,
    flow_cursor: u64,
    at: String,
    #[serde(rename = "type")]
    kind: String,
    order_id: Option<String>,
    promotion_id: Option<String>,
    flow: String,
}

/// A row of `orders`, or what is new of one.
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
    order_id: String,
    promotion_id: String,
    quantity: i64,
    granted_at: String,
}

/// A row of `promotions`, or what is to be added to one.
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
    /// The counters have all flows up to this cursor.
    pub(super) counted_from: u64,
}

/// What a promotion has in its terms.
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

/// Up to which cursor each promotion was counted when it came into the tables.
pub(super) type Counted = HashMap<String, u64>;

/// In [`Counted`]: neither its creation was read nor does the cluster still know it, so it has no
/// row and none of its flows is counted.
const UNCOUNTED: u64 = u64::MAX;

/// Asks the cluster how a promotion stands: the counters, and up to which cursor they have all
/// flows, this one at least. `None` if it was forgotten.
pub(super) type Ask<'a> = dyn FnMut(&str, u64) -> Result<Option<PromotionRow>, Failure> + 'a;

/// The rows of one transaction.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The only promotion whose units are counted, if not all are: of others only some flows come.
    only: Option<String>,
    pub(super) flows: Vec<FlowRow>,
    pub(super) orders: BTreeMap<String, OrderRow>,
    pub(super) lines: BTreeMap<(String, String), LineRow>,
    /// Units to be taken out of lines that are in the tables already.
    pub(super) given_back: BTreeMap<(String, String), LineRow>,
    /// Promotions that are not in the tables yet.
    pub(super) new_promotions: BTreeMap<String, PromotionRow>,
    pub(super) promotions: BTreeMap<String, PromotionRow>,
}

/// A time of the contract as both databases read it, in UTC.
pub(super) fn time(rfc3339: &str) -> String {
    rfc3339.trim_end_matches('Z').replacen('T', " ", 1)
}

impl Changes {
    /// No changes yet, of all promotions or only of this one.
    pub(super) fn only_of(promotion_id: Option<String>) -> Self {
        Changes {
            only: promotion_id,
            ..Self::default()
        }
    }

    /// Takes in the next flow of a shard. It has a row of its own if `is_kept`.
    pub(super) fn fold(
        &mut self,
        flow: Flow,
        is_kept: bool,
        counted: &mut Counted,
        ask: &mut Ask<'_>,
    ) -> Result<(), Failure> {
        self.fold_promotion(&flow, counted, ask)?;
        self.fold_order(&flow);
        if is_kept {
            self.flows.push(FlowRow {
                shard: flow.shard,
                flow_cursor: flow.cursor,
                at: time(&flow.at),
                kind: flow.kind,
                order_id: flow.order_id,
                promotion_id: flow.promotion_id,
                flow: flow.line,
            });
        }
        Ok(())
    }

    fn fold_order(&mut self, flow: &Flow) {
        let Some(order_id) = &flow.order_id else {
            return;
        };
        let at = time(&flow.at);
        let mut row = OrderRow {
            order_id: order_id.clone(),
            log_index: flow.index,
            ..OrderRow::default()
        };
        match flow.kind.as_str() {
            "granted" => {
                row.state = "held";
                row.pin.clone_from(&flow.pin);
                row.ip.clone_from(&flow.ip);
                row.channel.clone_from(&flow.channel);
                row.pay_by = pay_by(flow);
                row.granted_at = Some(at.clone());
                for item in &flow.items {
                    let line = LineRow {
                        order_id: order_id.clone(),
                        promotion_id: item.promotion_id.clone(),
                        quantity: item.quantity,
                        granted_at: at.clone(),
                    };
                    let key = (order_id.clone(), item.promotion_id.clone());
                    // Units were given back of a former order of this id.
                    self.given_back.remove(&key);
                    self.lines.insert(key, line);
                }
            }
            "sealed" => {
                row.state = "held";
                row.pay_by = flow.pay_by.as_deref().map(time);
            }
            "order_changed" => {
                let is_paid = flow.from.as_deref() == Some("confirmed");
                row.state = if is_paid { "confirmed" } else { "held" };
                row.pin.clone_from(&flow.pin);
                row.pay_by = flow.pay_by.as_deref().map(time);
                for item in flow.items.iter().filter(|item| item.quantity > 0) {
                    self.give_back(order_id, &item.promotion_id, item.quantity, &at);
                }
            }
            "confirmed" => {
                row.state = "confirmed";
                row.confirmed_at = Some(at);
            }
            "returned" => {
                row.state = "returned";
                row.returned_at = Some(at);
                row.reason.clone_from(&flow.reason);
            }
            // An order over several shards that came to nothing, in data of before format 7.
            "undone" => {
                row.state = "returned";
                row.returned_at = Some(at);
                row.reason = Some("undone".to_owned());
            }
            _ => return,
        }
        match self.orders.get_mut(order_id) {
            Some(known) => known.take_over(row),
            None => drop(self.orders.insert(order_id.clone(), row)),
        }
    }

    /// An order that goes on has fewer units of a promotion.
    fn give_back(&mut self, order_id: &str, promotion_id: &str, units: i64, at: &str) {
        let key = (order_id.to_owned(), promotion_id.to_owned());
        if let Some(line) = self.lines.get_mut(&key) {
            line.quantity -= units;
            return;
        }
        let (order_id, promotion_id) = key.clone();
        let line = self.given_back.entry(key).or_insert_with(|| LineRow {
            order_id,
            promotion_id,
            quantity: 0,
            granted_at: at.to_owned(),
        });
        line.quantity += units;
    }

    fn fold_promotion(
        &mut self,
        flow: &Flow,
        counted: &mut Counted,
        ask: &mut Ask<'_>,
    ) -> Result<(), Failure> {
        let row = match flow.kind.as_str() {
            "promotion_created" => {
                let units = flow.quantity.unwrap_or_default();
                PromotionRow {
                    original: units,
                    remaining: units,
                    stopped: Some(false),
                    created_at: Some(time(&flow.at)),
                    counted_from: flow.cursor,
                    ..PromotionRow::of_line(&flow.line)
                }
            }
            "promotion_changed" => {
                let units = flow.add_quantity.unwrap_or_default();
                PromotionRow {
                    added: units,
                    remaining: units,
                    stopped: flow.stopped,
                    ..PromotionRow::of_line(&flow.line)
                }
            }
            "promotion_closed" => PromotionRow {
                closed: flow.reason.clone(),
                closed_at: Some(time(&flow.at)),
                ..PromotionRow::default()
            },
            "promotion_forgotten" => {
                // Its row stays, until another promotion of its id takes it.
                let is_of_it = |from: &u64| *from == UNCOUNTED || *from < flow.cursor;
                if let Some(id) = &flow.promotion_id
                    && counted.get(id).is_some_and(is_of_it)
                {
                    counted.remove(id);
                }
                return Ok(());
            }
            _ => return self.fold_units(flow, counted, ask),
        };
        let Some(promotion_id) = &flow.promotion_id else {
            return Ok(());
        };
        let from = counted.get(promotion_id);
        if flow.kind == "promotion_created" && from.is_none_or(|from| *from < flow.cursor) {
            // What is still to be added is of a former promotion of this id.
            self.promotions.remove(promotion_id);
            counted.insert(promotion_id.clone(), flow.cursor);
            let row = PromotionRow {
                promotion_id: promotion_id.clone(),
                shard: flow.shard,
                ..row
            };
            self.new_promotions.insert(promotion_id.clone(), row);
            return Ok(());
        }
        self.add(promotion_id, flow, row, counted, ask)
    }

    /// Counts the units that an order takes or gives back.
    fn fold_units(
        &mut self,
        flow: &Flow,
        counted: &mut Counted,
        ask: &mut Ask<'_>,
    ) -> Result<(), Failure> {
        for item in &flow.items {
            let units = item.quantity;
            let mut row = PromotionRow::default();
            match (flow.kind.as_str(), flow.from.as_deref()) {
                ("granted", _) => {
                    (row.remaining, row.held, row.granted) = (-units, units, units);
                }
                ("confirmed", _) => (row.held, row.confirmed) = (-units, units),
                ("returned" | "order_changed", Some("confirmed")) => {
                    (row.remaining, row.confirmed, row.returned) = (units, -units, units);
                }
                ("returned" | "order_changed", _) => {
                    (row.remaining, row.held, row.returned) = (units, -units, units);
                }
                ("undone", _) => {
                    (row.remaining, row.held, row.granted) = (units, -units, -units);
                }
                _ => return Ok(()),
            }
            self.add(&item.promotion_id, flow, row, counted, ask)?;
        }
        Ok(())
    }

    /// Adds `row` to what is known of a promotion, unless the flow is in its counters already.
    fn add(
        &mut self,
        promotion_id: &str,
        flow: &Flow,
        row: PromotionRow,
        counted: &mut Counted,
        ask: &mut Ask<'_>,
    ) -> Result<(), Failure> {
        if self
            .only
            .as_deref()
            .is_some_and(|only| only != promotion_id)
        {
            return Ok(());
        }
        let from = if let Some(from) = counted.get(promotion_id) {
            *from
        } else {
            // It was created before the flows that were read.
            let base = ask(promotion_id, flow.cursor)?;
            let from = base.as_ref().map_or(UNCOUNTED, |base| base.counted_from);
            counted.insert(promotion_id.to_owned(), from);
            let row = base.map(|base| (promotion_id.to_owned(), base));
            self.new_promotions.extend(row);
            from
        };
        if flow.cursor <= from {
            return Ok(());
        }
        let known = if let Some(new) = self.new_promotions.get_mut(promotion_id) {
            new
        } else {
            let known = self.promotions.entry(promotion_id.to_owned());
            known.or_insert_with(|| PromotionRow {
                promotion_id: promotion_id.to_owned(),
                ..PromotionRow::default()
            })
        };
        known.take_over(row);
        Ok(())
    }
}

/// Until when a granted order waits for its payment.
fn pay_by(flow: &Flow) -> Option<String> {
    let granted_at: Timestamp = flow.at.parse().ok()?;
    let within = SignedDuration::from_millis(flow.pay_within_ms?);
    let pay_by = granted_at.checked_add(within).ok()?;
    Some(time(&format!("{pay_by:.3}")))
}

impl OrderRow {
    /// Takes over what a flow makes of it, as the database does with a row that is there.
    fn take_over(&mut self, new: OrderRow) {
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
    /// The lines of an order as `GET /v1/orders/{id}` shows it.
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
    /// The terms in a line, if it has any.
    fn of_line(line: &str) -> Self {
        let Ok(Value::Object(mut members)) = serde_json::from_str(line) else {
            return Self::default();
        };
        if !members.contains_key("payment_timeout_ms") {
            return Self::default();
        }
        members.retain(|name, _| TERMS.contains(&name.as_str()));
        Self::of_terms(&Value::Object(members))
    }

    /// A row with these terms and nothing else.
    fn of_terms(terms: &Value) -> Self {
        let text = |name: &str| terms[name].as_str();
        PromotionRow {
            // The one text that may have a zero in it, which PostgreSQL takes in no text.
            title: Some(text("title").unwrap_or_default().replace('\0', "\u{fffd}")),
            starts_at: text("starts_at").map(time),
            ends_at: text("ends_at").map(time),
            price_cents: terms["price"]["promotion_cents"].as_i64(),
            currency: terms["price"]["currency"].as_str().map(str::to_owned),
            terms: Some(terms.to_string()),
            ..Self::default()
        }
    }

    /// A promotion as `GET /v1/promotions/{id}?consistency=stale` shows it; `None` if that lacks
    /// anything.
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

    /// Adds what a flow changes, as the database does with a row that is there.
    fn take_over(&mut self, new: PromotionRow) {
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
            // Only an open promotion gets other terms: one that had ended goes on by them.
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
#[path = "changes_tests.rs"]
mod tests;
