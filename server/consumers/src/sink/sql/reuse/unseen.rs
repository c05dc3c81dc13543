//! Prepares the tables for purges and reuses that the feed does not show. A gap in the feed may
//! hide them, and a restore may have undone them. The snapshot shows what has each id now.
//!
//! Invariant: this runs before the flows up to the snapshot are copied. So no flow of a successor
//! changes its predecessor's rows.

use std::collections::{HashMap, HashSet};

use super::{Renamer, is_same_order, renamed_id};
use crate::sink::sql::columns::params;
use crate::sink::sql::database::DatabaseError;
use crate::sink::sql::repair::{LOST_INDEX, with_lines};
use crate::sink::sql::schema::PAGE_ROWS;
use crate::sink::sql::snapshot::{DownloadedSnapshot, OrderRows};
use crate::sink::sql::tables::{KeyRow, OrderRow, PromotionRow, RenameRow};
use crate::sink::sql::writer::{SessionEnd, SqlSession};

impl SqlSession<'_> {
    /// Frees the ids that were reused up to `flows_from`, the time of the first flow to be copied.
    /// Later reuses have flows, so it only marks their paid predecessors as purged.
    pub(in crate::sink::sql) fn prepare_reused_ids(
        &mut self,
        snapshot: &mut DownloadedSnapshot,
        flows_from: Option<&str>,
    ) -> Result<(), SessionEnd> {
        let has_no_flow =
            |key: &KeyRow| flows_from.is_none_or(|from| key.at.as_deref() <= Some(from));

        let mut promotions: Vec<KeyRow> =
            snapshot.promotions.iter().map(PromotionRow::key).collect();
        promotions.retain(has_no_flow);
        self.renamer().free_promotion_ids(&promotions)?;
        self.renamer().restore_promotions(&promotions)?;

        let created_at: HashMap<String, Option<String>> =
            snapshot.promotions.iter().map(PromotionRow::key).map(|key| (key.id, key.at)).collect();
        let mut live: HashSet<String> = HashSet::new();
        while let Some(page) = self.next_page(|| snapshot.next_order())? {
            let mut renamer = self.renamer();
            let purged = renamer.paid_predecessors(&page, &created_at)?;
            let purges = purged.iter().map(|id| KeyRow::of(id, Some(&snapshot.at)));
            renamer.database.run(&renamer.statements.purge_orders, params(purges))?;

            let orders: Vec<KeyRow> = page.iter().map(|rows| rows.order.key()).collect();
            live.extend(orders.iter().map(|key| key.id.clone()));

            // Free the ids first, because that renames all flows with such an id.
            let mut without_flow = orders.clone();
            without_flow.retain(has_no_flow);
            renamer.free_order_ids(&without_flow)?;
            renamer.restore_orders(&orders)?;
        }
        snapshot.rewind_orders()?;

        // The other paid orders are purged too. The flows may have a whole successor of one.
        let statements = &self.writer.statements;
        self.schema.scan(
            &mut *self.database,
            &format!(
                "order_purged_at IS NULL AND confirmed_at IS NOT NULL AND log_index <> {LOST_INDEX}"
            ),
            |row: &OrderRow| &row.order_id,
            |database, mut rows| {
                rows.retain(|row| !live.contains(&row.order_id));
                let purges = rows.iter().map(|row| KeyRow::of(&row.order_id, Some(&snapshot.at)));
                database.run(&statements.purge_orders, params(purges))?;
                Ok(())
            },
        )
    }

    pub(in crate::sink::sql) fn renamer(&mut self) -> Renamer<'_> {
        Renamer {
            database: &mut *self.database,
            schema: &self.schema,
            statements: &self.writer.statements,
        }
    }
}

impl Renamer<'_> {
    /// The ids in `live` whose row is an earlier, paid order that is not marked as purged.
    /// `created_at` has the time of each promotion in the cluster.
    fn paid_predecessors(
        &mut self,
        live: &[OrderRows],
        created_at: &HashMap<String, Option<String>>,
    ) -> Result<Vec<String>, DatabaseError> {
        let live: HashMap<&str, &OrderRows> =
            live.iter().map(|rows| (rows.order.order_id.as_str(), rows)).collect();
        let successor = |row: &OrderRow| live.get(row.order_id.as_str()).copied();

        let mut stored: Vec<OrderRow> =
            self.schema.select_by_key(self.database, live.keys().copied())?;
        stored.retain(|row| {
            let began_at = successor(row).and_then(|rows| rows.order.began_at());
            let was_paid_before =
                row.confirmed_at.is_some() && row.confirmed_at.as_deref() < began_at;
            was_paid_before
                && !is_same_order(row, began_at)
                && row.order_purged_at.is_none()
                && row.log_index != LOST_INDEX
        });

        // A paid order outlives its sale. So if the cluster's order is in the same sale, the stored
        // one was lost and then recovered, and must not count twice.
        let is_recovered = |OrderRows { order, lines }: &OrderRows| {
            let live_lines = successor(order).into_iter().flat_map(|rows| &rows.lines);
            order.state == "confirmed"
                && live_lines.map(|line| &line.promotion_id).any(|id| {
                    lines.iter().any(|line| line.promotion_id == *id)
                        && created_at.get(id).is_some_and(|at| *at <= order.confirmed_at)
                })
        };

        let mut stored = with_lines(self.database, self.schema, stored)?;
        stored.retain(|rows| !is_recovered(rows));
        Ok(stored.into_iter().map(|rows| rows.order.order_id).collect())
    }

    /// Gives the renamed rows of orders that a restored cluster has again their ids back. A shop's
    /// foreign key follows a rename, which it would not do if the rows were written anew.
    fn restore_orders(&mut self, live: &[KeyRow]) -> Result<(), DatabaseError> {
        let ids = by_renamed_id(live);
        let found: Vec<OrderRow> =
            self.schema.select_by_key(self.database, ids.keys().map(String::as_str))?;
        let live_key = |row: &OrderRow| ids.get(&row.order_id).copied();

        // A purged successor may be in no file, so it keeps its rows under a new id.
        let keys: Vec<KeyRow> = found.iter().filter_map(live_key).cloned().collect();
        self.free_order_ids(&keys)?;
        self.rename_orders(&found, |row| Some(live_key(row)?.id.clone()))
    }

    /// The same for promotions.
    fn restore_promotions(&mut self, live: &[KeyRow]) -> Result<(), DatabaseError> {
        for page in live.chunks(PAGE_ROWS) {
            let ids = by_renamed_id(page);
            let found: Vec<PromotionRow> =
                self.schema.select_by_key(self.database, ids.keys().map(String::as_str))?;

            let mut renames = Vec::new();
            for renamed in found.iter().map(|row| &row.promotion_id) {
                if let Some(key) = ids.get(renamed) {
                    self.remove_colliding_lines(renamed, &key.id)?;
                    renames.push(RenameRow::of(renamed, &key.id, None));
                }
            }
            self.rename_promotions(renames)?;
        }
        Ok(())
    }

    /// An order that was exchanged can have a line of a promotion and one of its lost successor.
    /// Only one row can have the live id, so this removes the successor's.
    fn remove_colliding_lines(&mut self, renamed: &str, id: &str) -> Result<(), DatabaseError> {
        let renamed = self.schema.dialect.literal(renamed);
        let id = self.schema.dialect.literal(id);
        // MySQL can read the table that it deletes from only through a derived table.
        self.database.execute(&format!(
            "DELETE FROM order_lines WHERE promotion_id = {id} AND order_id IN (SELECT order_id \
             FROM (SELECT DISTINCT order_id FROM order_lines WHERE promotion_id = {renamed}) AS earlier)"
        ))
    }
}

/// Maps the id that each order or promotion would get by a rename to its live key.
fn by_renamed_id(live: &[KeyRow]) -> HashMap<String, &KeyRow> {
    live.iter().filter_map(|key| Some((renamed_id(&key.id, key.at.as_deref()?), key))).collect()
}
