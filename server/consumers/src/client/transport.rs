//! Sends one request to one node. A write is repeated only if the token was rejected and has
//! changed.
//!
//! Invariant: [`Failure::Connect`] means that no byte of the request was sent.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, USER_AGENT};
use hyper::{Method, Request, StatusCode};
use hyper_util::client::legacy;
use qiang_api::Route;
use qiang_api::reply::response::{HISTORY, NEXT};
use qiang_api::request::RECOVERY_HEADER;
use qiang_api::request::route::ClusterRoute;
use serde_json::Value;
use tokio::time::timeout;
use tokio_rustls::rustls::ClientConfig;

use super::address::ServerAddress;
use super::connections::Connections;
use super::token::Token;
use super::trust;
use crate::program::{Failure, code_from_node};

/// The response timeout, in addition to any wait that the request itself asks for.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// A request that can be sent to any node.
#[derive(Debug)]
pub(super) struct ClientRequest<'a> {
    pub(super) method: Method,
    pub(super) path: &'a str,
    /// The content type and the content.
    pub(super) body: Option<(&'a str, Bytes)>,
    /// Added to the response timeout.
    pub(super) wait: Duration,
    /// Whether the body of a successful response is left unread, in [`NodeReply::stream`].
    pub(super) is_streamed: bool,
    /// Whether it has the header with which a cluster admits it before its take-over.
    pub(super) is_recovery: bool,
}

impl<'a> ClientRequest<'a> {
    pub(super) fn get(path: &'a str) -> Self {
        ClientRequest {
            method: Method::GET,
            path,
            body: None,
            wait: Duration::ZERO,
            is_streamed: false,
            is_recovery: false,
        }
    }

    /// Whether the request changes nothing.
    pub(super) fn is_read(&self) -> bool {
        let (path, query) = self.path.split_once('?').unwrap_or((self.path, ""));
        self.method == Method::GET
            || query.split('&').any(|pair| pair == "dry_run=true")
            || matches!(Route::of(path), Route::Cluster(ClusterRoute::Snapshot))
    }
}

/// A response with any status.
#[derive(Debug)]
pub(super) struct NodeReply {
    pub(super) server: String,
    pub(super) status: StatusCode,
    pub(super) history: Option<String>,
    pub(super) next: Option<u64>,
    pub(super) body: Bytes,
    pub(super) stream: Option<Incoming>,
}

impl NodeReply {
    /// The failure that an error response describes.
    pub(super) fn failure(&self) -> Failure {
        Failure::from_problem(self.status.as_u16(), &self.body)
    }

    /// The `code` of a node's error response. `None` for a gateway's response.
    pub(super) fn code(&self) -> Option<String> {
        let problem: Value = serde_json::from_slice(&self.body).ok()?;
        code_from_node(&problem).map(str::to_owned)
    }
}

/// The connections and the credentials.
#[derive(Debug, Clone)]
pub(super) struct Transport {
    connections: Arc<Connections>,
    token: Option<Arc<Token>>,
}

impl Transport {
    pub(super) fn new(tls: ClientConfig, token: Option<Token>) -> Self {
        Self { connections: Arc::new(Connections::new(tls)), token: token.map(Arc::new) }
    }

    /// Sends `call` to `server`, and waits for the response.
    pub(super) async fn send(
        &self,
        server: &ServerAddress,
        call: &ClientRequest<'_>,
    ) -> Result<NodeReply, Failure> {
        let within = RESPONSE_TIMEOUT + call.wait;
        timeout(within, self.exchange(server, call)).await.unwrap_or_else(|_| {
            let seconds = within.as_secs();
            Err(Failure::Server(format!("{server} did not respond within {seconds} s")))
        })
    }

    async fn exchange(
        &self,
        server: &ServerAddress,
        call: &ClientRequest<'_>,
    ) -> Result<NodeReply, Failure> {
        let sent_header = self.token.as_deref().map(Token::header);
        let send = |request| async move {
            if call.is_read() {
                self.connections.read(request).await
            } else {
                self.connections.write(request).await
            }
        };

        let mut response = send(Self::request(server, call, sent_header.as_ref())?).await;

        // The token file may have been rotated. If so, send the request again with the new token.
        if response.as_ref().is_ok_and(|response| response.status() == StatusCode::UNAUTHORIZED)
            && let Some((token, sent_header)) = self.token.as_ref().zip(sent_header)
            && let Some(new_header) = token.replace(&sent_header)
        {
            response = send(Self::request(server, call, Some(&new_header))?).await;
        }
        let response = response.map_err(|error| send_failure(server, &error))?;

        let header = |name: &str| response.headers().get(name)?.to_str().ok();
        let mut reply = NodeReply {
            server: server.to_string(),
            status: response.status(),
            history: header(HISTORY).map(str::to_owned),
            next: header(NEXT).and_then(|cursor| cursor.parse().ok()),
            body: Bytes::new(),
            stream: None,
        };

        if call.is_streamed && reply.status.is_success() {
            reply.stream = Some(response.into_body());
        } else {
            let body = response
                .into_body()
                .collect()
                .await
                .map_err(|error| interrupted(&reply.server, &error))?;
            reply.body = body.to_bytes();
        }
        Ok(reply)
    }

    fn request(
        server: &ServerAddress,
        call: &ClientRequest<'_>,
        authorization: Option<&HeaderValue>,
    ) -> Result<Request<Full<Bytes>>, Failure> {
        let path = call.path;
        let mut request = Request::builder()
            .method(call.method.clone())
            .uri(format!("{}{path}", server.url()))
            .header(USER_AGENT, crate::USER_AGENT);
        if let Some(value) = authorization {
            request = request.header(AUTHORIZATION, value);
        }
        if call.is_recovery {
            request = request.header(RECOVERY_HEADER, "true");
        }

        let mut content = Bytes::new();
        if let Some((media, bytes)) = &call.body {
            request = request.header(CONTENT_TYPE, *media);
            content = bytes.clone();
        }

        request.body(Full::new(content)).map_err(|error| {
            Failure::Usage(format!("cannot build the request for {path}: {error}"))
        })
    }
}

/// The failure for a response that was cut off.
pub(super) fn interrupted(server: &str, error: &hyper::Error) -> Failure {
    Failure::Server(format!("{server} closed the connection during its response: {error}"))
}

/// The advice at the end of the message for a failed connection.
pub(super) const CONNECT_ADVICE: &str =
    "; is a node running there? Name another with --server or QIANG_SERVER";

fn send_failure(server: &ServerAddress, error: &legacy::Error) -> Failure {
    let cause = root_cause(error);
    if !error.is_connect() {
        Failure::Server(format!("{server} sent no response: {cause}"))
    } else if let Some(why) = trust::handshake_failure(error) {
        Failure::Connect(format!("TLS handshake with {server} failed: {why}"))
    } else {
        Failure::Connect(format!("cannot connect to {server}: {cause}{CONNECT_ADVICE}"))
    }
}

/// The innermost cause of an error. hyper's own messages only name the stage that failed.
fn root_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    cause.to_string()
}
