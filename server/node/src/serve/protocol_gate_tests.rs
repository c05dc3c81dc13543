//! The requests that a node refuses until its cluster has switched to protocol 14 or 15.
//!
//! The binary cannot be held at an older protocol, so these tests run a node in the process.

use std::net::SocketAddr;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::test_node::{send_redis, with_node};

/// Only the check before forwarding gives this reason. The leader's own refusal has another.
const REASON: &str = "needs peer protocol 14";

/// A request is `METHOD PATH BODY`, or `REDIS` and a command.
fn request(target: &str, body: &Value) -> String {
    format!("{target} {body}")
}

fn merged(mut object: Value, more: &Value) -> Value {
    let fields = more.as_object().unwrap().clone();
    object.as_object_mut().unwrap().extend(fields);
    object
}

fn grab(order: &str, more: &Value) -> Value {
    let grab = json!({"order_id": order, "pin": order, "ip": "192.0.2.1", "channel": "app",
        "items": [{"promotion_id": "A", "quantity": 1}]});
    merged(grab, more)
}

/// Creates what the other requests refer to.
fn setup() -> Vec<String> {
    let create = |id| json!({"promotion_id": id, "quantity": 99});
    vec![
        request("POST /v1/promotions", &create("A")),
        request("POST /v1/promotions", &create("B")),
        request("POST /v1/grabs", &grab("paid", &json!({}))),
        request("POST /v1/grabs", &grab("held", &json!({}))),
        "POST /v1/orders/paid/confirm ".to_owned(),
    ]
}

/// Each feature of protocol 14, on each route and Redis command that accepts it.
fn newer_requests() -> Vec<String> {
    let mut requests = Vec::new();
    let changeable = [
        json!({"waiting_list": {"max": 9}}),
        json!({"pools": ["A"]}),
        json!({"rate": {"window_ms": 1000, "per_pin": 9}}),
        json!({"rate": {"window_ms": 1000, "per_ip": 9}}),
        json!({"limits": {"per_key": {"card": 1}}}),
        json!({"limits": {"per_pin": 9, "period_ms": 1000}}),
        json!({"limits": {"unpaid_per_pin": 9, "unpaid_counts_cancels": true}}),
    ];
    let draw = json!({"waiting_list": {"max": 9}, "draw": {"at": "2200-01-01T00:00:00Z"}});
    for terms in changeable.iter().chain([&draw]) {
        for target in ["POST /v1/promotions", "POST /v1/promotions/import"] {
            let offer = json!({"promotion_id": format!("P{}", requests.len()), "quantity": 1});
            requests.push(request(target, &merged(offer, terms)));
        }
    }
    for terms in &changeable {
        requests.push(request("PATCH /v1/promotions/B", terms));
    }
    for options in [json!({"wait": true}), json!({"keys": {"card": "7"}})] {
        let [single, mixed] =
            [0, 1].map(|number| grab(&format!("o-{}", requests.len() + number), &options));
        requests.extend([
            request("POST /v1/grabs", &single),
            request("POST /v1/batch", &json!({"requests": [{"grab": mixed}]})),
        ]);
    }
    let others = [
        r#"PATCH /v1/orders/held {"take":[{"promotion_id":"A","quantity":2}]}"#,
        "GET /v1/orders?state=waiting ",
        "GET /v1/orders.csv?state=waiting ",
        "POST /v1/pins/paid/erase ",
        r#"PUT /v1/config {"version":0,"channels":["kiosk"]}"#,
        "REDIS GRAB r-1 bob ::1 app A 1 WAIT",
        "REDIS GRAB r-2 bob ::1 app A 1 KEY card 7",
        "REDIS GRAB.TAKE held A 3",
    ];
    requests.extend(others.map(str::to_owned));
    requests
}

/// Each option of waiting lists that needs protocol 15.
fn list_option_requests() -> Vec<String> {
    let mut requests = Vec::new();
    for terms in [
        json!({"waiting_list": {"max": 9, "strict": true}}),
        json!({"waiting_list": {"max": 9, "payment_timeout_ms": 1000}}),
        json!({"limits": {"count_waiting": false}}),
    ] {
        for target in ["POST /v1/promotions", "POST /v1/promotions/import"] {
            let offer = json!({"promotion_id": format!("P{}", requests.len()), "quantity": 1});
            requests.push(request(target, &merged(offer, &terms)));
        }
        requests.push(request("PATCH /v1/promotions/B", &terms));
    }
    let take = json!([{"promotion_id": "A", "quantity": 0}, {"promotion_id": "B", "quantity": 1}]);
    let swap = json!({"take": take, "refund": true, "keep_price": true});
    requests.push(request("PATCH /v1/orders/paid", &swap));
    requests.push(request("PATCH /v1/orders/held", &json!({"position": 1})));
    requests
}

/// Requests of protocol 13 that resemble newer ones, or that the audit trail records.
fn older_requests() -> Vec<String> {
    let rate = json!({"rate": {"window_ms": 1000, "attempts": 999}});
    let limits = json!({"limits": {"per_pin": 9}});
    let defaults = json!({"wait": false, "keys": {}});
    vec![
        request("PATCH /v1/promotions/B", &rate),
        request("PATCH /v1/promotions/B", &json!({"rate": null})),
        request("PATCH /v1/promotions/B", &limits),
        request("POST /v1/grabs", &grab("o-1", &defaults)),
        request("PATCH /v1/orders/held", &json!({"pin": "bob"})),
        r#"POST /v1/orders/paid/cancel {"reason":"user","refund":true}"#.to_owned(),
        "GET /v1/orders?state=held ".to_owned(),
        r#"PUT /v1/config {"version":0,"grab_concurrency":9000}"#.to_owned(),
        "REDIS GRAB r-1 bob ::1 app A 1".to_owned(),
    ]
}

async fn send_http(address: SocketAddr, request: &str) -> String {
    let [method, path, body] = request.splitn(3, ' ').collect::<Vec<_>>()[..] else {
        panic!("not a request: {request}")
    };
    let text = format!(
        "{method} {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(text.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

/// Whether the request succeeded, and every element if it is a batch.
fn is_success(response: &str) -> bool {
    let has_failed_element = response.contains("\"status\":4") || response.contains("\"status\":5");
    response.starts_with('$') || response.starts_with("HTTP/1.1 2") && !has_failed_element
}

/// Starts a node that supports the protocols up to `newest`, and sends the setup and the requests.
/// Returns the response to each request.
async fn responses(newest: u16, requests: &[String]) -> Vec<String> {
    let (setup, mut responses) = (setup(), Vec::new());
    with_node(newest, async |node| {
        for request in setup.iter().chain(requests) {
            responses.push(match request.strip_prefix("REDIS ") {
                Some(command) => send_redis(node.redis, command).await,
                None => send_http(node.http, request).await,
            });
        }
    })
    .await;
    for response in responses.drain(..setup.len()) {
        assert!(is_success(&response), "{response}");
    }
    responses
}

/// Asserts that a node with the protocols up to `newest` responds to all requests as expected.
async fn assert_all(newest: u16, requests: &[String], is_expected: fn(&str) -> bool) {
    let responses = responses(newest, requests).await;
    let mut wrong: Vec<_> = requests.iter().zip(&responses).collect();
    wrong.retain(|(_, response)| !is_expected(response));
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn newer_requests_are_refused_before_the_switch() {
    let is_refused = |response: &str| {
        let has_code = response.contains("\"unavailable\"") || response.starts_with("-UNAVAILABLE");
        has_code && response.contains(REASON)
    };
    assert_all(13, &newer_requests(), is_refused).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn newer_requests_succeed_after_the_switch() {
    assert_all(14, &newer_requests(), is_success).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn older_requests_succeed_before_the_switch() {
    assert_all(13, &older_requests(), is_success).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stated_items_wait_for_protocol_17() {
    let cart = grab("cart", &json!({"replace": true, "revision": 1}));
    let payment = json!({"order_id": "held", "items": cart["items"]});
    let requests = [
        request("POST /v1/grabs", &cart),
        request("POST /v1/batch", &json!({"requests": [{"grab": cart}]})),
        request("POST /v1/orders/held/confirm", &json!({"items": cart["items"]})),
        request("POST /v1/batch", &json!({"requests": [{"confirm": payment}]})),
    ];
    let is_refused = |response: &str| response.contains("needs peer protocol 17");
    assert_all(16, &requests, is_refused).await;
    assert_all(17, &requests, is_success).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_settle_waits_for_protocol_18_and_says_so() {
    let payment = json!({"items": [{"promotion_id": "A", "quantity": 1}]});
    let element = merged(json!({"order_id": "held"}), &payment);
    let requests = [
        request("POST /v1/orders/held/settle", &payment),
        request("POST /v1/batch", &json!({"requests": [{"settle": element}]})),
    ];
    let is_refused = |response: &str| response.contains(r#""required_protocol":18"#);
    assert_all(17, &requests, is_refused).await;
    assert_all(18, &requests, is_success).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grab_with_skus_is_never_granted_unchecked() {
    let items = json!([{"promotion_id": "A", "quantity": 1, "sku_ids": ["watch"]}]);
    let grab = json!({"order_id": "o", "pin": "p", "ip": "::1", "channel": "app", "items": items});
    let cart = merged(json!({"replace": true, "revision": 1}), &grab);
    let requests = [
        request("POST /v1/grabs", &grab),
        request("POST /v1/grabs", &cart),
        request("POST /v1/batch", &json!({"requests": [{"grab": cart}]})),
    ];
    assert_all(19, &requests, |response| response.contains(r#""required_protocol":20"#)).await;
    assert_all(20, &requests, |response| response.contains(r#""code":"sku_mismatch""#)).await;

    let settle = request("POST /v1/orders/held/settle", &json!({"items": items}));
    assert_all(19, &[settle], is_success).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_settle_has_reasons_only_from_protocol_19() {
    let payment = json!({"items": [{"promotion_id": "A", "quantity": 2}]});
    let requests = [request("POST /v1/orders/held/settle", &payment)];
    let unsold = r#""unsold":[{"promotion_id":"A","quantity":1}],"#;
    for (protocol, next) in [(18, r#""order""#), (19, r#""unsold_reasons":{"A":"not_held"}"#)] {
        let response = responses(protocol, &requests).await.pop().unwrap();
        assert!(response.contains(&format!("{unsold}{next}")), "{response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn before_protocol_18_each_settle_counts_as_unavailable() {
    let payment = json!({"items": [{"promotion_id": "A", "quantity": 1}]});
    let element = merged(json!({"order_id": "held"}), &payment);
    let with_keys = merged(json!({"keys": {"card": "7"}}), &payment);
    let batch = json!({"requests": [{"settle": element}]});
    let requests = [
        request("POST /v1/orders/held/settle", &payment),
        request("POST /v1/batch", &batch),
        request("POST /v1/orders/held/settle", &with_keys),
        "GET /metrics ".to_owned(),
    ];
    let metrics = responses(17, &requests).await.pop().unwrap();
    let line = r#"{operation="settle",result="unavailable"} 3"#;
    assert!(metrics.contains(line), "{line} is not in {metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_options_of_waiting_lists_wait_for_protocol_15() {
    let is_refused = |response: &str| response.contains("needs peer protocol 15");
    assert_all(14, &list_option_requests(), is_refused).await;
    assert_all(15, &list_option_requests(), is_success).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_newest_orders_wait_for_protocol_18() {
    let requests = ["GET /v1/orders?sort=newest ".to_owned()];
    let is_refused = |response: &str| response.contains("needs peer protocol 18");
    assert_all(17, &requests, is_refused).await;
    assert_all(18, &requests, is_success).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn plans_wait_for_protocol_17_but_searches_do_not() {
    let requests = [
        r#"POST /v1/promotions/import?plan=p {"promotion_id":"C","quantity":1}"#,
        "POST /v1/sheets/preview?plan=p id,qty\nC,1",
        r#"POST /v1/plans/p {"action":"keep","promotion_ids":["C"]}"#,
        "GET /v1/plans/p ",
    ];
    let requests = requests.map(str::to_owned);
    let is_refused = |response: &str| response.contains("needs peer protocol 17");
    assert_all(16, &requests, is_refused).await;
    assert_all(17, &requests, is_success).await;
    let finds_one = |response: &str| response.contains(r#""B""#) && !response.contains(r#""A""#);
    assert_all(16, &["GET /v1/promotions?search=b ".to_owned()], finds_one).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn discards_and_caps_by_the_current_stock_wait_for_protocol_16() {
    let requests = [
        r#"POST /v1/promotions/import?update=true&current_stock=true {"promotion_id":"B","quantity":0}"#,
        "POST /v1/promotions/B/discard ",
    ];
    let requests = requests.map(str::to_owned);
    let is_refused = |response: &str| response.contains("needs peer protocol 16");
    assert_all(15, &requests, is_refused).await;
    assert_all(16, &requests, is_success).await;
}
