//! Lets a cluster test survive an election that it did not plan. On a busy machine, a leader can
//! miss its heartbeats at any time.
//!
//! Invariant: a request is sent again only while a fault is injected, after the term has changed,
//! or after a measured stall of the machine. Any other temporary error is an outage, and fails the
//! test. A test that expects a 503 or a 504 sees the first response.

use crate::wait::has_stalled_since;
use crate::{Client, Response, wait_until};
use serde_json::Value;
use std::borrow::Cow;
use std::fmt::Display;
use std::time::{Duration, Instant};

/// Long enough for several elections on a busy machine.
const ELECTED_WITHIN: Duration = Duration::from_secs(30);

/// An election that explains an error ends within this time.
const NEW_TERM_WITHIN: Duration = Duration::from_secs(5);

/// A node's default request timeout. A stall explains an error only if it ended within this time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The last path segments of the `POST` routes that are idempotent.
const IDEMPOTENT: [&str; 8] =
    ["grabs", "settle", "confirm", "cancel", "promotions", "stop", "resume", "drain"];

/// A request to a cluster that got a temporary error and can be sent again.
#[derive(Debug, Clone)]
pub(crate) struct Resend {
    pub(super) client: Client,
    pub(super) method: String,
    pub(super) path: String,
    pub(super) media: String,
    pub(super) body: Option<Vec<u8>>,
}

/// Whether a request can be sent again after this status. A 503 has changed nothing, and a 504 has
/// an unknown outcome.
pub(super) fn can_resend(method: &str, path: &str, status: u16) -> bool {
    let route = path.split('?').next().unwrap_or_default();
    let verb = route.rsplit('/').next().unwrap_or_default();
    let is_idempotent = method == "GET" || method == "POST" && IDEMPOTENT.contains(&verb);
    status == 503 || status == 504 && is_idempotent
}

impl Client {
    /// Asserts that an injected fault, an election or a stall explains this temporary error. A
    /// stalled disk delays commits, but not heartbeats, so it causes no election.
    #[track_caller]
    pub fn assert_disturbed(&self, error: &dyn Display) {
        if self.disturbances.has_fault() {
            return;
        }
        let what = format!("an election explains this error, as no fault is injected: {error}");
        let sent_at = Instant::now().checked_sub(REQUEST_TIMEOUT);
        wait_until(NEW_TERM_WITHIN, &what, || {
            if sent_at.is_some_and(has_stalled_since) {
                return Ok(());
            }
            let status = self.cluster_status()?;
            let is_explained = self.disturbances.has_new_term(&status);
            is_explained.then_some(()).ok_or("the term is unchanged".to_owned())
        });
    }

    fn cluster_status(&self) -> Result<Value, String> {
        match self.try_get("/v1/cluster") {
            Ok(response) if response.status == 200 => Ok(response.json()),
            Ok(response) => Err(response.to_string()),
            Err(error) => Err(error.to_string()),
        }
    }
}

impl Response {
    /// This response, or the response to a retry if a fault or an election caused a temporary
    /// error.
    #[track_caller]
    pub fn after_retries(&self) -> Cow<'_, Self> {
        let Some(request) = &self.resend else {
            return Cow::Borrowed(self);
        };

        let client = &request.client;
        client.assert_disturbed(self);
        eprintln!("retrying after a temporary error: {self}");

        let response = wait_until(ELECTED_WITHIN, "a definite response", || {
            let Resend { method, path, .. } = &**request;
            let body = request.body.clone();
            match client.try_send(method, path, &request.media, body) {
                Ok(response) if response.resend.is_none() => Ok(response),
                Ok(response) => Err(response.to_string()),
                Err(error) => Err(error.to_string()),
            }
        });

        if let Ok(status) = client.cluster_status() {
            client.disturbances.on_working(&status);
        }
        Cow::Owned(response)
    }
}

#[cfg(test)]
mod tests {
    use super::can_resend;

    #[test]
    fn only_an_idempotent_request_is_sent_again_after_an_unknown_outcome() {
        assert!(can_resend("POST", "/v1/orders/o-1/confirm?promotion_id=A", 504));
        assert!(can_resend("GET", "/v1/promotions/A", 504));
        assert!(can_resend("PATCH", "/v1/promotions/A", 503));
        assert!(!can_resend("PATCH", "/v1/promotions/A", 504));
        assert!(!can_resend("POST", "/v1/grabs", 429));
    }
}
