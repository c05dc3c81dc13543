//! MySQL and MariaDB.

use std::time::Duration;

use mysql::prelude::Queryable;
use mysql::{Conn, Opts, OptsBuilder, SslOpts, Value};
use serde_json::Value as Json;

use super::{Database, DatabaseError, ErrorCause, ResultRow, RowParams, in_json};
use crate::client::trust;
use crate::sink::sql::dialect::Statement;

/// The connect timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The connection is dropped if a statement takes longer than this.
const STATEMENT_TIMEOUT: Duration = Duration::from_mins(2);

/// Session settings. READ COMMITTED avoids gap locks, which the sink does not need.
const SESSION_SETUP: [&str; 4] = [
    "SET NAMES utf8mb4 COLLATE utf8mb4_bin",
    "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED",
    "SET SESSION innodb_lock_wait_timeout = 20",
    // In seconds. If a sink's machine crashes, the database closes the session and releases the
    // sink's lock after this time.
    "SET SESSION wait_timeout = 90",
];

/// The maximum rows per multi-row statement; a power of two. Larger statements are no faster.
const ROWS_MAX: usize = 512;

/// The size of the prepared statement cache. Each kind of statement is prepared once for every row
/// count in use, and row counts are powers of two.
const STATEMENTS_MAX: usize = 128;

/// A connection.
pub(crate) struct MySql(Conn);

impl MySql {
    /// Connects to the database at `url`.
    pub(crate) fn connect(url: &str, password: Option<&str>) -> Result<Self, DatabaseError> {
        let opts = Opts::from_url(url).map_err(|error| classify(&error.into()))?;
        if opts.get_db_name().is_none() {
            return Err(DatabaseError::new(
                ErrorCause::NoDatabase,
                "the address names no database",
            ));
        }
        // Check the CA file here, because the driver's error would not name it.
        if let Some(authority) = opts.get_ssl_opts().and_then(SslOpts::root_cert_path) {
            let trusted = trust::with_roots(Some(authority));
            trusted
                .map_err(|error| DatabaseError::new(ErrorCause::DatabaseUrl, error.to_string()))?;
        }
        let opts = OptsBuilder::from_opts(opts)
            .pass(password)
            .tcp_connect_timeout(Some(CONNECT_TIMEOUT))
            .read_timeout(Some(STATEMENT_TIMEOUT))
            .write_timeout(Some(STATEMENT_TIMEOUT))
            .stmt_cache_size(STATEMENTS_MAX)
            .init(SESSION_SETUP.to_vec());
        Conn::new(opts).map(Self).map_err(|error| classify(&error))
    }
}

impl Database for MySql {
    fn execute(&mut self, statement: &str) -> Result<(), DatabaseError> {
        self.0
            .query_drop(statement)
            .map_err(|error| classify(&error))
    }

    fn execute_with(
        &mut self,
        statement: &Statement,
        rows: Vec<RowParams>,
    ) -> Result<u64, DatabaseError> {
        let values = match statement {
            Statement::OfArray(statement) => {
                let run = self.0.exec_drop(statement, (in_json(&rows)?,));
                run.map_err(|error| classify(&error))?;
                return Ok(self.0.affected_rows());
            }
            Statement::OfValues(values) => values,
        };
        let (mut rows, mut changed) = (rows.into_iter(), 0);
        while rows.len() > 0 {
            // Use power-of-two row counts, so that only a few distinct statements are prepared.
            let now = 1 << rows.len().min(ROWS_MAX).ilog2();
            let mut parameters = Vec::with_capacity(now * values.columns.len());
            for mut row in rows.by_ref().take(now) {
                let columns = values.columns.iter();
                parameters.extend(columns.map(|column| value(row.remove(column.name))));
            }
            let run = self.0.exec_drop(values.of_rows(now), parameters);
            run.map_err(|error| classify(&error))?;
            changed += self.0.affected_rows();
        }
        Ok(changed)
    }

    fn read(&mut self, statement: &str) -> Result<Vec<ResultRow>, DatabaseError> {
        let rows: Vec<mysql::Row> = self.0.query(statement).map_err(|error| classify(&error))?;
        let text = |value: Value| match value {
            Value::NULL => None,
            Value::Bytes(bytes) => Some(String::from_utf8_lossy(&bytes).into_owned()),
            other => Some(other.as_sql(true)),
        };
        let texts = |row: mysql::Row| row.unwrap().into_iter().map(text).collect();
        Ok(rows.into_iter().map(texts).collect())
    }
}

/// Converts a JSON value to a statement parameter.
fn value(given: Option<Json>) -> Value {
    match given {
        Some(Json::String(text)) => text.into(),
        Some(Json::Number(number)) => number.as_i64().into(),
        Some(Json::Bool(flag)) => flag.into(),
        _ => Value::NULL,
    }
}

/// Classifies an error by its MySQL error code.
fn classify(error: &mysql::Error) -> DatabaseError {
    let mysql::Error::MySqlError(refused) = error else {
        let cause = match error {
            mysql::Error::UrlError(_) => ErrorCause::DatabaseUrl,
            _ => ErrorCause::Connection,
        };
        let message = match error {
            mysql::Error::DriverError(error) => error.to_string(),
            mysql::Error::IoError(error) => error.to_string(),
            mysql::Error::TlsError(error) => error.to_string(),
            error => error.to_string(),
        };
        return DatabaseError::new(cause, message);
    };
    let message = &refused.message;
    let cause = match refused.code {
        1044 | 1045 | 1142 | 1143 | 1227 | 1698 => ErrorCause::Access,
        1049 => ErrorCause::NoDatabase,
        1146 => ErrorCause::NoTable,
        1054 | 1364 | 1366 => ErrorCause::NoColumn,
        1021 | 1114 => ErrorCause::DiskFull,
        // A file write error with errno 28 (ENOSPC).
        3 | 1026 | 1030 if message.contains("28") => ErrorCause::DiskFull,
        // Too many connections, a shutdown, a lock timeout or a deadlock.
        1040 | 1053 | 1077 | 1079 | 1205 | 1213 | 1290 | 1927 | 3024 => ErrorCause::Transient,
        _ => ErrorCause::Other,
    };
    DatabaseError::new(cause, format!("{message} ({})", refused.code))
}
