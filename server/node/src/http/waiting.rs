//! HTTP while the node waits for its cluster. `/livez` succeeds, so that an orchestrator does not
//! restart the node. The console's files are served too, so that it can say what is wrong. Every
//! other request fails with 503.
//!
//! Invariant: only clients that may read `/v1/cluster` see why the node is waiting, because the
//! reason contains peer addresses. Only `/readyz`, `/v1/cluster` and its checks return the reason.

use std::sync::Arc;
use std::time::Duration;

use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use qiang_api::Problem;
use qiang_api::reply::response::Reply;
use qiang_api::request::route::ConsoleRoute;
use qiang_raft::WaitingNode;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::routes::console;
use super::routes::health::livez;
use crate::auth::{Auth, Caller, Permission, TokenCache};

/// Maximum open connections. Few clients are expected, and further ones wait in the backlog.
const CONNECTIONS_MAX: usize = 256;

/// The time for one connection, which carries one request.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

const NO_CLUSTER: &str = "this node has no cluster yet";

/// One client's view of the waiting node.
struct WaitingView {
    auth: Arc<Auth>,
    /// Why the node waits.
    reason: String,
}

/// Serves `listener` until the future is dropped, which closes all connections.
pub(crate) async fn serve_waiting(listener: TcpListener, auth: Arc<Auth>, node: WaitingNode) {
    let mut connections = JoinSet::new();
    loop {
        if connections.len() >= CONNECTIONS_MAX {
            connections.join_next().await;
        }
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };

        let view = WaitingView { auth: auth.clone(), reason: node.status() };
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
        let reply = view.reply(&request);
        std::future::ready(Ok::<_, !>(reply.into_response()))
    });

    let mut builder = http1::Builder::new();
    builder.header_read_timeout(None).half_close(true).keep_alive(false);
    if let Err(error) = builder.serve_connection(TokioIo::new(stream), respond).await {
        tracing::debug!(%error, "a client's connection ended");
    }
}

impl WaitingView {
    fn reply<B>(&self, request: &Request<B>) -> Reply {
        let path = request.uri().path();
        if let Some(route) = ConsoleRoute::of(path) {
            return console::dispatch(route);
        }

        match path {
            "/livez" => livez(),
            "/readyz" => Problem::not_ready(self.detail(request), Vec::new()).into_reply(),
            "/v1/cluster" | "/v1/cluster/checks" => {
                Problem::unavailable_because(self.detail(request)).into_reply()
            }
            _ => Problem::unavailable_because(without_reason()).into_reply(),
        }
    }

    /// The error's detail, with the reason if the client may see it.
    fn detail<B>(&self, request: &Request<B>) -> String {
        let caller = Caller::of(request.headers());
        let mut cache = TokenCache::default();
        let identity = self.auth.identify(caller.token(), &mut cache);

        // Pass `is_health_check = false` even for `/readyz`, so that a proxied request never gets
        // peer addresses.
        let checked = self.auth.check_local(request.method(), &caller, false);
        if checked.is_ok() && identity.may(Permission::ReadCluster) {
            format!("{NO_CLUSTER}: {}", self.reason)
        } else {
            without_reason()
        }
    }
}

fn without_reason() -> String {
    format!("{NO_CLUSTER}; its log gives the reason")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROXIED: (&str, &str) = ("x-forwarded-for", "203.0.113.9");
    const DOMAIN: (&str, &str) = ("host", "shop.example");

    /// Whether a node with these HTTP settings gives the reason to a request with these headers.
    fn sees_reason(settings: &str, method: &str, headers: &[(&str, &str)]) -> bool {
        let view = WaitingView {
            auth: Arc::new(Auth::load(&toml::from_str(settings).unwrap()).unwrap()),
            reason: "10.0.0.1:7500 is down".to_owned(),
        };
        let paths = ["/readyz", "/v1/cluster", "/v1/cluster/checks", "/v1/promotions"];
        let [readyz, cluster, checks, other] = paths.map(|path| {
            let mut request = Request::builder().method(method).uri(path);
            for (name, value) in headers {
                request = request.header(*name, *value);
            }
            let reply = view.reply(&request.body(()).unwrap());
            assert_eq!(reply.status, 503);
            String::from_utf8_lossy(&reply.body).contains("10.0.0.1")
        });
        assert_eq!([cluster, checks, other], [readyz, readyz, false], "{headers:?}");
        readyz
    }

    #[test]
    fn without_tokens_proxies_and_foreign_pages_do_not_get_the_reason() {
        let own = ("host", "127.0.0.1:7400");
        assert!(sees_reason("", "GET", &[own]));
        assert!(!sees_reason("", "GET", &[own, PROXIED]));
        assert!(!sees_reason("", "GET", &[DOMAIN]));
        let origin = ("origin", "https://shop.example");
        assert!(!sees_reason("", "POST", &[own, origin]));
        let gateway = "gateway_authenticates = true";
        assert!(sees_reason(gateway, "GET", &[own, PROXIED]));
        assert!(!sees_reason(gateway, "GET", &[DOMAIN, PROXIED]));
    }

    #[test]
    fn with_tokens_the_reason_needs_a_token_that_may_read_the_cluster() {
        let [monitor, checkout, unknown] = ["m", "c", "u"].map(|letter| letter.repeat(32));
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = format!("ops monitor {monitor}\nshop checkout {checkout}\n");
        std::fs::write(&file, lines).unwrap();
        let settings = format!("tokens = \"@{}\"", file.path().display());
        assert!(!sees_reason(&settings, "GET", &[]));
        for (token, expected) in [(monitor, true), (checkout, false), (unknown, false)] {
            let bearer = format!("Bearer {token}");
            let headers = [("authorization", bearer.as_str()), PROXIED, DOMAIN];
            assert_eq!(sees_reason(&settings, "GET", &headers), expected, "{token}");
        }
    }
}
