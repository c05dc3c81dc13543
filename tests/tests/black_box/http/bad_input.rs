//! Invalid requests: each gets its documented status and code, the error names the field, and
//! nothing changes. The full tables of invalid values are in the unit tests of the server's request
//! parsers.
//!
//! Invariant: after a rejection, the node still serves, with the same counters and no new flow.

use qiang_tests::{Node, rfc3339, shard_of};
use serde_json::{Value, json};

/// A node with one promotion and one order, and a snapshot of the state that must not change.
struct Untouched {
    node: Node,
    view: Value,
    flows: usize,
}

impl Untouched {
    fn start() -> Self {
        let node = Node::start();
        node.promotion("A").quantity(10).rate(3_600_000, 1_000_000).create();
        node.grab("held", "alice").of("A", 1).granted();
        let view = without_attempts(node.promotion_by_id("A").view());
        let flows = business_flows(&node);
        Self { node, view, flows }
    }

    /// Asserts that the promotion and its flows are unchanged, and that the node still grants.
    #[track_caller]
    fn is_unchanged(&self) {
        assert_eq!(without_attempts(self.node.promotion_by_id("A").view()), self.view);
        assert_eq!(business_flows(&self.node), self.flows);
        self.node.grab("held", "alice").of("A", 1).replayed();
        self.node.grab("fresh", "bob").of("A", 1).granted();
    }
}

/// Masks `attempts`, the only counter that a rejected grab may change.
fn without_attempts(mut view: Value) -> Value {
    view["attempts"] = Value::Null;
    view
}

fn business_flows(node: &Node) -> usize {
    let flows = node.flows(shard_of("A"));
    flows.iter().filter(|flow| flow.kind != qiang_tests::FlowKind::Other).count()
}

fn grab() -> Value {
    json!({"order_id": "o-1", "pin": "bob", "ip": "203.0.113.9", "channel": "app",
           "items": [{"promotion_id": "A", "quantity": 1}]})
}

/// A valid grab with one field replaced.
fn with(pointer: &str, value: Value) -> Value {
    let mut body = grab();
    let (parent, field_name) = pointer.rsplit_once('/').expect("a pointer to a member");
    body.pointer_mut(parent).expect("the parent exists")[field_name] = value;
    body
}

#[test]
fn invalid_grab_is_rejected_and_changes_nothing() {
    let untouched = Untouched::start();
    let long = "x".repeat(129);
    for (field, body) in [
        ("pin", with("/pin", json!(""))),
        ("pin", with("/pin", json!(long))),
        ("channel", with("/channel", json!("APP"))),
        ("channel", with("/channel", json!(1))),
        ("promotion_id", with("/items/0/promotion_id", json!(long))),
    ] {
        untouched.node.post("/v1/grabs", &body).invalid_field(field);
    }
    untouched.is_unchanged();
}

#[test]
fn ids_of_64_bytes_with_every_allowed_byte_are_fine() {
    let node = Node::start();
    let id = format!("{:-<64}", "abcXYZ019._:-");
    assert_eq!(id.len(), 64);
    node.promotion(&id).create();
    node.grab(&id, &id).of(&id, 1).granted();
    assert_eq!(node.order(&id).state(), "held");
    node.order(&id).confirm().expect(200);
}

#[test]
fn a_body_that_is_not_json_is_refused() {
    let untouched = Untouched::start();
    let node = &untouched.node;
    for body in
        ["", "{", "null", "[]", "5", "\"grab\"", "{\"order_id\":", "{} {}", "{'order_id':1}"]
    {
        node.post_text("/v1/grabs", body).problem(400);
        node.post_text("/v1/batch", body).problem(400);
        node.post_text("/v1/promotions", body).problem(400);
    }
    let deep = format!("{}{}", "[".repeat(100_000), "]".repeat(100_000));
    node.post_text("/v1/grabs", &deep).problem(400);
    untouched.is_unchanged();
}

#[test]
fn invalid_promotion_is_rejected_and_not_created() {
    let untouched = Untouched::start();
    let node = &untouched.node;
    let bad_offset = node.promotion("B").with("starts_at", "2030-01-01T00:00:00+25:00");
    bad_offset.response().invalid_field("starts_at");
    node.promotion("a\nb").response().invalid_field("promotion_id");
    let repeated_field = r#"{"promotion_id":"B","quantity":1,"quantity":2}"#;
    node.post_text("/v1/promotions", repeated_field).invalid_field("quantity");
    node.promotion_by_id("B").response().refused(404, "promotion_not_found");
    untouched.is_unchanged();
}

#[test]
fn invalid_promotion_change_is_rejected_and_changes_nothing() {
    let untouched = Untouched::start();
    let sale = untouched.node.promotion_by_id("A");
    sale.patch(&json!({"remaining": 5})).invalid_field("remaining");
    sale.patch(&json!({"title": 5})).invalid_field("title");
    sale.patch(&json!({"add_quantity": -10})).refused(409, "insufficient_remaining");
    untouched.is_unchanged();
}

#[test]
fn an_end_before_the_start_is_refused_in_a_change_too() {
    let node = Node::start();
    let sale = node.promotion("A").starts_in_ms(3_600_000).create();
    let before = sale.view();
    sale.patch(&json!({"ends_at": rfc3339(1_800_000)})).invalid_field("ends_at");
    assert_eq!(sale.view(), before);
}

#[test]
fn bad_ids_in_paths_and_queries_are_named() {
    let node = Node::start();
    node.promotion("A").create();
    let long = "x".repeat(129);
    for id in [long.as_str(), "a%20", "a%0Ab", "a%00b", "%ff"] {
        node.get(&format!("/v1/orders/{id}")).invalid_field("order_id");
        node.post_text(&format!("/v1/orders/{id}/confirm"), "").invalid_field("order_id");
        node.get(&format!("/v1/promotions/{id}")).invalid_field("promotion_id");
        node.get(&format!("/v1/orders/o-1?promotion_id={id}")).invalid_field("promotion_id");
    }
    node.get("/v1/orders/o-1?promotion=A").invalid_field("promotion");
    node.get("/v1/promotions?after=a%0Ab").invalid_field("after");
}

#[test]
fn unknown_routes_are_not_found() {
    let node = Node::start();
    for path in [
        "/v1",
        "/v1/grab",
        "/v2/grabs",
        "/v1/grabs/",
        "/v1//grabs",
        "/v1/orders/",
        "/V1/grabs",
        "/v1/orders/o-1/pay",
        "/v1/promotions/A/start",
        "/v1/grabs/batch",
        "/../livez",
    ] {
        let problem = node.get(path).problem(404);
        assert!(
            problem["code"].as_str().is_some_and(|code| code != "promotion_not_found"),
            "{problem}"
        );
    }
}

#[test]
fn a_wrong_method_gets_the_list_of_allowed_methods() {
    let node = Node::start();
    let cases = [
        ("GET", "/v1/grabs", "POST"),
        ("DELETE", "/v1/grabs", "POST"),
        ("GET", "/v1/batch", "POST"),
        ("GET", "/v1/orders/o-1/confirm", "POST"),
        ("GET", "/v1/orders/o-1/cancel", "POST"),
        ("DELETE", "/v1/orders/o-1", "GET, PATCH"),
        ("PUT", "/v1/promotions", "GET, POST"),
        ("POST", "/v1/promotions/A", "DELETE, GET, PATCH"),
        ("GET", "/v1/promotions/A/stop", "POST"),
        ("POST", "/v1/flows", "GET"),
        ("DELETE", "/v1/config", "GET, PUT"),
        ("GET", "/v1/config/rollback", "POST"),
        ("POST", "/livez", "GET"),
        ("POST", "/readyz", "GET"),
        ("POST", "/metrics", "GET"),
        ("POST", "/v1/cluster", "GET"),
    ];
    for (method, path, allowed) in cases {
        let response = match method {
            "GET" => node.get(path),
            "DELETE" => node.delete(path),
            "PUT" => node.put(path, &json!({})),
            _ => node.post(path, &json!({})),
        };
        response.problem(405);
        let mut allow: Vec<&str> = response
            .header("allow")
            .unwrap_or_else(|| panic!("no Allow: {response}"))
            .split(',')
            .map(str::trim)
            .filter(|method| *method != "HEAD" && *method != "OPTIONS")
            .collect();
        allow.sort_unstable();
        assert_eq!(allow.join(", "), allowed, "{response}");
    }
}
