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

use std::ffi::OsStr;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::builder::{TypedValueParser, ValueParserFactory};
use clap::error::ErrorKind;
use qiang_api::secret_file;

use self::database::{Database, DatabaseError, mysql, postgres};
use self::dialect::Dialect;
use crate::program::Failure;
use crate::program::terminal::print_warning;

pub(super) use rebuild::{RebuiltState, read};
pub(super) use writer::{SqlWriter, WriterOptions};

/// The variable with the database's password.
const PASSWORD: &str = "QIANG_DATABASE_PASSWORD";

/// The default timeout of a database call, in seconds. Most calls take milliseconds, but the sink
/// may have to wait for another client's lock.
pub const DATABASE_TIMEOUT_S: u32 = 120;

/// A validated database URL. When it is displayed, any password in its parameters is hidden.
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

        let authority = rest.split(['/', '?']).next().unwrap_or_default();
        let user = authority.rsplit_once('@').map_or("", |(user, _)| user);

        // A `/` or a `?` in a password ends the authority early. Its start then looks like a port,
        // and the `@` is outside the value of a parameter.
        let after_authority = &rest[authority.len()..];
        let (path, parameters) = after_authority.split_once('?').unwrap_or((after_authority, ""));
        let first_name = parameters.split('=').next().unwrap_or_default();
        let port = authority.rsplit_once(':').and_then(|(_, ports)| ports.split(',').next());
        let is_bad_port =
            port.is_some_and(|port| port.parse::<u16>().is_err() && !port.ends_with(']'));
        let has_cut_password = path.contains('@')
            || first_name.contains('@')
            || is_bad_port && parameters.contains('@');
        if user.contains(':') || has_cut_password {
            return Err(format!(
                "a password in an address is visible to every user of this machine: give it in {PASSWORD} or --password-file. Write an @ in the database's name as %40"
            ));
        }

        let scheme = if dialect == Dialect::MySql { "mysql" } else { "postgres" };
        Ok(DatabaseUrl { url: format!("{scheme}://{rest}"), dialect })
    }
}

impl fmt::Display for DatabaseUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (address, parameters) = self.url.split_once('?').unwrap_or((&self.url, ""));
        f.write_str(address)?;

        let mut separator = '?';
        for parameter in parameters.split_terminator('&') {
            match parameter.split_once('=') {
                Some((name, _)) if name.to_lowercase().contains("pass") => {
                    write!(f, "{separator}{name}=***")?;
                }
                _ => write!(f, "{separator}{parameter}")?,
            }
            separator = '&';
        }
        Ok(())
    }
}

/// Parses a [`DatabaseUrl`] for clap. clap's own errors would quote the URL with its password.
#[derive(Debug, Clone)]
pub struct DatabaseUrlParser;

impl TypedValueParser for DatabaseUrlParser {
    type Value = DatabaseUrl;

    fn parse_ref(
        &self,
        command: &clap::Command,
        _: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<DatabaseUrl, clap::Error> {
        value.to_string_lossy().parse().map_err(|why| {
            let message = format!("invalid address of the database: {why}");
            command.clone().error(ErrorKind::ValueValidation, message)
        })
    }
}

impl ValueParserFactory for DatabaseUrl {
    type Parser = DatabaseUrlParser;

    fn value_parser() -> DatabaseUrlParser {
        DatabaseUrlParser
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
        let password = login.current_password();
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
    /// The password at the start.
    password: Option<String>,
    password_file: Option<PathBuf>,
    /// A call fails if the database does not respond within this time.
    timeout: Duration,
}

impl DatabaseLogin {
    /// Reads the password from a file, or else from the environment.
    pub fn new(password_file: Option<&PathBuf>, timeout_s: u32) -> Result<Self, Failure> {
        let timeout = Duration::from_secs(timeout_s.into());
        let password = password(password_file)?;
        Ok(DatabaseLogin { password, password_file: password_file.cloned(), timeout })
    }

    /// The password for a new connection. The file is read again, because the password may have
    /// been rotated since the start.
    fn current_password(&self) -> Option<String> {
        // A pipe, as in `<(command)`, can be read only once.
        let Some(path) = self.password_file.as_ref().filter(|path| path.is_file()) else {
            return self.password.clone();
        };

        password(Some(path)).unwrap_or_else(|failure| {
            print_warning(format_args!("{failure}; using the password from the start"));
            self.password.clone()
        })
    }
}

fn password(file: Option<&PathBuf>) -> Result<Option<String>, Failure> {
    let Some(path) = file else {
        return Ok(std::env::var(PASSWORD).ok());
    };

    let text = secret_file::read(path).map_err(|error| {
        Failure::Usage(format!("cannot read the password from {}: {error}", path.display()))
    })?;
    Ok(Some(text.trim_end_matches(['\n', '\r']).to_owned()))
}

#[cfg(test)]
mod tests {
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
        ] {
            let command = clap::Command::new("sink");
            let why = DatabaseUrlParser.parse_ref(&command, None, OsStr::new(wrong));
            let why = why.unwrap_err().to_string();
            assert!(!why.contains("secret"), "{why}");
        }
    }

    #[test]
    fn a_password_among_the_parameters_is_not_shown() {
        let url = "postgres://shop@db/shop?port=5&password=secret&sslmode=require";
        let shown = url.parse::<DatabaseUrl>().unwrap().to_string();
        assert_eq!(shown, url.replace("secret", "***"));
    }
}
