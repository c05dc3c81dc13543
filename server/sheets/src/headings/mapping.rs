//! The user's instructions for reading the columns, notes and rows of a table. They come from
//! command-line flags, HTTP parameters or a mapping file. All three use the same syntax.

use serde::{Deserialize, Serialize};

use super::meaning::Meaning;
use crate::cell::{normalized, shortened};

/// Overrides the importer's own reading of the headings.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Mapping {
    /// Each is an [`Assignment`].
    pub columns: Vec<String>,
    /// Columns to leave out, by heading or by letter.
    pub ignore_columns: Vec<String>,
    /// Notes that do not apply, by cell name or by text.
    pub ignore_notes: Vec<String>,
    /// Conditions that a row must meet: `COLUMN=VALUE` or `COLUMN!=VALUE`.
    #[serde(rename = "where")]
    pub filters: Vec<String>,
    /// Columns in which an empty cell has the value of the cell above it.
    pub fill_down: Vec<String>,
    /// The default time zone and currency. Command-line flags override them.
    pub time_zone: Option<String>,
    pub currency: Option<String>,
}

impl Mapping {
    /// The built-in mapping for a shop system's product export. The exports do not state their
    /// currency, so the caller must ask for it.
    pub fn built_in(name: &str) -> Option<Self> {
        let json = match name {
            "shopify" => include_str!("../mappings/shopify.json"),
            "woocommerce" => include_str!("../mappings/woocommerce.json"),
            _ => return None,
        };
        serde_json::from_str(json).ok()
    }
}

/// Reads one column as one field: `quantity=促销库存`, or `promotion_price(cents)=D`.
#[derive(Debug, Clone)]
pub struct Assignment {
    pub(super) meaning: Meaning,
    /// The heading or the letter of the column.
    pub(super) column: String,
}

impl Assignment {
    /// Parses `FIELD=COLUMN`. The field can be any heading that the importer fully understands.
    pub fn parse(text: &str) -> Result<Self, String> {
        let parts = text.split_once(['=', '＝']);
        let Some((field, column)) = parts.filter(|(_, column)| !column.trim().is_empty()) else {
            return Err("write FIELD=COLUMN, such as quantity=C or quantity=促销库存".to_owned());
        };
        let column = column.trim().to_owned();
        match Meaning::parse(field) {
            Some(mut meaning) if meaning.is_understood() => {
                meaning.assigned = Some(field.to_owned());
                Ok(Assignment { meaning, column })
            }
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

/// Whether `text` equals the user's input `written`. Ignores case, spaces and the difference
/// between full-width and ASCII characters.
pub(super) fn is_same(written: &str, text: &str) -> bool {
    key(written) == key(text)
}

/// Like [`is_same`], but a pattern that ends with ` *` matches by prefix. The space is required,
/// because headings often end with `*` to mark a required column.
pub(super) fn matches(pattern: &str, text: &str) -> bool {
    let start = pattern.strip_suffix(" *");
    is_same(pattern, text) || start.is_some_and(|start| key(text).starts_with(&key(start)))
}

fn key(text: &str) -> String {
    normalized(&shortened(text)).replace(' ', "")
}
