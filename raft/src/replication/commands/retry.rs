//! Tracks the retries of commands, and their results so far.
//!
//! Invariants:
//! - A command with an unknown outcome is retried only if it is idempotent. If that retry is
//!   refused for any reason, the outcome stays unknown, because the first attempt may still take
//!   effect.
//! - Some lists must run in order. In such a list, a write is not retried once a later command has
//!   been decided, unless both commands are grabs.
//! - In a transaction, a read of an order never shows the effect of a later cancel.

use std::iter::zip;

use qiang_engine::order::Order;
use qiang_engine::{Answer, Command, PromotionId, Refusal};

use crate::replication::mailbox::command_list::{CommandResult, PerCommand};

/// The result of sending commands to one node.
pub enum AttemptResult {
    Completed(PerCommand<CommandResult>),
    /// Nothing was executed, because the node is not the leader.
    NotLeader {
        leader: Option<u64>,
    },
    /// Nothing was executed, because the node is unreachable.
    NotSent,
    Unknown,
}

impl AttemptResult {
    /// Merges the results of several chunks, each given with its number of commands.
    pub fn merge(mut chunks: Vec<(usize, AttemptResult)>) -> AttemptResult {
        let executed_nothing = |result: &AttemptResult| {
            matches!(result, AttemptResult::NotLeader { .. } | AttemptResult::NotSent)
        };
        if chunks.iter().all(|(_, result)| executed_nothing(result)) {
            return chunks.pop().map_or(AttemptResult::NotSent, |(_, result)| result);
        }

        let outcomes = chunks.into_iter().flat_map(|(count, result)| match result {
            AttemptResult::Completed(outcomes) => outcomes,
            AttemptResult::NotLeader { .. } | AttemptResult::NotSent => {
                std::iter::repeat_n(Err(Refusal::Unavailable), count).collect()
            }
            AttemptResult::Unknown => {
                std::iter::repeat_n(Err(Refusal::OutcomeUnknown), count).collect()
            }
        });
        AttemptResult::Completed(outcomes.collect())
    }
}

/// Whether none of the commands needs a retry.
pub fn are_final(commands: &[Command], outcomes: &[CommandResult]) -> bool {
    zip(commands, outcomes).all(|(command, outcome)| is_final(command, outcome))
}

/// Whether `outcome` should be returned to the caller, rather than retried.
fn is_final(command: &Command, outcome: &CommandResult) -> bool {
    match outcome {
        Err(Refusal::Unavailable) => false,
        Err(Refusal::OutcomeUnknown) => !command.is_idempotent(),
        _ => true,
    }
}

/// Whether `command` is a cancel that may have produced this state of `order`.
fn may_have_cancelled(command: &Command, order: &Order) -> bool {
    let Command::Cancel { order_id, promotion_ids, .. } = command else {
        return false;
    };
    let has_units = |id: &PromotionId| {
        order.items.iter().any(|item| item.promotion_id == *id && item.quantity > 0)
    };

    *order_id == order.order_id && !(order.state.live() && promotion_ids.iter().all(has_units))
}

/// The commands of a request that needs a retry, with their results so far.
pub struct RetryState<'a> {
    commands: &'a [Command],
    outcomes: PerCommand<Option<CommandResult>>,
    /// For each command, whether an earlier attempt may have taken effect.
    unknown: PerCommand<bool>,
    is_transaction: bool,
}

impl<'a> RetryState<'a> {
    pub fn new(commands: &'a [Command]) -> Self {
        RetryState {
            commands,
            outcomes: std::iter::repeat_n(None, commands.len()).collect(),
            unknown: std::iter::repeat_n(false, commands.len()).collect(),
            is_transaction: false,
        }
    }

    /// Like [`RetryState::new`], for the commands of a transaction.
    pub fn of_transaction(commands: &'a [Command]) -> Self {
        RetryState { is_transaction: true, ..Self::new(commands) }
    }

    /// Positions of commands without an outcome, ascending.
    pub fn unresolved(&self) -> PerCommand<usize> {
        (0..self.commands.len()).filter(|position| self.outcomes[*position].is_none()).collect()
    }

    /// Records the result of an attempt for the commands at the positions `unresolved`. Returns the
    /// leader if the response named one.
    pub fn record_attempt(
        &mut self,
        unresolved: PerCommand<usize>,
        result: AttemptResult,
    ) -> Option<u64> {
        let outcomes = match result {
            AttemptResult::Completed(outcomes) => outcomes,
            AttemptResult::NotLeader { leader } => return leader,
            AttemptResult::NotSent => return None,
            AttemptResult::Unknown => {
                std::iter::repeat_n(Err(Refusal::OutcomeUnknown), unresolved.len()).collect()
            }
        };

        for (position, outcome) in unresolved.into_iter().zip(outcomes) {
            if self.is_transaction && self.may_show_later_cancel(position, &outcome) {
                self.fail(position);
            } else {
                self.record(position, outcome);
            }
        }
        None
    }

    /// Whether the command is a read that may show the effect of a later cancel, which an earlier
    /// attempt executed. Call it before the later outcomes of this attempt are recorded.
    fn may_show_later_cancel(&self, position: usize, outcome: &CommandResult) -> bool {
        let Ok(Answer::Order(order)) = outcome else {
            return false;
        };

        let has_overtaken = |later: usize| {
            (self.unknown[later] || matches!(self.outcomes[later], Some(Ok(_))))
                && may_have_cancelled(&self.commands[later], order)
        };
        self.commands[position].is_read() && (position + 1..self.commands.len()).any(has_overtaken)
    }

    /// Records one command's outcome. The command stays unresolved if it needs a retry.
    fn record(&mut self, position: usize, outcome: CommandResult) {
        if is_final(&self.commands[position], &outcome) {
            // This attempt failed, but an earlier one may still take effect.
            let in_doubt = outcome.is_err() && self.may_have_happened(position);
            self.outcomes[position] =
                Some(if in_doubt { Err(Refusal::OutcomeUnknown) } else { outcome });
        } else if outcome == Err(Refusal::OutcomeUnknown) {
            self.unknown[position] = true;
        }
    }

    fn may_have_happened(&self, position: usize) -> bool {
        self.unknown[position] && !self.commands[position].is_read()
    }

    /// Fails each unresolved write if a later command in the list has already been decided. A retry
    /// would run the two out of order. Grabs are independent, so a grab is still retried if all
    /// those later commands are grabs too. A read changes nothing, so it is always retried.
    pub fn fail_overtaken(&mut self) {
        let mut any_decided = false;
        let mut non_grab_decided = false;

        for position in (0..self.commands.len()).rev() {
            let is_grab = matches!(self.commands[position], Command::Grab(_));
            match &self.outcomes[position] {
                None if self.commands[position].is_read() => {}
                None if non_grab_decided || any_decided && !is_grab => self.fail(position),
                None | Some(Err(Refusal::Overloaded)) => {}
                Some(_) => {
                    any_decided = true;
                    non_grab_decided |= !is_grab;
                }
            }
        }
    }

    /// Fails a command as unavailable, or with an unknown outcome.
    fn fail(&mut self, position: usize) {
        self.outcomes[position] = Some(Err(if self.may_have_happened(position) {
            Refusal::OutcomeUnknown
        } else {
            Refusal::Unavailable
        }));
    }

    /// Ends the retries. Each unresolved command fails.
    pub fn finish(mut self) -> PerCommand<CommandResult> {
        for position in self.unresolved() {
            self.fail(position);
        }
        self.outcomes.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use smallvec::SmallVec;

    use qiang_engine::command::{Code, Grab};
    use qiang_engine::order::{Items, OrderLine, OrderState, ReturnReason};
    use qiang_engine::promotion::Channel;
    use qiang_engine::{OrderId, Pin, Rejection, UnixMs};

    use super::*;
    use crate::replication::mailbox::command_list::only_result;

    fn promotion() -> PromotionId {
        PromotionId::new("A").expect("an id")
    }

    /// An idempotent write.
    fn delete() -> Command {
        Command::DeletePromotion { promotion_id: promotion() }
    }

    fn read() -> Command {
        Command::GetPromotion { promotion_id: promotion() }
    }

    fn not_found() -> Refusal {
        Refusal::Rejected(Rejection::new(Code::PromotionNotFound, Some(promotion())))
    }

    /// The final result of `command` if its attempts have these results and then the deadline
    /// passes.
    fn final_result(
        command: Command,
        attempts: impl IntoIterator<Item = CommandResult>,
    ) -> CommandResult {
        let commands = [command];
        let mut retry = RetryState::new(&commands);
        for outcome in attempts {
            retry.record_attempt(
                retry.unresolved(),
                AttemptResult::Completed(SmallVec::from([outcome])),
            );
        }
        only_result(retry.finish())
    }

    #[test]
    fn a_refused_retry_leaves_an_unknown_outcome_unknown() {
        for refusal in [not_found(), Refusal::Overloaded, Refusal::Unavailable] {
            let outcome =
                final_result(delete(), [Err(Refusal::OutcomeUnknown), Err(refusal.clone())]);
            assert_eq!(outcome, Err(Refusal::OutcomeUnknown), "{refusal:?}");
            let outcome = final_result(delete(), [Err(Refusal::Unavailable), Err(refusal.clone())]);
            assert_eq!(outcome, Err(refusal), "nothing had been done before");
        }
    }

    #[test]
    fn a_read_never_has_an_unknown_outcome() {
        for refusal in [not_found(), Refusal::Overloaded, Refusal::Unavailable] {
            let outcome =
                final_result(read(), [Err(Refusal::OutcomeUnknown), Err(refusal.clone())]);
            assert_eq!(outcome, Err(refusal));
        }
    }

    #[test]
    fn a_command_that_is_not_idempotent_is_not_retried() {
        let stop = Command::StopPromotion { promotion_id: promotion(), stopped: true };
        let attempts = [Err(Refusal::OutcomeUnknown), Ok(Answer::Done)];
        assert_eq!(final_result(stop, attempts), Err(Refusal::OutcomeUnknown));
    }

    #[test]
    fn merged_chunks_count_as_not_executed_only_if_none_was() {
        let elsewhere = || AttemptResult::NotLeader { leader: Some(2) };
        let undone = AttemptResult::merge(vec![(2, AttemptResult::NotSent), (1, elsewhere())]);
        assert!(matches!(undone, AttemptResult::NotLeader { leader: Some(2) }));
        let done = AttemptResult::Completed(SmallVec::from([Ok(Answer::Done)]));
        let mixed =
            AttemptResult::merge(vec![(1, done), (2, AttemptResult::Unknown), (1, elsewhere())]);
        let AttemptResult::Completed(outcomes) = mixed else {
            panic!("some were answered");
        };
        let unknown = Err(Refusal::OutcomeUnknown);
        let undone = Err(Refusal::Unavailable);
        assert_eq!(outcomes[..], [Ok(Answer::Done), unknown.clone(), unknown, undone]);
    }

    #[test]
    fn a_write_is_not_retried_after_a_later_command_unless_both_are_grabs() {
        let grab = Command::Grab(Grab::new(
            OrderId::new("o-1").expect("an id"),
            Pin::new("alice").expect("an id"),
            [203, 0, 113, 9].into(),
            Channel::App,
            Items::new(),
        ));
        let (done, shed) = (Ok(Answer::Done), Err(Refusal::Overloaded));
        let (missed, rejected) = (Err(Refusal::Unavailable), Err(not_found()));
        for (first, second, second_result, expected) in [
            (&grab, &grab, &done, &[0][..]),
            (&grab, &delete(), &done, &[]),
            (&grab, &read(), &rejected, &[]),
            (&delete(), &grab, &done, &[]),
            (&delete(), &grab, &shed, &[0]),
            (&read(), &grab, &done, &[0]),
            (&grab, &delete(), &missed, &[0, 1]),
        ] {
            let commands = [first.clone(), second.clone()];
            let mut retry = RetryState::new(&commands);
            let results = SmallVec::from([missed.clone(), second_result.clone()]);
            retry.record_attempt(retry.unresolved(), AttemptResult::Completed(results));
            retry.fail_overtaken();
            assert_eq!(retry.unresolved()[..], *expected, "{commands:?}");
            assert_eq!(retry.finish()[0], missed);
        }
    }

    #[test]
    fn a_retried_read_in_a_transaction_never_shows_a_later_cancel() {
        let order_id = OrderId::new("o-1").expect("an id");
        let (at, reason) = (UnixMs(1), ReturnReason::User);
        let read = Command::GetOrder { order_id: order_id.clone(), promotion_hint: None };
        let cancel = Command::Cancel {
            order_id: order_id.clone(),
            reason,
            refund: false,
            promotion_ids: vec![promotion()],
            promotion_hint: None,
            scope: None,
        };
        let order = |state, quantity| -> CommandResult {
            let line = OrderLine {
                promotion_id: promotion(),
                quantity,
                granted_quantity: 1,
                remaining: 0,
                price: None,
            };
            let order = Order::new(order_id.clone(), state, at, SmallVec::from([line]), None);
            Ok(Answer::Order(Box::new(order)))
        };
        let held = order(OrderState::Held, 1);
        let released = order(OrderState::Held, 0);
        let returned = order(OrderState::Returned { at, reason }, 1);
        let (unknown, missed) = (Err(Refusal::OutcomeUnknown), Err(Refusal::Unavailable));
        let commands = [read, cancel];
        for (first_cancel, second_read, expected) in [
            (&unknown, &returned, &missed),
            (&unknown, &released, &missed),
            (&returned, &returned, &missed),
            (&unknown, &held, &held),
            (&missed, &returned, &returned),
        ] {
            let mut retry = RetryState::of_transaction(&commands);
            for results in [[&missed, first_cancel], [second_read, &returned]] {
                let results = results.into_iter().cloned().collect();
                retry.record_attempt(retry.unresolved(), AttemptResult::Completed(results));
                retry.fail_overtaken();
            }
            assert_eq!(retry.finish()[..], [expected.clone(), returned.clone()]);
        }
    }

    #[test]
    fn a_successful_retry_resolves_an_unknown_outcome() {
        let answered = final_result(delete(), [Err(Refusal::OutcomeUnknown), Ok(Answer::Done)]);
        assert_eq!(answered, Ok(Answer::Done));
    }
}
