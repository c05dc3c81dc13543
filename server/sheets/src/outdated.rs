//! Compares two previews of one file, so that an import does only what the user has confirmed.
//! The console has the same rule in `sheet_check.js`.
//!
//! Invariant: an order between the previews is no difference, unless the import would act on it.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::Sheet;

impl Sheet {
    /// The id of a promotion about which the `current` preview says something else than this one.
    pub fn first_outdated<'a>(&'a self, current: &'a Sheet) -> Option<&'a str> {
        let (shown, current) = (self.findings(), current.findings());
        shown.keys().chain(current.keys()).find(|id| shown.get(*id) != current.get(*id)).copied()
    }

    /// What the user decides on, by promotion. The live quantity is not among it, because for a
    /// current stock it falls with every order.
    fn findings(&self) -> BTreeMap<&str, Vec<Value>> {
        let of_rows = self.rows.iter().map(|row| {
            let added_by_hand = row.live.as_ref().and_then(|live| live.added_by_hand);
            (row.id(), json!([row.outcome, row.changes, added_by_hand]))
        });
        let of_questions = self
            .questions
            .iter()
            .map(|question| (question.sale.promotion_id.as_str(), json!(question)));
        let of_leftovers = self.plan.iter().flat_map(|plan| &plan.leftovers).map(|leftover| {
            (leftover.promotion_id.as_str(), json!({"prunable": leftover.keep_reason.is_none()}))
        });

        let mut findings: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
        for (id, finding) in of_rows.chain(of_questions).chain(of_leftovers) {
            findings.entry(id).or_default().push(finding);
        }
        findings
    }
}
