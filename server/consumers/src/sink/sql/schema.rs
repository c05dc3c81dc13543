//! Creates, checks and migrates the tables, and reads rows from them.
//!
//! Invariant: a migration only adds tables, and columns that are nullable or have a default. So
//! older readers of the tables keep working, and an older sink can still write to them.

use super::columns::TableRow;
use super::database::{Database, DatabaseError, ErrorCause};
use super::dialect::Dialect;
use super::tables::{FIRST_TABLES, FlowRow, LATER_TABLES, SqlColumn, SqlTable};
use crate::program::terminal::print_stderr;

/// How many rows one query reads when a table is scanned.
pub(super) const PAGE_ROWS: usize = 2000;

/// The statements that create all missing tables.
pub(super) fn create_statements(dialect: Dialect) -> Vec<String> {
    FIRST_TABLES.into_iter().chain(LATER_TABLES).flat_map(|table| dialect.create(table)).collect()
}

/// The tables as they exist in a database.
#[derive(Debug)]
pub(super) struct SqlSchema {
    pub(super) dialect: Dialect,
    /// The columns that a migration would add, each with the name of its table.
    missing: Vec<(&'static str, &'static SqlColumn)>,
    missing_tables: Vec<&'static SqlTable>,
}

impl SqlSchema {
    /// Checks that the tables exist, and finds out what a migration would add. It must run outside
    /// a transaction.
    pub(super) fn inspect(
        database: &mut dyn Database,
        dialect: Dialect,
    ) -> Result<Self, DatabaseError> {
        let mut missing_tables = Vec::new();
        let mut tables = FIRST_TABLES.to_vec();
        for table in LATER_TABLES {
            if lacks(database, table, "1", ErrorCause::NoTable)? {
                missing_tables.push(table);
            } else {
                tables.push(table);
            }
        }

        let mut missing = Vec::new();
        for table in tables {
            if !lacks(database, table, &table.names(), ErrorCause::NoColumn)? {
                continue;
            }

            for column in table.columns {
                match probe(database, table, column.name) {
                    Err(error)
                        if column.in_old_rows.is_some() && error.cause == ErrorCause::NoColumn =>
                    {
                        missing.push((table.name, column));
                    }
                    probed => probed?,
                }
            }
        }

        Ok(SqlSchema { dialect, missing, missing_tables })
    }

    pub(super) fn has(&self, table: &SqlTable) -> bool {
        self.missing_tables.iter().all(|missing| missing.name != table.name)
    }

    /// Adds the missing columns and tables. It may be interrupted and repeated.
    pub(super) fn migrate(&mut self, database: &mut dyn Database) -> Result<(), DatabaseError> {
        let mut statements = Vec::new();
        for table in FIRST_TABLES.into_iter().chain(LATER_TABLES) {
            let columns: Vec<&SqlColumn> = self
                .missing
                .iter()
                .filter(|(table_name, _)| *table_name == table.name)
                .map(|(_, column)| *column)
                .collect();
            if !columns.is_empty() {
                statements.push(self.dialect.add_columns(table, &columns));
            }
        }

        for table in &self.missing_tables {
            statements.extend(self.dialect.create(table));
        }

        for (done, statement) in statements.iter().enumerate() {
            database.execute(statement).map_err(|mut error| {
                if error.cause == ErrorCause::Access {
                    error.message = format!(
                        "cannot migrate the tables: {}. Or run these statements as the tables' owner:\n{};",
                        error.message,
                        statements[done..].join(";\n")
                    );
                }
                error
            })?;
        }

        if !statements.is_empty() {
            print_stderr("the tables of an earlier version were migrated");
        }

        self.missing.clear();
        self.missing_tables.clear();
        Ok(())
    }

    /// Reads rows. `rest` is the SQL after `FROM table`. A column that the database does not have
    /// yet has the value that a migration would give it.
    pub(super) fn select<R: TableRow>(
        &self,
        database: &mut dyn Database,
        rest: &str,
    ) -> Result<Vec<R>, DatabaseError> {
        let table = R::TABLE.name;
        let read = |column: &SqlColumn| {
            let is_missing = self
                .missing
                .iter()
                .any(|(table_name, missing)| *table_name == table && missing.name == column.name);
            match column.in_old_rows {
                Some(value) if is_missing => value.to_owned(),
                _ => self.dialect.read(column),
            }
        };

        let columns: Vec<String> = R::TABLE.columns.iter().map(read).collect();
        let rows = database.read(&format!("SELECT {} FROM {table} {rest}", columns.join(", ")))?;
        rows.into_iter().map(R::read).collect()
    }

    /// Reads the rows that have one of `keys` in the table's first column.
    pub(super) fn select_by_key<'a, R: TableRow>(
        &self,
        database: &mut dyn Database,
        keys: impl Iterator<Item = &'a str>,
    ) -> Result<Vec<R>, DatabaseError> {
        self.select_by(database, R::TABLE.columns[0].name, keys)
    }

    /// Reads the rows that have one of `keys` in `column`.
    pub(super) fn select_by<'a, R: TableRow>(
        &self,
        database: &mut dyn Database,
        column: &str,
        keys: impl Iterator<Item = &'a str>,
    ) -> Result<Vec<R>, DatabaseError> {
        let keys: Vec<String> = keys.map(|key| self.dialect.literal(key)).collect();
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        self.select(database, &format!("WHERE {column} IN ({})", keys.join(", ")))
    }

    /// Reads the next flows of a shard.
    pub(super) fn flows_after(
        &self,
        database: &mut dyn Database,
        shard: u16,
        after: u64,
        limit: usize,
    ) -> Result<Vec<FlowRow>, DatabaseError> {
        let rest = format!(
            "WHERE shard = {shard} AND flow_cursor > {after} ORDER BY flow_cursor LIMIT {limit}"
        );
        self.select(database, &rest)
    }

    /// Reads the rows that meet `condition`, and calls `each` with every page. The table's primary
    /// key must be a single id column. `key_of` returns that id for a row.
    pub(super) fn scan<R: TableRow, E: From<DatabaseError>>(
        &self,
        database: &mut dyn Database,
        condition: &str,
        key_of: fn(&R) -> &str,
        mut each: impl FnMut(&mut dyn Database, Vec<R>) -> Result<(), E>,
    ) -> Result<(), E> {
        let key = R::TABLE.key;
        let mut after = String::new();
        loop {
            let rest = format!("WHERE ({condition}){after} ORDER BY {key} LIMIT {PAGE_ROWS}");
            let rows: Vec<R> = self.select(database, &rest)?;
            let Some(last) = rows.last() else {
                return Ok(());
            };

            after = format!(" AND {key} > {}", self.dialect.literal(key_of(last)));
            each(database, rows)?;
        }
    }
}

fn probe(
    database: &mut dyn Database,
    table: &SqlTable,
    columns: &str,
) -> Result<(), DatabaseError> {
    let query = format!("SELECT {columns} FROM {} WHERE 1 = 0", table.name);
    database.read(&query).map(drop)
}

/// Whether selecting the columns fails with this cause.
fn lacks(
    database: &mut dyn Database,
    table: &SqlTable,
    columns: &str,
    cause: ErrorCause,
) -> Result<bool, DatabaseError> {
    match probe(database, table, columns) {
        Err(error) if error.cause == cause => Ok(true),
        probed => probed.map(|()| false),
    }
}
