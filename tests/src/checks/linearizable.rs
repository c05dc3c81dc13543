//! Checks a recorded history for linearizability, one promotion at a time.
//!
//! A history is linearizable if each call can be assigned an instant between its invocation and its
//! completion, such that running the calls sequentially in that order gives the recorded results
//! (Herlihy and Wing, 1990). A call with an unknown outcome may be assigned any instant after its
//! invocation, or none.
//!
//! The algorithm is Wing and Gong's (1993) with Lowe's cache of visited configurations (2017), as
//! in Knossos and Porcupine. `search` describes the optimizations for this model.
//!
//! Invariant: "linearizable" is a proof. "Not linearizable" is a proof unless two 128-bit
//! configuration hashes collide. A search that reaches its step limit reports that, and fails the
//! test.

mod choices;
mod model;
mod search;
mod state;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::Call;
use model::Model;

/// The step limit of one search attempt. Reaching it takes about ten seconds and a few hundred
/// megabytes.
///
/// A typical history has a few thousand calls, and a few dozen of them have unknown outcomes. If it
/// is linearizable, it usually needs 1 % of the limit. A history can exceed the limit if it has
/// many cancels, and many calls with unknown outcomes and different quantities.
pub const STEPS_MAX: u64 = 3_000_000;

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Some sequential order of the calls explains every result.
    Linearizable,
    /// No such order exists.
    NotLinearizable {
        /// How far the search got, and the calls that could not be placed.
        explanation: String,
    },
    /// The search reached its step limit. The result is unknown, which counts as a failure.
    Exhausted {
        /// Steps made in each attempt.
        steps: u64,
        /// How far the search got.
        explanation: String,
    },
}

impl Verdict {
    /// Asserts that the history is linearizable.
    #[track_caller]
    pub fn expect_linearizable(&self) {
        match self {
            Self::Linearizable => {}
            Self::NotLinearizable { explanation } => panic!("not linearizable: {explanation}"),
            Self::Exhausted { steps, explanation } => panic!(
                "linearizability is unknown: the search stopped after {steps} steps: {explanation}"
            ),
        }
    }
}

/// Checks the calls on one promotion that started with `quantity` units and no orders.
///
/// Panics if the history is malformed: a call ends before it starts, or one order requests two
/// different quantities.
#[track_caller]
pub fn check_promotion(quantity: u64, calls: &[Call], steps_max: u64) -> Verdict {
    match Model::of(quantity, calls) {
        Ok(model) => search::run(&model, calls, steps_max),
        Err(explanation) => Verdict::NotLinearizable { explanation },
    }
}

/// Checks a history of several promotions, given each one's initial quantity. Promotions are
/// independent, so each is checked separately. Returns the first failure.
///
/// Panics if a call names a promotion that is not in `quantities`.
#[track_caller]
pub fn check(quantities: &BTreeMap<String, u64>, calls: &[Call], steps_max: u64) -> Verdict {
    let called: BTreeSet<&String> = calls.iter().map(|call| &call.promotion).collect();
    for promotion in called {
        let quantity = *quantities.get(promotion).unwrap_or_else(|| {
            panic!("a call of promotion {promotion}, whose quantity is not given")
        });
        let own: Vec<Call> =
            calls.iter().filter(|call| call.promotion == *promotion).cloned().collect();

        let name = |explanation| format!("promotion {promotion}: {explanation}");
        match check_promotion(quantity, &own, steps_max) {
            Verdict::Linearizable => {}
            Verdict::NotLinearizable { explanation } => {
                let explanation = name(explanation);
                return Verdict::NotLinearizable { explanation };
            }
            Verdict::Exhausted { steps, explanation } => {
                let explanation = name(explanation);
                return Verdict::Exhausted { steps, explanation };
            }
        }
    }
    Verdict::Linearizable
}
