//! Converts rows to the parameters of a PostgreSQL statement: one array per column, in the binary
//! format. The server then parses neither JSON, nor numbers, nor times.

use std::time::SystemTime;

use jiff::civil::DateTime;
use jiff::tz::Offset;
use tokio_postgres::types::{ToSql, Type};

use super::{DatabaseError, ErrorCause, Param, RowParams};
use crate::sink::sql::tables::{ColumnType, SqlColumn};

/// The values of one column, and the type of their array.
pub(super) type ColumnArray<'a> = (Box<dyn ToSql + Sync + 'a>, Type);

/// The arrays of all `columns`, in order.
///
/// # Errors
/// A value does not fit the type of its column.
pub(super) fn column_arrays<'a>(
    columns: &[SqlColumn],
    rows: &'a [RowParams],
) -> Result<Vec<ColumnArray<'a>>, DatabaseError> {
    let array = |(at, column): (usize, &SqlColumn)| {
        let values = rows.iter().map(|row| &row[at]);
        let array = match column.holds {
            ColumnType::Id | ColumnType::Keyword | ColumnType::Title | ColumnType::LongText => {
                array_of(values, Type::TEXT_ARRAY, text)
            }
            ColumnType::Time => array_of(values, Type::TIMESTAMPTZ_ARRAY, time),
            ColumnType::SmallNumber => array_of(values, Type::INT2_ARRAY, number::<i16>),
            ColumnType::Number => array_of(values, Type::INT8_ARRAY, number::<i64>),
            ColumnType::Flag => array_of(values, Type::BOOL_ARRAY, flag),
        };

        array.map_err(|value| {
            let message = format!("cannot store {value:?} in the column {}", column.name);
            DatabaseError::new(ErrorCause::Other, message)
        })
    };

    columns.iter().enumerate().map(array).collect()
}

/// Converts all values, or returns the first that `convert` rejects.
fn array_of<'a, T: ToSql + Sync + 'a>(
    values: impl Iterator<Item = &'a Param>,
    array_type: Type,
    convert: impl Fn(&'a Param) -> Option<T>,
) -> Result<ColumnArray<'a>, &'a Param> {
    let element = |value: &'a Param| match value {
        Param::Null => Ok(None),
        _ => convert(value).map(Some).ok_or(value),
    };
    let array: Vec<Option<T>> = values.map(element).collect::<Result<_, _>>()?;
    Ok((Box::new(array), array_type))
}

fn text(value: &Param) -> Option<&str> {
    match value {
        Param::Text(text) => Some(text),
        _ => None,
    }
}

/// Rows hold times as text in UTC, without a zone.
fn time(value: &Param) -> Option<SystemTime> {
    let time: DateTime = text(value)?.parse().ok()?;
    Offset::UTC.to_timestamp(time).ok()?.try_into().ok()
}

fn number<T: TryFrom<i64>>(value: &Param) -> Option<T> {
    match value {
        Param::Number(number) => T::try_from(*number).ok(),
        _ => None,
    }
}

fn flag(value: &Param) -> Option<bool> {
    match value {
        Param::Flag(flag) => Some(*flag),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;
    use crate::sink::sql::tables::KEYS;

    #[test]
    fn a_time_is_read_as_utc_with_its_milliseconds() {
        let read = time(&Param::Text("1970-01-02 00:00:01.234".to_owned()));
        assert_eq!(read, Some(UNIX_EPOCH + Duration::from_millis(86_401_234)));
    }

    #[test]
    fn a_value_of_the_wrong_type_is_reported_with_its_column() {
        let rows = [vec![Param::Null, Param::Text("soon".to_owned())]];
        let error = column_arrays(KEYS.columns, &rows).unwrap_err();
        let expected = r#"cannot store Text("soon") in the column at"#;
        assert_eq!(error.message, expected);
    }
}
