//! The message queue of a fast-path thread. It carries connections and the results of commands.
//!
//! Invariant: no message is missed. One wake-up of the thread covers all unread messages.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{self, Wake};

use crossbeam::queue::SegQueue;
use mio::{Registry, Token, Waker};

use crate::redis::Session;
use crate::sale::SubmissionResults;
use crate::serving::connection::client::ClientInfo;
use crate::serving::connection::stream::ClientStream;

/// A message to a fast-path thread.
pub(super) enum Message {
    Connection(Box<NewConnection>),
    Results(SubmissionResults),
    /// This connection's Redis command can continue, or its HTTP client may have timed out.
    Woken(Token),
}

/// A connection that was accepted, or that hyper has handed back.
pub(super) struct NewConnection {
    pub(super) stream: ClientStream,
    pub(super) client: ClientInfo,
    /// `Some` for a Redis connection, `None` for HTTP.
    pub(super) session: Option<Session>,
}

pub(super) struct Inbox {
    messages: SegQueue<Message>,
    waker: Waker,
    is_notified: AtomicBool,
    /// The number of connections assigned to the thread, including those still in the inbox.
    pub(super) connections: AtomicUsize,
    /// The number of connection tokens issued so far.
    tokens_issued: AtomicUsize,
    /// Tells the thread to stop.
    pub(super) is_stopped: AtomicBool,
    /// How many times the thread has checked a connection for timeouts.
    #[cfg(test)]
    pub(super) timeout_checks: AtomicUsize,
    /// The most such checks in one iteration.
    #[cfg(test)]
    pub(super) timeout_checks_max: AtomicUsize,
}

impl Inbox {
    /// Creates the inbox of the thread that polls `registry`. Wake-ups appear as events with
    /// `token`.
    pub(super) fn new(registry: &Registry, token: Token) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Inbox {
            messages: SegQueue::new(),
            waker: Waker::new(registry, token)?,
            is_notified: AtomicBool::new(false),
            connections: AtomicUsize::new(0),
            tokens_issued: AtomicUsize::new(0),
            is_stopped: AtomicBool::new(false),
            #[cfg(test)]
            timeout_checks: AtomicUsize::new(0),
            #[cfg(test)]
            timeout_checks_max: AtomicUsize::new(0),
        }))
    }

    /// A token for a new connection. Tokens are never reused, so a late result cannot reach the
    /// wrong connection.
    pub(super) fn next_token(&self) -> Token {
        Token(self.tokens_issued.fetch_add(1, Ordering::Relaxed))
    }

    /// Assigns a connection to the thread.
    pub(super) fn add_connection(&self, connection: NewConnection) {
        self.connections.fetch_add(1, Ordering::Relaxed);
        self.push(Message::Connection(Box::new(connection)));
    }

    pub(super) fn push(&self, message: Message) {
        self.messages.push(message);
        self.notify();
    }

    /// A waker that makes the thread continue with this connection.
    pub(super) fn waker(self: &Arc<Self>, connection: Token) -> task::Waker {
        Arc::new(ConnectionWaker(self.clone(), connection)).into()
    }

    /// Wakes the thread, unless a wake-up is already pending.
    pub(super) fn notify(&self) {
        if !self.is_notified.swap(true, Ordering::AcqRel)
            && let Err(error) = self.waker.wake()
        {
            // The next message tries again.
            self.is_notified.store(false, Ordering::Release);
            tracing::warn!(%error, "cannot wake a thread that serves connections");
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Takes the messages out of the inbox, including those that arrive while the caller iterates.
    pub(super) fn drain(&self) -> impl Iterator<Item = Message> {
        self.is_notified.swap(false, Ordering::AcqRel);
        std::iter::from_fn(|| self.messages.pop())
    }
}

struct ConnectionWaker(Arc<Inbox>, Token);

impl Wake for ConnectionWaker {
    fn wake(self: Arc<Self>) {
        self.0.push(Message::Woken(self.1));
    }
}
