//! The table `buyer_index` maps an account's hash to its orders. An erasure flow contains only that
//! hash, so without the index the sink would have to read every row.
//!
//! Each batch adds the index entries for its own rows. Rows written by an earlier version or copied
//! from a snapshot have no entries. The next erasure adds the missing entries in one scan.
//!
//! Invariant: if `sink_state.indexed_cursor` equals `feed_cursor`, the index has an entry for every
//! account in `orders` and `flows`.

use qiang_engine::erasure::PinHash;
use qiang_engine::routing::SHARDS;

use super::columns::params;
use super::database::{Database, DatabaseError};
use super::dialect::Statements;
use super::schema::{PAGE_ROWS, SqlSchema};
use super::tables::{BuyerRow, FlowRow, OrderRow};
use crate::program::terminal::print_stderr;
use crate::sink::flow::SinkFlow;

/// The index key is this many leading hexadecimal digits of the hash. 60 bits fit a `BIGINT`.
const KEY_DIGITS: usize = 15;

/// The key of an account's hash. `None` if the text is not a hash.
pub(super) fn key_of(hash: &str) -> Option<u64> {
    u64::from_str_radix(hash.get(..KEY_DIGITS)?, 16).ok()
}

impl BuyerRow {
    /// The entry for a flow that names an order and an account.
    pub(super) fn of_flow(flow: &SinkFlow) -> Option<Self> {
        Self::of(flow.pin.as_deref()?, flow.order_id.as_deref()?)
    }

    /// The same for a stored flow. Its column has the order's id after a rename.
    pub(super) fn of_flow_row(row: &FlowRow) -> Option<Self> {
        let order_id = row.order_id.as_deref()?;
        Self::of(&SinkFlow::read(&row.flow).ok()?.pin?, order_id)
    }

    /// The entries for an order's owner and its original buyer.
    pub(super) fn of_order(row: &OrderRow) -> impl Iterator<Item = Self> {
        row.pin.iter().chain(&row.granted_pin).filter_map(|pin| Self::of(pin, &row.order_id))
    }

    fn of(pin: &str, order_id: &str) -> Option<Self> {
        Some(BuyerRow {
            buyer_key: key_of(&PinHash::of(pin).to_string())?,
            buyer_order_id: order_id.to_owned(),
        })
    }
}

/// Adds entries, which may be in the index already.
pub(super) fn add(
    database: &mut dyn Database,
    statements: &Statements,
    mut entries: Vec<BuyerRow>,
) -> Result<(), DatabaseError> {
    // PostgreSQL rejects a statement that writes one row twice.
    entries.sort_by(|a, b| (a.buyer_key, &a.buyer_order_id).cmp(&(b.buyer_key, &b.buyer_order_id)));
    entries.dedup();
    database.run(&statements.put_buyers, params(entries)).map(drop)
}

/// Records that the index has an entry for every account in the tables.
pub(super) fn mark_complete(database: &mut dyn Database) -> Result<(), DatabaseError> {
    database.execute("UPDATE sink_state SET indexed_cursor = feed_cursor")
}

/// Removes the entries of these keys, and returns the ids of their orders.
pub(super) fn take_orders(
    database: &mut dyn Database,
    schema: &SqlSchema,
    statements: &Statements,
    keys: &[u64],
) -> Result<Vec<String>, DatabaseError> {
    if !database.is_true("SELECT COUNT(*) FROM sink_state WHERE indexed_cursor = feed_cursor")? {
        print_stderr(
            "indexing the buyers of earlier rows for an erasure; newer changes wait meanwhile",
        );
        complete(database, schema, statements)?;
    }

    let keys: Vec<String> = keys.iter().map(u64::to_string).collect();
    let condition = format!("WHERE buyer_key IN ({})", keys.join(", "));
    let entries: Vec<BuyerRow> = schema.select(database, &condition)?;
    database.execute(&format!("DELETE FROM buyer_index {condition}"))?;
    Ok(entries.into_iter().map(|entry| entry.buyer_order_id).collect())
}

fn complete(
    database: &mut dyn Database,
    schema: &SqlSchema,
    statements: &Statements,
) -> Result<(), DatabaseError> {
    schema.scan(
        database,
        "1 = 1",
        |row: &OrderRow| &row.order_id,
        |database, rows| {
            let entries = rows.iter().flat_map(BuyerRow::of_order);
            add(database, statements, entries.collect())
        },
    )?;

    for shard in 0..SHARDS {
        let mut page = schema.flows_after(database, shard, 0, PAGE_ROWS)?;
        while let Some(after) = page.last().map(|last| last.flow_cursor) {
            let entries = page.iter().filter_map(BuyerRow::of_flow_row).collect();
            add(database, statements, entries)?;

            page = schema.flows_after(database, shard, after, PAGE_ROWS)?;
        }
    }

    mark_complete(database)
}
