//! Checks that the requests of a pipeline or a batch took effect in the order in which they were
//! sent. The requests are about a promotion with one unit, which no other client uses.
//!
//! In a pipeline, a request must see every earlier write that succeeded. It may see later requests
//! too, because a leader change can repeat it. A batch gives stricter guarantees for each order.

use std::iter::zip;

use qiang_engine::command::{Code, CommandResult};
use qiang_engine::order::OrderState;
use qiang_engine::{Answer, Refusal};

/// A request. The numbers stand for orders.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    Grab(u32),
    Confirm(u32),
    /// Also releases a paid order.
    Cancel(u32),
    ReadOrder(u32),
    ReadStock,
}

impl Request {
    pub fn order(self) -> Option<u32> {
        match self {
            Request::Grab(order)
            | Request::Confirm(order)
            | Request::Cancel(order)
            | Request::ReadOrder(order) => Some(order),
            Request::ReadStock => None,
        }
    }

    /// The stage that the order has reached once this request has succeeded. `None` for a read.
    fn effect(self) -> Option<Stage> {
        match self {
            Request::Grab(_) => Some(Stage::Held),
            Request::Confirm(_) => Some(Stage::Paid),
            Request::Cancel(_) => Some(Stage::Returned),
            Request::ReadOrder(_) | Request::ReadStock => None,
        }
    }

    fn closes(self) -> bool {
        matches!(self, Request::Confirm(_) | Request::Cancel(_))
    }
}

/// An order only ever moves to a later stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Absent,
    Held,
    Paid,
    Returned,
}

/// The requests of one pipeline or batch, and their results.
pub struct Conversation<'a> {
    /// The orders of earlier conversations that may still hold the unit.
    pub open_before: &'a [u32],
    pub requests: &'a [Request],
    pub results: &'a [CommandResult],
}

impl Conversation<'_> {
    /// Checks that every request saw the earlier writes that succeeded.
    pub fn check_pipeline(&self) -> Result<(), String> {
        for (at, (request, result)) in zip(self.requests, self.results).enumerate() {
            if let (Some(order), Some(seen)) = (request.order(), latest_stage_shown(result))
                && seen < self.reached(order, at)
            {
                return Err(format!("{request:?} overtook an earlier write to its order"));
            }
            let mut holders = self.may_hold(at).into_iter();
            let is_explained = match remaining_shown(result) {
                Some(0) => holders.any(|holder| *request != Request::Grab(holder)),
                Some(_) => !holders.any(|holder| self.must_hold(holder, at)),
                None => true,
            };
            if !is_explained {
                return Err(format!("{request:?} saw the stock before an earlier write"));
            }
        }
        Ok(())
    }

    /// Also checks that no request of an order was decided ahead of an unresolved one, which the
    /// client will retry.
    pub fn check_batch(&self) -> Result<(), String> {
        self.check_pipeline()?;
        for (at, (request, result)) in zip(self.requests, self.results).enumerate() {
            let order = request.order().expect("a batch has no reads");
            let earlier = || self.about(order, at);
            let mut unresolved = earlier().filter(|(_, result)| is_temporary(result));
            let seen = latest_stage_shown(result);
            if seen == Some(Stage::Absent) && unresolved.clone().next().is_some() {
                return Err(format!("{request:?} found no order after an unresolved request"));
            }
            if !is_temporary(result) && unresolved.any(|(earlier, _)| earlier.closes()) {
                return Err(format!("{request:?} overtook an unresolved confirm or cancel"));
            }
            let may_be_cancelled = self.open_before.contains(&order)
                || earlier().any(|(earlier, _)| earlier == Request::Cancel(order));
            let is_confirm = *request == Request::Confirm(order);
            if is_confirm && seen == Some(Stage::Returned) && !may_be_cancelled {
                return Err(format!("{request:?} saw a later cancel"));
            }
        }
        Ok(())
    }

    /// The orders that may hold the unit once the first `count` requests have taken effect.
    pub fn may_hold(&self, count: usize) -> Vec<u32> {
        let grabbed = self.requests.iter().filter_map(|request| match request {
            Request::Grab(order) if self.may_have_succeeded(*request) => Some(*order),
            _ => None,
        });
        let mut orders: Vec<u32> = self.open_before.iter().copied().chain(grabbed).collect();
        orders.retain(|order| self.reached(*order, count) < Stage::Returned);
        orders.sort_unstable();
        orders.dedup();
        orders
    }

    fn must_hold(&self, order: u32, count: usize) -> bool {
        let may_be_cancelled =
            self.open_before.contains(&order) || self.may_have_succeeded(Request::Cancel(order));
        self.reached(order, count) >= Stage::Held && !may_be_cancelled
    }

    /// The stage that the successful writes among the first `count` requests prove.
    fn reached(&self, order: u32, count: usize) -> Stage {
        let succeeded = self.about(order, count).filter(|(_, it)| it.is_ok());
        let stages = succeeded.filter_map(|(request, _)| request.effect());
        stages.max().unwrap_or(Stage::Absent)
    }

    fn may_have_succeeded(&self, request: Request) -> bool {
        zip(self.requests, self.results).any(|(other, result)| {
            *other == request && matches!(result, Ok(_) | Err(Refusal::OutcomeUnknown))
        })
    }

    /// Those of the first `count` requests that are about an order.
    fn about(
        &self,
        order: u32,
        count: usize,
    ) -> impl Iterator<Item = (Request, &CommandResult)> + Clone {
        let all = zip(self.requests.iter().copied(), self.results).take(count);
        all.filter(move |(request, _)| request.order() == Some(order))
    }
}

fn is_temporary(result: &CommandResult) -> bool {
    !matches!(result, Ok(_) | Err(Refusal::Rejected(_)))
}

/// The stage that the order was in, according to `result`. If several stages give this result,
/// returns the latest of them.
fn latest_stage_shown(result: &CommandResult) -> Option<Stage> {
    match result {
        // A paid order's grab is replayed too.
        Ok(Answer::Granted(_)) => Some(Stage::Paid),
        Ok(Answer::Order(order)) => Some(match order.state {
            OrderState::Confirmed { .. } => Stage::Paid,
            OrderState::Returned { .. } => Stage::Returned,
            _ => Stage::Held,
        }),
        Err(Refusal::Rejected(rejection)) => match rejection.code {
            Code::OrderNotFound => Some(Stage::Absent),
            Code::OrderReturned => Some(Stage::Returned),
            _ => None,
        },
        _ => None,
    }
}

/// The remaining stock, according to a promotion read or a `sold_out`.
fn remaining_shown(result: &CommandResult) -> Option<u64> {
    match result {
        Ok(Answer::Promotion { view, .. }) => Some(view.promotion.counters.remaining),
        Err(Refusal::Rejected(rejection)) => match rejection.code {
            Code::SoldOut { remaining } => Some(remaining),
            _ => None,
        },
        _ => None,
    }
}
