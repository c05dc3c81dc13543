//! The fields of a promotion, each declared once in `table.rs`.
//!
//! The flags of `qiang promo create` and `update`, the spreadsheet import, the CSV export and the
//! console all read that table. CONTRIBUTING.md lists the steps to add a field.
//!
//! Invariant: the table agrees with the request parser and with `openapi.json`. Tests check both.

#[cfg(test)]
mod console_tests;
mod table;
#[cfg(test)]
mod tests;

use std::ops::RangeInclusive;

use qiang_engine::limits::QUANTITY_MAX;
use serde_json::Value;

pub use table::Field;

/// The declaration of one field.
#[derive(Debug, Clone, Copy)]
pub struct Spec {
    /// The public name, as `--column` takes it.
    pub name: &'static str,
    /// The path of the value in a promotion's JSON, such as `limits.per_pin`. It is empty for a
    /// spreadsheet column that only supplements another column, such as `start_date`.
    pub path: &'static str,
    pub form: Form,
    /// The label in the console, in English and in Chinese.
    pub labels: [&'static str; 2],
    /// The hint that the console shows below a limit's input box, in English and in Chinese.
    pub hints: Option<[&'static str; 2]>,
    pub flag: Option<Flag>,
    /// The Chinese column heading in an export. The English heading is `name`.
    pub chinese_heading: &'static str,
    /// Further column headings that an import accepts for this field. They are in lower case, have
    /// no punctuation, and are separated by spaces.
    ///
    /// If two columns name this field, the import reads the column whose heading is listed first.
    /// For example, it prefers 活动库存 (sale stock) to 库存 (warehouse stock). `name` and
    /// `chinese_heading` rank before the whole list, unless they are listed here too.
    ///
    /// A duration field must list its name followed by `ms`, because an export uses that heading.
    pub other_headings: &'static str,
}

/// The type and the range of a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    Id,
    Title,
    Time,
    Zone,
    /// An amount in minor units.
    Money,
    Currency,
    Channels,
    /// A purchase limit. The string lists the words that can name the limit's scope, such as 人
    /// (person) in `2件/人`.
    Limit(&'static str),
    /// A number between these inclusive bounds.
    Count(u64, u64),
    /// Like a count, but it cannot have a unit.
    Code(u64, u64),
    /// A duration of at most this many milliseconds.
    Duration(u64),
    /// A list of at most this many ids.
    Ids(usize),
    /// A purchase limit for each of several keys.
    KeyLimits,
    YesOrNo,
}

/// A flag of `qiang promo create` and `update`.
#[derive(Debug, Clone, Copy)]
pub struct Flag {
    /// The name, without the two leading dashes.
    pub long: &'static str,
    pub value_name: &'static str,
    pub help: &'static str,
}

/// What a value measures. This decides which units a spreadsheet can state for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Measure {
    Count,
    Money,
    Time,
    Duration,
}

impl Form {
    /// The valid values of a count, a code, a limit or a duration.
    pub fn range(self) -> Option<RangeInclusive<u64>> {
        match self {
            Form::Limit(_) | Form::KeyLimits => Some(1..=QUANTITY_MAX),
            Form::Count(min, max) | Form::Code(min, max) => Some(min..=max),
            Form::Duration(max) => Some(1..=max),
            _ => None,
        }
    }
}

impl Field {
    pub fn name(self) -> &'static str {
        self.spec().name
    }

    /// The field with this path in a promotion's JSON. One key's limit, such as
    /// `limits.per_key.card`, belongs to `PerKey`.
    pub fn at(path: &str) -> Option<Field> {
        let has_path = |field: &Field| {
            let spec = field.spec();
            path.strip_prefix(spec.path).is_some_and(|rest| {
                rest.is_empty() || spec.form == Form::KeyLimits && rest.starts_with('.')
            })
        };
        Field::ALL.iter().copied().filter(|field| !field.spec().path.is_empty()).find(has_path)
    }

    /// `None` means that no unit can change the meaning of the field's values.
    pub fn measure(self) -> Option<Measure> {
        match self.spec().form {
            Form::Limit(_) | Form::Count(..) => Some(Measure::Count),
            Form::Money => Some(Measure::Money),
            Form::Time => Some(Measure::Time),
            Form::Duration(_) => Some(Measure::Duration),
            _ => None,
        }
    }

    /// Maps `Start` and `End` to their separate date columns. Returns any other field unchanged.
    #[must_use]
    pub fn day(self) -> Field {
        match self {
            Field::Start => Field::StartDay,
            Field::End => Field::EndDay,
            other => other,
        }
    }

    /// The field's value in a promotion, or null.
    pub fn get(self, promotion: &Value) -> &Value {
        self.spec().path.split('.').fold(promotion, |inner, name| &inner[name])
    }

    /// Sets the field in the body of a request. Call [`collapse_removals`] after the last field.
    pub fn set(self, body: &mut Value, value: Value) {
        let names = self.spec().path.split('.');
        *names.fold(body, |inner, name| &mut inner[name]) = value;
    }
}

/// Turns `{"draw": {"at": null}}` into `{"draw": null}`, which removes the draw. It does the same
/// for a null sale price or waiting list size. If another field of the same object still has a
/// value, the request is contradictory. That object stays unchanged, so the node rejects it.
pub fn collapse_removals(body: &mut Value) {
    for field in [Field::Price, Field::WaitingList, Field::DrawAt] {
        let (object, name) = field.spec().path.split_once('.').expect("these are nested");
        let fields = body.get(object).and_then(Value::as_object);
        if fields.is_some_and(|all| all.contains_key(name) && all.values().all(Value::is_null)) {
            body[object] = Value::Null;
        }
    }
}
