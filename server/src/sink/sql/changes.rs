//! Converts flows to table changes, merged into one row per order and per promotion.
//!
//! Invariant: the resulting tables do not depend on how the flows are split into batches.

use std::collections::{BTreeMap, HashMap};

use jiff::{SignedDuration, Timestamp};

use super::rows::{FlowRow, LineRow, OrderRow, PromotionRow, time};
use crate::program::Failure;
use crate::sink::flow::SinkFlow;

/// For each promotion, the cursor of the last flow that its row included when the row was created.
/// Flows up to that cursor must not be counted again.
pub(super) type CountedCursors = HashMap<String, u64>;

/// Marks a promotion in [`CountedCursors`] that cannot be counted: the sink did not read its
/// creation, and the cluster has already purged it. Such a promotion has no row.
const UNCOUNTED: u64 = u64::MAX;

/// Fetches a promotion's row from the cluster. Its counters include at least all flows up to the
/// given cursor. Returns `None` if the promotion was purged.
pub(super) type FetchPromotion<'a> =
    dyn FnMut(&str, u64) -> Result<Option<PromotionRow>, Failure> + 'a;

/// The rows of one transaction.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The `--promotion` filter. Other promotions are not counted, because only some of their flows
    /// arrive.
    only: Option<String>,
    pub(super) flows: Vec<FlowRow>,
    pub(super) orders: BTreeMap<String, OrderRow>,
    pub(super) lines: BTreeMap<(String, String), LineRow>,
    /// Units to subtract from order lines that are already in the tables.
    pub(super) given_back: BTreeMap<(String, String), LineRow>,
    /// Promotions that are not in the tables yet.
    pub(super) new_promotions: BTreeMap<String, PromotionRow>,
    pub(super) promotions: BTreeMap<String, PromotionRow>,
}

impl Changes {
    /// Creates an empty change set, optionally restricted to one promotion.
    pub(super) fn only_of(promotion_id: Option<String>) -> Self {
        Changes {
            only: promotion_id,
            ..Self::default()
        }
    }

    /// Applies the next flow of a shard. It gets a row in `flows` only if `is_kept`.
    pub(super) fn apply(
        &mut self,
        flow: SinkFlow,
        is_kept: bool,
        counted: &mut CountedCursors,
        fetch_promotion: &mut FetchPromotion<'_>,
    ) -> Result<(), Failure> {
        self.apply_promotion(&flow, counted, fetch_promotion)?;
        self.apply_order(&flow);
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

    fn apply_order(&mut self, flow: &SinkFlow) {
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
                    // The order id may have been reused. Discard any released units that are still
                    // queued for the earlier order.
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
            // An aborted multi-shard order, in data written before format 7.
            "undone" => {
                row.state = "returned";
                row.returned_at = Some(at);
                row.reason = Some("undone".to_owned());
            }
            _ => return,
        }
        match self.orders.get_mut(order_id) {
            Some(known) => known.merge(row),
            None => drop(self.orders.insert(order_id.clone(), row)),
        }
    }

    /// Removes some units of a promotion from an order that stays open.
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

    fn apply_promotion(
        &mut self,
        flow: &SinkFlow,
        counted: &mut CountedCursors,
        fetch_promotion: &mut FetchPromotion<'_>,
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
                // Keep the row until a new promotion with the same id replaces it.
                let is_of_it = |from: &u64| *from == UNCOUNTED || *from < flow.cursor;
                if let Some(id) = &flow.promotion_id
                    && counted.get(id).is_some_and(is_of_it)
                {
                    counted.remove(id);
                }
                return Ok(());
            }
            _ => return self.apply_units(flow, counted, fetch_promotion),
        };
        let Some(promotion_id) = &flow.promotion_id else {
            return Ok(());
        };
        let from = counted.get(promotion_id);
        if flow.kind == "promotion_created" && from.is_none_or(|from| *from < flow.cursor) {
            // The promotion id may have been reused. Discard any changes that are still queued for
            // the earlier promotion.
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
        self.add(promotion_id, flow, row, counted, fetch_promotion)
    }

    /// Counts the units that an order reserves, confirms or releases.
    fn apply_units(
        &mut self,
        flow: &SinkFlow,
        counted: &mut CountedCursors,
        fetch_promotion: &mut FetchPromotion<'_>,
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
            self.add(&item.promotion_id, flow, row, counted, fetch_promotion)?;
        }
        Ok(())
    }

    /// Merges `row` into the promotion's pending changes. Does nothing if the promotion's counters
    /// already include this flow.
    fn add(
        &mut self,
        promotion_id: &str,
        flow: &SinkFlow,
        row: PromotionRow,
        counted: &mut CountedCursors,
        fetch_promotion: &mut FetchPromotion<'_>,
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
            // The promotion was created before the first flow that this sink read.
            let base = fetch_promotion(promotion_id, flow.cursor)?;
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
        known.merge(row);
        Ok(())
    }
}

/// The payment deadline of a granted order.
fn pay_by(flow: &SinkFlow) -> Option<String> {
    let granted_at: Timestamp = flow.at.parse().ok()?;
    let within = SignedDuration::from_millis(flow.pay_within_ms?);
    let pay_by = granted_at.checked_add(within).ok()?;
    Some(time(&format!("{pay_by:.3}")))
}

#[cfg(test)]
#[path = "changes_tests.rs"]
mod tests;
