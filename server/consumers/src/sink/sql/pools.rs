//! The column `order_lines.pooled_quantity`. A pool's row includes the units of its members, as the
//! pool's counters do. This column has those units, so that a sum can count each unit once.
//!
//! Invariant: a row's `pooled_quantity` is the sum of the quantities in the order's rows of its
//! members.

use std::collections::HashMap;

use super::columns::params;
use super::database::DatabaseError;
use super::repair::with_lines;
use super::reuse::is_renamed;
use super::stocks::Stocks;
use super::tables::{LineRow, OrderRow, PromotionRow};
use super::writer::{SessionEnd, SqlSession};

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
    /// Corrects `pooled_quantity` in the rows of purged orders, which no snapshot has.
    pub(super) fn repair_pooled_of_purged(&mut self) -> Result<(), SessionEnd> {
        let promotions = self.all_promotions()?;
        if promotions.stocks.values().all(|stock| stock.pools.is_empty()) {
            return Ok(());
        }

        let schema = &self.schema;
        let writer = self.writer;
        schema.scan(
            &mut *self.database,
            "order_purged_at IS NOT NULL",
            |row: &OrderRow| &row.order_id,
            |database, orders| {
                if *writer.stop.borrow() {
                    return Err(SessionEnd::Stopped);
                }

                let orders = with_lines(database, schema, orders)?;
                let corrected = orders.iter().flat_map(|rows| promotions.corrected(&rows.lines));
                database.run(&writer.statements.set_pooled_quantities, params(corrected))?;
                Ok(())
            },
        )
    }

    fn all_promotions(&mut self) -> Result<AllPromotions, DatabaseError> {
        let mut promotions = AllPromotions::default();
        self.schema.scan(
            &mut *self.database,
            "1 = 1",
            |row: &PromotionRow| &row.promotion_id,
            |_, rows| {
                for row in rows {
                    promotions.stocks.insert(row.promotion_id.clone(), (&row).into());
                    promotions.created_at.insert(row.promotion_id, row.created_at);
                }
                Ok::<_, DatabaseError>(())
            },
        )?;
        Ok(promotions)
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
    fn corrected(&self, lines: &[LineRow]) -> Vec<LineRow> {
        let is_id_reused = |line: &LineRow| {
            self.created_at
                .get(&line.promotion_id)
                .is_some_and(|at| at.as_ref() > Some(&line.granted_at))
        };

        // The row of a later promotion does not say which pools the earlier one had. And terms name
        // a pool by the id that it had before a rename.
        if lines.iter().any(|line| is_id_reused(line) || is_renamed(&line.promotion_id)) {
            return Vec::new();
        }

        let mut counted = lines.to_vec();
        count_pooled(&mut counted, &self.stocks);
        counted.retain(|line| !lines.contains(line));
        counted
    }
}
