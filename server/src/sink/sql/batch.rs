//! The contents of one transaction. A batch is built while the previous one is being written.
//!
//! Invariant: a batch advances each shard's cursor over exactly the flows that it contains.

use std::collections::BTreeMap;

use serde::Serialize;

use super::changes::{Changes, CountedCursors, FetchPromotion};
use super::database::{RowParams, given};
use super::dialect::{Statement, Statements};
use super::rows::time;
use super::writer::SessionEnd;
use crate::sink::flow::SinkFlow;
use crate::sink::source::{FlowFilter, ShardPage};

/// A shard's cursor before and after the batch.
#[derive(Debug, Serialize)]
struct CursorMove<'a> {
    shard: u16,
    history: &'a str,
    moved_from: u64,
    flow_cursor: u64,
    at: String,
}

/// A summary of one shard's flows in the batch, for progress reporting.
#[derive(Debug)]
pub(super) struct ShardDelivery {
    pub(super) first_index: u64,
    pub(super) flows: u64,
    pub(super) last: SinkFlow,
}

/// The rows of one transaction.
#[derive(Debug)]
pub(super) struct SqlBatch<'a> {
    /// The compare-and-set updates of the cursors. All must succeed.
    pub(super) moves: Vec<RowParams>,
    /// The statements to run afterwards, in order.
    pub(super) steps: Vec<(&'a Statement, Vec<RowParams>)>,
    pub(super) delivered: Vec<ShardDelivery>,
}

impl<'a> SqlBatch<'a> {
    /// Builds a batch from pages. If `types` is not empty, only flows of those types get a row in
    /// `flows`.
    pub(super) fn of(
        pages: Vec<ShardPage>,
        wanted: &FlowFilter,
        types: &[String],
        statements: &'a Statements,
        counted: &mut CountedCursors,
        fetch_promotion: &mut FetchPromotion<'_>,
    ) -> Result<Self, SessionEnd> {
        let mut changes = Changes::only_of(wanted.promotion_id.clone());
        let mut moves: BTreeMap<u16, CursorMove<'_>> = BTreeMap::new();
        let mut delivered: BTreeMap<u16, ShardDelivery> = BTreeMap::new();
        for page in pages {
            let (Some(first), Some(last)) = (page.flows.first(), page.flows.last()) else {
                continue;
            };
            let moved = moves.entry(page.shard).or_insert_with(|| CursorMove {
                shard: page.shard,
                history: &wanted.history,
                moved_from: page.after,
                flow_cursor: 0,
                at: String::new(),
            });
            moved.flow_cursor = last.cursor;
            moved.at = time(&last.at);
            let of_shard = delivered
                .entry(page.shard)
                .or_insert_with(|| ShardDelivery {
                    first_index: first.index,
                    flows: 0,
                    last: last.clone(),
                });
            of_shard.flows += page.flows.len() as u64;
            of_shard.last = last.clone();
            for flow in page.flows {
                let is_kept = types.is_empty() || types.contains(&flow.kind);
                changes.apply(flow, is_kept, counted, fetch_promotion)?;
            }
        }
        let lines = || given(changes.lines.values());
        let steps = vec![
            (&statements.add_flows, given(&changes.flows)?),
            (&statements.put_orders, given(changes.orders.values())?),
            (&statements.remove_former_lines, lines()?),
            (&statements.put_lines, lines()?),
            (&statements.give_back, given(changes.given_back.values())?),
            (
                &statements.put_promotions,
                given(changes.new_promotions.values())?,
            ),
            (
                &statements.change_promotions,
                given(changes.promotions.values())?,
            ),
        ];
        Ok(SqlBatch {
            moves: given(moves.values())?,
            steps,
            delivered: delivered.into_values().collect(),
        })
    }
}
