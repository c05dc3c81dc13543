//! The statements, in the words of MySQL, with MariaDB, and of PostgreSQL.
//!
//! Invariant: the rows that a statement takes are its parameters. So no text of a flow is ever a
//! part of a statement.

use super::tables::{
    CURSORS, Column, ColumnType, FLOWS, KEYS, LINES, MOVES, ORDERS, PROMOTIONS, TABLES, Table,
};

/// How long ago the lines of an order must have been granted, in seconds, to be those of an earlier
/// order with the same id: an id can come again a minute after its order was closed, or later. The
/// parts of one order are granted together.
const FORMER_AFTER_S: u32 = 30;

/// Whose words.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    /// MySQL and MariaDB.
    MySql,
    /// PostgreSQL.
    Postgres,
}

/// A statement on rows.
#[derive(Debug)]
pub(super) enum Statement {
    /// Its one parameter is a JSON array of the rows.
    OfArray(String),
    /// Each value is a parameter. MySQL and MariaDB add rows three times as fast by these.
    OfValues(Values),
}

/// What is around the rows of a statement that has a parameter for each value.
#[derive(Debug)]
pub(super) struct Values {
    begin: String,
    end: String,
    pub(super) columns: &'static [Column],
}

impl Values {
    /// The statement for so many rows.
    pub(super) fn of_rows(&self, rows: usize) -> String {
        let row = format!("({})", vec!["?"; self.columns.len()].join(","));
        format!("{} {}{}", self.begin, vec![row; rows].join(","), self.end)
    }
}

/// What the sink says to a database.
#[derive(Debug)]
pub(super) struct Statements {
    /// Moves the cursors that still are where they were.
    pub(super) move_cursors: Statement,
    /// Sets cursors, whether they are there or not.
    pub(super) set_cursors: Statement,
    pub(super) add_flows: Statement,
    /// Sets orders to their last state, unless a later one is known.
    pub(super) put_orders: Statement,
    /// Removes the lines of earlier orders that had the ids of these.
    pub(super) remove_former_lines: Statement,
    pub(super) put_lines: Statement,
    /// Takes units out of the lines of orders that go on.
    pub(super) give_back: Statement,
    pub(super) put_promotions: Statement,
    /// Adds to the counters of promotions that are there, and takes over terms that are new.
    pub(super) change_promotions: Statement,
    pub(super) remove_orders: Statement,
    pub(super) remove_lines: Statement,
    pub(super) remove_promotions: Statement,
}

impl Dialect {
    fn type_of(self, holds: ColumnType) -> &'static str {
        // Ids are compared by their bytes: those that look alike are not the same.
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

    /// The statements that make all tables that are not there.
    pub(super) fn schema(self) -> Vec<String> {
        TABLES
            .iter()
            .flat_map(|table| self.schema_of(table))
            .collect()
    }

    fn schema_of(self, table: &Table) -> Vec<String> {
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

    /// The parameter as a table `given` with the columns of `table`.
    fn given(self, table: &Table) -> String {
        let column = |column: &Column| {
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

    /// What a column has in the row that an upsert was given.
    fn of_new(self, column: &str) -> String {
        match self {
            Self::MySql => format!("VALUES({column})"),
            Self::Postgres => format!("excluded.{column}"),
        }
    }

    /// Adds rows, with `end` after them.
    fn add(self, table: &Table, end: String) -> Statement {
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

    /// Adds rows. Where one is there, its columns are set one after the other.
    fn upsert(self, table: &Table, columns: &[(&str, String)]) -> Statement {
        let set = columns
            .iter()
            .map(|(column, value)| format!("{column} = {value}"));
        let set = set.collect::<Vec<_>>().join(", ");
        let end = match self {
            Self::MySql => format!(" ON DUPLICATE KEY UPDATE {set}"),
            // Without a condition, the conflict could be taken for that of a join.
            Self::Postgres => {
                format!(
                    " WHERE true ON CONFLICT ({}) DO UPDATE SET {set}",
                    table.key
                )
            }
        };
        self.add(table, end)
    }

    /// Adds rows, or puts them in the place of those that are there.
    fn put(self, table: &Table) -> Statement {
        let columns = table.columns.iter().map(|column| column.name);
        let columns: Vec<(&str, String)> = columns
            .map(|column| (column, self.of_new(column)))
            .collect();
        self.upsert(table, &columns)
    }

    /// Changes the rows of `table` that meet the condition with any of `of`.
    fn update(self, table: &str, of: &Table, on: &str, columns: &[(&str, String)]) -> Statement {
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

    /// Removes the rows of `table` that meet the condition with any of `of`.
    fn remove(self, table: &str, of: &Table, on: &str) -> Statement {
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

/// How an order that is there takes over what is given. The parts of an order are on several
/// shards, whose flows come here in any order, so the later entry of the log wins. A grant, which
/// alone has the time of it, begins the order anew.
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
        // Last: MySQL sets one column after the other, and the others look at it.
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
    // Other terms only an open promotion gets: one that had ended goes on by them.
    let known_unless_open = |column: &'static str| {
        let value = format!(
            "CASE WHEN given.terms IS NULL THEN COALESCE(given.{column}, promotions.{column}) \
             ELSE given.{column} END"
        );
        (column, value)
    };
    // Terms come as a whole: a price that is absent is none.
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
