//! Bulk import of JSON lines. Each line has its own result, and an import is safe to repeat.
//!
//! Invariant: a refused line changes nothing and does not affect other lines.

use qiang_tests::{Node, binary, run};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

/// Imports `lines` and returns the results.
#[track_caller]
fn import(node: &Node, query: &str, lines: &str) -> Vec<Value> {
    let response = node.post_text(&format!("/v1/promotions/import{query}"), lines);
    assert_eq!(response.status, 200, "{response}");
    let media = response.header("content-type");
    assert_eq!(media, Some("application/x-ndjson"), "{response}");
    let results = response.text.lines().map(serde_json::from_str);
    results.collect::<Result<_, _>>().expect("a line of JSON for each")
}

fn offer(id: &str, quantity: u64) -> String {
    json!({"promotion_id": id, "quantity": quantity}).to_string()
}

/// Each line number with its outcome or error code.
fn summary(results: &[Value]) -> Vec<(u64, &str)> {
    let mut summary = Vec::new();
    for result in results {
        let outcome = result["outcome"].as_str().or(result["code"].as_str());
        let line = result["line"].as_u64().expect("a line number");
        summary.push((line, outcome.expect("an outcome or a code")));
    }
    summary
}

#[test]
fn a_wrong_line_fails_alone_and_is_named_by_its_number() {
    let node = Node::start();
    node.promotion("taken").quantity(5).create();
    let lines = [
        &offer("A", 1),
        r#"{"promotion_id":"B","quantity":-1}"#,
        "",
        &offer("taken", 6),
        "no JSON",
        &offer("C", 3),
    ]
    .join("\n");
    let results = import(&node, "", &lines);
    let expected = [
        (1, "created"),
        (2, "invalid_request"),
        (4, "promotion_exists"),
        (5, "invalid_request"),
        (6, "created"),
    ];
    assert_eq!(summary(&results), expected, "{results:?}");
    let named = [&results[1]["field"], &results[2]["promotion_id"]];
    assert_eq!(named, ["quantity", "taken"], "{results:?}");
    let statuses: Vec<&Value> = results.iter().map(|result| &result["status"]).collect();
    assert_eq!(statuses, [201, 400, 409, 400, 201]);
    assert_eq!(node.promotion_by_id("C").view()["remaining"], 3);
    node.promotion_by_id("B").response().refused(404, "promotion_not_found");
}

#[test]
fn importing_the_same_again_leaves_everything_as_it_is() {
    let node = Node::start();
    let lines = format!("{}\n{}\n", offer("A", 5), offer("B", 5));
    assert_eq!(summary(&import(&node, "", &lines)), [(1, "created"), (2, "created")]);
    node.grab("o-1", "alice").of("A", 2).granted();
    let before = node.promotion_by_id("A").view();
    assert_eq!(summary(&import(&node, "", &lines)), [(1, "exists"), (2, "exists")]);
    assert_eq!(node.promotion_by_id("A").view(), before);
}

#[test]
fn a_dry_run_says_what_an_import_would_and_changes_nothing() {
    let node = Node::start();
    node.promotion("old").quantity(5).create();
    node.promotion("gone").create();
    node.promotion_by_id("gone").delete().expect(200);
    let lines = [
        offer("new", 1),
        offer("old", 5),
        offer("old", 6),
        offer("gone", 100),
        offer("new", 1),
        offer("new", 2),
        offer("a ", 1),
    ]
    .join("\n");
    let predicted = import(&node, "?dry_run=true", &lines);
    let expected = [
        (1, "valid"),
        (2, "exists"),
        (3, "promotion_exists"),
        (4, "deleted"),
        (5, "exists"),
        (6, "promotion_exists"),
        (7, "invalid_request"),
    ];
    assert_eq!(summary(&predicted), expected, "{predicted:?}");
    node.promotion_by_id("new").response().refused(404, "promotion_not_found");
    let imported = import(&node, "", &lines);
    let refusals = |results: &[Value]| results[2..].to_vec();
    assert_eq!(summary(&imported)[0], (1, "created"));
    assert_eq!(refusals(&imported), refusals(&predicted), "word for word");
}

#[test]
fn an_import_has_as_many_lines_and_bytes_as_it_may_and_otherwise_does_nothing() {
    let node = Node::builder().patient().start();
    let many: Vec<String> = (0..8192).map(|number| offer(&format!("P-{number}"), 1)).collect();
    let results = import(&node, "", &many.join("\n"));
    let in_order = results.iter().zip(1..).all(|(result, line)| {
        result["line"] == line && result["promotion_id"] == format!("P-{}", line - 1)
    });
    assert!(in_order && results.len() == 8192);
    assert!(results.iter().all(|result| result["outcome"] == "created"));
    let more = format!("{}\n{}", offer("first", 1), many.join("\n"));
    node.post_text("/v1/promotions/import", &more).invalid_field("8192 lines");
    let long = format!("{}\n{}", offer("first", 1), " ".repeat(1 << 20));
    node.post_text("/v1/promotions/import", &long).refused(400, "body_too_large");
    node.promotion_by_id("first").response().refused(404, "promotion_not_found");
    node.post_text("/v1/promotions/import?dry_run=maybe", "").invalid_field("dry_run");
}

#[test]
fn a_promotion_named_import_is_one_like_others() {
    let node = Node::start();
    let sale = node.promotion("import").quantity(3).create();
    assert_eq!(sale.view()["remaining"], 3);
    sale.patch(&json!({"add_quantity": 1})).expect(200);
    assert_eq!(summary(&import(&node, "", &offer("A", 1))), [(1, "created")]);
    sale.delete().expect(200);
}

#[test]
fn the_command_imports_a_file_of_any_length_and_exits_with_1_where_a_line_is_refused() {
    let node = Node::builder().patient().start();
    let file = node.scratch("promotions.ndjson");
    let name = file.to_str().expect("a path in ASCII");
    // More lines than one request accepts.
    let mut lines: Vec<String> = (0..9000).map(|number| offer(&format!("P-{number}"), 1)).collect();
    fs::write(&file, lines.join("\n")).expect("a scratch file");
    let dry = node.cli(&["promo", "import", name, "--dry-run"]);
    assert!(dry.ok().lines().any(|line| line.starts_with("   9000   valid ")), "{dry}");
    assert!(dry.stderr.contains("9000 would be created"), "{dry}");
    let first = node.cli(&["promo", "import", name]);
    assert!(first.ok().lines().any(|line| line.starts_with("   9000   created ")), "{first}");
    lines[8500] = offer("P-8500", 2);
    fs::write(&file, lines.join("\n")).expect("a scratch file");
    let again = node.cli(&["promo", "import", name, "-o", "json"]);
    again.fails_naming(1, &["0 created, 8999 there already, 1 refused"]);
    let refused: Vec<Value> = again
        .stdout
        .lines()
        .map(|line| serde_json::from_str(line).expect("a line of JSON"))
        .filter(|result: &Value| result["code"] == "promotion_exists")
        .collect();
    assert_eq!(summary(&refused), [(8501, "promotion_exists")]);
}

#[test]
fn the_command_imports_the_whole_file_also_when_nobody_reads_the_results() {
    let node = Node::builder().patient().start();
    let file = node.scratch("promotions.ndjson");
    let name = file.to_str().expect("a path in ASCII");
    // More lines than one request accepts, with an invalid line in the last request.
    let mut lines: Vec<String> = (0..9000).map(|number| offer(&format!("P-{number}"), 1)).collect();
    lines[8500] = "no JSON".to_owned();
    fs::write(&file, lines.join("\n")).expect("a scratch file");
    for (format, summary) in [("table", "8999 created"), ("json", "8999 there already")] {
        let unread = node.cli_with_closed_stdout(&["promo", "import", name, "-o", format]);
        unread.fails_naming(1, &[summary, "1 refused"]);
    }
    assert_eq!(node.promotion_by_id("P-8999").view()["remaining"], 1);
}

#[test]
fn the_command_reads_from_stdin() {
    let node = Node::start();
    let file = node.scratch("promotions.ndjson");
    fs::write(&file, offer("A", 1)).expect("a scratch file");
    let imported = run(Command::new("sh")
        .args(["-c", r#""$0" promo import - <"$1""#])
        .args([binary(), file])
        .env("QIANG_SERVER", node.http_address()));
    assert!(imported.ok().contains("created"), "{imported}");
    assert_eq!(node.promotion_by_id("A").view()["remaining"], 1);
}
