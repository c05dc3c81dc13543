//! The user's decisions about columns and notes: `--column`, `--ignore-column` and `--ignore-note`.

use super::names::Meaning;
use crate::sheets::cell::{normalized, shortened};
use crate::sheets::error::SheetError;

/// Overrides the importer's own reading of the headings.
#[derive(Debug, Clone, Default)]
pub(crate) struct Mapping {
    pub(crate) columns: Vec<Assignment>,
    /// Columns to leave out, by heading or by letter.
    pub(crate) ignored_columns: Vec<String>,
    /// Notes that do not apply, by cell name.
    pub(crate) ignored_notes: Vec<String>,
}

impl Mapping {
    /// Fails if two columns are mapped to the same field.
    pub(in crate::sheets) fn check(&self) -> Result<(), SheetError> {
        let mut fields = Vec::new();
        for field in self.columns.iter().map(|column| column.meaning.field) {
            if fields.contains(&field) {
                let reason = format!("two columns are mapped to {}", field.name());
                return Err(SheetError::InvalidMapping {
                    parameter: "column",
                    reason,
                });
            }
            fields.push(field);
        }
        Ok(())
    }

    pub(super) fn ignores_note(&self, cell: &str) -> bool {
        let mut names = self.ignored_notes.iter();
        names.any(|name| name.trim().eq_ignore_ascii_case(cell))
    }
}

/// Reads one column as one field: `quantity=促销库存`, or `promotion_price(cents)=D`.
#[derive(Debug, Clone)]
pub(crate) struct Assignment {
    pub(super) meaning: Meaning,
    /// The heading or the letter of the column.
    pub(super) column: String,
}

impl Assignment {
    /// Parses `FIELD=COLUMN`. The field can be any heading that the importer fully understands.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let parts = text.split_once(['=', '＝']);
        let Some((field, column)) = parts.filter(|(_, column)| !column.trim().is_empty()) else {
            return Err("write FIELD=COLUMN, such as quantity=C or quantity=促销库存".to_owned());
        };
        match Meaning::parse(field) {
            Some(meaning) if meaning.is_understood() => Ok(Assignment {
                meaning,
                column: column.trim().to_owned(),
            }),
            Some(_) => Err(format!(
                "the unit in {field:?} is not known: write one such as (cents), (USD), (万), \
                 (minutes) or (Asia/Shanghai)"
            )),
            None => Err(format!(
                "{field:?} is not a field: write one such as promotion_id, quantity, starts_at, \
                 ends_at, per_pin, original_price or promotion_price"
            )),
        }
    }
}

/// Whether the user's `name` for a column is this heading. Case, spaces and the width of
/// characters do not matter.
pub(super) fn is_same_heading(name: &str, heading: &str) -> bool {
    let key = |text| normalized(&shortened(text)).replace(' ', "");
    key(name) == key(heading)
}
