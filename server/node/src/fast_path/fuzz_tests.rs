//! The fuzz target `http`: hyper must read each request that the fast path accepts in the same way.

use std::cell::RefCell;
use std::pin::pin;
use std::task::{Context, Waker};

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::header::{HeaderValue, IF_NONE_MATCH};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, Version};
use hyper_util::rt::TokioIo;
use qiang_api::Route;

use super::http_request::{HttpParse, HttpRequest, parse};
use crate::access_log::request_ids::{REQUEST_ID, RequestIds, TRACEPARENT};
use crate::auth::Caller;
use crate::auth::host::HostCache;

/// Follows each request, to show where hyper ends it and whether it keeps the connection.
const NEXT: &[u8] = b"GET /next HTTP/1.1\r\n\r\n";

/// All input is in memory, so hyper needs only a few polls.
const POLLS_MAX: usize = 100;

/// Returns whether the fast path accepts a request at the start of `input`.
pub fn check_http(input: &[u8]) -> bool {
    let hosts = &mut HostCache::default();
    let Some(HttpParse::Sale(fast)) = (!input.is_empty()).then(|| parse(input, hosts)) else {
        return false;
    };
    for cut in [fast.length / 2, fast.length - 1] {
        let part = parse(&input[..cut], hosts);
        assert!(matches!(part, HttpParse::Incomplete), "{cut}: {part:?}");
    }
    let read = read_with_hyper(&[&input[..fast.length], NEXT].concat());
    let [(head, body), (next, _)] = &read[..] else {
        panic!("the fast path reads {fast:?}, but hyper reads {read:?}");
    };
    assert_eq!(next.uri, "/next");
    assert_eq!(fast.body, body);
    assert_same_head(&fast, head);
    // This parses the two headers.
    let _ = RequestIds::new(fast.request_id, fast.traceparent);
    true
}

fn assert_same_head(fast: &HttpRequest<'_>, head: &Parts) {
    assert_eq!((&fast.method, Version::HTTP_11), (&head.method, head.version));
    assert_eq!(fast.route, Route::of(head.uri.path()));
    assert_eq!(fast.query, head.uri.query());
    let caller =
        Caller { is_host_private: fast.caller.is_host_private, ..Caller::of(&head.headers) };
    assert_eq!(format!("{:?}", fast.caller), format!("{caller:?}"));
    let value = |name| head.headers.get(name).map(HeaderValue::as_bytes);
    assert_eq!(fast.request_id, value(REQUEST_ID));
    assert_eq!(fast.traceparent, value(TRACEPARENT));
    assert_eq!(fast.if_none_match, value(IF_NONE_MATCH.as_str()));
}

/// The requests that hyper's server receives from a client that sends `input`.
fn read_with_hyper(input: &[u8]) -> Vec<(Parts, Bytes)> {
    let requests = RefCell::new(Vec::new());
    let record = async |request: Request<Incoming>| {
        let (head, body) = request.into_parts();
        let body = body.collect().await.expect("the body is complete");
        requests.borrow_mut().push((head, body.to_bytes()));
        Ok::<_, !>(Response::new(Empty::<Bytes>::new()))
    };
    {
        let client = TokioIo::new(tokio::io::join(input, Vec::<u8>::new()));
        let mut server = http1::Builder::new();
        let server = server.header_read_timeout(None).half_close(true);
        let mut connection = pin!(server.serve_connection(client, service_fn(record)));
        let context = &mut Context::from_waker(Waker::noop());
        let has_ended = (0..POLLS_MAX).any(|_| connection.as_mut().poll(context).is_ready());
        assert!(has_ended, "hyper waits for more input");
    }
    requests.into_inner()
}

#[test]
fn hyper_reads_a_request_with_every_known_header_like_the_fast_path() {
    let headers = "host: 127.0.0.1:7400\r\nAuthorization: Bearer t\r\norigin: http://[::1]\r\n\
        sec-fetch-site: none\r\nx-request-id: r\r\nif-none-match: \"1\"\r\nforwarded: for=a\r\n\
        traceparent: 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01\r\n\
        connection: keep-alive\r\n";
    for (line, rest) in [
        ("POST /v1/orders/o%201/settle", "content-length: 2\r\n\r\n{}"),
        ("GET /v1/availability?promotion_id=A", "\r\n"),
    ] {
        let request = format!("{line} HTTP/1.1\r\n{headers}{rest}");
        qiang_testkit::keep_for_fuzzer("http", request.as_bytes());
        assert!(check_http(request.as_bytes()), "{request}");
    }
}
