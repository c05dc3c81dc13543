//! MySQL and MariaDB.

use std::io;
use std::time::Duration;

use mysql::prelude::Queryable;
use mysql::{Conn, DriverError, Opts, OptsBuilder, SslOpts, UrlError, Value};
use qiang_raft::peer::explain_refused_certificate;

use super::mysql_tls::{SslMode, TlsPolicy};
use super::{CONNECT_TIMEOUT, Database, DatabaseError, ErrorCause, Param, ResultRow, RowParams};
use crate::client::trust;
use crate::sink::sql::dialect::{Statement, StatementText};
use crate::sink::sql::tables::SqlColumn;

/// Session settings, which replace the server's defaults.
const SESSION_SETUP: [&str; 4] = [
    "SET NAMES utf8mb4 COLLATE utf8mb4_bin",
    // The sink's updates join a table with a JSON parameter, which `sql_safe_updates` would reject.
    "SET SESSION autocommit = 1, sql_safe_updates = 0, sql_big_selects = 1",
    "SET SESSION innodb_lock_wait_timeout = 20",
    // In seconds. If a sink's machine crashes, the database closes the session and releases the
    // sink's lock after this time.
    "SET SESSION wait_timeout = 90",
];

/// The maximum rows per multi-row statement; a power of two. Larger statements are no faster.
const ROWS_MAX: usize = 512;

/// The size of the prepared statement cache. Each statement is prepared separately for each row
/// count. Row counts are powers of two, which limits the number of variants.
const STATEMENTS_MAX: usize = 128;

pub(crate) struct MySql {
    connection: Conn,
    timeout: Duration,
}

impl MySql {
    /// Connects to the database at `url`. A call fails if the server is silent for `timeout`.
    pub fn connect(
        url: &str,
        password: Option<&str>,
        timeout: Duration,
    ) -> Result<Self, DatabaseError> {
        let invalid = |reason: &str| DatabaseError::new(ErrorCause::DatabaseUrl, reason);
        let (url, mode) = SslMode::split_from(url).map_err(|reason| invalid(&reason))?;
        let opts = Opts::from_url(&url).map_err(|error| classify(&error.into(), timeout))?;
        if opts.get_db_name().is_none() {
            return Err(DatabaseError::new(
                ErrorCause::NoDatabase,
                "the address names no database",
            ));
        }

        // Check the CA file here, because the driver's error would not name it.
        if let Some(authority) = opts.get_ssl_opts().and_then(SslOpts::root_cert_path) {
            trust::with_roots(Some(authority)).map_err(|error| invalid(&error.to_string()))?;
        }

        // By default, the driver switches from a loopback address to the Unix socket that the
        // server reports. If the address is a tunnel, that socket may belong to another server.
        let prefer_socket = url.contains("prefer_socket=") && opts.get_prefer_socket();
        let may_use_socket = prefer_socket || opts.get_socket().is_some();
        let tls = TlsPolicy::new(mode, opts.get_ssl_opts(), may_use_socket).map_err(invalid)?;

        let opts = OptsBuilder::from_opts(opts)
            .pass(password)
            .prefer_socket(prefer_socket)
            .tcp_connect_timeout(Some(CONNECT_TIMEOUT))
            .read_timeout(Some(timeout))
            .write_timeout(Some(timeout))
            .stmt_cache_size(STATEMENTS_MAX)
            .init(SESSION_SETUP.to_vec());
        let connected = match Conn::new(opts.clone().ssl_opts(tls.options)) {
            Err(mysql::Error::DriverError(DriverError::TlsNotSupported)) if tls.is_optional => {
                Conn::new(opts)
            }
            connected => connected,
        };
        let connection = connected.map_err(|error| classify(&error, timeout))?;

        let mut database = Self { connection, timeout };
        database.set_sql_mode()?;
        database.set_isolation_level()?;
        Ok(database)
    }

    /// Keeps only those SQL modes of the server that validate values. Other modes, such as `ORACLE`
    /// and `EMPTY_STRING_IS_NULL`, change the syntax or the meaning of the sink's statements.
    fn set_sql_mode(&mut self) -> Result<(), DatabaseError> {
        let rows = self.read("SELECT @@SESSION.sql_mode")?;
        let kept_modes: Vec<&str> = rows
            .iter()
            .flatten()
            .flatten()
            .flat_map(|modes| modes.split(','))
            .filter(|mode| mode.starts_with("STRICT_") || *mode == "NO_ENGINE_SUBSTITUTION")
            .collect();

        // The comma keeps the string non-empty. `EMPTY_STRING_IS_NULL` would turn '' into null.
        self.execute(&format!("SET SESSION sql_mode = '{},'", kept_modes.join(",")))
    }

    /// Sets the isolation level to READ COMMITTED, which avoids unnecessary gap locks. With
    /// statement-based binary logging, that level rejects writes, so REPEATABLE READ is used.
    fn set_isolation_level(&mut self) -> Result<(), DatabaseError> {
        let format = self.read("SHOW SESSION VARIABLES LIKE 'binlog_format'")?;
        let level = if format.iter().flatten().flatten().any(|value| value == "STATEMENT") {
            "REPEATABLE READ"
        } else {
            "READ COMMITTED"
        };
        self.execute(&format!("SET SESSION TRANSACTION ISOLATION LEVEL {level}"))
    }

    fn execute_prepared(
        &mut self,
        statement: &str,
        parameters: Vec<Value>,
    ) -> Result<u64, DatabaseError> {
        self.connection
            .exec_drop(statement, parameters)
            .map_err(|error| classify(&error, self.timeout))?;
        Ok(self.connection.affected_rows())
    }
}

impl Database for MySql {
    fn execute(&mut self, statement: &str) -> Result<(), DatabaseError> {
        self.connection.query_drop(statement).map_err(|error| classify(&error, self.timeout))
    }

    fn execute_with(
        &mut self,
        statement: &Statement,
        rows: Vec<RowParams>,
    ) -> Result<u64, DatabaseError> {
        let (begin, end) = match &statement.text {
            StatementText::OfArray(text) => {
                let rows = in_json(statement.columns, &rows);
                return self.execute_prepared(text, vec![rows.into()]);
            }
            StatementText::OfValues { begin, end } => (begin, end),
        };

        let row = format!("({})", vec!["?"; statement.columns.len()].join(","));
        let mut rows = rows.into_iter();
        let mut changed = 0;
        while rows.len() > 0 {
            // Use power-of-two row counts, so that only a few distinct statements are prepared.
            let row_count = 1 << rows.len().min(ROWS_MAX).ilog2();
            let mut parameters = Vec::with_capacity(row_count * statement.columns.len());
            parameters.extend(rows.by_ref().take(row_count).flatten().map(value));

            let text = format!("{begin} {}{end}", vec![row.as_str(); row_count].join(","));
            changed += self.execute_prepared(&text, parameters)?;
        }

        Ok(changed)
    }

    fn read_ids(
        &mut self,
        statement: &Statement,
        rows: Vec<RowParams>,
    ) -> Result<Vec<String>, DatabaseError> {
        let StatementText::OfArray(text) = &statement.text else {
            unreachable!("only an INSERT takes separate values: see Dialect::add");
        };

        let rows = in_json(statement.columns, &rows);
        self.connection.exec(text, (rows,)).map_err(|error| classify(&error, self.timeout))
    }

    fn try_lock(&mut self) -> Result<bool, DatabaseError> {
        self.is_true("SELECT GET_LOCK(CONCAT('qiang ', SHA2(DATABASE(), 224)), 0) = 1")
    }

    fn read(&mut self, statement: &str) -> Result<Vec<ResultRow>, DatabaseError> {
        let rows: Vec<mysql::Row> =
            self.connection.query(statement).map_err(|error| classify(&error, self.timeout))?;

        let text = |value: Value| match value {
            Value::NULL => None,
            Value::Bytes(bytes) => Some(String::from_utf8_lossy(&bytes).into_owned()),
            other => Some(other.as_sql(true)),
        };
        let texts = |row: mysql::Row| row.unwrap().into_iter().map(text).collect();
        Ok(rows.into_iter().map(texts).collect())
    }
}

fn value(param: Param) -> Value {
    match param {
        Param::Text(text) => text.into(),
        Param::Number(number) => number.into(),
        Param::Flag(flag) => flag.into(),
        Param::Null => Value::NULL,
    }
}

/// Whether the socket's read or write timeout has expired.
fn is_timeout(error: &mysql::Error) -> bool {
    io_error_in(error).is_some_and(|cause| cause.kind() == io::ErrorKind::WouldBlock)
}

/// The driver's errors do not have a `source`.
fn io_error_in(error: &mysql::Error) -> Option<&io::Error> {
    match error {
        mysql::Error::IoError(error) => Some(error),
        mysql::Error::CodecError(error) => std::error::Error::source(error)?.downcast_ref(),
        _ => None,
    }
}

/// Classifies an error by its MySQL error code.
fn classify(error: &mysql::Error, timeout: Duration) -> DatabaseError {
    if is_timeout(error) {
        return DatabaseError::timed_out(timeout);
    }

    let refusal = io_error_in(error)
        .and_then(|cause| explain_refused_certificate(cause, "root_cert_path=FILE"));
    if let Some(why) = refusal {
        return DatabaseError::new(ErrorCause::Connection, why);
    }

    let mysql::Error::MySqlError(server_error) = error else {
        let cause = match error {
            mysql::Error::UrlError(_) => ErrorCause::DatabaseUrl,
            _ => ErrorCause::Connection,
        };

        let message = match error {
            mysql::Error::DriverError(error) => error.to_string(),
            mysql::Error::IoError(error) => error.to_string(),
            mysql::Error::TlsError(error) => error.to_string(),
            mysql::Error::UrlError(UrlError::UnknownParameter(name)) => format!(
                "the address has the unknown parameter {name}: remove it; for TLS, use \
                 ssl-mode=VERIFY_IDENTITY and root_cert_path=FILE"
            ),
            mysql::Error::UrlError(error) => error.to_string(),
            error => error.to_string(),
        };
        return DatabaseError::new(cause, message);
    };

    let code = server_error.code;
    let message = &server_error.message;
    DatabaseError::new(cause_of(code, message), format!("{message} ({code})"))
}

/// Classifies a server error. From 1900 on, a code can mean different errors in MySQL and MariaDB.
/// For each such code below, the sink's statements can cause only one of the two errors.
#[expect(clippy::match_same_arms, reason = "each group of codes has its own comment")]
fn cause_of(code: u16, message: &str) -> ErrorCause {
    match code {
        // Missing privileges, a wrong or expired password, a refused host, or a locked account.
        1044 | 1045 | 1130 | 1142 | 1143 | 1227 | 1698 | 1820 | 1862 | 3118 | 4151 => {
            ErrorCause::Access
        }
        1049 => ErrorCause::NoDatabase,
        1146 => ErrorCause::NoTable,
        1253 | 1267 | 1977 | 3988 => ErrorCause::Encoding,
        1366 if message.contains("string") => ErrorCause::Encoding,
        1054 | 1364 | 1366 => ErrorCause::NoColumn,
        1021 | 1114 => ErrorCause::DiskFull,
        // A file write error with errno 28 (ENOSPC).
        3 | 1026 | 1030 | 1180 if message.contains("28") => ErrorCause::DiskFull,
        1290 | 1792 | 1836 | 1874 => ErrorCause::ReadOnly,
        // A limit on memory, connections, locks, transactions or prepared statements.
        1037 | 1040 | 1041 | 1129 | 1135 | 1203 | 1206 | 1226 | 1461 | 1637 => {
            ErrorCause::Transient
        }
        // A shutdown, offline mode, or a Galera node that is not ready.
        1047 | 1053 | 1077..=1080 | 3032 => ErrorCause::Transient,
        // The server has ended the connection.
        1152 | 1158..=1161 | 1184 | 1927 | 3169 | 4031 => ErrorCause::Transient,
        // The statement was killed or has timed out.
        1205 | 1317 | 1969 | 3024 => ErrorCause::Transient,
        // A conflict with another transaction or a change of the schema, or a failed commit.
        1020 | 1180 | 1213 | 1297 | 1412 | 1615 | 3100 | 3101 => ErrorCause::Transient,
        _ => ErrorCause::Other,
    }
}

/// Rows as a JSON array of objects, without the null values.
fn in_json(columns: &[SqlColumn], rows: &[RowParams]) -> String {
    let mut out = vec![b'['];
    for row in rows {
        out.push(b'{');
        for (column, value) in columns.iter().zip(row) {
            if *value == Param::Null {
                continue;
            }

            out.push(b'"');
            out.extend_from_slice(column.name.as_bytes());
            out.extend_from_slice(b"\":");
            let written = match value {
                Param::Text(text) => serde_json::to_writer(&mut out, text),
                Param::Number(number) => serde_json::to_writer(&mut out, number),
                Param::Flag(flag) => serde_json::to_writer(&mut out, flag),
                Param::Null => Ok(()),
            };
            written.expect("writing to memory cannot fail");
            out.push(b',');
        }

        out.pop_if(|last| *last == b',');
        out.extend_from_slice(b"},");
    }

    out.pop_if(|last| *last == b',');
    out.push(b']');
    String::from_utf8(out).expect("JSON is UTF-8")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_that_pass_are_retried_and_mistakes_are_not() {
        let is_retried = |code| DatabaseError::new(cause_of(code, ""), "").is_transient();
        for code in [1020, 1047, 1203, 1317, 1615, 1874, 1969, 3101, 4031] {
            assert!(is_retried(code), "{code}");
        }
        for code in [1045, 1062, 1064, 1146, 1366, 1862] {
            assert!(!is_retried(code), "{code}");
        }
        let wrong_text = cause_of(1366, "Incorrect string value: '\\xE6' for column 'title'");
        assert_eq!(wrong_text, ErrorCause::Encoding);
    }
}
