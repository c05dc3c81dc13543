//! The fast path parses sale requests and small batches in their common form. hyper parses all
//! other requests.
//!
//! Invariant: both paths give the same response, including the order of its headers. hyper executes
//! one request at a time, so this also shows that pipelined requests take effect in order.

use std::collections::BTreeSet;
use std::net::TcpStream;
use std::time::Duration;

use qiang_tests::{Node, Random, RawConnection, RawRead, Response, TestCa, wait_until};
use serde_json::{Value, json};

/// Long enough for any response that should be immediate.
const RESPONSE_WITHIN: Duration = Duration::from_secs(10);

/// Connections per path.
const CONNECTIONS: u64 = 120;

/// The promotions of each path. Their ids spread them over several shards.
const PROMOTIONS: u64 = 4;

/// Ids contain a placeholder, which is replaced by a tag for each path. All three have the same
/// length, so that body lengths stay valid.
const TAG: &str = "WAY_";
const FAST_PATH: &str = "WAY1";
const HYPER: &str = "WAY2";

/// The fast path leaves a request with this header to hyper, which ignores the header.
const TO_HYPER: &str = "connection: keep-alive, te\r\n";

/// The further headers that the client libraries send: Go, Java, Python and TypeScript.
const LIBRARY_HEADERS: [&str; 4] = [
    "User-Agent: qiang-go\r\nContent-Type: application/json\r\nX-Request-Id: r-1\r\n\
     Accept-Encoding: gzip\r\n",
    "Content-Type: application/json\r\nUser-Agent: qiang-java\r\nX-Request-Id: r-2\r\n\
     traceparent: 00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01\r\n",
    "user-agent: qiang-python\r\ncontent-type: application/json\r\nx-request-id: r-3\r\n\
     Accept: */*\r\nAccept-Encoding: gzip, deflate\r\n",
    "connection: keep-alive\r\ncontent-type: application/json\r\nuser-agent: qiang-typescript\r\n\
     x-request-id: r-4\r\naccept: */*\r\naccept-language: *\r\nsec-fetch-mode: cors\r\n\
     accept-encoding: gzip, deflate\r\n",
];

/// A node, and the CA of its certificate if it uses TLS.
struct Server(Node, Option<TestCa>);

impl Server {
    fn start(has_tls: bool) -> Self {
        if !has_tls {
            return Server(Node::start(), None);
        }
        let authority = TestCa::new();
        let mut node = Node::builder()
            .env("QIANG_HTTP__TLS_CERTIFICATE", &authority.file("node.pem"))
            .env("QIANG_HTTP__TLS_KEY", &authority.file("node.key"))
            .prepare();
        node.launch(true);
        wait_until(Duration::from_mins(1), "the node listens", || {
            TcpStream::connect(node.http_address()).map_err(|error| error.to_string())
        });
        Server(node, Some(authority))
    }

    fn connect(&self) -> RawConnection {
        match &self.1 {
            Some(authority) => RawConnection::connect_tls(&self.0.http_address(), authority),
            None => RawConnection::connect(&self.0.http_address()),
        }
    }

    /// Sends one request, and repeats it while the node has no leader.
    #[track_caller]
    fn call(&self, method: &str, path: &str, body: &str) -> Response {
        wait_until(RESPONSE_WITHIN, "the node has a leader", || {
            let mut raw = self.connect();
            let response = raw.request(method, path, body).read(RESPONSE_WITHIN).response();
            assert!(response.status < 300 || response.status == 503, "{response:?}");
            (response.status < 300).then_some(response).ok_or("503".to_owned())
        })
    }
}

/// The complete requests that one connection sends. Only the last may close the connection.
struct Sent {
    requests: Vec<String>,
    /// Whether the server should close the connection after the last request.
    is_closed: bool,
}

fn post(headers: &str, body: &str) -> String {
    post_to("/v1/grabs", headers, body)
}

fn post_to(path: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    format!("POST {path} HTTP/1.1\r\nhost: test\r\n{headers}content-length: {length}\r\n\r\n{body}")
}

fn get(path: &str, headers: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nhost: test\r\n{headers}\r\n")
}

/// A random grab.
fn grab(random: &mut Random, order: u64) -> String {
    let item = |random: &mut Random| {
        let (id, quantity) = (random.below(PROMOTIONS), 1 + random.below(3));
        format!(r#"{{"promotion_id":"{TAG}-{id}","quantity":{quantity}}}"#)
    };
    let mut items = vec![item(random)];
    while random.below(4) == 0 {
        items.push(item(random));
    }
    let pin = random.below(20);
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

/// A random sale request other than a grab, or a request that differs slightly from one.
fn other_request(random: &mut Random, order: u64) -> String {
    let order = format!("/v1/orders/{TAG}-o-{order}");
    let promotion = format!("{TAG}-{}", random.below(PROMOTIONS + 1));
    let path = |random: &mut Random, path: &str| match random.below(30) {
        0 | 1 => format!("{path}?promotion_id={promotion}"),
        2 => format!("{path}?dry=true"),
        3 => format!("{path}?"),
        4 => format!("{path}#part"),
        5 => path.replace('-', "%2D"),
        6 => path.replace('-', "%"),
        7 => path.replace('-', "é"),
        _ => path.to_owned(),
    };
    let headers = match random.below(20) {
        0 => "sec-fetch-site: cross-site\r\n",
        1 => "origin: http://other\r\n",
        2 => "host: shop.example.com\r\n",
        _ => "",
    };
    let in_advance = format!(r#"{{"reason":"user","promotion_ids":["{promotion}"]}}"#);
    let cancels = [
        r#"{"reason":"user"}"#,
        r#"{"reason":"stock","refund":true}"#,
        r#"{"reason":"expired"}"#,
        &in_advance,
        "",
    ];
    let confirm = path(random, &format!("{order}/confirm"));
    match random.below(12) {
        0 | 1 => post_to(&confirm, headers, random.pick::<&str>(&["", "{}", "[]"])),
        2 => get(&confirm, headers).replace("GET", "POST"),
        3..=5 => {
            let cancel = path(random, &format!("{order}/cancel"));
            post_to(&cancel, headers, random.pick::<&str>(&cancels))
        }
        6 | 7 => get(&path(random, &order), headers),
        8 => post_to(&order, headers, "{}").replace("POST", "GET"),
        _ => {
            let promotion = path(random, &format!("/v1/promotions/{promotion}"));
            get(&promotion, headers)
        }
    }
}

/// A random batch. Its elements may be invalid, and several may be about one order.
fn batch(random: &mut Random, first_order: u64) -> String {
    let element = |random: &mut Random| {
        let order = first_order + random.below(4);
        let id = format!(r#""order_id":"{TAG}-o-{order}""#);
        match random.below(9) {
            0 | 1 => format!(r#"{{"confirm":{{{id}}}}}"#),
            2 => format!(r#"{{"cancel":{{{id},"reason":"user"}}}}"#),
            3 => format!(r#"{{"grab":{{{id}}}}}"#),
            _ => format!(r#"{{"grab":{}}}"#, grab(random, order)),
        }
    };
    let elements: Vec<String> = (0..random.below(5)).map(|_| element(random)).collect();
    let body = format!(r#"{{"requests":[{}]}}"#, elements.join(","));
    match random.below(12) {
        0 => post_to("/v1/batch", "", &corrupt(random, body)),
        1 => post_to("/v1/batch?dry=true", "", &body),
        2 => post_to("/v1/batch", "origin: http://other\r\n", &body),
        3 => post_to("/v1/batch", "", &format!("{body}{}", " ".repeat(20_000))),
        _ => post_to("/v1/batch", random.pick::<&str>(&LIBRARY_HEADERS), &body),
    }
}

/// A random request. There are few orders, so that requests depend on the ones before them.
fn request(random: &mut Random, first_order: u64) -> String {
    if random.below(8) == 0 {
        return batch(random, first_order);
    }
    let order = first_order + random.below(4);
    if random.below(2) == 0 {
        return other_request(random, order);
    }
    let body = grab(random, order);
    match random.below(60) {
        0 | 1 => post("", &corrupt(random, body)),
        2 => post("", ""),
        3 => post("connection: keep-alive\r\naccept: */*\r\n", &body),
        4 => post("sec-fetch-site: cross-site\r\n", &body),
        5 => post("host: shop.example.com\r\n", &body),
        6 => post("authorization: Bearer nobody\r\nexpect: 100-continue\r\n", &body),
        7 => post("", &body).replace("host: test", "host: shop.example.com"),
        8 => post("", &body).replace("/v1/grabs", "/v1/grabs?dry=true"),
        9 => post("", &body).replace("POST", "PUT"),
        10 => format!("\r\n{}", post("", &body)),
        11 => get("/livez", ""),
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
    let body = grab(random, 0);
    match random.below(6) {
        0 => post("connection: close\r\n", &body),
        1 => post("", &body).replace("HTTP/1.1", "HTTP/1.0"),
        2 => post("bad header\r\n", ""),
        3 => post("content-length: 3\r\n", ""),
        4 => "GRAB me if you can\r\n\r\n".to_owned(),
        _ => "POST /v1/grabs HTTP/1.1\r\nhost: test\r\ncontent-length: 10485760\r\n\r\n".to_owned(),
    }
}

fn sent(random: &mut Random, connection: u64) -> Sent {
    let requests = (0..random.below(40)).map(|_| request(random, 3 * connection));
    let mut requests: Vec<String> = requests.collect();
    let is_closed = random.below(4) == 0;
    if is_closed {
        requests.push(last_request(random));
    }
    Sent { requests, is_closed }
}

/// Sends the requests in randomly split chunks and reads every response.
fn responses(server: &Server, sent: &Sent, tag: &str, mut random: Random) -> Vec<Response> {
    let mut raw = server.connect();
    let mut text = sent.requests.concat().replace(TAG, tag);
    if tag == HYPER {
        text = text.replace(" HTTP/1.1\r\n", &format!(" HTTP/1.1\r\n{TO_HYPER}"));
    }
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

/// Masks the path's tag, and what depends on it or on the time.
fn comparable(mut response: Response, tag: &str) -> Response {
    response.text = response.text.replace(tag, TAG);
    while let Some(at) =
        response.text.find("_at\":\"2").or_else(|| response.text.find("pay_by\":\"2"))
    {
        let time = at + response.text[at..].find("\"2").expect("it was found") + 1;
        let end = time + response.text[time..].find('"').expect("texts end");
        response.text.replace_range(time..end, "");
    }
    let shard = response.text.find("\"shard\":");
    if let Some(at) = shard {
        let end = at + response.text[at..].find(',').expect("more fields follow");
        response.text.replace_range(at..end, "");
    }
    for (name, value) in &mut response.headers {
        if name == "content-length" && shard.is_some() {
            value.clear();
        }
        if name == "date" {
            assert!(value.ends_with(" GMT"), "{value}");
            value.clear();
        }
    }
    response
}

#[test]
fn the_fast_path_and_hyper_give_identical_responses() {
    compare_paths(&Server::start(false));
}

#[test]
fn the_fast_path_and_hyper_give_identical_responses_over_tls() {
    compare_paths(&Server::start(true));
}

fn compare_paths(server: &Server) {
    for tag in [FAST_PATH, HYPER] {
        for id in 0..PROMOTIONS {
            // The long window keeps the count of attempts independent of the time.
            let promotion = format!(
                r#"{{"promotion_id":"{tag}-{id}","quantity":100,"limits":{{"per_pin":8}},"rate":{{"attempts":100000,"window_ms":3600000}}}}"#
            );
            server.call("POST", "/v1/promotions", &promotion);
        }
    }
    let mut random = Random::from_environment();
    let mut successes = String::new();
    for number in 0..CONNECTIONS {
        let sent = sent(&mut random, number);
        let pieces = random.fork(number);
        let by_fast_path = responses(server, &sent, FAST_PATH, pieces.clone());
        let by_hyper = responses(server, &sent, HYPER, pieces);
        for (position, (fast, hyper)) in by_fast_path.iter().zip(&by_hyper).enumerate() {
            let reported = |response: &Response| {
                format!("{} {:?} {}", response.status, response.headers, response.text)
            };
            assert_eq!(
                reported(fast),
                reported(hyper),
                "answer {position} on connection {number} to {:#?}",
                sent.requests
            );
        }
        assert_eq!(by_fast_path.len(), by_hyper.len(), "{:#?}", sent.requests);
        let succeeded = by_fast_path.iter().filter(|response| response.status == 200);
        successes.extend(succeeded.map(|response| response.text.as_str()));
    }
    for shown in [
        r#""outcome":"granted""#,
        r#""state":"confirmed""#,
        r#""state":"returned""#,
        r#""price_state""#,
        r#""results":[{"status":200"#,
    ] {
        let count = successes.matches(shown).count();
        assert!(count > 10, "only {count} responses have {shown}");
    }
}

/// hyper executes one grab at a time, so only the fast path can exceed a limit of one grab in
/// flight with a single connection.
#[test]
fn a_connection_returns_to_the_fast_path_after_another_route() {
    for server in [false, true].map(Server::start) {
        server.call("POST", "/v1/promotions", r#"{"promotion_id":"A","quantity":999}"#);
        server.call("PUT", "/v1/config", r#"{"version":0,"grab_concurrency":1}"#);
        let grab = |order: usize| {
            let body = format!(
                r#"{{"order_id":"o-{order}","pin":"p","ip":"203.0.113.9","channel":"app","items":[{{"promotion_id":"A","quantity":1}}]}}"#
            );
            post("", &body)
        };
        let (mut raw, mut orders) = (server.connect(), 0..);
        let mut statuses = |requests: &[String]| -> Vec<u16> {
            raw.send(requests.concat());
            let status = |_| raw.read(RESPONSE_WITHIN).response().status;
            requests.iter().map(status).collect()
        };
        let mut grabs = |count| -> Vec<String> { orders.by_ref().take(count).map(grab).collect() };
        for _ in 0..3 {
            assert_eq!(statuses(&grabs(2)), [200, 429]);
            assert_eq!(statuses(&[get("/livez", "")]), [200]);
            assert_eq!(statuses(&grabs(2)), [200; 2]);
            assert_eq!(statuses(&grabs(2)), [200; 2]);
        }
    }
}

/// As above, a refused grab shows that the fast path serves the connection.
#[test]
fn the_batches_of_the_libraries_keep_a_connection_on_the_fast_path() {
    let node = Node::start();
    node.promotion("A").quantity(999).create();
    node.cli(&["config", "set", "grab_concurrency=1"]).ok();
    let mut orders = 0..;
    let mut next_grab = || {
        let order = format!("o-{}", orders.next().expect("it is endless"));
        node.grab(&order, "p").of("A", 1).body()
    };
    let mut raw = RawConnection::connect(node.address());
    for headers in LIBRARY_HEADERS {
        // A batch with more grabs than the limit is admitted while nothing else is in flight.
        let batch = json!({"requests": [{"grab": next_grab()}, {"grab": next_grab()}]});
        raw.send(post_to("/v1/batch", headers, &batch.to_string()));
        let response = raw.read(RESPONSE_WITHIN).response();
        assert_eq!(response.text.matches("granted").count(), 2, "{response:?}");
        raw.send([(); 2].map(|()| post("", &next_grab().to_string())).concat());
        let statuses = [(); 2].map(|()| raw.read(RESPONSE_WITHIN).response().status);
        assert_eq!(statuses, [200, 429], "{headers}");
    }
}

#[test]
fn both_paths_authorize_count_and_log_a_batch_alike() {
    let [admin, checkout, monitor] = ["a", "c", "m"].map(|letter| letter.repeat(32));
    let observe = |path_header: &str| {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let tokens = folder.path().join("tokens");
        let lines = format!("ops admin {admin}\nshop checkout {checkout}\nwatch monitor {monitor}");
        std::fs::write(&tokens, lines).expect("the file is written");
        let log = folder.path().join("access.log");
        let node = Node::builder()
            .env("QIANG_HTTP__TOKENS", &format!("@{}", tokens.display()))
            .env("QIANG_LOG__ACCESS", &log.display().to_string())
            .env("QIANG_LOG__ACCESS_BATCH_ORDERS_MAX", "9")
            .start();
        let operator = node.with_token(&admin);
        operator.promotion("A").quantity(1).create();
        let grab = |order| json!({"grab": node.grab(order, "p").of("A", 1).body()});
        let refund = json!({"cancel": {"order_id": "a", "reason": "stock", "refund": true}});
        let body = json!({"requests": [grab("a"), grab("b"), {"grab": {}}, refund]}).to_string();
        let responses = [&checkout, &monitor, "unknown"].map(|token| {
            let headers =
                format!("{path_header}authorization: Bearer {token}\r\nx-request-id: r\r\n");
            let mut raw = RawConnection::connect(node.address());
            raw.send(post_to("/v1/batch", &headers, &body));
            let response = comparable(raw.read(RESPONSE_WITHIN).response(), TAG);
            (response.status, response.headers, response.text)
        });
        assert_eq!(responses.each_ref().map(|it| it.0), [200, 403, 401]);
        let page = operator.get("/metrics").text;
        let is_count = |line: &&str| {
            line.starts_with("qiang_grabs_total")
                || line.starts_with(r#"qiang_requests_total{route="batch""#)
        };
        let counts: BTreeSet<String> = page.lines().filter(is_count).map(str::to_owned).collect();
        let logged = wait_until(RESPONSE_WITHIN, "the batches are logged", || {
            let text = std::fs::read_to_string(&log).unwrap_or_default();
            let lines = text.lines().flat_map(serde_json::from_str::<Value>);
            let lines: Vec<Value> = lines.filter(|line| line["route"] == "batch").collect();
            (lines.len() == 3).then_some(lines).ok_or(text)
        });
        assert_eq!(logged[0]["order_ids"], json!(["a", "b", "a"]));
        let without_times = |mut line: Value| {
            line["at"].take();
            line["duration_ms"].take();
            line
        };
        let logged: Vec<Value> = logged.into_iter().map(without_times).collect();
        (responses, counts, logged)
    };
    assert_eq!(observe(""), observe(TO_HYPER));
}

/// Closing a socket with unread input would reset the connection, and discard the responses that
/// the client has not read yet.
#[test]
fn a_shutdown_delivers_every_response_to_a_slow_reader_that_keeps_sending() {
    const QUANTITY: i64 = 1_000_000;
    let mut node = Node::start();
    node.promotion("A").quantity(QUANTITY.cast_unsigned()).create();
    let mut raw = RawConnection::connect(node.address());
    let mut orders = 0..;
    let mut send_grabs = |raw: &mut RawConnection, count| {
        for order in orders.by_ref().take(count) {
            raw.send(post("", &format!(
                r#"{{"order_id":"o-{order}","pin":"p","ip":"203.0.113.9","channel":"app","items":[{{"promotion_id":"A","quantity":1}}]}}"#
            )));
        }
    };
    send_grabs(&mut raw, 1_000);
    let mut granted = 0;
    while let RawRead::Response(response) = raw.read(RESPONSE_WITHIN) {
        assert_eq!(response.status, 200, "{response:?}");
        granted += 1;
        if granted == 10 {
            node.send_sigterm();
        }
        send_grabs(&mut raw, 1);
        // This makes the reader slower than the node.
        std::thread::sleep(Duration::from_millis(1));
    }
    drop(raw);
    assert!(node.wait_exit().success());
    node.restart();
    assert_eq!(node.promotion_by_id("A").remaining(), QUANTITY - granted);
}
