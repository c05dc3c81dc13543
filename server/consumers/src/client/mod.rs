//! The HTTP client of the command line, the sinks and the archiver. It fails over between the
//! given nodes, and converts error responses to failures.
//!
//! `transport` sends one request to one node, over one of the `connections`. `nodes` chooses the
//! node, and `failover` decides whether a failed request is sent to another node.
//!
//! Invariant: every error is a [`Failure`] of the matching kind, and transport errors name the
//! node.

pub mod address;
pub mod backup;
pub mod change_reader;
pub mod cluster_view;
mod connections;
mod download;
mod failover;
pub mod flow_reader;
pub mod health;
mod nodes;
mod retry;
mod token;
mod transport;
pub(crate) mod trust;
pub mod url;

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use qiang_api::tokens::TokenSource;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use self::address::ServerAddress;
use self::download::Download;
use self::nodes::NodeList;
use self::token::Token;
use self::transport::{ClientRequest, Transport};
use crate::program::Failure;

pub(crate) use self::retry::until_responds;
pub use self::trust::Trust;

/// A client of one or more nodes of a cluster. Clones share the connections and the choice of node.
#[derive(Debug, Clone)]
pub struct Client {
    nodes: Arc<NodeList>,
    is_recovery: bool,
}

/// A successful response.
#[derive(Debug, Clone)]
pub struct ClientResponse {
    pub body: Bytes,
    /// The id of the change feed (history) that the flows in the body belong to.
    pub history: Option<String>,
    /// The cursor from which to continue, if a scan of flows has stopped at its limit.
    pub(crate) next: Option<u64>,
    server: String,
}

/// A typed view and the JSON that it was parsed from. The JSON may have additional fields.
#[derive(Debug)]
pub struct Received<T> {
    pub view: T,
    pub json: Value,
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Received<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(deserializer)?;
        let view = T::deserialize(&json).map_err(D::Error::custom)?;
        Ok(Received { view, json })
    }
}

impl ClientResponse {
    /// The body as one of the types in [`qiang_api::reply`].
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        serde_json::from_slice(&self.body)
            .map_err(|error| unreadable(&self.server, "a response", error))
    }

    /// The body as untyped JSON, to pass on or to edit.
    pub fn json(&self) -> Result<Value, Failure> {
        self.read()
    }

    pub fn text(&self) -> Result<&str, Failure> {
        std::str::from_utf8(&self.body)
            .map_err(|error| unreadable(&self.server, "a response", error))
    }
}

/// The failure for unreadable data from `server`. `what` names the data, such as "a flow".
pub(crate) fn unreadable(server: &str, what: &str, why: impl Display) -> Failure {
    Failure::Server(format!("{server} sent {what} that cannot be read: {why}"))
}

impl Client {
    /// Creates a client of `servers` without connecting. Its requests carry `token`.
    ///
    /// # Errors
    /// There is no server, or the token file or the CA file is unreadable or invalid.
    pub fn new(
        servers: &[ServerAddress],
        token: Option<&TokenSource>,
        trust: Trust<'_>,
    ) -> Result<Self, Failure> {
        let tls = if servers.iter().any(ServerAddress::uses_tls) {
            trust.config()?
        } else {
            trust::no_roots()
        };
        let transport = Transport::new(tls, token.map(Token::read).transpose()?);

        let nodes = NodeList::new(transport, servers)
            .map(Arc::new)
            .ok_or_else(|| Failure::Usage("--server names no node".to_owned()))?;
        Ok(Self { nodes, is_recovery: false })
    }

    /// A client whose changes of orders a cluster admits while it waits for its take-over.
    #[must_use]
    pub fn for_recovery(self) -> Self {
        Self { is_recovery: true, ..self }
    }

    /// Creates a plain HTTP client of `address`, without a token.
    pub fn to(address: SocketAddr) -> Self {
        Self::new(&[address.into()], None, Trust::System).expect("one address needs no files")
    }

    /// The address of the node in use, for messages.
    pub fn server(&self) -> &str {
        self.nodes.name(self.nodes.current())
    }

    /// Fails if the client has several nodes. Used by commands that address one particular node.
    pub fn require_one_node(&self, command: &str) -> Result<(), Failure> {
        match self.nodes.count() {
            1 => Ok(()),
            count => Err(Failure::Usage(format!(
                "`{command}` is about one node, but --server or QIANG_SERVER names {count}: \
                 choose one with --server"
            ))),
        }
    }

    /// One client for each node.
    pub fn each_node(&self) -> Vec<Self> {
        (0..self.nodes.count())
            .filter_map(|node| self.nodes.only(node))
            .map(|nodes| Self { nodes: Arc::new(nodes), ..*self })
            .collect()
    }

    /// A client of all nodes except the one in use. `None` if there is no other node.
    pub fn without_current_node(&self) -> Option<Self> {
        let nodes = Arc::new(self.nodes.without(self.nodes.current())?);
        Some(Self { nodes, ..*self })
    }

    pub async fn get(&self, path: &str) -> Result<ClientResponse, Failure> {
        self.send(Method::GET, path, None, Duration::ZERO).await
    }

    /// The id of the current change feed (history).
    pub async fn history(&self) -> Result<String, Failure> {
        let response = self.get("/v1/flows?shard=0&limit=1").await?;
        response.history.ok_or_else(|| {
            Failure::Server(format!(
                "{} does not report the history id of its flows",
                self.server()
            ))
        })
    }

    /// Sends a `GET`. Returns the body of the node's error response, or `None` on success.
    pub async fn refusal(&self, path: &str) -> Result<Option<Value>, Failure> {
        let reply = failover::send(&self.nodes, &ClientRequest::get(path)).await?;
        if reply.status.is_success() {
            return Ok(None);
        }

        reply.code().ok_or_else(|| reply.failure())?;
        Ok(serde_json::from_slice(&reply.body).ok())
    }

    /// Reads one change or flow that a node has sent.
    pub fn read_line<T: DeserializeOwned>(&self, line: &str) -> Result<T, Failure> {
        serde_json::from_str(line).map_err(|error| unreadable(self.server(), "a line", error))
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
    pub async fn post(&self, path: &str, body: Option<&Value>) -> Result<ClientResponse, Failure> {
        self.send(Method::POST, path, body, Duration::ZERO).await
    }

    /// `POST` with an NDJSON body.
    pub async fn post_lines(&self, path: &str, lines: Vec<u8>) -> Result<ClientResponse, Failure> {
        let body = Some(("application/x-ndjson", lines));
        self.send_bytes(Method::POST, path, body, Duration::ZERO).await
    }

    /// `POST` for a slow operation; `wait` is added to the timeout.
    pub async fn post_waiting(
        &self,
        path: &str,
        body: &Value,
        wait: Duration,
    ) -> Result<ClientResponse, Failure> {
        self.send(Method::POST, path, Some(body), wait).await
    }

    pub async fn patch(&self, path: &str, body: &Value) -> Result<ClientResponse, Failure> {
        self.send(Method::PATCH, path, Some(body), Duration::ZERO).await
    }

    /// `PATCH` with a JSON merge patch.
    pub async fn merge(&self, path: &str, patch: &Value) -> Result<ClientResponse, Failure> {
        let body = Some(("application/merge-patch+json", patch.to_string().into()));
        self.send_bytes(Method::PATCH, path, body, Duration::ZERO).await
    }

    pub async fn put(&self, path: &str, body: &Value) -> Result<ClientResponse, Failure> {
        self.send(Method::PUT, path, Some(body), Duration::ZERO).await
    }

    pub async fn delete(&self, path: &str) -> Result<ClientResponse, Failure> {
        self.send(Method::DELETE, path, None, Duration::ZERO).await
    }

    /// Sends a request without a body, and streams the response, which may not fit in memory.
    /// `wait` is added to the timeout for the response's headers.
    pub(crate) async fn download(
        &self,
        method: Method,
        path: &str,
        wait: Duration,
    ) -> Result<Download, Failure> {
        let call = ClientRequest { method, wait, is_streamed: true, ..ClientRequest::get(path) };
        let reply = failover::send(&self.nodes, &call).await?;
        Download::of(reply, self.nodes.clone())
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
        let call = ClientRequest {
            method,
            body: body.map(|(media, bytes)| (media, Bytes::from(bytes))),
            wait,
            is_recovery: self.is_recovery,
            ..ClientRequest::get(path)
        };

        let reply = failover::send(&self.nodes, &call).await?;
        if !reply.status.is_success() {
            return Err(reply.failure());
        }

        Ok(ClientResponse {
            body: reply.body,
            history: reply.history,
            next: reply.next,
            server: reply.server,
        })
    }
}
