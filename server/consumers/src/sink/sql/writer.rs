//! Runs sessions with the database until the sink is stopped.
//!
//! A session starts from the position stored in the database and ends at the first error. The next
//! session reads the position again, which shows whether an interrupted transaction was committed.
//!
//! Invariant: one sink writes at a time, and others wait for its lock. If two write anyway, the
//! compare-and-set on the cursors lets only one commit.

use std::future::Future;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use qiang_api::reply::cursor::Cursor;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::sleep;

use super::database::{Database, DatabaseError, ErrorCause};
use super::dialect::Statements;
use super::feed::{FeedStart, poll_backlog, poll_config};
use super::position::TablePosition;
use super::safeguards::REBUILD_ADVICE;
use super::schema::{SqlSchema, create_statements};
use super::{DatabaseLogin, DatabaseUrl};
use crate::client::Client;
use crate::program::Failure;
use crate::program::terminal::print_warning;
use crate::sink::StartPosition;
use crate::sink::progress::SinkProgress;

/// The initial and maximum backoff after an error.
const RETRY_AFTER: Duration = Duration::from_millis(500);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(15);

/// How often a standby sink tries to take the lock.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How often an idle sink pings the database. Without pings, the database would close the session
/// after several of these intervals and release the sink's lock.
pub(super) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);

#[derive(Debug, Clone)]
pub(in crate::sink) struct WriterOptions {
    pub(in crate::sink) begin: StartPosition,
    pub(in crate::sink) create_tables: bool,
    /// If set, the tables are first reconciled with the cluster. Flows that only the tables have
    /// are saved to this file.
    pub(in crate::sink) reconcile: Option<PathBuf>,
    /// Whether to reconcile even if that may lose orders.
    pub(in crate::sink) force: bool,
    /// Types of flows that have a row in `flows`; empty for all.
    pub(in crate::sink) types: Vec<String>,
    /// If set, the id and the shard of the only promotion whose flows are written.
    pub(in crate::sink) promotion: Option<(String, u16)>,
}

/// Writes flows until it is stopped.
pub(in crate::sink) struct SqlWriter {
    pub(super) address: DatabaseUrl,
    pub(super) login: DatabaseLogin,
    pub(super) statements: Statements,
    pub(super) client: Client,
    pub(super) options: WriterOptions,
    pub(super) progress: Arc<SinkProgress>,
    pub(super) runtime: Handle,
    pub(super) stop: watch::Receiver<bool>,
    /// The last known position of the tables. `None` until it was read.
    pub(super) written: watch::Sender<Option<FeedStart>>,
    /// The cluster's configuration.
    pub(super) config: watch::Receiver<Option<String>>,
}

/// A connection to the database that holds the sink's lock.
pub(super) struct SqlSession<'a> {
    pub(super) writer: &'a SqlWriter,
    pub(super) database: Box<dyn Database>,
    pub(super) schema: SqlSchema,
    /// The position of the tables when the session began.
    pub(super) began_at: Option<TablePosition>,
}

pub(super) enum SessionEnd {
    /// The sink received a stop signal.
    Stopped,
    /// The database failed.
    Database(DatabaseError),
    /// Another sink has advanced the cursors.
    Overtaken,
    /// A request to the cluster failed, and may succeed later.
    Unreachable(Failure),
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

/// What the earlier sessions have done.
#[derive(Default)]
struct Milestones {
    has_checked_tables: bool,
    has_reconciled: bool,
}

impl SqlWriter {
    /// Creates the writer, and starts its background tasks on the current runtime.
    pub(in crate::sink) fn new(
        address: DatabaseUrl,
        login: DatabaseLogin,
        client: &Client,
        options: WriterOptions,
        progress: &Arc<SinkProgress>,
        stop: watch::Receiver<bool>,
    ) -> Self {
        let (written, position) = watch::channel(None);
        tokio::spawn(poll_backlog(client.clone(), position, progress.clone()));

        let (newest_config, config) = watch::channel(None);
        tokio::spawn(poll_config(client.clone(), newest_config));

        SqlWriter {
            statements: address.dialect.statements(),
            address,
            login,
            client: client.clone(),
            options,
            progress: progress.clone(),
            runtime: Handle::current(),
            stop,
            written,
            config,
        }
    }

    /// Writes until it is stopped or a fatal error occurs. Blocks the thread.
    pub(in crate::sink) fn run(self) -> Result<(), Failure> {
        let mut pause = RETRY_AFTER;
        let mut milestones = Milestones::default();

        loop {
            let flows_before = self.progress.flows();
            let end = self.session(&mut milestones);
            if self.progress.flows() > flows_before {
                pause = RETRY_AFTER;
            }

            match end {
                Ok(()) | Err(SessionEnd::Stopped) => return Ok(()),

                Err(SessionEnd::Failed(failure)) => {
                    let repair = "--reconcile FILE repairs the tables and continues";
                    if failure.has_code("other_history") {
                        print_warning(format_args!(
                            "{REBUILD_ADVICE}. After a restore, a rebuild or a recovery, and its \
                             take-over, {repair}"
                        ));
                    } else if failure.has_code("flows_forgotten") {
                        print_warning(repair);
                    }
                    return Err(failure);
                }

                Err(SessionEnd::Overtaken) => {
                    print_warning("another sink has written to these tables");
                }

                Err(SessionEnd::Unreachable(failure)) => {
                    let hint = if failure.has_code("not_found") {
                        " (this sink needs GET /v1/changes: upgrade the nodes)"
                    } else {
                        ""
                    };
                    print_warning(format_args!("{failure}{hint}; trying again"));
                }

                Err(SessionEnd::Database(error)) => {
                    // Errors during startup are not retried, so that the operator sees them. The
                    // exception is a read-only standby database, which may accept writes later.
                    milestones.has_checked_tables |= error.cause == ErrorCause::ReadOnly;
                    if !milestones.has_checked_tables || !error.is_transient() {
                        return Err(error.into());
                    }
                    print_warning(format_args!("{error}; trying again"));
                }
            }

            if self.is_stopped_within(pause) {
                return Ok(());
            }
            pause = (pause * 2).min(RETRY_AFTER_MAX);
        }
    }

    fn is_stopped_within(&self, pause: Duration) -> bool {
        let mut stop = self.stop.clone();
        let stopped = stop.wait_for(|stop| *stop);
        // The timer must be created inside the runtime.
        let waited = async { tokio::time::timeout(pause, stopped).await.is_ok() };
        self.runtime.block_on(waited)
    }

    fn session(&self, milestones: &mut Milestones) -> Result<(), SessionEnd> {
        let dialect = self.address.dialect;
        let mut database = self.address.connect(&self.login)?;
        self.lock(&mut *database)?;

        if self.options.create_tables {
            for statement in create_statements(dialect) {
                database.execute(&statement)?;
            }
        }

        let mut schema = SqlSchema::inspect(&mut *database, dialect)?;
        let stored = TablePosition::read(&mut *database, &schema)?;
        schema.migrate(&mut *database)?;
        milestones.has_checked_tables = true;

        let mut session = SqlSession { writer: self, database, schema, began_at: stored.clone() };
        let stored =
            stored.map(|stored| stored.for_filter(self.only_promotion_id()).for_this_version());

        let lost = if milestones.has_reconciled { None } else { self.options.reconcile.as_ref() };
        let mut position = match (stored, lost) {
            (None, _) => session.initialise()?,
            (Some(stored), Some(lost)) => session.reconcile(&stored, lost)?,
            (Some(stored), None) if stored.pending.is_some() => session.complete(stored)?,
            (Some(stored), None) => stored,
        };
        milestones.has_reconciled = true;

        session.copy_flows(&mut position, None)
    }

    /// Waits for the lock that excludes other sinks from these tables.
    fn lock(&self, database: &mut dyn Database) -> Result<(), SessionEnd> {
        let mut is_reported = false;
        loop {
            self.report_stored_position(database);
            if database.try_lock()? {
                return Ok(());
            }

            if !std::mem::replace(&mut is_reported, true) {
                print_warning("another sink writes to these tables: waiting until it ends");
            }
            if self.is_stopped_within(POLL_INTERVAL) {
                return Err(SessionEnd::Stopped);
            }
        }
    }

    /// Updates the lag from the stored position while this sink waits to write. The wait can be
    /// long if the database is read-only, or if a stalled sink holds the lock.
    fn report_stored_position(&self, database: &mut dyn Database) {
        let schema = SqlSchema::inspect(database, self.address.dialect);
        // Ignore errors. The tables may not exist yet, and a lost connection fails again later.
        if let Ok(Some(mut stored)) =
            schema.and_then(|schema| TablePosition::read(database, &schema))
        {
            stored.cursor = Cursor::end_of_entry(stored.last_index()).0;
            self.report_position(&stored);
        }
    }

    pub(super) fn only_promotion_id(&self) -> Option<String> {
        self.options.promotion.clone().map(|(id, _)| id)
    }

    /// Publishes `position`, so that the lag is measured from it.
    pub(super) fn report_position(&self, position: &TablePosition) -> FeedStart {
        let start = FeedStart {
            history: position.history.clone(),
            cursor: position.cursor,
            promotion_id: self.only_promotion_id(),
        };
        self.written.send_replace(Some(start.clone()));
        start
    }
}

impl SqlSession<'_> {
    /// Waits for a request to the cluster, and keeps the database session alive meanwhile.
    pub(super) fn request<T>(
        &mut self,
        request: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, SessionEnd> {
        let mut request = pin!(request);
        let mut stop = self.writer.stop.clone();
        loop {
            let outcome = self.writer.runtime.block_on(async {
                tokio::select! {
                    outcome = &mut request => Ok(Some(outcome)),
                    () = sleep(KEEPALIVE_INTERVAL) => Ok(None),
                    _ = stop.wait_for(|stop| *stop) => Err(SessionEnd::Stopped),
                }
            });

            match outcome? {
                None => self.database.execute("SELECT 1")?,
                Some(Err(failure @ (Failure::Connect(_) | Failure::Server(_)))) => {
                    return Err(SessionEnd::Unreachable(failure));
                }
                Some(outcome) => return Ok(outcome?),
            }
        }
    }
}
