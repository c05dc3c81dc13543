//! MySQL and MariaDB.

use std::time::Duration;

use mysql::prelude::Queryable;
use mysql::{Conn, Opts, OptsBuilder, SslOpts, Value};
use serde_json::Value as Json;

use super::{Database, Error, ErrorCause, ResultRow, RowParams, in_json};
use crate::client::trust;
use crate::sink::sql::dialect::Statement;

/// How long connecting may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a statement may take until the connection is given up.
const STATEMENT_TIMEOUT: Duration = Duration::from_mins(2);

/// What every session begins with. Locks of gaps between rows would be of no use here.
const SESSION_SETUP: [&str; 4] = [
    "SET NAMES utf8mb4 COLLATE utf8mb4_bin",
    "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED",
    "SET SESSION innodb_lock_wait_timeout = 20",
    // A machine that is gone keeps its lock for no longer, in seconds.
    "SET SESSION wait_timeout = 90",
];

/// Rows in one statement that has a parameter for each value: a power of two. More are not written
/// any faster.
const ROWS_MAX: usize = 512;

/// Statements that the server remembers: for each power of two one of every kind.
const STATEMENTS_MAX: usize = 128;

/// A connection.
pub(crate) struct MySql(Conn);

impl MySql {
    /// Connects to the database at `url`.
    pub(crate) fn connect(url: &str, password: Option<&str>) -> Result<Self, Error> {
        let opts = Opts::from_url(url).map_err(|error| classify(&error.into()))?;
        if opts.get_db_name().is_none() {
            return Err(Error::new(
                ErrorCause::NoDatabase,
                "the address names no database",
            ));
        }
        // The driver would not say which file it is.
        if let Some(authority) = opts.get_ssl_opts().and_then(SslOpts::root_cert_path) {
            let trusted = trust::with_roots(Some(authority));
            trusted.map_err(|error| Error::new(ErrorCause::DatabaseUrl, error.to_string()))?;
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
    fn execute(&mut self, statement: &str) -> Result<(), Error> {
        self.0
            .query_drop(statement)
            .map_err(|error| classify(&error))
    }

    fn execute_with(&mut self, statement: &Statement, rows: Vec<RowParams>) -> Result<u64, Error> {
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
            // The server reads each of these texts once.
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

    fn read(&mut self, statement: &str) -> Result<Vec<ResultRow>, Error> {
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

/// What a row has in a column.
fn value(given: Option<Json>) -> Value {
    match given {
        Some(Json::String(text)) => text.into(),
        Some(Json::Number(number)) => number.as_i64().into(),
        Some(Json::Bool(flag)) => flag.into(),
        _ => Value::NULL,
    }
}

/// What an error means, by the server's numbers for them.
fn classify(error: &mysql::Error) -> Error {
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
        return Error::new(cause, message);
    };
    let message = &refused.message;
    let cause = match refused.code {
        1044 | 1045 | 1142 | 1143 | 1227 | 1698 => ErrorCause::Access,
        1049 => ErrorCause::NoDatabase,
        1146 => ErrorCause::NoTable,
        1054 | 1364 | 1366 => ErrorCause::NoColumn,
        1021 | 1114 => ErrorCause::DiskFull,
        // Of a file that could not be written, with the system's number for the reason.
        3 | 1026 | 1030 if message.contains("28") => ErrorCause::DiskFull,
        // Too many connections; a shutdown; a lock that was not to be had, or that a deadlock cost.
        1040 | 1053 | 1077 | 1079 | 1205 | 1213 | 1290 | 1927 | 3024 => ErrorCause::Transient,
        _ => ErrorCause::Other,
    };
    Error::new(cause, format!("{message} ({})", refused.code))
}
