//! A thread of the front: waits for its connections and its inbox, and goes through all that is
//! ready in one round.
//!
//! Invariant: all grabs of a round are asked for before any answer of it goes out.

use std::io::ErrorKind;
use std::iter::zip;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::{Duration, Instant};

use fxhash::FxHashMap;
use mio::event::Event;
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};

use super::connection::{Connection, Fate};
use super::http::Present;
use super::inbox::{Address, Asker, Inbox, Letter, Newcomer};
use super::round::Round;
use crate::api::Http;
use crate::api::connection::client::Client;
use crate::http::serve_by_hyper;
use crate::service::Outcomes;

/// What the inbox shows up as.
pub(super) const INBOX: Token = Token(usize::MAX);

/// Events that are taken at once.
const EVENTS: usize = 1024;

/// Bytes that are read at once.
const READ_BYTES: usize = 64 << 10;

/// How often connections are looked at for what takes too long.
const TICK: Duration = Duration::from_millis(50);

pub(super) struct Thread<'a> {
    http: &'a Arc<Http>,
    poll: &'a mut Poll,
    inbox: &'a Arc<Inbox>,
    connections: FxHashMap<Token, Connection<'a>>,
    /// Connections that something is to be done for in this round.
    ready: Vec<Token>,
    round: Round<'a>,
    looked_at: Instant,
    present: Present,
}

impl<'a> Thread<'a> {
    pub(super) fn new(http: &'a Arc<Http>, poll: &'a mut Poll, inbox: &'a Arc<Inbox>) -> Self {
        Thread {
            http,
            poll,
            inbox,
            connections: FxHashMap::default(),
            ready: Vec::new(),
            round: Round::new(http, inbox),
            looked_at: Instant::now(),
            present: Present::default(),
        }
    }

    /// Serves until the inbox says that it is over; what is under way then is given up.
    pub(super) fn run(mut self) {
        let mut events = Events::with_capacity(EVENTS);
        let mut buffer = vec![0; READ_BYTES];
        while !self.inbox.is_over.load(Ordering::Acquire) {
            let patience = if self.ready.is_empty() {
                TICK
            } else {
                Duration::ZERO
            };
            if let Err(error) = self.poll.poll(&mut events, Some(patience))
                && error.kind() != ErrorKind::Interrupted
            {
                tracing::error!(%error, "cannot wait for connections; trying again");
                sleep(TICK);
            }
            self.open_inbox();
            events.iter().for_each(|event| self.note(event));
            // First what has come already: it may be what a connection is about to end for.
            self.serve(&mut buffer);
            if self.looked_at.elapsed() >= TICK {
                self.look();
            }
        }
    }

    fn open_inbox(&mut self) {
        for letter in self.inbox.open() {
            match letter {
                Letter::Connection(newcomer) => self.begin(*newcomer),
                Letter::Answers(askers, outcomes) => self.deliver(askers, outcomes),
                Letter::Woken(token) => self.on_ready(token),
            }
        }
    }

    fn deliver(&mut self, askers: Vec<Asker>, outcomes: Outcomes) {
        for (asker, outcome) in zip(askers, outcomes) {
            if let Some(connection) = self.connections.get_mut(&asker.connection) {
                connection.take(asker.number, outcome);
                if !std::mem::replace(&mut connection.is_ready, true) {
                    self.ready.push(asker.connection);
                }
            }
        }
    }

    fn begin(&mut self, newcomer: Newcomer) {
        let token = self.inbox.next_token();
        let mut connection = Connection::new(self.http, token, newcomer);
        let interests = Interest::READABLE | Interest::WRITABLE;
        let registry = self.poll.registry();
        match registry.register(connection.socket(), token, interests) {
            Ok(()) => {
                self.connections.insert(token, connection);
                self.on_ready(token);
            }
            Err(error) => {
                tracing::warn!(%error, "cannot serve a connection; closing it");
                self.inbox.connections.fetch_sub(1, Ordering::Relaxed);
            }
        }
    }

    fn note(&mut self, event: &Event) {
        if let Some(connection) = self.connections.get_mut(&event.token()) {
            if event.is_readable() || event.is_read_closed() {
                connection.note_readable(event.is_read_closed());
            }
            self.on_ready(event.token());
        }
    }

    /// There is something to do for this connection.
    fn on_ready(&mut self, token: Token) {
        let connection = self.connections.get_mut(&token);
        if connection.is_some_and(|connection| !std::mem::replace(&mut connection.is_ready, true)) {
            self.ready.push(token);
        }
    }

    /// Looks at all connections.
    fn look(&mut self) {
        self.looked_at = Instant::now();
        for (token, connection) in &mut self.connections {
            let has_changed = connection.look(self.looked_at);
            if has_changed && !std::mem::replace(&mut connection.is_ready, true) {
                self.ready.push(*token);
            }
        }
    }

    /// Takes the grabs of all who are ready, then sends what answers there are.
    fn serve(&mut self, buffer: &mut [u8]) {
        let ready = std::mem::take(&mut self.ready);
        self.round.began = Instant::now();
        for token in &ready {
            if let Some(connection) = self.connections.get_mut(token) {
                connection.hear(&mut self.round, buffer);
            }
        }
        self.round.ask();
        self.present.renew(self.http);
        let now = Instant::now();
        for token in ready {
            let Some(connection) = self.connections.get_mut(&token) else {
                continue;
            };
            connection.is_ready = false;
            let address = Address {
                inbox: self.inbox,
                connection: token,
            };
            match connection.answer(now, &mut self.present, &address) {
                Fate::Stays => {}
                Fate::GoesOn => self.on_ready(token),
                Fate::Closes => drop(self.end(token)),
                Fate::Leaves => {
                    if let Some((stream, client)) = self.end(token) {
                        serve_by_hyper(self.http, stream.into(), client);
                    }
                }
            }
        }
    }

    fn end(&mut self, token: Token) -> Option<(TcpStream, Client)> {
        let (mut stream, client) = self.connections.remove(&token)?.leave();
        self.inbox.connections.fetch_sub(1, Ordering::Relaxed);
        if let Err(error) = self.poll.registry().deregister(&mut stream) {
            tracing::warn!(%error, "cannot give a connection away; closing it");
            return None;
        }
        Some((stream, client))
    }
}

impl Drop for Thread<'_> {
    fn drop(&mut self) {
        let open = self.connections.len();
        self.inbox.connections.fetch_sub(open, Ordering::Relaxed);
    }
}
