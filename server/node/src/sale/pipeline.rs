//! Admits and executes sale requests without a task, for the fast path. A [`Pipeline`] has the
//! requests of one connection. A [`Submission`] has the commands that a thread reads in one
//! event-loop iteration, from all its connections.
//!
//! Invariant: the requests take effect, and get their responses, in the order in which they were
//! sent. The router keeps the order within one submission. A request can also be answered early,
//! from the read view. These rules cover early answers and separate submissions:
//!
//! - If a submission is retried, the next submission can overtake it. So a connection has commands
//!   in several submissions at once only if all of them are grabs.
//! - A read is not answered early while its connection has a command in flight.
//! - An early refusal may overtake an earlier command only if the two are independent. The router
//!   checks that.

use std::collections::VecDeque;
use std::iter::{Zip, zip};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use qiang_api::Problem;
use qiang_engine::{Answer, Command, Refusal};
use qiang_raft::{CommandResult, RefusalSampler};

use super::{Failure, GrabPermit, Sale, is_grab};
use crate::service::Service;

/// Once a submission has this many commands, it is sent before the next connection is read. The
/// leader can then decide these commands while this thread reads the remaining connections.
const COMMANDS_FULL: usize = 256;

/// Maximum number of requests without a response. Reading resumes when some have completed.
const REQUESTS_MAX: usize = 256;

/// Extra time to wait for a result after the request timeout. The router stops retrying at the
/// timeout, and its result then needs a moment to arrive. A result that is still missing after this
/// extra time is treated as lost.
const RESULT_GRACE: Duration = Duration::from_millis(100);

/// The requests of one connection. `F` is whatever the caller needs to write a response.
pub struct Pipeline<'a, F> {
    sale: &'a Sale,
    connection: usize,
    requests: VecDeque<PendingRequest<'a, F>>,
    /// The sequence number of the first request, counted from 0.
    first_sequence: u64,
    /// `None` while all requests have their results.
    in_flight: Option<CommandsInFlight>,
}

/// The commands that are waiting for their results.
struct CommandsInFlight {
    count: usize,
    only_grabs: bool,
    /// Whether some of them belong to an earlier submission.
    is_submitted: bool,
    /// Whether the next request must wait for all of them.
    blocks_next: bool,
}

struct PendingRequest<'a, F> {
    started_at: Instant,
    format: F,
    progress: RequestProgress<'a>,
}

enum RequestProgress<'a> {
    InFlight {
        is_read: bool,
        _permit: Option<GrabPermit<'a>>,
    },
    /// The request has its result. A grab's admission permit is already released, so a client that
    /// does not read its responses cannot block the grabs of other clients.
    Done(Result<Answer, Failure>),
}

/// A request whose response can be written.
pub struct CompletedRequest<F> {
    pub(crate) started_at: Instant,
    /// As it was passed to [`Pipeline::start`].
    pub format: F,
    /// The request's result.
    pub outcome: Result<Answer, Failure>,
}

impl<'a, F> Pipeline<'a, F> {
    /// An empty pipeline. The number `connection` must never be reused, because results may arrive
    /// after a connection has closed.
    pub fn new(sale: &'a Sale, connection: usize) -> Self {
        Pipeline { sale, connection, requests: VecDeque::new(), first_sequence: 0, in_flight: None }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Whether any request is waiting for its result.
    pub(crate) fn has_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Whether it is worth parsing another request.
    pub fn has_room(&self) -> bool {
        let is_blocked = self.in_flight.as_ref().is_some_and(|in_flight| in_flight.blocks_next);
        self.requests.len() < REQUESTS_MAX && !is_blocked
    }

    /// Starts a prepared request. Returns false if it must wait for the earlier ones. The caller
    /// then parses it again when the pipeline [has room](Pipeline::has_room).
    pub fn start(
        &mut self,
        command: Result<Command, Problem>,
        format: F,
        submission: &mut Submission<'a>,
    ) -> bool {
        if let (Some(in_flight), Ok(command)) = (&mut self.in_flight, &command)
            && in_flight.is_submitted
            && !matches!(command, Command::Grab(_))
        {
            in_flight.blocks_next = true;
            return false;
        }

        let progress = match command {
            Ok(command) => self.execute(command, submission),
            Err(problem) => RequestProgress::Done(Err(Failure::Problem(problem))),
        };
        self.requests.push_back(PendingRequest {
            started_at: submission.started_at,
            format,
            progress,
        });
        true
    }

    /// Answers a command from the read view, or admits it and adds it to the submission.
    fn execute(
        &mut self,
        command: Command,
        submission: &mut Submission<'a>,
    ) -> RequestProgress<'a> {
        let is_grab = is_grab(&command);
        let overtakes = !is_grab && self.in_flight.is_some();
        // A node at its limit must refuse every grab with 429. An early refusal takes no permit, so
        // check the limit first.
        let is_overloaded = is_grab && !self.sale.would_admit_grab();
        if !overtakes
            && !is_overloaded
            && let Some(result) = submission.answer_early(&command)
        {
            return RequestProgress::Done(result.map_err(Failure::Refused));
        }

        if is_grab && self.sale.service.fails_fast() {
            return RequestProgress::Done(Err(Failure::Refused(Refusal::Unavailable)));
        }

        let permit = if is_grab { self.sale.admit(1) } else { None };
        if is_grab && permit.is_none() {
            return RequestProgress::Done(Err(Failure::NotAdmitted));
        }

        let is_read = !is_grab && command.is_read();
        let reply_to = ReplyTo {
            connection: self.connection,
            sequence: self.first_sequence + self.requests.len() as u64,
        };
        submission.commands.push(command);
        submission.recipients.push(reply_to);

        let in_flight = self.in_flight.get_or_insert(CommandsInFlight {
            count: 0,
            only_grabs: true,
            is_submitted: false,
            blocks_next: false,
        });
        in_flight.count += 1;
        in_flight.only_grabs &= is_grab;
        RequestProgress::InFlight { is_read, _permit: permit }
    }

    /// Records that later requests go into another submission. Must be called before each submit.
    pub fn end_submission(&mut self) {
        if let Some(in_flight) = &mut self.in_flight {
            in_flight.is_submitted = true;
            in_flight.blocks_next |= !in_flight.only_grabs;
        }
    }

    /// Stores the result of the request with this sequence number.
    pub fn on_result(&mut self, sequence: u64, result: CommandResult) {
        // The request may have timed out and been removed.
        if let Some(at) =
            sequence.checked_sub(self.first_sequence).and_then(|at| usize::try_from(at).ok())
        {
            self.complete(at, |_| result);
        }
    }

    /// Fails the requests whose results are overdue. Returns whether a response can be written.
    pub fn check_timeouts(&mut self, now: Instant) -> bool {
        let timeout = self.sale.service.request_timeout() + RESULT_GRACE;
        let is_overdue = |request: &&PendingRequest<'_, F>| {
            now.saturating_duration_since(request.started_at) > timeout
        };

        for at in 0..self.requests.iter().take_while(is_overdue).count() {
            self.complete(at, |is_read| {
                Err(if is_read { Refusal::Unavailable } else { Refusal::OutcomeUnknown })
            });
        }
        self.requests.front().is_some_and(PendingRequest::is_done)
    }

    /// Stores the result of the request at this position, unless it already has one. The argument
    /// of `result` is whether the request is a read.
    fn complete(&mut self, at: usize, result: impl FnOnce(bool) -> CommandResult) {
        let Some(request) = self.requests.get_mut(at) else {
            return;
        };
        if let RequestProgress::InFlight { is_read, .. } = request.progress {
            request.progress = RequestProgress::Done(result(is_read).map_err(Failure::Refused));
            if let Some(in_flight) = &mut self.in_flight {
                in_flight.count -= 1;
                if in_flight.count == 0 {
                    self.in_flight = None;
                }
            }
        }
    }

    /// Removes the oldest request, if it has its result.
    pub fn take_completed(&mut self) -> Option<CompletedRequest<F>> {
        let request = self.requests.pop_front_if(|request| request.is_done())?;
        self.first_sequence += 1;
        let RequestProgress::Done(outcome) = request.progress else {
            unreachable!("the request is done");
        };
        Some(CompletedRequest { started_at: request.started_at, format: request.format, outcome })
    }
}

impl<F> PendingRequest<'_, F> {
    fn is_done(&self) -> bool {
        matches!(self.progress, RequestProgress::Done(_))
    }
}

/// Where to deliver the result of a command.
#[derive(Debug, Clone, Copy)]
pub struct ReplyTo {
    /// The number of the connection's [`Pipeline`].
    pub connection: usize,
    /// The request's sequence number on its connection.
    pub sequence: u64,
}

/// The results of a submission, each with its recipient.
pub type SubmissionResults = Zip<std::vec::IntoIter<ReplyTo>, smallvec::IntoIter<CommandResult, 1>>;

/// Collects the commands of [pipelines](Pipeline). It is reused after each submit.
pub struct Submission<'a> {
    service: &'a Service,
    /// When the iteration started. This counts as the arrival time of its requests.
    pub(crate) started_at: Instant,
    commands: Vec<Command>,
    recipients: Vec<ReplyTo>,
    sampler: RefusalSampler,
}

impl<'a> Submission<'a> {
    /// An empty submission.
    pub fn new(sale: &'a Sale, now: Instant) -> Self {
        Submission {
            service: &sale.service,
            started_at: now,
            commands: Vec::new(),
            recipients: Vec::new(),
            sampler: RefusalSampler::default(),
        }
    }

    /// Starts an iteration. The deadline of its commands is counted from `now`.
    pub fn begin(&mut self, now: Instant) {
        self.started_at = now;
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
    fn answer_early(&mut self, command: &Command) -> Option<CommandResult> {
        if is_grab(command) && !self.sampler.selects(self.commands.len()) {
            return None;
        }

        // If this panics, the command goes to the sequencer instead.
        let answer = AssertUnwindSafe(|| self.service.node.answer_early(command, &self.commands));
        let result = catch_unwind(answer).ok()??;
        if is_grab(command) {
            self.sampler.on_refused();
        }
        Some(result)
    }

    /// Submits the added commands. No task waits for them. `on_complete` gets their results, on the
    /// thread that completes the last command. The callback may never run, so the pipelines have
    /// their own [timeouts](Pipeline::check_timeouts).
    pub fn submit(&mut self, on_complete: impl FnOnce(SubmissionResults) + Send + 'static) {
        let count = self.commands.len();
        if count == 0 {
            return;
        }

        // The next submission is likely to have a similar size.
        let commands = std::mem::replace(&mut self.commands, Vec::with_capacity(count));
        let recipients = std::mem::replace(&mut self.recipients, Vec::with_capacity(count));

        let deadline = (self.started_at + self.service.request_timeout()).into();
        let on_results = move |results| on_complete(zip(recipients, results));
        self.service.node.submit(commands, deadline, on_results);
    }
}
