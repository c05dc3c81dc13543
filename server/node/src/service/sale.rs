//! Executes sale requests: grab, confirm, cancel, order lookup and promotion read.
//!
//! Invariant: every result passes through [`CommandKind::settle`] once, so each refused grab is
//! counted once.

use std::iter::{Zip, zip};
use std::vec;

use qiang_engine::command::Grab;
use qiang_engine::{Command, Refusal};
use qiang_raft::{CommandResult, PerCommand, own_shard};

use super::refusal_counter::RefusalCounter;
use super::{NotAdmitted, Service, as_read};

/// A caller's error type for failed sale requests.
pub trait RequestError: From<Refusal> + From<NotAdmitted> {}

impl<E: From<Refusal> + From<NotAdmitted>> RequestError for E {}

/// The kinds of commands that are counted or ordered differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CommandKind {
    Grab,
    /// Any other change, such as a confirm, a cancel or an exchange.
    Write,
    Read,
}

impl CommandKind {
    pub(super) fn of(command: &Command) -> Self {
        match command {
            Command::Grab(_) => CommandKind::Grab,
            command if command.is_read() => CommandKind::Read,
            _ => CommandKind::Write,
        }
    }

    /// The refusal for a command of this kind that got no result in time.
    pub(super) fn timed_out(self) -> Refusal {
        match self {
            CommandKind::Read => Refusal::Unavailable,
            _ => Refusal::OutcomeUnknown,
        }
    }

    /// Counts a refused grab, and maps a read's `OutcomeUnknown` to `Unavailable`.
    pub(super) fn settle(self, result: CommandResult, refusals: RefusalCounter) -> CommandResult {
        match self {
            CommandKind::Grab => result.inspect_err(|refusal| refusals.count(refusal, 1)),
            CommandKind::Write => result,
            CommandKind::Read => result.map_err(as_read),
        }
    }
}

/// The results of several commands, in their order. A refused grab is counted when the iterator
/// yields it.
pub(super) struct SaleResults {
    results: Zip<vec::IntoIter<CommandKind>, <PerCommand<CommandResult> as IntoIterator>::IntoIter>,
    refusals: RefusalCounter,
}

impl Iterator for SaleResults {
    type Item = CommandResult;

    fn next(&mut self) -> Option<CommandResult> {
        let (kind, result) = self.results.next()?;
        Some(kind.settle(result, self.refusals))
    }
}

impl Service {
    /// Executes one sale request.
    pub async fn execute_one(&self, command: Command) -> CommandResult {
        let kind = CommandKind::of(&command);
        let result = self.execute(own_shard(&command), command, self.deadline());
        kind.settle(result.await, self.refusal_counter())
    }

    /// Executes independent grabs in order. Those that are certain to fail are refused early.
    pub async fn execute_grabs(
        &self,
        grabs: Vec<Grab>,
    ) -> impl Iterator<Item = CommandResult> + use<> {
        let commands: Vec<Command> = grabs.into_iter().map(Command::Grab).collect();
        let settle = self.settler(&commands);
        settle(self.node.execute_batch(commands, self.deadline()).await)
    }

    /// Executes sale requests in order, as one transaction.
    pub async fn execute_in_order(
        &self,
        commands: Vec<Command>,
    ) -> impl Iterator<Item = CommandResult> + use<> {
        let settle = self.settler(&commands);
        settle(self.node.execute_in_order(commands, self.deadline()).await)
    }

    /// Returns a function that applies `CommandKind::settle` to the results of these commands.
    pub(super) fn settler(
        &self,
        commands: &[Command],
    ) -> impl FnOnce(PerCommand<CommandResult>) -> SaleResults + use<> {
        let kinds: Vec<CommandKind> = commands.iter().map(CommandKind::of).collect();
        let refusals = self.refusal_counter();
        move |results| SaleResults {
            results: zip(kinds, results),
            refusals,
        }
    }
}
