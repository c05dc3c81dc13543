//! The HTTP listener. It accepts connections up to the limit and passes plain ones to the fast
//! path. hyper serves TLS connections and those that the fast path hands back, one request at a
//! time.
//!
//! Invariant: a request whose headers were read before shutdown gets a response, unless it takes
//! longer than the drain timeout.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hyper::body::{Bytes, Incoming};
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tokio_rustls::TlsAcceptor;

use super::router::{check_method, dispatch};
use super::routes::{availability, events};
use super::socket::Socket;
use crate::api::accept::{accept, bind_to_thread};
use crate::api::connection::client::ClientInfo;
use crate::api::connection::idle::{ConnectionEnd, OpenConnection, TrackedBody};
use crate::api::reply::streamed::ReplyBody;
use crate::api::request::ApiRequest;
use crate::api::request::body::{discard, read_body};
use crate::api::{Phase, Problem, Route, ServerContext, wait_past_phase};
use crate::auth::{Auth, Caller, host, tls};

/// Maximum size of the request headers, and of the read buffer.
const BUFFER_BYTES: usize = 64 << 10;

/// How long a connection that has sent no request stays open at shutdown. Its first request may be
/// in transit.
const FIRST_REQUEST_GRACE: Duration = Duration::from_millis(250);

/// Serves HTTP until `shutdown` completes. Then waits up to the drain timeout for in-flight
/// requests of all protocols. Connections without TLS are passed to `fast_path`.
///
/// # Errors
/// The listener's address is not a loopback address, and no tokens are configured.
pub(crate) async fn serve(
    listener: TcpListener,
    context: Arc<ServerContext>,
    phase: watch::Sender<Phase>,
    fast_path: impl Fn(std::net::TcpStream, ClientInfo),
    shutdown: impl Future<Output = ()>,
) -> io::Result<()> {
    check_exposure(&listener, &context.auth)?;
    let scanner = events::run_scanner(context.clone());
    // The scanner gets its own thread, because scanning many promotions takes milliseconds.
    spawn_blocking(move || Handle::current().block_on(scanner));
    let mut check_idle = interval(context.connections.check_interval());
    check_idle.set_missed_tick_behavior(MissedTickBehavior::Delay);
    tokio::pin!(shutdown);
    loop {
        tokio::select! {
            (stream, client) = accept(&listener, &context) => {
                match context.auth.tls() {
                    // The worker owns the connection from here on.
                    Some(tls) => context.workers.spawn(serve_tls(stream, tls, context.clone(), client)),
                    None => fast_path(stream, client),
                }
            }
            _ = check_idle.tick() => context.connections.check_idle(),
            () = &mut shutdown => break,
        }
    }
    drop(listener);
    phase.send_replace(Phase::Draining);
    context.connections.drain();
    let all = u32::try_from(context.settings.connection_limit()).unwrap_or(u32::MAX);
    let drained = timeout(
        context.settings.drain_timeout,
        context.connection_permits.acquire_many(all),
    );
    if drained.await.is_err() {
        tracing::warn!(
            connections = context.open_connections(),
            "the drain timeout has passed: closing connections with requests in flight"
        );
        phase.send_replace(Phase::Closing);
    }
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

async fn serve_tls(
    stream: std::net::TcpStream,
    tls: TlsAcceptor,
    context: Arc<ServerContext>,
    client: ClientInfo,
) {
    let Some(stream) = bind_to_thread(stream) else {
        return;
    };
    let mut tls_stream = None;
    // The TLS handshake has the same timeout as the first request.
    let handshake = async { tls_stream = tls::accept(&tls, stream, tls_required_response).await };
    client.tracker.drive(handshake).await;
    if let Some(stream) = tls_stream {
        serve_requests(stream, &context, client).await;
    }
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

/// Serves a connection whose next request the fast path does not handle.
pub(crate) fn serve_by_hyper(
    context: &Arc<ServerContext>,
    stream: std::net::TcpStream,
    client: ClientInfo,
) {
    let own = context.clone();
    context.workers.spawn(async move {
        if let Some(stream) = bind_to_thread(stream) {
            serve_requests(stream, &own, client).await;
        }
    });
}

async fn serve_requests(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    context: &ServerContext,
    client: ClientInfo,
) {
    let ClientInfo {
        tracker,
        permit,
        has_sent_request,
        read,
    } = client;
    let has_request = AtomicBool::new(has_sent_request);
    let socket = Socket::new(stream, read, tracker.clone());
    let (socket, tracker) = (&socket, &tracker);
    let respond = service_fn(|request: Request<Incoming>| {
        has_request.store(true, Ordering::Relaxed);
        let in_flight = tracker.begin();
        async move {
            let may_wait = Route::of(request.uri().path()) == Route::Flows;
            let mut response = tokio::select! {
                biased;
                response = respond(context, request, tracker) => response,
                never = socket.probe(), if may_wait => match never {},
            };
            if context.service.draining() {
                // Ask the client to reconnect elsewhere before this node closes the connection.
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(CONNECTION, close);
            }
            Ok::<_, Infallible>(response.map(|body| TrackedBody {
                body,
                _in_flight: in_flight,
            }))
        }
    });
    let connection = http1::Builder::new()
        .header_read_timeout(None)
        .half_close(true)
        // Disable vectored writes. With them, hyper does not read the next request while part of
        // the previous response is queued, and it may not resume when the queue empties.
        .writev(false)
        .max_buf_size(BUFFER_BYTES)
        // The buffer limit alone would accept larger headers if they arrive in one read.
        .max_header_size(BUFFER_BYTES)
        .serve_connection(TokioIo::new(socket), respond);
    tokio::pin!(connection);
    // Connection errors are ignored, because each request has already been handled and counted.
    match tracker.drive(socket.drive(connection.as_mut())).await {
        ConnectionEnd::Finished | ConnectionEnd::TimedOut => return drop(permit),
        // The first request may be in transit, and a graceful shutdown would close immediately.
        ConnectionEnd::Draining if !has_request.load(Ordering::Relaxed) => {}
        ConnectionEnd::Draining => connection.as_mut().graceful_shutdown(),
    }
    let mut phase = context.phase.clone();
    let no_first_request = async {
        sleep(FIRST_REQUEST_GRACE).await;
        if has_request.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        () = socket.drive(connection.as_mut()) => {}
        () = no_first_request => {}
        () = wait_past_phase(&mut phase, Phase::Draining) => {}
    }
    drop(permit);
}

async fn respond(
    context: &ServerContext,
    request: Request<Incoming>,
    tracker: &OpenConnection,
) -> Response<ReplyBody> {
    let started = Instant::now();
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    let route = Route::of(path);
    let caller = Caller::of(&head.headers);
    // Simple health checkers and scrapers send no `Host`.
    let is_probe = matches!(route, Route::Livez | Route::Readyz | Route::Metrics);
    let admitted = host::check(head.version, &head.headers, is_probe)
        .map_err(|why| Problem::invalid("Host", why))
        .and_then(|()| check_method(route, &head.method, path))
        .and_then(|()| context.authorize(route, &head.method, &caller));
    let body = match admitted {
        // These requests need no body. Never buffer one, because some of these routes are open to
        // clients without a token.
        Ok(()) if matches!(head.method, Method::GET | Method::HEAD | Method::OPTIONS) => {
            discard(body);
            Ok(Bytes::new())
        }
        Ok(()) => read_body(body, context.settings.body_timeout).await,
        Err(problem) => {
            discard(body);
            Err(problem)
        }
    };
    let outcome = match body {
        Ok(body) => {
            let request = ApiRequest {
                method: &head.method,
                path,
                query: head.uri.query(),
                headers: &head.headers,
                body: &body,
                tracker,
            };
            dispatch(context, route, request).await
        }
        Err(problem) => Err(problem),
    };
    let mut reply = outcome.unwrap_or_else(Problem::into_reply);
    if route == Route::Availability {
        // These responses may reach the public, so they do not name the leader's address.
        availability::add_shared_headers(&context.auth, &caller, &mut reply);
    } else {
        reply.leader = context.leader_elsewhere();
    }
    context
        .metrics
        .on_request(route.name(), reply.status, reply.code, started.elapsed());
    reply.into_response()
}
