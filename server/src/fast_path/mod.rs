//! The front: connections whose grabs are read on plain threads, without a task for each. It speaks
//! two protocols, HTTP and Redis's, and a grab takes the same path whichever it came by.
//!
//! All grabs that have come are asked for together, also those of one connection, and answers go
//! out in their order. What is no grab waits until the grabs before it are answered. Then an HTTP
//! connection goes on to hyper, with the bytes that were read, and a Redis command is carried out.
//!
//! - `thread` goes through what is ready, in rounds.
//! - `connection` is one connection, of either protocol.
//! - `http` with `http_request`, and `redis`, find grabs in its bytes and write their answers;
//!   `protocol` is what both tell it.
//! - `batch` gathers the grabs of all connections and asks for them.
//! - `inbox` is what other threads have for one of these; `stream` is a socket, with TLS or not.
//!
//! Invariant: what a request means, who may ask and what an answer says is not decided here, but by
//! [`crate::http`] and [`crate::redis`].

mod connection;
mod event_loop;
mod http;
mod http_request;
mod inbox;
mod protocol;
mod read_batch;
mod redis;
mod stream;

use std::io;
use std::net::TcpStream;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;

use mio::Poll;
use tokio::runtime::Handle;

use self::event_loop::{EventLoop, INBOX};
use self::inbox::{Inbox, Message, NewConnection};
use self::stream::ClientStream;
use crate::api::ServerContext;
use crate::api::connection::client::ClientInfo;
use crate::redis::Accepted;

/// The threads of the front. They end when it is dropped, and what is under way is given up.
pub(crate) struct FastPath(Vec<(Arc<Inbox>, Option<JoinHandle<()>>)>);

/// Where new connections are handed to the front.
#[derive(Clone)]
pub(crate) struct FastPathHandle(Arc<[Arc<Inbox>]>);

impl FastPath {
    /// Starts as many threads as there are workers. What waits on them has its timers in the
    /// runtime that this is called in.
    ///
    /// # Errors
    /// The system has no more of what they need.
    pub(crate) fn start(context: &Arc<ServerContext>) -> io::Result<Self> {
        let mut fast_path = FastPath(Vec::new());
        for _ in 0..context.workers.count() {
            let poll = Poll::new()?;
            let inbox = Inbox::new(poll.registry(), INBOX)?;
            let (own, context, runtime) = (inbox.clone(), context.clone(), Handle::current());
            let thread = std::thread::Builder::new()
                .name("fast-path".into())
                .spawn(move || {
                    let _entered = runtime.enter();
                    run(&context, poll, &own);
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
    /// Serves a new connection that speaks HTTP.
    pub(crate) fn serve_http(&self, socket: TcpStream, client: ClientInfo) {
        self.serve(NewConnection {
            stream: ClientStream::new(socket, None),
            client,
            session: None,
        });
    }

    /// Serves a new connection that speaks Redis's protocol.
    pub(crate) fn serve_redis(&self, accepted: Accepted) {
        self.serve(NewConnection {
            stream: ClientStream::new(accepted.socket, accepted.tls),
            client: accepted.client,
            session: Some(accepted.session),
        });
    }

    /// Gives it to the thread that has the fewest.
    fn serve(&self, new_connection: NewConnection) {
        let open = |inbox: &&Arc<Inbox>| inbox.connections.load(Ordering::Relaxed);
        let inbox = self.0.iter().min_by_key(open);
        let inbox = inbox.expect("there is at least one thread");
        inbox.connections.fetch_add(1, Ordering::Relaxed);
        inbox.push(Message::Connection(Box::new(new_connection)));
    }
}

/// Runs a thread until it is over. A fault costs the connections that it has then and no others.
fn run(context: &Arc<ServerContext>, mut poll: Poll, inbox: &Arc<Inbox>) {
    while !inbox.is_stopped.load(Ordering::Acquire) {
        let serve = || EventLoop::new(context, &mut poll, inbox).run();
        if catch_unwind(AssertUnwindSafe(serve)).is_err() {
            tracing::error!(
                "a thread that serves connections has lost them by a fault; it goes on"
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
