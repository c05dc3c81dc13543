//! HTTP responses: status, body and the headers that the API defines.
//!
//! Invariant: unless a response is streamed, its complete body is in memory, so it has a
//! `Content-Length`.

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{Response, StatusCode};
use serde::Serialize;
use smallvec::SmallVec;
use tokio::sync::mpsc;

use super::json_writer::write_number;
use super::streamed::{Block, ReplyBody};
use crate::Problem;

/// The header with the history id, which identifies the change feed. The id changes after a
/// restore.
pub const HISTORY: &str = "qiang-history";

/// The header with the cursor to resume from. It is set when a scan of flows reaches its limit.
pub const NEXT: &str = "qiang-next";

/// The header with the leader's address, set when the responding node is not the leader.
const LEADER: &str = "qiang-leader";

/// The value of a header, in printable ASCII. An entity tag, a time or a usual request id needs no
/// allocation.
pub type HeaderText = SmallVec<u8, 32>;

/// Headers with their lower-case names.
pub type ComputedHeaders = Vec<(&'static str, HeaderText)>;

/// The result of a route handler.
pub type ApiResult = Result<Reply, Problem>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Media {
    Json,
    Problem,
    Ndjson,
    OpenMetrics,
    Text,
    Csv,
    Bytes,
    EventStream,
    Html,
    Css,
    JavaScript,
    Svg,
}

impl Media {
    fn content_type(self) -> &'static str {
        match self {
            Media::Json => "application/json",
            Media::Problem => "application/problem+json",
            Media::Ndjson => "application/x-ndjson",
            Media::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Media::Text => "text/plain; charset=utf-8",
            Media::Csv => "text/csv; charset=utf-8",
            Media::Bytes => "application/octet-stream",
            Media::EventStream => "text/event-stream",
            Media::Html => "text/html; charset=utf-8",
            Media::Css => "text/css; charset=utf-8",
            Media::JavaScript => "text/javascript; charset=utf-8",
            Media::Svg => "image/svg+xml",
        }
    }
}

#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    /// The metric label: the error code, or a label for success.
    pub code: &'static str,
    pub media: Media,
    pub body: Bytes,
    /// A streamed body, which replaces `body`.
    pub streamed: Option<mpsc::Receiver<Block>>,
    pub retry_after_s: Option<u64>,
    pub allow: Option<&'static str>,
    /// Extra headers, with lower-case names.
    pub headers: &'static [(&'static str, &'static str)],
    /// Extra headers whose values depend on the request.
    pub computed_headers: ComputedHeaders,
    /// The id of the change feed, in responses about flows.
    pub history: Option<HeaderValue>,
    /// The leader's HTTP address, if another node is the leader.
    pub leader: Option<HeaderValue>,
    /// Whether to close the connection after this response.
    pub close: bool,
}

impl Reply {
    pub fn new(status: u16, media: Media, body: impl Into<Bytes>) -> Self {
        Reply {
            status,
            code: "ok",
            media,
            body: body.into(),
            streamed: None,
            retry_after_s: None,
            allow: None,
            headers: &[],
            computed_headers: Vec::new(),
            history: None,
            leader: None,
            close: false,
        }
    }

    pub fn streamed(status: u16, media: Media, body: mpsc::Receiver<Block>) -> Self {
        Reply { streamed: Some(body), ..Self::new(status, media, Bytes::new()) }
    }

    /// A response with `value` as its JSON body.
    pub fn json(status: u16, value: &impl Serialize) -> Self {
        let body = serde_json::to_vec(value)
            .expect("writing to memory cannot fail, and all keys are strings");
        Self::new(status, Media::Json, body)
    }

    /// Adds a header. `name` must be in lower case, and `value` must be printable ASCII.
    pub fn add_header(&mut self, name: &'static str, value: &str) {
        assert!(is_printable(value.as_bytes()), "the value is printable ASCII");
        self.computed_headers.push((name, value.as_bytes().into()));
    }

    pub fn into_response(self) -> Response<ReplyBody> {
        let mut response = Response::new(());
        *response.status_mut() = self.http_status();

        let headers = response.headers_mut();
        if let Some(content_type) = self.content_type() {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        }
        self.each_header(|name, value| {
            let value = HeaderValue::from_bytes(value).expect("the value is printable ASCII");
            headers.insert(HeaderName::from_static(name), value);
        });

        response.map(|()| match self.streamed {
            Some(streamed) => ReplyBody::Streamed(streamed),
            None => ReplyBody::Buffered(Full::new(self.body)),
        })
    }

    /// Appends the response in the same wire format as hyper, using `body` instead of `self.body`.
    /// `date` is the value of the `Date` header.
    pub fn write(&self, date: &str, body: &[u8], out: &mut Vec<u8>) {
        // Nearly all responses start with these bytes. Copying a constant needs no function call.
        if (self.status, self.media) == (200, Media::Json) {
            out.extend_from_slice(b"HTTP/1.1 200 OK\r\ncontent-type: application/json");
        } else if (self.status, self.media) == (409, Media::Problem) {
            out.extend_from_slice(
                b"HTTP/1.1 409 Conflict\r\ncontent-type: application/problem+json",
            );
        } else {
            self.write_status_and_type(out);
        }

        self.each_header(|name, value| write_header(name, value, out));
        // In a 304, the length would have to be that of the body that the client already has.
        if self.status != 304 {
            out.extend_from_slice(b"\r\ncontent-length: ");
            write_number(body.len() as u64, out);
        }

        out.extend_from_slice(b"\r\ndate: ");
        out.extend_from_slice(date.as_bytes());
        out.extend_from_slice(b"\r\n\r\n");
        out.extend_from_slice(body);
    }

    fn write_status_and_type(&self, out: &mut Vec<u8>) {
        let status = self.http_status();
        out.extend_from_slice(b"HTTP/1.1 ");
        out.extend_from_slice(status.as_str().as_bytes());
        out.push(b' ');
        out.extend_from_slice(status.canonical_reason().unwrap_or_default().as_bytes());

        if let Some(content_type) = self.content_type() {
            write_header("content-type", content_type.as_bytes(), out);
        }
    }

    fn content_type(&self) -> Option<&'static str> {
        (!matches!(self.status, 204 | 304)).then(|| self.media.content_type())
    }

    fn http_status(&self) -> StatusCode {
        StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    /// Calls `put` for every header except `Content-Type`, `Content-Length` and `Date`. It passes
    /// plain bytes, because the fast path only copies them.
    fn each_header(&self, mut put: impl FnMut(&'static str, &[u8])) {
        if let Some(seconds) = self.retry_after_s {
            put("retry-after", seconds.to_string().as_bytes());
        }
        if let Some(allow) = self.allow {
            put("allow", allow.as_bytes());
        }
        if self.status == 401 {
            put("www-authenticate", b"Bearer");
        }

        for (name, value) in self.headers {
            put(name, value.as_bytes());
        }
        for (name, value) in &self.computed_headers {
            put(name, value);
        }

        if let Some(history) = &self.history {
            put(HISTORY, history.as_bytes());
        }
        if let Some(leader) = &self.leader {
            put(LEADER, leader.as_bytes());
        }

        if self.close {
            put("connection", b"close");
        }
    }
}

/// Whether `text` is printable ASCII, and so is safe in a header and in a log line.
#[inline]
pub fn is_printable(text: &[u8]) -> bool {
    // Unlike `all`, `fold` has no early exit, so the compiler can vectorize the loop.
    text.iter().fold(true, |all, byte| all & matches!(byte, b' '..=b'~'))
}

/// Ends the current line, and appends a header.
#[inline]
fn write_header(name: &str, value: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(b"\r\n");
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b": ");
    out.extend_from_slice(value);
}
