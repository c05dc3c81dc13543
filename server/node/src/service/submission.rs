//! The commands that a thread reads in one event-loop iteration, from all connections and both
//! protocols. They are submitted together, with one callback.
//!
//! Invariant: the commands reach the sequencer in the order in which they were read. The commands
//! of one connection in one iteration are always in the same submission.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

use qiang_engine::command::CommandResult;
use qiang_engine::{Command, UnixMs};

use super::Service;
use super::sale::{CommandKind, SaleResults};

/// Once a submission has this many commands, it is sent before the next connection is read. The
/// leader can then decide these commands while this thread reads the remaining connections.
const COMMANDS_FULL: usize = 256;

/// If this many consecutive grabs get no early refusal, stock is probably available, and the check
/// for an early refusal wastes time. The check then runs only for the first grab of each submission
/// and for one in [`CHECK_ONE_IN`] grabs. It runs for all grabs again after a refusal.
const UNREFUSED_GRABS_MAX: u64 = 64;
const CHECK_ONE_IN: u64 = 32;

/// Where to deliver the result of a command.
#[derive(Debug, Clone, Copy)]
pub struct ReplyTo {
    /// The number of the connection's [`Pipeline`](super::Pipeline).
    pub connection: usize,
    /// The request's sequence number on its connection.
    pub sequence: u64,
}

/// The results of a submission, each with its recipient.
pub struct SubmissionResults {
    recipients: std::vec::IntoIter<ReplyTo>,
    results: SaleResults,
}

impl Iterator for SubmissionResults {
    type Item = (ReplyTo, CommandResult);

    fn next(&mut self) -> Option<Self::Item> {
        Some((self.recipients.next()?, self.results.next()?))
    }
}

/// Collects the commands of [pipelines](super::Pipeline). It is reused after each submit.
pub struct Submission<'a> {
    service: &'a Service,
    /// When the iteration started. This counts as the arrival time of its requests.
    pub(crate) started_at: Instant,
    /// The cluster's time at `started_at`. Reading it for each refusal would be costly.
    agreed_time: UnixMs,
    commands: Vec<Command>,
    recipients: Vec<ReplyTo>,
    /// The number of grabs since the last early refusal.
    unrefused_grabs: u64,
}

impl<'a> Submission<'a> {
    /// An empty submission.
    pub fn new(service: &'a Service, now: Instant) -> Self {
        Submission {
            service,
            started_at: now,
            agreed_time: service.now(),
            commands: Vec::new(),
            recipients: Vec::new(),
            unrefused_grabs: 0,
        }
    }

    /// Starts an iteration. The deadline of its commands is counted from `now`.
    pub fn begin(&mut self, now: Instant) {
        self.started_at = now;
        self.agreed_time = self.service.now();
    }

    /// Whether there is nothing to submit.
    pub fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.commands.len() >= COMMANDS_FULL
    }

    /// Answers from the read view, without the sequencer, if the result is certain. An early read
    /// does not see the commands that were added but not submitted yet.
    pub(super) fn answer_early(&mut self, command: &Command) -> Option<CommandResult> {
        let kind = CommandKind::of(command);
        if kind == CommandKind::Grab {
            self.unrefused_grabs += 1;
            let is_selling = self.unrefused_grabs > UNREFUSED_GRABS_MAX;
            if is_selling && !self.is_empty() && !self.unrefused_grabs.is_multiple_of(CHECK_ONE_IN)
            {
                return None;
            }
        }
        // If this panics, the command goes to the sequencer instead.
        let answer = AssertUnwindSafe(|| self.service.node.answer_early(command, &self.commands));
        let result = catch_unwind(answer).ok()??;
        if kind == CommandKind::Grab {
            self.unrefused_grabs = 0;
        }
        let refusals = self.service.refusal_counter().at(self.agreed_time);
        Some(kind.settle(result, refusals))
    }

    pub(super) fn add(&mut self, command: Command, reply_to: ReplyTo) {
        self.commands.push(command);
        self.recipients.push(reply_to);
    }

    /// Submits the added commands. No task waits for them. `on_complete` gets their results, on the
    /// thread that completes the last command. The callback may never run, so the pipelines have
    /// their own [timeouts](super::Pipeline::check_timeouts).
    pub fn submit(&mut self, on_complete: impl FnOnce(SubmissionResults) + Send + 'static) {
        let count = self.commands.len();
        if count == 0 {
            return;
        }
        // The next submission is likely to have a similar size.
        let commands = std::mem::replace(&mut self.commands, Vec::with_capacity(count));
        let recipients = std::mem::replace(&mut self.recipients, Vec::with_capacity(count));
        let deadline = (self.started_at + self.service.request_timeout()).into();
        let settle = self.service.settler(&commands);
        self.service
            .node
            .submit(commands, deadline, move |results| {
                on_complete(SubmissionResults {
                    recipients: recipients.into_iter(),
                    results: settle(results),
                });
            });
    }
}
