//! Explains why a webhook request failed, and reads the receiver's `Retry-After`.

use std::error::Error;
use std::time::Duration;

use hyper::header::RETRY_AFTER;
use hyper::{HeaderMap, StatusCode};
use hyper_util::client::legacy;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use qiang_raft::peer::explain_refused_certificate;

/// A request that the receiver has not accepted.
pub(super) struct FailedAttempt {
    pub(super) why: String,
    /// The delay that the receiver asks for.
    pub(super) retry_after: Duration,
    pub(super) kind: FailureKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FailureKind {
    /// The receiver may accept other changes.
    Rejection,
    /// The receiver is down or overloaded.
    Outage,
    /// An outage in which the receiver accepts only some requests, whatever their content.
    RateLimit,
}

impl FailedAttempt {
    pub(super) fn with_response(status: StatusCode, headers: &HeaderMap) -> Self {
        let status = status.as_u16();
        let retry_after = retry_after(headers, Timestamp::now());
        let kind = match status {
            429 => FailureKind::RateLimit,
            // A CDN sends 520 to 530 if it cannot reach the server behind it.
            408 | 502..=504 | 520..=530 => FailureKind::Outage,
            _ if !retry_after.is_zero() => FailureKind::Outage,
            _ => FailureKind::Rejection,
        };
        FailedAttempt { why: format!("it responded with {status}"), retry_after, kind }
    }

    pub(super) fn without_response(why: String) -> Self {
        FailedAttempt { why, retry_after: Duration::ZERO, kind: FailureKind::Outage }
    }

    #[cfg(test)]
    pub(super) fn with_status(status: u16) -> Self {
        Self::with_response(StatusCode::from_u16(status).unwrap(), &HeaderMap::new())
    }
}

/// The delay that a response asks for: a number of seconds, or the time until an HTTP date. Zero if
/// the header is absent, invalid or in the past.
fn retry_after(headers: &HeaderMap, now: Timestamp) -> Duration {
    let delay = |text: &str| {
        let until = || DateTimeParser::new().parse_timestamp(text).ok();
        let seconds = text.parse().ok().map(Duration::from_secs);
        seconds.or_else(|| until()?.duration_since(now).try_into().ok())
    };
    headers.get(RETRY_AFTER).and_then(|text| text.to_str().ok()).and_then(delay).unwrap_or_default()
}

/// Why a request got no response. hyper's own message names only the stage that failed.
pub(super) fn cause_of(error: &legacy::Error) -> String {
    if let Some(why) = explain_refused_certificate(error, "--webhook-ca") {
        return format!("cannot connect: {why}");
    }

    let causes: Vec<String> = std::iter::successors(error.source(), |cause| (*cause).source())
        .map(ToString::to_string)
        .collect();
    let stage = if error.is_connect() { "cannot connect" } else { "it sent no response" };
    let cause = if causes.is_empty() { error.to_string() } else { causes.join(": ") };
    format!("{stage}: {cause}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_a_number_of_seconds_or_a_date() {
        let now = "2026-06-18T00:00:00Z".parse().unwrap();
        for (text, seconds) in [
            ("120", 120),
            ("Thu, 18 Jun 2026 00:01:30 GMT", 90),
            ("Wed, 17 Jun 2026 00:00:00 GMT", 0),
            ("-1", 0),
            ("soon", 0),
        ] {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, text.parse().unwrap())]);
            assert_eq!(retry_after(&headers, now).as_secs(), seconds, "{text}");
        }
    }
}
