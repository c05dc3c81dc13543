//! The ways a command can fail. Invariant: each kind has one documented exit code.

use serde_json::Value;

use super::terminal::{cell, printable};

pub const USAGE: u8 = 2;

/// Exit code of a server error or a local error.
pub const SERVER: u8 = 5;

/// In every error response from a node, the field `type` starts with this prefix.
const TYPE_PREFIX: &str = "urn:problem-type:qiang:";

const UNKNOWN_OUTCOME_ADVICE: &str = "; repeat the same command to find out";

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
    /// This binary is too old for the cluster, so a retry cannot help: exit code 5.
    #[error("{0}")]
    Outdated(String),
    /// Unhealthy, or a check found something: exit code 6.
    #[error("{0}")]
    Check(String),
    /// The stdout pipe was closed (`qiang … | head`). Not an error: exit code 0.
    #[error("the output pipe was closed")]
    ReaderGone,
}

impl Failure {
    pub fn exit_code(&self) -> u8 {
        match self {
            Failure::ReaderGone => 0,
            Failure::Refused(_) => 1,
            Failure::Usage(_) => USAGE,
            Failure::Connect(_) => 3,
            Failure::Unauthorised(_) => 4,
            Failure::Server(_) | Failure::Outdated(_) => SERVER,
            Failure::Check(_) => 6,
        }
    }

    /// Adds the unknown-outcome advice, for a write request that was sent but got no response.
    pub(crate) fn maybe_applied(self) -> Self {
        match self {
            Failure::Server(reason) => {
                Failure::Server(format!("{reason}; it may have been done{UNKNOWN_OUTCOME_ADVICE}"))
            }
            failure => failure,
        }
    }

    /// If the failure reports an unknown outcome, appends the command's own `advice`.
    #[must_use]
    pub fn with_outcome_advice(self, advice: &str) -> Self {
        match self {
            Failure::Server(reason) if reason.ends_with(UNKNOWN_OUTCOME_ADVICE) => {
                Failure::Server(format!("{reason}, {advice}"))
            }
            failure => failure,
        }
    }

    /// Whether this is an [error response](Failure::from_problem) with exactly this `code`.
    pub fn has_code(&self, code: &str) -> bool {
        self.to_string().contains(&format!(" ({code})"))
    }

    /// Converts an error response. The message is its `detail`, followed by its stable `code`. A
    /// gateway's error always becomes `Server`, because a node may have executed the request.
    pub fn from_problem(status: u16, body: &[u8]) -> Self {
        let problem: Value = serde_json::from_slice(body).unwrap_or_default();
        let text = |field: &str| problem[field].as_str().map(printable);
        let reason = ["detail", "title", "message"]
            .into_iter()
            .find_map(text)
            .unwrap_or_else(|| "the server gave no reason".to_owned());

        let Some(code) = code_from_node(&problem).map(printable) else {
            return Failure::Server(format!("{reason} (status {status}, not from a qiang node)"));
        };

        let orders = orders_in(&problem).unwrap_or_default();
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
            // An older node lacks the route.
            _ if code == "not_found" => Failure::Server(message),
            _ => Failure::Refused(message),
        }
    }
}

/// The `code` of a node's error response. `None` for a gateway's, even if it has a `code` field.
pub(crate) fn code_from_node(problem: &Value) -> Option<&str> {
    let is_from_node = problem["type"].as_str()?.starts_with(TYPE_PREFIX);
    if is_from_node { problem["code"].as_str() } else { None }
}

/// A message suffix that names the orders which caused a refusal.
fn orders_in(problem: &Value) -> Option<String> {
    if let Some(orders) = problem["orders"].as_array().filter(|ids| !ids.is_empty()) {
        let orders: Vec<String> = orders.iter().map(cell).collect();
        return Some(format!("; held by {}", orders.join(", ")));
    }

    if let Some(cents) = problem["total_cents"].as_u64() {
        let id = cell(&problem["promotion_id"]);
        let currency = cell(&problem["currency"]);
        return Some(format!("; the right total is {id}:{cents}:{currency}"));
    }

    let order = &problem["order"];
    let item =
        |item: &Value| format!("{}:{}", cell(&item["promotion_id"]), cell(&item["quantity"]));
    let items = order["items"].as_array()?.iter().map(item).collect::<Vec<_>>().join(" ");
    let pin = cell(&order["pin"]);

    // A returned order still lists the items that it last held.
    Some(if order["state"] == "returned" {
        format!("; the order of {pin} holds nothing")
    } else {
        format!("; it is {items} for {pin}")
    })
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

    /// A node's error response with these fields.
    fn from_node(status: u16, fields: &str) -> Failure {
        let body = format!(r#"{{"type":"urn:problem-type:qiang:x",{fields}}}"#);
        Failure::from_problem(status, body.as_bytes())
    }

    fn code_of(status: u16, code: &str) -> u8 {
        from_node(status, &format!(r#""code":"{code}","detail":"d""#)).exit_code()
    }

    #[test]
    fn the_error_of_a_gateway_is_no_refusal_whatever_its_status_and_code() {
        let body = br#"{"type":"about:blank","code":"flows_forgotten","message":"no route"}"#;
        for status in [400, 401, 403, 404, 409, 410, 429, 503] {
            let failure = Failure::from_problem(status, body);
            assert_eq!(failure.exit_code(), SERVER, "{failure}");
            assert!(!failure.has_code("flows_forgotten"), "{failure}");
            assert!(failure.to_string().starts_with("no route"), "{failure}");
        }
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
        let unknown = || from_node(504, r#""code":"outcome_unknown""#);
        assert!(!unknown().to_string().contains("promo"));
        let advised = |failure: Failure| failure.with_outcome_advice("or ask").to_string();
        assert!(advised(unknown()).ends_with("to find out, or ask"));
        assert!(!advised(Failure::from_problem(503, b"")).contains("or ask"));
    }

    #[test]
    fn a_problem_is_printed_with_its_detail_and_code() {
        let failure = from_node(409, r#""code":"sold_out","detail":"0 of A remain, 2 asked""#);
        assert_eq!(failure.to_string(), "0 of A remain, 2 asked (sold_out)");
        let failure = Failure::from_problem(502, b"<html>");
        assert_eq!(
            failure.to_string(),
            "the server gave no reason (status 502, not from a qiang node)"
        );
    }

    #[test]
    fn a_code_is_not_confused_with_a_longer_code_or_with_the_detail() {
        let body = r#""code":"promotion_not_found","detail":"no promotion other_history""#;
        let failure = from_node(404, body);
        assert!(failure.has_code("promotion_not_found"));
        assert!(!failure.has_code("not_found") && !failure.has_code("other_history"));
    }

    #[test]
    fn a_refusal_names_the_orders_that_caused_it() {
        let reason = |fields: &str| from_node(409, fields).to_string();
        assert_eq!(
            reason(r#""code":"pin_limit","detail":"no","orders":["o-1","o-2"]"#),
            "no; held by o-1, o-2 (pin_limit)"
        );
        let order = r#"{"pin":"bob","items":[{"promotion_id":"A","quantity":2}]}"#;
        assert_eq!(
            reason(&format!(r#""code":"c","detail":"no","order":{order}"#)),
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
