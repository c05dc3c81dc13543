//! Misbehaving HTTP connections: too large, too slow, truncated, or not HTTP at all.
//!
//! Invariant: each uses only bounded resources, and other clients are still served.

use qiang_tests::{Client, Node, RawConnection, RawRead};
use std::time::{Duration, Instant};

/// Long enough for any response that should be immediate.
const RESPONSE_WITHIN: Duration = Duration::from_secs(5);
/// Longer than the timeouts of [`with_short_timeout`], but shorter than the default header timeout.
const CLOSED_WITHIN: Duration = Duration::from_secs(9);

const GRAB: &str = r#"{"order_id":"o-1","pin":"alice","ip":"203.0.113.9","channel":"app","items":[{"promotion_id":"A","quantity":1}]}"#;

fn selling() -> Node {
    let node = Node::start();
    node.promotion("A").create();
    node
}

/// A node with one short timeout. The others keep their defaults, so that they do not end the
/// test's own requests or close its pooled connection.
fn with_short_timeout(variable: &str, ms: &str) -> Node {
    let node = Node::builder().env(variable, ms).start();
    node.promotion("A").create();
    node
}

#[test]
fn an_oversized_content_length_is_refused_before_the_body_is_sent() {
    let node = selling();
    let mut raw = RawConnection::connect(node.address());
    raw.send("POST /v1/grabs HTTP/1.1\r\nhost: test\r\ncontent-type: application/json\r\ncontent-length: 10485760\r\n\r\n{\"order");
    raw.read(RESPONSE_WITHIN).response().problem(400);
    node.grab("o-2", "bob").of("A", 1).granted();
}

#[test]
fn an_endless_chunked_body_is_refused_when_it_passes_the_limit() {
    let node = selling();
    let mut raw = RawConnection::connect(node.address());
    raw.send("POST /v1/grabs HTTP/1.1\r\nhost: test\r\ncontent-type: application/json\r\ntransfer-encoding: chunked\r\n\r\n");
    // Send 1.5 times the limit of 1 MiB, and no final chunk.
    let chunk = format!("10000\r\n{}\r\n", " ".repeat(0x10000));
    for _ in 0..24 {
        raw.send(&chunk);
    }
    raw.read(RESPONSE_WITHIN).response().problem(400);
    node.grab("o-2", "bob").of("A", 1).granted();
}

#[test]
fn a_body_just_within_the_limit_is_read() {
    let node = selling();
    let padding = " ".repeat((1 << 20) - GRAB.len());
    let response = node.post_text("/v1/grabs", &format!("{GRAB}{padding}"));
    assert_eq!(response.expect(200)["outcome"], "granted");
    node.post_text("/v1/grabs", &format!("{GRAB}{padding} ")).problem(400);
}

#[test]
fn bytes_that_are_not_utf8_are_refused() {
    let node = selling();
    let mut body = GRAB.as_bytes().to_vec();
    let at = GRAB.find("alice").expect("the pin");
    body[at] = 0xff;
    let mut raw = RawConnection::connect(node.address());
    raw.request("POST", "/v1/grabs", &body);
    raw.read(RESPONSE_WITHIN).response().problem(400);
    node.order("o-1").response().refused(404, "order_not_found");
    assert_eq!(node.promotion_by_id("A").remaining(), 100);
}

#[test]
fn headers_that_never_end_are_cut_off_in_time() {
    let node = with_short_timeout("QIANG_HTTP__HEADER_TIMEOUT_MS", "1000");
    let mut slow = RawConnection::connect(node.address());
    slow.send("POST /v1/grabs HTTP/1.1\r\nhost: te");
    let started = Instant::now();
    match slow.read(CLOSED_WITHIN) {
        RawRead::Closed(_) => {}
        RawRead::Response(response) => assert!((400..500).contains(&response.status), "{response}"),
        RawRead::Silent(_) => panic!("kept open for {:?}", started.elapsed()),
    }
    // Use a new connection. The pooled one has been idle just as long, and is closed at the same
    // time.
    let client = Client::new(&node.http_address());
    client.grab("o-1", "alice").of("A", 1).granted();
}

#[test]
fn a_body_that_never_ends_is_cut_off_in_time() {
    let node = with_short_timeout("QIANG_HTTP__REQUEST_TIMEOUT_MS", "2000");
    let mut slow = RawConnection::connect(node.address());
    slow.send("POST /v1/grabs HTTP/1.1\r\nhost: test\r\ncontent-length: 200\r\n\r\n{\"order_id\"");
    let started = Instant::now();
    match slow.read(CLOSED_WITHIN) {
        RawRead::Closed(_) => {}
        RawRead::Response(response) => assert!((400..500).contains(&response.status), "{response}"),
        RawRead::Silent(_) => panic!("kept open for {:?}", started.elapsed()),
    }
    assert_eq!(node.promotion_by_id("A").remaining(), 100);
}

#[test]
fn slow_connections_do_not_keep_others_from_grabbing() {
    let node = selling();
    let mut slow: Vec<RawConnection> = Vec::new();
    for _ in 0..200 {
        let mut raw = RawConnection::connect(node.address());
        raw.send("POST /v1/grabs HTTP/1.1\r\nhost: test\r\ncontent-length: 200\r\n\r\n{");
        slow.push(raw);
    }
    for number in 0..20 {
        node.grab(&format!("o-{number}"), "alice").of("A", 1).granted();
    }
    drop(slow);
    node.grab("o-20", "alice").of("A", 1).granted();
}

#[test]
fn connections_over_the_limit_are_closed_immediately_and_the_others_are_served() {
    let node = Node::builder().env("QIANG_HTTP__CONNECTIONS_MAX", "20").start();
    node.promotion("A").create();
    // The test's own client holds one or two connections. These use the rest and exceed the limit.
    let mut held: Vec<RawConnection> =
        (0..25).map(|_| RawConnection::connect(node.address())).collect();
    let mut closed = 0;
    for raw in &mut held {
        raw.request("GET", "/v1/promotions/A", "");
        match raw.read(RESPONSE_WITHIN) {
            RawRead::Response(response) => drop(response.expect(200)),
            RawRead::Closed(_) => closed += 1,
            RawRead::Silent(seen) => panic!("left waiting: {seen:?}"),
        }
    }
    assert!((5..=8).contains(&closed), "{closed} of 25 were closed where 20 are allowed");
    drop(held);
    qiang_tests::wait_until(RESPONSE_WITHIN, "a new connection is served", || {
        let mut raw = RawConnection::connect(node.address());
        raw.request("GET", "/v1/promotions/A", "");
        match raw.read(RESPONSE_WITHIN) {
            RawRead::Response(response) => Ok(response.expect(200)),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
fn a_half_closed_connection_still_gets_its_response() {
    let node = selling();
    let mut raw = RawConnection::connect(node.address());
    raw.request("POST", "/v1/grabs", GRAB).finish_sending();
    let response = raw.read(RESPONSE_WITHIN).response();
    assert_eq!(response.expect(200)["outcome"], "granted");
}

#[test]
fn a_connection_closed_in_the_middle_of_a_body_changes_nothing() {
    let node = selling();
    for cut in [1, 30, GRAB.len() - 1] {
        let mut raw = RawConnection::connect(node.address());
        let head = format!(
            "POST /v1/grabs HTTP/1.1\r\nhost: test\r\ncontent-length: {}\r\n\r\n",
            GRAB.len()
        );
        raw.send(head).send(&GRAB[..cut]).finish_sending();
        match raw.read(RESPONSE_WITHIN) {
            RawRead::Closed(_) => {}
            RawRead::Response(response) => assert_eq!(response.status, 400, "{response}"),
            RawRead::Silent(seen) => panic!("left open: {seen:?}"),
        }
    }
    assert_eq!(node.promotion_by_id("A").remaining(), 100);
    node.order("o-1").response().refused(404, "order_not_found");
}

#[test]
fn a_client_that_disconnects_early_learns_the_result_by_retrying() {
    let node = selling();
    let mut raw = RawConnection::connect(node.address());
    raw.request("POST", "/v1/grabs", GRAB);
    drop(raw);
    let again = node.post_text("/v1/grabs", GRAB).expect(200);
    assert_eq!(again["outcome"], "granted");
    assert_eq!(
        node.promotion_by_id("A").remaining(),
        99,
        "one grab, whether or not the first arrived"
    );
}

#[test]
fn bytes_that_are_not_http_are_refused_without_affecting_other_clients() {
    let node = selling();
    let garbage: [&[u8]; 5] = [
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        b"GRAB me if you can\r\n\r\n",
        b"GET / HTTP/9.9\r\n\r\n",
        b"\x00\x00\x00\x00\x00\x00\x00\x00\r\n\r\n",
        b"GET /v1/promotions/A HTTP/1.1\r\nbad header\r\n\r\n",
    ];
    for bytes in garbage {
        let mut raw = RawConnection::connect(node.address());
        raw.send(bytes).finish_sending();
        match raw.read(RESPONSE_WITHIN) {
            RawRead::Closed(_) => {}
            RawRead::Response(response) => {
                assert!((400..600).contains(&response.status), "{response}");
            }
            RawRead::Silent(seen) => panic!("{bytes:?} left open: {seen:?}"),
        }
    }
    node.grab("o-1", "alice").of("A", 1).granted();
}

#[test]
fn oversized_headers_are_refused() {
    let node = selling();
    let mut raw = RawConnection::connect(node.address());
    raw.send("GET /v1/promotions/A HTTP/1.1\r\nhost: test\r\n");
    let line = format!("x-padding: {}\r\n", "y".repeat(8000));
    for _ in 0..200 {
        raw.send(&line);
    }
    raw.send("\r\n");
    match raw.read(RESPONSE_WITHIN) {
        RawRead::Closed(_) => {}
        RawRead::Response(response) => assert!((400..500).contains(&response.status), "{response}"),
        RawRead::Silent(seen) => panic!("left open: {seen:?}"),
    }
    node.grab("o-1", "alice").of("A", 1).granted();
}

#[test]
fn request_headers_are_limited_to_64_kib_on_new_and_reused_connections() {
    let node = selling();
    let head = |bytes: usize| {
        let start = "GET /livez HTTP/1.1\r\nhost: test\r\nx-padding: ";
        format!("{start}{}\r\n\r\n", "y".repeat(bytes - start.len() - 4))
    };
    for (bytes, status) in [(65_536, 200), (65_537, 431), (70_000, 431), (100_000, 431)] {
        for before in [0, 100, 30_000, 60_000] {
            let mut raw = RawConnection::connect(node.address());
            if before > 0 {
                assert_eq!(raw.send(head(before)).read(RESPONSE_WITHIN).response().status, 200);
            }
            let response = raw.send(head(bytes)).read(RESPONSE_WITHIN).response();
            assert_eq!(response.status, status, "{bytes} bytes after {before}");
        }
    }
}

#[test]
fn a_host_that_is_missing_twice_or_invalid_is_refused() {
    let node = selling();
    let hosts = ["", "host: a\r\nhost: a\r\n", "host: a b\r\n", "host: a:b\r\n"];
    for host in hosts {
        for (line, body) in [("POST /v1/grabs", GRAB), ("GET /v1/promotions/A", "")] {
            let mut raw = RawConnection::connect(node.address());
            let length = body.len();
            raw.send(format!("{line} HTTP/1.1\r\n{host}content-length: {length}\r\n\r\n{body}"));
            raw.read(RESPONSE_WITHIN).response().invalid_field("Host");
        }
    }
    assert_eq!(node.promotion_by_id("A").remaining(), 100);
}

#[test]
fn a_health_checker_of_http_1_0_needs_no_host() {
    let node = selling();
    let ask = |host: &str| {
        let mut raw = RawConnection::connect(node.address());
        raw.send(format!("GET /readyz HTTP/1.0\r\n{host}\r\n"));
        raw.read(RESPONSE_WITHIN).response().status
    };
    assert_eq!(ask(""), 200);
    assert_eq!(ask("host: a\r\nhost: b\r\n"), 400);
}

#[test]
fn pipelined_requests_get_their_responses_in_order() {
    let node = selling();
    let mut raw = RawConnection::connect(node.address());
    for number in 0..16 {
        let body = GRAB.replace("o-1", &format!("o-{number}"));
        raw.request("POST", "/v1/grabs", body);
    }
    for number in 0..16 {
        let response = raw.read(RESPONSE_WITHIN).response().expect(200);
        assert_eq!(response["order_id"], format!("o-{number}"));
    }
    assert_eq!(node.promotion_by_id("A").remaining(), 84);
}

#[test]
fn a_long_pipeline_gets_every_response() {
    let node = selling();
    let mut raw = RawConnection::connect(node.address());
    let order = |number: usize| format!("o-{number}");
    let requests = (0..600).map(|number| {
        let body = GRAB.replace("o-1", &order(number));
        let length = body.len();
        format!("POST /v1/grabs HTTP/1.1\r\nhost: test\r\ncontent-length: {length}\r\n\r\n{body}")
    });
    raw.send(requests.collect::<String>()).finish_sending();
    for number in 0..600 {
        let response = raw.read(RESPONSE_WITHIN).response();
        match number {
            0..100 => assert_eq!(response.expect(200)["order_id"], order(number)),
            _ => drop(response.refused(409, "sold_out")),
        }
    }
    assert!(matches!(raw.read(RESPONSE_WITHIN), RawRead::Closed(rest) if rest.is_empty()));
}

#[test]
fn a_response_does_not_wait_for_a_partial_next_request() {
    let node = selling();
    for (number, follows) in ["\n", "\r\n", "POST /v1/gr"].into_iter().enumerate() {
        let mut raw = RawConnection::connect(node.address());
        let body = GRAB.replace("o-1", &format!("o-{number}"));
        let length = body.len();
        raw.send(format!(
            "POST /v1/grabs HTTP/1.1\r\nhost: test\r\ncontent-length: {length}\r\n\r\n{body}{follows}"
        ));
        let response = raw.read(RESPONSE_WITHIN).response().expect(200);
        assert_eq!(response["outcome"], "granted", "before {follows:?}");
    }
}

#[test]
fn a_malformed_request_and_those_before_it_all_get_a_response() {
    let node = selling();
    let mut raw = RawConnection::connect(node.address());
    raw.request("POST", "/v1/grabs", GRAB);
    raw.send("GET / nonsense\r\n\r\n");
    assert_eq!(raw.read(RESPONSE_WITHIN).response().expect(200)["outcome"], "granted");
    assert_eq!(raw.read(RESPONSE_WITHIN).response().status, 400);
}

#[test]
fn expect_100_continue_is_honoured() {
    let node = selling();
    let mut raw = RawConnection::connect(node.address());
    let head = format!(
        "POST /v1/grabs HTTP/1.1\r\nhost: test\r\nexpect: 100-continue\r\ncontent-length: {}\r\n\r\n",
        GRAB.len()
    );
    raw.send(head);
    let first = raw.read(RESPONSE_WITHIN).response();
    assert_eq!(first.status, 100, "{first}");
    raw.send(GRAB);
    assert_eq!(raw.read(RESPONSE_WITHIN).response().expect(200)["outcome"], "granted");
}

#[test]
fn probes_of_http_1_1_need_no_host() {
    let node = selling();
    for path in ["/livez", "/readyz", "/metrics"] {
        let mut raw = RawConnection::connect(node.address());
        raw.send(format!("GET {path} HTTP/1.1\r\n\r\n"));
        assert_eq!(raw.read(RESPONSE_WITHIN).response().status, 200, "{path}");
    }
}
