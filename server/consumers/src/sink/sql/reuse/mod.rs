//! Keeps the rows of a purged order or promotion when the cluster uses its id again. The rows get
//! a [new id](renamed_id) before the successor's rows are written. The keys of the tables stay as
//! they are, so an older sink can still write to them.
//!
//! A batch finds a reuse in its flows. `unseen` finds those whose flows the sink cannot read.
//!
//! Invariant: a renamed row is marked as purged. It is renamed in the transaction that writes its
//! successor, together with all rows that refer to it.

// The new id contains the row's start time, so a reconcile can compute it from a snapshot, and
// finds the rows that a restore has brought back. Rejected alternatives:
// - A generation column in the keys would break users' joins and older sinks.
// - With separate tables for purged rows, every sum over all sales would need a union.
// - A rename at the purge would change the id of every old order, although few ids are reused.

mod unseen;

use std::collections::HashMap;

use qiang_engine::limits::ID_BYTES_MAX;
use ring::digest::{SHA256, digest};

use super::buyer_index;
use super::columns::params;
use super::database::{Database, DatabaseError};
use super::dialect::Statements;
use super::schema::{PAGE_ROWS, SqlSchema};
use super::tables::{BuyerRow, FlowRow, KeyRow, LineRow, OrderRow, PromotionRow, RenameRow};

/// A renamed id has at most this many characters of a whole id.
const WHOLE_ID_CHARS_MAX: usize = 100;

/// A longer id is cut to this many characters, and gets this many bytes of its hash. The result is
/// longer than any whole id, so the two forms cannot collide.
const CUT_ID_CHARS: usize = 85;
const HASH_BYTES: usize = 8;

const _: () = assert!(
    " ~@2026-06-18 00:00:00.000".len() + CUT_ID_CHARS + 2 * HASH_BYTES <= ID_BYTES_MAX,
    "a renamed id fits MySQL's columns"
);

/// About how many lines of a promotion one statement renames. A large sale could otherwise exceed
/// the timeout of a statement, however often it is retried.
const LINES_PER_RENAME: usize = 20_000;

/// The id of a purged row: a space, its former id, `@` and the time at which it began. No live id
/// starts with a space. The time tells the uses of one id apart.
pub(super) fn renamed_id(id: &str, began_at: &str) -> String {
    if id.chars().count() <= WHOLE_ID_CHARS_MAX {
        return format!(" {id}@{began_at}");
    }

    let start: String = id.chars().take(CUT_ID_CHARS).collect();
    let hash = hex::encode(&digest(&SHA256, id.as_bytes()).as_ref()[..HASH_BYTES]);
    format!(" {start}~{hash}@{began_at}")
}

pub(super) fn is_renamed(id: &str) -> bool {
    id.starts_with(' ')
}

/// Renames rows in the open transaction. A *successor* is the id of an order or a promotion that is
/// about to be written, with the time at which it began.
pub(super) struct Renamer<'a> {
    pub(super) database: &'a mut dyn Database,
    pub(super) schema: &'a SqlSchema,
    pub(super) statements: &'a Statements,
}

impl Renamer<'_> {
    /// Renames the purged orders that have the ids of `successors`.
    pub(super) fn free_order_ids(&mut self, successors: &[KeyRow]) -> Result<(), DatabaseError> {
        for page in successors.chunks(PAGE_ROWS) {
            let ids =
                self.database.read_ids(&self.statements.purged_orders, params(page.to_vec()))?;
            if ids.is_empty() {
                continue;
            }

            let began_at = times_by_id(page);
            let mut purged: Vec<OrderRow> =
                self.schema.select_by_key(self.database, ids.iter().map(String::as_str))?;
            purged.retain(|row| !is_same_order(row, began_at.get(row.order_id.as_str()).copied()));
            self.rename_orders(&purged, |row| {
                // After `--from`, a row may lack its grant.
                let began_at = row.began_at().or(row.order_purged_at.as_deref());
                Some(renamed_id(&row.order_id, began_at.unwrap_or_default()))
            })?;
        }
        Ok(())
    }

    /// Gives each order the id `new_id`, in all rows. An order that has this id is removed.
    fn rename_orders(
        &mut self,
        purged: &[OrderRow],
        new_id: impl Fn(&OrderRow) -> Option<String>,
    ) -> Result<(), DatabaseError> {
        let statements = self.statements;
        let new_ids: HashMap<&str, String> =
            purged.iter().filter_map(|row| Some((row.order_id.as_str(), new_id(row)?))).collect();

        // The index has no key by order, so the entries are derived from the accounts in the rows.
        let flows: Vec<FlowRow> =
            self.schema.select_by(self.database, "order_id", new_ids.keys().copied())?;
        let entries: Vec<BuyerRow> = purged
            .iter()
            .flat_map(BuyerRow::of_order)
            .chain(flows.iter().filter_map(BuyerRow::of_flow_row))
            .collect();
        let renamed = |entry: &BuyerRow| {
            let buyer_order_id = new_ids.get(entry.buyer_order_id.as_str())?.clone();
            Some(BuyerRow { buyer_key: entry.buyer_key, buyer_order_id })
        };
        let renamed_entries = entries.iter().filter_map(renamed).collect();
        self.database.run(&statements.remove_buyers, params(entries))?;
        buyer_index::add(self.database, statements, renamed_entries)?;

        // Such an order is a lost successor, or a copy that an older sink made after a restore.
        self.remove_orders(new_ids.values().map(|id| KeyRow::of(id, None)).collect())?;

        let renames = params(new_ids.iter().map(|(id, new_id)| RenameRow::of(id, new_id, None)));
        self.database.run(&statements.rename_orders, renames.clone())?;
        self.database.run(&statements.rename_order_lines, renames.clone())?;
        self.database.run(&statements.rename_flows, renames).map(drop)
    }

    /// Removes orders with their lines.
    pub(super) fn remove_orders(&mut self, keys: Vec<KeyRow>) -> Result<(), DatabaseError> {
        self.database.run(&self.statements.remove_lines, params(keys.clone()))?;
        self.database.run(&self.statements.remove_orders, params(keys)).map(drop)
    }

    /// Renames the earlier promotions that have the ids of `successors`. One that is not marked as
    /// purged was purged in a gap of the feed, and is marked now.
    pub(super) fn free_promotion_ids(
        &mut self,
        successors: &[KeyRow],
    ) -> Result<(), DatabaseError> {
        for page in successors.chunks(PAGE_ROWS) {
            let created_at = times_by_id(page);
            let stored: Vec<PromotionRow> =
                self.schema.select_by_key(self.database, created_at.keys().copied())?;

            let mut renames = Vec::new();
            for row in &stored {
                let then = row.created_at.as_deref().unwrap_or_default();
                let now = created_at.get(row.promotion_id.as_str()).copied().unwrap_or(then);
                if then < now || then != now && row.promotion_purged_at.is_some() {
                    let id = &row.promotion_id;
                    renames.push(RenameRow::of(id, &renamed_id(id, then), Some(now)));
                }
            }

            self.rename_promotions(renames)?;
        }
        Ok(())
    }

    /// Renames promotions in all rows. A promotion that has the new id is removed: it is a copy of
    /// the same promotion, or a lost successor.
    fn rename_promotions(&mut self, renames: Vec<RenameRow>) -> Result<(), DatabaseError> {
        for rename in &renames {
            self.rename_promotion_lines(&rename.id, &rename.new_id)?;
        }

        let replaced = renames.iter().map(|rename| KeyRow::of(&rename.new_id, None));
        self.database.run(&self.statements.remove_promotions, params(replaced))?;
        self.database.run(&self.statements.rename_promotions, params(renames)).map(drop)
    }

    /// The id is part of each statement's text. For a parameter, PostgreSQL would expect an average
    /// promotion's share of the lines, and would scan the whole table for it.
    fn rename_promotion_lines(&mut self, id: &str, new_id: &str) -> Result<(), DatabaseError> {
        let dialect = self.schema.dialect;
        let of_promotion = format!("WHERE promotion_id = {}", dialect.literal(id));
        let last_of_part = format!(
            "{of_promotion} ORDER BY order_lines.granted_at LIMIT 1 OFFSET {LINES_PER_RENAME}"
        );
        let rename = format!(
            "UPDATE order_lines SET promotion_id = {} {of_promotion}",
            dialect.literal(new_id)
        );

        loop {
            let last: Option<LineRow> = self.schema.select(self.database, &last_of_part)?.pop();
            let Some(last) = last else {
                return self.database.execute(&rename);
            };

            let until = dialect.time_literal(&last.granted_at);
            self.database.execute(&format!("{rename} AND granted_at <= {until}"))?;
        }
    }
}

fn times_by_id(keys: &[KeyRow]) -> HashMap<&str, &str> {
    keys.iter().filter_map(|key| Some((key.id.as_str(), key.at.as_deref()?))).collect()
}

/// Whether `stored` is the order that began at this time. A row that is marked as purged can be,
/// because a restore may have undone the purge.
fn is_same_order(stored: &OrderRow, began_at: Option<&str>) -> bool {
    match stored.began_at() {
        Some(stored_at) => began_at == Some(stored_at),
        None => began_at <= stored.returned_at.as_deref().or(stored.confirmed_at.as_deref()),
    }
}

impl RenameRow {
    fn of(id: &str, new_id: &str, at: Option<&str>) -> Self {
        RenameRow { id: id.to_owned(), new_id: new_id.to_owned(), at: at.map(str::to_owned) }
    }
}

#[cfg(test)]
mod tests {
    use qiang_engine::OrderId;

    use super::*;

    const AT: &str = "2026-06-18 00:00:00.000";

    #[test]
    fn a_renamed_id_fits_the_columns_and_is_no_valid_id() {
        assert_eq!(renamed_id("MILK", AT), " MILK@2026-06-18 00:00:00.000");
        for id in ["a".repeat(100), "a".repeat(101), "a".repeat(128), "抢".repeat(42)] {
            let renamed = renamed_id(&id, AT);
            assert!(renamed.chars().count() <= 128, "{renamed}");
            assert!(is_renamed(&renamed) && OrderId::new(&renamed).is_err(), "{renamed}");
        }
    }

    #[test]
    fn long_ids_that_differ_only_at_the_end_stay_distinct() {
        let [first, second] = ["1", "2"].map(|end| renamed_id(&("a".repeat(127) + end), AT));
        assert_ne!(first, second);
    }
}
