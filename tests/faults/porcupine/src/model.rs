//! The sequential specification of one promotion, and the format of its history.
//! `../src/history.rs` describes the fields.
//!
//! Invariant: an attempt with an unknown outcome may take effect at any time after it was sent, or
//! never.

use std::collections::BTreeMap;
use std::time::Duration;

use porcupine_rs::{CheckResult, Model, Operation, check_operations_timeout};
use serde::Deserialize;

/// A time after all calls. An operation that is placed there has no visible effect.
const NEVER: i64 = i64::MAX;

#[derive(Debug, Deserialize)]
pub struct History {
    pub promotion: String,
    stock: i64,
    pub calls: Vec<Call>,
    remaining: i64,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Call {
    order: Order,
    action: Action,
    sent_us: i64,
    answered_us: i64,
    attempts: u32,
    outcome: Outcome,
    remaining: Option<i64>,
}

#[derive(Debug, Clone, Deserialize)]
struct Order {
    id: String,
    quantity: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Action {
    Reserve,
    Settle,
    Cancel,
    Read,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    Held,
    Paid,
    Cancelled,
    SoldOut,
    Missing,
}

#[derive(Debug, Clone)]
enum Op {
    Create {
        stock: i64,
    },
    /// A request whose response must match the state.
    Answered(Call),
    /// An earlier attempt of a request, which got no response.
    Unanswered(Call),
    ReadCounter {
        remaining: i64,
    },
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Promotion {
    remaining: i64,
    orders: BTreeMap<String, Outcome>,
}

impl Promotion {
    /// Executes a request, and returns its outcome.
    fn execute(&mut self, action: Action, order: &Order) -> Outcome {
        let (outcome, released) = match (action, self.orders.get(&order.id)) {
            (Action::Reserve, None) if self.remaining < order.quantity => return Outcome::SoldOut,
            (Action::Reserve, None) => (Outcome::Held, -order.quantity),
            (Action::Settle, Some(Outcome::Held)) => (Outcome::Paid, 0),
            (Action::Cancel, Some(Outcome::Held)) => (Outcome::Cancelled, order.quantity),
            (_, Some(unchanged)) => return *unchanged,
            (_, None) => return Outcome::Missing,
        };
        self.remaining += released;
        self.orders.insert(order.id.clone(), outcome);
        outcome
    }
}

impl Model for Promotion {
    type State = Self;
    type Op = Op;
    type Metadata = ();

    fn init() -> Self {
        Self::default()
    }

    fn step(state: &Self, op: &Op) -> (bool, Self) {
        let mut next = state.clone();
        let matches = match op {
            Op::Create { stock } => {
                next.remaining = *stock;
                true
            }
            Op::Answered(call) => {
                next.execute(call.action, &call.order) == call.outcome
                    && call.remaining.is_none_or(|seen| seen == next.remaining)
            }
            Op::Unanswered(call) => {
                next.execute(call.action, &call.order);
                true
            }
            Op::ReadCounter { remaining } => *remaining == next.remaining,
        };
        (matches, next)
    }
}

impl History {
    pub fn check(&self, timeout: Duration) -> CheckResult {
        check_operations_timeout(&self.operations(), timeout)
    }

    /// Whether an earlier attempt may have taken effect after the response. That needs a refusal,
    /// which stores nothing, and an order that was found later. Each such attempt doubles the
    /// search. Leaving one out can only make the check stricter.
    fn may_have_acted_late(&self, call: &Call) -> bool {
        let finds_order =
            |other: &Call| other.order.id == call.order.id && other.outcome == Outcome::Held;
        call.attempts > 1 && call.outcome == Outcome::SoldOut && self.calls.iter().any(finds_order)
    }

    fn operations(&self) -> Vec<Operation<Promotion>> {
        let operation = |call_time, return_time, op| Operation {
            client_id: None,
            call_time,
            return_time,
            op,
            metadata: None,
        };
        let mut operations = vec![operation(-2, -1, Op::Create { stock: self.stock })];
        let mut end_us = 0;
        for call in &self.calls {
            // A request with its retries is one operation, because all requests are idempotent.
            let answered = Op::Answered(call.clone());
            operations.push(operation(call.sent_us, call.answered_us, answered));
            if self.may_have_acted_late(call) {
                operations.push(operation(call.sent_us, NEVER, Op::Unanswered(call.clone())));
            }
            end_us = end_us.max(call.answered_us);
        }
        let remaining = self.remaining;
        operations.push(operation(end_us + 1, end_us + 2, Op::ReadCounter { remaining }));
        operations
    }
}

#[cfg(test)]
mod tests {
    use super::Action::{Cancel, Read, Reserve, Settle};
    use super::Outcome::{Cancelled, Held, Missing, Paid, SoldOut};
    use super::*;

    /// A promotion of one unit, whose calls come one after the other.
    fn history(calls: &[(&str, Action, Outcome)], remaining: i64) -> History {
        let call = |((id, action, outcome), number): (&(&str, Action, Outcome), i64)| Call {
            order: Order { id: (*id).to_owned(), quantity: 1 },
            action: *action,
            sent_us: 10 * number,
            answered_us: 10 * number + 5,
            attempts: 1,
            outcome: *outcome,
            remaining: None,
        };
        History {
            promotion: "p".to_owned(),
            stock: 1,
            calls: calls.iter().zip(0..).map(call).collect(),
            remaining,
        }
    }

    fn check(history: &History) -> CheckResult {
        history.check(Duration::from_mins(1))
    }

    #[test]
    fn a_unit_may_be_sold_again_after_a_cancel() {
        let calls = [
            ("a", Reserve, Held),
            ("b", Reserve, SoldOut),
            ("a", Cancel, Cancelled),
            ("c", Reserve, Held),
            ("c", Settle, Paid),
            ("b", Read, Missing),
        ];
        assert_eq!(check(&history(&calls, 0)), CheckResult::Ok);
    }

    #[test]
    fn a_unit_that_was_reserved_twice_for_a_moment_is_illegal() {
        let calls = [("a", Reserve, Held), ("b", Reserve, Held), ("a", Cancel, Cancelled)];
        let mut history = history(&calls, 0);
        assert_eq!(check(&history), CheckResult::Illegal);
        // If the cancel overlaps the second reservation, it may have come first.
        history.calls[2].sent_us = history.calls[1].sent_us;
        assert_eq!(check(&history), CheckResult::Ok);
    }

    #[test]
    fn a_lost_order_is_illegal() {
        let calls = [("a", Reserve, Held), ("a", Read, Missing)];
        assert_eq!(check(&history(&calls, 0)), CheckResult::Illegal);
    }

    #[test]
    fn a_refusal_while_units_remain_is_illegal() {
        let calls = [("a", Reserve, SoldOut)];
        assert_eq!(check(&history(&calls, 1)), CheckResult::Illegal);
    }

    #[test]
    fn a_wrong_counter_is_illegal() {
        let calls = [("a", Reserve, Held)];
        assert_eq!(check(&history(&calls, 1)), CheckResult::Illegal);
        let mut history = history(&calls, 0);
        history.calls[0].remaining = Some(1);
        assert_eq!(check(&history), CheckResult::Illegal);
    }

    #[test]
    fn an_unanswered_attempt_may_take_effect_late_or_never() {
        for (found, remaining, if_not_retried) in
            [(Held, 0, CheckResult::Illegal), (Missing, 1, CheckResult::Ok)]
        {
            let calls = [
                ("a", Reserve, Held),
                ("b", Reserve, SoldOut),
                ("a", Cancel, Cancelled),
                ("b", Read, found),
            ];
            let mut history = history(&calls, remaining);
            assert_eq!(check(&history), if_not_retried);
            history.calls[1].attempts = 2;
            assert_eq!(check(&history), CheckResult::Ok);
        }
    }
}
