//! The event loop of a fast-path thread. Each iteration waits for socket events and inbox messages,
//! then processes all ready connections.
//!
//! Invariants:
//! - An iteration submits all its commands before it sends any response.
//! - Idle connections are visited only when the tokens were reloaded, the Redis master changes, or
//!   the node is cut off or stops. Each request checks its own token, so revocation does not wait
//!   for a visit.
//! - An iteration handles a bounded number of events, messages and timeout checks.

use std::collections::{BTreeMap, VecDeque};
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::{Duration, Instant};

use mio::event::Event;
use mio::{Events, Interest, Poll, Token};

use super::connection::{Connection, NextAction};
use super::http::HeaderCache;
use super::inbox::{Inbox, Message, NewConnection};
use crate::http::serve_by_hyper;
use crate::sale::{Submission, SubmissionResults};
use crate::service::RedisNode;
use crate::serving::connection::client::ClientInfo;
use crate::serving::connection::stream::ClientStream;
use crate::serving::{Phase, ServerContext};

/// The poll token of the inbox.
pub(super) const INBOX: Token = Token(usize::MAX);

/// Maximum number of socket events, and of inbox messages, per iteration.
const EVENTS_MAX: usize = 1024;

/// Maximum number of timeout checks per iteration. Each may close a socket, which is a system call.
const CHECKS_MAX: usize = 128;

/// Maximum number of bytes per read.
const READ_BYTES: usize = 64 << 10;

/// The interval between timeout checks.
const TICK: Duration = Duration::from_millis(50);

pub(super) struct EventLoop<'a> {
    context: &'a Arc<ServerContext>,
    poll: &'a mut Poll,
    inbox: &'a Arc<Inbox>,
    /// A tree, because a hash table would pause the thread each time it doubles.
    connections: BTreeMap<Token, Box<Connection<'a>>>,
    /// The connections to process in this iteration.
    ready: Vec<Token>,
    /// The connections that were processed since the last timeout check, or that have a deadline.
    watched: VecDeque<Token>,
    /// How many connections at the front of `watched` are still to be checked in this tick.
    checks_due: usize,
    /// Where a check of all connections continues. `None` unless such a check is running.
    full_check_from: Option<Token>,
    /// Whether the node was stopping at the last timeout check.
    is_stopping: bool,
    /// The generation of the authentication tokens at the last timeout check.
    token_generation: u64,
    /// The Redis master at the last timeout check. Subscribers get a message when it changes.
    redis_master: Option<RedisNode>,
    /// When the node became cut off from the leader, as of the last timeout check.
    cut_off_at: Option<Instant>,
    submission: Submission<'a>,
    checked_at: Instant,
    headers: HeaderCache,
}

impl<'a> EventLoop<'a> {
    pub(super) fn new(
        context: &'a Arc<ServerContext>,
        poll: &'a mut Poll,
        inbox: &'a Arc<Inbox>,
    ) -> Self {
        EventLoop {
            context,
            poll,
            inbox,
            connections: BTreeMap::new(),
            ready: Vec::new(),
            watched: VecDeque::new(),
            checks_due: 0,
            full_check_from: None,
            is_stopping: false,
            token_generation: context.auth.token_generation(),
            redis_master: None,
            cut_off_at: None,
            submission: Submission::new(&context.sale, Instant::now()),
            checked_at: Instant::now(),
            headers: HeaderCache::default(),
        }
    }

    /// Runs until the inbox's stop flag is set. Requests still in flight are abandoned.
    pub(super) fn run(mut self) {
        let mut events = Events::with_capacity(EVENTS_MAX);
        let mut buffer = vec![0; READ_BYTES];

        while !self.inbox.is_stopped.load(Ordering::Acquire) {
            let timeout = self.poll_timeout();
            if let Err(error) = self.poll.poll(&mut events, timeout)
                && error.kind() != ErrorKind::Interrupted
            {
                tracing::error!(%error, "cannot wait for connections; trying again");
                sleep(TICK);
            }

            self.drain_inbox();
            events.iter().for_each(|event| self.on_event(event));

            // Process input before checking timeouts, because the input may prevent a timeout.
            self.serve(&mut buffer);
            if self.checked_at.elapsed() >= TICK {
                self.schedule_checks();
            }
            if self.has_checks() {
                self.check_timeouts();
            }
        }
    }

    /// How long to wait for an event. Without connections, there is nothing to check at a tick. The
    /// inbox then wakes the thread for a new connection, or to stop.
    fn poll_timeout(&self) -> Option<Duration> {
        if !self.ready.is_empty() || !self.inbox.is_empty() || self.has_checks() {
            Some(Duration::ZERO)
        } else if self.connections.is_empty() {
            None
        } else {
            Some(TICK)
        }
    }

    fn drain_inbox(&mut self) {
        for message in self.inbox.drain().take(EVENTS_MAX) {
            match message {
                Message::Connection(new_connection) => self.register(*new_connection),
                Message::Results(results) => self.deliver(results),
                Message::Woken(token) => self.on_ready(token),
            }
        }
    }

    fn deliver(&mut self, results: SubmissionResults) {
        // The results of one connection follow each other, so it is looked up only once.
        let mut token = INBOX;
        let mut recipient = None;

        for (reply_to, result) in results {
            if token.0 != reply_to.connection {
                token = Token(reply_to.connection);
                recipient = self.connections.get_mut(&token);
            }

            if let Some(connection) = &mut recipient {
                connection.pipeline.on_result(reply_to.sequence, result);
                if !connection.is_ready {
                    connection.is_ready = true;
                    self.ready.push(token);
                }
            }
        }
    }

    fn register(&mut self, new_connection: NewConnection) {
        let token = self.inbox.next_token();
        let mut connection = Connection::new(self.context, token, new_connection, self.inbox);

        let interests = Interest::READABLE | Interest::WRITABLE;
        match self.poll.registry().register(connection.socket(), token, interests) {
            Ok(()) => {
                self.connections.insert(token, Box::new(connection));
                self.on_ready(token);
            }
            Err(error) => {
                tracing::warn!(%error, "cannot serve a connection; closing it");
                self.inbox.connections.fetch_sub(1, Ordering::Relaxed);
            }
        }
    }

    fn on_event(&mut self, event: &Event) {
        if let Some(connection) = self.connections.get_mut(&event.token()) {
            if event.is_readable() || event.is_read_closed() {
                connection.on_readable(event.is_read_closed());
            }
            self.on_ready(event.token());
        }
    }

    /// Adds the connection to the ready list.
    fn on_ready(&mut self, token: Token) {
        if let Some(connection) = self.connections.get_mut(&token)
            && !connection.is_ready
        {
            connection.is_ready = true;
            self.ready.push(token);
        }
    }

    /// Starts a tick: selects the connections that the next iterations check.
    fn schedule_checks(&mut self) {
        self.checked_at = Instant::now();

        let generation = self.context.auth.token_generation();
        let were_reloaded = std::mem::replace(&mut self.token_generation, generation) != generation;

        let master = self.context.service.redis_master();
        let has_new_master = master.as_ref().map(RedisNode::address)
            != self.redis_master.as_ref().map(RedisNode::address);
        self.redis_master = master;

        let cut_off_at = self.context.service.redis_cut_off_at();
        let is_newly_cut_off = cut_off_at > self.cut_off_at;
        self.cut_off_at = cut_off_at;

        let is_stopping = *self.context.phase.borrow() > Phase::Serving;
        let starts_to_stop = std::mem::replace(&mut self.is_stopping, is_stopping) != is_stopping;

        if were_reloaded || has_new_master || is_newly_cut_off || starts_to_stop {
            self.full_check_from = Some(Token(0));
        }
        self.checks_due = self.watched.len();
    }

    fn has_checks(&self) -> bool {
        self.checks_due > 0 || self.full_check_from.is_some()
    }

    /// Checks the timeouts of the next [`CHECKS_MAX`] connections that are due.
    fn check_timeouts(&mut self) {
        // A check of all connections adds them to the due ones in portions.
        if let Some(from) = self.full_check_from {
            let mut rest = self.connections.range_mut(from..);
            for (token, connection) in rest.by_ref().take(CHECKS_MAX) {
                if !connection.is_watched {
                    connection.is_watched = true;
                    self.watched.push_front(*token);
                    self.checks_due += 1;
                }
            }
            self.full_check_from = rest.next().map(|(token, _)| *token);
        }

        let now = Instant::now();
        let checks = self.checks_due.min(CHECKS_MAX);
        self.checks_due -= checks;
        #[cfg(test)]
        {
            self.inbox.timeout_checks.fetch_add(checks, Ordering::Relaxed);
            self.inbox.timeout_checks_max.fetch_max(checks, Ordering::Relaxed);
        }

        for _ in 0..checks {
            let token = self.watched.pop_front().expect("due checks are queued");
            let Some(connection) = self.connections.get_mut(&token) else {
                continue;
            };

            let has_changed =
                connection.check_timeouts(now, self.redis_master.as_ref(), self.cut_off_at);
            if has_changed && !connection.is_ready {
                connection.is_ready = true;
                self.ready.push(token);
            }

            connection.is_watched = connection.needs_checks();
            if connection.is_watched {
                self.watched.push_back(token);
            }
        }
    }

    /// Reads and submits the requests of all ready connections, then sends the completed responses.
    fn serve(&mut self, buffer: &mut [u8]) {
        let ready = std::mem::take(&mut self.ready);
        self.submission.begin(Instant::now());
        self.headers.refresh(self.context);

        for token in &ready {
            if let Some(connection) = self.connections.get_mut(token) {
                connection.read_requests(&mut self.submission, &mut self.headers, buffer);
            }
            if self.submission.is_full() {
                self.submit();
            }
        }
        self.submit();

        let now = Instant::now();
        for token in ready {
            let Some(connection) = self.connections.get_mut(&token) else {
                continue;
            };

            connection.is_ready = false;
            if !connection.is_watched {
                connection.is_watched = true;
                self.watched.push_back(token);
            }

            match connection.write_responses(now, &mut self.headers) {
                NextAction::Wait => {}
                NextAction::Continue => self.on_ready(token),
                NextAction::Close => drop(self.remove(token)),
                NextAction::HandOverToHyper => self.hand_over_to_hyper(token),
            }
        }
    }

    /// Submits the commands that were read. Their results arrive in the inbox.
    fn submit(&mut self) {
        if !self.submission.is_empty() {
            let inbox = self.inbox.clone();
            let on_complete = move |results| inbox.push(Message::Results(results));
            self.submission.submit(on_complete);
        }
    }

    fn hand_over_to_hyper(&mut self, token: Token) {
        let Some((stream, client)) = self.remove(token) else {
            return;
        };

        let inbox = self.inbox.clone();
        serve_by_hyper(self.context, stream, client, move |stream, client| {
            inbox.add_connection(NewConnection { stream, client, session: None });
        });
    }

    fn remove(&mut self, token: Token) -> Option<(ClientStream, ClientInfo)> {
        let (mut stream, client) = self.connections.remove(&token)?.into_parts();
        self.inbox.connections.fetch_sub(1, Ordering::Relaxed);

        if let Err(error) = self.poll.registry().deregister(&mut stream.socket) {
            tracing::warn!(%error, "cannot deregister a connection from the fast path; closing it");
            return None;
        }
        Some((stream.map_socket(Into::into), client))
    }
}

impl Drop for EventLoop<'_> {
    fn drop(&mut self) {
        let open = self.connections.len();
        self.inbox.connections.fetch_sub(open, Ordering::Relaxed);
    }
}
