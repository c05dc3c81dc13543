//! The sale requests of one connection that have no response yet.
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
use std::time::{Duration, Instant};

use qiang_engine::command::CommandResult;
use qiang_engine::{Answer, Command};

use super::sale::{CommandKind, RequestError};
use super::submission::{ReplyTo, Submission};
use super::{GrabPermit, Service};

/// Maximum number of requests without a response. Reading resumes when some have completed.
const REQUESTS_MAX: usize = 256;

/// Extra time to wait for a result after the request timeout. The router stops retrying at the
/// timeout, and its result then needs a moment to arrive. A result that is still missing after this
/// extra time is treated as lost.
const RESULT_GRACE: Duration = Duration::from_millis(100);

/// The requests of one connection. `F` is whatever the caller needs to write a response, and `E` is
/// its error type.
pub struct Pipeline<'a, F, E> {
    service: &'a Service,
    connection: usize,
    requests: VecDeque<PendingRequest<'a, F, E>>,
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

struct PendingRequest<'a, F, E> {
    started_at: Instant,
    format: F,
    progress: RequestProgress<'a, E>,
}

enum RequestProgress<'a, E> {
    InFlight {
        kind: CommandKind,
        _permit: Option<GrabPermit<'a>>,
    },
    /// The request has its result. A grab's admission permit is already released, so a client that
    /// does not read its responses cannot block the grabs of other clients.
    Done(Result<Answer, E>),
}

/// A request whose response can be written.
pub struct CompletedRequest<F, E> {
    pub(crate) started_at: Instant,
    /// As it was passed to [`Pipeline::start`].
    pub format: F,
    /// The request's result.
    pub outcome: Result<Answer, E>,
}

impl<'a, F, E: RequestError> Pipeline<'a, F, E> {
    /// An empty pipeline. The number `connection` must never be reused, because results may arrive
    /// after a connection has closed.
    pub fn new(service: &'a Service, connection: usize) -> Self {
        Pipeline {
            service,
            connection,
            requests: VecDeque::new(),
            first_sequence: 0,
            in_flight: None,
        }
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
        let is_blocked = self.in_flight.as_ref().is_some_and(|all| all.blocks_next);
        self.requests.len() < REQUESTS_MAX && !is_blocked
    }

    /// Starts a request. Returns false if it must wait for the earlier ones. The caller then leaves
    /// it in the input, and parses it again when the pipeline [has room](Pipeline::has_room).
    pub fn start(
        &mut self,
        command: Result<Command, E>,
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
            Err(error) => RequestProgress::Done(Err(error)),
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
    ) -> RequestProgress<'a, E> {
        let kind = CommandKind::of(&command);
        let is_grab = kind == CommandKind::Grab;
        let overtakes = !is_grab && self.in_flight.is_some();
        // A node at its limit must refuse every grab with 429. An early refusal takes no permit, so
        // check the limit first.
        let is_overloaded = is_grab && !self.service.would_admit_grab();
        if !overtakes
            && !is_overloaded
            && let Some(result) = submission.answer_early(&command)
        {
            return RequestProgress::Done(result.map_err(E::from));
        }
        let permit = match is_grab.then(|| self.service.admit(1)).transpose() {
            Ok(permit) => permit,
            Err(refused) => return RequestProgress::Done(Err(refused.into())),
        };
        let reply_to = ReplyTo {
            connection: self.connection,
            sequence: self.first_sequence + self.requests.len() as u64,
        };
        submission.add(command, reply_to);
        let in_flight = self.in_flight.get_or_insert(CommandsInFlight {
            count: 0,
            only_grabs: true,
            is_submitted: false,
            blocks_next: false,
        });
        in_flight.count += 1;
        in_flight.only_grabs &= is_grab;
        RequestProgress::InFlight {
            kind,
            _permit: permit,
        }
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
        let at = sequence.checked_sub(self.first_sequence);
        if let Some(at) = at.and_then(|at| usize::try_from(at).ok()) {
            self.complete(at, |_| result);
        }
    }

    /// Fails the requests whose results are overdue. Returns whether a response can be written.
    pub fn check_timeouts(&mut self, now: Instant) -> bool {
        let timeout = self.service.request_timeout() + RESULT_GRACE;
        let is_overdue = |request: &&PendingRequest<'_, F, E>| {
            now.saturating_duration_since(request.started_at) > timeout
        };
        for at in 0..self.requests.iter().take_while(is_overdue).count() {
            self.complete(at, |kind| Err(kind.timed_out()));
        }
        self.requests.front().is_some_and(PendingRequest::is_done)
    }

    /// Stores the result of the request at this position, unless it already has one.
    fn complete(&mut self, at: usize, result: impl FnOnce(CommandKind) -> CommandResult) {
        let Some(request) = self.requests.get_mut(at) else {
            return;
        };
        if let RequestProgress::InFlight { kind, .. } = request.progress {
            request.progress = RequestProgress::Done(result(kind).map_err(E::from));
            self.in_flight.take_if(|in_flight| {
                in_flight.count -= 1;
                in_flight.count == 0
            });
        }
    }

    /// Removes the oldest request, if it has its result.
    pub fn take_completed(&mut self) -> Option<CompletedRequest<F, E>> {
        let request = self.requests.pop_front_if(|request| request.is_done())?;
        self.first_sequence += 1;
        let RequestProgress::Done(outcome) = request.progress else {
            unreachable!("the request is done");
        };
        Some(CompletedRequest {
            started_at: request.started_at,
            format: request.format,
            outcome,
        })
    }
}

impl<F, E> PendingRequest<'_, F, E> {
    fn is_done(&self) -> bool {
        matches!(self.progress, RequestProgress::Done(_))
    }
}
