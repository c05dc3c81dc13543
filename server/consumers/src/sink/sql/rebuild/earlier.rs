//! Completes rows written by an older sink (commit b78fc2d). This is needed if the cluster was lost
//! before a newer sink could migrate those rows.
//!
//! Those rows lack prices, item positions, versions and purges. The `flows` table usually has these
//! facts. That sink copied each shard separately, so the tables may also hold only part of a cart.

use std::collections::HashMap;

use qiang_api::cluster_config::{ClusterConfig, RETENTION_MS_MIN};
use qiang_api::reply::cursor::Cursor;
use qiang_api::reply::flow_kind::FlowKind;
use qiang_engine::UnixMs;
use qiang_engine::routing::SHARDS;

use super::{PromotionRows, invalid, unix_ms, warn_about};
use crate::program::Failure;
use crate::sink::flow::SinkFlow;
use crate::sink::sql::changes::{Changes, is_former};
use crate::sink::sql::database::Database;
use crate::sink::sql::line_changes::{LineChanges, item_index};
use crate::sink::sql::schema::{PAGE_ROWS, SqlSchema};
use crate::sink::sql::snapshot::OrderRows;
use crate::sink::sql::stocks::Stocks;
use crate::sink::sql::tables::{LineRow, OrderRow};

/// What the `flows` table adds to the other tables.
#[derive(Default)]
pub(super) struct EarlierFacts {
    /// The promotions, rebuilt from their flows. A promotion without a creation flow is omitted.
    promotions: PromotionRows,
    /// Maps an order id to the promotion ids of its items, if `flows` has a grant of that order.
    /// The list is empty if the grant on the order's first shard is missing.
    item_orders: HashMap<String, Vec<String>>,
    /// Whether any flow uses exchanges, keys, waiting lists or pools. The older sink omits these.
    has_fair_sales: bool,
}

impl EarlierFacts {
    /// Applies the flows as the sink would, and copies the new facts into `orders`.
    pub(super) fn read(
        database: &mut dyn Database,
        schema: &SqlSchema,
        orders: &mut [OrderRows],
    ) -> Result<Self, Failure> {
        let mut by_id: HashMap<String, &mut OrderRows> =
            orders.iter_mut().map(|rows| (rows.order.order_id.clone(), rows)).collect();

        let mut facts = Self::default();
        let mut stocks = Stocks::new();
        for shard in 0..SHARDS {
            let mut page = schema.flows_after(database, shard, 0, PAGE_ROWS)?;
            while let Some(last) = page.last().map(|row| row.flow_cursor) {
                let mut changes = Changes::default();
                for row in page {
                    let flow = SinkFlow::read(&row.flow)
                        .map_err(|error| invalid(&row.flow_cursor.to_string(), error))?;
                    facts.has_fair_sales |= is_of_fair_sale(&flow);
                    changes.apply(flow, false, &mut stocks);
                }

                facts.learn(changes, &mut by_id);
                page = schema.flows_after(database, shard, last, PAGE_ROWS)?;
            }
        }
        Ok(facts)
    }

    fn learn(&mut self, mut changes: Changes, orders: &mut HashMap<String, &mut OrderRows>) {
        self.promotions.append(&mut changes.new_promotions);
        for (id, delta) in changes.promotions {
            self.promotions.entry(id).and_modify(|row| row.merge(delta));
        }

        let purged = changes
            .orders
            .values()
            .filter_map(|row| Some((&row.order_id, row.order_purged_at.as_ref()?)));
        for (id, at) in purged.chain(&changes.purged) {
            // Ignore the purge unless the order closed before it. The id may have been reused.
            if let Some(OrderRows { order, .. }) = orders.get_mut(id).map(|rows| &mut **rows)
                && closed_at(order).is_some_and(|closed| closed < at.as_str())
            {
                order.order_purged_at = Some(at.clone());
            }
        }

        for (id, begun) in changes.orders {
            if let Some(rows) = orders.get_mut(&id) {
                self.learn_start(rows, begun, changes.lines.remove(&id).unwrap_or_default());
            }
        }
    }

    /// Copies the facts of one shard's grant, or of a cancel that arrived before its grab.
    fn learn_start(&mut self, rows: &mut OrderRows, begun: OrderRow, lines: LineChanges) {
        let order = &mut rows.order;
        if begun.cancelled_in_advance_of.is_some() && begun.returned_at == order.returned_at {
            *order = OrderRow { order_purged_at: order.order_purged_at.take(), ..begun };
            rows.lines.clear();
            return;
        }

        let granted_at = begun.granted_at.as_deref().zip(order.granted_at.as_deref());
        if granted_at.is_none_or(|(then, now)| is_former(then, now)) {
            return;
        }
        order.granted_pin = begun.granted_pin;

        let item_order = self.item_orders.entry(order.order_id.clone()).or_default();
        if !lines.item_order.is_empty() {
            *item_order = lines.item_order;
        }

        for granted in lines.granted {
            let Some(line) =
                rows.lines.iter_mut().find(|line| line.promotion_id == granted.promotion_id)
            else {
                continue;
            };

            // After an exchange, only the first shard's flow has the granted quantity.
            line.granted_quantity = granted.granted_quantity.or(line.granted_quantity);
            if granted.remaining_after.is_some() && line.remaining_after.is_none() {
                *line = LineRow { quantity: line.quantity, ..granted };
            }
        }
    }

    /// Completes the promotions, and leaves out the orders that were purged or are incomplete.
    pub(super) fn complete(
        self,
        promotions: &mut PromotionRows,
        orders: &mut Vec<OrderRows>,
        now: UnixMs,
        warnings: &mut Vec<String>,
    ) {
        warnings.push(
            "the tables are not at one point of the log: an earlier version of the sink wrote them, \
             or a sink was still loading them"
                .to_owned(),
        );
        if self.has_fair_sales {
            warnings.push(
                "the earlier sink does not store waiting lists, draws, pools, keys or exchanges, \
                 but the cluster used some of them; if that sink wrote the tables, the new cluster \
                 may oversell: correct those promotions before you accept grabs"
                    .to_owned(),
            );
        }

        for (id, from_flows) in self.promotions {
            if let Some(row) =
                promotions.get_mut(&id).filter(|row| row.created_at == from_flows.created_at)
            {
                row.version = row.version.max(from_flows.version);
                row.created_terms = from_flows.created_terms;
            }
        }

        orders.retain(|rows| !is_purged(rows, promotions, now));

        let mut unpaid_parts = Vec::new();
        let mut paid_parts = Vec::new();
        let mut repriced = Vec::new();
        orders.retain_mut(|OrderRows { order, lines }| {
            let granted_at = order.granted_at.as_deref().unwrap_or_default();
            lines.retain(|line| !is_former(&line.granted_at, granted_at));

            if let Some(item_order) = self.item_orders.get(&order.order_id) {
                // An exchange may have added lines after those of the grant.
                lines.sort_by_key(|line| {
                    item_index(item_order, &line.promotion_id).or(line.item_index)
                });

                let has_line = |id: &String| lines.iter().any(|line| line.promotion_id == *id);
                match order.state.as_str() {
                    _ if !item_order.is_empty() && item_order.iter().all(has_line) => {}
                    "held" => {
                        unpaid_parts.push(order.order_id.clone());
                        return false;
                    }
                    _ => paid_parts.push(order.order_id.clone()),
                }
            }

            if use_current_prices(lines, promotions) {
                repriced.push(order.order_id.clone());
            }
            true
        });

        let what = "left out, because the tables have no payment and only some of the items";
        warn_about(&unpaid_parts, what, warnings);
        let what = "rebuilt in part, because the tables have only some of the items";
        warn_about(&paid_parts, what, warnings);
        let what = "rebuilt with the current prices, because the tables lack the prices paid";
        warn_about(&repriced, what, warnings);
    }
}

/// Whether a flow is an exchange, or has keys, a waiting list or pools.
fn is_of_fair_sale(flow: &SinkFlow) -> bool {
    let fields = [r#""key_hashes":"#, r#""waiting_list":"#, r#""pools":"#];
    matches!(flow.kind, FlowKind::Waiting | FlowKind::OrderExchanged)
        || fields.iter().any(|field| flow.line.contains(field))
}

fn closed_at(order: &OrderRow) -> Option<&str> {
    order.returned_at.as_deref().or(order.confirmed_at.as_deref())
}

/// Uses the promotion's current price for each line whose grant is unknown. Returns whether any
/// price was set.
fn use_current_prices(lines: &mut [LineRow], promotions: &PromotionRows) -> bool {
    let mut is_used = false;
    for line in lines.iter_mut().filter(|line| line.remaining_after.is_none()) {
        if let Some(promotion) = promotions.get(&line.promotion_id) {
            line.unit_price_cents = promotion.price_cents;
            line.unit_currency.clone_from(&promotion.currency);
            is_used |= promotion.price_cents.is_some();
        }
    }
    is_used
}

/// Whether the cluster has purged an order. `--types` may have excluded the purge's flow, so a
/// purge is also inferred from the order's age and from its promotions.
fn is_purged(
    OrderRows { order, lines }: &OrderRows,
    promotions: &PromotionRows,
    now: UnixMs,
) -> bool {
    let ms = |time: Option<&str>| unix_ms("", "", time).ok();
    let retention_ms = ClusterConfig::default().order_retention_ms;
    let is_old = ms(order.returned_at.as_deref()).is_some_and(|at| at.plus_ms(retention_ms) < now);

    // A promotion that is newer than the order reuses the id of a purged promotion. It counts as
    // newer if it is later in the log, and was created at least `RETENTION_MS_MIN` after the order.
    let is_of_purged_promotion = |line: &LineRow| {
        promotions.get(&line.promotion_id).is_none_or(|promotion| {
            let earliest = ms(order.began_at()).map(|at| at.plus_ms(RETENTION_MS_MIN));
            order.log_index < Cursor(promotion.counted_from).index()
                && earliest <= ms(promotion.created_at.as_deref())
        })
    };

    order.order_purged_at.is_some()
        || is_old
        || order.state != "held" && lines.iter().any(is_of_purged_promotion)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sink::sql::tables::PromotionRow;

    /// Completes one order with a line for each of `stored`. Returns whether the order is kept, and
    /// whether a warning reports missing items.
    fn complete(state: &str, granted: &[&str], stored: &[&str]) -> (bool, bool) {
        let at = "2026-01-01 00:00:00.000";
        let order = OrderRow {
            order_id: "o-1".to_owned(),
            state: state.to_owned(),
            granted_at: Some(at.to_owned()),
            ..OrderRow::default()
        };
        let (mut promotions, mut lines) = (PromotionRows::new(), Vec::new());
        for &id in stored {
            promotions.insert(id.to_owned(), PromotionRow::default());
            lines.push(LineRow {
                promotion_id: id.to_owned(),
                granted_at: at.to_owned(),
                ..LineRow::default()
            });
        }
        let granted = granted.iter().map(ToString::to_string).collect();
        let facts = EarlierFacts {
            item_orders: HashMap::from([(order.order_id.clone(), granted)]),
            ..EarlierFacts::default()
        };
        let (mut orders, mut warnings) = (vec![OrderRows { order, lines }], Vec::new());
        let now = unix_ms("", "", Some(at)).unwrap();
        facts.complete(&mut promotions, &mut orders, now, &mut warnings);
        let is_reported = warnings.concat().contains("only some of the items: o-1");
        (!orders.is_empty(), is_reported)
    }

    #[test]
    fn an_order_is_complete_only_with_a_line_for_each_granted_promotion() {
        let granted = ["A", "B"];
        for (state, keeps_part) in [("held", false), ("confirmed", true)] {
            assert_eq!(complete(state, &granted, &["B", "A"]), (true, false));
            assert_eq!(complete(state, &granted, &["A", "B", "C"]), (true, false));
            assert_eq!(complete(state, &granted, &["A"]), (keeps_part, true));
            // A line that an exchange added does not replace a missing one.
            assert_eq!(complete(state, &granted, &["A", "C"]), (keeps_part, true));
            // The grant of the first shard is missing.
            assert_eq!(complete(state, &[], &["B"]), (keeps_part, true));
        }
    }
}
