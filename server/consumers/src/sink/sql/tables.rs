//! The tables, and the types of their rows.
//!
//! Invariant: each column is defined only here. The schema, the statement parameters and the check
//! of existing tables are all derived from these definitions.
//!
//! A new column's name must be unique across all tables. Users join the tables and select
//! unqualified column names, which a duplicate would make ambiguous.

use super::columns::{ColumnValue, TableRow, next_value};
use super::database::{DatabaseError, ResultRow, RowParams};

/// What a column holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ColumnType {
    /// An id: up to 128 bytes, compared byte by byte.
    Id,
    /// A short fixed string, such as a state, or an IP address.
    Keyword,
    /// A string of up to 512 bytes.
    Title,
    /// A string of any length. JSON is stored as such text, exactly as the node sent it.
    LongText,
    /// A timestamp in UTC.
    Time,
    SmallNumber,
    Number,
    Flag,
}

#[derive(Debug)]
pub(super) struct SqlColumn {
    pub(super) name: &'static str,
    pub(super) holds: ColumnType,
    pub(super) is_nullable: bool,
    /// Set if the table of an earlier version may lack it: the SQL value that old rows get.
    pub(super) in_old_rows: Option<&'static str>,
}

impl SqlColumn {
    /// What follows the column's type in its definition.
    pub(super) fn constraints(&self) -> String {
        match (self.is_nullable, self.in_old_rows) {
            (true, _) => String::new(),
            (false, None) => " NOT NULL".to_owned(),
            (false, Some(value)) => format!(" NOT NULL DEFAULT {value}"),
        }
    }
}

#[derive(Debug)]
pub(super) struct SqlTable {
    pub(super) name: &'static str,
    pub(super) columns: &'static [SqlColumn],
    pub(super) key: &'static str,
    /// The column lists of the secondary indexes.
    pub(super) indexes: &'static [&'static str],
}

const fn is(name: &'static str, holds: ColumnType) -> SqlColumn {
    SqlColumn { name, holds, is_nullable: false, in_old_rows: None }
}

const fn may(name: &'static str, holds: ColumnType) -> SqlColumn {
    SqlColumn { name, holds, is_nullable: true, in_old_rows: None }
}

const fn later(name: &'static str, holds: ColumnType) -> SqlColumn {
    SqlColumn { in_old_rows: Some("NULL"), ..may(name, holds) }
}

const fn later_or_zero(name: &'static str, holds: ColumnType) -> SqlColumn {
    SqlColumn { in_old_rows: Some("0"), ..is(name, holds) }
}

/// Defines a table, and a struct with one field for each of its columns. A column is named like its
/// field, unless `as` gives another name.
macro_rules! table {
    (
        $(#[$doc:meta])*
        $row:ident of $table:ident $name:literal, key $key:literal, indexes $indexes:tt {$(
            $(#[$field_doc:meta])*
            $field:ident $(as $column:literal)?: $type:ty = $presence:ident($holds:ident),
        )*}
    ) => {
        pub(super) const $table: SqlTable = SqlTable {
            name: $name,
            columns: &[$($presence([$($column,)? stringify!($field)][0], ColumnType::$holds)),*],
            key: $key,
            indexes: &$indexes,
        };

        $(#[$doc])*
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        pub(super) struct $row {
            $($(#[$field_doc])* pub(super) $field: $type,)*
        }

        impl TableRow for $row {
            const TABLE: &'static SqlTable = &$table;

            fn params(self) -> RowParams {
                vec![$(self.$field.param()),*]
            }

            fn read(row: ResultRow) -> Result<Self, DatabaseError> {
                let mut values = row.into_iter();
                Ok($row { $($field: next_value(&mut values, $name, stringify!($field))?,)* })
            }
        }
    };
}

table! {
    /// Every flow, as the node sent it.
    FlowRow of FLOWS "flows", key "shard, flow_cursor", indexes ["order_id"] {
        shard: u16 = is(SmallNumber),
        flow_cursor: u64 = is(Number),
        at: String = is(Time),
        kind as "type": String = is(Keyword),
        order_id: Option<String> = may(Id),
        promotion_id: Option<String> = may(Id),
        flow: String = is(LongText),
    }
}

table! {
    /// The current state of every order.
    /// A row of `orders`, or an update to one.
    OrderRow of ORDERS "orders", key "order_id", indexes ["pin", "state, pay_by"] {
        order_id: String = is(Id),
        state: String = is(Keyword),
        pin: Option<String> = may(Id),
        ip: Option<String> = may(Keyword),
        channel: Option<String> = may(Keyword),
        granted_at: Option<String> = may(Time),
        pay_by: Option<String> = may(Time),
        confirmed_at: Option<String> = may(Time),
        returned_at: Option<String> = may(Time),
        reason: Option<String> = may(Keyword),
        log_index: u64 = is(Number),
        granted_pin: Option<String> = later(Id),
        /// For an order that was cancelled before its grab: the promotion that the cancel named.
        cancelled_in_advance_of: Option<String> = later(Id),
        order_purged_at: Option<String> = later(Time),
        /// When the order joined a waiting list.
        joined_at: Option<String> = later(Time),
        list_ticket: Option<u64> = later(Number),
        /// Null unless the order joined a waiting list.
        draw_entry: Option<bool> = later(Flag),
        /// Set if the order was served fewer units than its grab requested.
        shrunk: Option<bool> = later(Flag),
        /// The units that a shrunk order was served.
        served_quantity: Option<i64> = later(Number),
        /// Set once a grab with `replace` was granted.
        revision: Option<u64> = later(Number),
        /// When the order can be held again. Set with `revision`.
        reuse: Option<String> = later(Keyword),
    }
}

table! {
    /// The quantity of each promotion in each order.
    LineRow of LINES "order_lines", key "order_id, promotion_id", indexes ["promotion_id, granted_at"] {
        order_id: String = is(Id),
        promotion_id: String = is(Id),
        quantity: i64 = is(Number),
        granted_at: String = is(Time),
        unit_price_cents: Option<i64> = later(Number),
        unit_currency: Option<String> = later(Keyword),
        /// The item's position in the grab.
        item_index: Option<u16> = later(SmallNumber),
        granted_quantity: Option<i64> = later(Number),
        /// The promotion's stock right after the grant. A retry of the grab reports it.
        remaining_after: Option<i64> = later(Number),
        /// The units that exchanges added, as in the field `added` of an item.
        additions: Option<String> = later(LongText),
        /// `NAME=HASH` for each limited key, with spaces between them.
        key_hashes: Option<String> = later(LongText),
        /// Whether the returned order counts towards `unpaid_per_pin`, as an expired order does. If
        /// a waiting list served the order with the list's own payment timeout, this is false. Such
        /// an order never counts, even if it expires.
        counts_as_unpaid: Option<bool> = later(Flag),
        /// The sum of the refunds in `unit_currency`, if there are any.
        refunded_cents: Option<u64> = later(Number),
        /// The sum of the refunds in each currency, as JSON.
        refunds: Option<String> = later(LongText),
        /// The part of `quantity` that the order's other rows take from this pool.
        pooled_quantity: i64 = later_or_zero(Number),
        /// Set if the order's cancel took the item's units off sale.
        stock_missing: Option<bool> = later(Flag),
        /// How many earlier holds of the order count towards `unpaid_per_pin`.
        earlier_unpaid: Option<i64> = later(Number),
    }
}

table! {
    /// Every promotion with its counters and terms.
    /// A row of `promotions`, or a delta to one.
    PromotionRow of PROMOTIONS "promotions", key "promotion_id", indexes [] {
        promotion_id: String = is(Id),
        shard: u16 = is(SmallNumber),
        title: Option<String> = is(Title),
        starts_at: Option<String> = may(Time),
        ends_at: Option<String> = may(Time),
        price_cents: Option<i64> = may(Number),
        currency: Option<String> = may(Keyword),
        original: i64 = is(Number),
        added: i64 = is(Number),
        remaining: i64 = is(Number),
        held: i64 = is(Number),
        confirmed: i64 = is(Number),
        granted: i64 = is(Number),
        returned: i64 = is(Number),
        stopped: Option<bool> = is(Flag),
        closed: Option<String> = may(Keyword),
        closed_at: Option<String> = may(Time),
        created_at: Option<String> = is(Time),
        terms: Option<String> = is(LongText),
        /// The counters were last set in full at this cursor. Only later flows are added to them.
        counted_from: u64 = is(Number),
        version: Option<u64> = later(Number),
        created_terms: Option<String> = later(LongText),
        promotion_purged_at: Option<String> = later(Time),
        /// The API's field `revenue`. A delta holds the complete new value, or null for no change.
        revenue: Option<String> = later(LongText),
        revenue_incomplete: Option<bool> = later(Flag),
        /// When it was last called off. A reopening keeps it.
        called_off_at: Option<String> = later(Time),
    }
}

table! {
    /// The cursor of the last applied flow of each shard.
    CursorRow of CURSORS "cursors", key "shard", indexes [] {
        shard: u16 = is(SmallNumber),
        flow_cursor: u64 = is(Number),
        history: String = is(Keyword),
        at: Option<String> = may(Time),
    }
}

table! {
    /// Not a real table: the parameter rows of the cursors' compare-and-set update.
    CursorMove of MOVES "moves", key "", indexes [] {
        shard: u16 = is(SmallNumber),
        history: String = is(Keyword),
        moved_from: u64 = is(Number),
        flow_cursor: u64 = is(Number),
        at: Option<String> = may(Time),
    }
}

table! {
    /// One row: the position of all tables in the change feed, and the cluster's configuration.
    StateRow of SINK_STATE "sink_state", key "id", indexes [] {
        id: u16 = is(SmallNumber),
        history: String = is(Keyword),
        feed_cursor: u64 = is(Number),
        /// Set while the tables still need a copy of the cluster's state: see `CopyScope`.
        pending_copy: Option<String> = may(Keyword),
        /// The response of `GET /v1/config`.
        config: Option<String> = may(LongText),
        only_promotion_id: Option<String> = may(Id),
        /// `buyer_index` is complete if this equals `feed_cursor`.
        indexed_cursor: Option<u64> = later(Number),
        /// The cursor up to which revenue is stored. It falls behind if an older sink writes to the
        /// tables, because that sink stores no revenue.
        revenue_cursor: Option<u64> = later(Number),
        /// The same for `pooled_quantity` and `stock_missing`, which a sink of 0.2.0 lacks too.
        stock_cursor: Option<u64> = later(Number),
        /// The same for `revision`, `reuse`, `earlier_unpaid` and `called_off_at`, which a sink of
        /// 0.3.0 lacks.
        checkout_cursor: Option<u64> = later(Number),
    }
}

table! {
    /// Maps an account's hash to each order whose rows or flows contain that account.
    BuyerRow of BUYER_INDEX "buyer_index", key "buyer_key, buyer_order_id", indexes [] {
        buyer_key: u64 = is(Number),
        buyer_order_id: String = is(Id),
    }
}

table! {
    /// Not a real table: the parameter rows that identify orders or promotions.
    KeyRow of KEYS "keys", key "", indexes [] {
        id: String = is(Id),
        at: Option<String> = may(Time),
    }
}

table! {
    /// Not a real table: the parameter rows that give orders or promotions another id.
    RenameRow of RENAMES "renames", key "", indexes [] {
        id: String = is(Id),
        new_id: String = is(Id),
        at: Option<String> = may(Time),
    }
}

table! {
    /// Not a real table: the parameter rows that say what to erase from orders.
    ErasureRow of ERASURES "erasures", key "", indexes [] {
        id: String = is(Id),
        erases_pin: bool = is(Flag),
        erases_granted_pin: bool = is(Flag),
        erases_ip: bool = is(Flag),
    }
}

/// The tables that commit b78fc2d created.
pub(super) const FIRST_TABLES: [&SqlTable; 5] = [&FLOWS, &ORDERS, &LINES, &PROMOTIONS, &CURSORS];

/// The tables that a migration adds.
pub(super) const LATER_TABLES: [&SqlTable; 2] = [&SINK_STATE, &BUYER_INDEX];

impl SqlTable {
    /// The names of all columns, with commas between them.
    pub(super) fn names(&self) -> String {
        let names: Vec<&str> = self.columns.iter().map(|column| column.name).collect();
        names.join(", ")
    }

    /// The names of all columns with `given.` before each.
    pub(super) fn given(&self) -> String {
        let names: Vec<String> =
            self.columns.iter().map(|column| format!("given.{}", column.name)).collect();
        names.join(", ")
    }

    /// The column definitions and the primary key, for `CREATE TABLE`.
    pub(super) fn lines(&self, type_of: impl Fn(ColumnType) -> &'static str) -> String {
        let width = self.columns.iter().map(|column| column.name.len()).max().unwrap_or(0);
        let line = |column: &SqlColumn| {
            let name = column.name;
            let sql_type = type_of(column.holds);
            format!("  {name:width$}  {sql_type}{},\n", column.constraints())
        };
        let lines: String = self.columns.iter().map(line).collect();
        format!("{lines}  PRIMARY KEY ({})", self.key)
    }

    /// The name of an index over these columns.
    pub(super) fn index_name(&self, columns: &str) -> String {
        let first = columns.split(',').next().unwrap_or(columns);
        format!("{}_{first}", self.name)
    }
}
