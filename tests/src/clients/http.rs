//! The HTTP client. Each response keeps its request, so that a failed assertion can show both.
//!
//! Invariant: every response must match the OpenAPI document, and every error must be a complete
//! `application/problem+json` document.

use super::batched::{batch_of, only_result};
use super::elections::{Resend, can_resend};
use crate::contract;
use crate::faults::disturbances::Disturbances;
use serde_json::Value;
use std::time::Duration;
use ureq::http::Request;

/// Far above every documented timeout. A request that takes longer has hung.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(40);

/// The maximum response size. It is well above a full page of flows.
const RESPONSE_BYTES_MAX: u64 = 1 << 30;

/// A client for one node. Clones share their connection pool.
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) agent: ureq::Agent,
    address: String,
    token: Option<String>,
    /// Whether the node is part of a cluster, which can have an election at any time.
    pub(crate) expects_elections: bool,
    batches_sales: bool,
    is_recovery: bool,
    pub(crate) disturbances: Disturbances,
}

impl Client {
    /// Creates a client for the node at `address`, such as `127.0.0.1:7400`.
    pub fn new(address: &str) -> Self {
        let agent = ureq::Agent::config_builder()
            .http_status_as_error(false)
            .timeout_global(Some(REQUEST_TIMEOUT))
            .max_idle_connections_per_host(64)
            .proxy(None)
            .build()
            .into();
        Self {
            agent,
            address: address.to_owned(),
            token: None,
            expects_elections: false,
            batches_sales: false,
            is_recovery: false,
            disturbances: Disturbances::of_this_test(),
        }
    }

    /// A copy of this client that sends a bearer token.
    #[must_use]
    pub fn with_token(&self, token: &str) -> Self {
        Self { token: Some(token.to_owned()), ..self.clone() }
    }

    /// A copy of this client that sends grabs, settles, confirms and cancels through
    /// `POST /v1/batch`, as the client libraries do.
    #[must_use]
    pub fn batched(&self) -> Self {
        Self {
            // The upgrade test may start from a release without that route.
            batches_sales: std::env::var_os("OLD_QIANG").is_none(),
            ..self.clone()
        }
    }

    /// A copy of this client whose requests a restored cluster admits before its take-over.
    #[must_use]
    pub fn recovering(&self) -> Self {
        Self { is_recovery: true, ..self.clone() }
    }

    /// A copy of this client that sends each request to its own route.
    #[must_use]
    pub fn unbatched(&self) -> Self {
        Self { batches_sales: false, ..self.clone() }
    }

    /// The node's address, as `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Sends a `GET`. Like all methods without `try_`, it panics if there is no response.
    #[track_caller]
    pub fn get(&self, path: &str) -> Response {
        expect_response(self.try_call("GET", path, None), "GET", path)
    }

    /// Sends a `POST` with a JSON body.
    #[track_caller]
    pub fn post(&self, path: &str, body: &Value) -> Response {
        expect_response(self.try_post(path, body), "POST", path)
    }

    /// Sends a `POST` with a body that need not be valid JSON.
    #[track_caller]
    pub fn post_text(&self, path: &str, body: &str) -> Response {
        expect_response(self.try_call("POST", path, Some(body.to_owned())), "POST", path)
    }

    /// Sends a `POST` with a binary body.
    #[track_caller]
    pub fn post_bytes(&self, path: &str, body: &[u8]) -> Response {
        expect_response(
            self.try_send("POST", path, "application/octet-stream", Some(body)),
            "POST",
            path,
        )
    }

    /// Sends a `PATCH` with a JSON body.
    #[track_caller]
    pub fn patch(&self, path: &str, body: &Value) -> Response {
        expect_response(self.try_call("PATCH", path, Some(body.to_string())), "PATCH", path)
    }

    /// Sends a `PATCH` with a JSON merge patch.
    #[track_caller]
    pub fn merge(&self, path: &str, patch: &Value) -> Response {
        let media = "application/merge-patch+json";
        let response = self.try_send("PATCH", path, media, Some(patch.to_string()));
        expect_response(response, "PATCH", path)
    }

    /// Sends a `PUT` with a JSON body.
    #[track_caller]
    pub fn put(&self, path: &str, body: &Value) -> Response {
        expect_response(self.try_call("PUT", path, Some(body.to_string())), "PUT", path)
    }

    /// Sends a `DELETE`.
    #[track_caller]
    pub fn delete(&self, path: &str) -> Response {
        expect_response(self.try_call("DELETE", path, None), "DELETE", path)
    }

    /// Sends a `GET` to a node that may be down.
    pub fn try_get(&self, path: &str) -> Result<Response, ureq::Error> {
        self.try_call("GET", path, None)
    }

    /// Sends a `POST` to a node that may die before it responds.
    pub fn try_post(&self, path: &str, body: &Value) -> Result<Response, ureq::Error> {
        self.try_call("POST", path, Some(body.to_string()))
    }

    /// Sends a `PATCH` to a node that may die before it responds.
    pub fn try_patch(&self, path: &str, body: &Value) -> Result<Response, ureq::Error> {
        self.try_call("PATCH", path, Some(body.to_string()))
    }

    fn try_call(
        &self,
        method: &str,
        path: &str,
        body: Option<String>,
    ) -> Result<Response, ureq::Error> {
        self.try_send(method, path, "application/json", body)
    }

    pub(super) fn try_send(
        &self,
        method: &str,
        path: &str,
        media: &str,
        body: Option<impl Into<Vec<u8>>>,
    ) -> Result<Response, ureq::Error> {
        let body: Option<Vec<u8>> = body.map(Into::into);
        let batchable = body.as_ref().filter(|_| self.batches_sales && method == "POST");
        let mut response = match batchable.and_then(|body| batch_of(path, body)) {
            Some(batch) => {
                let batch = batch.to_string();
                only_result(self.exchange(method, "/v1/batch", media, Some(batch.as_bytes()))?)
            }
            None => self.exchange(method, path, media, body.as_deref())?,
        };

        if self.expects_elections && can_resend(method, path, response.status) {
            response.resend = Some(Box::new(Resend {
                client: self.clone(),
                method: method.to_owned(),
                path: path.to_owned(),
                media: media.to_owned(),
                body,
            }));
        }
        Ok(response)
    }

    fn exchange(
        &self,
        method: &str,
        path: &str,
        media: &str,
        body: Option<&[u8]>,
    ) -> Result<Response, ureq::Error> {
        let mut builder =
            Request::builder().method(method).uri(format!("http://{}{path}", self.address));
        if let Some(token) = &self.token {
            builder = builder.header("authorization", format!("Bearer {token}"));
        }
        if self.is_recovery {
            builder = builder.header("qiang-recovery", "true");
        }
        let request = format!(
            "{method} {path} {}",
            shortened(&String::from_utf8_lossy(body.unwrap_or_default()))
        );

        let mut raw = match body {
            Some(body) => self.agent.run(builder.header("content-type", media).body(body)?)?,
            None => self.agent.run(builder.body(())?)?,
        };

        let headers = raw
            .headers()
            .iter()
            .map(|(name, value)| {
                (name.as_str().to_owned(), String::from_utf8_lossy(value.as_bytes()).into_owned())
            })
            .collect();
        let text = raw.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_string()?;
        let response =
            Response { status: raw.status().as_u16(), headers, text, request, resend: None };

        contract::check(method, path, &response);
        Ok(response)
    }
}

#[track_caller]
fn expect_response(result: Result<Response, ureq::Error>, method: &str, path: &str) -> Response {
    result.unwrap_or_else(|error| panic!("{method} {path}: no response: {error}"))
}

fn shortened(text: &str) -> String {
    const SHOWN: usize = 600;
    if text.chars().count() <= SHOWN {
        return text.to_owned();
    }
    format!("{}… ({} bytes)", text.chars().take(SHOWN).collect::<String>(), text.len())
}

/// An HTTP response.
#[derive(Debug, Clone)]
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// Header names in lower case and their values.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub text: String,
    /// The request, for failure messages.
    pub request: String,
    /// The request, if [`Self::after_retries`] may send it again.
    pub(crate) resend: Option<Box<Resend>>,
}

impl Response {
    /// The value of a header. `name` must be in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(found, _)| found == name).map(|(_, value)| value.as_str())
    }

    /// The body as JSON.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.text)
            .unwrap_or_else(|error| panic!("not JSON ({error}): {self}"))
    }

    /// Asserts the status and returns the JSON body.
    #[track_caller]
    pub fn expect(&self, status: u16) -> Value {
        if self.resend.is_some() && status < 500 {
            return self.after_retries().expect(status);
        }
        assert_eq!(self.status, status, "expected {status}: {self}");
        let media = self.header("content-type").unwrap_or_default();
        assert!(media.starts_with("application/json"), "content-type is {media:?}: {self}");
        self.json()
    }

    /// Asserts an error with this status and code, and returns the problem document.
    #[track_caller]
    pub fn refused(&self, status: u16, code: &str) -> Value {
        let problem = self.problem(status);
        assert_eq!(problem["code"], code, "expected {status} {code}: {self}");
        problem
    }

    /// Asserts an error with this status and all required fields, and returns the problem document.
    #[track_caller]
    pub fn problem(&self, status: u16) -> Value {
        if self.resend.is_some() && status < 500 {
            return self.after_retries().problem(status);
        }
        assert_eq!(self.status, status, "expected {status}: {self}");
        let media = self.header("content-type").unwrap_or_default();
        assert!(media.starts_with("application/problem+json"), "content-type is {media:?}: {self}");
        let problem = self.json();
        assert_eq!(problem["status"], status, "the body has another status: {self}");
        for field_name in ["type", "title", "code", "detail"] {
            let text = problem[field_name].as_str().unwrap_or_default();
            assert!(!text.is_empty(), "field {field_name:?} is missing: {self}");
        }
        problem
    }

    /// Asserts a `400` whose detail mentions `field`, and returns the problem document.
    #[track_caller]
    pub fn invalid_field(&self, field: &str) -> Value {
        let problem = self.problem(400);
        let detail = problem["detail"].as_str().unwrap_or_default();
        assert!(detail.contains(field), "the detail does not name {field:?}: {self}");
        problem
    }
}

impl std::fmt::Display for Response {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}\n  → {} {}", self.request, self.status, shortened(&self.text))
    }
}
