//! The ids that a client uses to trace a request: `X-Request-Id`, and the trace id of
//! [`traceparent`](https://www.w3.org/TR/trace-context/#traceparent-header).
//!
//! Invariant: an id is short printable ASCII, so it is safe in a header and in a log line. Any
//! other value is ignored, and never fails the request.

use hyper::HeaderMap;
use hyper::header::HeaderValue;
use qiang_api::reply::response::{Reply, is_printable};
use tracing::Span;

pub(crate) const REQUEST_ID: &str = "x-request-id";
pub(crate) const TRACEPARENT: &str = "traceparent";

/// The response header with the trace id.
const TRACE_ID: &str = "x-trace-id";

/// Maximum length of a request id. Gateways generate ids of 32 to 64 bytes, and some join several.
const REQUEST_ID_BYTES_MAX: usize = 200;

/// The valid ids that a request carries. They are borrowed if the response is written at once.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RequestIds<Text = Box<str>> {
    pub(crate) request_id: Option<Text>,
    pub(crate) trace_id: Option<Text>,
}

impl<'a> RequestIds<&'a str> {
    /// Parses the values of the two headers.
    #[inline]
    pub(crate) fn parse(request_id: Option<&'a [u8]>, traceparent: Option<&'a [u8]>) -> Self {
        RequestIds {
            request_id: request_id.and_then(parse_request_id),
            trace_id: traceparent.and_then(parse_trace_id),
        }
    }

    #[inline]
    pub(crate) fn into_owned(self) -> RequestIds {
        RequestIds {
            request_id: self.request_id.map(Box::from),
            trace_id: self.trace_id.map(Box::from),
        }
    }
}

impl<Text: AsRef<str>> RequestIds<Text> {
    /// Adds the ids to a response.
    pub(crate) fn echo(&self, reply: &mut Reply) {
        if let Some(id) = &self.request_id {
            reply.add_header(REQUEST_ID, id.as_ref());
        }
        if let Some(id) = &self.trace_id {
            reply.add_header(TRACE_ID, id.as_ref());
        }
    }
}

impl RequestIds {
    /// Parses and copies the values of the two headers.
    #[inline]
    pub(crate) fn new(request_id: Option<&[u8]>, traceparent: Option<&[u8]>) -> Self {
        RequestIds::parse(request_id, traceparent).into_owned()
    }

    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let value = |name: &str| headers.get(name).map(HeaderValue::as_bytes);
        Self::new(value(REQUEST_ID), value(TRACEPARENT))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.request_id.is_none() && self.trace_id.is_none()
    }

    /// Logs that the request failed with status 500. If the client sent no request id, one is
    /// generated, so that the response can always be matched with the log message.
    #[cold]
    pub(crate) fn log_internal_error(&mut self, route: &str) {
        let generate = || hex::encode(rand::random::<[u8; 16]>()).into();
        self.request_id.get_or_insert_with(generate);

        let _in_span = self.span().entered();
        tracing::error!(route, "a request failed with an internal error");
    }

    /// A span that adds the ids to every log message written within it.
    pub(crate) fn span(&self) -> Span {
        match (self.request_id.as_deref(), self.trace_id.as_deref()) {
            (None, None) => Span::none(),
            // Use the error level, so that the span is enabled whenever a message is logged.
            (request_id, trace_id) => tracing::error_span!("request", request_id, trace_id),
        }
    }
}

fn parse_request_id(value: &[u8]) -> Option<&str> {
    let is_valid = (1..=REQUEST_ID_BYTES_MAX).contains(&value.len()) && is_printable(value);
    if is_valid { str::from_utf8(value).ok() } else { None }
}

/// Parses `VERSION-TRACE-PARENT-FLAGS`. Versions after `00` may append further fields.
fn parse_trace_id(value: &[u8]) -> Option<&str> {
    let mut fields = str::from_utf8(value).ok()?.split('-');
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let mut hex = |digits: usize| {
        let field = fields.next()?;
        (field.len() == digits && field.bytes().all(is_digit)).then_some(field)
    };

    let version = hex(2)?;
    let trace = hex(32)?;
    let parent = hex(16)?;
    let _flags = hex(2)?;

    let is_zero = |id: &str| id.bytes().all(|digit| digit == b'0');
    let is_invalid = version == "ff"
        || is_zero(trace)
        || is_zero(parent)
        || version == "00" && fields.next().is_some();
    (!is_invalid).then_some(trace)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

    #[test]
    fn only_a_valid_traceparent_has_a_trace_id() {
        for (value, is_valid) in [
            (format!("00-{TRACE}-00f067aa0ba902b7-01"), true),
            (format!("01-{TRACE}-00f067aa0ba902b7-00-more"), true),
            (format!("00-{TRACE}-00f067aa0ba902b7-01-more"), false),
            (format!("ff-{TRACE}-00f067aa0ba902b7-01"), false),
            (format!("00-{TRACE}-0000000000000000-01"), false),
            (format!("00-{}-00f067aa0ba902b7-01", "0".repeat(32)), false),
            (format!("00-{}-00f067aa0ba902b7-01", &TRACE[1..]), false),
            (format!("00-{TRACE}-00F067AA0BA902B7-01"), false),
            (format!("00-{TRACE}"), false),
            (String::new(), false),
        ] {
            let found = parse_trace_id(value.as_bytes());
            assert_eq!(found, is_valid.then_some(TRACE), "{value}");
        }
    }

    #[test]
    fn a_message_within_the_span_has_the_ids_at_every_log_level() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt()
            .with_max_level(tracing::Level::ERROR)
            .with_ansi(false)
            .with_writer(file.reopen().unwrap())
            .finish();
        let traceparent = format!("00-{TRACE}-00f067aa0ba902b7-01");
        let ids = RequestIds::new(Some(b"r-1"), Some(traceparent.as_bytes()));
        tracing::subscriber::with_default(subscriber, || {
            ids.span().in_scope(|| tracing::error!("cannot read"));
        });
        let line = std::fs::read_to_string(&file).unwrap();
        let expected = format!("request{{request_id=\"r-1\" trace_id=\"{TRACE}\"}}");
        assert!(line.contains(&expected), "{line}");
    }

    #[test]
    fn a_request_id_is_short_printable_ascii() {
        let longest = "x".repeat(REQUEST_ID_BYTES_MAX);
        for valid in ["1", "Root=1-67;\"a b\"", &longest] {
            assert_eq!(parse_request_id(valid.as_bytes()), Some(valid));
        }
        for invalid in ["", "a\tb", "a\u{1b}[0m", "请求", &format!("{longest}x")] {
            assert_eq!(parse_request_id(invalid.as_bytes()), None, "{invalid}");
        }
    }
}
