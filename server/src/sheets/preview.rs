//! The preview of a row, which is shown before anything is created.
//!
//! Invariant: a row is refused if, and only if, it has a problem.

use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;

use super::cell::{CellError, shortened};
use super::file::cell_name;
use super::headings::Column;
use super::warnings::Warning;

/// A row and the result of importing it.
#[derive(Debug, Serialize)]
pub(crate) struct Row {
    /// The row number that the spreadsheet shows.
    #[serde(rename = "row")]
    pub(crate) number: u32,
    pub(crate) promotion_id: Option<String>,
    pub(crate) outcome: Outcome,
    /// The request body for `POST /v1/promotions`, or `None` if a cell is invalid.
    pub(crate) promotion: Option<Value>,
    pub(crate) problems: Vec<RowProblem>,
    pub(crate) warnings: Vec<Warning>,
    /// Warnings that come from the cells and cannot be derived from the promotion.
    #[serde(skip)]
    pub(super) cell_warnings: Vec<Warning>,
}

/// The result of importing a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    /// The promotion would be created.
    Valid,
    Created,
    /// A promotion with the same id and terms already exists.
    Exists,
    Refused,
}

/// Why a row is refused.
#[derive(Debug, Default, Serialize)]
pub(crate) struct RowProblem {
    pub(crate) code: String,
    pub(crate) cell: Option<String>,
    heading: Option<String>,
    text: Option<String>,
    /// The whole problem as one sentence.
    pub(crate) detail: String,
}

impl Row {
    /// Whether the row has a cell with channels, valid or not.
    pub(crate) fn names_channels(&self) -> bool {
        let mut problems = self.problems.iter();
        let promotion = self.promotion.as_ref();
        promotion.is_some_and(|promotion| promotion.get("channels").is_some())
            || problems.any(|problem| problem.code == "unknown_channel")
    }

    /// A row that no node has checked yet.
    pub(crate) fn new(
        number: u32,
        promotion_id: Option<String>,
        promotion: Value,
        problems: Vec<RowProblem>,
    ) -> Self {
        let is_valid = problems.is_empty();
        Row {
            number,
            promotion_id,
            outcome: if is_valid {
                Outcome::Valid
            } else {
                Outcome::Refused
            },
            promotion: is_valid.then_some(promotion),
            problems,
            warnings: Vec::new(),
            cell_warnings: Vec::new(),
        }
    }

    /// Fills in the warnings. Call this once a node has found that it would create the promotion.
    pub(crate) fn warn(&mut self, now: Timestamp) {
        if let Some(promotion) = &self.promotion {
            self.warnings = Warning::all_of(promotion, now);
            self.warnings.extend(&self.cell_warnings);
        }
    }

    /// Records that a node has refused the promotion.
    pub(crate) fn refuse(&mut self, code: &str, detail: &str) {
        self.outcome = Outcome::Refused;
        self.problems.push(RowProblem::of_row(code, detail));
    }
}

impl RowProblem {
    /// A problem that does not belong to a single cell.
    pub(crate) fn of_row(code: &str, detail: &str) -> Self {
        RowProblem {
            code: code.to_owned(),
            detail: detail.to_owned(),
            ..Self::default()
        }
    }

    pub(super) fn of_cell(column: &Column, row: u32, text: &str, error: &CellError) -> Self {
        let (cell, text) = (cell_name(column.at, row), shortened(text));
        let (heading, reason) = (column.heading.clone(), &error.reason);
        let detail = match text.as_str() {
            "" => format!("{cell} ({heading}) is empty: the row {reason}"),
            _ => format!("{cell} ({heading}): {text:?} {reason}"),
        };
        RowProblem {
            code: error.code.to_owned(),
            cell: Some(cell),
            heading: Some(heading),
            text: Some(text),
            detail,
        }
    }
}
