//! Makes the tables match the cluster at one log entry. The sink continues from that entry.
//!
//! The flows alone are not enough in three cases: the tables are new and the start of the feed was
//! purged, an earlier version wrote the tables, or they are being reconciled. The sink then
//! downloads a snapshot, copies the flows up to its cursor, and corrects the rows that differ.
//!
//! Invariant: `sink_state.pending_copy` is set until the tables match the cluster at one log entry.

use std::time::Duration;

use qiang_api::reply::cursor::Cursor;
use qiang_engine::routing::SHARDS;

use super::buyer_index;
use super::dialect::Dialect;
use super::feed::read_config;
use super::position::{CopyScope, TablePosition};
use super::repair::Repairs;
use super::rows::time_column;
use super::snapshot::DownloadedSnapshot;
use super::writer::{SessionEnd, SqlSession};
use crate::client::change_reader::feed_end;
use crate::client::flow_reader::{FlowFilter, HttpFlowReader};
use crate::program::Failure;
use crate::program::terminal::print_stderr;
use crate::sink::StartPosition;

/// What the tables catch up with.
pub(super) struct CatchUp {
    pub(super) snapshot: DownloadedSnapshot,
    /// The position from which to read the feed.
    pub(super) position: TablePosition,
    /// The time of the first flow after that position, if there was one before the snapshot.
    flows_from: Option<String>,
}

impl SqlSession<'_> {
    /// Gives new tables their first position, according to `--from`.
    pub(super) fn initialise(&mut self) -> Result<TablePosition, SessionEnd> {
        let client = &self.writer.client;
        let begin = self.writer.options.begin;
        let (history, end) = self.end_of_feed()?;
        let (cursor, scope) = match begin {
            StartPosition::Start => (0, CopyScope::AllOrders),
            StartPosition::Now => (end, CopyScope::KnownOrders),
            StartPosition::At(cursor) => {
                (Cursor(cursor).end_of_previous_entry().0.min(end), CopyScope::KnownOrders)
            }
        };

        let mut position = TablePosition {
            history,
            cursor,
            shards: (0..SHARDS).map(|shard| (shard, cursor)).collect(),
            pending: Some(scope),
            has_money: true,
            is_current: true,
            config: None,
            only_promotion_id: self.writer.only_promotion_id(),
        };

        // If the feed still has its first flow and the sink starts there, no snapshot is needed.
        if cursor <= Cursor::end_of_entry(0).0 && self.oldest(None)? == 0 {
            position.cursor = Cursor::end_of_entry(0).0;
            position.pending = None;
            position.config = Some(self.request(read_config(client))?);
            self.begin_at(&position, true)?;
            buyer_index::mark_complete(&mut *self.database)?;
            self.database.execute("COMMIT")?;
            return Ok(position);
        }

        let mut catch_up = self.prepare(position)?;
        if begin == StartPosition::Now {
            // Start at the snapshot's cursor, so that only waiting orders are copied from it.
            let cursor = catch_up.snapshot.cursor;
            catch_up.position.cursor = cursor;
            for shard_cursor in catch_up.position.shards.values_mut() {
                *shard_cursor = cursor;
            }
        }

        self.begin_at(&catch_up.position, true)?;
        Ok(self.catch_up(catch_up)?.0)
    }

    /// Completes tables that an earlier version wrote, or resumes an interrupted snapshot copy.
    pub(super) fn complete(&mut self, stored: TablePosition) -> Result<TablePosition, SessionEnd> {
        let catch_up = self.prepare(stored)?;
        self.begin_at(&catch_up.position, false)?;
        let (position, repairs) = self.catch_up(catch_up)?;
        let entry = Cursor(position.cursor).index();
        print_stderr(format_args!("the tables are complete up to log entry {entry}: {repairs}"));
        Ok(position)
    }

    /// The current history id and the cursor at the end of the feed. A failure is not retried, so
    /// that the operator notices a wrong node address.
    pub(super) fn end_of_feed(&mut self) -> Result<(String, u64), SessionEnd> {
        self.request(feed_end(&self.writer.client)).map_err(|end| match end {
            SessionEnd::Unreachable(failure) => SessionEnd::Failed(failure),
            end => end,
        })
    }

    /// The cursor just before the oldest available flow of `shard`, or of the whole feed if `shard`
    /// is `None`. 0 if no flow was deleted.
    pub(super) fn oldest(&mut self, shard: Option<u16>) -> Result<u64, SessionEnd> {
        // Request cursor 1: if flows were deleted, the node refuses it and names the oldest cursor.
        // Cursor 0 would not be refused, because it means "the oldest available flow".
        let path = match shard {
            Some(shard) => format!("/v1/flows?shard={shard}&after=1&limit=1"),
            None => "/v1/changes?view=flows&after=1&limit=1".to_owned(),
        };

        let client = &self.writer.client;
        self.request(async {
            let Some(refusal) = client.refusal(&path).await? else {
                return Ok(0);
            };
            refusal["oldest"]
                .as_str()
                .and_then(|text| text.parse().ok())
                .ok_or_else(|| Failure::from_problem(503, refusal.to_string().as_bytes()))
        })
    }

    /// Finds the log entry of the first flow that is missing from the tables. Downloads a snapshot.
    pub(super) fn prepare(&mut self, mut position: TablePosition) -> Result<CatchUp, SessionEnd> {
        let client = &self.writer.client;
        let only_shard = self.writer.options.promotion.as_ref().map(|(_, shard)| *shard);

        // Do not simply start at the lowest shard cursor. It may belong to an idle shard, and
        // retention may have deleted the entries after it.
        let (_, mut start) = self.request(feed_end(client))?;
        let mut times = Vec::new();
        for shard in (0..SHARDS).filter(|shard| only_shard.is_none_or(|only| only == *shard)) {
            let filter =
                FlowFilter { history: Some(position.history.clone()), ..FlowFilter::default() };
            let mut reader = HttpFlowReader::new(client, shard, Some(position.of_shard(shard)))
                .with_limit(1)
                .filtered(filter);
            if let Some(next) = self.request(reader.next(Duration::ZERO))?.last {
                start = start.min(next.cursor.end_of_previous_entry().0);
                times.push(time_column(next.at));
            }
        }

        position.cursor = start.max(position.cursor);

        position.config = Some(self.request(read_config(client))?);
        let history = &position.history;
        let snapshot = self.request(DownloadedSnapshot::download(client, history))?;
        Ok(CatchUp { snapshot, position, flows_from: times.into_iter().min() })
    }

    /// Opens a transaction and stores `position` in it. The shards' cursors are written only if
    /// `moves_shards` is true.
    pub(super) fn begin_at(
        &mut self,
        position: &TablePosition,
        moves_shards: bool,
    ) -> Result<(), SessionEnd> {
        let database = &mut *self.database;
        let statements = &self.writer.statements;
        database.execute("BEGIN")?;

        // Behind a pooler, the sink holds no lock. So check that the position is unchanged.
        if self.schema.dialect == Dialect::Postgres {
            database.execute("LOCK TABLE sink_state IN EXCLUSIVE MODE")?;
        }
        if TablePosition::read(database, &self.schema)? != self.began_at {
            return Err(SessionEnd::Overtaken);
        }

        position.write_state(database, statements)?;
        if moves_shards {
            position.write_shards(database, statements)?;
        }
        Ok(())
    }

    /// Copies the flows up to the snapshot, corrects the rows that differ from it, and commits the
    /// open transaction.
    pub(super) fn catch_up(
        &mut self,
        CatchUp { mut snapshot, mut position, flows_from }: CatchUp,
    ) -> Result<(TablePosition, Repairs), SessionEnd> {
        if self.began_at.is_some() {
            self.prepare_reused_ids(&mut snapshot, flows_from.as_deref())?;
        }
        self.copy_flows(&mut position, Some(snapshot.cursor))?;

        let scope = position.pending.take().unwrap_or(CopyScope::AllOrders);
        let repairs = self.repair(snapshot, scope)?;

        position.write_state(&mut *self.database, &self.writer.statements)?;
        self.database.execute("COMMIT")?;
        Ok((position, repairs))
    }
}
