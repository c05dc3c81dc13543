//! Executes sale requests: grab, confirm, cancel, order lookup and promotion read.
//!
//! Invariant: every result passes through [`CommandKind::settle`] once, so each refused grab is
//! counted once.

use std::iter::{Zip, zip};
use std::time::Instant;
use std::vec;

use qiang_engine::command::{Grab, Granted};
use qiang_engine::{Answer, Command, Refusal, UnixMs};
use qiang_raft::{CommandResult, PerCommand, own_shard};

use super::refusal_counter::RefusalCounter;
use super::{Service, as_read};

/// The kinds of commands that are counted or ordered differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommandKind {
    Grab,
    /// A confirm or a cancel.
    Write,
    Read,
}

impl CommandKind {
    pub(crate) fn of(command: &Command) -> Self {
        match command {
            Command::Grab(_) => CommandKind::Grab,
            command if command.is_read() => CommandKind::Read,
            _ => CommandKind::Write,
        }
    }

    /// The refusal for a command of this kind that got no result in time.
    pub(crate) fn timed_out(self) -> Refusal {
        match self {
            CommandKind::Read => Refusal::Unavailable,
            _ => Refusal::OutcomeUnknown,
        }
    }

    /// Turns the router's result into the client's, and counts it if it is a refused grab.
    fn settle(self, result: CommandResult, refusals: RefusalCounter) -> CommandResult {
        match self {
            CommandKind::Grab => result.inspect_err(|refusal| refusals.count(refusal, 1)),
            CommandKind::Write => result,
            CommandKind::Read => result.map_err(as_read),
        }
    }
}

/// The results of several commands, in their order. A refused grab is counted when the iterator
/// yields it.
pub(crate) struct SaleResults {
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
    pub(crate) async fn execute_one(&self, command: Command) -> CommandResult {
        let kind = CommandKind::of(&command);
        let result = self.execute(own_shard(&command), command, self.deadline());
        kind.settle(result.await, self.refusal_counter())
    }

    /// Executes sale requests in order.
    pub async fn execute_in_order(
        &self,
        commands: Vec<Command>,
    ) -> impl Iterator<Item = CommandResult> + use<> {
        let settle = self.settler(&commands);
        settle(self.node.execute_in_order(commands, self.deadline()).await)
    }

    /// Like [`Service::execute_in_order`], but without a waiting task. `on_complete` gets the
    /// results, on the thread that completes the last command.
    ///
    /// The deadline is counted from `started_at`, the time when the first request was read.
    /// `on_complete` is not guaranteed to run by the deadline, so the caller needs its own timeout.
    pub(crate) fn submit(
        &self,
        commands: Vec<Command>,
        started_at: Instant,
        on_complete: impl FnOnce(SaleResults) + Send + 'static,
    ) {
        let deadline = (started_at + self.request_timeout()).into();
        let settle = self.settler(&commands);
        let on_complete = move |results| on_complete(settle(results));
        self.node.submit(commands, deadline, on_complete);
    }

    /// Answers from the read view, without the sequencer, if the result is certain. The answer
    /// overtakes commands that the caller has not [submitted](Self::submit) yet. A refusal is
    /// counted at `arrived_at`.
    pub(crate) fn answer_early(
        &self,
        command: &Command,
        arrived_at: UnixMs,
    ) -> Option<CommandResult> {
        let result = self.node.answer_early(command)?;
        let refusals = self.refusal_counter().at(arrived_at);
        Some(CommandKind::of(command).settle(result, refusals))
    }

    /// Executes a grab atomically: all items or none.
    pub async fn grab(&self, grab: Grab) -> Result<Granted, Refusal> {
        as_granted(self.execute_one(Command::Grab(grab)).await)
    }

    /// Executes independent grabs. They are decided, and their results returned, in order.
    pub async fn grab_batch(
        &self,
        grabs: Vec<Grab>,
    ) -> impl Iterator<Item = Result<Granted, Refusal>> + use<> {
        let grabs = grabs.into_iter().map(Command::Grab).collect();
        self.execute_in_order(grabs).await.map(as_granted)
    }

    /// Returns the function that settles the results of these commands.
    fn settler(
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

fn as_granted(result: CommandResult) -> Result<Granted, Refusal> {
    match result? {
        Answer::Granted(granted) => Ok(granted),
        _ => Err(Refusal::OutcomeUnknown),
    }
}
