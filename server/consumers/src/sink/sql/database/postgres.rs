//! PostgreSQL.
//!
//! Invariant: no statement depends on the state of the session, so a connection pooler may run each
//! transaction in another session. Statements are unnamed, and times are sent in binary.

use std::future::Future;
use std::sync::Once;
use std::time::Duration;

use qiang_raft::peer::explain_refused_certificate;
use tokio::runtime::{Builder, Runtime};
use tokio_postgres::config::SslMode;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Config, SimpleQueryMessage};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::postgres_arrays::{ColumnArray, column_arrays};
use super::postgres_tls::TlsPolicy;
use super::{
    CONNECT_TIMEOUT, Database, DatabaseError, ENCODING_ADVICE, ErrorCause, ResultRow, RowParams,
};
use crate::program::terminal::print_warning;
use crate::sink::sql::dialect::{Statement, StatementText};

/// A startup option that detects connection poolers such as pgbouncer. A pooler rejects or drops
/// it, so the server sees it only on a direct connection.
const DIRECT_OPTION: &str = "-c qiang.direct=1";

/// If a sink's machine crashes, TCP keepalives end its session within 90 seconds, which releases
/// the sink's lock.
const KEEPALIVES: &str =
    "SET tcp_keepalives_idle = 30; SET tcp_keepalives_interval = 10; SET tcp_keepalives_count = 6";

pub(crate) struct Postgres {
    client: Client,
    /// Drives the connection during each call.
    runtime: Runtime,
    timeout: Duration,
}

impl Postgres {
    /// Connects to the database at `url`. A call fails if it takes longer than `timeout`.
    pub fn connect(
        url: &str,
        password: Option<&str>,
        timeout: Duration,
    ) -> Result<Self, DatabaseError> {
        let invalid = |why: String| DatabaseError::new(ErrorCause::DatabaseUrl, why);
        let (url, policy) = TlsPolicy::split_from(url).map_err(invalid)?;
        let tls = policy.check.connector().map_err(invalid)?;
        policy.warn_once();

        let mut config: Config = url.parse().map_err(|error| classify(&error))?;
        config.connect_timeout(CONNECT_TIMEOUT);
        config.application_name("qiang sink");
        if let Some(password) = password {
            config.password(password);
        }

        let runtime = Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| DatabaseError::new(ErrorCause::Other, error.to_string()))?;
        let connect = connect_with_fallback(config, &policy, tls);
        let client = call(&runtime, timeout, connect)?;

        let mut database = Self { client, runtime, timeout };
        database.warn_once_about_encoding()?;
        Ok(database)
    }

    /// Warns if the encoding is not UTF-8. Writes then fail for characters that it cannot store.
    fn warn_once_about_encoding(&mut self) -> Result<(), DatabaseError> {
        static WARNED: Once = Once::new();

        let rows = self.read("SHOW server_encoding")?;
        let encoding = rows.into_iter().flatten().flatten().next();
        if let Some(encoding) = encoding.filter(|encoding| encoding != "UTF8") {
            WARNED.call_once(|| {
                print_warning(format_args!(
                    "warning: the database has the encoding {encoding}, but {ENCODING_ADVICE}"
                ));
            });
        }
        Ok(())
    }
}

/// Runs one call of the driver.
fn call<T>(
    runtime: &Runtime,
    timeout: Duration,
    call: impl Future<Output = Result<T, tokio_postgres::Error>>,
) -> Result<T, DatabaseError> {
    // The timer must be created inside the runtime.
    runtime
        .block_on(async { tokio::time::timeout(timeout, call).await })
        .map_err(|_| DatabaseError::timed_out(timeout))?
        .map_err(|error| classify(&error))
}

/// Connects in the policy's first mode, and then in its fallback mode.
async fn connect_with_fallback(
    config: Config,
    policy: &TlsPolicy,
    tls: MakeRustlsConnect,
) -> Result<Client, tokio_postgres::Error> {
    let first = connect_in(config.clone(), policy.mode, tls.clone()).await;
    match (first, policy.fallback) {
        (Err(first), Some(mode)) => {
            let second = connect_in(config, mode, tls).await;
            // Prefer an error from the server, such as a wrong password, over a TLS error.
            second.map_err(|second| if first.code().is_some() { first } else { second })
        }
        (first, _) => first,
    }
}

/// Connects with [`DIRECT_OPTION`], or without it if a pooler rejects the option.
async fn connect_in(
    mut config: Config,
    mode: SslMode,
    tls: MakeRustlsConnect,
) -> Result<Client, tokio_postgres::Error> {
    config.ssl_mode(mode);

    let mut direct = config.clone();
    let options = config.get_options().unwrap_or_default();
    direct.options(format!("{options} {DIRECT_OPTION}").trim_start());

    let rejections = [SqlState::PROTOCOL_VIOLATION, SqlState::FEATURE_NOT_SUPPORTED];
    let (client, connection) = match direct.connect(tls.clone()).await {
        Err(error) if error.code().is_some_and(|code| rejections.contains(code)) => {
            config.connect(tls).await?
        }
        connected => connected?,
    };

    tokio::spawn(connection);
    Ok(client)
}

impl Database for Postgres {
    fn execute(&mut self, statement: &str) -> Result<(), DatabaseError> {
        let run = self.client.batch_execute(statement);
        call(&self.runtime, self.timeout, run)
    }

    fn execute_with(
        &mut self,
        statement: &Statement,
        rows: Vec<RowParams>,
    ) -> Result<u64, DatabaseError> {
        let arrays = column_arrays(statement.columns, &rows)?;
        let params = typed_params(&arrays);

        let run = self.client.execute_typed(text_of(statement), &params);
        call(&self.runtime, self.timeout, run)
    }

    fn read_ids(
        &mut self,
        statement: &Statement,
        rows: Vec<RowParams>,
    ) -> Result<Vec<String>, DatabaseError> {
        let arrays = column_arrays(statement.columns, &rows)?;
        let params = typed_params(&arrays);

        let query = self.client.query_typed(text_of(statement), &params);
        let found = call(&self.runtime, self.timeout, query)?;
        found.iter().map(|row| row.try_get(0).map_err(|error| classify(&error))).collect()
    }

    fn read(&mut self, statement: &str) -> Result<Vec<ResultRow>, DatabaseError> {
        let query = self.client.simple_query(statement);
        let mut rows = Vec::new();
        for message in call(&self.runtime, self.timeout, query)? {
            if let SimpleQueryMessage::Row(row) = message {
                let text = |column| row.get(column).map(str::to_owned);
                rows.push((0..row.len()).map(text).collect());
            }
        }
        Ok(rows)
    }

    /// Behind a pooler, returns `true` without locking, because the pooled session would hold the
    /// lock after the sink exits. Only the cursor's compare-and-set then stops a second sink.
    fn try_lock(&mut self) -> Result<bool, DatabaseError> {
        if !self.is_true("SELECT current_setting('qiang.direct', true)")? {
            return Ok(true);
        }

        self.execute(KEEPALIVES)?;
        self.is_true(
            "SELECT pg_try_advisory_lock(hashtext('qiang sink'), hashtext(current_schema()))::int",
        )
    }
}

fn text_of(statement: &Statement) -> &str {
    let StatementText::OfArray(text) = &statement.text else {
        unreachable!("PostgreSQL takes rows as arrays: see Dialect::add");
    };
    text
}

fn typed_params<'a>(arrays: &'a [ColumnArray<'_>]) -> Vec<(&'a (dyn ToSql + Sync), Type)> {
    arrays.iter().map(|(array, array_type)| (&**array as _, array_type.clone())).collect()
}

/// Classifies an error by its SQLSTATE.
fn classify(error: &tokio_postgres::Error) -> DatabaseError {
    if let Some(why) = explain_refused_certificate(error, "sslrootcert=FILE") {
        return DatabaseError::new(ErrorCause::Connection, why);
    }

    let Some(server_error) = error.as_db_error() else {
        // The driver's own message only names the stage that failed, so use the innermost cause.
        let mut innermost: &dyn std::error::Error = error;
        while let Some(deeper) = innermost.source() {
            innermost = deeper;
        }

        let cause = if error.to_string().contains("configuration")
            || error.to_string().contains("connection string")
        {
            ErrorCause::DatabaseUrl
        } else {
            ErrorCause::Connection
        };
        return DatabaseError::new(cause, innermost.to_string());
    };

    let code = server_error.code().code();
    let message = server_error.message();
    DatabaseError::new(cause_of(code), format!("{message} ({code})"))
}

/// The cause of an error of the server, by its SQLSTATE.
fn cause_of(code: &str) -> ErrorCause {
    match (code.get(..2).unwrap_or_default(), code) {
        ("28", _) | (_, "42501") => ErrorCause::Access,
        (_, "3D000") => ErrorCause::NoDatabase,
        (_, "42P01") => ErrorCause::NoTable,
        (_, "42703" | "42804") => ErrorCause::NoColumn,
        (_, "22P05") => ErrorCause::Encoding,
        (_, "53100") => ErrorCause::DiskFull,
        (_, "25006") => ErrorCause::ReadOnly,
        // Connection errors, transaction conflicts, resource limits, operator intervention, I/O
        // errors, and the timeouts of a transaction.
        ("08" | "40" | "53" | "55" | "57", _) | (_, "58030" | "25P03" | "25P04" | "72000") => {
            ErrorCause::Transient
        }
        _ => ErrorCause::Other,
    }
}
