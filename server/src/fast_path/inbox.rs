//! What other threads have for a thread of the front: new connections, and answers.
//!
//! Invariant: whatever is put in is found, and the thread is called once for all that it has not
//! looked at.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{self, Wake};

use crossbeam::queue::SegQueue;
use mio::{Registry, Token, Waker};

use super::stream::ClientStream;
use crate::api::connection::client::ClientInfo;
use crate::redis::Session;
use crate::service::GrabResults;

/// What is in an inbox.
pub(super) enum Message {
    Connection(Box<NewConnection>),
    /// What the grabs of a round came to, and whose each is.
    Results(Vec<ReplyTo>, GrabResults),
    /// A command of this connection can go on.
    Woken(Token),
}

/// A new connection.
pub(super) struct NewConnection {
    pub(super) stream: ClientStream,
    pub(super) client: ClientInfo,
    /// Present where Redis's protocol is spoken; otherwise it is HTTP.
    pub(super) session: Option<Session>,
}

/// Whose a grab is.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReplyTo {
    pub(super) connection: Token,
    /// Which of its grabs it is.
    pub(super) sequence: u64,
}

pub(super) struct Inbox {
    messages: SegQueue<Message>,
    waker: Waker,
    is_notified: AtomicBool,
    /// Connections that the thread has or is about to have.
    pub(super) connections: AtomicUsize,
    /// Connections that there have been.
    tokens_issued: AtomicUsize,
    /// The thread is to end.
    pub(super) is_stopped: AtomicBool,
}

impl Inbox {
    /// The inbox of the thread that waits for `registry`, which finds `token` when it is called.
    pub(super) fn new(registry: &Registry, token: Token) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Inbox {
            messages: SegQueue::new(),
            waker: Waker::new(registry, token)?,
            is_notified: AtomicBool::new(false),
            connections: AtomicUsize::new(0),
            tokens_issued: AtomicUsize::new(0),
            is_stopped: AtomicBool::new(false),
        }))
    }

    /// The token of a new connection. None is used twice, so that a late answer finds nobody else.
    pub(super) fn next_token(&self) -> Token {
        Token(self.tokens_issued.fetch_add(1, Ordering::Relaxed))
    }

    pub(super) fn push(&self, message: Message) {
        self.messages.push(message);
        self.notify();
    }

    /// A waker that makes the thread continue with this connection.
    pub(super) fn waker(self: &Arc<Self>, connection: Token) -> task::Waker {
        Arc::new(ConnectionWaker(self.clone(), connection)).into()
    }

    /// Has the thread look.
    pub(super) fn notify(&self) {
        if !self.is_notified.swap(true, Ordering::AcqRel)
            && let Err(error) = self.waker.wake()
        {
            // It looks now and then anyway.
            tracing::warn!(%error, "cannot wake a thread that serves connections");
        }
    }

    /// Takes all that is there, and what comes meanwhile.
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
