//! One connection on the fast path: it reads requests into its pipeline, and writes the responses
//! in request order.
//!
//! Invariants:
//! - A request that is not a sale request starts only when the pipeline is empty.
//! - Memory per connection is bounded: reading pauses while many requests or responses are queued.
//! - As on a Redis server, a Redis client may stay idle between commands indefinitely. It times out
//!   if it stalls within a command, does not authenticate when required, or stops reading. If its
//!   token is revoked, the started commands get their replies, and the connection closes.

use std::io::ErrorKind;
use std::net::Shutdown;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mio::Token;
use mio::net::TcpStream;
use qiang_api::Problem;

use super::http::{self, CallerCache, HeaderCache};
use super::inbox::{Inbox, NewConnection};
use super::parsed::{Parsed, ResponseFormat};
use super::redis::{RedisState, RedisStep};
use crate::frontend::connection::client::ClientInfo;
use crate::frontend::connection::idle::{ConnectionEnd, InFlightRequest};
use crate::frontend::connection::linger::{LINGER_AFTER_INPUT, LINGER_IDLE};
use crate::frontend::connection::stream::ClientStream;
use crate::frontend::{Phase, ServerContext};
use crate::redis::Replies;
use crate::service::{Pipeline, RedisNode, Submission};

/// Maximum size of unsent responses. Beyond it, the node reads no further requests until the client
/// has read some responses.
const WRITE_BUFFER_BYTES_MAX: usize = 64 << 10;

/// The capacity that an empty write buffer keeps.
const WRITE_BUFFER_BYTES_KEPT: usize = 16 << 10;

/// How long an incomplete HTTP request may stay on the fast path. Then hyper takes over.
const PARTIAL_REQUEST_TIMEOUT: Duration = Duration::from_millis(200);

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
    /// Reading sale requests.
    Pipelining,
    /// The next request reads availability. Its response is written as soon as it is parsed, so it
    /// waits until the earlier responses are written.
    AwaitingResponses,
    /// The next request is not a sale request.
    OtherRequest,
    /// Starts no new requests, and closes when all responses are sent.
    Closing,
    /// The sending side is shut down, and further input is discarded. Closing with unread bytes
    /// would reset the connection, and the client could lose the last response.
    Lingering { until: Instant },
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
    stream: ClientStream<TcpStream>,
    client: ClientInfo,
    /// `Some` for a Redis connection, `None` for HTTP.
    redis: Option<RedisState<'a>>,
    /// Used only for HTTP. A Redis session remembers its token itself.
    caller_cache: CallerCache,
    state: ConnectionState,
    input: ReadState,
    /// Bytes that were read but not yet processed.
    read_buffer: Vec<u8>,
    /// When the first bytes of the incomplete request arrived.
    partial_since: Option<Instant>,
    pub(super) pipeline: Pipeline<'a, ResponseFormat, Problem>,
    /// Keeps the connection from being closed as idle while a request waits for its result.
    busy: Option<InFlightRequest>,
    write_buffer: Vec<u8>,
    /// How many bytes of `write_buffer` have been sent.
    sent: usize,
    /// The time when writes started to block because the client is not reading.
    write_blocked_since: Option<Instant>,
    /// Whether the connection is in the event loop's ready list.
    pub(super) is_ready: bool,
    /// Whether it is in the event loop's list for the next timeout check.
    pub(super) is_watched: bool,
}

impl<'a> Connection<'a> {
    pub(super) fn new(
        context: &'a ServerContext,
        token: Token,
        new_connection: NewConnection,
        inbox: &Arc<Inbox>,
    ) -> Self {
        let mut client = new_connection.client;
        if new_connection.session.is_some() {
            client.tracker.untrack();
        } else {
            client.tracker.set_waker(inbox.waker(token));
        }
        Connection {
            context,
            token,
            stream: new_connection.stream.map_socket(TcpStream::from_std),
            redis: new_connection.session.map(RedisState::new),
            caller_cache: CallerCache::default(),
            state: ConnectionState::Pipelining,
            input: ReadState::Readable,
            read_buffer: std::mem::take(&mut client.read).into(),
            partial_since: None,
            pipeline: Pipeline::new(&context.service, token.0),
            busy: None,
            client,
            write_buffer: Vec::new(),
            sent: 0,
            write_blocked_since: None,
            is_ready: false,
            is_watched: false,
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

    /// Reads available input and adds its commands to `submission`.
    pub(super) fn read_requests(
        &mut self,
        submission: &mut Submission<'a>,
        headers: &mut HeaderCache,
        buffer: &mut [u8],
    ) {
        if matches!(self.state, ConnectionState::Lingering { .. }) {
            // During shutdown, each new input extends the linger time. The drain timeout limits the
            // total.
            if self.receive(buffer).is_some() && *self.context.phase.borrow() > Phase::Serving {
                let until = submission.started_at + LINGER_AFTER_INPUT;
                self.state = ConnectionState::Lingering { until };
            }
            return;
        }
        let mut read_buffer = std::mem::take(&mut self.read_buffer);
        // The buffer may hold requests from before reading was paused. Parse these first.
        let mut used = self.parse_requests(submission, headers, &read_buffer);
        while self.can_read_requests()
            && let Some(received) = self.receive(buffer)
        {
            // Usually complete requests arrive, and they are parsed without a copy.
            if used == read_buffer.len() {
                read_buffer.clear();
                used = self.parse_requests(submission, headers, received);
                read_buffer.extend_from_slice(&received[used..]);
                used = 0;
            } else {
                read_buffer.drain(..used);
                read_buffer.extend_from_slice(received);
                used = self.parse_requests(submission, headers, &read_buffer);
            }
        }
        read_buffer.drain(..used);
        if !read_buffer.is_empty() {
            self.read_buffer = read_buffer;
        }
        self.pipeline.end_submission();
        // The event loop calls this function after every result, so `busy` is cleared after the
        // last one.
        if !self.pipeline.has_in_flight() {
            self.busy = None;
        } else if self.busy.is_none() {
            self.busy = Some(self.client.tracker.begin());
        }
    }

    fn is_readable(&self) -> bool {
        matches!(self.input, ReadState::Readable | ReadState::ReadableThenEof)
    }

    /// Reads the next bytes, if any are available.
    fn receive<'b>(&mut self, buffer: &'b mut [u8]) -> Option<&'b [u8]> {
        while self.is_readable() {
            match self.stream.read(buffer) {
                Ok(received) if received.length == 0 => self.input = ReadState::Eof,
                Ok(received) => {
                    // It is safe to stop reading: later data triggers a new readiness event.
                    if received.is_drained && self.input == ReadState::Readable {
                        self.input = ReadState::Empty;
                    }
                    return Some(&buffer[..received.length]);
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

    /// Whether the connection accepts more sale requests.
    fn can_read_requests(&self) -> bool {
        self.state == ConnectionState::Pipelining
            && self.pipeline.has_room()
            && self.write_buffer.len() < WRITE_BUFFER_BYTES_MAX
    }

    /// Starts the sale requests at the start of `input`. Returns the number of bytes consumed.
    fn parse_requests(
        &mut self,
        submission: &mut Submission<'a>,
        headers: &mut HeaderCache,
        input: &[u8],
    ) -> usize {
        let mut used = 0;
        while used < input.len() && self.can_read_requests() {
            let parsed = match &self.redis {
                Some(redis) => redis.parse(self.context, &input[used..]),
                None => http::parse(self.context, &mut self.caller_cache, &input[used..]),
            };
            match parsed {
                Parsed::Sale {
                    length,
                    command,
                    format,
                } => {
                    self.client.has_sent_request = true;
                    if self.pipeline.start(command, format, submission) {
                        used += length;
                    }
                }
                Parsed::Availability(_) if !self.pipeline.is_empty() => {
                    self.state = ConnectionState::AwaitingResponses;
                }
                Parsed::Availability(request) => {
                    self.client.has_sent_request = true;
                    match http::write_availability(
                        self.context,
                        &mut self.caller_cache,
                        &request,
                        submission.started_at,
                        headers,
                        &mut self.write_buffer,
                    ) {
                        Some(()) => used += request.length,
                        None => self.state = ConnectionState::OtherRequest,
                    }
                }
                Parsed::Incomplete => {
                    self.partial_since.get_or_insert(submission.started_at);
                    break;
                }
                Parsed::Other => self.state = ConnectionState::OtherRequest,
            }
            self.partial_since = None;
        }
        used
    }

    /// Sends the completed responses, as far as the socket accepts them, and returns the next
    /// action.
    pub(super) fn write_responses(
        &mut self,
        now: Instant,
        headers: &mut HeaderCache,
        inbox: &Arc<Inbox>,
    ) -> NextAction {
        let could_read_requests = self.can_read_requests();
        while self.state != ConnectionState::Broken {
            self.encode_responses(now, headers);
            self.run_redis_commands(inbox);
            if !self.send(now) {
                break;
            }
        }
        if self.state == ConnectionState::AwaitingResponses && self.pipeline.is_empty() {
            self.state = ConnectionState::Pipelining;
        }
        let is_http = self.redis.is_none();
        match self.state {
            ConnectionState::Broken => NextAction::Close,
            ConnectionState::Pipelining if !could_read_requests && self.can_read_requests() => {
                NextAction::Continue
            }
            _ if !self.is_idle() => NextAction::Wait,
            ConnectionState::OtherRequest if is_http => NextAction::HandOverToHyper,
            ConnectionState::Closing => {
                self.state = self.end_output(now + LINGER_AFTER_INPUT);
                NextAction::Continue
            }
            ConnectionState::Lingering { .. } if self.is_readable() => NextAction::Continue,
            _ if self.input != ReadState::Eof => NextAction::Wait,
            // Let hyper respond to the truncated request.
            _ if is_http && !self.read_buffer.is_empty() => NextAction::HandOverToHyper,
            _ => {
                let _ = self.stream.close_tls();
                NextAction::Close
            }
        }
    }

    /// Shuts down the sending side. Returns the state `Lingering`, in which the node waits for the
    /// client to close.
    fn end_output(&mut self, until: Instant) -> ConnectionState {
        // Errors are ignored, because the connection is about to close.
        let _ = self.stream.close_tls();
        let _ = self.stream.socket.shutdown(Shutdown::Write);
        ConnectionState::Lingering { until }
    }

    /// Whether all started requests are complete and their responses are sent.
    fn is_idle(&self) -> bool {
        let is_busy = self.redis.as_ref().is_some_and(RedisState::is_busy);
        self.pipeline.is_empty() && self.write_blocked_since.is_none() && !is_busy
    }

    /// Encodes completed responses into the write buffer, in request order.
    fn encode_responses(&mut self, now: Instant, headers: &mut HeaderCache) {
        if self.sent == self.write_buffer.len() {
            self.sent = 0;
            self.write_buffer.clear();
            self.write_buffer.shrink_to(WRITE_BUFFER_BYTES_KEPT);
        }
        while self.write_buffer.len() < WRITE_BUFFER_BYTES_MAX
            && let Some(request) = self.pipeline.take_completed()
        {
            let (context, out) = (self.context, &mut self.write_buffer);
            let took = now.saturating_duration_since(request.started_at);
            match request.format {
                ResponseFormat::Redis(format) => Replies::append(out, |replies| {
                    format.write(context, request.outcome, took, &mut headers.body, replies);
                }),
                ResponseFormat::Http(format) => {
                    // While the node drains, the last response has `Connection: close`, so the
                    // client reconnects elsewhere. The connection then goes to hyper, which closes
                    // it.
                    let is_last = self.pipeline.is_empty() && self.read_buffer.is_empty();
                    let closes = is_last && context.service.draining();
                    if closes {
                        self.state = ConnectionState::OtherRequest;
                    }
                    format.write(context, request.outcome, closes, took, headers, out);
                }
            }
        }
    }

    /// If the pipeline is empty, runs the buffered Redis commands. Stops at the next sale request.
    fn run_redis_commands(&mut self, inbox: &Arc<Inbox>) {
        let can_run = self.state == ConnectionState::OtherRequest && self.pipeline.is_empty();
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
                RedisStep::Pipeline => self.state = ConnectionState::Pipelining,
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

    /// Whether the connection needs [`Connection::check_timeouts`] even if it has no further
    /// activity. All connections are checked anyway after a token reload, after a change of the
    /// Redis master, and at shutdown.
    pub(super) fn needs_checks(&self) -> bool {
        self.state != ConnectionState::Pipelining
            || !self.is_idle()
            || self.partial_since.is_some()
            || (self.redis.as_ref()).is_some_and(|redis| redis.needs_checks(self.context))
    }

    /// Checks for timeouts, shutdown and published messages. Returns whether the connection now
    /// needs processing.
    pub(super) fn check_timeouts(&mut self, now: Instant, master: Option<&RedisNode>) -> bool {
        let before = self.state;
        // An incomplete request must not time out while this node has paused reading.
        if !self.can_read_requests() {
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
            let is_busy = redis.is_busy();
            let must_close = is_stopping || redis.is_revoked(self.context);
            self.state = match self.state {
                ConnectionState::Lingering { until } if now > until => ConnectionState::Broken,
                _ if has_elapsed(stalled_since, self.context.settings.header_timeout) => {
                    ConnectionState::Broken
                }
                ConnectionState::Pipelining if must_close && self.is_idle() => {
                    self.end_output(now + LINGER_IDLE)
                }
                ConnectionState::Pipelining | ConnectionState::OtherRequest
                    if must_close && !is_busy =>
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
        let written = self.write_buffer.len();
        if let Some((redis, master)) = self.redis.as_mut().zip(master)
            && self.state == ConnectionState::Pipelining
        {
            redis.write_messages(master, &mut self.write_buffer);
        }
        let has_messages = self.write_buffer.len() > written;
        self.pipeline.check_timeouts(now) || self.state != before || has_messages
    }

    /// Returns the stream and the client state, for the handover to hyper.
    pub(super) fn into_parts(mut self) -> (ClientStream<TcpStream>, ClientInfo) {
        self.client.read = self.read_buffer.into();
        (self.stream, self.client)
    }
}
