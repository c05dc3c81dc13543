//! The database sink.
//!
//! - `tables` defines the tables, `rows` the row types and `dialect` the SQL. `schema` creates,
//!   migrates and reads the tables over a `database` connection.
//! - `writer` runs the database sessions. In a session, `pipeline` reads the `feed`, converts flows
//!   to rows with `changes`, and writes each `batch`. A batch also advances the `position`.
//! - `start` makes new or older tables match the cluster at one log entry. To do so, `repair`
//!   compares them with a `snapshot` of the cluster. `reconcile` does the same after a restore or a
//!   gap in the feed, once the checks in `safeguards` have passed.
//! - `erasure` overwrites an erased buyer in the rows that `buyer_index` finds.
//! - `reuse` renames the rows of a purged order or promotion before its id is used again.
//! - `money` and `pools` compute the columns for revenue, refunds and the units in pools.
//! - `rebuild` reconstructs a cluster's state from the tables.
//!
//! Invariant: each transaction writes complete log entries, and advances the cursors past them by
//! compare-and-set. Each flow is therefore applied exactly once, despite crashes or concurrent
//! sinks. The tables show a state that the cluster once had.

mod batch;
mod buyer_index;
mod changes;
mod columns;
mod database;
mod dialect;
mod erasure;
mod feed;
mod line_changes;
mod money;
mod pipeline;
mod pools;
mod position;
mod rebuild;
mod reconcile;
mod repair;
mod reuse;
mod rows;
mod safeguards;
mod schema;
mod snapshot;
mod start;
mod stocks;
mod tables;
mod writer;

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::builder::ValueParserFactory;

use self::database::{Database, DatabaseError, mysql, postgres};
use self::dialect::Dialect;
use crate::program::url_secrets::{UrlParser, UrlParts, password_refusal};
use crate::program::{Failure, Password};

pub(super) use rebuild::{RebuiltState, read};
pub(super) use writer::{SqlWriter, WriterOptions};

/// The variable with the database's password.
const PASSWORD: &str = "QIANG_DATABASE_PASSWORD";

/// The default timeout of a database call, in seconds. Most calls take milliseconds, but the sink
/// may have to wait for another client's lock.
pub const DATABASE_TIMEOUT_S: u32 = 120;

/// A validated database URL. It has no password, so it may be displayed.
#[derive(Debug, Clone)]
pub struct DatabaseUrl {
    url: String,
    dialect: Dialect,
}

impl FromStr for DatabaseUrl {
    type Err = String;

    fn from_str(url: &str) -> Result<Self, String> {
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let dialect = match scheme {
            "mysql" | "mariadb" => Dialect::MySql,
            "postgres" | "postgresql" => Dialect::Postgres,
            _ => {
                return Err(
                    "write mysql://USER@HOST/DATABASE or postgres://USER@HOST/DATABASE".to_owned()
                );
            }
        };

        // libpq and its relatives have `password`, `sslpassword` and `pass`.
        let parts = UrlParts::split(rest, PASSWORD)?;
        if parts.parameters().any(|(name, _)| name.to_lowercase().contains("pass")) {
            return Err(password_refusal(PASSWORD));
        }

        let scheme = if dialect == Dialect::MySql { "mysql" } else { "postgres" };
        Ok(DatabaseUrl { url: format!("{scheme}://{rest}"), dialect })
    }
}

impl fmt::Display for DatabaseUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

impl ValueParserFactory for DatabaseUrl {
    type Parser = UrlParser<Self>;

    fn value_parser() -> Self::Parser {
        UrlParser::default()
    }
}

impl DatabaseUrl {
    /// The SQL script that creates the tables.
    pub fn schema(&self) -> String {
        schema::create_statements(self.dialect)
            .into_iter()
            .map(|statement| statement + ";\n")
            .collect()
    }

    fn connect(&self, login: &DatabaseLogin) -> Result<Box<dyn Database>, DatabaseError> {
        let password = login.password.current();
        let password = password.as_deref();
        let timeout = login.timeout;
        let connected: Result<Box<dyn Database>, DatabaseError> = match self.dialect {
            Dialect::MySql => mysql::MySql::connect(&self.url, password, timeout)
                .map(|database| Box::new(database) as _),
            Dialect::Postgres => postgres::Postgres::connect(&self.url, password, timeout)
                .map(|database| Box::new(database) as _),
        };

        connected.map_err(|mut error| {
            error.message = format!("cannot connect to {self}: {}", error.message);
            error
        })
    }
}

/// How to connect to a database, apart from its URL.
pub struct DatabaseLogin {
    password: Password,
    /// A call fails if the database does not respond within this time.
    timeout: Duration,
}

impl DatabaseLogin {
    /// Reads the password from a file, or else from the environment.
    pub fn new(password_file: Option<&PathBuf>, timeout_s: u32) -> Result<Self, Failure> {
        let timeout = Duration::from_secs(timeout_s.into());
        let password = Password::read(password_file.map(PathBuf::as_path), PASSWORD)?;
        Ok(DatabaseLogin { password, timeout })
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;

    use clap::builder::TypedValueParser;

    use super::*;

    #[test]
    fn an_address_names_a_database_and_no_password() {
        let address: DatabaseUrl = "mariadb://shop@db:3306/shop".parse().unwrap();
        assert_eq!(address.url, "mysql://shop@db:3306/shop");
        assert!("postgres://db:5432/shop?user=shop@db".parse::<DatabaseUrl>().is_ok());
        for wrong in [
            "redis://db",
            "shop",
            "mysql://shop:secret@db/shop",
            "mysql://shop:secret/1@db/shop",
            "postgres://shop:secret?@db/shop",
            "mysql://shop:12/secret@db/shop",
            "postgres://shop:12?secret@db/shop",
            "postgres://shop@db/shop?port=5&password=secret&sslmode=require",
        ] {
            let command = clap::Command::new("sink");
            let why = DatabaseUrl::value_parser().parse_ref(&command, None, OsStr::new(wrong));
            let why = why.unwrap_err().to_string();
            assert!(!why.contains("secret"), "{why}");
        }
    }
}
