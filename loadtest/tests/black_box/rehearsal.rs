//! The rehearsal in docs/operations/sale-night.md works as printed, shortened to one node and one
//! second per run.

use std::path::Path;
use std::process::Command;

use qiang_testkit::binary;

use super::node::TestNode;

#[test]
fn the_rehearsal_works_as_printed_and_leaves_nothing_on_sale() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/operations/sale-night.md");
    let page = std::fs::read_to_string(page).expect("the page");
    let (_, section) = page.split_once("## Rehearse\n").expect("the section");
    let block = section.split("```").nth(1).expect("a block");
    let node = TestNode::start();
    let script = block.trim_start_matches("sh");
    let script = script.replace("--duration-s 30", "--duration-s 1");
    let programs = r#"qiang() { "$SERVER" "$@"; }; qiang-load() { "$LOAD" "$@"; }"#;
    let output = Command::new("bash")
        .args(["-ec", &format!("{programs}\n{script}")])
        .env("SERVER", binary())
        .env("LOAD", env!("CARGO_BIN_EXE_qiang-load"))
        .env("QIANG_SERVER", &node.address)
        .output()
        .expect("bash");
    assert!(output.status.success(), "{output:?}");
    let count = |path: &str, part: &str| node.get(path).expect("an answer").matches(part).count();
    let deleted = count("/v1/promotions?state=deleted", "promotion_id");
    assert_eq!(deleted, 1 + 64);
    assert_eq!(count("/v1/promotions", "promotion_id"), deleted);
    assert_eq!(count("/v1/orders?state=held", "order_id"), 0);
    assert_eq!(count("/v1/orders?state=confirmed", "order_id"), 0);
}
