//! One connection on the fast path. Grabs may be pipelined, and responses are sent in request
//! order.
//!
//! Invariants:
//! - A response is sent only after all earlier ones. A request other than a grab starts only when
//!   no grab is pending.
//! - Memory per connection is bounded: reading pauses while too many grabs or responses are queued.
//! - As with Redis, a Redis client may be idle between commands indefinitely. It times out if it
//!   stalls within a command, does not authenticate when required, or stops reading replies.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mio::Token;
use mio::net::TcpStream;
use qiang_engine::Refusal;
use qiang_engine::command::{Grab, Granted};

use super::http::{self, HeaderCache};
use super::inbox::{Inbox, NewConnection, ReplyTo};
use super::protocol::{Parsed, ReplyFormat};
use super::read_batch::ReadBatch;
use super::redis::{RedisState, RedisStep};
use super::stream::ClientStream;
use crate::api::connection::client::ClientInfo;
use crate::api::connection::idle::{ConnectionEnd, InFlightRequest};
use crate::api::{Phase, Problem, ServerContext};
use crate::redis::write_grab_reply;
use crate::service::GrabPermit;

/// Maximum number of pending grabs per connection. Reading resumes when some have completed.
const PENDING_GRABS_MAX: usize = 256;

/// Maximum size of unsent responses. Beyond it, reading pauses until the client reads them.
const WRITE_BUFFER_BYTES_MAX: usize = 64 << 10;

/// The capacity that an empty write buffer keeps.
const WRITE_BUFFER_BYTES_KEPT: usize = 8 << 10;

/// How long an incomplete HTTP request may stay on the fast path. Then hyper takes over.
const PARTIAL_REQUEST_TIMEOUT: Duration = Duration::from_millis(200);

/// How long to keep waiting for a grab's result after the request timeout. The router stops
/// retrying at the timeout and then reports a result, which needs a moment to arrive. A result that
/// is still missing after this extra time will never arrive.
const RESPONSE_GRACE: Duration = Duration::from_millis(100);

/// How long a closing connection stays open so that the client can read the last response.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

/// What the event loop should do next with a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NextAction {
    Wait,
    /// Keep the connection, and process it again immediately.
    Continue,
    Close,
    /// Hand the connection to hyper, which serves the next request.
    HandOverToHyper,
}

/// The state of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConnectionState {
    /// Reading grabs.
    ReadingGrabs,
    /// The next request is not a grab.
    OtherRequest,
    /// Starts no new requests, and closes when all responses are sent.
    Closing,
    /// The sending side is shut down, and further input is discarded. Closing with unread bytes
    /// would reset the connection, and the client could lose the last response.
    Lingering { since: Instant },
    /// Must be closed immediately.
    Broken,
}

/// Whether the socket has data to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReadState {
    Empty,
    Readable,
    /// Data is available, followed by EOF.
    ReadableThenEof,
    /// The client has closed its sending side.
    Eof,
}

pub(super) struct Connection<'a> {
    context: &'a ServerContext,
    token: Token,
    stream: ClientStream,
    client: ClientInfo,
    /// `Some` for a Redis connection, `None` for HTTP.
    redis: Option<RedisState<'a>>,
    state: ConnectionState,
    input: ReadState,
    /// Bytes that were read but not yet processed.
    read_buffer: Vec<u8>,
    /// When the first bytes of the incomplete request arrived.
    partial_since: Option<Instant>,
    pending: VecDeque<PendingGrab<'a>>,
    /// The sequence number of the first pending grab, counted from 0.
    first_sequence: u64,
    write_buffer: Vec<u8>,
    /// How many bytes of `write_buffer` have been sent.
    sent: usize,
    /// Since when writes have been blocked because the client is not reading.
    write_blocked_since: Option<Instant>,
    /// Whether the connection is in the event loop's ready list.
    pub(super) is_ready: bool,
}

/// A grab whose response has not been encoded yet.
struct PendingGrab<'a> {
    started_at: Instant,
    format: ReplyFormat,
    progress: GrabProgress<'a>,
}

enum GrabProgress<'a> {
    InFlight {
        _permit: GrabPermit<'a>,
        _in_flight: InFlightRequest,
    },
    /// The grab has its result. Its admission permit is already released, so a client that does not
    /// read its responses cannot block the grabs of other clients.
    Done(Result<Granted, Problem>),
}

impl PendingGrab<'_> {
    fn is_done(&self) -> bool {
        matches!(self.progress, GrabProgress::Done(_))
    }

    /// Stores the result, unless the grab already has one.
    fn complete(&mut self, outcome: Result<Granted, Problem>) {
        if !self.is_done() {
            self.progress = GrabProgress::Done(outcome);
        }
    }
}

impl<'a> Connection<'a> {
    pub(super) fn new(
        context: &'a ServerContext,
        token: Token,
        new_connection: NewConnection,
    ) -> Self {
        Connection {
            context,
            token,
            stream: new_connection.stream,
            client: new_connection.client,
            redis: new_connection.session.map(RedisState::new),
            state: ConnectionState::ReadingGrabs,
            input: ReadState::Readable,
            read_buffer: Vec::new(),
            partial_since: None,
            pending: VecDeque::new(),
            first_sequence: 0,
            write_buffer: Vec::new(),
            sent: 0,
            write_blocked_since: None,
            is_ready: false,
        }
    }

    pub(super) fn socket(&mut self) -> &mut TcpStream {
        &mut self.stream.socket
    }

    /// Marks the socket as readable. `is_last` means that the client has closed its sending side.
    pub(super) fn on_readable(&mut self, is_last: bool) {
        self.input = match self.input {
            ReadState::Empty | ReadState::Readable if is_last => ReadState::ReadableThenEof,
            ReadState::Empty => ReadState::Readable,
            known => known,
        };
    }

    /// Stores the result of the grab with this sequence number.
    pub(super) fn on_result(&mut self, sequence: u64, outcome: Result<Granted, Refusal>) {
        // The grab may have timed out and been removed.
        let at = sequence.checked_sub(self.first_sequence);
        let at = at.and_then(|at| usize::try_from(at).ok());
        if let Some(pending) = at.and_then(|at| self.pending.get_mut(at)) {
            pending.complete(outcome.map_err(Problem::from));
        }
    }

    /// Reads available input and adds its grabs to `batch`.
    pub(super) fn read_requests(&mut self, batch: &mut ReadBatch<'a>, buffer: &mut [u8]) {
        if matches!(self.state, ConnectionState::Lingering { .. }) {
            self.receive(buffer);
            return;
        }
        let mut read_buffer = std::mem::take(&mut self.read_buffer);
        // First parse the input that backpressure left in the buffer.
        let mut used = self.parse_grabs(batch, &read_buffer);
        while self.can_read_grabs()
            && let Some(received) = self.receive(buffer)
        {
            // Usually complete requests arrive, and they are parsed without a copy.
            if used == read_buffer.len() {
                read_buffer.clear();
                used = self.parse_grabs(batch, received);
                read_buffer.extend_from_slice(&received[used..]);
                used = 0;
            } else {
                read_buffer.drain(..used);
                read_buffer.extend_from_slice(received);
                used = self.parse_grabs(batch, &read_buffer);
            }
        }
        read_buffer.drain(..used);
        if !read_buffer.is_empty() {
            self.read_buffer = read_buffer;
        }
    }

    fn is_readable(&self) -> bool {
        matches!(self.input, ReadState::Readable | ReadState::ReadableThenEof)
    }

    /// Reads the next bytes, if any are available.
    fn receive<'b>(&mut self, buffer: &'b mut [u8]) -> Option<&'b [u8]> {
        while self.is_readable() {
            match self.stream.read(buffer) {
                Ok(0) => self.input = ReadState::Eof,
                Ok(length) => {
                    // A short read means that the socket is empty. Later data triggers a new event.
                    if length < buffer.len()
                        && self.stream.short_read_drains()
                        && self.input == ReadState::Readable
                    {
                        self.input = ReadState::Empty;
                    }
                    return Some(&buffer[..length]);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.input = ReadState::Empty;
                }
                Err(_) => (self.input, self.state) = (ReadState::Eof, ConnectionState::Broken),
            }
        }
        None
    }

    /// Whether the connection accepts more grabs.
    fn can_read_grabs(&self) -> bool {
        self.state == ConnectionState::ReadingGrabs
            && self.pending.len() < PENDING_GRABS_MAX
            && self.write_buffer.len() < WRITE_BUFFER_BYTES_MAX
    }

    /// Enqueues the grabs at the start of `input`. Returns the number of bytes consumed.
    fn parse_grabs(&mut self, batch: &mut ReadBatch<'a>, input: &[u8]) -> usize {
        let mut used = 0;
        while used < input.len() && self.can_read_grabs() {
            let parsed = match &self.redis {
                Some(redis) => redis.parse(self.context, &input[used..]),
                None => http::parse(self.context, &input[used..]),
            };
            match parsed {
                Parsed::Grab {
                    length,
                    grab,
                    format,
                } => {
                    used += length;
                    self.enqueue_grab(batch, grab, format);
                }
                Parsed::Incomplete => {
                    self.partial_since.get_or_insert(batch.started_at);
                    break;
                }
                Parsed::Other => self.state = ConnectionState::OtherRequest,
            }
            self.partial_since = None;
        }
        used
    }

    fn enqueue_grab(
        &mut self,
        batch: &mut ReadBatch<'a>,
        grab: Result<Grab, Problem>,
        format: ReplyFormat,
    ) {
        self.client.has_sent_request = true;
        let in_flight = self.client.tracker.begin();
        let reply_to = ReplyTo {
            connection: self.token,
            sequence: self.first_sequence + self.pending.len() as u64,
        };
        let progress = match grab.and_then(|grab| batch.add(grab, reply_to)) {
            Ok(permit) => GrabProgress::InFlight {
                _permit: permit,
                _in_flight: in_flight,
            },
            Err(problem) => GrabProgress::Done(Err(problem)),
        };
        self.pending.push_back(PendingGrab {
            started_at: batch.started_at,
            format,
            progress,
        });
    }

    /// Sends the completed responses, as far as the socket accepts them, and returns the next
    /// action.
    pub(super) fn write_responses(
        &mut self,
        now: Instant,
        headers: &mut HeaderCache,
        inbox: &Arc<Inbox>,
    ) -> NextAction {
        let could_read_grabs = self.can_read_grabs();
        while self.state != ConnectionState::Broken {
            self.encode_responses(now, headers);
            self.run_redis_commands(inbox);
            if !self.send(now) {
                break;
            }
        }
        let is_http = self.redis.is_none();
        match self.state {
            ConnectionState::Broken => NextAction::Close,
            ConnectionState::ReadingGrabs if !could_read_grabs && self.can_read_grabs() => {
                NextAction::Continue
            }
            _ if !self.is_idle() => NextAction::Wait,
            ConnectionState::OtherRequest if is_http => NextAction::HandOverToHyper,
            ConnectionState::Closing => {
                self.stream.end();
                self.state = ConnectionState::Lingering { since: now };
                NextAction::Continue
            }
            ConnectionState::Lingering { .. } if self.is_readable() => NextAction::Continue,
            _ if self.input != ReadState::Eof => NextAction::Wait,
            // Let hyper respond to the truncated request.
            _ if is_http && !self.read_buffer.is_empty() => NextAction::HandOverToHyper,
            _ => NextAction::Close,
        }
    }

    /// Whether all started requests are complete and their responses are sent.
    fn is_idle(&self) -> bool {
        let is_busy = self.redis.as_ref().is_some_and(RedisState::is_busy);
        self.pending.is_empty() && self.write_blocked_since.is_none() && !is_busy
    }

    /// Encodes completed responses into the write buffer, in request order.
    fn encode_responses(&mut self, now: Instant, headers: &mut HeaderCache) {
        if self.sent == self.write_buffer.len() {
            self.sent = 0;
            self.write_buffer.clear();
            self.write_buffer.shrink_to(WRITE_BUFFER_BYTES_KEPT);
        }
        while self.write_buffer.len() < WRITE_BUFFER_BYTES_MAX
            && let Some(pending) = self.pending.pop_front_if(|head| head.is_done())
            && let GrabProgress::Done(outcome) = pending.progress
        {
            self.first_sequence += 1;
            let took = now.saturating_duration_since(pending.started_at);
            match pending.format {
                ReplyFormat::Redis(format) => {
                    write_grab_reply(self.context, &outcome, format, took, &mut self.write_buffer);
                }
                ReplyFormat::Http { to_admin } => {
                    // Ask the client to reconnect elsewhere before this node closes the connection.
                    // hyper does the closing.
                    let is_last = self.pending.is_empty() && self.read_buffer.is_empty();
                    let closes = is_last && self.context.service.draining();
                    if closes {
                        self.state = ConnectionState::OtherRequest;
                    }
                    let out = &mut self.write_buffer;
                    http::write_response(
                        self.context,
                        outcome,
                        to_admin,
                        closes,
                        took,
                        headers,
                        out,
                    );
                }
            }
        }
    }

    /// Runs the buffered Redis commands up to the next grab, once no grab is pending.
    fn run_redis_commands(&mut self, inbox: &Arc<Inbox>) {
        let can_run = self.state == ConnectionState::OtherRequest && self.pending.is_empty();
        let Some(redis) = self.redis.as_mut().filter(|_| can_run) else {
            return;
        };
        let (waker, mut used) = (inbox.waker(self.token), 0);
        while self.state == ConnectionState::OtherRequest
            && self.write_buffer.len() < WRITE_BUFFER_BYTES_MAX
        {
            match redis.step(
                self.context,
                &self.read_buffer[used..],
                &waker,
                &mut self.write_buffer,
            ) {
                RedisStep::Consumed(length) => used += length,
                RedisStep::Pending => break,
                RedisStep::ReadGrabs => self.state = ConnectionState::ReadingGrabs,
                RedisStep::Close => self.state = ConnectionState::Closing,
            }
        }
        self.read_buffer.drain(..used);
    }

    /// Writes to the socket once. Returns whether buffer space may have been freed.
    fn send(&mut self, now: Instant) -> bool {
        let rest = &self.write_buffer[self.sent..];
        let has_some = !rest.is_empty();
        match self.stream.send(rest) {
            Ok(taken) => {
                (self.sent, self.write_blocked_since) = (self.sent + taken, None);
                if has_some {
                    self.client.tracker.on_bytes_written();
                }
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => return true,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                self.write_blocked_since.get_or_insert(now);
                return false;
            }
            // As in Redis, commands that were already read still run after the client disconnects.
            Err(_) if self.redis.is_some() => {
                (self.sent, self.write_blocked_since) = (self.write_buffer.len(), None);
                self.input = ReadState::Eof;
            }
            Err(_) => self.state = ConnectionState::Broken,
        }
        has_some
    }

    /// Checks for timeouts and for shutdown. Returns whether the connection now needs processing.
    pub(super) fn check_timeouts(&mut self, now: Instant) -> bool {
        let before = self.state;
        // An incomplete request must not time out while this node has paused reading.
        if !self.can_read_grabs() {
            self.partial_since = None;
        }
        let has_elapsed = |since: Option<Instant>, time| {
            since.is_some_and(|since| now.saturating_duration_since(since) > time)
        };
        if let Some(redis) = &self.redis {
            let unauthenticated_since = redis.unauthenticated_since(self.context);
            let stalled_since = [
                self.partial_since,
                self.write_blocked_since,
                unauthenticated_since,
            ];
            let stalled_since = stalled_since.into_iter().flatten().min();
            let is_stopping =
                *self.context.phase.borrow() > Phase::Serving && self.partial_since.is_none();
            self.state = match self.state {
                ConnectionState::Lingering { since }
                    if has_elapsed(Some(since), LINGER_TIMEOUT) =>
                {
                    ConnectionState::Broken
                }
                _ if has_elapsed(stalled_since, self.context.settings.header_timeout) => {
                    ConnectionState::Broken
                }
                ConnectionState::ReadingGrabs if is_stopping && self.is_idle() => {
                    ConnectionState::Broken
                }
                ConnectionState::ReadingGrabs | ConnectionState::OtherRequest
                    if is_stopping && !redis.is_busy() =>
                {
                    ConnectionState::Closing
                }
                state => state,
            };
        } else {
            self.state = match self.client.tracker.wake_reason() {
                Some(ConnectionEnd::TimedOut) => ConnectionState::Broken,
                Some(_) => ConnectionState::OtherRequest,
                None if has_elapsed(self.partial_since, PARTIAL_REQUEST_TIMEOUT) => {
                    ConnectionState::OtherRequest
                }
                None => self.state,
            };
        }
        let timeout = self.context.service.request_timeout() + RESPONSE_GRACE;
        let pending = self.pending.iter_mut();
        for pending in pending.take_while(|pending| has_elapsed(Some(pending.started_at), timeout))
        {
            pending.complete(Err(Problem::outcome_unknown()));
        }
        self.state != before || self.pending.front().is_some_and(PendingGrab::is_done)
    }

    /// Returns the socket and the client state, for the handover to hyper.
    pub(super) fn into_parts(mut self) -> (TcpStream, ClientInfo) {
        self.client.read = self.read_buffer.into();
        (self.stream.socket, self.client)
    }
}
