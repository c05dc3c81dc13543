//! HTTP while the node waits for its cluster. `/livez` succeeds, so that an orchestrator does not
//! restart the node, and every other request fails with 503.
//!
//! Invariant: the reason for the wait names peer addresses, so only `/readyz` and `/v1/cluster`
//! give it, and only to clients on this machine and to tokens that may read the cluster's status.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::routes::health::livez;
use crate::api::Problem;
use crate::api::reply::response::Reply;
use crate::auth::{Auth, Caller, Permission, TokenCache};

/// Maximum open connections. Only probes are expected, and further clients wait in the backlog.
const CONNECTIONS_MAX: usize = 256;

/// The time for one connection, which carries one request.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

const NO_CLUSTER: &str = "this node has no cluster yet";

/// One client's view of the waiting node.
struct WaitingView {
    auth: Arc<Auth>,
    /// Whether the client is on this machine.
    is_local: bool,
    /// Why the node waits.
    reason: String,
}

/// Serves `listener` until the future is dropped, which closes all connections. `reason` returns
/// why the node is still waiting.
pub(crate) async fn serve_waiting(
    listener: TcpListener,
    auth: Arc<Auth>,
    reason: impl Fn() -> String,
) {
    let mut connections = JoinSet::new();
    loop {
        if connections.len() >= CONNECTIONS_MAX {
            connections.join_next().await;
        }
        let Ok((stream, client)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let view = WaitingView {
            auth: auth.clone(),
            is_local: client.ip().to_canonical().is_loopback(),
            reason: reason(),
        };
        connections.spawn(timeout(CONNECTION_TIMEOUT, async move {
            let Some(tls) = view.auth.tls() else {
                return serve_request(stream, &view).await;
            };
            if let Ok(stream) = tls.accept(stream).await {
                serve_request(stream, &view).await;
            }
        }));
    }
}

async fn serve_request(stream: impl AsyncRead + AsyncWrite + Unpin, view: &WaitingView) {
    let respond = service_fn(|request: Request<Incoming>| {
        let reply = view.reply(request.uri().path(), request.headers());
        std::future::ready(Ok::<_, Infallible>(reply.into_response()))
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

impl WaitingView {
    fn reply(&self, path: &str, headers: &HeaderMap) -> Reply {
        match path {
            "/livez" => livez(),
            "/readyz" => Problem::not_ready(self.detail(headers), Vec::new()).into_reply(),
            "/v1/cluster" => Problem::unavailable_because(self.detail(headers)).into_reply(),
            _ => Problem::unavailable_because(NO_CLUSTER).into_reply(),
        }
    }

    /// The error's detail, with the reason if the client may see it.
    fn detail(&self, headers: &HeaderMap) -> String {
        let mut cache = TokenCache::default();
        let identity = self.auth.identify(Caller::of(headers).token(), &mut cache);
        if self.is_local || identity.may(Permission::ReadCluster) {
            format!("{NO_CLUSTER}: {}", self.reason)
        } else {
            format!("{NO_CLUSTER}; its log gives the reason")
        }
    }
}

#[cfg(test)]
mod tests {
    use hyper::header::AUTHORIZATION;

    use super::*;

    #[test]
    fn a_remote_client_gets_the_reason_only_with_a_token_that_may_read_the_cluster() {
        let [monitor, checkout, unknown] = ["m", "c", "u"].map(|letter| letter.repeat(32));
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = format!("ops monitor {monitor}\nshop checkout {checkout}\n");
        std::fs::write(&file, lines).unwrap();
        let settings = format!("tokens = \"@{}\"", file.path().display());
        let auth = Arc::new(Auth::load(&toml::from_str(&settings).unwrap()).unwrap());
        let sees_reason = |is_local, token: Option<&String>, path| {
            let view = WaitingView {
                auth: auth.clone(),
                is_local,
                reason: "10.0.0.1:7500 is down".to_owned(),
            };
            let header = |token| (AUTHORIZATION, format!("Bearer {token}").parse().unwrap());
            let headers: HeaderMap = token.map(header).into_iter().collect();
            let reply = view.reply(path, &headers);
            assert_eq!(reply.status, 503);
            String::from_utf8_lossy(&reply.body).contains("10.0.0.1")
        };
        for path in ["/readyz", "/v1/cluster"] {
            assert!(sees_reason(true, None, path));
            assert!(sees_reason(false, Some(&monitor), path));
            for token in [None, Some(&checkout), Some(&unknown)] {
                assert!(!sees_reason(false, token, path), "{path} {token:?}");
            }
        }
        assert!(!sees_reason(true, Some(&monitor), "/v1/promotions"));
    }
}
