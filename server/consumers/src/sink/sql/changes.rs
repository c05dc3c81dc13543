//! Converts flows to table changes, merged into one row per order and per promotion.
//!
//! Invariant: the resulting tables do not depend on how log entries are split into batches.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use qiang_api::reply::flow_kind::FlowKind;
use qiang_engine::money::Revenue;

use super::dialect::FORMER_AFTER_S;
use super::erasure::BatchBuyers;
use super::line_changes::{LineChanges, counts_as_unpaid};
use super::money::{revenue_change, revenue_of};
use super::rows::{created_terms, ticket, time};
use super::stocks::{PromotionStock, Stocks};
use super::tables::{ErasureRow, FlowRow, OrderRow, PromotionRow};
use crate::sink::flow::SinkFlow;

/// The rows of consecutive log entries.
#[derive(Debug, Default)]
pub struct Changes {
    pub(super) flows: Vec<FlowRow>,
    pub(super) orders: BTreeMap<String, OrderRow>,
    pub(super) lines: BTreeMap<String, LineChanges>,
    /// The purge time of each purged order that has no queued row in `self.orders`.
    pub(super) purged: BTreeMap<String, String>,
    /// What to erase from the rows that are already in the tables, by order.
    pub(super) erased: BTreeMap<String, ErasureRow>,
    pub(super) buyers: BatchBuyers,
    /// Orders that were returned without having been paid.
    pub(super) unpaid: BTreeSet<String>,
    /// Promotions that are not in the tables yet.
    pub(super) new_promotions: BTreeMap<String, PromotionRow>,
    pub(super) promotions: BTreeMap<String, PromotionRow>,
}

impl Changes {
    /// Applies the next flow. It gets a row in `flows` only if `is_kept`.
    pub(super) fn apply(&mut self, mut flow: SinkFlow, is_kept: bool, stocks: &mut Stocks) {
        let at = time(&flow.at);
        self.apply_promotion(&flow, &at, stocks);
        self.apply_amounts(&flow, stocks);
        self.apply_order(&flow, &at, stocks);
        self.apply_erasure(&mut flow);

        if flow.kind == FlowKind::Forgotten {
            for order_id in &flow.order_ids {
                match self.orders.get_mut(order_id) {
                    Some(row) => row.order_purged_at = Some(at.clone()),
                    None => drop(self.purged.insert(order_id.clone(), at.clone())),
                }
            }
        }

        if is_kept {
            self.flows.push(FlowRow::from(flow));
        }
    }

    /// Whether the flow reuses an id whose earlier order or promotion has changes here. They must
    /// be written first, so that its rows are complete when they are renamed.
    pub(super) fn has_predecessor_of(&self, flow: &SinkFlow) -> bool {
        match (&flow.order_id, &flow.promotion_id) {
            (Some(id), _) => {
                self.purged.contains_key(id)
                    || self.orders.get(id).is_some_and(|row| row.order_purged_at.is_some())
            }
            (None, Some(id)) if flow.kind == FlowKind::PromotionCreated => {
                self.promotions.contains_key(id) || self.new_promotions.contains_key(id)
            }
            _ => false,
        }
    }

    fn apply_order(&mut self, flow: &SinkFlow, at: &str, stocks: &Stocks) {
        let Some(order_id) = &flow.order_id else {
            return;
        };

        let mut row = OrderRow {
            order_id: order_id.clone(),
            log_index: flow.index,
            revision: flow.revision,
            reuse: flow.reuse.clone(),
            ..OrderRow::default()
        };

        let from = flow.from.as_deref();
        let state = match flow.kind {
            FlowKind::Granted | FlowKind::Waiting => {
                set_placement(&mut row, flow);
                if flow.kind == FlowKind::Waiting {
                    "waiting"
                } else {
                    row.pay_by = pay_by(flow);
                    row.granted_at = Some(at.to_owned());
                    "held"
                }
            }

            FlowKind::OrderExchanged => {
                row.pin.clone_from(&flow.pin);
                row.pay_by = flow.pay_by.as_deref().map(time);
                row.list_ticket = ticket(flow.ticket.as_deref());
                row.reason.clone_from(&flow.reason);
                let returns = flow.reason.is_some() && from != Some("returned");
                row.returned_at = returns.then(|| at.to_owned());
                self.lines.entry(order_id.clone()).or_default().exchange(order_id, flow);
                flow.state.as_deref().unwrap_or("held")
            }

            FlowKind::Sealed => {
                row.pay_by = flow.pay_by.as_deref().map(time);
                "held"
            }

            FlowKind::OrderChanged => {
                row.pin.clone_from(&flow.pin);
                row.pay_by = flow.pay_by.as_deref().map(time);
                let lines = self.lines.entry(order_id.clone()).or_default();
                lines.give_back(order_id, flow, at);
                if from == Some("confirmed") { "confirmed" } else { "held" }
            }

            FlowKind::Confirmed => {
                row.confirmed_at = Some(at.to_owned());
                "confirmed"
            }

            FlowKind::Returned => {
                row.returned_at = Some(at.to_owned());
                row.reason.clone_from(&flow.reason);
                row.cancelled_in_advance_of.clone_from(&flow.promotion_id);
                if from == Some("held") {
                    self.mark_unpaid(order_id, flow, at, stocks);
                }
                "returned"
            }

            // An aborted multi-shard order, in data written before format 7.
            FlowKind::Undone => {
                row.returned_at = Some(at.to_owned());
                row.reason = Some("undone".to_owned());
                "returned"
            }

            FlowKind::PromotionCreated
            | FlowKind::PromotionChanged
            | FlowKind::PromotionClosed
            | FlowKind::PromotionCalledOff
            | FlowKind::PromotionForgotten
            | FlowKind::RevenueCounted
            | FlowKind::Posted
            | FlowKind::Told
            | FlowKind::Forgotten
            | FlowKind::OrdersErased
            | FlowKind::PinErased
            | FlowKind::PromotionPlanned
            | FlowKind::Checkpoint
            | FlowKind::Unknown => return,
        };

        state.clone_into(&mut row.state);

        self.queue_order(order_id, row, flow, at, stocks);
    }

    /// Records that an order was returned unpaid, and marks its lines that count as unpaid.
    fn mark_unpaid(&mut self, order_id: &str, flow: &SinkFlow, at: &str, stocks: &Stocks) {
        self.unpaid.insert(order_id.to_owned());
        for item in flow.items.iter().filter(|item| counts_as_unpaid(flow, item, stocks)) {
            self.lines.entry(order_id.to_owned()).or_default().mark_unpaid(order_id, item, at);
        }
    }

    /// Queues the row of an order, and the flow's refunds and missing items.
    fn queue_order(
        &mut self,
        order_id: &str,
        row: OrderRow,
        flow: &SinkFlow,
        at: &str,
        stocks: &Stocks,
    ) {
        if !flow.refunds.is_empty() || !flow.missing.is_empty() {
            let lines = self.lines.entry(order_id.to_owned()).or_default();
            lines.refund(order_id, flow, at);
            lines.mark_missing(order_id, flow, at);
        }

        if row.began_at().is_some() {
            self.begin_order(row, flow, at, stocks);
        } else if let Some(queued_row) = self.orders.get_mut(order_id) {
            queued_row.merge(row);
        } else {
            self.orders.insert(order_id.to_owned(), row);
        }

        if let Some(lines) = self.lines.get_mut(order_id) {
            lines.count_pooled(stocks);
        }
    }

    /// Applies a grant, a waiting entry, or a cancel that arrived before its grab.
    fn begin_order(&mut self, row: OrderRow, flow: &SinkFlow, at: &str, stocks: &Stocks) {
        let lines = self.lines.entry(row.order_id.clone()).or_default();
        // The order may be held again. Discard what is still queued for its earlier hold.
        lines.given_back.clear();
        lines.granted.retain(|line| !is_former(&line.granted_at, at));

        if row.cancelled_in_advance_of.is_none() {
            lines.place(&row.order_id, flow, at, stocks);
        }
        self.orders.insert(row.order_id.clone(), row);
    }

    fn apply_promotion(&mut self, flow: &SinkFlow, at: &str, stocks: &mut Stocks) {
        let (Some(id), None) = (&flow.promotion_id, &flow.order_id) else {
            return self.apply_units(flow, stocks);
        };

        let called_off_at = flow.after_end.then(|| at.to_owned());
        let row = match flow.kind {
            FlowKind::PromotionCreated => return self.create(id, flow, at, stocks),

            FlowKind::PromotionChanged => {
                let units = flow.add_quantity.unwrap_or_default();
                PromotionRow {
                    added: units,
                    remaining: units,
                    stopped: flow.stopped,
                    version: Some(1),
                    ..PromotionRow::of_line(&flow.line)
                }
            }

            FlowKind::PromotionClosed => PromotionRow {
                closed: flow.reason.clone(),
                closed_at: Some(at.to_owned()),
                called_off_at,
                version: Some(1),
                ..PromotionRow::default()
            },

            FlowKind::RevenueCounted => delta().with_revenue(revenue_in(flow).as_ref()),
            FlowKind::PromotionForgotten => {
                PromotionRow { promotion_purged_at: Some(at.to_owned()), ..delta() }
            }
            FlowKind::PromotionCalledOff => PromotionRow { called_off_at, ..delta() },

            FlowKind::Granted
            | FlowKind::Waiting
            | FlowKind::Sealed
            | FlowKind::Confirmed
            | FlowKind::Returned
            | FlowKind::OrderChanged
            | FlowKind::OrderExchanged
            | FlowKind::Posted
            | FlowKind::Undone
            | FlowKind::Told
            | FlowKind::Forgotten
            | FlowKind::OrdersErased
            | FlowKind::PinErased
            | FlowKind::PromotionPlanned
            | FlowKind::Checkpoint
            | FlowKind::Unknown => return,
        };

        self.add(id, flow, row, stocks);
    }

    fn create(&mut self, promotion_id: &str, flow: &SinkFlow, at: &str, stocks: &mut Stocks) {
        if stocks.get(promotion_id).is_some_and(|stock| flow.cursor <= stock.counted_from) {
            return;
        }

        let units = flow.quantity.unwrap_or_default();
        let terms = PromotionRow::of_line(&flow.line);
        let row = PromotionRow {
            promotion_id: promotion_id.to_owned(),
            shard: flow.shard,
            original: units,
            remaining: units,
            stopped: Some(false),
            created_at: Some(at.to_owned()),
            counted_from: flow.cursor,
            version: Some(1),
            created_terms: serde_json::from_str(&flow.line).ok().and_then(created_terms),
            ..terms.with_revenue(revenue_in(flow).as_ref())
        };

        // One log entry can discard a promotion and reuse its id. Drop the changes of the old one.
        self.promotions.remove(promotion_id);
        stocks.insert(promotion_id.to_owned(), PromotionStock::from(&row));
        self.new_promotions.insert(promotion_id.to_owned(), row);
    }

    /// Counts the units that an order reserves, confirms or releases.
    fn apply_units(&mut self, flow: &SinkFlow, stocks: &mut Stocks) {
        for item in &flow.taken {
            let units = i64::from(item.quantity);
            let mut row = PromotionRow { remaining: -units, granted: units, ..delta() };
            match flow.state.as_deref() {
                Some("confirmed") => row.confirmed = units,
                _ => row.held = units,
            }
            self.add(&item.promotion_id, flow, row, stocks);
        }

        for item in &flow.items {
            let units = i64::from(item.quantity);
            let mut row = delta();

            match flow.kind {
                FlowKind::Granted => {
                    row.remaining = -units;
                    row.held = units;
                    row.granted = units;
                }

                FlowKind::Confirmed => {
                    row.held = -units;
                    row.confirmed = units;
                }

                FlowKind::Returned | FlowKind::OrderChanged | FlowKind::OrderExchanged => {
                    row.remaining = units;
                    row.returned = units;
                    match flow.from.as_deref() {
                        Some("confirmed") => row.confirmed = -units,
                        _ => row.held = -units,
                    }
                }

                FlowKind::Undone => {
                    row.remaining = units;
                    row.held = -units;
                    row.granted = -units;
                }

                FlowKind::PromotionCreated
                | FlowKind::PromotionChanged
                | FlowKind::PromotionClosed
                | FlowKind::PromotionCalledOff
                | FlowKind::PromotionForgotten
                | FlowKind::RevenueCounted
                | FlowKind::Waiting
                | FlowKind::Sealed
                | FlowKind::Posted
                | FlowKind::Told
                | FlowKind::Forgotten
                | FlowKind::OrdersErased
                | FlowKind::PinErased
                | FlowKind::PromotionPlanned
                | FlowKind::Checkpoint
                | FlowKind::Unknown => return,
            }

            self.add(&item.promotion_id, flow, row, stocks);
        }
    }

    /// Adds the flow's payments and refunds to the revenue of their promotions.
    fn apply_amounts(&mut self, flow: &SinkFlow, stocks: &mut Stocks) {
        for amount in &flow.amounts {
            let revenue = stocks.get(&*amount.promotion_id).and_then(|stock| stock.revenue.clone());
            if let Some((mut revenue, total)) = revenue.zip(revenue_change(amount)) {
                revenue.add(total, true);
                let row = delta().with_revenue(Some(&revenue));
                self.add(&amount.promotion_id, flow, row, stocks);
            }
        }
    }

    /// Merges `row` into the promotion's pending changes. Does nothing if the promotion is unknown,
    /// or if its counters already include this flow.
    fn add(&mut self, id: &str, flow: &SinkFlow, row: PromotionRow, stocks: &mut Stocks) {
        let Some(stock) = stocks.get_mut(id).filter(|stock| stock.counted_from < flow.cursor)
        else {
            return;
        };

        stock.merge(&row);
        if row.promotion_purged_at.is_some() {
            stocks.remove(id);
        }

        if let Some(queued_row) =
            self.new_promotions.get_mut(id).or_else(|| self.promotions.get_mut(id))
        {
            queued_row.merge(row);
        } else {
            let row = PromotionRow { promotion_id: id.to_owned(), ..row };
            self.promotions.insert(id.to_owned(), row);
        }
    }
}

/// Sets the buyer and the waiting list's columns from a `granted` or a `waiting` flow.
fn set_placement(row: &mut OrderRow, flow: &SinkFlow) {
    row.pin.clone_from(&flow.pin);
    row.granted_pin.clone_from(&flow.pin);
    row.ip.clone_from(&flow.ip);
    row.channel.clone_from(&flow.channel);

    row.joined_at = flow.joined_at.as_deref().map(time);
    row.list_ticket = ticket(flow.ticket.as_deref());
    row.draw_entry = flow.draw_entry;
    row.shrunk = flow.shrunk;
    row.served_quantity = flow.served_quantity;
}

/// A delta that changes nothing.
fn delta() -> PromotionRow {
    PromotionRow { version: Some(0), ..PromotionRow::default() }
}

/// The revenue that a flow sets.
fn revenue_in(flow: &SinkFlow) -> Option<Revenue> {
    revenue_of(flow.revenue.as_deref()?, flow.revenue_incomplete)
}

/// Parses a time in the format of the rows.
pub(super) fn timestamp(time: &str) -> Option<Timestamp> {
    format!("{time}Z").parse().ok()
}

/// Whether a line belongs to an earlier order with the same id. `then` is when the line was
/// granted, and `now` is when the current order began.
pub(super) fn is_former(then: &str, now: &str) -> bool {
    let age = || Some(timestamp(now)?.duration_since(timestamp(then)?));
    then != now && age().is_some_and(|age| age.as_secs() > FORMER_AFTER_S.into())
}

/// The payment deadline of a granted order.
fn pay_by(flow: &SinkFlow) -> Option<String> {
    let granted_at: Timestamp = flow.at.parse().ok()?;
    let within = SignedDuration::from_millis(flow.pay_within_ms?);
    let pay_by = granted_at.checked_add(within).ok()?;
    Some(time(&format!("{pay_by:.3}")))
}

#[cfg(test)]
mod tests;
