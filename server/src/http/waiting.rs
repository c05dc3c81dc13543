//! HTTP while the node waits for its cluster. `/livez` succeeds, so that an orchestrator does not
//! restart the node, and every other request fails with 503.
//!
//! Invariant: the reason for the wait names peer addresses, so only `/readyz` gives it, and only to
//! clients on this machine.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use qiang_raft::WaitingNode;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::routes::health::livez;
use crate::api::Problem;
use crate::api::reply::response::Reply;
use crate::auth::Auth;

/// Maximum open connections. Only probes are expected, and further clients wait in the backlog.
const CONNECTIONS_MAX: usize = 256;

/// The time for one connection, which carries one request.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

const NO_CLUSTER: &str = "this node has no cluster yet";

/// Serves `listener` until the future is dropped, which closes all connections.
pub(crate) async fn serve_waiting(listener: TcpListener, auth: Arc<Auth>, node: WaitingNode) {
    let mut connections = JoinSet::new();
    loop {
        if connections.len() >= CONNECTIONS_MAX {
            connections.join_next().await;
        }
        let Ok((stream, client)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let detail = if client.ip().to_canonical().is_loopback() {
            format!("{NO_CLUSTER}: {}", node.status())
        } else {
            format!("{NO_CLUSTER}; its log gives the reason")
        };
        let tls = auth.tls();
        connections.spawn(timeout(CONNECTION_TIMEOUT, async move {
            let Some(tls) = tls else {
                return serve_request(stream, &detail).await;
            };
            if let Ok(stream) = tls.accept(stream).await {
                serve_request(stream, &detail).await;
            }
        }));
    }
}

async fn serve_request(stream: impl AsyncRead + AsyncWrite + Unpin, detail: &str) {
    let respond = service_fn(|request: Request<Incoming>| {
        let response = reply(request.uri().path(), detail).into_response();
        std::future::ready(Ok::<_, Infallible>(response))
    });
    let mut builder = http1::Builder::new();
    builder
        .header_read_timeout(None)
        .half_close(true)
        .keep_alive(false);
    if let Err(error) = builder
        .serve_connection(TokioIo::new(stream), respond)
        .await
    {
        tracing::debug!(%error, "a client's connection ended");
    }
}

fn reply(path: &str, detail: &str) -> Reply {
    match path {
        "/livez" => livez(),
        "/readyz" => Problem::not_ready(detail.to_owned(), Vec::new()).into_reply(),
        _ => Problem::unavailable_because(NO_CLUSTER).into_reply(),
    }
}
