//! Commands that are tried more than once, and what they have come to so far.
//!
//! Invariant: a command whose outcome is unknown is repeated only if once more is the same as once,
//! and however such a repeat is refused, the outcome stays unknown: the first may still take
//! effect.

use std::iter::zip;

use qiang_engine::{Command, Refusal};
use smallvec::smallvec;

use crate::mailbox::question::{Each, Outcome};

/// What asking one node came to.
pub enum Tried {
    /// An answer to each command.
    Answered(Each<Outcome>),
    /// Nothing was done; somebody else may lead.
    NotDone {
        leader: Option<u64>,
    },
    /// Nothing was done: it cannot be reached.
    NotSent,
    Unknown,
}

impl Tried {
    /// What pieces of so many commands each came to together.
    pub fn of_all(mut pieces: Vec<(usize, Tried)>) -> Tried {
        let is_undone = |tried: &Tried| matches!(tried, Tried::NotDone { .. } | Tried::NotSent);
        if pieces.iter().all(|(_, tried)| is_undone(tried)) {
            return pieces.pop().map_or(Tried::NotSent, |(_, tried)| tried);
        }
        let outcomes = pieces.into_iter().flat_map(|(count, tried)| match tried {
            Tried::Answered(outcomes) => outcomes,
            Tried::NotDone { .. } | Tried::NotSent => smallvec![Err(Refusal::Unavailable); count],
            Tried::Unknown => smallvec![Err(Refusal::OutcomeUnknown); count],
        });
        Tried::Answered(outcomes.collect())
    }
}

/// Whether none of the commands is to be tried again.
pub fn are_final(commands: &[Command], outcomes: &[Outcome]) -> bool {
    zip(commands, outcomes).all(|(command, outcome)| is_final(command, outcome))
}

/// Whether `outcome` is what the caller of `command` is to be told: it is not to be tried again.
fn is_final(command: &Command, outcome: &Outcome) -> bool {
    match outcome {
        Err(Refusal::Unavailable) => false,
        Err(Refusal::OutcomeUnknown) => !command.may_repeat(),
        _ => true,
    }
}

/// Commands that a first attempt did not bring to their end, and what they came to so far.
pub struct Journey<'a> {
    commands: &'a [Command],
    outcomes: Each<Option<Outcome>>,
    /// Whether an attempt may have taken effect, by command.
    unknown: Each<bool>,
}

impl<'a> Journey<'a> {
    pub fn of(commands: &'a [Command]) -> Self {
        Journey {
            commands,
            outcomes: smallvec![None; commands.len()],
            unknown: smallvec![false; commands.len()],
        }
    }

    /// Positions of commands without an outcome, ascending.
    pub fn open(&self) -> Each<usize> {
        let positions = 0..self.commands.len();
        positions
            .filter(|position| self.outcomes[*position].is_none())
            .collect()
    }

    /// Takes what an attempt at the commands at `open` came to; who
    /// leads instead, if that was learnt.
    pub fn take_all(&mut self, open: Each<usize>, tried: Tried) -> Option<u64> {
        let outcomes = match tried {
            Tried::Answered(outcomes) => outcomes,
            Tried::NotDone { leader } => return leader,
            Tried::NotSent => return None,
            Tried::Unknown => smallvec![Err(Refusal::OutcomeUnknown); open.len()],
        };
        for (position, outcome) in open.into_iter().zip(outcomes) {
            self.take(position, outcome);
        }
        None
    }

    /// Takes what the attempt at the command at `position` came to; it stays
    /// open if it is to be tried again.
    fn take(&mut self, position: usize, outcome: Outcome) {
        if is_final(&self.commands[position], &outcome) {
            // The attempt before may still take effect where this one did not.
            let in_doubt = outcome.is_err() && self.may_have_happened(position);
            self.outcomes[position] = Some(if in_doubt {
                Err(Refusal::OutcomeUnknown)
            } else {
                outcome
            });
        } else if outcome == Err(Refusal::OutcomeUnknown) {
            self.unknown[position] = true;
        }
    }

    fn may_have_happened(&self, position: usize) -> bool {
        self.unknown[position] && !self.commands[position].is_read()
    }

    /// The time is over: what is still open ends with what is known of it.
    pub fn end(mut self) -> Each<Outcome> {
        for position in self.open() {
            self.outcomes[position] = Some(Err(if self.may_have_happened(position) {
                Refusal::OutcomeUnknown
            } else {
                Refusal::Unavailable
            }));
        }
        self.outcomes.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use qiang_engine::command::Code;
    use qiang_engine::{Answer, PromotionId, Rejection};

    use super::*;
    use crate::mailbox::question::only_outcome;

    fn promotion() -> PromotionId {
        PromotionId::new("A").expect("an id")
    }

    /// A command that may be repeated, and may take effect.
    fn delete() -> Command {
        Command::DeletePromotion {
            promotion_id: promotion(),
        }
    }

    fn read() -> Command {
        Command::GetPromotion {
            promotion_id: promotion(),
        }
    }

    fn not_found() -> Refusal {
        Refusal::Rejected(Rejection::new(Code::PromotionNotFound, Some(promotion())))
    }

    /// What `command` comes to whose attempts come to these; the time is over after them.
    fn told(command: Command, attempts: impl IntoIterator<Item = Outcome>) -> Outcome {
        let commands = [command];
        let mut journey = Journey::of(&commands);
        for outcome in attempts {
            journey.take_all(journey.open(), Tried::Answered(smallvec![outcome]));
        }
        only_outcome(journey.end())
    }

    #[test]
    fn whatever_refuses_a_repeat_says_nothing_of_the_attempt_before() {
        for refusal in [not_found(), Refusal::Overloaded, Refusal::Unavailable] {
            let outcome = told(
                delete(),
                [Err(Refusal::OutcomeUnknown), Err(refusal.clone())],
            );
            assert_eq!(outcome, Err(Refusal::OutcomeUnknown), "{refusal:?}");
            let outcome = told(delete(), [Err(Refusal::Unavailable), Err(refusal.clone())]);
            assert_eq!(outcome, Err(refusal), "nothing had been done before");
        }
    }

    #[test]
    fn a_read_without_an_answer_has_done_nothing() {
        for refusal in [not_found(), Refusal::Overloaded, Refusal::Unavailable] {
            let outcome = told(read(), [Err(Refusal::OutcomeUnknown), Err(refusal.clone())]);
            assert_eq!(outcome, Err(refusal));
        }
    }

    #[test]
    fn what_others_may_undo_is_not_done_again() {
        let stop = Command::StopPromotion {
            promotion_id: promotion(),
            stopped: true,
        };
        let attempts = [Err(Refusal::OutcomeUnknown), Ok(Answer::Done)];
        assert_eq!(told(stop, attempts), Err(Refusal::OutcomeUnknown));
    }

    #[test]
    fn of_pieces_nothing_was_done_only_if_that_is_so_of_each() {
        let elsewhere = || Tried::NotDone { leader: Some(2) };
        let undone = Tried::of_all(vec![(2, Tried::NotSent), (1, elsewhere())]);
        assert!(matches!(undone, Tried::NotDone { leader: Some(2) }));
        let done = Tried::Answered(smallvec![Ok(Answer::Done)]);
        let mixed = Tried::of_all(vec![(1, done), (2, Tried::Unknown), (1, elsewhere())]);
        let Tried::Answered(outcomes) = mixed else {
            panic!("some were answered");
        };
        let unknown = Err(Refusal::OutcomeUnknown);
        let undone = Err(Refusal::Unavailable);
        assert_eq!(
            outcomes[..],
            [Ok(Answer::Done), unknown.clone(), unknown, undone]
        );
    }

    #[test]
    fn an_answer_ends_the_doubt() {
        let answered = told(delete(), [Err(Refusal::OutcomeUnknown), Ok(Answer::Done)]);
        assert_eq!(answered, Ok(Answer::Done));
    }
}
