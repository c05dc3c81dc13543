//! What people are shown of a row before anything is created.
//!
//! Invariant: a row is refused if, and only if, it has a problem.

use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;

use super::cell::{Fault, shortened};
use super::file::cell_name;
use super::headings::Column;
use super::warnings::Warning;

/// A row, and what becomes of it.
#[derive(Debug, Serialize)]
pub(crate) struct Row {
    /// As the spreadsheet shows it.
    #[serde(rename = "row")]
    pub(crate) number: u32,
    pub(crate) promotion_id: Option<String>,
    pub(crate) outcome: Outcome,
    /// As `POST /v1/promotions` takes it; `None` where a cell is wrong.
    pub(crate) promotion: Option<Value>,
    pub(crate) problems: Vec<RowProblem>,
    pub(crate) warnings: Vec<Warning>,
    /// A warning that only its cells give, and not the promotion made of them.
    #[serde(skip)]
    pub(super) doubt: Option<Warning>,
}

/// What becomes of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    /// It would be created.
    Valid,
    Created,
    /// It was created with the same before.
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
    /// All of it in a sentence.
    pub(crate) detail: String,
}

impl Row {
    /// A row about which no node has been asked yet.
    pub(crate) fn new(
        number: u32,
        promotion_id: Option<String>,
        promotion: Value,
        problems: Vec<RowProblem>,
    ) -> Self {
        let is_good = problems.is_empty();
        Row {
            number,
            promotion_id,
            outcome: if is_good {
                Outcome::Valid
            } else {
                Outcome::Refused
            },
            promotion: is_good.then_some(promotion),
            problems,
            warnings: Vec::new(),
            doubt: None,
        }
    }

    /// A node would create it: its warnings count.
    pub(crate) fn warn(&mut self, now: Timestamp) {
        if let Some(promotion) = &self.promotion {
            self.warnings = Warning::all_of(promotion, now);
            self.warnings.extend(self.doubt);
        }
    }

    /// A node refuses it.
    pub(crate) fn refuse(&mut self, code: &str, detail: &str) {
        self.outcome = Outcome::Refused;
        self.problems.push(RowProblem::of_row(code, detail));
    }
}

impl RowProblem {
    /// One for which no single cell is to blame.
    pub(crate) fn of_row(code: &str, detail: &str) -> Self {
        RowProblem {
            code: code.to_owned(),
            detail: detail.to_owned(),
            ..Self::default()
        }
    }

    pub(super) fn of_cell(column: &Column, row: u32, text: &str, fault: &Fault) -> Self {
        let (cell, text) = (cell_name(column.at, row), shortened(text));
        let (heading, what) = (column.heading.clone(), &fault.what);
        let detail = match text.as_str() {
            "" => format!("{cell} ({heading}) is empty: the row {what}"),
            _ => format!("{cell} ({heading}): {text:?} {what}"),
        };
        RowProblem {
            code: fault.code.to_owned(),
            cell: Some(cell),
            heading: Some(heading),
            text: Some(text),
            detail,
        }
    }
}
