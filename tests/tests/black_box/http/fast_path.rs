//! The fast path parses grabs. hyper parses all other requests, and also grabs on a connection that
//! has sent another request before.
//!
//! Invariant: both paths give the same response, including the order of its headers.

use std::time::Duration;

use qiang_tests::{Node, Random, RawConnection, RawRead, Response};

/// Long enough for any response that should be immediate.
const RESPONSE_WITHIN: Duration = Duration::from_secs(10);

/// Connections per path.
const CONNECTIONS: u64 = 200;

/// Ids contain a placeholder, which is replaced by a tag for each path. All three have the same
/// length, so that body lengths stay valid.
const TAG: &str = "WAY_";
const FAST_PATH: &str = "WAY1";
const HYPER: &str = "WAY2";

/// The complete requests that one connection sends. Only the last may close the connection.
struct Sent {
    requests: Vec<String>,
    /// Whether the server should close the connection after the last request.
    is_closed: bool,
}

fn post(headers: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "POST /v1/grabs HTTP/1.1\r\nhost: test\r\n{headers}content-length: {length}\r\n\r\n{body}"
    )
}

/// A random grab. It draws from few order ids, so that there are replays, mismatches and
/// rejections.
fn grab(random: &mut Random) -> String {
    let item = |random: &mut Random| {
        let (id, quantity) = (random.below(4), 1 + random.below(3));
        format!(r#"{{"promotion_id":"{TAG}-{id}","quantity":{quantity}}}"#)
    };
    let mut items = vec![item(random)];
    while random.below(4) == 0 {
        items.push(item(random));
    }
    let (order, pin) = (random.below(150), random.below(20));
    format!(
        r#"{{"order_id":"{TAG}-o-{order}","pin":"{TAG}-p-{pin}","ip":"203.0.113.9","channel":"app","items":[{}]}}"#,
        items.join(",")
    )
}

/// Corrupts one byte of `text`, but not one of the placeholder.
fn corrupt(random: &mut Random, mut text: String) -> String {
    let is_free = |at: &usize| !TAG.as_bytes().contains(&text.as_bytes()[*at]);
    let free: Vec<usize> = (0..text.len()).filter(is_free).collect();
    let at = *random.pick(&free);
    let with = *random.pick(&["", "\"", "{", "}", ",", "0", " ", "é"]);
    text.replace_range(at..=at, with);
    text
}

fn request(random: &mut Random) -> String {
    let body = grab(random);
    match random.below(28) {
        0 | 1 => post("", &corrupt(random, body)),
        2 => post("", ""),
        3 => post("connection: keep-alive\r\naccept: */*\r\n", &body),
        4 => post("sec-fetch-site: cross-site\r\n", &body),
        5 => post("host: shop.example.com\r\n", &body),
        6 => post(
            "authorization: Bearer nobody\r\nexpect: 100-continue\r\n",
            &body,
        ),
        7 => post("", &body).replace("host: test", "host: shop.example.com"),
        8 => post("", &body).replace("/v1/grabs", "/v1/grabs?dry=true"),
        9 => post("", &body).replace("POST", "PUT"),
        10 => format!("\r\n{}", post("", &body)),
        11 => format!("GET /v1/orders/{TAG}-o-1 HTTP/1.1\r\nhost: test\r\n\r\n"),
        12 => format!(
            "POST /v1/grabs HTTP/1.1\r\nhost: test\r\ntransfer-encoding: chunked\r\n\r\n{:x}\r\n{body}\r\n0\r\n\r\n",
            body.len()
        ),
        13 => post(&format!("x-long: {}\r\n", "y".repeat(20_000)), &body),
        14 => post("", &format!("{body}{}", " ".repeat(20_000))),
        15 => post(&"x-one-of-many: 1\r\n".repeat(40), &body),
        16 => post("", &body).replace("host: test\r\n", ""),
        17 => post("", &body).replace("host: test", "host: a/b"),
        18 => post("origin: http://other\r\n", &body),
        19 => post("origin: http://test\r\n", &body),
        _ => post("", &body),
    }
}

/// A request after which the server closes the connection.
fn last_request(random: &mut Random) -> String {
    let body = grab(random);
    match random.below(6) {
        0 => post("connection: close\r\n", &body),
        1 => post("", &body).replace("HTTP/1.1", "HTTP/1.0"),
        2 => post("bad header\r\n", ""),
        3 => post("content-length: 3\r\n", ""),
        4 => "GRAB me if you can\r\n\r\n".to_owned(),
        _ => "POST /v1/grabs HTTP/1.1\r\nhost: test\r\ncontent-length: 10485760\r\n\r\n".to_owned(),
    }
}

fn sent(random: &mut Random) -> Sent {
    let mut requests: Vec<String> = (0..random.below(20)).map(|_| request(random)).collect();
    let is_closed = random.below(4) == 0;
    if is_closed {
        requests.push(last_request(random));
    }
    Sent {
        requests,
        is_closed,
    }
}

/// Sends the requests in randomly split chunks and reads every response.
fn responses(node: &Node, sent: &Sent, tag: &str, mut random: Random) -> Vec<Response> {
    let mut raw = RawConnection::connect(node.address());
    if tag == HYPER {
        raw.request("GET", "/livez", "");
        assert_eq!(raw.read(RESPONSE_WITHIN).response().status, 200);
    }
    let text = sent.requests.concat().replace(TAG, tag);
    let mut left = text.as_bytes();
    while !left.is_empty() {
        let most = *random.pick(&[3, 300, 100_000]);
        let length = usize::try_from(1 + random.below(most)).expect("a small number");
        let (piece, rest) = left.split_at(length.min(left.len()));
        raw.send(piece);
        left = rest;
    }
    if !sent.is_closed {
        raw.finish_sending();
    }
    let mut responses = Vec::new();
    loop {
        match raw.read(RESPONSE_WITHIN) {
            RawRead::Response(response) => responses.push(comparable(response, tag)),
            RawRead::Closed(rest) if rest.is_empty() => return responses,
            other => panic!("{tag}: after {} answers: {other:?}", responses.len()),
        }
    }
}

/// Masks the path's tag and all timestamps.
fn comparable(mut response: Response, tag: &str) -> Response {
    response.text = response.text.replace(tag, TAG);
    while let Some(at) = response
        .text
        .find("_at\":\"2")
        .or_else(|| response.text.find("pay_by\":\"2"))
    {
        let time = at + response.text[at..].find("\"2").expect("it was found") + 1;
        let end = time + response.text[time..].find('"').expect("texts end");
        response.text.replace_range(time..end, "");
    }
    for (name, value) in &mut response.headers {
        if name == "date" {
            assert!(value.ends_with(" GMT"), "{value}");
            value.clear();
        }
    }
    response
}

#[test]
fn the_fast_path_and_hyper_give_identical_responses() {
    let node = Node::start();
    for tag in [FAST_PATH, HYPER] {
        for id in 0..4 {
            let promotion = format!("{tag}-{id}");
            node.promotion(&promotion).quantity(40).per_pin(5).create();
        }
    }
    let mut random = Random::from_environment();
    let mut granted = 0;
    for number in 0..CONNECTIONS {
        let sent = sent(&mut random);
        let pieces = random.fork(number);
        let by_fast_path = responses(&node, &sent, FAST_PATH, pieces.clone());
        let by_hyper = responses(&node, &sent, HYPER, pieces);
        for (position, (fast, hyper)) in by_fast_path.iter().zip(&by_hyper).enumerate() {
            let reported = |response: &Response| {
                format!(
                    "{} {:?} {}",
                    response.status, response.headers, response.text
                )
            };
            assert_eq!(
                reported(fast),
                reported(hyper),
                "answer {position} on connection {number} to {:#?}",
                sent.requests
            );
        }
        assert_eq!(by_fast_path.len(), by_hyper.len(), "{:#?}", sent.requests);
        granted += by_fast_path
            .iter()
            .filter(|response| response.status == 200)
            .count();
    }
    assert!(granted > 50, "only {granted} grabs were granted");
}
