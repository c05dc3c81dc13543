//! One connection on the fast path: it reads requests into its pipeline, and writes the responses
//! in request order.
//!
//! Invariants:
//! - A request that is not a sale request starts only when the pipeline is empty.
//! - Memory per connection is bounded: reading pauses while many requests or responses are queued.

mod requests;
mod socket;
mod timeouts;

use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use mio::Token;
use mio::net::TcpStream;

use self::socket::BufferedSocket;
use super::batch::RunningBatch;
use super::http::{CallerCache, HeaderCache};
use super::inbox::{Inbox, NewConnection};
use super::parsed::ResponseFormat;
use super::redis::{RedisState, RedisStep};
use crate::redis::Replies;
use crate::sale::{Completion, Pipeline};
use crate::serving::ServerContext;
use crate::serving::connection::client::ClientInfo;
use crate::serving::connection::idle::InFlightRequest;
use crate::serving::connection::linger::LINGER_AFTER_INPUT;
use crate::serving::connection::stream::ClientStream;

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
    /// The next request is a read of availability or a batch. Its response does not pass through
    /// the pipeline, so it waits until the earlier responses are written.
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

pub(super) struct Connection<'a> {
    context: &'a ServerContext,
    /// Makes the event loop process this connection again.
    waker: Waker,
    socket: BufferedSocket,
    client: ClientInfo,
    /// `Some` for a Redis connection, `None` for HTTP.
    redis: Option<RedisState<'a>>,
    /// Used only for HTTP. A Redis session remembers its token itself.
    caller_cache: CallerCache,
    state: ConnectionState,
    /// Bytes that were read but not yet processed.
    read_buffer: Vec<u8>,
    /// When the first bytes of the incomplete request arrived.
    partial_since: Option<Instant>,
    pub(super) pipeline: Pipeline<'a, ResponseFormat>,
    batch: Option<RunningBatch<'a>>,
    /// Keeps the connection from being closed as idle while a request waits for its result.
    busy: Option<InFlightRequest>,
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
        let waker = inbox.waker(token);

        if new_connection.session.is_some() {
            client.tracker.untrack();
        } else {
            client.tracker.set_waker(waker.clone());
        }

        Connection {
            context,
            waker,
            socket: BufferedSocket::new(new_connection.stream),
            redis: new_connection.session.map(RedisState::new),
            caller_cache: CallerCache::default(),
            state: ConnectionState::Pipelining,
            read_buffer: std::mem::take(&mut client.read).into(),
            partial_since: None,
            pipeline: Pipeline::new(&context.sale, token.0),
            batch: None,
            busy: None,
            client,
            is_ready: false,
            is_watched: false,
        }
    }

    pub(super) fn socket(&mut self) -> &mut TcpStream {
        &mut self.socket.stream.socket
    }

    /// Marks the socket as readable. `is_last` means that the client has closed its sending side.
    pub(super) fn on_readable(&mut self, is_last: bool) {
        self.socket.on_readable(is_last);
    }

    /// Whether the connection accepts more requests.
    fn can_read_requests(&self) -> bool {
        self.state == ConnectionState::Pipelining
            && self.pipeline.has_room()
            && self.batch.is_none()
            && self.socket.has_output_room()
    }

    /// Sends the completed responses, as far as the socket accepts them, and returns the next
    /// action.
    pub(super) fn write_responses(
        &mut self,
        now: Instant,
        headers: &mut HeaderCache,
    ) -> NextAction {
        let could_read_requests = self.can_read_requests();
        while self.state != ConnectionState::Broken {
            self.encode_responses(now, headers);
            self.run_redis_commands();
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
            ConnectionState::Lingering { .. } if self.socket.is_readable() => NextAction::Continue,
            _ if !self.socket.is_at_eof() => NextAction::Wait,
            // Let hyper respond to the truncated request.
            _ if is_http && !self.read_buffer.is_empty() => NextAction::HandOverToHyper,
            _ => {
                let _ = self.socket.stream.close_tls();
                NextAction::Close
            }
        }
    }

    /// Shuts down the sending side. Returns the state `Lingering`, in which the node waits for the
    /// client to close.
    fn end_output(&mut self, until: Instant) -> ConnectionState {
        self.socket.end_output();
        ConnectionState::Lingering { until }
    }

    /// Whether all started requests are complete and their responses are sent.
    fn is_idle(&self) -> bool {
        let is_busy = self.redis.as_ref().is_some_and(RedisState::is_busy) || self.batch.is_some();
        self.pipeline.is_empty() && self.socket.write_blocked_since().is_none() && !is_busy
    }

    /// Encodes completed responses into the write buffer, in request order.
    fn encode_responses(&mut self, now: Instant, headers: &mut HeaderCache) {
        self.socket.release_sent_output();
        while self.socket.has_output_room()
            && let Some(request) = self.pipeline.take_completed()
        {
            let context = self.context;
            let took = now.saturating_duration_since(request.started_at).into();
            match request.format {
                ResponseFormat::Redis(format) => Replies::append(self.socket.output(), |replies| {
                    let completion =
                        Completion { took, now: headers.agreed_time.now, to_admin: false };
                    let scratch = &mut headers.body;
                    format.write(context, request.outcome, &completion, scratch, replies);
                }),
                ResponseFormat::Http(format) => {
                    let is_last = self.pipeline.is_empty() && self.read_buffer.is_empty();
                    let closes = is_last && self.close_if_draining();
                    let out = self.socket.output();
                    format.write(context, request.outcome, closes, took, headers, out);
                }
            }
        }
    }

    /// Whether the last HTTP response must have `Connection: close`. That is so while the node
    /// drains, so that the client reconnects elsewhere. The connection then goes to hyper, which
    /// closes it.
    fn close_if_draining(&mut self) -> bool {
        let is_draining = self.context.service.draining();
        if is_draining {
            self.state = ConnectionState::OtherRequest;
        }
        is_draining
    }

    /// If the pipeline is empty, runs the buffered Redis commands. Stops at the next sale request.
    fn run_redis_commands(&mut self) {
        let can_run = self.state == ConnectionState::OtherRequest && self.pipeline.is_empty();
        if !can_run {
            return;
        }
        let Some(redis) = &mut self.redis else {
            return;
        };

        let mut used = 0;
        while self.state == ConnectionState::OtherRequest && self.socket.has_output_room() {
            match redis.step(
                self.context,
                &self.read_buffer[used..],
                &self.waker,
                self.socket.output(),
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
        match self.socket.send(now) {
            Ok(false) => false,
            Ok(true) => {
                self.client.tracker.on_bytes_written();
                true
            }
            // As in Redis, commands that were already read still run after the client disconnects.
            Err(_) if self.redis.is_some() => self.socket.on_disconnected(),
            Err(_) => {
                self.state = ConnectionState::Broken;
                false
            }
        }
    }

    /// Returns the stream and the client state, for the handover to hyper.
    pub(super) fn into_parts(mut self) -> (ClientStream<TcpStream>, ClientInfo) {
        self.client.read = self.read_buffer.into();
        (self.socket.stream, self.client)
    }
}
