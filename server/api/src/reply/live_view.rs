//! What a dry run of an import reports about a promotion that exists.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The promotion as it will be after the import.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LiveJson {
    pub state: String,
    /// The fields of the line whose values the promotion will not have.
    pub differences: Vec<Difference>,
    /// The units that staff have added, or removed if negative. They are part of the `quantity`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub added_by_hand: Option<i64>,
    /// The terms that a preview shows, in the format of a new promotion.
    #[serde(flatten)]
    pub terms: Value,
}

/// The names of nested fields are joined with dots.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Difference {
    pub field: String,
    pub sheet: Value,
    pub live: Value,
}
