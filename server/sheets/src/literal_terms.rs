//! An import that may not change a promotion refuses a row that differs from it. No cell has
//! changed, though, if the promotion only has the row's [literal terms](Row::literal_terms).
//!
//! Invariant: only the rows that a dry run has refused need a lookup.

use std::collections::{BTreeSet, HashMap};

use serde_json::Value;

use crate::{Outcome, Row, Sheet};

impl Sheet {
    /// The ids to look up for [`Sheet::keep_literal_terms`]. Call it after the dry run.
    pub fn conflicts(&self) -> BTreeSet<String> {
        // A plan leaves ended promotions alone by itself.
        if self.plan.is_some() {
            return BTreeSet::new();
        }
        self.rows.iter().filter(|row| row.is_conflict()).map(|row| row.id().to_owned()).collect()
    }

    /// Gives the refused rows the literal terms of their promotions. They need another dry run.
    pub fn keep_literal_terms(&mut self, existing: &HashMap<String, Value>) {
        for row in self.rows.iter_mut().filter(|row| row.is_conflict()) {
            if let Some(promotion) = existing.get(row.id()) {
                row.keep_literal_terms(promotion);
            }
        }
    }
}

impl Row {
    fn is_conflict(&self) -> bool {
        let code = self.problems.first().map(|problem| problem.code.as_str());
        !self.literal_terms.is_empty() && matches!(code, Some("promotion_exists" | "ended"))
    }

    fn keep_literal_terms(&mut self, existing: &Value) {
        let Some(promotion) = &mut self.promotion else { return };
        self.outcome = Outcome::Valid;
        self.problems.clear();

        for (pointer, literal) in &self.literal_terms {
            if existing.pointer(pointer) == Some(literal) {
                let names = pointer.split('/').skip(1);
                *names.fold(&mut *promotion, |value, name| &mut value[name]) = literal.clone();
            } else if existing["state"] == "ended"
                && existing["starts_at"] == promotion["starts_at"]
                && promotion
                    .pointer(pointer)
                    .is_some_and(|term| !term.is_null() && existing.pointer(pointer) != Some(term))
            {
                // The term was edited, so it does not show how the first import read the cell.
                self.outcome = Outcome::Ended;
            }
        }
    }
}
