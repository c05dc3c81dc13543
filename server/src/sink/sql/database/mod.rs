//! A database connection, independent of the database product.
//!
//! Invariant: every error is classified by its cause, which determines the advice in the message
//! and whether it is retried.

pub(super) mod mysql;
pub(super) mod postgres;
mod postgres_tls;

use serde::Serialize;
use serde_json::{Map, Value};

use super::dialect::Statement;
use crate::program::Failure;

/// A database error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(super) struct DatabaseError {
    pub(super) cause: ErrorCause,
    pub(super) message: String,
}

/// The kinds of database error.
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
    DiskFull,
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
            ErrorCause::DiskFull => {
                "free some disk space: nothing is lost, and the sink resumes from its cursors"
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

    /// Whether the sink should retry after this error.
    pub(super) fn is_transient(&self) -> bool {
        matches!(
            self.cause,
            ErrorCause::Connection | ErrorCause::Transient | ErrorCause::DiskFull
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
            | ErrorCause::NoColumn => Failure::Usage(error.message),
            ErrorCause::DiskFull | ErrorCause::Transient | ErrorCause::Other => {
                Failure::Server(error.message)
            }
        }
    }
}

/// The parameters of one row, by column name.
pub(super) type RowParams = Map<String, Value>;

/// Converts structs with one field per column to row parameters.
pub(super) fn given<R: Serialize>(
    rows: impl IntoIterator<Item = R>,
) -> Result<Vec<RowParams>, DatabaseError> {
    let given = |row| match serde_json::to_value(row) {
        Ok(Value::Object(row)) => Ok(row),
        Ok(other) => Err(DatabaseError::new(
            ErrorCause::Other,
            format!("{other} is not a row"),
        )),
        Err(error) => Err(DatabaseError::new(ErrorCause::Other, error.to_string())),
    };
    rows.into_iter().map(given).collect()
}

/// Rows as a JSON array.
pub(super) fn in_json(rows: &[RowParams]) -> Result<String, DatabaseError> {
    serde_json::to_string(rows)
        .map_err(|error| DatabaseError::new(ErrorCause::Other, error.to_string()))
}

/// One result row, with each column as text.
pub(super) type ResultRow = Vec<Option<String>>;

/// A connection.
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
}
