//! The user's instructions for reading the columns, notes and rows of a table. They come from
//! command-line flags, HTTP parameters or a mapping file. All three use the same syntax.

use std::ops::Not;
use std::str::FromStr;

use qiang_api::fields::Field;
use qiang_engine::ids::PlanName;
use serde::{Deserialize, Serialize};

use super::meaning::Meaning;
use crate::cell::decimal_mark::DecimalMark;
use crate::cell::time::DateOrder;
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
    /// The fields or columns from which each id is built, such as `sku` and `start`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub id_from: Vec<String>,
    /// If set, a row with time slots becomes one promotion for each day and slot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slots: Option<SlotQuantity>,
    /// The quantity is the shop's current stock, from which the sales are already subtracted.
    #[serde(skip_serializing_if = "Not::not")]
    pub current_stock: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub date_order: Option<DateOrder>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decimal_mark: Option<DecimalMark>,
    /// The encoding of a text file without a byte-order mark.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encoding: Option<String>,
    /// Stored mappings may have this key. It has no effect.
    #[serde(skip_serializing)]
    pub includes_end_date: bool,
    /// The plan that the sheet describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<PlanName>,
}

/// What the quantity of a row with time slots applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SlotQuantity {
    /// Each slot offers the whole quantity.
    Each,
    /// The slots share the quantity through a pool.
    Shared,
}

impl FromStr for SlotQuantity {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "each" => Ok(SlotQuantity::Each),
            "shared" => Ok(SlotQuantity::Shared),
            _ => Err("write each if every slot offers the quantity, or else shared".to_owned()),
        }
    }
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
    pub fn field(&self) -> Field {
        self.meaning.field
    }

    /// Parses `FIELD=COLUMN`. The field can be any heading that the importer fully understands.
    pub fn parse(text: &str) -> Result<Self, String> {
        let Some((field, column)) =
            text.split_once(['=', '＝']).filter(|(_, column)| !column.trim().is_empty())
        else {
            return Err("write FIELD=COLUMN, such as quantity=C or quantity=促销库存".to_owned());
        };

        let column = column.trim().to_owned();
        match Meaning::parse(field).map(Meaning::with_letters_as_factors) {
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
