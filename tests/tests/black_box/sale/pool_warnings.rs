//! A promotion whose pool keeps it from selling is saved with a warning.

use qiang_tests::{Node, Run};
use serde_json::{Value, json};

/// A time in January 2099.
fn at(day: u8) -> String {
    format!("2099-01-{day:02}T00:00:00Z")
}

fn sale(id: &str, start: u8, end: u8, pools: &[&str]) -> Value {
    json!({
        "promotion_id": id, "quantity": 5, "starts_at": at(start), "ends_at": at(end),
        "pools": pools,
    })
}

/// A node with the pool `hall`, which runs from the 10th to the 20th.
fn node_with_hall() -> Node {
    let node = Node::start();
    let hall = sale("hall", 10, 20, &[]);
    node.post("/v1/promotions", &hall).expect(201);
    node
}

fn about_hall(code: Option<&str>) -> Value {
    json!(code.map(|code| [json!({"pool": "hall", "code": code})]))
}

/// The `pool_warnings` of each row in a preview.
fn previewed(node: &Node, query: &str, lines: &[Value]) -> Vec<Value> {
    let lines: Vec<String> = lines.iter().map(Value::to_string).collect();
    let path = format!("/v1/sheets/preview{query}");
    let sheet = node.post_text(&path, &lines.join("\n")).expect(200);
    let rows = sheet["rows"].as_array().expect("rows");
    for row in rows {
        assert_eq!(row["problems"], json!([]), "{row}");
    }
    let warnings = rows.iter().map(|row| row["pool_warnings"].clone());
    warnings.collect()
}

fn promo(node: &Node, line: &str) -> Run {
    let arguments = ["promo"].into_iter().chain(line.split(' '));
    let run = node.cli(&arguments.collect::<Vec<_>>());
    run.ok();
    run
}

#[test]
fn a_preview_and_a_creation_warn_of_a_pool_that_runs_at_another_time() {
    let node = node_with_hall();
    for (start, end, code) in
        [(1, 10, Some("not_started")), (1, 11, None), (19, 25, None), (20, 25, Some("ended"))]
    {
        let member = sale(&format!("m-{start}-{end}"), start, end, &["hall"]);
        let expected = about_hall(code);
        let preview = previewed(&node, "", std::slice::from_ref(&member));
        assert_eq!(preview[0], expected, "{member}");
        let created = node.post("/v1/promotions", &member).expect(201);
        assert_eq!(created["pool_warnings"], expected, "{member}");
        assert_eq!(created.get("warnings"), None);
    }
}

#[test]
fn a_change_warns_of_a_stopped_or_deleted_pool_until_the_sale_is_over() {
    let node = Node::start();
    let hall = node.promotion("hall").create();
    let member = node.promotion("adult").pools(&["hall"]).create();
    let change = |change: Value| member.merge(&change).expect(200)["pool_warnings"].clone();
    assert_eq!(change(json!({"title": "A"})), about_hall(None));
    hall.stop().expect(200);
    assert_eq!(change(json!({"title": "B"})), about_hall(Some("stopped")));
    hall.delete().expect(200);
    assert_eq!(change(json!({"title": "C"})), about_hall(Some("deleted")));
    let end = json!({"ends_at": "2020-01-01T00:00:00Z"});
    assert_eq!(change(end), about_hall(None));
}

#[test]
fn a_preview_judges_members_and_pools_as_they_will_be_after_the_import() {
    let node = Node::start();
    let (hall, member) = (sale("hall", 10, 20, &[]), sale("m", 15, 25, &["hall"]));
    let late = sale("late", 20, 25, &["hall"]);
    let (none, ended) = (about_hall(None), about_hall(Some("ended")));
    let new = previewed(&node, "", &[late, hall.clone()]);
    assert_eq!(new, [ended.clone(), none.clone()]);

    node.post("/v1/promotions", &hall).expect(201);
    node.post("/v1/promotions", &member).expect(201);
    let update = |lines: &[Value]| previewed(&node, "?update=true", lines).swap_remove(0);
    // A line without `pools` keeps those of its promotion.
    let moved = json!({"promotion_id": "m", "quantity": 5, "starts_at": at(21)});
    assert_eq!(update(std::slice::from_ref(&moved)), ended);
    assert_eq!(update(&[moved, sale("hall", 10, 25, &[])]), none);
    assert_eq!(update(&[member, sale("hall", 10, 15, &[])]), ended);
}

#[test]
fn the_command_line_warns_on_stderr() {
    let node = node_with_hall();
    let times = format!("--starts-at {} --ends-at {}", at(20), at(25));
    let created = promo(&node, &format!("create a --quantity 5 --pool hall {times}"));
    let warning = "cannot sell while its pool hall is ended";
    assert_eq!(created.stderr, format!("warning: promotion a {warning}\n"));
    assert!(!created.stdout.contains("warning"), "{created}");
    let times = format!("--starts-at {} --ends-at {}", at(1), at(2));
    assert_eq!(
        promo(&node, &format!("update a {times}")).stderr,
        "warning: promotion a ends before its pool hall starts\n"
    );

    let row = |id| format!("{id},5,{id},hall,{},{}\n", at(20), at(25));
    let headings = "promotion_id,quantity,sku_ids,pools,starts_at,ends_at\n";
    for (content, sentence) in [
        (
            headings.to_owned() + &row("b") + &row("c"),
            format!("each of 2 promotions {warning}: b, c"),
        ),
        (sale("d", 20, 25, &["hall"]).to_string(), format!("promotion d {warning}")),
    ] {
        let file = node.scratch("sales").display().to_string();
        std::fs::write(&file, content).expect("room for a file");
        for flags in ["--dry-run", "--strict --yes"] {
            let imported = promo(&node, &format!("import {file} {flags}"));
            imported.fails_naming(0, &[&format!("warning: {sentence}\n")]);
        }
    }
    assert_eq!(node.promotion_by_id("c").state(), "scheduled");
}
