//! The sale requests of one connection that have no response yet.
//!
//! Invariant: the requests take effect in the order in which they were sent. The router keeps the
//! order within one submission, but a retry of one submission can fall behind the next. So a
//! connection has commands in several submissions at once only if all of them are grabs.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mio::Token;
use qiang_engine::command::CommandResult;
use qiang_engine::{Answer, Command};

use super::inbox::ReplyTo;
use super::parsed::ResponseFormat;
use super::submission::Submission;
use crate::api::connection::idle::{InFlightRequest, OpenConnection};
use crate::api::grabs::admit;
use crate::api::{Problem, ServerContext};
use crate::service::{CommandKind, GrabPermit};

/// Maximum number of requests without a response. Reading resumes when some have completed.
const REQUESTS_MAX: usize = 256;

/// How long to keep waiting for a result after the request timeout. The router stops retrying at
/// the timeout and then reports a result, which needs a moment to arrive. A result that is still
/// missing after this extra time will never arrive.
const RESULT_GRACE: Duration = Duration::from_millis(100);

pub(super) struct Pipeline<'a> {
    context: &'a ServerContext,
    connection: Token,
    tracker: Arc<OpenConnection>,
    requests: VecDeque<PendingRequest<'a>>,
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
    /// Keeps the connection from being closed as idle.
    _busy: InFlightRequest,
}

struct PendingRequest<'a> {
    started_at: Instant,
    format: ResponseFormat,
    progress: RequestProgress<'a>,
}

enum RequestProgress<'a> {
    InFlight {
        kind: CommandKind,
        _permit: Option<GrabPermit<'a>>,
    },
    /// The request has its result. A grab's admission permit is already released, so a client that
    /// does not read its responses cannot block the grabs of other clients.
    Done(Result<Answer, Problem>),
}

/// A request whose response can be written.
pub(super) struct CompletedRequest {
    pub(super) started_at: Instant,
    pub(super) format: ResponseFormat,
    pub(super) outcome: Result<Answer, Problem>,
}

impl<'a> Pipeline<'a> {
    pub(super) fn new(
        context: &'a ServerContext,
        connection: Token,
        tracker: Arc<OpenConnection>,
    ) -> Self {
        Pipeline {
            context,
            connection,
            tracker,
            requests: VecDeque::new(),
            first_sequence: 0,
            in_flight: None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Whether it is worth parsing another request.
    pub(super) fn has_room(&self) -> bool {
        let is_blocked = self.in_flight.as_ref().is_some_and(|all| all.blocks_next);
        self.requests.len() < REQUESTS_MAX && !is_blocked
    }

    /// Starts a request. Returns false if it must wait for the earlier ones. The caller then leaves
    /// it in the input, and parses it again when the pipeline [has room](Pipeline::has_room).
    pub(super) fn start(
        &mut self,
        command: Result<Command, Problem>,
        format: ResponseFormat,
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
            Err(problem) => RequestProgress::Done(Err(problem)),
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
        let kind = CommandKind::of(&command);
        let is_grab = kind == CommandKind::Grab;
        // A read must not overtake the commands of its own connection. A refusal must not overtake
        // any command, because an earlier attempt of the grab may be on another connection.
        let overtakes = if is_grab {
            !submission.is_empty()
        } else {
            self.in_flight.is_some()
        };
        // An early refusal needs no permit, but a node at its limit refuses every grab with 429.
        let service = &self.context.service;
        let is_overloaded = is_grab && !self.context.admission.has_room(service.grabs_max());
        if !overtakes
            && !is_overloaded
            && let Some(result) = service.answer_early(&command, submission.agreed_time)
        {
            return RequestProgress::Done(result.map_err(Problem::from));
        }
        let permit = match is_grab.then(|| admit(self.context, 1)).transpose() {
            Ok(permit) => permit,
            Err(problem) => return RequestProgress::Done(Err(problem)),
        };
        let reply_to = ReplyTo {
            connection: self.connection,
            sequence: self.first_sequence + self.requests.len() as u64,
        };
        submission.add(command, reply_to);
        let in_flight = self.in_flight.get_or_insert_with(|| CommandsInFlight {
            count: 0,
            only_grabs: true,
            is_submitted: false,
            blocks_next: false,
            _busy: self.tracker.begin(),
        });
        in_flight.count += 1;
        in_flight.only_grabs &= is_grab;
        RequestProgress::InFlight {
            kind,
            _permit: permit,
        }
    }

    /// Records that later requests go into another submission.
    pub(super) fn end_submission(&mut self) {
        if let Some(in_flight) = &mut self.in_flight {
            in_flight.is_submitted = true;
            in_flight.blocks_next |= !in_flight.only_grabs;
        }
    }

    /// Stores the result of the request with this sequence number.
    pub(super) fn on_result(&mut self, sequence: u64, result: CommandResult) {
        // The request may have timed out and been removed.
        let at = sequence.checked_sub(self.first_sequence);
        if let Some(at) = at.and_then(|at| usize::try_from(at).ok()) {
            self.complete(at, |_| result);
        }
    }

    /// Fails the requests whose results are overdue. Returns whether a response can be written.
    pub(super) fn check_timeouts(&mut self, now: Instant) -> bool {
        let timeout = self.context.service.request_timeout() + RESULT_GRACE;
        let is_overdue = |request: &&PendingRequest<'_>| {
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
            request.progress = RequestProgress::Done(result(kind).map_err(Problem::from));
            self.in_flight.take_if(|in_flight| {
                in_flight.count -= 1;
                in_flight.count == 0
            });
        }
    }

    /// Removes the oldest request, if it has its result.
    pub(super) fn take_completed(&mut self) -> Option<CompletedRequest> {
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

impl PendingRequest<'_> {
    fn is_done(&self) -> bool {
        matches!(self.progress, RequestProgress::Done(_))
    }
}
