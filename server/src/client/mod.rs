//! The CLI's HTTP client. It sends one request at a time and converts error responses to failures.
//!
//! Invariant: every error is a [`Failure`] of the matching kind, and transport errors name the
//! node.

pub(crate) mod address;
mod cluster_view;
pub(crate) mod flow_reader;
pub(crate) mod trust;
pub(crate) mod url;

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper::http::request::Builder;
use hyper::{Method, Request};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde_json::Value;
use tokio_rustls::rustls::ClientConfig;

use self::address::ServerAddress;
use crate::api::reply::response::HISTORY;
use crate::program::Failure;
use crate::settings::tokens::TokenSource;

pub(crate) use self::cluster_view::{ClusterView, GroupView, NodeView};

/// The connect timeout. A node on the same network responds in milliseconds or not at all.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The response timeout, in addition to any wait that the request itself asks for.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// A client of one node.
#[derive(Debug, Clone)]
pub(crate) struct Client {
    http: legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    /// The node's address, for messages.
    server: String,
    /// The base URL.
    base: String,
    /// The `Authorization` header with the token.
    authorization: Option<HeaderValue>,
}

/// A successful response.
#[derive(Debug, Clone)]
pub(crate) struct ClientResponse {
    /// The raw body.
    pub body: Bytes,
    /// The id of the change feed (history) that the flows in the body belong to.
    pub history: Option<String>,
    server: String,
}

impl ClientResponse {
    /// The body as JSON.
    pub(crate) fn json(&self) -> Result<Value, Failure> {
        serde_json::from_slice(&self.body).map_err(|error| {
            Failure::Server(format!(
                "{} sent a response that is not JSON: {error}",
                self.server
            ))
        })
    }

    /// The body as text.
    pub(crate) fn text(&self) -> Result<&str, Failure> {
        std::str::from_utf8(&self.body).map_err(|error| {
            Failure::Server(format!(
                "{} sent a response that is not UTF-8: {error}",
                self.server
            ))
        })
    }
}

impl Client {
    /// Creates a client of `server` without connecting. It sends `token`, and trusts the CA
    /// certificates in the file `ca`, or else the system's trust store.
    ///
    /// # Errors
    /// The token file or the CA file is unreadable or invalid.
    pub(crate) fn new(
        server: &ServerAddress,
        token: Option<&TokenSource>,
        ca: Option<&Path>,
    ) -> Result<Self, Failure> {
        let tls = if server.uses_tls() {
            trust::with_roots(ca)?
        } else {
            trust::no_roots()
        };
        let authorization = token.map(authorization).transpose()?;
        Ok(Self::with_tls(server, tls, authorization))
    }

    /// Creates a plain HTTP client of `address`, without a token.
    pub(crate) fn to(address: SocketAddr) -> Self {
        Self::with_tls(&address.into(), trust::no_roots(), None)
    }

    fn with_tls(
        server: &ServerAddress,
        tls: ClientConfig,
        authorization: Option<HeaderValue>,
    ) -> Self {
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        connector.set_nodelay(true);
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .wrap_connector(connector);
        let http = legacy::Client::builder(TokioExecutor::new()).build(connector);
        Self {
            http,
            server: server.to_string(),
            base: server.url(),
            authorization,
        }
    }

    /// The node's address, for messages.
    pub(crate) fn server(&self) -> &str {
        &self.server
    }

    /// `GET`.
    pub(crate) async fn get(&self, path: &str) -> Result<ClientResponse, Failure> {
        self.send(Method::GET, path, None, Duration::ZERO).await
    }

    /// The id of the current change feed (history).
    pub(crate) async fn history(&self) -> Result<String, Failure> {
        let response = self.get("/v1/flows?shard=0&limit=1").await?;
        response.history.ok_or_else(|| {
            Failure::Server(format!(
                "{} does not report the history id of its flows: it runs an older version",
                self.server
            ))
        })
    }

    /// Sends a `GET` and returns the body of its error response; `None` if it succeeds.
    pub(crate) async fn refusal(&self, path: &str) -> Result<Option<Value>, Failure> {
        let request = self.request(Method::GET, path).body(Full::default());
        let request = request.map_err(|error| Failure::Usage(format!("{path}: {error}")))?;
        let exchanged = tokio::time::timeout(RESPONSE_TIMEOUT, self.exchange(request)).await;
        let (status, _, body) = exchanged
            .map_err(|_| Failure::Server(format!("{} did not respond in time", self.server)))??;
        Ok((!status.is_success()).then(|| serde_json::from_slice(&body).unwrap_or_default()))
    }

    /// A long-polling `GET`, which the node may hold for up to `wait`.
    pub(crate) async fn get_waiting(
        &self,
        path: &str,
        wait: Duration,
    ) -> Result<ClientResponse, Failure> {
        self.send(Method::GET, path, None, wait).await
    }

    /// `POST`, with or without a body.
    pub(crate) async fn post(
        &self,
        path: &str,
        body: Option<&Value>,
    ) -> Result<ClientResponse, Failure> {
        self.send(Method::POST, path, body, Duration::ZERO).await
    }

    /// `POST` with an NDJSON body.
    pub(crate) async fn post_lines(
        &self,
        path: &str,
        lines: Vec<u8>,
    ) -> Result<ClientResponse, Failure> {
        let body = Some(("application/x-ndjson", lines));
        self.send_bytes(Method::POST, path, body, Duration::ZERO)
            .await
    }

    /// `POST` for a slow operation; `wait` is added to the timeout.
    pub(crate) async fn post_waiting(
        &self,
        path: &str,
        body: &Value,
        wait: Duration,
    ) -> Result<ClientResponse, Failure> {
        self.send(Method::POST, path, Some(body), wait).await
    }

    /// `PATCH`.
    pub(crate) async fn patch(&self, path: &str, body: &Value) -> Result<ClientResponse, Failure> {
        self.send(Method::PATCH, path, Some(body), Duration::ZERO)
            .await
    }

    /// `PATCH` with a JSON merge patch.
    pub(crate) async fn merge(&self, path: &str, patch: &Value) -> Result<ClientResponse, Failure> {
        let body = Some((
            "application/merge-patch+json",
            patch.to_string().into_bytes(),
        ));
        self.send_bytes(Method::PATCH, path, body, Duration::ZERO)
            .await
    }

    /// `PUT`.
    pub(crate) async fn put(&self, path: &str, body: &Value) -> Result<ClientResponse, Failure> {
        self.send(Method::PUT, path, Some(body), Duration::ZERO)
            .await
    }

    /// `DELETE`.
    pub(crate) async fn delete(&self, path: &str) -> Result<ClientResponse, Failure> {
        self.send(Method::DELETE, path, None, Duration::ZERO).await
    }

    /// `POST` without a body. Returns the response body as a stream, because it may not fit in
    /// memory.
    pub(crate) async fn post_streamed(
        &self,
        path: &str,
        wait: Duration,
    ) -> Result<Incoming, Failure> {
        let request = self
            .request(Method::POST, path)
            .body(Full::new(Bytes::new()))
            .map_err(|error| {
                Failure::Usage(format!("cannot build the request for {path}: {error}"))
            })?;
        let within = RESPONSE_TIMEOUT + wait;
        let sent = tokio::time::timeout(within, self.http.request(request)).await;
        let response = sent.map_err(|_| {
            let (server, seconds) = (&self.server, within.as_secs());
            Failure::Server(format!("{server} did not respond within {seconds} s"))
        })?;
        let response = response.map_err(|error| self.send_failure(&error))?;
        let status = response.status();
        if status.is_success() {
            return Ok(response.into_body());
        }
        let body = response.into_body().collect().await;
        let body = body.map_err(|error| self.interrupted(&error))?;
        Err(Failure::from_problem(status.as_u16(), &body.to_bytes()))
    }

    /// The failure for a response that was cut off.
    pub(crate) fn interrupted(&self, error: &hyper::Error) -> Failure {
        Failure::Server(format!(
            "{} closed the connection during its response: {error}",
            self.server
        ))
    }

    fn request(&self, method: Method, path: &str) -> Builder {
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.base));
        match &self.authorization {
            Some(value) => request.header(AUTHORIZATION, value),
            None => request,
        }
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        wait: Duration,
    ) -> Result<ClientResponse, Failure> {
        let body = body.map(|body| ("application/json", body.to_string().into_bytes()));
        self.send_bytes(method, path, body, wait).await
    }

    /// Sends a request. `body` is the content type and the bytes.
    async fn send_bytes(
        &self,
        method: Method,
        path: &str,
        body: Option<(&str, Vec<u8>)>,
        wait: Duration,
    ) -> Result<ClientResponse, Failure> {
        let changes = method != Method::GET && !path.contains("dry_run=true");
        let mut request = self.request(method, path);
        if let Some((media, _)) = &body {
            request = request.header("content-type", *media);
        }
        let body = body.map(|(_, bytes)| bytes).unwrap_or_default();
        let request = request
            .body(Full::new(Bytes::from(body)))
            .map_err(|error| {
                Failure::Usage(format!("cannot build the request for {path}: {error}"))
            })?;
        let within = RESPONSE_TIMEOUT + wait;
        let exchanged = tokio::time::timeout(within, self.exchange(request)).await;
        let exchanged = exchanged.unwrap_or_else(|_| {
            let (server, seconds) = (&self.server, within.as_secs());
            Err(Failure::Server(format!(
                "{server} did not respond within {seconds} s"
            )))
        });
        let (status, history, body) = match exchanged {
            Err(failure) if changes => return Err(failure.maybe_applied()),
            exchanged => exchanged?,
        };
        if status.is_success() {
            Ok(ClientResponse {
                body,
                history,
                server: self.server.clone(),
            })
        } else {
            let failure = Failure::from_problem(status.as_u16(), &body);
            // A 5xx response from a gateway does not reveal whether the node applied the change.
            let is_of_a_node = || {
                let problem = serde_json::from_slice::<Value>(&body);
                problem.is_ok_and(|problem| problem["code"].is_string())
            };
            Err(if changes && status.is_server_error() && !is_of_a_node() {
                failure.maybe_applied()
            } else {
                failure
            })
        }
    }

    async fn exchange(
        &self,
        request: Request<Full<Bytes>>,
    ) -> Result<(hyper::StatusCode, Option<String>, Bytes), Failure> {
        let response = self
            .http
            .request(request)
            .await
            .map_err(|error| self.send_failure(&error))?;
        let status = response.status();
        let history = response.headers().get(HISTORY);
        let history = history.and_then(|history| Some(history.to_str().ok()?.to_owned()));
        let body = response.into_body().collect().await;
        let body = body.map_err(|error| self.interrupted(&error))?;
        Ok((status, history, body.to_bytes()))
    }

    fn send_failure(&self, error: &legacy::Error) -> Failure {
        let server = &self.server;
        let cause = root_cause(error);
        if !error.is_connect() {
            Failure::Server(format!("{server} sent no response: {cause}"))
        } else if let Some(why) = trust::handshake_failure(error) {
            Failure::Connect(format!("TLS handshake with {server} failed: {why}"))
        } else {
            Failure::Connect(format!(
                "cannot connect to {server}: {cause}; is a node running there? \
                 Name another with --server or QIANG_SERVER"
            ))
        }
    }
}

/// Builds the `Authorization` header from a token, or from the first token in a file.
fn authorization(token: &TokenSource) -> Result<HeaderValue, Failure> {
    let tokens = token.read();
    let tokens = tokens.map_err(|error| Failure::Usage(error.to_string()))?;
    let token = tokens.first().map_or("", |token| token.trim());
    let mut value = HeaderValue::from_str(&format!("Bearer {token}")).map_err(|_| {
        let why = "the token of --token or QIANG_TOKEN contains invalid characters";
        Failure::Usage(why.to_owned())
    })?;
    value.set_sensitive(true);
    Ok(value)
}

/// The innermost cause of an error. hyper's own messages only name the stage that failed.
fn root_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    cause.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_sent_but_never_printed() {
        let given = |text: &str| authorization(&text.into());
        let value = given("abc").unwrap();
        assert_eq!(value.as_bytes(), b"Bearer abc");
        assert!(!format!("{value:?}").contains("abc"));
        let failure = given("a\nb").unwrap_err();
        assert_eq!(failure.exit_code(), 2);
        assert!(!failure.to_string().contains("a\nb"));
        assert_eq!(given("@/no/such/file").unwrap_err().exit_code(), 2);
    }
}
