//! A node without tokens refuses requests that a proxy on its machine has forwarded.

use super::roles::{RoleNode, token};
use qiang_tests::{Node, RawConnection, Response};
use std::time::Duration;

/// Long enough for a busy machine.
const RESPONSE_WITHIN: Duration = Duration::from_secs(20);

const PROXY_HEADERS: [&str; 4] = [
    "Forwarded: for=203.0.113.9",
    "X-Forwarded-For: 203.0.113.9",
    "x-real-ip: 127.0.0.1",
    "X-Forwarded-For:",
];

/// Sends a request with exactly these headers besides `Host`, on a new connection.
pub(crate) fn send(node: &Node, request: &str, headers: &str, body: &str) -> Response {
    let mut connection = RawConnection::connect(&node.http_address());
    let length = body.len();
    connection.send(format!(
        "{request} HTTP/1.1\r\nhost: node\r\n{headers}\r\ncontent-length: {length}\r\n\r\n{body}"
    ));
    connection.read(RESPONSE_WITHIN).response()
}

/// Requests for both the fast path and hyper, with their bodies.
fn requests(node: &Node) -> [(&'static str, String); 6] {
    let grab = node.grab("o-1", "alice").of("A", 1).body();
    [
        ("POST /v1/grabs", grab.to_string()),
        ("GET /v1/orders/o-1", String::new()),
        ("GET /v1/orders", String::new()),
        ("POST /v1/promotions/A/resume", String::new()),
        ("GET /metrics", String::new()),
        ("GET /console", String::new()),
    ]
}

#[test]
fn without_tokens_only_health_checks_and_public_routes_may_be_proxied() {
    let builder = Node::builder().env("QIANG_HTTP__AVAILABILITY_PUBLIC", "true");
    let node = builder.start();
    node.promotion("A").create();
    for header in PROXY_HEADERS {
        for (request, body) in requests(&node) {
            send(&node, request, header, &body).refused(403, "proxied_request");
        }
        for path in ["/livez", "/readyz", "/v1/availability?promotion_id=A"] {
            let response = send(&node, &format!("GET {path}"), header, "");
            assert_eq!(response.status, 200, "{path}: {response}");
        }
    }
    assert_eq!(node.promotion_by_id("A").remaining(), 100);
}

#[test]
fn proxied_requests_are_served_with_tokens_or_if_the_gateway_authenticates() {
    let gateway = || Node::builder().env("QIANG_HTTP__GATEWAY_AUTHENTICATES", "true");
    let trusting = gateway().start();
    trusting.promotion("A").create();
    let with_tokens = RoleNode::start(Node::builder()).node;
    let headers = PROXY_HEADERS.join("\r\n");
    let with_token = format!("{headers}\r\nauthorization: Bearer {}", token("admin"));
    for (node, headers) in [(&trusting, &headers), (&with_tokens, &with_token)] {
        for (request, body) in requests(node) {
            let response = send(node, request, headers, &body);
            assert_eq!(response.status, 200, "{request}: {response}");
        }
    }
    // The setting never replaces a token.
    let both = RoleNode::start(gateway()).node;
    send(&both, "GET /v1/orders", &headers, "").refused(401, "unauthorised");
}
