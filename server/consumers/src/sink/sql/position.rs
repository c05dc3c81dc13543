//! The position of the tables in the change feed.
//!
//! The table `sink_state` has the feed's cursor, which is always the end of a log entry. The table
//! `cursors` has the cursor of each shard's last flow. It exists because the sink at commit b78fc2d
//! read a separate feed for each of the sixteen shards.

use std::collections::BTreeMap;

use super::columns::params;
use super::database::{Database, DatabaseError};
use super::dialect::Statements;
use super::schema::SqlSchema;
use super::tables::{CursorRow, OrderRow, SINK_STATE, StateRow};

use qiang_api::reply::cursor::Cursor;

/// Which orders to copy from a snapshot of the cluster. Promotions are always copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CopyScope {
    AllOrders,
    /// The orders that already have a row, and the waiting ones. `--from` has excluded the others.
    KnownOrders,
}

impl CopyScope {
    /// Whether an order without a row is copied. A waiting order always is: no counter includes it,
    /// so a rebuild could not even report its loss.
    pub(super) fn adds(self, order: &OrderRow) -> bool {
        self == CopyScope::AllOrders || order.state == "waiting"
    }

    /// Its value in `sink_state.pending_copy`.
    fn name(self) -> &'static str {
        match self {
            CopyScope::AllOrders => "all_orders",
            CopyScope::KnownOrders => "known_orders",
        }
    }
}

/// What the tables contain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TablePosition {
    /// The id of the change feed that the tables were filled from.
    pub(super) history: String,
    /// The tables have all flows up to this cursor. 0 if it is unknown.
    pub(super) cursor: u64,
    /// A cursor for each shard. The tables have the shard's flows up to it, even beyond `cursor`.
    pub(super) shards: BTreeMap<u16, u64>,
    /// What is left to copy from a snapshot. `None` if the tables match the cluster at `cursor`.
    pub(super) pending: Option<CopyScope>,
    /// False if the tables were last written by an older sink, which stores no revenue or refunds.
    pub(super) has_money: bool,
    /// False if they were last written by a sink of 0.3.0 or earlier. Such a sink leaves columns
    /// empty, and may miscount the revenue of exchanges.
    pub(super) is_current: bool,
    /// The response of `GET /v1/config`.
    pub(super) config: Option<String>,
    /// The `--promotion` filter that was in effect while the sink read up to `cursor`.
    pub(super) only_promotion_id: Option<String>,
}

impl TablePosition {
    /// Reads the position. `None` if the tables are new.
    pub(super) fn read(
        database: &mut dyn Database,
        schema: &SqlSchema,
    ) -> Result<Option<Self>, DatabaseError> {
        let cursors: Vec<CursorRow> = schema.select(database, "")?;
        let Some(first) = cursors.first() else {
            return Ok(None);
        };

        let mut position = TablePosition {
            history: first.history.clone(),
            cursor: 0,
            shards: cursors.iter().map(|row| (row.shard, row.flow_cursor)).collect(),
            pending: Some(CopyScope::AllOrders),
            has_money: false,
            is_current: false,
            config: None,
            only_promotion_id: None,
        };
        if !schema.has(&SINK_STATE) {
            return Ok(Some(position));
        }

        // An older sink (commit b78fc2d) updates `cursors` but not `sink_state`, so compare the
        // two. It may have run after a rollback, or taken over as a standby during an upgrade.
        for state in schema.select::<StateRow>(database, "")? {
            position.config = state.config;
            position.only_promotion_id = state.only_promotion_id;
            if state.history != position.history {
                continue;
            }

            position.cursor = state.feed_cursor;
            position.has_money = state.revenue_cursor == Some(position.last_cursor());
            position.is_current = position.has_money
                && state.stock_cursor == state.revenue_cursor
                && state.checkout_cursor == state.revenue_cursor;

            match state.pending_copy.as_deref() {
                None if position.last_cursor() == state.feed_cursor => position.pending = None,
                Some(name) if name == CopyScope::KnownOrders.name() => {
                    position.pending = Some(CopyScope::KnownOrders);
                }
                _ => {}
            }
        }

        Ok(Some(position))
    }

    /// Adapts the position to a `--promotion` filter. If the filter has changed, the tables lack
    /// flows that the old filter skipped. Only the shards' cursors then stay valid.
    pub(super) fn for_filter(mut self, only_promotion_id: Option<String>) -> Self {
        if self.only_promotion_id != only_promotion_id {
            self.only_promotion_id = only_promotion_id;
            self.cursor = 0;
            self.pending = Some(CopyScope::AllOrders);
        }
        self
    }

    /// Schedules a snapshot copy if an older sink has written to the tables.
    pub(super) fn for_this_version(mut self) -> Self {
        if !self.is_current {
            self.pending.get_or_insert(CopyScope::KnownOrders);
        }
        self
    }

    /// The tables have all flows of the shard up to the returned cursor.
    pub(super) fn of_shard(&self, shard: u16) -> u64 {
        self.shards.get(&shard).copied().unwrap_or_default().max(self.cursor)
    }

    /// The tables have no flow after this cursor.
    pub(super) fn last_cursor(&self) -> u64 {
        self.shards.values().copied().fold(self.cursor, u64::max)
    }

    /// The log entry of [`Self::last_cursor`].
    pub(super) fn last_index(&self) -> u64 {
        Cursor(self.last_cursor()).index()
    }

    /// Overwrites the row of `sink_state`. The index of buyers then counts as incomplete.
    pub(super) fn write_state(
        &self,
        database: &mut dyn Database,
        statements: &Statements,
    ) -> Result<(), DatabaseError> {
        let row = StateRow {
            id: 1,
            history: self.history.clone(),
            feed_cursor: self.cursor,
            pending_copy: self.pending.map(|scope| scope.name().to_owned()),
            config: self.config.clone(),
            only_promotion_id: self.only_promotion_id.clone(),
            indexed_cursor: None,
            revenue_cursor: Some(self.cursor),
            stock_cursor: Some(self.cursor),
            checkout_cursor: Some(self.cursor),
        };
        database.run(&statements.put_state, params([row])).map(drop)
    }

    /// Overwrites the rows of `cursors`.
    pub(super) fn write_shards(
        &self,
        database: &mut dyn Database,
        statements: &Statements,
    ) -> Result<(), DatabaseError> {
        let rows = self.shards.iter().map(|(shard, cursor)| CursorRow {
            shard: *shard,
            flow_cursor: *cursor,
            history: self.history.clone(),
            at: None,
        });
        database.run(&statements.put_cursors, params(rows)).map(drop)
    }
}
