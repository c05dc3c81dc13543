//! The statements of plans, by promotion and by plan.
//!
//! Invariant: `by_plan` has exactly one element for each statement.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::size::entries_bytes;
use crate::ids::{PlanName, PromotionId};
use crate::model::plan::Statement;

/// The id is never `None`, which sorts before all ids of its plan.
type PlanKey = (PlanName, Option<PromotionId>);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Plans {
    statements: BTreeMap<PromotionId, Statement>,
    by_plan: BTreeSet<PlanKey>,
}

impl Plans {
    pub(crate) fn get(&self, id: &PromotionId) -> Option<&Statement> {
        self.statements.get(id)
    }

    /// Replaces or removes a statement.
    pub(crate) fn set(&mut self, id: &PromotionId, new: Option<Statement>) {
        let key = |statement: &Statement| (statement.plan.clone(), Some(id.clone()));
        if let Some(old) = &self.statements.remove(id) {
            self.by_plan.remove(&key(old));
        }
        if let Some(new) = new {
            self.by_plan.insert(key(&new));
            self.statements.insert(id.clone(), new);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&PromotionId, &Statement)> {
        self.statements.iter()
    }

    /// The ids of a plan that follow `after`, in order.
    pub(crate) fn ids_after(
        &self,
        plan: &PlanName,
        after: Option<PromotionId>,
    ) -> impl Iterator<Item = &PromotionId> {
        let start = Bound::Excluded((plan.clone(), after));
        self.by_plan
            .range((start, Bound::Unbounded))
            .map_while(move |(name, id)| if name == plan { id.as_ref() } else { None })
    }

    /// Most statements share their terms with their promotion, so those are not counted.
    pub(crate) fn bytes(&self) -> usize {
        entries_bytes::<(PromotionId, Statement, PlanKey)>(self.statements.len())
    }
}
