//! The SQL statements, in the MySQL/MariaDB and PostgreSQL dialects.
//!
//! Invariant: rows are always passed as parameters, so no string from a flow becomes part of a
//! statement's text.

use super::tables::{
    CURSORS, ColumnType, FLOWS, KEYS, LINES, MOVES, ORDERS, PROMOTIONS, SqlColumn, SqlTable, TABLES,
};

/// Detects reused order ids. If a stored order line was granted more than this many seconds before
/// a new grant with the same id, it belongs to an earlier order.
///
/// The threshold is safe because all parts of one order are granted together, and an id cannot be
/// reused until a minute after its order closed.
const FORMER_AFTER_S: u32 = 30;

/// An SQL dialect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    /// MySQL and MariaDB.
    MySql,
    /// PostgreSQL.
    Postgres,
}

/// A statement that takes rows as parameters.
#[derive(Debug)]
pub(super) enum Statement {
    /// Its one parameter is a JSON array of the rows.
    OfArray(String),
    /// Each value is a parameter. MySQL and MariaDB insert rows three times as fast this way.
    OfValues(Values),
}

/// The text before and after the `VALUES` rows of a multi-row statement.
#[derive(Debug)]
pub(super) struct Values {
    begin: String,
    end: String,
    pub(super) columns: &'static [SqlColumn],
}

impl Values {
    /// The statement text for `rows` rows.
    pub(super) fn of_rows(&self, rows: usize) -> String {
        let row = format!("({})", vec!["?"; self.columns.len()].join(","));
        format!("{} {}{}", self.begin, vec![row; rows].join(","), self.end)
    }
}

/// All statements that the sink runs.
#[derive(Debug)]
pub(super) struct Statements {
    /// Advances the cursors that still have their expected value (compare-and-set).
    pub(super) move_cursors: Statement,
    /// Inserts or overwrites cursors.
    pub(super) set_cursors: Statement,
    pub(super) add_flows: Statement,
    /// Upserts orders, unless the stored row comes from a later log entry.
    pub(super) put_orders: Statement,
    /// Removes the lines of earlier orders that had the same ids.
    pub(super) remove_former_lines: Statement,
    pub(super) put_lines: Statement,
    /// Subtracts released units from the lines of orders that stay open.
    pub(super) give_back: Statement,
    pub(super) put_promotions: Statement,
    /// Adds to the counters of existing promotions, and updates their terms.
    pub(super) change_promotions: Statement,
    pub(super) remove_orders: Statement,
    pub(super) remove_lines: Statement,
    pub(super) remove_promotions: Statement,
}

impl Dialect {
    fn type_of(self, holds: ColumnType) -> &'static str {
        // Use binary collations, so that ids that differ only in case or accents stay distinct.
        match (self, holds) {
            (Self::MySql, ColumnType::Id) => "VARCHAR(128) COLLATE utf8mb4_bin",
            (Self::MySql, ColumnType::Keyword) => "VARCHAR(64) COLLATE utf8mb4_bin",
            (Self::MySql, ColumnType::Title) => "VARCHAR(512) COLLATE utf8mb4_bin",
            (Self::MySql, ColumnType::Json) => "MEDIUMTEXT COLLATE utf8mb4_bin",
            (Self::MySql, ColumnType::Time) => "DATETIME(3)",
            (Self::Postgres, ColumnType::Id | ColumnType::Keyword) => "text COLLATE \"C\"",
            (Self::Postgres, ColumnType::Title | ColumnType::Json) => "text",
            (Self::Postgres, ColumnType::Time) => "timestamptz(3)",
            (_, ColumnType::Shard) => "SMALLINT",
            (_, ColumnType::Number) => "BIGINT",
            (_, ColumnType::Flag) => "BOOLEAN",
        }
    }

    /// The statements that create all missing tables.
    pub(super) fn schema(self) -> Vec<String> {
        TABLES
            .iter()
            .flat_map(|table| self.schema_of(table))
            .collect()
    }

    fn schema_of(self, table: &SqlTable) -> Vec<String> {
        let (name, lines) = (table.name, table.lines(|holds| self.type_of(holds)));
        let index = |columns: &&str| (table.index_name(columns), (*columns).to_owned());
        let indexes = table.indexes.iter().map(index);
        let begin = format!("CREATE TABLE IF NOT EXISTS {name} (\n{lines}");
        match self {
            Self::MySql => {
                let indexes = indexes.map(|(name, of)| format!(",\n  INDEX {name} ({of})"));
                let indexes: String = indexes.collect();
                vec![format!(
                    "{begin}{indexes}\n) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4"
                )]
            }
            Self::Postgres => {
                let index =
                    |(index, of)| format!("CREATE INDEX IF NOT EXISTS {index} ON {name} ({of})");
                let table = std::iter::once(format!("{begin}\n)"));
                table.chain(indexes.map(index)).collect()
            }
        }
    }

    /// An expression that turns the JSON parameter into a table `given` with the columns of
    /// `table`.
    fn given(self, table: &SqlTable) -> String {
        let column = |column: &SqlColumn| {
            let (name, holds) = (column.name, self.type_of(column.holds));
            match self {
                Self::MySql => format!("{name} {holds} PATH '$.{name}'"),
                Self::Postgres => format!("{name} {holds}"),
            }
        };
        let columns: Vec<String> = table.columns.iter().map(column).collect();
        let columns = columns.join(", ");
        match self {
            Self::MySql => format!("JSON_TABLE(?, '$[*]' COLUMNS({columns})) AS given"),
            Self::Postgres => format!("json_to_recordset($1::text::json) AS given({columns})"),
        }
    }

    /// An expression for a column's value in the incoming row of an upsert.
    fn of_new(self, column: &str) -> String {
        match self {
            Self::MySql => format!("VALUES({column})"),
            Self::Postgres => format!("excluded.{column}"),
        }
    }

    /// An `INSERT` statement, followed by the clause `end`.
    fn add(self, table: &SqlTable, end: String) -> Statement {
        let insert = format!("INSERT INTO {} ({})", table.name, table.names());
        match self {
            Self::MySql => Statement::OfValues(Values {
                begin: format!("{insert} VALUES"),
                end,
                columns: table.columns,
            }),
            Self::Postgres => {
                let (values, given) = (table.given(), self.given(table));
                Statement::OfArray(format!("{insert} SELECT {values} FROM {given}{end}"))
            }
        }
    }

    /// An upsert. If the row exists, `columns` are assigned in order.
    fn upsert(self, table: &SqlTable, columns: &[(&str, String)]) -> Statement {
        let set = columns
            .iter()
            .map(|(column, value)| format!("{column} = {value}"));
        let set = set.collect::<Vec<_>>().join(", ");
        let end = match self {
            Self::MySql => format!(" ON DUPLICATE KEY UPDATE {set}"),
            // Without a `WHERE` clause, `ON CONFLICT` could be parsed as a join condition.
            Self::Postgres => {
                format!(
                    " WHERE true ON CONFLICT ({}) DO UPDATE SET {set}",
                    table.key
                )
            }
        };
        self.add(table, end)
    }

    /// An upsert that replaces all columns.
    fn put(self, table: &SqlTable) -> Statement {
        let columns = table.columns.iter().map(|column| column.name);
        let columns: Vec<(&str, String)> = columns
            .map(|column| (column, self.of_new(column)))
            .collect();
        self.upsert(table, &columns)
    }

    /// An `UPDATE` of `table`, joined with the rows that are passed as a parameter. `of` defines
    /// the columns of those rows.
    fn update(self, table: &str, of: &SqlTable, on: &str, columns: &[(&str, String)]) -> Statement {
        let given = self.given(of);
        let set = columns.iter().map(|(column, value)| match self {
            Self::MySql => format!("{table}.{column} = {value}"),
            Self::Postgres => format!("{column} = {value}"),
        });
        let set: Vec<String> = set.collect();
        let set = set.join(", ");
        Statement::OfArray(match self {
            Self::MySql => format!("UPDATE {table} JOIN {given} ON {on} SET {set}"),
            Self::Postgres => format!("UPDATE {table} SET {set} FROM {given} WHERE {on}"),
        })
    }

    /// A `DELETE` from `table`, joined with the rows that are passed as a parameter. `of` defines
    /// the columns of those rows.
    fn remove(self, table: &str, of: &SqlTable, on: &str) -> Statement {
        let given = self.given(of);
        Statement::OfArray(match self {
            Self::MySql => format!("DELETE {table} FROM {table} JOIN {given} ON {on}"),
            Self::Postgres => format!("DELETE FROM {table} USING {given} WHERE {on}"),
        })
    }

    fn remove_former_lines(self) -> Statement {
        let before = match self {
            Self::MySql => format!("INTERVAL {FORMER_AFTER_S} SECOND"),
            Self::Postgres => format!("INTERVAL '{FORMER_AFTER_S} seconds'"),
        };
        let is_former = format!(
            "order_lines.order_id = given.order_id AND order_lines.granted_at < given.granted_at - {before}"
        );
        self.remove("order_lines", &LINES, &is_former)
    }

    /// All statements.
    pub(super) fn statements(self) -> Statements {
        Statements {
            move_cursors: self.update(
                "cursors",
                &MOVES,
                "cursors.shard = given.shard AND cursors.history = given.history \
                 AND cursors.flow_cursor = given.moved_from",
                &[
                    ("flow_cursor", "given.flow_cursor".to_owned()),
                    ("at", "given.at".to_owned()),
                ],
            ),
            set_cursors: self.put(&CURSORS),
            add_flows: self.add(&FLOWS, String::new()),
            put_orders: self.upsert(&ORDERS, &order_changes(|column| self.of_new(column))),
            remove_former_lines: self.remove_former_lines(),
            put_lines: self.put(&LINES),
            give_back: self.update(
                "order_lines",
                &LINES,
                "order_lines.order_id = given.order_id \
                 AND order_lines.promotion_id = given.promotion_id",
                &[(
                    "quantity",
                    "order_lines.quantity - given.quantity".to_owned(),
                )],
            ),
            put_promotions: self.put(&PROMOTIONS),
            change_promotions: self.update(
                "promotions",
                &PROMOTIONS,
                "promotions.promotion_id = given.promotion_id",
                &promotion_changes(),
            ),
            remove_orders: self.remove("orders", &KEYS, "orders.order_id = given.order_id"),
            remove_lines: self.remove(
                "order_lines",
                &KEYS,
                "order_lines.order_id = given.order_id",
            ),
            remove_promotions: self.remove(
                "promotions",
                &KEYS,
                "promotions.promotion_id = given.promotion_id",
            ),
        }
    }
}

/// The SQL assignments that merge an incoming order row into the stored one.
///
/// The row with the higher log index wins, because the flows of a multi-shard order can arrive in
/// any order. A row with `granted_at` comes from a grant, and resets the stored order.
fn order_changes(new: impl Fn(&str) -> String) -> Vec<(&'static str, String)> {
    let later = |column: &str, value: &str| {
        format!(
            "CASE WHEN {} < orders.log_index THEN orders.{column} ELSE {value} END",
            new("log_index")
        )
    };
    let given = |column: &'static str| (column, later(column, &new(column)));
    let given_or_known = |column: &'static str| {
        let value = format!("COALESCE({}, orders.{column})", new(column));
        (column, later(column, &value))
    };
    let given_or_known_since_the_grant = |column: &'static str| {
        let (granted_at, given) = (new("granted_at"), new(column));
        let value = format!(
            "CASE WHEN {granted_at} IS NULL THEN COALESCE({given}, orders.{column}) ELSE {given} END"
        );
        (column, later(column, &value))
    };
    vec![
        given("state"),
        given_or_known("pin"),
        given_or_known("ip"),
        given_or_known("channel"),
        given_or_known_since_the_grant("confirmed_at"),
        given_or_known_since_the_grant("returned_at"),
        given_or_known_since_the_grant("reason"),
        given_or_known("granted_at"),
        given_or_known("pay_by"),
        // Must be last: MySQL assigns columns in order, and the other assignments read this one.
        given("log_index"),
    ]
}

fn promotion_changes() -> Vec<(&'static str, String)> {
    let added = |column: &'static str| {
        let value = format!("promotions.{column} + given.{column}");
        (column, value)
    };
    let known = |column: &'static str| {
        let value = format!("COALESCE(given.{column}, promotions.{column})");
        (column, value)
    };
    // A row with new terms means that the promotion is open, even if it had ended. The stored value
    // is then overwritten.
    let known_unless_open = |column: &'static str| {
        let value = format!(
            "CASE WHEN given.terms IS NULL THEN COALESCE(given.{column}, promotions.{column}) \
             ELSE given.{column} END"
        );
        (column, value)
    };
    // Terms are replaced as a whole, so a missing price becomes NULL.
    let of_terms = |column: &'static str| {
        let value = format!(
            "CASE WHEN given.terms IS NULL THEN promotions.{column} ELSE given.{column} END"
        );
        (column, value)
    };
    vec![
        added("added"),
        added("remaining"),
        added("held"),
        added("confirmed"),
        added("granted"),
        added("returned"),
        known("stopped"),
        known_unless_open("closed"),
        known_unless_open("closed_at"),
        of_terms("title"),
        of_terms("starts_at"),
        of_terms("ends_at"),
        of_terms("price_cents"),
        of_terms("currency"),
        of_terms("terms"),
    ]
}
