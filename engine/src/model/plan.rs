//! Plans. A plan is a spreadsheet that is imported again and again. The engine stores what it last
//! said about each promotion, and leaves the comparison to the importer.
//!
//! Invariant: a promotion id has at most one statement, which may outlive the promotion.

// A state file beside the sheet would be missing in the console, and wrong after a restore. A field
// of the promotion would vanish with a discard, which the plan must remember.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ids::{PlanName, PromotionId, UnixMs};
use crate::model::promotion::{Promotion, PromotionState, Terms};

/// What a plan last said about a promotion. The order of the fields is the stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    pub plan: PlanName,
    pub quantity: u64,
    pub terms: Arc<Terms>,
    /// The sheet no longer describes the promotion, and the user has chosen to keep it.
    pub is_kept: bool,
    /// Starts at 1, and increases with every change of the statement.
    pub version: u64,
}

impl Statement {
    /// Whether the stated end has passed.
    pub fn is_over(&self, now: UnixMs) -> bool {
        self.terms.ends_at.is_some_and(|end| end <= now)
    }
}

/// A promotion and its statement, read at one moment. Either may be absent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedPromotion {
    pub id: PromotionId,
    pub statement: Option<Statement>,
    pub promotion: Option<Promotion>,
    pub has_had_order: bool,
}

impl PlannedPromotion {
    /// Whether the promotion exists, and has neither ended nor been deleted.
    pub fn is_open(&self, now: UnixMs) -> bool {
        let state = self.promotion.as_ref().map(|promotion| promotion.state(now));
        !matches!(state, None | Some(PromotionState::Ended | PromotionState::Deleted))
    }

    /// The version of the statement that replaces this one.
    pub fn next_version(&self) -> u64 {
        self.statement.as_ref().map_or(0, |statement| statement.version) + 1
    }
}

/// The record of a new, changed or removed statement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatementChanged {
    pub promotion_id: PromotionId,
    pub before: Option<Statement>,
    pub after: Option<Statement>,
    pub at: UnixMs,
}
