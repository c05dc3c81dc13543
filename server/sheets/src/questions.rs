//! The mistakes that cost too much for a warning. Nothing is changed until the user has answered.
//!
//! Invariant: a person, a script and the console are asked the same questions about a row.

use jiff::Timestamp;
use qiang_api::fields::Field;
use serde::Serialize;
use serde_json::Value;

use crate::warnings::{Warning, is_changed};
use crate::{Outcome, Row};

/// The durations for which a value under [`PLAUSIBLE_MS_MIN`] was probably meant in another unit.
pub const DURATIONS: [Field; 3] =
    [Field::PaymentTimeout, Field::ListPaymentTimeout, Field::LimitPeriod];

/// No buyer pays or comes back within a second.
pub const PLAUSIBLE_MS_MIN: u64 = 1000;

/// Each message completes a sentence that starts with "the promotion".
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    /// A confirmation does not answer it. The column must be mapped or ignored.
    #[error("{}", Warning::UnreadTerm)]
    UnreadTerm,
    #[error("has a column, note, comment or sheet that is not read")]
    UnreadContent,
    #[error("{}", Warning::ShortLastLine)]
    ShortLastLine,
    #[error("{}", Warning::PriceNearZero)]
    PriceNearZero,
    #[error("{}", Warning::PriceAboveOriginal)]
    PriceAboveOriginal,
    #[error("has a payment timeout or a limit period under a second")]
    ShortDuration,
    #[error("loses an edit by hand")]
    Overrides,
    #[error("is adopted by the plan and changed, which may override an edit by hand")]
    Adopts,
    #[error("may repeat a sale outside the plan")]
    Unplanned,
    #[error("sells the SKUs of another plan on the same days")]
    OtherSales,
}

impl Question {
    /// The question that a warning about a price raises.
    pub fn of_price(warning: Warning) -> Option<Question> {
        match warning {
            Warning::PriceNearZero => Some(Question::PriceNearZero),
            Warning::PriceAboveOriginal => Some(Question::PriceAboveOriginal),
            _ => None,
        }
    }

    /// The question about the durations in `changes`, or about all if `changes` is empty.
    pub fn of_durations(promotion: &Value, changes: &[Value]) -> Option<Question> {
        let is_short = |field: &Field| {
            field.get(promotion).as_u64().is_some_and(|ms| ms < PLAUSIBLE_MS_MIN)
                && is_changed(field.spec().path, changes)
        };
        DURATIONS.iter().any(is_short).then_some(Question::ShortDuration)
    }
}

impl Row {
    pub(crate) fn ask(&mut self, question: Question) {
        if !self.questions.contains(&question) {
            self.questions.push(question);
        }
    }

    /// Completes the row's questions. Call it after the dry run and the search for leftovers.
    pub fn find_questions(&mut self) {
        if !matches!(self.outcome, Outcome::Valid | Outcome::Changed) {
            // Rows may be missing after this one, whatever it does itself.
            return self.questions.retain(|question| *question == Question::ShortLastLine);
        }

        // A new price is also compared with an original price that only the promotion has.
        for warning in Warning::of_changes(self.resulting_terms(), &self.changes, Timestamp::MIN) {
            if let Some(question) = Question::of_price(warning) {
                self.ask(question);
                if !self.warnings.contains(&warning) {
                    self.warnings.push(warning);
                }
            }
        }

        let promotion = self.promotion.as_ref().unwrap_or(&Value::Null);
        let plan = &self.plan;
        let others = [
            Question::of_durations(promotion, &self.changes),
            (!plan.overrides.is_empty()).then_some(Question::Overrides),
            (plan.adopts && self.outcome == Outcome::Changed).then_some(Question::Adopts),
            (!plan.unplanned.is_empty()).then_some(Question::Unplanned),
            (!plan.other_sales.is_empty()).then_some(Question::OtherSales),
        ];
        for question in others.into_iter().flatten() {
            self.ask(question);
        }
    }
}
