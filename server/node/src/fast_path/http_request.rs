//! Parses sale requests, batches and availability reads in the form that typical clients send.
//!
//! Invariant: hyper would interpret every request accepted here in the same way. Anything unusual
//! is left to hyper.

use std::mem::MaybeUninit;

use hyper::Method;
use qiang_api::Route;

use crate::access_log::request_ids::{REQUEST_ID, TRACEPARENT};
use crate::auth::host::HostCache;
use crate::auth::{Caller, SEC_FETCH_SITE};
use crate::serving::sale::{REQUEST_BYTES_MAX, is_for_fast_path, needs_hyper};

/// How the request line of a sale request starts.
const POST_START: &[u8] = b"POST /v1/";
const GET_START: &[u8] = b"GET /v1/";

/// Maximum number of headers on the fast path. Clients and gateways normally send fewer.
const HEADERS_MAX: usize = 32;

/// What the start of a connection's input contains.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a box would cost an allocation per request")]
pub(super) enum HttpParse<'a> {
    /// A complete sale request.
    Sale(HttpRequest<'a>),
    /// An incomplete request that may be a sale request.
    Incomplete,
    /// Any other request.
    Other,
}

/// The parts of a sale request.
#[derive(Debug)]
pub(super) struct HttpRequest<'a> {
    pub(super) method: Method,
    pub(super) route: Route<'a>,
    pub(super) query: Option<&'a str>,
    pub(super) caller: Caller<'a>,
    pub(super) request_id: Option<&'a [u8]>,
    pub(super) traceparent: Option<&'a [u8]>,
    pub(super) if_none_match: Option<&'a [u8]>,
    pub(super) body: &'a [u8],
    /// The total length in bytes, including the headers.
    pub(super) length: usize,
}

/// Parses the first request in `input`, which must not be empty.
pub(super) fn parse<'a>(input: &'a [u8], hosts: &mut HostCache) -> HttpParse<'a> {
    match read(input, hosts) {
        Some(HttpParse::Incomplete) if input.len() < REQUEST_BYTES_MAX => HttpParse::Incomplete,
        Some(HttpParse::Sale(request)) => HttpParse::Sale(request),
        _ => HttpParse::Other,
    }
}

fn read<'a>(input: &'a [u8], hosts: &mut HostCache) -> Option<HttpParse<'a>> {
    let method = if input.starts_with(POST_START) {
        Method::POST
    } else if input.starts_with(GET_START) {
        Method::GET
    } else {
        let is_cut_off = POST_START.starts_with(input) || GET_START.starts_with(input);
        return is_cut_off.then_some(HttpParse::Incomplete);
    };

    let mut headers = [MaybeUninit::uninit(); HEADERS_MAX];
    let mut request = httparse::Request::new(&mut []);
    let status = request.parse_with_uninit_headers(input, &mut headers);
    let httparse::Status::Complete(head) = status.ok()? else {
        return Some(HttpParse::Incomplete);
    };

    let target = request.path.filter(|target| is_plain_target(target))?;
    let (path, query) = match memchr::memchr(b'?', target.as_bytes()) {
        Some(at) => (&target[..at], Some(&target[at + 1..])),
        None => (target, None),
    };
    let route = Route::of(path);
    if request.version != Some(1) || !is_for_fast_path(route, &method, query) {
        return None;
    }

    let KnownHeaders { mut caller, content_length, request_id, traceparent, if_none_match } =
        read_headers(request.headers)?;

    let end = head.checked_add(content_length.unwrap_or(0))?;
    let has_unused_body = method == Method::GET && end > head;
    if end > REQUEST_BYTES_MAX || has_unused_body {
        return None;
    }

    caller.is_host_private = !hosts.is_public_name(caller.host?)?;

    Some(match input.get(head..end) {
        Some(body) => HttpParse::Sale(HttpRequest {
            method,
            route,
            query,
            caller,
            request_id,
            traceparent,
            if_none_match,
            body,
            length: end,
        }),
        None => HttpParse::Incomplete,
    })
}

/// The headers of a request that the fast path uses.
#[derive(Default)]
struct KnownHeaders<'a> {
    caller: Caller<'a>,
    content_length: Option<usize>,
    request_id: Option<&'a [u8]>,
    traceparent: Option<&'a [u8]>,
    if_none_match: Option<&'a [u8]>,
}

/// Returns `None` if a header leaves the request to hyper.
#[inline]
fn read_headers<'a>(headers: &[httparse::Header<'a>]) -> Option<KnownHeaders<'a>> {
    let mut known = KnownHeaders::default();
    for header in headers {
        let is = |name: &str| is_named(header.name, name);
        let value = header.value;

        if is("content-length") {
            if known.content_length.replace(parse_decimal(value)?).is_some() {
                return None;
            }
        } else if is("host") {
            if known.caller.host.replace(value).is_some() {
                return None;
            }
        } else if is("origin") {
            known.caller.origin.get_or_insert(value);
        } else if is("authorization") {
            known.caller.authorization.get_or_insert(value);
        } else if is(SEC_FETCH_SITE) {
            known.caller.fetch_site.get_or_insert(value);
        } else if is(REQUEST_ID) {
            known.request_id.get_or_insert(value);
        } else if is(TRACEPARENT) {
            known.traceparent.get_or_insert(value);
        } else if is("if-none-match") {
            if known.if_none_match.replace(value).is_some() {
                return None;
            }
        } else if Caller::is_proxy_header(header.name) {
            known.caller.is_proxied = true;
        } else if needs_hyper(header.name, value) {
            return None;
        }
    }

    Some(known)
}

/// Whether a request target has only characters that every URL parser treats alike.
fn is_plain_target(target: &str) -> bool {
    let is_plain = |byte: u8| matches!(byte, b'a'..=b'z' | b'?'..=b'Z' | b'$'..=b';' | b'=' | b'_' | b'~' | b'!');
    // Unlike `all`, `fold` has no early exit, so the compiler can vectorize the loop.
    target.bytes().fold(true, |all, byte| all & is_plain(byte))
}

/// Compares a valid header name with `known`, ignoring case. `known` must contain only lower-case
/// letters and hyphens. Setting bit `0x20` lowers the case of a letter, and never turns another
/// valid character into a letter or a hyphen.
#[inline]
fn is_named(name: &str, known: &str) -> bool {
    let pairs = name.bytes().zip(known.bytes());
    name.len() == known.len() && pairs.fold(0, |any, (a, b)| any | ((a | 0x20) ^ b)) == 0
}

fn parse_decimal(text: &[u8]) -> Option<usize> {
    if text.is_empty() {
        return None;
    }
    text.iter().try_fold(0_usize, |number, byte| {
        let digit = byte.is_ascii_digit().then(|| usize::from(byte - b'0'))?;
        number.checked_mul(10)?.checked_add(digit)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "POST /v1/grabs HTTP/1.1\r\nhost: test\r\n";

    fn parse(input: &[u8]) -> HttpParse<'_> {
        if input.ends_with(b"\r\n\r\n") || input.ends_with(b"}") {
            qiang_testkit::keep_for_fuzzer("http", input);
        }
        super::parse(input, &mut HostCache::default())
    }

    fn parsed(rest: &str) -> String {
        match parse(format!("{HEAD}{rest}").as_bytes()) {
            HttpParse::Sale(request) => String::from_utf8_lossy(request.body).into_owned(),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn a_grab_in_the_common_form_is_parsed() {
        let rest = "Content-Length: 2\r\nconnection: Keep-Alive\r\nauthorization: a\r\naccept: */*\r\n\r\n{}POST";
        assert_eq!(parsed(rest), "{}");
        let whole = format!("{HEAD}{rest}");
        let HttpParse::Sale(request) = parse(whole.as_bytes()) else {
            panic!("it is a grab");
        };
        assert_eq!(request.length, whole.len() - "POST".len());
        assert_eq!(request.caller.host, Some(&b"test"[..]));
        assert_eq!(request.caller.authorization, Some(&b"a"[..]));
        for cut in 1..request.length {
            let part = parse(&whole.as_bytes()[..cut]);
            assert!(matches!(part, HttpParse::Incomplete), "{cut} bytes: {part:?}");
        }
    }

    #[test]
    fn every_sale_request_is_parsed() {
        for (line, route, query) in [
            ("POST /v1/orders/a%20b/confirm", Route::OrderConfirm("a%20b"), None),
            ("POST /v1/orders/o-1/cancel", Route::OrderCancel("o-1"), None),
            ("GET /v1/orders/o:1?promotion_id=A", Route::Order("o:1"), Some("promotion_id=A")),
            ("POST /v1/batch", Route::Batch, None),
            ("GET /v1/promotions/A_1", Route::Promotion("A_1"), None),
        ] {
            let whole = format!("{line} HTTP/1.1\r\nhost: test\r\n\r\n");
            let HttpParse::Sale(request) = parse(whole.as_bytes()) else {
                panic!("{line} is a sale request");
            };
            assert_eq!((request.route, request.query), (route, query));
            assert_eq!(request.length, whole.len());
        }
    }

    /// Java's HTTP client sends these headers with every `GET`.
    #[test]
    fn a_read_may_declare_an_empty_body() {
        let read = b"GET /v1/availability?promotion_id=A HTTP/1.1\r\nContent-Length: 0\r\n\
            Host: test\r\nContent-Type: application/json\r\n\r\n";
        assert!(matches!(parse(read), HttpParse::Sale(_)));
    }

    #[test]
    fn unusual_requests_are_left_to_hyper() {
        for rest in [
            "content-length: +2\r\n\r\n{}",
            "content-length:\r\n\r\n{}",
            "content-length: 2, 2\r\n\r\n{}",
            "content-length: 2\r\ncontent-length: 2\r\n\r\n{}",
            "content-length: 99999999999999999999999\r\n\r\n{}",
            "content-length: 18446744073709551615\r\n\r\n{}",
            "content-length: 16384\r\n\r\n{}",
            "transfer-encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n",
            "content-length: 2\r\ntransfer-encoding: chunked\r\n\r\n{}",
            "content-length: 2\r\nexpect: 100-continue\r\n\r\n{}",
            "content-length: 2\r\nconnection: close\r\n\r\n{}",
            "content-length: 2\r\nconnection: upgrade\r\nupgrade: h2c\r\n\r\n{}",
            "host: test\r\ncontent-length: 2\r\n\r\n{}",
            "bad header\r\n\r\n",
        ] {
            assert_eq!(parsed(rest), "Other", "{rest:?}");
        }
        for other in [
            "GET /livez HTTP/1.1\r\n",
            "PUT /v1/grabs",
            "POST /v1/promotions HTTP/1.1\r\nhost: test\r\n\r\n",
            "POST /v1/batch?a=1 HTTP/1.1\r\nhost: test\r\n\r\n",
            "GET /v1/batch HTTP/1.1\r\nhost: test\r\n\r\n",
            "GET /v1/grabs HTTP/1.1\r\nhost: test\r\n\r\n",
            "GET /v1/orders/o-1 HTTP/1.0\r\nhost: test\r\n\r\n",
            "GET /v1/orders/o-1#a HTTP/1.1\r\nhost: test\r\n\r\n",
            "GET /v1/orders/o-1 HTTP/1.1\r\nhost: test\r\ncontent-length: 2\r\n\r\n{}",
            "GET /v1/promotions/A?consistency=stale HTTP/1.1\r\nhost: test\r\n\r\n",
            "\r\n",
        ] {
            assert!(matches!(parse(other.as_bytes()), HttpParse::Other), "{other:?}");
        }
        let endless = format!("{HEAD}x: {}", "y".repeat(REQUEST_BYTES_MAX));
        assert!(matches!(parse(endless.as_bytes()), HttpParse::Other));
    }
}
