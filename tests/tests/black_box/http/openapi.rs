//! The node serves its OpenAPI document, and clients generated from it work. All other tests check
//! that the document is accurate, because the harness validates every response against it.

use qiang_tests::{Node, has_python_venv, run_within, skip_missing, succeeds};
use serde_json::Value;
use std::process::Command;
use std::time::Duration;

#[test]
fn a_node_serves_its_openapi_document() {
    let node = Node::start();
    let served = node.get("/openapi.json").expect(200);
    let committed: Value =
        serde_json::from_str(include_str!("../../../../server/openapi.json")).expect("JSON");
    assert!(served == committed, "the binary was built from another openapi.json");
    assert_eq!(served["openapi"], "3.1.0");
    node.post_text("/openapi.json", "").refused(405, "method_not_allowed");
}

#[test]
fn the_examples_of_the_document_make_a_sale() {
    let node = Node::start();
    let document = node.get("/openapi.json").expect(200);
    let send = |route: &str| {
        let body = &document["paths"][route]["post"]["requestBody"]["content"]["application/json"];
        node.post(&route.replace("{order_id}", "o-1001"), &body["example"])
    };
    send("/v1/promotions").expect(201);
    for route in ["/v1/grabs", "/v1/orders/{order_id}/settle", "/v1/batch"] {
        send(route).expect(200);
    }
    assert_eq!(node.promotion_by_id("A").view()["confirmed"], 2);
    let example = |route: &str| {
        &document["paths"][route]["patch"]["requestBody"]["content"]["application/json"]["example"]
    };
    let (order, sale) = (node.order("o-1001"), node.promotion_by_id("A"));
    order.change(example("/v1/orders/{order_id}")).expect(200);
    sale.patch(example("/v1/promotions/{promotion_id}")).expect(200);
    assert_eq!((sale.number("confirmed"), sale.remaining()), (1, 149));
}

#[test]
#[ignore = "installs a large generator; run ./dev nightly features"]
fn a_generated_python_client_runs_a_sale() {
    if !has_python_venv() {
        return skip_missing("python3-venv");
    }
    run_generated_client("python");
}

#[test]
fn a_generated_typescript_client_runs_a_sale() {
    if !succeeds("npm", &["--version"]) {
        return skip_missing("npm");
    }
    run_generated_client("typescript");
}

fn run_generated_client(language: &str) {
    let node = Node::start();
    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/generated/run"));
    script.args([language, &format!("http://{}", node.http_address())]);
    // The first run installs the generator.
    let run = run_within(&mut script, Duration::from_mins(10));
    assert_eq!(run.code, Some(0), "{}\n{}", run.stdout, run.stderr);
    assert_eq!(node.promotion_by_id("tea").view()["granted"], 3);
}
