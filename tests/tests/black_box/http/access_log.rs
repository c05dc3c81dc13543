//! Request ids and the access log, on the fast path, with hyper and over the Redis protocol.

use super::proxies::send;
use super::roles::{RoleNode, token};
use qiang_tests::{Node, RawConnection, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::time::Duration;

/// Long enough for a busy machine.
const WITHIN: Duration = Duration::from_secs(20);

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

/// Headers that keep a request on the fast path, and that leave it to hyper.
const PATHS: [&str; 2] = ["connection: keep-alive", "connection: close"];

fn ids(request_id: &str) -> String {
    format!("X-Request-Id: {request_id}\r\ntraceparent: 00-{TRACE}-00f067aa0ba902b7-01")
}

/// Waits until the file has `count` lines, and returns them without their two times.
fn lines(path: &Path, count: usize) -> Vec<Value> {
    let text = wait_until(WITHIN, "the access log has its lines", || {
        let text = fs::read_to_string(path).unwrap_or_default();
        let is_complete = text.matches('\n').count() >= count;
        is_complete.then(|| text.clone()).ok_or(text)
    });
    let parse = |line: &str| {
        let mut line: Value = serde_json::from_str(line).expect("JSON");
        let fields = line.as_object_mut().expect("an object");
        assert!(fields.remove("at").is_some_and(|at| at.is_string()));
        assert!(fields.remove("duration_ms").is_some_and(|ms| ms.is_f64()));
        line
    };
    text.lines().map(parse).collect()
}

#[test]
fn valid_request_ids_are_echoed_and_others_are_ignored() {
    let builder = Node::builder().env("QIANG_HTTP__AVAILABILITY_PUBLIC", "true");
    let node = builder.start();
    node.promotion("A").create();
    let grab = node.grab("o-1", "alice").of("A", 1).body().to_string();
    let invalid = format!("x-request-id: {}\r\ntraceparent: 00-{TRACE}", "x".repeat(201));
    for path in PATHS {
        for (request, body, status) in [
            ("POST /v1/grabs", &*grab, 200),
            ("POST /v1/grabs", "x", 400),
            ("POST /v1/orders/o-1/confirm", "", 200),
            ("GET /v1/promotions/A", "", 200),
            ("GET /nowhere", "", 404),
        ] {
            for (headers, echoed) in
                [(&ids("r-1"), [Some("r-1"), Some(TRACE)]), (&invalid, [None, None])]
            {
                let response = send(&node, request, &format!("{path}\r\n{headers}"), body);
                let found = ["x-request-id", "x-trace-id"].map(|name| response.header(name));
                assert_eq!((response.status, found), (status, echoed), "{request}");
            }
        }
    }
    let cacheable = send(&node, "GET /v1/availability?promotion_id=A", &ids("r-1"), "");
    assert_eq!((cacheable.status, cacheable.header("x-request-id")), (200, None));

    // Each pipelined request gets its own id back.
    let mut connection = RawConnection::connect(&node.http_address());
    let expected = [Some("r-2"), None, Some("r-3")];
    let requests = expected.map(|id| {
        let header = id.map_or(String::new(), |id| format!("x-request-id: {id}\r\n"));
        let length = grab.len();
        format!("POST /v1/grabs HTTP/1.1\r\nhost: node\r\n{header}content-length: {length}\r\n\r\n{grab}")
    });
    connection.send(requests.concat());
    for id in expected {
        assert_eq!(connection.read(WITHIN).response().header("x-request-id"), id);
    }
}

#[test]
fn the_access_log_names_the_token_and_the_order_but_no_secret_or_buyer() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let log = folder.path().join("access.log");
    let builder = Node::builder().env("QIANG_LOG__ACCESS", &log.display().to_string());
    let roles_node = RoleNode::start(builder);
    let node = &roles_node.node;
    // The file is renamed as by logrotate. The new one has none of the start's requests.
    fs::rename(&log, folder.path().join("access.log.1")).expect("renamed");
    wait_until(WITHIN, "the line of the promotion is written", || {
        let old = fs::read_to_string(folder.path().join("access.log.1")).expect("the old file");
        old.contains(r#""route":"promotions""#).then_some(()).ok_or(old)
    });
    node.send_sighup();
    wait_until(WITHIN, "the file is reopened", || log.exists().then_some(()).ok_or(String::new()));

    let mut expected = Vec::new();
    for (number, path) in PATHS.into_iter().enumerate() {
        let order = format!("o-{number}");
        let grab = node.grab(&order, "alice").of("A", 1).body().to_string();
        let confirm = format!("POST /v1/orders/{order}/confirm");
        let settle = format!("POST /v1/orders/{order}/settle");
        let payment = r#"{"items":[{"promotion_id":"A","quantity":1}]}"#;
        let read = format!("GET /v1/orders/{order}");
        for (role, request, body, route, status, code) in [
            ("checkout", "POST /v1/grabs", &*grab, "grabs", 200, "granted"),
            ("checkout", &confirm, "", "order_confirm", 200, "ok"),
            ("checkout", &settle, payment, "order_settle", 200, "ok"),
            ("monitor", &read, "", "order", 403, "forbidden"),
            ("unknown", &read, "", "order", 401, "unauthorised"),
            ("unnamed-admin", "GET /v1/promotions/A", "", "promotion", 200, "ok"),
            ("support", "GET /v1/orders?pin=alice", "", "orders", 200, "ok"),
        ] {
            let headers =
                format!("{path}\r\n{}\r\nauthorization: Bearer {}", ids("r-1"), token(role));
            assert_eq!(send(node, request, &headers, body).status, status);
            let mut line = json!({
                "protocol": "http", "method": request.split(' ').next(), "route": route,
                "status": status, "code": code, "request_id": "r-1", "trace_id": TRACE,
            });
            match role {
                "unknown" => {}
                "unnamed-admin" => line["token_name"] = json!("admin_tokens"),
                _ => line["token_name"] = json!(role),
            }
            if !["promotion", "orders"].contains(&route) {
                line["order_id"] = json!(order);
            }
            expected.push(line);
        }
    }
    let mut redis = roles_node.redis_client("checkout");
    for (command, route, status, code) in [
        ("GRAB o-9 alice 203.0.113.9 app A 1", "grabs", 200, "granted"),
        ("GRAB.CONFIRM o-9", "order_confirm", 200, "ok"),
        ("GRAB.CANCEL o-9 user", "order_cancel", 409, "order_confirmed"),
        ("HGET C_A_0 b", "promotion", 200, "ok"),
    ] {
        redis.call(command);
        let mut line = json!({
            "protocol": "redis", "route": route, "status": status, "code": code, "token_name": "checkout",
        });
        if route != "promotion" {
            line["order_id"] = json!("o-9");
        }
        expected.push(line);
    }
    assert_eq!(lines(&log, expected.len()), expected);
}

#[test]
fn an_access_log_that_cannot_be_written_is_reported() {
    let missing = Node::builder().env("QIANG_LOG__ACCESS", "/no/such/folder/access.log");
    let run = missing.prepare().serve_and_fail(true);
    run.fails_naming(2, &["log.access", "/no/such/folder"]);
    // Every write to this device fails as on a full disk.
    let node = Node::builder().env("QIANG_LOG__ACCESS", "/dev/full").start();
    node.promotion("A").create();
    node.grab("o-1", "alice").of("A", 1).granted();
    wait_until(WITHIN, "a warning", || {
        let log = node.log();
        let warns = log.contains("cannot write all lines of the access log");
        warns.then_some(()).ok_or(log)
    });
}

#[test]
fn the_line_of_a_batch_names_as_many_orders_as_configured() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let log = folder.path().join("access.log");
    let node = Node::builder()
        .env("QIANG_LOG__ACCESS", &log.display().to_string())
        .env("QIANG_LOG__ACCESS_BATCH_ORDERS_MAX", "2")
        .start();
    let grabs = ["o-1", "o-2", "o-3"].map(|order| node.grab(order, "alice").of("A", 1).body());
    node.grab_batch(&grabs).expect(200);
    let requests = json!([{"confirm": {"order_id": "o-4"}}, {}, {"grab": grabs[0]}]);
    node.post("/v1/batch", &json!({"requests": requests})).expect(200);
    wait_until(WITHIN, "both batches are logged", || {
        let named = lines(&log, 2).into_iter().filter_map(|line| line.get("order_ids").cloned());
        let named: Value = named.collect();
        let is_expected = named == json!([["o-1", "o-2"], ["o-4", "o-1"]]);
        is_expected.then_some(()).ok_or_else(|| named.to_string())
    });
}
