//! Copies flows to the tables. A task reads pages, one thread builds batches, and another writes
//! them.
//!
//! Invariant: a transaction contains only complete log entries.

use std::panic::resume_unwind;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::batch::{BatchBuilder, SqlBatch};
use super::database::{Database, DatabaseError};
use super::feed::{EntryFlows, config_version, read_pages};
use super::position::TablePosition;
use super::schema::SqlSchema;
use super::stocks::{PromotionStock, Stocks};
use super::tables::PromotionRow;
use super::writer::{KEEPALIVE_INTERVAL, SessionEnd, SqlSession, SqlWriter};
use crate::program::Failure;

/// Pages are added to a batch until it has this many flows. A larger batch would save little fsync
/// time, and would be more work to redo after a failure.
const BATCH_FLOWS: usize = 8000;

/// The capacity of the page queue.
const PAGES_AHEAD: usize = 4;

/// While the tables catch up with a snapshot, a transaction is committed once it has this many
/// flows. Most catch-ups fit in one transaction. A longer one keeps its progress after a restart.
const CATCH_UP_FLOWS: u64 = 200_000;

/// How often an idle sink checks whether it has a new configuration to store.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);

type PageReceiver = mpsc::Receiver<Result<EntryFlows, Failure>>;

impl SqlSession<'_> {
    /// Copies the flows after `position`, and advances it.
    ///
    /// Without `until`, each batch is one transaction, and only an error or a stop signal ends the
    /// copy. With `until`, the caller must open a transaction before and commit afterwards.
    pub(super) fn copy_flows(
        &mut self,
        position: &mut TablePosition,
        until: Option<u64>,
    ) -> Result<(), SessionEnd> {
        let writer = self.writer;
        let start = writer.report_position(position);

        let (page_sender, mut pages) = mpsc::channel(PAGES_AHEAD);
        let mut reader = JoinSet::new();
        let read = read_pages(writer.client.clone(), start, until, page_sender);
        reader.spawn_on(read, &writer.runtime);

        let stocks = self.stocks()?;
        let mut batch_writer = BatchWriter {
            writer,
            database: &mut *self.database,
            schema: &self.schema,
            config: position.config.clone(),
            uncommitted: until.map(|_| 0),
        };
        let mut builder = BatchBuilder {
            statements: &writer.statements,
            types: &writer.options.types,
            position,
            stocks,
        };

        // The channel has no buffer, so only one batch is built ahead while the current one is
        // written.
        let (batch_sender, batches) = sync_channel(0);
        let (is_writing, mut has_ended) = oneshot::channel::<()>();
        let until = until.unwrap_or(u64::MAX);

        thread::scope(|scope| {
            let writing = scope.spawn(move || {
                let _until_it_ends = is_writing;
                batch_writer.write_all(&batches)
            });

            let mut build_all = || {
                while builder.position.cursor < until {
                    let page = gather(writer, &mut pages, &mut has_ended)?;
                    let batch = builder.build(page.flows, page.next.min(until));
                    batch_sender.send(batch).map_err(|_| SessionEnd::Stopped)?;
                }
                Ok(())
            };
            let built = build_all();
            drop(batch_sender);

            // If the writing thread failed, its error is the root cause, so it takes precedence.
            writing.join().unwrap_or_else(|panic| resume_unwind(panic)).and(built)
        })
    }

    pub(super) fn stocks(&mut self) -> Result<Stocks, DatabaseError> {
        let mut stocks = Stocks::new();
        self.schema.scan(
            &mut *self.database,
            "promotion_purged_at IS NULL",
            |row: &PromotionRow| &row.promotion_id,
            |_, rows| {
                let stock =
                    |row: &PromotionRow| (row.promotion_id.clone(), PromotionStock::from(row));
                stocks.extend(rows.iter().map(stock));
                Ok::<_, DatabaseError>(())
            },
        )?;
        Ok(stocks)
    }
}

/// Waits for one page, then appends the pages that are ready, up to the batch size.
fn gather(
    writer: &SqlWriter,
    pages: &mut PageReceiver,
    has_ended: &mut oneshot::Receiver<()>,
) -> Result<EntryFlows, SessionEnd> {
    let mut stop = writer.stop.clone();
    let first = writer.runtime.block_on(async {
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => None,
            _ = has_ended => None,
            page = pages.recv() => Some(page),
        }
    });

    let first = first.ok_or(SessionEnd::Stopped)?;
    let stopped = || Failure::Server("the reader of the change feed has stopped".to_owned());
    let mut gathered = first.ok_or_else(stopped)??;

    while gathered.flows.len() < BATCH_FLOWS
        && let Ok(page) = pages.try_recv()
    {
        let page = page?;
        gathered.flows.extend(page.flows);
        gathered.next = page.next;
    }

    Ok(gathered)
}

/// The thread that writes batches.
struct BatchWriter<'a> {
    writer: &'a SqlWriter,
    database: &'a mut dyn Database,
    schema: &'a SqlSchema,
    /// The configuration in the tables.
    config: Option<String>,
    /// The number of flows in the open transaction. `None` unless catching up with a snapshot.
    uncommitted: Option<u64>,
}

impl BatchWriter<'_> {
    /// Writes batches until there are no more.
    fn write_all(&mut self, batches: &Receiver<SqlBatch<'_>>) -> Result<(), SessionEnd> {
        let mut used_at = Instant::now();
        loop {
            let next = batches.recv_timeout(IDLE_INTERVAL);
            self.write_config()?;

            match next {
                Ok(batch) => self.write(batch)?,
                Err(RecvTimeoutError::Timeout) if used_at.elapsed() < KEEPALIVE_INTERVAL => {
                    continue;
                }
                Err(RecvTimeoutError::Timeout) => self.database.execute("SELECT 1")?,
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
            used_at = Instant::now();
        }
    }

    fn write(&mut self, batch: SqlBatch<'_>) -> Result<(), SessionEnd> {
        let cursor = batch.cursor;
        let flows = batch.flows;
        let last_at = batch.last_at;

        if let Some(uncommitted) = &mut self.uncommitted {
            if *uncommitted >= CATCH_UP_FLOWS {
                self.database.execute("COMMIT")?;
                self.database.execute("BEGIN")?;
                *uncommitted = 0;
            }

            batch.write(self.database, self.schema)?;
            *uncommitted += flows;
        } else {
            self.database.execute("BEGIN")?;
            batch.write(self.database, self.schema)?;
            self.database.execute("COMMIT")?;
        }

        self.writer.written.send_modify(|written| {
            if let Some(start) = written {
                start.cursor = cursor;
            }
        });
        self.writer.progress.on_written(flows, last_at);
        Ok(())
    }

    /// Stores the cluster's configuration if it is newer. A lagging node may send an older one.
    fn write_config(&mut self) -> Result<(), DatabaseError> {
        let version = |config: &Option<String>| config.as_deref().and_then(config_version);
        let newest = self.writer.config.borrow().clone();
        if version(&newest) > version(&self.config)
            && let Some(config) = &newest
        {
            let config = self.writer.address.dialect.literal(config);
            self.database.execute(&format!("UPDATE sink_state SET config = {config}"))?;
            self.config = newest;
        }
        Ok(())
    }
}
