//! The SQL statements, in the MySQL/MariaDB and PostgreSQL dialects.
//!
//! Invariant: strings are passed as parameters or in hexadecimal, so no string from a flow can
//! change the meaning of a statement.

use super::tables::{
    BUYER_INDEX, CURSORS, ColumnType, ERASURES, FLOWS, KEYS, LINES, MOVES, ORDERS, PROMOTIONS,
    RENAMES, SINK_STATE, SqlColumn, SqlTable,
};

/// Detects the lines of an order that is replaced without a rename, as one that a restore has lost.
/// If a stored order line was granted more than this many seconds before a new order with the same
/// id, it belongs to an earlier order.
///
/// The threshold is safe because all parts of one order are granted together, and an id cannot be
/// reused until a minute after its order closed. An order that is held again rewrites all its
/// lines, so the threshold does not matter for it.
pub(super) const FORMER_AFTER_S: u32 = 30;

/// Joins `order_lines` with given lines.
const IS_LINE: &str =
    "order_lines.order_id = given.order_id AND order_lines.promotion_id = given.promotion_id";

/// Joins `buyer_index` with given entries.
const IS_BUYER_ENTRY: &str =
    "buyer_index.buyer_key = given.buyer_key AND buyer_index.buyer_order_id = given.buyer_order_id";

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
pub(super) struct Statement {
    pub(super) text: StatementText,
    /// The columns of each row.
    pub(super) columns: &'static [SqlColumn],
}

/// The text of a statement. The variants differ in how rows are passed.
#[derive(Debug)]
pub(super) enum StatementText {
    /// The text is the same for any number of rows. MySQL takes one JSON array of the rows, and
    /// PostgreSQL takes one array per column.
    OfArray(String),
    /// A multi-row `INSERT`, as the text before and after its `VALUES` rows. Each value is a
    /// separate parameter. MySQL and MariaDB insert three times as fast this way as from JSON.
    OfValues { begin: String, end: String },
}

/// All statements that take rows. `put` inserts or replaces whole rows.
#[derive(Debug)]
pub(super) struct Statements {
    /// Advances the feed's cursor if it still has its expected value (compare-and-set).
    pub(super) move_feed_cursor: Statement,
    /// Advances the shards' cursors, also by compare-and-set.
    pub(super) move_cursors: Statement,
    pub(super) put_cursors: Statement,
    pub(super) put_state: Statement,
    pub(super) add_flows: Statement,
    pub(super) put_orders: Statement,
    /// Updates the given columns of orders. Inserts the orders that have no row.
    pub(super) change_orders: Statement,
    /// Clears `confirmed_at`.
    pub(super) clear_payments: Statement,
    pub(super) purge_orders: Statement,
    /// Clears some of `pin`, `granted_pin` and `ip`.
    pub(super) erase_orders: Statement,
    /// Clears `key_hashes` in the lines of each order whose IP address is erased.
    pub(super) erase_keys: Statement,
    pub(super) put_flows: Statement,
    pub(super) put_buyers: Statement,
    pub(super) remove_orders: Statement,
    /// Removes the lines of earlier orders that had the same ids.
    pub(super) remove_former_lines: Statement,
    pub(super) remove_lines: Statement,
    pub(super) put_lines: Statement,
    /// Like `put_lines`, but keeps the stored `key_hashes`.
    pub(super) exchange_lines: Statement,
    /// Subtracts released units from lines, and sets their flags and `refunds`.
    pub(super) give_back: Statement,
    pub(super) set_pooled_quantities: Statement,
    /// Sets a line's `refunded_cents` if the line's currency matches the given one.
    pub(super) refund_lines: Statement,
    pub(super) put_promotions: Statement,
    /// Adds to the counters of existing promotions, and updates their terms.
    pub(super) change_promotions: Statement,
    pub(super) remove_promotions: Statement,
    pub(super) remove_buyers: Statement,
    /// A query for those of the given ids whose order is marked as purged.
    pub(super) purged_orders: Statement,
    pub(super) rename_orders: Statement,
    /// Also clears `key_hashes`, which only a live order needs. With `--types`, no row may name the
    /// account that added a key, so its erasure would not find the renamed order.
    pub(super) rename_order_lines: Statement,
    /// Sets the column `order_id`. The JSON stays as the node sent it.
    pub(super) rename_flows: Statement,
    /// Also marks each promotion as purged at the given time, unless it is marked.
    pub(super) rename_promotions: Statement,
}

impl Statement {
    fn of_array(table: &SqlTable, text: String) -> Self {
        Statement { text: StatementText::OfArray(text), columns: table.columns }
    }
}

impl Dialect {
    fn type_of(self, holds: ColumnType) -> &'static str {
        // Use binary collations, so that ids that differ only in case or accents stay distinct.
        match (self, holds) {
            (Self::MySql, ColumnType::Id) => "VARCHAR(128) COLLATE utf8mb4_bin",
            (Self::MySql, ColumnType::Keyword) => "VARCHAR(64) COLLATE utf8mb4_bin",
            (Self::MySql, ColumnType::Title) => "VARCHAR(512) COLLATE utf8mb4_bin",
            (Self::MySql, ColumnType::LongText) => "MEDIUMTEXT COLLATE utf8mb4_bin",
            (Self::MySql, ColumnType::Time) => "DATETIME(3)",
            (Self::Postgres, ColumnType::Id | ColumnType::Keyword) => "text COLLATE \"C\"",
            (Self::Postgres, ColumnType::Title | ColumnType::LongText) => "text",
            (Self::Postgres, ColumnType::Time) => "timestamptz(3)",
            (_, ColumnType::SmallNumber) => "SMALLINT",
            (_, ColumnType::Number) => "BIGINT",
            (_, ColumnType::Flag) => "BOOLEAN",
        }
    }

    /// A string literal.
    pub(super) fn literal(self, text: &str) -> String {
        let hex = hex::encode(text);
        match self {
            Self::MySql => format!("_utf8mb4 X'{hex}'"),
            Self::Postgres => format!("convert_from(decode('{hex}', 'hex'), 'UTF8')"),
        }
    }

    /// A literal for a time in UTC, in the format that the sink writes.
    pub(super) fn time_literal(self, time: &str) -> String {
        match self {
            Self::MySql => format!("CAST({} AS DATETIME(3))", self.literal(time)),
            Self::Postgres => {
                format!("CAST({} AS timestamptz)", self.literal(&format!("{time}+00")))
            }
        }
    }

    /// An expression that reads a column. Times are returned in the format that the sink writes,
    /// regardless of the session's `DateStyle` and time zone.
    pub(super) fn read(self, column: &SqlColumn) -> String {
        let name = column.name;
        match (self, column.holds) {
            (Self::Postgres, ColumnType::Time) => {
                format!("to_char({name} AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS.MS')")
            }
            _ => name.to_owned(),
        }
    }

    /// The statements that start a read-only transaction which sees the tables at one moment.
    pub(super) fn begin_snapshot(self) -> &'static [&'static str] {
        match self {
            Self::MySql => &[
                "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ",
                "START TRANSACTION READ ONLY, WITH CONSISTENT SNAPSHOT",
            ],
            Self::Postgres => &["BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY"],
        }
    }

    /// The statement that adds columns to a table.
    pub(super) fn add_columns(self, table: &SqlTable, columns: &[&SqlColumn]) -> String {
        let add = |column: &&SqlColumn| {
            let name = column.name;
            let sql_type = self.type_of(column.holds);
            format!("ADD COLUMN {name} {sql_type}{}", column.constraints())
        };
        let columns: Vec<String> = columns.iter().map(add).collect();
        format!("ALTER TABLE {} {}", table.name, columns.join(", "))
    }

    /// The statements that create a table and its indexes, if they are missing.
    pub(super) fn create(self, table: &SqlTable) -> Vec<String> {
        let name = table.name;
        let lines = table.lines(|holds| self.type_of(holds));
        let index = |columns: &&str| (table.index_name(columns), (*columns).to_owned());
        let indexes = table.indexes.iter().map(index);
        let begin = format!("CREATE TABLE IF NOT EXISTS {name} (\n{lines}");

        match self {
            Self::MySql => {
                let indexes = indexes
                    .map(|(name, columns)| format!(",\n  INDEX {name} ({columns})"))
                    .collect::<Vec<_>>()
                    .concat();
                vec![format!("{begin}{indexes}\n) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4")]
            }

            Self::Postgres => {
                let index = |(index, columns)| {
                    format!("CREATE INDEX IF NOT EXISTS {index} ON {name} ({columns})")
                };
                std::iter::once(format!("{begin}\n)")).chain(indexes.map(index)).collect()
            }
        }
    }

    /// An expression that turns the parameters into a table `given` with the columns of `table`.
    fn given(self, table: &SqlTable) -> String {
        let column = |(column, number): (&SqlColumn, usize)| {
            let name = column.name;
            match self {
                Self::MySql => format!("{name} {} PATH '$.{name}'", self.type_of(column.holds)),
                // The subquery hides the array's length from the planner, which then uses an index.
                // If it knew that there are thousands of rows, it would scan the whole table.
                Self::Postgres => format!("unnest((SELECT ${number})) AS {name}"),
            }
        };

        let columns = table.columns.iter().zip(1..).map(column).collect::<Vec<_>>().join(", ");
        match self {
            Self::MySql => format!("JSON_TABLE(?, '$[*]' COLUMNS({columns})) AS given"),
            Self::Postgres => format!("(SELECT {columns}) AS given"),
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
        let text = match self {
            Self::MySql => StatementText::OfValues { begin: format!("{insert} VALUES"), end },
            Self::Postgres => {
                let values = table.given();
                let given = self.given(table);
                StatementText::OfArray(format!("{insert} SELECT {values} FROM {given}{end}"))
            }
        };
        Statement { text, columns: table.columns }
    }

    /// An upsert. If the row exists, `columns` are assigned in order.
    fn upsert(self, table: &SqlTable, columns: &[(&str, String)]) -> Statement {
        let set = columns
            .iter()
            .map(|(column, value)| format!("{column} = {value}"))
            .collect::<Vec<_>>()
            .join(", ");

        let end = match self {
            Self::MySql => format!(" ON DUPLICATE KEY UPDATE {set}"),
            // Without a `WHERE` clause, `ON CONFLICT` could be parsed as a join condition.
            Self::Postgres => {
                format!(" WHERE true ON CONFLICT ({}) DO UPDATE SET {set}", table.key)
            }
        };
        self.add(table, end)
    }

    /// An upsert that replaces all columns.
    fn put(self, table: &SqlTable) -> Statement {
        let columns: Vec<(&str, String)> =
            table.columns.iter().map(|column| (column.name, self.of_new(column.name))).collect();
        self.upsert(table, &columns)
    }

    /// An `UPDATE` of `table`, joined with the rows that are passed as a parameter. `row_type`
    /// defines the columns of those rows.
    fn update(
        self,
        table: &str,
        row_type: &SqlTable,
        on: &str,
        columns: &[(&str, String)],
    ) -> Statement {
        let given = self.given(row_type);
        let set = columns
            .iter()
            .map(|(column, value)| match self {
                Self::MySql => format!("{table}.{column} = {value}"),
                Self::Postgres => format!("{column} = {value}"),
            })
            .collect::<Vec<_>>()
            .join(", ");

        Statement::of_array(
            row_type,
            match self {
                Self::MySql => format!("UPDATE {table} JOIN {given} ON {on} SET {set}"),
                Self::Postgres => format!("UPDATE {table} SET {set} FROM {given} WHERE {on}"),
            },
        )
    }

    /// A `DELETE` from `table`, joined with the rows that are passed as a parameter. `row_type`
    /// defines the columns of those rows.
    fn remove(self, table: &str, row_type: &SqlTable, on: &str) -> Statement {
        let given = self.given(row_type);
        Statement::of_array(
            row_type,
            match self {
                Self::MySql => format!("DELETE {table} FROM {table} JOIN {given} ON {on}"),
                Self::Postgres => format!("DELETE FROM {table} USING {given} WHERE {on}"),
            },
        )
    }

    fn remove_former_lines(self) -> Statement {
        let before = match self {
            Self::MySql => format!("INTERVAL {FORMER_AFTER_S} SECOND"),
            Self::Postgres => format!("INTERVAL '{FORMER_AFTER_S} seconds'"),
        };

        let is_former = format!(
            "order_lines.order_id = given.id AND order_lines.granted_at < given.at - {before}"
        );
        self.remove("order_lines", &KEYS, &is_former)
    }

    fn purged_orders(self) -> Statement {
        let given = self.given(&KEYS);
        let query = format!(
            "SELECT orders.order_id FROM {given} JOIN orders ON orders.order_id = given.id \
             WHERE orders.order_purged_at IS NOT NULL"
        );
        Statement::of_array(&KEYS, query)
    }

    /// Replaces the id in `column`, and makes the assignments `others`.
    fn rename(self, table: &str, column: &str, others: &[(&str, &str)]) -> Statement {
        let columns: Vec<(&str, String)> = [(column, "given.new_id")]
            .iter()
            .chain(others)
            .map(|(column, value)| (*column, (*value).to_owned()))
            .collect();
        self.update(table, &RENAMES, &format!("{table}.{column} = given.id"), &columns)
    }

    /// All statements.
    pub(super) fn statements(self) -> Statements {
        let is_order = "orders.order_id = given.id";
        let set_of_orders = |column, value: &str| {
            self.update("orders", &KEYS, is_order, &[(column, value.to_owned())])
        };

        Statements {
            move_feed_cursor: self.update(
                "sink_state",
                &MOVES,
                "sink_state.history = given.history AND sink_state.feed_cursor = given.moved_from",
                &feed_move(),
            ),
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
            put_cursors: self.put(&CURSORS),
            put_state: self.put(&SINK_STATE),
            add_flows: self.add(&FLOWS, String::new()),
            put_orders: self.put(&ORDERS),
            change_orders: self.upsert(&ORDERS, &order_changes(|column| self.of_new(column))),
            clear_payments: set_of_orders("confirmed_at", "NULL"),
            purge_orders: set_of_orders("order_purged_at", "given.at"),
            erase_orders: self.update("orders", &ERASURES, is_order, &order_erasures()),
            erase_keys: self.update(
                "order_lines",
                &ERASURES,
                "order_lines.order_id = given.id AND given.erases_ip AND order_lines.key_hashes IS NOT NULL",
                &[("key_hashes", "NULL".to_owned())],
            ),
            put_flows: self.put(&FLOWS),
            put_buyers: self.put(&BUYER_INDEX),
            remove_former_lines: self.remove_former_lines(),
            put_lines: self.put(&LINES),
            exchange_lines: self.upsert(&LINES, &line_exchanges(|column| self.of_new(column))),
            give_back: self.update("order_lines", &LINES, IS_LINE, &line_releases()),
            set_pooled_quantities: self.update(
                "order_lines",
                &LINES,
                IS_LINE,
                &[("pooled_quantity", "given.pooled_quantity".to_owned())],
            ),
            refund_lines: self.update(
                "order_lines",
                &LINES,
                &format!("{IS_LINE} AND order_lines.unit_currency = given.unit_currency"),
                &[("refunded_cents", "given.refunded_cents".to_owned())],
            ),
            put_promotions: self.put(&PROMOTIONS),
            change_promotions: self.update(
                "promotions",
                &PROMOTIONS,
                "promotions.promotion_id = given.promotion_id",
                &promotion_changes(),
            ),
            remove_orders: self.remove("orders", &KEYS, is_order),
            remove_lines: self.remove("order_lines", &KEYS, "order_lines.order_id = given.id"),
            remove_promotions: self.remove("promotions", &KEYS, "promotions.promotion_id = given.id"),
            remove_buyers: self.remove("buyer_index", &BUYER_INDEX, IS_BUYER_ENTRY),
            purged_orders: self.purged_orders(),
            rename_orders: self.rename("orders", "order_id", &[]),
            rename_order_lines: self.rename("order_lines", "order_id", &[("key_hashes", "NULL")]),
            rename_flows: self.rename("flows", "order_id", &[]),
            rename_promotions: self.rename(
                "promotions",
                "promotion_id",
                &[("promotion_purged_at", "COALESCE(promotions.promotion_purged_at, given.at)")],
            ),
        }
    }
}

/// The SQL assignments that advance the cursors in `sink_state`.
fn feed_move() -> [(&'static str, String); 5] {
    let moved = |column| (column, "given.flow_cursor".to_owned());
    // It advances if the buyer index was complete before the transaction, and else becomes null.
    let indexed =
        "CASE WHEN sink_state.indexed_cursor = given.moved_from THEN given.flow_cursor END";
    [
        moved("feed_cursor"),
        moved("revenue_cursor"),
        moved("stock_cursor"),
        moved("checkout_cursor"),
        ("indexed_cursor", indexed.to_owned()),
    ]
}

/// The SQL assignments that merge an update into the stored row of an order.
fn order_changes(new: impl Fn(&str) -> String) -> Vec<(&'static str, String)> {
    let given = |column: &'static str| (column, new(column));
    let given_or_stored =
        |column: &'static str| (column, format!("COALESCE({}, orders.{column})", new(column)));

    vec![
        given("state"),
        given_or_stored("pin"),
        given_or_stored("pay_by"),
        given_or_stored("confirmed_at"),
        given_or_stored("returned_at"),
        given_or_stored("reason"),
        given_or_stored("list_ticket"),
        given_or_stored("revision"),
        given_or_stored("reuse"),
        given("log_index"),
        given("order_purged_at"),
    ]
}

fn line_exchanges(new: impl Fn(&str) -> String) -> Vec<(&'static str, String)> {
    LINES
        .columns
        .iter()
        .map(|column| column.name)
        .filter(|name| *name != "key_hashes")
        .map(|name| (name, new(name)))
        .collect()
}

fn line_releases() -> [(&'static str, String); 5] {
    [
        ("quantity", "order_lines.quantity - given.quantity"),
        ("pooled_quantity", "order_lines.pooled_quantity - given.pooled_quantity"),
        ("stock_missing", "COALESCE(given.stock_missing, order_lines.stock_missing)"),
        // Never overwrite a stored value. It is false if the order was served with a waiting list's
        // own payment timeout, and such an order never counts as unpaid.
        ("counts_as_unpaid", "COALESCE(order_lines.counts_as_unpaid, given.counts_as_unpaid)"),
        ("refunds", "COALESCE(given.refunds, order_lines.refunds)"),
    ]
    .map(|(column, value)| (column, value.to_owned()))
}

fn order_erasures() -> [(&'static str, String); 3] {
    let erased = |column: &'static str| {
        let value = format!("CASE WHEN given.erases_{column} THEN NULL ELSE orders.{column} END");
        (column, value)
    };
    ["pin", "granted_pin", "ip"].map(erased)
}

fn promotion_changes() -> Vec<(&'static str, String)> {
    let added = |column: &'static str| {
        let value = format!("promotions.{column} + given.{column}");
        (column, value)
    };

    let given_or_stored = |column: &'static str| {
        let value = format!("COALESCE(given.{column}, promotions.{column})");
        (column, value)
    };

    // New terms mean that the promotion is open, even if it had ended. In that case, overwrite the
    // column even with NULL. Otherwise NULL keeps the stored value.
    let stored_unless_open = |column: &'static str| {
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
        added("version"),
        given_or_stored("promotion_purged_at"),
        given_or_stored("stopped"),
        given_or_stored("called_off_at"),
        given_or_stored("revenue"),
        given_or_stored("revenue_incomplete"),
        stored_unless_open("closed"),
        stored_unless_open("closed_at"),
        of_terms("title"),
        of_terms("starts_at"),
        of_terms("ends_at"),
        of_terms("price_cents"),
        of_terms("currency"),
        of_terms("terms"),
    ]
}
