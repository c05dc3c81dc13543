//! The server side of the peer transport: one task per accepted connection.
//!
//! Invariant: the handler receives a connection's requests one at a time, in the order in which
//! they were sent. If the handler submits work before it returns, that work keeps the same order.
//! The responses may still complete in any order.

use std::future::Future;
use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use tokio::io::{AsyncWriteExt, BufReader, ReadHalf, WriteHalf, split};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::frame::{FRAME_BYTES_MAX, Outbox, PeerMessage, fits, read_frame};
use super::handshake::{Credentials, HANDSHAKE_BYTES_MAX, receive_handshake};
use super::{Stream, TrafficClass};
use crate::base::runtime::{spawn, yield_to_others};

/// Timeout of an incoming handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum requests in flight per connection. Beyond it, reading pauses at the end of a frame, and
/// the sender's queue fills up.
const IN_FLIGHT_MAX: usize = 8192;

/// Maximum bytes of unsent responses. Beyond it, reading pauses at the end of a frame.
const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// After this many requests, the task yields to others on its thread.
const REQUESTS_PER_YIELD: usize = 64;

/// Interval of keepalives during slow requests. The peer treats silence as a broken connection.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);

/// The message id of a keepalive. No request has this id.
const KEEPALIVE_ID: u64 = 0;

/// How long a connection without requests is kept. A live peer closes an idle connection sooner.
const IDLE_MAX: Duration = Duration::from_mins(5);

/// The sender of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Incoming {
    /// The sender's node id.
    pub from: u64,
    /// Whether it presented this cluster's id. A joining node presents none.
    pub is_member: bool,
    pub class: TrafficClass,
}

/// Handles peer requests.
pub trait Handler: Send + Sync + 'static {
    /// Starts handling a request.
    fn handle(&self, from: Incoming, kind: u8, payload: Bytes, to: Responder);
}

/// Sends the response to one request. If a responder is dropped without responding, the caller
/// waits until it times out.
pub struct Responder {
    connection: Arc<InboundState>,
    id: u64,
}

impl Responder {
    /// Queues the response. Consecutive responses are sent in one frame.
    pub fn respond(self, payload: &[u8]) {
        assert!(fits(payload), "handlers bound the size of their responses");
        let mut outbox = self.connection.lock();
        let is_first = outbox.is_empty();
        outbox.push(self.id, 0, payload);
        drop(outbox);

        if is_first {
            self.connection.response_ready.notify_one();
        }
    }

    /// Responds with the output of `response`. The future is polled once before this returns.
    pub fn respond_with(self, response: impl Future<Output = Bytes> + Send + 'static) {
        let mut response = Box::pin(response);
        match (&mut response).now_or_never() {
            Some(answer) => self.respond(&answer),
            None => drop(spawn(async move { self.respond(&response.await) })),
        }
    }

    /// Closes the connection.
    pub fn close(self) {
        self.connection.closed.notify_one();
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        if self.connection.in_flight.fetch_sub(1, Ordering::AcqRel) == IN_FLIGHT_MAX {
            self.connection.has_capacity.notify_one();
        }
    }
}

/// The state that a connection shares with its responders.
#[derive(Default)]
struct InboundState {
    responses: Mutex<Outbox>,
    response_ready: Notify,
    /// The number of requests whose responders still exist.
    in_flight: AtomicUsize,
    /// Whether a request has arrived since the last idle check.
    had_request: AtomicBool,
    has_capacity: Notify,
    closed: Notify,
}

impl InboundState {
    fn lock(&self) -> MutexGuard<'_, Outbox> {
        self.responses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_idle(&self) -> bool {
        self.in_flight.load(Ordering::Acquire) == 0
    }

    /// Waits until no request has arrived for long and none is in flight.
    async fn idle(&self) {
        loop {
            sleep(IDLE_MAX).await;
            if !self.had_request.swap(false, Ordering::Relaxed) && self.is_idle() {
                return;
            }
        }
    }

    fn begin(self: &Arc<Self>, id: u64) -> Responder {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        Responder { connection: self.clone(), id }
    }

    /// Waits until the requests in flight and the unsent responses are below their limits.
    async fn wait_for_capacity(&self) {
        while self.in_flight.load(Ordering::Acquire) >= IN_FLIGHT_MAX
            || self.lock().bytes() >= RESPONSE_BYTES_MAX
        {
            self.has_capacity.notified().await;
        }
    }
}

/// Serves one connection until it ends. A connection causes at most one log line, whatever the
/// client sends. The retries of a rejected peer are logged only once a minute.
pub async fn serve(stream: Box<dyn Stream>, credentials: Credentials, handler: Arc<dyn Handler>) {
    let Err(error) = serve_connection(stream, credentials.clone(), handler).await else {
        return;
    };

    let is_rejection = error.kind() == io::ErrorKind::PermissionDenied;
    if is_rejection && !credentials.rejection_log().should_log(error.to_string()) {
        tracing::debug!(%error, "a peer was rejected again");
    } else {
        log_dropped(&error);
    }
}

/// Logs why a connection was dropped.
pub(super) fn log_dropped(error: &io::Error) {
    match error.kind() {
        io::ErrorKind::UnexpectedEof
        | io::ErrorKind::ConnectionReset
        | io::ErrorKind::BrokenPipe => {
            tracing::debug!(%error, "a peer's connection ended");
        }
        _ => tracing::warn!(%error, "a connection on the peer port was dropped"),
    }
}

async fn serve_connection(
    mut stream: Box<dyn Stream>,
    credentials: Credentials,
    handler: Arc<dyn Handler>,
) -> io::Result<()> {
    let handshake =
        timeout(HANDSHAKE_TIMEOUT, receive_handshake(stream.as_mut(), &credentials)).await;
    let timeout_error =
        |_| io::Error::new(io::ErrorKind::TimedOut, "the client sent no handshake in time");
    let Some(request) = handshake.map_err(timeout_error)?? else {
        return Ok(());
    };

    let incoming = Incoming {
        from: request.identity.node_id,
        is_member: !request.identity.cluster_id.is_empty(),
        class: request.class,
    };
    // Use the incarnation from the handshake, because a recovery may have changed this node's
    // incarnation since then.
    let incarnation = if incoming.is_member {
        request.identity.incarnation
    } else {
        credentials.identity().incarnation
    };

    let (reader, writer) = split(stream);
    let connection = Arc::new(InboundState::default());
    let is_current =
        || !request.is_member_connection() || credentials.active_protocol() <= request.protocol;
    let is_still_valid = || {
        let is_same_incarnation = || credentials.identity().incarnation == incarnation;
        is_current() && (incoming.class == TrafficClass::Recovery || is_same_incarnation())
    };

    // Writing responses has priority over reading requests.
    tokio::select! {
        biased;
        written = write_responses(writer, incoming.class, &connection, is_current) => written,
        read = read_requests(reader, incoming, handler, &connection, is_still_valid) => read,
    }
}

async fn read_requests(
    reader: ReadHalf<Box<dyn Stream>>,
    incoming: Incoming,
    handler: Arc<dyn Handler>,
    connection: &Arc<InboundState>,
    is_still_valid: impl Fn() -> bool,
) -> io::Result<()> {
    let mut reader = BufReader::with_capacity(64 << 10, reader);
    // A non-member may send one small request.
    let bytes_max = if incoming.is_member { FRAME_BYTES_MAX } else { HANDSHAKE_BYTES_MAX };
    let mut has_asked = false;
    let mut requests: Vec<PeerMessage> = Vec::new();
    let mut idle = pin!(connection.idle());

    loop {
        let read = async {
            connection.wait_for_capacity().await;
            read_frame(&mut reader, bytes_max, |message| {
                requests.push(message);
            })
            .await
        };

        let has_frame = tokio::select! {
            biased;
            () = connection.closed.notified() => return Ok(()),
            has_frame = read => has_frame?,
            () = &mut idle => return Ok(()),
        };

        // A connection ends when its incarnation or protocol is superseded.
        if !has_frame || !is_still_valid() {
            return Ok(());
        }
        if !incoming.is_member && (has_asked || requests.len() > 1) {
            let message = "a non-member sent more than one request";
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }

        has_asked = true;
        connection.had_request.store(true, Ordering::Relaxed);

        for (count, PeerMessage { id, kind, payload }) in (1..).zip(requests.drain(..)) {
            handler.handle(incoming, kind, payload, connection.begin(id));
            if count % REQUESTS_PER_YIELD == 0 {
                yield_to_others().await;
            }
        }
    }
}

async fn write_responses(
    mut writer: WriteHalf<Box<dyn Stream>>,
    class: TrafficClass,
    connection: &InboundState,
    is_current: impl Fn() -> bool,
) -> io::Result<()> {
    // These traffic classes carry slow requests: installing a snapshot, or stopping all groups.
    let may_take_long = matches!(class, TrafficClass::Bulk | TrafficClass::Recovery);

    loop {
        tokio::select! {
            biased;
            () = connection.response_ready.notified() => {}
            () = sleep(KEEPALIVE_INTERVAL), if may_take_long => {
                if connection.is_idle() {
                    continue;
                }
                connection.lock().push(KEEPALIVE_ID, 0, &[]);
            }
        }

        // Let other tasks queue their responses, so that one frame carries them all.
        yield_to_others().await;
        loop {
            let Some(frame) = connection.lock().take() else {
                break;
            };

            if !is_current() {
                return Ok(());
            }
            writer.write_all(&frame.bytes).await?;
            connection.has_capacity.notify_one();
        }

        writer.flush().await?;
    }
}
