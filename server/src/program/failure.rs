//! The ways a command can fail. Invariant: each kind has one documented exit code.

use serde_json::Value;

use super::terminal::{cell, printable};

/// Exit code of a usage error.
pub(crate) const USAGE: u8 = 2;

/// Exit code of a server error or a local error.
pub(crate) const SERVER: u8 = 5;

/// Advice for a request whose outcome is unknown.
const UNKNOWN_OUTCOME_ADVICE: &str = "; repeat the same command to find out";

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// A business rule refused the request: exit code 1.
    #[error("{0}")]
    Refused(String),
    /// A usage error or an invalid value: exit code 2.
    #[error("{0}")]
    Usage(String),
    /// No connection: exit code 3.
    #[error("{0}")]
    Connect(String),
    /// Not allowed: exit code 4.
    #[error("{0}")]
    Unauthorised(String),
    /// The server, the disk or this machine failed: exit code 5.
    #[error("{0}")]
    Server(String),
    /// Unhealthy, or a check found something: exit code 6.
    #[error("{0}")]
    Check(String),
    /// The stdout pipe was closed (`qiang … | head`). Not an error: exit code 0.
    #[error("the output pipe was closed")]
    ReaderGone,
}

impl Failure {
    /// The process's exit code.
    pub fn exit_code(&self) -> u8 {
        match self {
            Failure::ReaderGone => 0,
            Failure::Refused(_) => 1,
            Failure::Usage(_) => USAGE,
            Failure::Connect(_) => 3,
            Failure::Unauthorised(_) => 4,
            Failure::Server(_) => SERVER,
            Failure::Check(_) => 6,
        }
    }

    /// Adds the unknown-outcome advice, for a write request that was sent but got no response.
    pub(crate) fn maybe_applied(self) -> Self {
        match self {
            Failure::Server(reason) => Failure::Server(format!(
                "{reason}; it may have been done{UNKNOWN_OUTCOME_ADVICE}"
            )),
            failure => failure,
        }
    }

    /// Continues the advice for an unknown outcome with what applies to one command.
    pub(crate) fn with_outcome_advice(self, advice: &str) -> Self {
        match self {
            Failure::Server(reason) if reason.ends_with(UNKNOWN_OUTCOME_ADVICE) => {
                Failure::Server(format!("{reason}, {advice}"))
            }
            failure => failure,
        }
    }

    /// Whether this is an [error response](Failure::from_problem) with exactly this `code`.
    pub(crate) fn has_code(&self, code: &str) -> bool {
        self.to_string().contains(&format!(" ({code})"))
    }

    /// Converts an error response. The message is its `detail`, followed by its stable `code`.
    pub(crate) fn from_problem(status: u16, body: &[u8]) -> Self {
        let problem: Option<Value> = serde_json::from_slice(body).ok();
        let text = |field: &str| {
            let value = problem.as_ref()?.get(field)?;
            value.as_str().map(printable)
        };
        let code = text("code").unwrap_or_else(|| format!("status {status}"));
        let reason = text("detail").or_else(|| text("title"));
        let reason = reason.unwrap_or_else(|| "the server gave no reason".to_owned());
        let orders = problem.as_ref().and_then(orders_in).unwrap_or_default();
        let mut message = format!("{reason}{orders} ({code})");
        if code == "outcome_unknown" {
            message.push_str(UNKNOWN_OUTCOME_ADVICE);
        }
        if status == 401 {
            message.push_str("; give one with --token or QIANG_TOKEN");
        }
        match status {
            // A promotion's rate limit is a business rule, whereas `overloaded` is a server error.
            429 if code == "rate_limited" => Failure::Refused(message),
            400 | 405 | 413..=415 | 431 => Failure::Usage(message),
            401 | 403 => Failure::Unauthorised(message),
            408 | 429 | 500.. => Failure::Server(message),
            // qiang refuses requests with specific error codes. A generic or missing code therefore
            // comes from a gateway, another service, or an older node.
            _ if code == "not_found" || text("code").is_none() => Failure::Server(message),
            _ => Failure::Refused(message),
        }
    }
}

/// A message suffix that names the orders which caused a refusal.
fn orders_in(problem: &Value) -> Option<String> {
    if let Some(orders) = problem["orders"].as_array().filter(|ids| !ids.is_empty()) {
        let orders: Vec<String> = orders.iter().map(cell).collect();
        return Some(format!("; held by {}", orders.join(", ")));
    }
    let order = &problem["order"];
    let item = |item: &Value| {
        format!(
            "{}:{}",
            cell(&item["promotion_id"]),
            cell(&item["quantity"])
        )
    };
    let items: Vec<String> = order["items"].as_array()?.iter().map(item).collect();
    let (pin, items) = (cell(&order["pin"]), items.join(" "));
    Some(format!("; it is {items} for {pin}"))
}

/// A write to stdout fails either because the pipe was closed or because of an I/O error.
impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::BrokenPipe {
            Failure::ReaderGone
        } else {
            Failure::Server(format!("cannot write the output: {error}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code_of(status: u16, code: &str) -> u8 {
        let body = format!(r#"{{"code":"{code}","detail":"d"}}"#);
        Failure::from_problem(status, body.as_bytes()).exit_code()
    }

    #[test]
    fn every_error_response_has_its_documented_exit_code() {
        assert_eq!(code_of(409, "sold_out"), 1);
        assert_eq!(code_of(404, "promotion_not_found"), 1);
        assert_eq!(code_of(422, "order_mismatch"), 1);
        assert_eq!(code_of(429, "rate_limited"), 1);
        assert_eq!(code_of(400, "invalid"), 2);
        assert_eq!(code_of(401, "unauthorised"), 4);
        assert_eq!(code_of(403, "forbidden"), 4);
        assert_eq!(code_of(429, "overloaded"), 5);
        assert_eq!(code_of(503, "unavailable"), 5);
        assert_eq!(code_of(504, "outcome_unknown"), 5);
        assert_eq!(code_of(500, "internal"), 5);
        assert_eq!(code_of(404, "not_found"), 5);
        assert_eq!(Failure::from_problem(404, b"<html>").exit_code(), 5);
    }

    #[test]
    fn only_an_unknown_outcome_gets_the_advice_of_its_command() {
        let unknown = || Failure::from_problem(504, br#"{"code":"outcome_unknown"}"#);
        assert!(!unknown().to_string().contains("promo"));
        let advised = |failure: Failure| failure.with_outcome_advice("or ask").to_string();
        assert!(advised(unknown()).ends_with("to find out, or ask"));
        assert!(!advised(Failure::from_problem(503, b"")).contains("or ask"));
    }

    #[test]
    fn a_problem_is_printed_with_its_detail_and_code() {
        let body = br#"{"code":"sold_out","detail":"0 of A remain, 2 asked"}"#;
        let failure = Failure::from_problem(409, body);
        assert_eq!(failure.to_string(), "0 of A remain, 2 asked (sold_out)");
        let failure = Failure::from_problem(502, b"<html>");
        assert_eq!(
            failure.to_string(),
            "the server gave no reason (status 502)"
        );
    }

    #[test]
    fn a_code_is_not_confused_with_a_longer_code_or_with_the_detail() {
        let body = br#"{"code":"promotion_not_found","detail":"no promotion other_history"}"#;
        let failure = Failure::from_problem(404, body);
        assert!(failure.has_code("promotion_not_found"));
        assert!(!failure.has_code("not_found") && !failure.has_code("other_history"));
    }

    #[test]
    fn a_refusal_names_the_orders_that_caused_it() {
        let reason = |body: &str| Failure::from_problem(409, body.as_bytes()).to_string();
        assert_eq!(
            reason(r#"{"code":"pin_limit","detail":"no","orders":["o-1","o-2"]}"#),
            "no; held by o-1, o-2 (pin_limit)"
        );
        let order = r#"{"pin":"bob","items":[{"promotion_id":"A","quantity":2}]}"#;
        assert_eq!(
            reason(&format!(r#"{{"code":"c","detail":"no","order":{order}}}"#)),
            "no; it is A:2 for bob (c)"
        );
    }

    #[test]
    fn a_closed_pipe_is_not_an_error() {
        let broken = std::io::Error::from(std::io::ErrorKind::BrokenPipe);
        assert_eq!(Failure::from(broken).exit_code(), 0);
        let full = std::io::Error::from(std::io::ErrorKind::StorageFull);
        assert_eq!(Failure::from(full).exit_code(), 5);
    }
}
