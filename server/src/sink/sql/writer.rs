//! Writes flows to a database, one transaction at a time.
//!
//! A session starts from the cursors in the database and ends at the first error. The next session
//! learns from the cursors whether an interrupted transaction was committed.
//!
//! Invariant: one sink writes at a time, and others wait for its lock. If two write anyway, the
//! compare-and-set on the cursors lets only one commit.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use serde::Serialize;
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

use super::DatabaseUrl;
use super::batch::SqlBatch;
use super::changes::CountedCursors;
use super::database::{Database, DatabaseError, ErrorCause, RowParams, given};
use super::dialect::{Dialect, Statement, Statements};
use super::rows::PromotionRow;
use super::tables::TABLES;
use crate::client::Client;
use crate::client::url::url_encode;
use crate::program::Failure;
use crate::program::terminal::print_stderr;
use crate::sink::progress::SinkProgress;
use crate::sink::source::{FlowFilter, FlowSource, ShardPage};
use crate::sink::{StartPosition, begin};

/// The id of the change feed (history) that the tables were filled from, and the cursor of each
/// shard.
type StoredCursors = (String, BTreeMap<u16, u64>);

/// A transaction takes no more pages once it has this many flows. A larger one would save little
/// fsync time, and would be more work to redo after a failure.
const BATCH_FLOWS: usize = 8000;

/// The approximate maximum bytes per statement. Databases reject messages above a few megabytes.
const STATEMENT_BYTES: usize = 1 << 20;

/// The initial and maximum backoff after a database error.
const RETRY_AFTER: Duration = Duration::from_millis(500);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(15);

/// How often a standby sink tries to take the lock.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How often an idle sink pings the database. Without pings, the database would close the session
/// after several of these intervals and release the sink's lock.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);

/// The time allowed for a replica to apply a flow that another node has already delivered.
const REPLICA_CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// The writer's options.
#[derive(Debug, Clone)]
pub(in crate::sink) struct WriterOptions {
    pub(in crate::sink) begin: StartPosition,
    pub(in crate::sink) create_tables: bool,
    /// If set, the tables are first reconciled with the cluster. Flows that only the tables have
    /// are saved to this file.
    pub(in crate::sink) reconcile: Option<PathBuf>,
    /// Types of flows that have a row in `flows`; empty for all.
    pub(in crate::sink) types: Vec<String>,
    /// If set, the id and the shard of the only promotion whose flows are written.
    pub(in crate::sink) promotion: Option<(String, u16)>,
}

/// Writes flows until it is stopped.
pub(in crate::sink) struct SqlWriter {
    pub(in crate::sink) address: DatabaseUrl,
    pub(in crate::sink) password: Option<String>,
    pub(in crate::sink) client: Client,
    pub(in crate::sink) options: WriterOptions,
    pub(in crate::sink) progress: Arc<SinkProgress>,
    pub(in crate::sink) runtime: Handle,
    pub(in crate::sink) stop: watch::Receiver<bool>,
}

/// Why a session ended.
pub(super) enum SessionEnd {
    /// The sink received a stop signal.
    Stopped,
    /// The database failed.
    Database(DatabaseError),
    /// Another sink has advanced the cursors.
    Overtaken,
    /// A fatal error, which a new session would hit too.
    Failed(Failure),
}

impl From<DatabaseError> for SessionEnd {
    fn from(error: DatabaseError) -> Self {
        SessionEnd::Database(error)
    }
}

impl From<Failure> for SessionEnd {
    fn from(failure: Failure) -> Self {
        SessionEnd::Failed(failure)
    }
}

impl SqlWriter {
    /// Writes until it is stopped or a fatal error occurs. Blocks the thread.
    pub(in crate::sink) fn run(mut self) -> Result<(), Failure> {
        let mut pause = RETRY_AFTER;
        let mut has_written = false;
        loop {
            let before = self.progress.flows();
            let end = self.session(&mut has_written);
            if self.progress.flows() > before {
                pause = RETRY_AFTER;
            }
            match end {
                Ok(()) | Err(SessionEnd::Stopped) => return Ok(()),
                Err(SessionEnd::Failed(failure)) => {
                    let message = failure.to_string();
                    if message.contains("other_history") || message.contains("flows_forgotten") {
                        print_stderr(
                            "--reconcile FILE repairs the tables and continues: see docs/guides/sinks.md",
                        );
                    }
                    return Err(failure);
                }
                Err(SessionEnd::Overtaken) => {
                    print_stderr("another sink has written to these tables");
                }
                // Errors during startup are not retried, so that the operator sees them.
                Err(SessionEnd::Database(error)) if has_written && error.is_transient() => {
                    print_stderr(format_args!("{error}; trying again"));
                }
                Err(SessionEnd::Database(error)) => return Err(error.into()),
            }
            if self.is_stopped_within(pause) {
                return Ok(());
            }
            pause = (pause * 2).min(RETRY_AFTER_MAX);
        }
    }

    fn is_stopped_within(&mut self, pause: Duration) -> bool {
        let stopped = self.stop.wait_for(|stop| *stop);
        // The timer must be created inside the runtime.
        let waited = async { tokio::time::timeout(pause, stopped).await.is_ok() };
        self.runtime.block_on(waited)
    }

    fn session(&mut self, has_started: &mut bool) -> Result<(), SessionEnd> {
        let mut database = self.address.connect(self.password.as_deref())?;
        let dialect = self.address.dialect;
        let database = &mut *database;
        self.lock(database)?;
        if self.options.create_tables {
            for statement in dialect.schema() {
                database.execute(&statement)?;
            }
        }
        for table in TABLES {
            let (names, name) = (table.names(), table.name);
            database.read(&format!("SELECT {names} FROM {name} WHERE 1 = 0"))?;
        }
        *has_started = true;
        let statements = dialect.statements();
        if let Some(lost) = &self.options.reconcile {
            self.reconcile(database, &statements, lost)?;
            self.options.reconcile = None;
        }
        let (history, mut cursors) = self.cursors(database, &statements)?;
        if let Some((_, shard)) = &self.options.promotion {
            cursors.retain(|of, _| of == shard);
        }
        let mut counted = CountedCursors::new();
        for row in database.read("SELECT promotion_id, counted_from FROM promotions")? {
            if let [Some(promotion_id), Some(from)] = &row[..] {
                counted.insert(promotion_id.clone(), from.parse().unwrap_or(0));
            }
        }
        let wanted = FlowFilter {
            promotion_id: self.options.promotion.clone().map(|(id, _)| id),
            history,
        };
        let (client, progress) = (&self.client, &self.progress);
        let mut source = FlowSource::begin(client, cursors, &wanted, progress, &self.runtime);
        // The channel has no buffer, so only one batch is built ahead while the current one is
        // written.
        let (to, batches) = sync_channel(0);
        let (is_writing, mut has_ended) = oneshot::channel::<()>();
        thread::scope(|scope| {
            let statements = &statements;
            let writing = scope.spawn(move || {
                let _until_it_ends = is_writing;
                write_all(database, statements, &batches, progress)
            });
            let made = loop {
                let pages = match self.gather(&mut source, &mut has_ended) {
                    Ok(pages) => pages,
                    Err(end) => break end,
                };
                let types = &self.options.types;
                let mut fetch_promotion =
                    |promotion_id: &str, reached: u64| self.fetch_promotion(promotion_id, reached);
                match SqlBatch::of(
                    pages,
                    &wanted,
                    types,
                    statements,
                    &mut counted,
                    &mut fetch_promotion,
                ) {
                    Ok(batch) => {
                        if to.send(batch).is_err() {
                            break SessionEnd::Overtaken;
                        }
                    }
                    Err(end) => break end,
                }
            };
            drop(to);
            let written = writing.join();
            written.unwrap_or_else(|panic| resume_unwind(panic))?;
            Err(made)
        })
    }

    /// Waits for the lock that excludes other sinks from these tables.
    fn lock(&mut self, database: &mut dyn Database) -> Result<(), SessionEnd> {
        let lock = match self.address.dialect {
            Dialect::MySql => "SELECT GET_LOCK(CONCAT('qiang ', SHA2(DATABASE(), 224)), 0) = 1",
            Dialect::Postgres => {
                "SELECT pg_try_advisory_lock(hashtext('qiang sink'), hashtext(current_schema()))::int"
            }
        };
        let mut is_reported = false;
        loop {
            let rows = database.read(lock)?;
            let is_ours = rows.first().and_then(|row| row.first().cloned().flatten());
            if is_ours.as_deref() == Some("1") {
                return Ok(());
            }
            if !is_reported {
                print_stderr("another sink writes to these tables: waiting until it ends");
                is_reported = true;
            }
            if self.is_stopped_within(POLL_INTERVAL) {
                return Err(SessionEnd::Stopped);
            }
        }
    }

    /// Reads the stored id of the change feed (history) and each shard's cursor. `None` if the
    /// tables have no cursors yet.
    pub(super) fn known_cursors(
        database: &mut dyn Database,
    ) -> Result<Option<StoredCursors>, DatabaseError> {
        let mut cursors = BTreeMap::new();
        let mut known = None;
        for row in database.read("SELECT shard, flow_cursor, history FROM cursors")? {
            if let [Some(shard), Some(cursor), Some(history)] = &row[..] {
                let wrong = |_| {
                    DatabaseError::new(
                        ErrorCause::Other,
                        "the table cursors has a non-numeric value",
                    )
                };
                let shard = shard.parse().map_err(wrong)?;
                cursors.insert(shard, cursor.parse().map_err(wrong)?);
                known = Some(history.clone());
            }
        }
        Ok(known.map(|history| (history, cursors)))
    }

    /// The stored history and cursors. If there are none, initialises them from `--from`.
    fn cursors(
        &self,
        database: &mut dyn Database,
        statements: &Statements,
    ) -> Result<(String, BTreeMap<u16, u64>), SessionEnd> {
        if let Some(known) = Self::known_cursors(database)? {
            return Ok(known);
        }
        let (history, cursors) = self
            .runtime
            .block_on(begin(&self.client, self.options.begin))?;
        let of_shards = cursors.iter().map(|(shard, cursor)| (*shard, *cursor));
        set_cursors(database, statements, &history, of_shards)?;
        Ok((history, cursors))
    }

    /// Waits for one page, then adds the pages that are ready, up to the batch size.
    fn gather(
        &self,
        source: &mut FlowSource,
        has_ended: &mut oneshot::Receiver<()>,
    ) -> Result<Vec<ShardPage>, SessionEnd> {
        let mut stop = self.stop.clone();
        let first = self.runtime.block_on(async {
            tokio::select! {
                page = source.next() => Ok(page?),
                _ = stop.wait_for(|stop| *stop) => Err(SessionEnd::Stopped),
                _ = has_ended => Err(SessionEnd::Overtaken),
            }
        });
        let mut pages = vec![first?];
        let mut flows = pages[0].flows.len();
        while flows < BATCH_FLOWS {
            let Some(page) = source.try_next() else {
                break;
            };
            let page = page?;
            flows += page.flows.len();
            pages.push(page);
        }
        Ok(pages)
    }

    /// Fetches the row of a promotion whose creation this sink did not read. The row comes from a
    /// replica that has applied all flows up to the cursor `reached`. Returns `None` if the cluster
    /// has purged the promotion.
    pub(super) fn fetch_promotion(
        &self,
        promotion_id: &str,
        reached: u64,
    ) -> Result<Option<PromotionRow>, Failure> {
        let path = format!(
            "/v1/promotions/{}?consistency=stale",
            url_encode(promotion_id)
        );
        let until = Instant::now() + REPLICA_CATCH_UP_TIMEOUT;
        loop {
            let why = match self.runtime.block_on(self.client.get(&path)) {
                Ok(response) => match PromotionRow::of_view(&response.json()?) {
                    Some(row) if row.counted_from >= reached => return Ok(Some(row)),
                    _ => format!(
                        "the queried replica has no up-to-date state of promotion {promotion_id}"
                    ),
                },
                // The replica may only be lagging, so confirm with the leader.
                Err(_) if self.is_unknown(promotion_id).unwrap_or(false) => return Ok(None),
                Err(failure) => failure.to_string(),
            };
            if Instant::now() >= until {
                return Err(Failure::Server(why));
            }
            thread::sleep(POLL_INTERVAL / 20);
        }
    }

    /// Whether the leader reports that the promotion does not exist.
    pub(super) fn is_unknown(&self, promotion_id: &str) -> Result<bool, Failure> {
        let path = format!("/v1/promotions/{}", url_encode(promotion_id));
        match self.runtime.block_on(self.client.refusal(&path))? {
            None => Ok(false),
            Some(refusal) if refusal["code"] == "promotion_not_found" => Ok(true),
            Some(refusal) => Err(Failure::from_problem(503, refusal.to_string().as_bytes())),
        }
    }
}

/// Writes batches, each in one transaction, until there are no more.
fn write_all(
    database: &mut dyn Database,
    statements: &Statements,
    batches: &Receiver<SqlBatch<'_>>,
    progress: &SinkProgress,
) -> Result<(), SessionEnd> {
    loop {
        match batches.recv_timeout(KEEPALIVE_INTERVAL) {
            Ok(batch) => write(database, statements, batch, progress)?,
            Err(RecvTimeoutError::Timeout) => database.execute("SELECT 1")?,
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
    }
}

fn write(
    database: &mut dyn Database,
    statements: &Statements,
    batch: SqlBatch<'_>,
    progress: &SinkProgress,
) -> Result<(), SessionEnd> {
    database.execute("BEGIN")?;
    let cursors = batch.moves.len() as u64;
    if run_with_params(database, &statements.move_cursors, batch.moves)? != cursors {
        database.execute("ROLLBACK")?;
        return Err(SessionEnd::Overtaken);
    }
    for (statement, rows) in batch.steps {
        run_with_params(database, statement, rows)?;
    }
    database.execute("COMMIT")?;
    for of_shard in batch.delivered {
        progress.on_delivered(of_shard.first_index, &of_shard.last, of_shard.flows);
    }
    progress.show();
    Ok(())
}

/// Inserts or overwrites cursors.
pub(super) fn set_cursors(
    database: &mut dyn Database,
    statements: &Statements,
    history: &str,
    cursors: impl Iterator<Item = (u16, u64)>,
) -> Result<(), DatabaseError> {
    #[derive(Serialize)]
    struct CursorRow<'a> {
        shard: u16,
        flow_cursor: u64,
        history: &'a str,
    }
    let row = |(shard, flow_cursor)| CursorRow {
        shard,
        flow_cursor,
        history,
    };
    run(database, &statements.set_cursors, cursors.map(row)).map(drop)
}

/// Runs a statement with rows as parameters. Returns the number of affected rows.
pub(super) fn run<R: Serialize>(
    database: &mut dyn Database,
    statement: &Statement,
    rows: impl IntoIterator<Item = R>,
) -> Result<u64, DatabaseError> {
    run_with_params(database, statement, given(rows)?)
}

/// Like [`run`], for converted rows. Splits them over several statements if they are large.
fn run_with_params(
    database: &mut dyn Database,
    statement: &Statement,
    rows: Vec<RowParams>,
) -> Result<u64, DatabaseError> {
    let (mut changed, mut bytes, mut part) = (0, 0, Vec::new());
    for row in rows {
        let texts = row.values().filter_map(Value::as_str);
        bytes += texts.map(str::len).sum::<usize>();
        part.push(row);
        if bytes >= STATEMENT_BYTES {
            changed += database.execute_with(statement, std::mem::take(&mut part))?;
            bytes = 0;
        }
    }
    if !part.is_empty() {
        changed += database.execute_with(statement, part)?;
    }
    Ok(changed)
}
