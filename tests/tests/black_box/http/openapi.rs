//! The node serves its OpenAPI document. All other tests check that the document is accurate,
//! because the harness validates every response against it.

use qiang_tests::Node;
use serde_json::Value;

#[test]
fn a_node_serves_its_openapi_document() {
    let node = Node::start();
    let served = node.get("/openapi.json").expect(200);
    let committed: Value =
        serde_json::from_str(include_str!("../../../../server/openapi.json")).expect("JSON");
    assert!(
        served == committed,
        "the binary was built from another openapi.json"
    );
    assert_eq!(served["openapi"], "3.1.0");
    node.post_text("/openapi.json", "")
        .refused(405, "method_not_allowed");
}
