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

use super::stream::Stream;
use crate::api::connection::client::Client;
use crate::redis::Session;
use crate::service::Outcomes;

/// What is in an inbox.
pub(super) enum Letter {
    Connection(Box<Newcomer>),
    /// What the grabs of a round came to, and whose each is.
    Answers(Vec<Asker>, Outcomes),
    /// A command of this connection can go on.
    Woken(Token),
}

/// A new connection.
pub(super) struct Newcomer {
    pub(super) stream: Stream,
    pub(super) client: Client,
    /// Present where Redis's protocol is spoken; otherwise it is HTTP.
    pub(super) session: Option<Session>,
}

/// Whose a grab is.
#[derive(Debug, Clone, Copy)]
pub(super) struct Asker {
    pub(super) connection: Token,
    /// Which of its grabs it is.
    pub(super) number: u64,
}

pub(super) struct Inbox {
    letters: SegQueue<Letter>,
    waker: Waker,
    is_called: AtomicBool,
    /// Connections that the thread has or is about to have.
    pub(super) connections: AtomicUsize,
    /// Connections that there have been.
    begun: AtomicUsize,
    /// The thread is to end.
    pub(super) is_over: AtomicBool,
}

impl Inbox {
    /// The inbox of the thread that waits for `registry`, which finds `token` when it is called.
    pub(super) fn new(registry: &Registry, token: Token) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Inbox {
            letters: SegQueue::new(),
            waker: Waker::new(registry, token)?,
            is_called: AtomicBool::new(false),
            connections: AtomicUsize::new(0),
            begun: AtomicUsize::new(0),
            is_over: AtomicBool::new(false),
        }))
    }

    /// The token of a new connection. None is used twice, so that a late answer finds nobody else.
    pub(super) fn next_token(&self) -> Token {
        Token(self.begun.fetch_add(1, Ordering::Relaxed))
    }

    pub(super) fn put(&self, letter: Letter) {
        self.letters.push(letter);
        self.call();
    }

    /// Has the thread look.
    pub(super) fn call(&self) {
        if !self.is_called.swap(true, Ordering::AcqRel)
            && let Err(error) = self.waker.wake()
        {
            // It looks now and then anyway.
            tracing::warn!(%error, "cannot wake a thread that serves connections");
        }
    }

    /// Takes all that is there, and what comes meanwhile.
    pub(super) fn open(&self) -> impl Iterator<Item = Letter> {
        self.is_called.swap(false, Ordering::AcqRel);
        std::iter::from_fn(|| self.letters.pop())
    }
}

/// Where a connection is found.
pub(super) struct Address<'a> {
    pub(super) inbox: &'a Arc<Inbox>,
    pub(super) connection: Token,
}

impl Address<'_> {
    /// What has its thread go on with it.
    pub(super) fn waker(&self) -> task::Waker {
        Arc::new(Bell(self.inbox.clone(), self.connection)).into()
    }
}

struct Bell(Arc<Inbox>, Token);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.0.put(Letter::Woken(self.1));
    }
}
