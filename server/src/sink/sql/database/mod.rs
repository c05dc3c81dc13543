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
#[error("{told}")]
pub(super) struct Error {
    pub(super) cause: Cause,
    pub(super) told: String,
}

/// The causes that are told apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// What the address names cannot be used.
    Address,
    /// Nobody answers, or the connection broke.
    Connection,
    /// User, password or rights.
    Access,
    NoDatabase,
    NoTable,
    NoColumn,
    DiskFull,
    /// It was in the way of others, or is being restarted: the same may succeed.
    Passing,
    Other,
}

impl Error {
    pub(super) fn new(cause: Cause, told: impl Into<String>) -> Self {
        let told = told.into();
        let advice = match cause {
            Cause::Access => {
                "is the password right in QIANG_DATABASE_PASSWORD or --password-file, and has the user all rights on the database?"
            }
            Cause::NoDatabase => "create it, or name another at the end of the address",
            Cause::NoTable => "--create-tables makes the tables",
            Cause::NoColumn => {
                "a table with this name is there and is of another shape: give the sink a database of its own"
            }
            Cause::DiskFull => "make space: nothing is lost, the sink goes on from its cursors",
            Cause::Address | Cause::Connection | Cause::Passing | Cause::Other => {
                return Self { cause, told };
            }
        };
        Self {
            cause,
            told: format!("{told}; {advice}"),
        }
    }

    /// Whether trying again may help without anybody's doing.
    pub(super) fn may_pass(&self) -> bool {
        matches!(
            self.cause,
            Cause::Connection | Cause::Passing | Cause::DiskFull
        )
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error.cause {
            Cause::Connection => Failure::Connect(error.told),
            Cause::Access => Failure::Unauthorised(error.told),
            Cause::Address | Cause::NoDatabase | Cause::NoTable | Cause::NoColumn => {
                Failure::Usage(error.told)
            }
            Cause::DiskFull | Cause::Passing | Cause::Other => Failure::Server(error.told),
        }
    }
}

/// A row for a statement: its columns by their names.
pub(super) type Given = Map<String, Value>;

/// The same of whatever has a member for each column.
pub(super) fn given<R: Serialize>(rows: impl IntoIterator<Item = R>) -> Result<Vec<Given>, Error> {
    let given = |row| match serde_json::to_value(row) {
        Ok(Value::Object(row)) => Ok(row),
        Ok(other) => Err(Error::new(Cause::Other, format!("{other} is no row"))),
        Err(error) => Err(Error::new(Cause::Other, error.to_string())),
    };
    rows.into_iter().map(given).collect()
}

/// Rows as a JSON array.
pub(super) fn in_json(rows: &[Given]) -> Result<String, Error> {
    serde_json::to_string(rows).map_err(|error| Error::new(Cause::Other, error.to_string()))
}

/// One row of an answer, each column as text.
pub(super) type Row = Vec<Option<String>>;

/// A connection.
pub(super) trait Database: Send {
    /// Runs a statement without rows.
    fn execute(&mut self, statement: &str) -> Result<(), Error>;

    /// Runs a statement on rows, and says how many rows of the database it changed.
    fn execute_with(&mut self, statement: &Statement, rows: Vec<Given>) -> Result<u64, Error>;

    /// Reads an answer.
    fn read(&mut self, statement: &str) -> Result<Vec<Row>, Error>;
}
