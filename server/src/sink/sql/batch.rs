//! What one transaction writes. It is made of flows while the database still has to do with the
//! batch before.
//!
//! Invariant: a batch moves the cursors of its shards over all of its flows, and over no others.

use std::collections::BTreeMap;

use serde::Serialize;

use super::changes::{Changes, CountedCursors, FetchPromotion};
use super::database::{RowParams, given};
use super::dialect::{Statement, Statements};
use super::rows::time;
use super::writer::SessionEnd;
use crate::sink::flow::SinkFlow;
use crate::sink::source::{FlowFilter, ShardPage};

/// From where to where the flows of a shard bring its cursor.
#[derive(Debug, Serialize)]
struct CursorMove<'a> {
    shard: u16,
    history: &'a str,
    moved_from: u64,
    flow_cursor: u64,
    at: String,
}

/// Flows of a shard, for those who want to know how far it is.
#[derive(Debug)]
pub(super) struct ShardDelivery {
    pub(super) first_index: u64,
    pub(super) flows: u64,
    pub(super) last: SinkFlow,
}

/// The rows of one transaction.
#[derive(Debug)]
pub(super) struct SqlBatch<'a> {
    /// Cursors that have to be where these flows follow.
    pub(super) moves: Vec<RowParams>,
    /// What to do then, one after the other.
    pub(super) steps: Vec<(&'a Statement, Vec<RowParams>)>,
    pub(super) delivered: Vec<ShardDelivery>,
}

impl<'a> SqlBatch<'a> {
    /// Makes a batch of pages. Flows of other types than these, if any are named, have no row of
    /// their own.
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
