//! PostgreSQL.

use std::collections::HashMap;
use std::path::PathBuf;
use std::time::Duration;

use postgres::config::SslMode;
use postgres::error::SqlState;
use postgres::{Client, Config, SimpleQueryMessage, Statement};

use super::postgres_tls::MakeTls;
use super::{Database, DatabaseError, ErrorCause, ResultRow, RowParams, in_json};
use crate::sink::sql::dialect::Statement as OnRows;

/// The connect timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Session settings. Times are in UTC. If a sink's machine crashes, TCP keepalives end the session
/// within 90 seconds, which releases the sink's lock.
const SESSION_SETUP: &str = "SET TIME ZONE 'UTC'; SET client_min_messages = warning; \
    SET tcp_keepalives_idle = 30; SET tcp_keepalives_interval = 10; SET tcp_keepalives_count = 6";

/// The URL parameter that names the CA file. The driver does not support it.
const CA_PARAMETER: &str = "sslrootcert";

/// A connection.
pub(crate) struct Postgres {
    client: Client,
    statements: HashMap<String, Statement>,
}

impl Postgres {
    /// Connects to the database at `url`.
    pub(crate) fn connect(url: &str, password: Option<&str>) -> Result<Self, DatabaseError> {
        let (url, authority) = split_ca_parameter(url);
        let mut config: Config = url.parse().map_err(|error| classify(&error))?;
        config.connect_timeout(CONNECT_TIMEOUT);
        config.application_name("qiang sink");
        if let Some(password) = password {
            config.password(password);
        }
        let tls = if authority.is_some() || config.get_ssl_mode() == SslMode::Require {
            config.ssl_mode(SslMode::Require);
            let tls = MakeTls::trusting(authority.as_deref());
            tls.map_err(|why| DatabaseError::new(ErrorCause::DatabaseUrl, why))?
        } else {
            config.ssl_mode(SslMode::Disable);
            MakeTls::no_roots()
        };
        let mut client = config.connect(tls).map_err(|error| classify(&error))?;
        client
            .batch_execute(SESSION_SETUP)
            .map_err(|error| classify(&error))?;
        Ok(Self {
            client,
            statements: HashMap::new(),
        })
    }

    fn prepared(&mut self, statement: &str) -> Result<Statement, DatabaseError> {
        if let Some(known) = self.statements.get(statement) {
            return Ok(known.clone());
        }
        let prepared = self
            .client
            .prepare(statement)
            .map_err(|error| classify(&error))?;
        let kept = prepared.clone();
        self.statements.insert(statement.to_owned(), kept);
        Ok(prepared)
    }
}

/// Splits a URL into the URL without the CA parameter and that parameter's value.
fn split_ca_parameter(url: &str) -> (String, Option<PathBuf>) {
    let Some((address, parameters)) = url.split_once('?') else {
        return (url.to_owned(), None);
    };
    let ca_file = |parameter: &&str| parameter.starts_with(CA_PARAMETER);
    let (authority, rest): (Vec<&str>, Vec<&str>) = parameters.split('&').partition(ca_file);
    let authority = authority.first().and_then(|given| given.split_once('='));
    let authority = authority.map(|(_, path)| PathBuf::from(path));
    (format!("{address}?{}", rest.join("&")), authority)
}

impl Database for Postgres {
    fn execute(&mut self, statement: &str) -> Result<(), DatabaseError> {
        let run = self.client.batch_execute(statement);
        run.map_err(|error| classify(&error))
    }

    fn execute_with(
        &mut self,
        statement: &OnRows,
        rows: Vec<RowParams>,
    ) -> Result<u64, DatabaseError> {
        let OnRows::OfArray(statement) = statement else {
            unreachable!("PostgreSQL takes rows as an array: see Dialect::add");
        };
        let prepared = self.prepared(statement)?;
        let run = self.client.execute(&prepared, &[&in_json(&rows)?]);
        run.map_err(|error| classify(&error))
    }

    fn read(&mut self, statement: &str) -> Result<Vec<ResultRow>, DatabaseError> {
        let response = self.client.simple_query(statement);
        let mut rows = Vec::new();
        for message in response.map_err(|error| classify(&error))? {
            if let SimpleQueryMessage::Row(row) = message {
                let text = |column| row.get(column).map(str::to_owned);
                rows.push((0..row.len()).map(text).collect());
            }
        }
        Ok(rows)
    }
}

/// Classifies an error by its SQLSTATE.
fn classify(error: &postgres::Error) -> DatabaseError {
    let Some(refused) = error.as_db_error() else {
        // The driver's own message only names the stage that failed, so use the innermost cause.
        let mut cause: &dyn std::error::Error = error;
        while let Some(deeper) = cause.source() {
            cause = deeper;
        }
        let cause_of = if error.to_string().contains("configuration")
            || error.to_string().contains("connection string")
        {
            ErrorCause::DatabaseUrl
        } else {
            ErrorCause::Connection
        };
        return DatabaseError::new(cause_of, cause.to_string());
    };
    let code = refused.code();
    let cause = match code.code().get(..2) {
        _ if *code == SqlState::INVALID_CATALOG_NAME => ErrorCause::NoDatabase,
        _ if *code == SqlState::INSUFFICIENT_PRIVILEGE => ErrorCause::Access,
        _ if *code == SqlState::UNDEFINED_TABLE => ErrorCause::NoTable,
        _ if *code == SqlState::UNDEFINED_COLUMN || *code == SqlState::DATATYPE_MISMATCH => {
            ErrorCause::NoColumn
        }
        _ if *code == SqlState::DISK_FULL => ErrorCause::DiskFull,
        Some("28") => ErrorCause::Access,
        // Connection errors, transaction conflicts, resource limits, and operator intervention.
        Some("08" | "40" | "53" | "55" | "57") => ErrorCause::Transient,
        _ => ErrorCause::Other,
    };
    DatabaseError::new(cause, format!("{} ({})", refused.message(), code.code()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ca_parameter_is_removed_from_the_url() {
        let url = "postgres://shop@db/shop?sslmode=require&sslrootcert=/etc/ca.pem";
        let (url, authority) = split_ca_parameter(url);
        assert_eq!(url, "postgres://shop@db/shop?sslmode=require");
        assert_eq!(authority, Some(PathBuf::from("/etc/ca.pem")));
        assert!(split_ca_parameter("postgres://shop@db/shop").1.is_none());
    }
}
