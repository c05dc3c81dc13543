//! A panic in a handler fails only its own request, with status 500 and a request id.
//!
//! The binary has no way to provoke a panic, so these tests run a node in the process.

use std::net::SocketAddr;

use qiang_engine::protocol::NEWEST;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::test_node::{send_redis, with_node};

/// The order ids that provoke a panic while a request is parsed, and while its reply is built.
const PANICS: [&str; 2] = ["panic-in-parse", "panic-in-reply"];

/// The fast path leaves a request with this header to hyper.
const FOR_HYPER: &str = "Connection: keep-alive, TE\r\n";

fn post(path: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "POST {path} HTTP/1.1\r\nHost: localhost\r\n{headers}Content-Length: {length}\r\n\r\n{body}"
    )
}

fn grab_body(order: &str) -> Value {
    json!({"order_id": order, "pin": "ann", "ip": "192.0.2.1", "channel": "app",
        "items": [{"promotion_id": "A", "quantity": 1}]})
}

fn grab(order: &str, headers: &str) -> String {
    post("/v1/grabs", headers, &grab_body(order).to_string())
}

/// Pipelines the requests on one connection. Returns the responses, from their status on.
async fn send(address: SocketAddr, requests: &[String]) -> Vec<String> {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(requests.concat().as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    text.split("HTTP/1.1 ").skip(1).map(str::to_owned).collect()
}

async fn create_promotion(address: SocketAddr) {
    let create = post("/v1/promotions", "", r#"{"promotion_id":"A","quantity":9}"#);
    assert!(send(address, &[create]).await[0].starts_with("201"));
}

async fn fails_only_the_panicking_request(headers: &str) {
    with_node(NEWEST, async |node| {
        create_promotion(node.http).await;
        for order in PANICS {
            let requests = [
                grab("before", headers),
                grab(order, &format!("{headers}X-Request-Id: r-1\r\n")),
                grab(order, headers),
                grab("after", headers),
            ];
            let responses = send(node.http, &requests).await;
            let statuses: Vec<&str> = responses.iter().map(|text| &text[..3]).collect();
            assert_eq!(statuses, ["200", "500", "500", "200"], "{responses:#?}");
            let request_id = |at: usize| {
                let mut lines = responses[at].lines();
                lines.find_map(|line| line.strip_prefix("x-request-id: "))
            };
            assert_eq!(request_id(1), Some("r-1"));
            assert_eq!(request_id(2).map(str::len), Some(32), "a generated id");
            assert!(responses[1].contains(r#""code":"internal""#));
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_on_the_fast_path_fails_only_its_request() {
    fails_only_the_panicking_request("").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_on_hyper_fails_only_its_request() {
    fails_only_the_panicking_request(FOR_HYPER).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_in_a_batch_fails_only_that_batch() {
    let batch = |order| {
        let body = json!({"requests": [{"grab": grab_body(order)}]});
        post("/v1/batch", "", &body.to_string())
    };
    with_node(NEWEST, async |node| {
        create_promotion(node.http).await;
        let responses = send(node.http, &["panic-in-reply", "after"].map(batch)).await;
        let statuses: Vec<&str> = responses.iter().map(|text| &text[..3]).collect();
        assert_eq!(statuses, ["500", "200"], "{responses:#?}");
        assert!(responses[0].contains("x-request-id: "), "{responses:#?}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_in_a_redis_command_gets_an_error_reply() {
    with_node(NEWEST, async |node| {
        create_promotion(node.http).await;
        for order in PANICS {
            let reply = send_redis(node.redis, &format!("GRAB {order} ann ::1 app A 1")).await;
            assert!(reply.starts_with("-INTERNAL "), "{reply}");
        }
    })
    .await;
}
