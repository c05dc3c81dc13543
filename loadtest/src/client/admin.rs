//! A general HTTP client for requests outside the measured load: setup, readiness, flows and
//! counters.
//!
//! Every error is a [`LoadTestError`] of the matching variant that names the node.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper::{Method, Request};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde_json::Value;

use super::{Credentials, TargetAddress};
use crate::error::LoadTestError;

/// Connect timeout. A node on the same network accepts within milliseconds, or not at all.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Response timeout. It is longer than the node's own request timeout.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Idle timeout of pooled connections. It is shorter than the node's, so that no request is sent on
/// a connection that the node is closing.
const IDLE_MAX: Duration = Duration::from_secs(3);

/// An HTTP client for one node.
#[derive(Debug, Clone)]
pub struct AdminClient {
    http: legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    address: TargetAddress,
    authorization: Option<HeaderValue>,
}

impl AdminClient {
    /// Creates a client for the node at `address`. It connects on the first request.
    pub fn new(address: TargetAddress, credentials: &Credentials) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        connector.set_nodelay(true);
        connector.enforce_http(false);

        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(credentials.tls().as_ref().clone())
            .https_or_http()
            .enable_http1()
            .wrap_connector(connector);

        let http = legacy::Client::builder(TokioExecutor::new())
            .pool_idle_timeout(IDLE_MAX)
            .build(connector);
        Self { http, address, authorization: credentials.authorization().cloned() }
    }

    /// The node's address.
    pub fn address(&self) -> &TargetAddress {
        &self.address
    }

    /// Sends a `GET` request and returns the response body.
    ///
    /// # Errors
    /// The connection failed, the request timed out, or the status is not 2xx.
    pub async fn get(&self, path: &str) -> Result<Bytes, LoadTestError> {
        self.send(Method::GET, path, None).await
    }

    /// Sends a `GET` request and parses the response as JSON.
    ///
    /// # Errors
    /// As [`Self::get`], or the body is not JSON.
    pub async fn get_json(&self, path: &str) -> Result<Value, LoadTestError> {
        let body = self.get(path).await?;
        serde_json::from_slice(&body).map_err(|error| {
            let address = &self.address;
            LoadTestError::Server(format!("{address} returned invalid JSON for {path}: {error}"))
        })
    }

    /// Sends a `POST` request with a JSON body.
    ///
    /// # Errors
    /// As [`Self::get`].
    pub async fn post(&self, path: &str, body: &Value) -> Result<Bytes, LoadTestError> {
        self.send(Method::POST, path, Some(body)).await
    }

    /// Sends a `PUT` request with a JSON body.
    ///
    /// # Errors
    /// As [`Self::get`].
    pub async fn put(&self, path: &str, body: &Value) -> Result<Bytes, LoadTestError> {
        self.send(Method::PUT, path, Some(body)).await
    }

    /// Sends a `PATCH` request with a JSON body.
    ///
    /// # Errors
    /// As [`Self::get`].
    pub async fn patch(&self, path: &str, body: &Value) -> Result<Bytes, LoadTestError> {
        self.send(Method::PATCH, path, Some(body)).await
    }

    /// Sends a `DELETE` request.
    ///
    /// # Errors
    /// As [`Self::get`].
    pub async fn delete(&self, path: &str) -> Result<Bytes, LoadTestError> {
        self.send(Method::DELETE, path, None).await
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Bytes, LoadTestError> {
        let body = body.map_or_default(Value::to_string);
        let mut request =
            Request::builder().method(method).uri(format!("{}{path}", self.address.url()));
        if let Some(value) = &self.authorization {
            request = request.header(AUTHORIZATION, value);
        }
        let request = request.body(Full::new(Bytes::from(body))).map_err(|error| {
            LoadTestError::Usage(format!("cannot build the request for {path}: {error}"))
        })?;

        let address = &self.address;
        let exchange = async {
            let response = self
                .http
                .request(request)
                .await
                .map_err(|error| self.request_error(path, &error))?;
            let status = response.status();
            let body = response.into_body().collect().await.map_err(|error| {
                LoadTestError::Server(format!(
                    "cannot read the response of {address} to {path}: {error}"
                ))
            })?;
            Ok::<_, LoadTestError>((status, body.to_bytes()))
        };

        let (status, body) =
            tokio::time::timeout(RESPONSE_TIMEOUT, exchange).await.map_err(|_| {
                let seconds = RESPONSE_TIMEOUT.as_secs();
                LoadTestError::Server(format!(
                    "{address} did not respond to {path} within {seconds} s"
                ))
            })??;

        if status.is_success() {
            Ok(body)
        } else {
            let text = String::from_utf8_lossy(&body);
            Err(LoadTestError::Server(format!(
                "{address} responded to {path} with status {}: {text}",
                status.as_u16()
            )))
        }
    }

    fn request_error(&self, path: &str, error: &legacy::Error) -> LoadTestError {
        let address = &self.address;
        let cause = root_cause(error);
        if error.is_connect() && address.is_tls() {
            LoadTestError::Connect(format!(
                "cannot connect to {address}: {cause}; check that a node serves TLS there, and that --ca names the CA of its certificate"
            ))
        } else if error.is_connect() {
            LoadTestError::Connect(format!(
                "cannot connect to {address}: {cause}; is a node running there? Use --target to choose another address"
            ))
        } else {
            LoadTestError::Server(format!("{address} did not respond to {path}: {cause}"))
        }
    }
}

/// The root cause of an error. hyper's own messages only name the phase that failed.
fn root_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    cause.to_string()
}
