//! A connection to a database, whichever it is.
//!
//! Invariant: every failure is told by its cause, with what to do about it, and by whether it may
//! pass by itself.

pub(super) mod mysql;
pub(super) mod postgres;
mod postgres_tls;

use serde::Serialize;
use serde_json::{Map, Value};

use super::dialect::Statement;
use crate::program::Failure;

/// Why a database did not do what it was asked.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(super) struct Error {
    pub(super) cause: ErrorCause,
    pub(super) message: String,
}

/// The causes that are told apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ErrorCause {
    /// What the address names cannot be used.
    DatabaseUrl,
    /// Nobody answers, or the connection broke.
    Connection,
    /// User, password or rights.
    Access,
    NoDatabase,
    NoTable,
    NoColumn,
    DiskFull,
    /// It was in the way of others, or is being restarted: the same may succeed.
    Transient,
    Other,
}

impl Error {
    pub(super) fn new(cause: ErrorCause, message: impl Into<String>) -> Self {
        let message = message.into();
        let advice = match cause {
            ErrorCause::Access => {
                "is the password right in QIANG_DATABASE_PASSWORD or --password-file, and has the user all rights on the database?"
            }
            ErrorCause::NoDatabase => "create it, or name another at the end of the address",
            ErrorCause::NoTable => "--create-tables makes the tables",
            ErrorCause::NoColumn => {
                "a table with this name is there and is of another shape: give the sink a database of its own"
            }
            ErrorCause::DiskFull => {
                "make space: nothing is lost, the sink goes on from its cursors"
            }
            ErrorCause::DatabaseUrl
            | ErrorCause::Connection
            | ErrorCause::Transient
            | ErrorCause::Other => {
                return Self { cause, message };
            }
        };
        Self {
            cause,
            message: format!("{message}; {advice}"),
        }
    }

    /// Whether trying again may help without anybody's doing.
    pub(super) fn is_transient(&self) -> bool {
        matches!(
            self.cause,
            ErrorCause::Connection | ErrorCause::Transient | ErrorCause::DiskFull
        )
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error.cause {
            ErrorCause::Connection => Failure::Connect(error.message),
            ErrorCause::Access => Failure::Unauthorised(error.message),
            ErrorCause::DatabaseUrl
            | ErrorCause::NoDatabase
            | ErrorCause::NoTable
            | ErrorCause::NoColumn => Failure::Usage(error.message),
            ErrorCause::DiskFull | ErrorCause::Transient | ErrorCause::Other => {
                Failure::Server(error.message)
            }
        }
    }
}

/// A row for a statement: its columns by their names.
pub(super) type RowParams = Map<String, Value>;

/// The same of whatever has a member for each column.
pub(super) fn given<R: Serialize>(
    rows: impl IntoIterator<Item = R>,
) -> Result<Vec<RowParams>, Error> {
    let given = |row| match serde_json::to_value(row) {
        Ok(Value::Object(row)) => Ok(row),
        Ok(other) => Err(Error::new(ErrorCause::Other, format!("{other} is no row"))),
        Err(error) => Err(Error::new(ErrorCause::Other, error.to_string())),
    };
    rows.into_iter().map(given).collect()
}

/// Rows as a JSON array.
pub(super) fn in_json(rows: &[RowParams]) -> Result<String, Error> {
    serde_json::to_string(rows).map_err(|error| Error::new(ErrorCause::Other, error.to_string()))
}

/// One row of an answer, each column as text.
pub(super) type ResultRow = Vec<Option<String>>;

/// A connection.
pub(super) trait Database: Send {
    /// Runs a statement without rows.
    fn execute(&mut self, statement: &str) -> Result<(), Error>;

    /// Runs a statement on rows, and says how many rows of the database it changed.
    fn execute_with(&mut self, statement: &Statement, rows: Vec<RowParams>) -> Result<u64, Error>;

    /// Reads an answer.
    fn read(&mut self, statement: &str) -> Result<Vec<ResultRow>, Error>;
}
