//! Makes the tables equal to a snapshot of the cluster, one page of rows at a time.
//!
//! Invariant: a repair keeps these facts, which exist only in the tables:
//! - the rows of purged orders and promotions, under a new id if theirs was reused;
//! - the time at which a served order had joined its waiting list;
//! - an order's payment time, if an earlier version refunded the order.

use std::collections::{HashMap, HashSet};
use std::fmt;

use super::columns::params;
use super::database::{Database, DatabaseError};
use super::pools::count_pooled;
use super::position::CopyScope;
use super::schema::{PAGE_ROWS, SqlSchema};
use super::snapshot::{DownloadedSnapshot, OrderRows};
use super::stocks::Stocks;
use super::tables::{KeyRow, LineRow, OrderRow, PromotionRow};
use super::writer::{SessionEnd, SqlSession};
use crate::program::Failure;

/// As a `log_index`, marks an order whose last change the cluster has lost. No flow has this index.
pub(super) const LOST_INDEX: u64 = 0;

/// How many orders a repair has changed.
#[derive(Debug, Default)]
pub(super) struct Repairs {
    added: usize,
    corrected: usize,
    pub(super) removed: usize,
    /// Orders that are still held or waiting in the tables, but that the cluster has purged. The
    /// sink never read the flows that closed them.
    unresolved: usize,
}

impl fmt::Display for Repairs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "orders corrected: {}, added: {}, removed because the cluster does not know them: {}",
            self.corrected, self.added, self.removed
        )?;
        if self.unresolved > 0 {
            write!(
                f,
                ", purged while held before the sink read their outcome: {}",
                self.unresolved
            )?;
        }
        Ok(())
    }
}

/// The ids in a snapshot.
type LiveIds = HashSet<Box<str>>;

impl SqlSession<'_> {
    /// Corrects the rows in the open transaction. The tables must have the flows up to the
    /// snapshot's cursor.
    pub(super) fn repair(
        &mut self,
        mut snapshot: DownloadedSnapshot,
        scope: CopyScope,
    ) -> Result<Repairs, SessionEnd> {
        self.repair_promotions(&mut snapshot)?;

        let stocks = self.stocks()?;
        let mut repairs = Repairs::default();
        let mut live = LiveIds::new();
        while let Some(page) = self.next_page(|| snapshot.next_order())? {
            live.extend(page.iter().map(|rows| rows.order.order_id.as_str().into()));
            self.repair_orders(page, scope, &stocks, &mut repairs)?;
        }

        self.retire_orders(&live, &snapshot.at, &mut repairs)?;
        self.repair_pooled_of_purged()?;
        Ok(repairs)
    }

    /// Collects the next page of the snapshot. `None` at its end.
    pub(super) fn next_page<T>(
        &self,
        mut next: impl FnMut() -> Result<Option<T>, Failure>,
    ) -> Result<Option<Vec<T>>, SessionEnd> {
        if *self.writer.stop.borrow() {
            return Err(SessionEnd::Stopped);
        }

        let page: Vec<T> =
            std::iter::from_fn(|| next().transpose()).take(PAGE_ROWS).collect::<Result<_, _>>()?;
        Ok((!page.is_empty()).then_some(page))
    }

    fn repair_promotions(&mut self, snapshot: &mut DownloadedSnapshot) -> Result<(), SessionEnd> {
        let statements = &self.writer.statements;
        let only_promotion = &self.writer.options.promotion;

        let mut live = LiveIds::new();
        let mut promotions = std::mem::take(&mut snapshot.promotions).into_iter();
        while let Some(mut page) = self.next_page(|| Ok(promotions.next()))? {
            live.extend(page.iter().map(|row| row.promotion_id.as_str().into()));
            page.retain(|row| {
                only_promotion.as_ref().is_none_or(|(id, _)| *id == row.promotion_id)
            });

            let keys: Vec<KeyRow> = page.iter().map(PromotionRow::key).collect();
            self.renamer().free_promotion_ids(&keys)?;
            self.database.run(&statements.put_promotions, params(page))?;
        }

        self.schema.scan(
            &mut *self.database,
            "promotion_purged_at IS NULL",
            |row: &PromotionRow| &row.promotion_id,
            |database, mut rows| {
                rows.retain(|row| !live.contains(row.promotion_id.as_str()));
                for row in &mut rows {
                    row.promotion_purged_at = Some(snapshot.at.clone());
                }
                database.run(&statements.put_promotions, params(rows))?;
                Ok(())
            },
        )
    }

    fn repair_orders(
        &mut self,
        page: Vec<OrderRows>,
        scope: CopyScope,
        stocks: &Stocks,
        repairs: &mut Repairs,
    ) -> Result<(), DatabaseError> {
        let keys: Vec<KeyRow> = page.iter().map(|rows| rows.order.key()).collect();
        self.renamer().free_order_ids(&keys)?;

        let database = &mut *self.database;
        let statements = &self.writer.statements;

        let ids = page.iter().map(|rows| rows.order.order_id.as_str());
        let stored: Vec<OrderRow> = self.schema.select_by_key(database, ids)?;
        let stored = with_lines(database, &self.schema, stored)?;
        let stored: HashMap<&str, &OrderRows> =
            stored.iter().map(|rows| (rows.order.order_id.as_str(), rows)).collect();

        let mut replaced = Vec::new();
        let mut orders = Vec::new();
        let mut lines = Vec::new();
        let only_promotion = self.writer.options.promotion.as_ref();
        for mut live in page.into_iter().filter_map(|live| restrict(live, only_promotion)) {
            count_pooled(&mut live.lines, stocks);
            match stored.get(live.order.order_id.as_str()) {
                None if !scope.adds(&live.order) => continue,
                None => repairs.added += 1,
                Some(stored) => {
                    keep_history(&mut live.order, &stored.order);
                    if live == **stored {
                        continue;
                    }
                    repairs.corrected += 1;
                    replaced.push(KeyRow::of(&live.order.order_id, None));
                }
            }

            orders.push(live.order);
            lines.extend(live.lines);
        }

        database.run(&statements.remove_lines, params(replaced))?;
        database.run(&statements.put_orders, params(orders))?;
        database.run(&statements.put_lines, params(lines)).map(drop)
    }

    /// Handles the orders that the snapshot lacks. An order marked with `LOST_INDEX` is removed,
    /// unless it is already purged. Every other order keeps its rows and is marked as purged.
    fn retire_orders(
        &mut self,
        live: &LiveIds,
        at: &str,
        repairs: &mut Repairs,
    ) -> Result<(), DatabaseError> {
        let statements = &self.writer.statements;
        self.schema.scan(
            &mut *self.database,
            "order_purged_at IS NULL",
            |row: &OrderRow| &row.order_id,
            |database, rows| {
                let mut lost = Vec::new();
                let mut purged = Vec::new();
                for row in rows.iter().filter(|row| !live.contains(row.order_id.as_str())) {
                    let key = KeyRow::of(&row.order_id, Some(at));
                    if row.log_index == LOST_INDEX {
                        lost.push(key);
                    } else {
                        repairs.unresolved +=
                            usize::from(matches!(row.state.as_str(), "held" | "waiting"));
                        purged.push(key);
                    }
                }

                repairs.removed += lost.len();
                database.run(&statements.remove_lines, params(lost.clone()))?;
                database.run(&statements.remove_orders, params(lost))?;
                database.run(&statements.purge_orders, params(purged)).map(drop)
            },
        )
    }
}

/// Reads the lines of these orders. Each order's lines are sorted like the items of its grab.
pub(super) fn with_lines(
    database: &mut dyn Database,
    schema: &SqlSchema,
    orders: Vec<OrderRow>,
) -> Result<Vec<OrderRows>, DatabaseError> {
    let ids = orders.iter().map(|order| order.order_id.as_str());
    let mut by_order: HashMap<String, Vec<LineRow>> = HashMap::new();
    for line in schema.select_by_key::<LineRow>(database, ids)? {
        by_order.entry(line.order_id.clone()).or_default().push(line);
    }

    Ok(orders
        .into_iter()
        .map(|order| {
            let mut lines = by_order.remove(&order.order_id).unwrap_or_default();
            lines.sort_by_key(|line| line.item_index);
            OrderRows { order, lines }
        })
        .collect())
}

/// Applies the `--promotion` filter. Returns `None` for an order without that promotion. Otherwise
/// keeps only the lines on the promotion's shard, because the filtered feed has no other lines.
fn restrict(mut rows: OrderRows, only_promotion: Option<&(String, u16)>) -> Option<OrderRows> {
    let Some((id, shard)) = only_promotion else {
        return Some(rows);
    };

    rows.lines.retain(|line| line.is_on(*shard));
    let is_cancelled = rows.order.cancelled_in_advance_of.as_ref() == Some(id);
    (is_cancelled || rows.lines.iter().any(|line| line.promotion_id == *id)).then_some(rows)
}

/// Copies the facts that a snapshot lacks from `stored` to `live`, if both are the same order.
fn keep_history(live: &mut OrderRow, stored: &OrderRow) {
    let is_same_order = stored.granted_at.is_none() || stored.granted_at == live.granted_at;
    if !is_same_order || live.cancelled_in_advance_of.is_some() && stored.pin.is_some() {
        return;
    }

    if live.draw_entry.is_some() {
        live.joined_at = live.joined_at.take().or_else(|| stored.joined_at.clone());
        live.list_ticket = live.list_ticket.or(stored.list_ticket);
    }
    if live.state == "returned" && live.confirmed_at.is_none() {
        live.confirmed_at.clone_from(&stored.confirmed_at);
    }
    if stored.log_index != LOST_INDEX && live.state == stored.state {
        live.log_index = stored.log_index;
    }
}
