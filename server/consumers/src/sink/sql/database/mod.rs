//! A database connection, independent of the database product.
//!
//! Invariant: every error is classified by its cause, which determines the advice in the message
//! and whether it is retried. Every call has a timeout.

pub(super) mod mysql;
mod mysql_tls;
pub(super) mod postgres;
mod postgres_arrays;
mod postgres_tls;

use std::time::Duration;

use super::dialect::Statement;
use crate::program::Failure;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The approximate maximum bytes per statement. Databases reject messages above a few megabytes.
const STATEMENT_BYTES: usize = 1 << 20;

/// What to do if the database cannot store every character.
const ENCODING_ADVICE: &str = "the encoding must hold all of Unicode: use a PostgreSQL database with \
    ENCODING 'UTF8', or MySQL tables with the character set utf8mb4";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(super) struct DatabaseError {
    pub(super) cause: ErrorCause,
    pub(super) message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ErrorCause {
    /// The URL is invalid, or names an unusable file.
    DatabaseUrl,
    /// The server is unreachable, or the connection broke.
    Connection,
    /// Wrong user or password, or missing privileges.
    Access,
    NoDatabase,
    NoTable,
    NoColumn,
    /// The database or a column cannot store every Unicode character.
    Encoding,
    DiskFull,
    /// The server is a standby, as during a failover.
    ReadOnly,
    /// A lock conflict, a resource limit or a restart. A retry may succeed.
    Transient,
    Other,
}

impl DatabaseError {
    pub(super) fn new(cause: ErrorCause, message: impl Into<String>) -> Self {
        let message = message.into();
        let advice = match cause {
            ErrorCause::Access => {
                "check the password in QIANG_DATABASE_PASSWORD or --password-file, and that the user has all privileges on the database"
            }
            ErrorCause::NoDatabase => "create it, or name another at the end of the address",
            ErrorCause::NoTable => "--create-tables creates the tables",
            ErrorCause::NoColumn => {
                "a table with this name exists with different columns: give the sink its own database"
            }
            ErrorCause::Encoding => ENCODING_ADVICE,
            ErrorCause::DiskFull => {
                "free some disk space: nothing is lost, and the sink resumes from its cursors"
            }
            ErrorCause::ReadOnly => "the database is read-only: waiting until it accepts writes",
            ErrorCause::DatabaseUrl
            | ErrorCause::Connection
            | ErrorCause::Transient
            | ErrorCause::Other => {
                return Self { cause, message };
            }
        };

        Self { cause, message: format!("{message}; {advice}") }
    }

    /// The error for a call that took longer than `timeout`.
    fn timed_out(timeout: Duration) -> Self {
        let seconds = timeout.as_secs();
        let message = format!("the database did not respond within {seconds} s");
        Self::new(ErrorCause::Connection, message)
    }

    /// Whether the sink should retry after this error.
    pub(super) fn is_transient(&self) -> bool {
        matches!(
            self.cause,
            ErrorCause::Connection
                | ErrorCause::Transient
                | ErrorCause::DiskFull
                | ErrorCause::ReadOnly
        )
    }
}

impl From<DatabaseError> for Failure {
    fn from(error: DatabaseError) -> Self {
        match error.cause {
            ErrorCause::Connection => Failure::Connect(error.message),
            ErrorCause::Access => Failure::Unauthorised(error.message),
            ErrorCause::DatabaseUrl
            | ErrorCause::NoDatabase
            | ErrorCause::NoTable
            | ErrorCause::Encoding
            | ErrorCause::NoColumn => Failure::Usage(error.message),
            ErrorCause::DiskFull
            | ErrorCause::ReadOnly
            | ErrorCause::Transient
            | ErrorCause::Other => Failure::Server(error.message),
        }
    }
}

/// The value of one column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Param {
    Null,
    Text(String),
    Number(i64),
    Flag(bool),
}

/// The parameters of one row, in the order of its columns.
pub(super) type RowParams = Vec<Param>;

/// One result row, with each column as text.
pub(super) type ResultRow = Vec<Option<String>>;

pub(super) trait Database: Send {
    /// Runs a statement without parameters.
    fn execute(&mut self, statement: &str) -> Result<(), DatabaseError>;

    /// Runs a statement with rows as parameters. Returns the number of affected rows.
    fn execute_with(
        &mut self,
        statement: &Statement,
        rows: Vec<RowParams>,
    ) -> Result<u64, DatabaseError>;

    /// Runs a query and returns its rows.
    fn read(&mut self, statement: &str) -> Result<Vec<ResultRow>, DatabaseError>;

    /// Runs a query that takes rows as parameters and returns one column of ids.
    fn read_ids(
        &mut self,
        statement: &Statement,
        rows: Vec<RowParams>,
    ) -> Result<Vec<String>, DatabaseError>;

    /// Tries to take the lock that excludes other sinks until this connection is closed. With a
    /// lease instead, a restarted sink would wait for the lease to expire.
    fn try_lock(&mut self) -> Result<bool, DatabaseError>;

    /// Whether a query returns the value 1.
    fn is_true(&mut self, query: &str) -> Result<bool, DatabaseError> {
        let first = self.read(query)?.into_iter().flatten().next();
        Ok(first.flatten().as_deref() == Some("1"))
    }

    /// Like [`Database::execute_with`], for any number of rows. Splits them over several statements
    /// if they are large.
    fn run(&mut self, statement: &Statement, rows: Vec<RowParams>) -> Result<u64, DatabaseError> {
        let size = |value: &Param| match value {
            Param::Text(text) => text.len(),
            _ => size_of::<i64>(),
        };

        let mut changed = 0;
        let mut bytes = 0;
        let mut part = Vec::new();
        for row in rows {
            bytes += row.iter().map(size).sum::<usize>();
            part.push(row);
            if bytes >= STATEMENT_BYTES {
                changed += self.execute_with(statement, std::mem::take(&mut part))?;
                bytes = 0;
            }
        }

        if !part.is_empty() {
            changed += self.execute_with(statement, part)?;
        }
        Ok(changed)
    }
}
