//! The response of `/v1/cluster/checks`.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ChecksView {
    pub checks: Vec<CheckView>,
}

/// One item of the checklist for the day before a sale.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CheckView {
    pub name: String,
    pub status: CheckStatus,
    /// What was found.
    pub detail: String,
    /// What to do. `None` if the status is `Ok`.
    pub remedy: Option<String>,
    /// The cluster does not use what this checks. The status is then `Ok`, because the list of
    /// statuses is closed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_applicable: bool,
}

/// In order of severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckStatus {
    Ok,
    /// Something is unusual, but may be intended.
    Warning,
    Failed,
}
