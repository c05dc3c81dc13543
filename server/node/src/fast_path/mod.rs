//! The fast path: event-loop threads that serve [sale requests](crate::serving::sale) without an
//! async task per connection. They serve HTTP and the Redis protocol, with or without TLS. After
//! parsing, both protocols use the same code.
//!
//! All sale requests that have arrived are submitted together, including the pipelined requests of
//! one connection. Responses are sent in request order. Any other request waits until the earlier
//! ones have completed. For such a request, an HTTP connection is handed over to hyper. A Redis
//! command runs on the fast-path thread itself. So does a small [batch](crate::serving::batches),
//! and a read of [availability](crate::serving::availability) that the replica can answer at once.
//! - `event_loop` processes the ready connections.
//! - `connection` reads and writes one connection, of either protocol.
//! - `http` (with `http_request`) and `redis` parse requests. `parsed` is their common result.
//! - `batch` runs `POST /v1/batch`.
//! - `inbox` carries messages from other threads.
//!
//! Invariant: this module does not define request semantics, authorization or response content.
//! [`crate::serving`] and [`crate::redis`] do. [`Pipeline`](crate::service::Pipeline) keeps the
//! requests of one connection in order.

// Rejected alternatives:
// - Putting a batch's elements into the connection's pipeline would repeat the batch's rules.
// - One submission per shard would let a connection's requests overtake each other.
// - Delaying a confirm until its grab commits would allow a connection two requests per commit.

// Spinning before a thread sleeps lowered the throughput by a third on a loaded machine.

mod batch;
mod connection;
mod event_loop;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz_tests;
mod http;
mod http_request;
mod inbox;
mod parsed;
mod redis;

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;

use mio::Poll;
use tokio::runtime::Handle;

use self::event_loop::{EventLoop, INBOX};
use self::inbox::{Inbox, NewConnection};
use crate::redis::Session;
use crate::serving::ServerContext;
use crate::serving::connection::client::ClientInfo;
use crate::serving::connection::stream::ClientStream;

/// The fast-path threads. Dropping this value stops them and abandons requests in flight.
pub(crate) struct FastPath(Vec<(Arc<Inbox>, Option<JoinHandle<()>>)>);

/// Hands new connections to the fast path.
#[derive(Clone)]
pub(crate) struct FastPathHandle(Arc<[Arc<Inbox>]>);

impl FastPath {
    /// Starts one thread per worker. Futures on these threads use the timers of the caller's tokio
    /// runtime.
    ///
    /// # Errors
    /// The operating system cannot create a thread or a poller.
    pub(crate) fn start(context: &Arc<ServerContext>) -> io::Result<Self> {
        let mut fast_path = FastPath(Vec::new());
        for _ in 0..context.workers.count() {
            let poll = Poll::new()?;
            let inbox = Inbox::new(poll.registry(), INBOX)?;

            let thread_inbox = inbox.clone();
            let context = context.clone();
            let runtime = Handle::current();
            let thread = std::thread::Builder::new().name("fast-path".into()).spawn(move || {
                let _entered = runtime.enter();
                run(&context, poll, &thread_inbox);
            })?;
            fast_path.0.push((inbox, Some(thread)));
        }
        Ok(fast_path)
    }

    pub(crate) fn handle(&self) -> FastPathHandle {
        FastPathHandle(self.0.iter().map(|(inbox, _)| inbox.clone()).collect())
    }
}

impl FastPathHandle {
    /// Serves a new HTTP connection.
    pub(crate) fn serve_http(&self, stream: ClientStream, client: ClientInfo) {
        self.serve(NewConnection { stream, client, session: None });
    }

    /// Serves a new Redis connection.
    pub(crate) fn serve_redis(&self, stream: ClientStream, client: ClientInfo, session: Session) {
        self.serve(NewConnection { stream, client, session: Some(session) });
    }

    /// How many times the threads have checked a connection for timeouts.
    #[cfg(test)]
    pub(crate) fn timeout_checks(&self) -> usize {
        let checks = |inbox: &Arc<Inbox>| inbox.timeout_checks.load(Ordering::Relaxed);
        self.0.iter().map(checks).sum()
    }

    /// The most connections that a thread has checked for timeouts in one iteration.
    #[cfg(test)]
    pub(crate) fn timeout_checks_max(&self) -> usize {
        let checks = |inbox: &Arc<Inbox>| inbox.timeout_checks_max.load(Ordering::Relaxed);
        self.0.iter().map(checks).max().unwrap_or(0)
    }

    /// Assigns the connection to the thread with the fewest connections.
    fn serve(&self, new_connection: NewConnection) {
        let open = |inbox: &&Arc<Inbox>| inbox.connections.load(Ordering::Relaxed);
        let inbox = self.0.iter().min_by_key(open).expect("there is at least one thread");
        inbox.add_connection(new_connection);
    }
}

/// Runs an event loop until it is stopped. A panic drops only this thread's current connections.
fn run(context: &Arc<ServerContext>, mut poll: Poll, inbox: &Arc<Inbox>) {
    while !inbox.is_stopped.load(Ordering::Acquire) {
        let serve = || EventLoop::new(context, &mut poll, inbox).run();
        if catch_unwind(AssertUnwindSafe(serve)).is_err() {
            tracing::error!(
                "a fast-path thread panicked; its connections were closed and it continues"
            );
        }
    }
}

impl Drop for FastPath {
    fn drop(&mut self) {
        for (inbox, _) in &self.0 {
            inbox.is_stopped.store(true, Ordering::Release);
            inbox.notify();
        }

        for (_, thread) in &mut self.0 {
            let _ = thread.take().map(JoinHandle::join);
        }
    }
}
