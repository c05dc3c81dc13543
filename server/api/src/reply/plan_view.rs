//! The bodies of `/v1/plans/{plan}`, and what a plan adds to the results of an import.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use super::time::Time;

/// The state of a planned promotion that no longer exists.
pub const DISCARDED: &str = "discarded";

/// The id prefix of a year mark, which stores the year of a date that was written without one.
pub const YEAR_MARK_PREFIX: &str = "year:";

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct PlanPage {
    pub promotions: Vec<PlannedJson>,
    pub next: Option<String>,
}

/// A promotion of a plan. The fields that start with `planned` are what the plan last said.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedJson {
    pub promotion_id: String,
    /// The promotion's state, or [`DISCARDED`].
    pub state: String,
    pub starts_at: Option<Time>,
    pub ends_at: Option<Time>,
    pub pools: Vec<String>,
    pub has_orders: bool,
    /// The user has chosen to keep it, although the sheet no longer describes it.
    pub kept: bool,
    pub planned_sku_ids: Vec<String>,
    pub planned_starts_at: Option<Time>,
    pub planned_quantity: u64,
    pub planned_promotion_cents: Option<u64>,
    pub planned_original_cents: Option<u64>,
}

impl PlannedJson {
    pub fn is_year_mark(&self) -> bool {
        self.state == DISCARDED && self.promotion_id.starts_with(YEAR_MARK_PREFIX)
    }

    /// Whether the sale is coming or running.
    pub fn is_open(&self) -> bool {
        !matches!(self.state.as_str(), "ended" | "deleted" | DISCARDED)
    }
}

/// What to do with promotions that a plan's sheet no longer describes, or with year marks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PlanAction {
    /// Discard those that have not started and have no orders.
    Prune,
    Keep,
    /// Take them out of the plan, and leave them as they are.
    Forget,
    /// Store new year marks.
    Remember,
}

/// The response to a [`PlanAction`].
#[derive(Debug, Serialize, Deserialize)]
pub struct PlanActionResult {
    /// The promotions that cannot be pruned, or belong to another plan.
    pub skipped: Vec<String>,
}

/// How a line of an import relates to its plan.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlanNotes {
    /// The promotion exists, and joins the plan.
    #[serde(skip_serializing_if = "Not::not")]
    pub adopts: bool,
    /// The plan has yet to record the line, so it must be imported even if nothing else changes.
    #[serde(skip_serializing_if = "Not::not")]
    pub unrecorded: bool,
    /// The changed fields whose current values were set by hand.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub overrides: Vec<String>,
    /// For a new sale in a dry run: some coming sales of its SKUs that are in no line and no plan.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unplanned: Vec<String>,
    /// The plan that has the promotion, if that is why the line is refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_plan: Option<String>,
    /// The other plan that has kept the promotion. Any plan may adopt it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept_by: Option<String>,
    /// For a new sale in a dry run: some sales of its SKUs that other plans have at nearby times.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub other_sales: Vec<OtherSale>,
    /// For a new sale in a dry run: the plan's sales of its SKUs that have just ended with orders.
    /// The plan does not list a sale after its planned end.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ended_sales: Vec<PlannedJson>,
}

/// A coming or running sale of another plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherSale {
    pub plan: String,
    pub promotion_id: String,
    pub starts_at: Option<Time>,
    pub ends_at: Option<Time>,
}
