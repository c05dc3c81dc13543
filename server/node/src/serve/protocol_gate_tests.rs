//! The requests that a node refuses until its cluster has switched to the newest protocol.
//!
//! The binary cannot be held at an older protocol, so these tests run a node in the process.

use std::net::SocketAddr;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::test_node::with_node;

/// A request is `METHOD PATH BODY`.
fn request(target: &str, body: &Value) -> String {
    format!("{target} {body}")
}

fn grab(order: &str) -> Value {
    json!({"order_id": order, "pin": order, "ip": "192.0.2.1", "channel": "app",
        "items": [{"promotion_id": "A", "quantity": 1}]})
}

/// Creates what the other requests refer to.
fn setup() -> Vec<String> {
    vec![
        request("POST /v1/promotions", &json!({"promotion_id": "A", "quantity": 99})),
        request("POST /v1/grabs", &grab("held")),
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
    response.starts_with("HTTP/1.1 2") && !has_failed_element
}

/// Starts a node that supports the protocols up to `newest`, and sends the setup and the requests.
/// Returns the response to each request.
async fn responses(newest: u16, requests: &[String]) -> Vec<String> {
    let (setup, mut responses) = (setup(), Vec::new());
    with_node(newest, async |node| {
        for request in setup.iter().chain(requests) {
            responses.push(send_http(node.http, request).await);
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
async fn a_paid_order_is_booked_only_after_the_switch() {
    let requests = [request("POST /v1/paid-orders", &json!({"orders": [grab("lost")]}))];
    assert_all(20, &requests, |response| response.contains(r#""required_protocol":21"#)).await;
    assert_all(21, &requests, |response| response.contains(r#""outcome":"paid""#)).await;
}
