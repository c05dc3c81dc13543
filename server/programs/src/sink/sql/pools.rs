//! The column `order_lines.pooled_quantity`. A pool's row includes the units of its members, as the
//! pool's counters do. This column has those units, so that a sum can count each unit once.
//!
//! Invariant: if `sink_state.pooled_cursor` equals `feed_cursor`, a row's `pooled_quantity` is the
//! sum of the quantities in the order's rows of its members.

use std::collections::HashMap;

use super::columns::params;
use super::database::DatabaseError;
use super::repair::with_lines;
use super::snapshot::OrderRows;
use super::stocks::{PromotionStock, Stocks};
use super::tables::{LineRow, OrderRow, PromotionRow};
use super::writer::{SessionEnd, SqlSession};
use crate::program::terminal::print_stderr;

/// Sets `pooled_quantity` in the rows of one order. They are all whole rows, or all deltas.
pub(super) fn count_pooled(lines: &mut [LineRow], stocks: &Stocks) {
    if lines.len() < 2 {
        return;
    }
    let mut pooled: HashMap<&str, i64> = HashMap::new();
    for line in &*lines {
        let stock = stocks.get(&line.promotion_id);
        for pool in stock.iter().flat_map(|stock| &stock.pools) {
            *pooled.entry(pool).or_default() += line.quantity;
        }
    }
    for line in lines {
        line.pooled_quantity = pooled.remove(&*line.promotion_id).unwrap_or_default();
    }
}

impl SqlSession<'_> {
    /// Sets `pooled_quantity` in the rows that an earlier version has written or changed.
    pub(super) fn complete_pooled(&mut self) -> Result<(), SessionEnd> {
        let is_complete = "SELECT COUNT(*) FROM sink_state WHERE pooled_cursor = feed_cursor";
        if self.database.is_true(is_complete)? {
            return Ok(());
        }
        self.database.execute("BEGIN")?;
        // This update comes first, because its lock keeps other sinks from changing rows meanwhile.
        self.database
            .execute("UPDATE sink_state SET pooled_cursor = feed_cursor")?;
        let promotions = self.all_promotions()?;
        let has_pools = |stock: &PromotionStock| !stock.pools.is_empty();
        if promotions.stocks.values().any(has_pools) {
            print_stderr("checking the rows of pools in order_lines; newer changes wait meanwhile");
            self.correct_pooled(&promotions)?;
        }
        Ok(self.database.execute("COMMIT")?)
    }

    fn all_promotions(&mut self) -> Result<AllPromotions, DatabaseError> {
        let mut all = AllPromotions::default();
        self.schema.scan(
            &mut *self.database,
            "1 = 1",
            |row: &PromotionRow| &row.promotion_id,
            |_, rows| {
                for row in rows {
                    all.stocks.insert(row.promotion_id.clone(), (&row).into());
                    all.created_at.insert(row.promotion_id, row.created_at);
                }
                Ok::<_, DatabaseError>(())
            },
        )?;
        Ok(all)
    }

    fn correct_pooled(&mut self, promotions: &AllPromotions) -> Result<(), SessionEnd> {
        let (schema, writer) = (&self.schema, self.writer);
        schema.scan(
            &mut *self.database,
            "1 = 1",
            |row: &OrderRow| &row.order_id,
            |database, orders| {
                if *writer.stop.borrow() {
                    return Err(SessionEnd::Stopped);
                }
                let orders = with_lines(database, schema, orders)?;
                let corrected = orders.iter().flat_map(|rows| promotions.corrected(rows));
                database.run(&writer.statements.set_pooled_quantities, params(corrected))?;
                Ok(())
            },
        )
    }
}

/// The promotions in the tables, including the purged ones.
#[derive(Default)]
struct AllPromotions {
    stocks: Stocks,
    created_at: HashMap<String, Option<String>>,
}

impl AllPromotions {
    /// The order's rows whose `pooled_quantity` is wrong, with the right value.
    fn corrected(&self, OrderRows { order, lines }: &OrderRows) -> Vec<LineRow> {
        let is_id_reused = |line: &LineRow| {
            let created_at = self.created_at.get(&line.promotion_id);
            created_at.is_some_and(|at| at.as_ref() > Some(&line.granted_at))
        };
        // The row of a later promotion does not say which pools the earlier one had.
        if order.order_purged_at.is_some() && lines.iter().any(is_id_reused) {
            return Vec::new();
        }
        let mut counted = lines.clone();
        count_pooled(&mut counted, &self.stocks);
        counted.retain(|line| !lines.contains(line));
        counted
    }
}
