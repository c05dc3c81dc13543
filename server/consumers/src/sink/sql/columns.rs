//! Converts rows to statement parameters and from query results.

use super::database::{DatabaseError, ErrorCause, Param, ResultRow, RowParams};
use super::tables::SqlTable;

/// A struct with one field per column of a table, in the same order.
pub(super) trait TableRow: Sized {
    const TABLE: &'static SqlTable;

    fn params(self) -> RowParams;

    fn read(row: ResultRow) -> Result<Self, DatabaseError>;
}

/// Converts rows to statement parameters.
pub(super) fn params<R: TableRow>(rows: impl IntoIterator<Item = R>) -> Vec<RowParams> {
    rows.into_iter().map(R::params).collect()
}

/// The type of a row's field.
pub(super) trait ColumnValue: Sized {
    fn param(self) -> Param;

    fn parse(text: String) -> Option<Self>;

    fn null() -> Option<Self> {
        None
    }
}

impl ColumnValue for String {
    fn param(self) -> Param {
        Param::Text(self)
    }

    fn parse(text: String) -> Option<Self> {
        Some(text)
    }
}

impl ColumnValue for i64 {
    fn param(self) -> Param {
        Param::Number(self)
    }

    fn parse(text: String) -> Option<Self> {
        text.parse().ok()
    }
}

impl ColumnValue for u64 {
    fn param(self) -> Param {
        Param::Number(self.try_into().unwrap_or(i64::MAX))
    }

    fn parse(text: String) -> Option<Self> {
        text.parse().ok()
    }
}

impl ColumnValue for u16 {
    fn param(self) -> Param {
        Param::Number(self.into())
    }

    fn parse(text: String) -> Option<Self> {
        text.parse().ok()
    }
}

impl ColumnValue for bool {
    fn param(self) -> Param {
        Param::Flag(self)
    }

    fn parse(text: String) -> Option<Self> {
        Some(matches!(text.as_str(), "1" | "t"))
    }
}

impl<T: ColumnValue> ColumnValue for Option<T> {
    fn param(self) -> Param {
        self.map_or(Param::Null, T::param)
    }

    fn parse(text: String) -> Option<Self> {
        T::parse(text).map(Some)
    }

    fn null() -> Option<Self> {
        Some(None)
    }
}

pub(super) fn next_value<T: ColumnValue>(
    values: &mut impl Iterator<Item = Option<String>>,
    table: &str,
    column: &str,
) -> Result<T, DatabaseError> {
    values.next().flatten().map_or_else(T::null, T::parse).ok_or_else(|| {
        let message = format!("the column {table}.{column} has an invalid value");
        DatabaseError::new(ErrorCause::Other, message)
    })
}
