//! A batch: the rows of consecutive log entries. It is built while the previous batch is written.
//!
//! Invariant: a batch advances the cursors over exactly the flows that it contains.

use std::collections::BTreeMap;
use std::iter::once;

use jiff::Timestamp;
use qiang_api::reply::flow_kind::FlowKind;

use super::changes::Changes;
use super::columns::params;
use super::database::{Database, DatabaseError, RowParams};
use super::dialect::{Statement, Statements};
use super::erasure::BatchBuyers;
use super::line_changes::LineChanges;
use super::position::TablePosition;
use super::reuse::Renamer;
use super::rows::{merged_keys, time};
use super::schema::SqlSchema;
use super::stocks::Stocks;
use super::tables::{CursorMove, KeyRow, LineRow, OrderRow, PromotionRow};
use super::writer::SessionEnd;
use crate::sink::flow::SinkFlow;

/// The statements that apply some log entries to the tables.
#[derive(Debug)]
pub(super) struct SqlBatch<'a> {
    /// The compare-and-set updates of the cursors. If one matches no row, another sink wrote first.
    moves: [(&'a Statement, Vec<RowParams>); 2],
    /// The changes, in order. There are several parts only if an id is purged and reused.
    parts: Vec<BatchPart<'a>>,
    statements: &'a Statements,
    /// The feed's cursor after the batch.
    pub(super) cursor: u64,
    pub(super) flows: u64,
    /// Since when the last flow was due.
    pub(super) last_at: Option<Timestamp>,
}

/// The changes of complete log entries, in which an id names only one order or promotion.
#[derive(Debug)]
struct BatchPart<'a> {
    /// The orders and promotions that begin here. Earlier rows with their ids are renamed first.
    new_orders: Vec<KeyRow>,
    new_promotions: Vec<KeyRow>,
    /// The statements to run afterwards, in order.
    steps: Vec<(&'a Statement, Vec<RowParams>)>,
    /// The lines that get new keys. They are merged with their stored keys after the steps.
    rekeyed: Vec<LineRow>,
    /// The accounts to index or to overwrite after the steps.
    buyers: BatchBuyers,
}

/// Builds consecutive batches.
pub(super) struct BatchBuilder<'a> {
    pub(super) statements: &'a Statements,
    /// If not empty, only flows of these types get a row in `flows`.
    pub(super) types: &'a [String],
    /// The position after the last batch.
    pub(super) position: &'a mut TablePosition,
    pub(super) stocks: Stocks,
}

impl<'a> BatchBuilder<'a> {
    /// Builds the batch of `flows` up to the cursor `next`. Skips flows that are already applied.
    pub(super) fn build(&mut self, flows: Vec<SinkFlow>, next: u64) -> SqlBatch<'a> {
        let position = &mut *self.position;
        let history = &position.history;

        let start = |shard, moved_from| CursorMove {
            shard,
            history: history.clone(),
            moved_from,
            flow_cursor: next,
            at: None,
        };
        let feed_move = start(0, std::mem::replace(&mut position.cursor, next));

        let mut moves: BTreeMap<u16, CursorMove> = BTreeMap::new();
        let mut changes = Changes::default();
        let mut parts = Vec::new();
        let mut entry = None;
        let mut count = 0;
        let last_at = flows.last().and_then(|flow| flow.due_since);
        let mut flows = flows.into_iter();
        while let Some(mut flow) = flows.next() {
            // A part ends between two entries, because the flows of a cart complete each other.
            if entry.replace(flow.index) != Some(flow.index) {
                let rest = flows.as_slice().iter().take_while(|later| later.index == flow.index);
                if once(&flow).chain(rest).any(|flow| changes.has_predecessor_of(flow)) {
                    parts.push(std::mem::take(&mut changes));
                }
            }

            // With `--promotion`, the tables may have no cursor for this flow's shard.
            if position.only_promotion_id.is_some() && flow.kind == FlowKind::PinErased {
                changes.apply_erasure(&mut flow);
                continue;
            }

            let cursor = position.shards.entry(flow.shard).or_default();
            if flow.cursor <= *cursor || flow.cursor > next {
                continue;
            }

            let cursor_move = moves.entry(flow.shard).or_insert_with(|| start(flow.shard, *cursor));
            cursor_move.flow_cursor = flow.cursor;
            cursor_move.at = Some(time(&flow.at));
            *cursor = flow.cursor;
            count += 1;

            let is_kept = self.types.is_empty() || self.types.contains(&flow.type_name);
            changes.apply(flow, is_kept, &mut self.stocks);
        }

        parts.push(changes);

        // `unpaid` clears payments that were recorded in a history that the cluster has lost. Such
        // payments can exist only while the tables are waiting for a snapshot copy.
        if position.pending.is_none() {
            for changes in &mut parts {
                changes.unpaid.clear();
            }
        }

        SqlBatch {
            moves: [
                (&self.statements.move_feed_cursor, params([feed_move])),
                (&self.statements.move_cursors, params(moves.into_values())),
            ],
            parts: parts
                .into_iter()
                .map(|changes| BatchPart::of(changes, self.statements))
                .collect(),
            statements: self.statements,
            cursor: next,
            flows: count,
            last_at,
        }
    }
}

fn steps(changes: Changes, statements: &Statements) -> Vec<(&Statement, Vec<RowParams>)> {
    let (new, changed): (Vec<OrderRow>, _) =
        changes.orders.into_values().partition(|row| row.began_at().is_some());
    let begun = new.iter().map(OrderRow::key);
    let purged = changes.purged.iter().map(|(id, at)| KeyRow::of(id, Some(at)));
    let unpaid = changes.unpaid.iter().map(|id| KeyRow::of(id, None));

    // An exchanged line has only its new keys, so it needs a statement that keeps the stored ones.
    let mut granted = Vec::new();
    let mut exchanged = Vec::new();
    let mut given_back = Vec::new();
    for lines in changes.lines.into_values() {
        for line in lines.granted {
            if lines.keeping_keys.contains(&line.promotion_id) {
                exchanged.push(line);
            } else {
                granted.push(line);
            }
        }
        given_back.extend(lines.given_back);
    }
    let refunded = params(given_back.iter().flat_map(LineRow::by_refunded_currency));

    vec![
        (&statements.add_flows, params(changes.flows)),
        (&statements.purge_orders, params(purged)),
        (&statements.erase_keys, params(changes.erased.values().cloned())),
        (&statements.erase_orders, params(changes.erased.into_values())),
        (&statements.clear_payments, params(unpaid)),
        (&statements.remove_former_lines, params(begun)),
        (&statements.put_orders, params(new)),
        (&statements.change_orders, params(changed)),
        (&statements.put_lines, params(granted)),
        (&statements.exchange_lines, params(exchanged)),
        (&statements.give_back, params(given_back)),
        (&statements.refund_lines, refunded),
        (&statements.put_promotions, params(changes.new_promotions.into_values())),
        (&statements.change_promotions, params(changes.promotions.into_values())),
    ]
}

impl SqlBatch<'_> {
    /// Runs the statements in the open transaction.
    pub(super) fn write(
        self,
        database: &mut dyn Database,
        schema: &SqlSchema,
    ) -> Result<(), SessionEnd> {
        for (statement, rows) in self.moves {
            let expected = rows.len() as u64;
            if database.run(statement, rows)? != expected {
                return Err(SessionEnd::Overtaken);
            }
        }

        for part in self.parts {
            part.write(database, schema, self.statements)?;
        }
        Ok(())
    }
}

impl<'a> BatchPart<'a> {
    fn of(mut changes: Changes, statements: &'a Statements) -> Self {
        let new_orders = changes.orders.values().filter(|row| row.began_at().is_some());
        BatchPart {
            new_orders: new_orders.map(OrderRow::key).collect(),
            new_promotions: changes.new_promotions.values().map(PromotionRow::key).collect(),
            buyers: std::mem::take(&mut changes.buyers),
            rekeyed: changes.lines.values_mut().flat_map(LineChanges::take_rekeyed).collect(),
            steps: steps(changes, statements),
        }
    }

    fn write(
        self,
        database: &mut dyn Database,
        schema: &SqlSchema,
        statements: &Statements,
    ) -> Result<(), DatabaseError> {
        let mut renamer = Renamer { database, schema, statements };
        renamer.free_promotion_ids(&self.new_promotions)?;
        renamer.free_order_ids(&self.new_orders)?;

        for (statement, rows) in self.steps {
            database.run(statement, rows)?;
        }

        let rekeyed = with_stored_keys(self.rekeyed, database, schema)?;
        database.run(&statements.put_lines, params(rekeyed))?;
        self.buyers.write(database, schema, statements)
    }
}

/// Adds to each line those of its stored keys that it does not replace.
fn with_stored_keys(
    mut lines: Vec<LineRow>,
    database: &mut dyn Database,
    schema: &SqlSchema,
) -> Result<Vec<LineRow>, DatabaseError> {
    let order_ids = lines.iter().map(|line| line.order_id.as_str());
    let stored: Vec<LineRow> = schema.select_by(database, "order_id", order_ids)?;
    let keys_of = |line: LineRow| Some(((line.order_id, line.promotion_id), line.key_hashes?));
    let stored: BTreeMap<_, _> = stored.into_iter().filter_map(keys_of).collect();

    for line in &mut lines {
        let stored_keys = stored.get(&(line.order_id.clone(), line.promotion_id.clone()));
        line.key_hashes = merged_keys(stored_keys.into_iter().chain(&line.key_hashes));
    }
    Ok(lines)
}
