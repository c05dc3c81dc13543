//! The HTTP listener. It accepts connections up to the limit and passes them to the fast path. For
//! other routes, the fast path hands a connection to hyper, which serves one request at a time.
//! When the client continues with sale requests, the connection is handed back.
//!
//! Invariant: a request whose headers were read before shutdown gets a response, unless it takes
//! longer than the drain timeout.

use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hyper::body::{Body, Bytes, Incoming};
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Version};
use hyper_util::rt::TokioIo;
use qiang_api::{Problem, Route};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::async_stream::AsyncStream;
use super::respond::respond;
use super::routes::events;
use super::socket::Socket;
use crate::auth::Auth;
use crate::serving::accept::{accept, after_handshake};
use crate::serving::connection::client::ClientInfo;
use crate::serving::connection::idle::{ConnectionEnd, TrackedBody};
use crate::serving::connection::linger::linger;
use crate::serving::connection::stream::ClientStream;
use crate::serving::sale::{REQUEST_BYTES_MAX, is_for_fast_path, needs_hyper};
use crate::serving::{Phase, ServerContext, wait_past_phase};

/// Maximum size of the request headers, and of the read buffer.
const BUFFER_BYTES: usize = 64 << 10;

/// How long a connection that has sent no request stays open at shutdown. Its first request may be
/// in transit.
const FIRST_REQUEST_GRACE: Duration = Duration::from_millis(250);

/// After this many consecutive sale requests, a connection returns to the fast path. Moving a
/// connection costs as much as a few requests. The threshold keeps a client that alternates between
/// routes on hyper.
// Moving a connection back at once doubles that client's cost.
const SALE_REQUESTS_BEFORE_HANDBACK: u32 = 4;

/// Serves HTTP until `shutdown` completes. Then waits up to the drain timeout for in-flight
/// requests of all protocols. New connections are passed to `fast_path`.
///
/// # Errors
/// The listener's address is not a loopback address, and no tokens are configured.
pub(crate) async fn serve(
    listener: TcpListener,
    context: Arc<ServerContext>,
    phase: watch::Sender<Phase>,
    fast_path: impl FnOnce(ClientStream, ClientInfo) + Clone + Send + 'static,
    shutdown: impl Future<Output = ()>,
) -> io::Result<()> {
    check_exposure(&listener, &context.auth)?;

    let scanner = events::run_scanner(context.clone());
    // The scanner gets its own thread, because scanning many promotions takes milliseconds.
    let scanning = spawn_blocking(move || Handle::current().block_on(scanner));

    let mut check_idle = interval(context.connections.check_interval());
    check_idle.set_missed_tick_behavior(MissedTickBehavior::Delay);
    tokio::pin!(shutdown);

    loop {
        tokio::select! {
            accepted = accept(&listener, &context) => {
                after_handshake(&context, accepted, tls_required_response, fast_path.clone());
            }
            _ = check_idle.tick() => {
                if context.connections.check_idle(Instant::now()) {
                    check_idle.reset_immediately();
                }
            }
            () = &mut shutdown => break,
        }
    }

    drop(listener);
    phase.send_replace(Phase::Draining);
    context.connections.drain();

    // Each connection holds a permit, so all permits are free once the last one has closed.
    let all_permits = u32::try_from(context.settings.connection_limit()).unwrap_or(u32::MAX);
    let drained = timeout(
        context.settings.drain_timeout,
        context.connection_permits.acquire_many(all_permits),
    );
    if drained.await.is_err() {
        tracing::warn!(
            connections = context.open_connections(),
            "the drain timeout has passed: closing connections with requests in flight"
        );
        phase.send_replace(Phase::Closing);
    }

    // The scanner must end before the runtime, or its next timer would panic. If it has panicked
    // for another reason, that is already in the log.
    let _ = scanning.await;
    Ok(())
}

/// Checks that it is safe to serve on the listener's address.
///
/// # Errors
/// The address is not a loopback address, and no tokens are configured.
fn check_exposure(listener: &TcpListener, auth: &Auth) -> io::Result<()> {
    let address = listener.local_addr()?;
    if address.ip().is_loopback() || auth.needs_tokens() {
        return Ok(());
    }
    let message = format!(
        "{address} can be reached by others: without tokens only a loopback address is served"
    );
    Err(io::Error::new(io::ErrorKind::PermissionDenied, message))
}

/// A plain HTTP response that says TLS is required.
fn tls_required_response() -> Vec<u8> {
    let mut body = Vec::new();
    Problem::tls_required().write(&mut body);
    let head = format!(
        "HTTP/1.1 400 Bad Request\r\ncontent-type: application/problem+json\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
        body.len()
    );
    [head.as_bytes(), &body].concat()
}

/// Serves a connection whose next request the fast path does not handle. If the client continues
/// with sale requests, the connection is passed to `hand_back`.
pub(crate) fn serve_by_hyper(
    context: &Arc<ServerContext>,
    stream: ClientStream,
    mut client: ClientInfo,
    hand_back: impl FnOnce(ClientStream, ClientInfo) + Send + 'static,
) {
    let task_context = context.clone();
    context.workers.spawn(async move {
        let Some(stream) = AsyncStream::register(stream) else {
            return;
        };

        let read = std::mem::take(&mut client.read);
        let socket = Socket::new(stream, read, client.tracker.clone());
        let unparsed = serve_requests(&socket, &task_context, &client).await;
        let (stream, unread) = socket.into_parts();

        let Some(unparsed) = unparsed else {
            if task_context.service.draining() {
                let mut phase = task_context.phase.clone();
                tokio::select! {
                    () = linger(stream) => {}
                    () = wait_past_phase(&mut phase, Phase::Draining) => {}
                }
            }
            return;
        };

        client.read = [unparsed, unread].concat().into();
        client.has_sent_request = true;
        if let Some(stream) = stream.deregister() {
            hand_back(stream, client);
        }
    });
}

/// Serves requests with hyper. Returns `None` when the connection ends. If the connection can go
/// back to the fast path, returns the input that hyper has read but not parsed.
async fn serve_requests(
    socket: &Socket<AsyncStream>,
    context: &ServerContext,
    client: &ClientInfo,
) -> Option<Bytes> {
    let tracker = &client.tracker;
    let has_request = AtomicBool::new(client.has_sent_request);
    let sale_requests = &AtomicU32::new(0);
    let token_cache = &Mutex::default();

    let respond = service_fn(|request: Request<Incoming>| {
        has_request.store(true, Ordering::Relaxed);
        socket.request_handback(false);
        let in_flight = tracker.begin();
        async move {
            let route = Route::of(request.uri().path());
            let may_wait = route.may_wait();
            let is_fast = suits_fast_path(route, &request);
            let lacks_chunks =
                request.version() == Version::HTTP_10 && request.method() != Method::HEAD;

            // `select!` would copy this large future.
            let responded = pin!(respond(context, request, tracker, token_cache));
            let mut response = tokio::select! {
                biased;
                response = responded => response,
                never = socket.probe(), if may_wait => match never {},
            };

            // HTTP/1.0, which many proxies use, has no chunked encoding. A normal close tells the
            // client that a streamed body is complete. So an aborted body must end with a TCP
            // reset.
            if lacks_chunks && response.body().size_hint().exact().is_none() {
                socket.with_stream(AsyncStream::reset_unless_shut_down);
            }

            // After these statuses, part of the request's body may be unread, so the connection
            // cannot go back to the fast path yet.
            let is_fast = is_fast && !matches!(response.status().as_u16(), 400..=403 | 408);
            let before = sale_requests.load(Ordering::Relaxed);
            let count = if is_fast { before.saturating_add(1) } else { 0 };
            sale_requests.store(count, Ordering::Relaxed);
            socket.request_handback(count >= SALE_REQUESTS_BEFORE_HANDBACK);

            if context.service.draining() {
                // Ask the client to reconnect elsewhere before this node closes the connection.
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(CONNECTION, close);
            }
            Ok::<_, !>(response.map(|body| TrackedBody { body, _in_flight: in_flight }))
        }
    });

    let mut connection = connection_builder().serve_connection(TokioIo::new(socket), respond);

    // Connection errors are ignored, because each request has already been handled and counted.
    match tracker.drive(socket.drive(&mut connection)).await {
        ConnectionEnd::Finished if socket.can_hand_back() => {
            return Some(connection.into_parts().read_buf);
        }
        ConnectionEnd::Finished | ConnectionEnd::TimedOut => return None,
        // hyper's graceful shutdown would close this connection at once, although its first request
        // may be in transit. Wait for that request below.
        ConnectionEnd::Draining if !has_request.load(Ordering::Relaxed) => {}
        ConnectionEnd::Draining => Pin::new(&mut connection).graceful_shutdown(),
    }

    finish_while_draining(socket.drive(&mut connection), context, &has_request).await;
    None
}

fn connection_builder() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .header_read_timeout(None)
        .half_close(true)
        // Disable vectored writes, because they can stall a connection. With them, hyper stops
        // reading while part of a response is queued, and may not resume when the queue empties.
        .writev(false)
        .max_buf_size(BUFFER_BYTES)
        // The buffer limit alone would accept larger headers if they arrive in one read.
        .max_header_size(BUFFER_BYTES);
    builder
}

/// Drives a connection of a stopping node until it ends. Gives up at the drain timeout, or if the
/// client's first request does not arrive within [`FIRST_REQUEST_GRACE`].
async fn finish_while_draining(
    connection: impl Future<Output = ()>,
    context: &ServerContext,
    has_request: &AtomicBool,
) {
    let mut phase = context.phase.clone();
    let no_first_request = async {
        sleep(FIRST_REQUEST_GRACE).await;
        if has_request.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
    };

    tokio::select! {
        () = connection => {}
        () = no_first_request => {}
        () = wait_past_phase(&mut phase, Phase::Draining) => {}
    }
}

/// Whether the fast path would serve a request like this one.
fn suits_fast_path(route: Route<'_>, request: &Request<Incoming>) -> bool {
    let method = request.method();
    let mut headers = request.headers().iter();
    is_for_fast_path(route, method, request.uri().query())
        && request.version() == Version::HTTP_11
        && request.body().size_hint().lower() < REQUEST_BYTES_MAX as u64
        && (method == Method::POST || method == Method::GET && request.body().is_end_stream())
        && !headers.any(|(name, value)| needs_hyper(name.as_str(), value.as_bytes()))
}
