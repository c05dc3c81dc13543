//! Columns and notes that are not understood stop the import until the user maps or ignores them.

use qiang_tests::Node;
use serde_json::json;

use super::{preview, rows, saved};

const FILE: &str = "单位：打\n活动编号,库存,促销库存,每日限购\na,5000,50,2\n合 计,5000,50,\n";

#[test]
fn the_command_names_what_it_does_not_understand_and_flags_resolve_it() {
    let node = Node::start();
    let file = saved(&node, FILE);
    let import = |flags: &str| {
        let arguments = ["promo", "import", &file].into_iter();
        node.cli(&arguments.chain(flags.split(' ')).collect::<Vec<_>>())
    };
    let named = [
        "column C (促销库存)",
        "column D (每日限购)",
        "--ignore-column C",
        "--ignore-note A1",
    ];
    import("--skip-bad").fails_naming(2, &named);
    import("--column quantity=总量").fails_naming(2, &["no column \"总量\"", "C (促销库存)"]);
    import("--column colour=C").fails_naming(2, &["\"colour\" is not a field"]);
    assert_eq!(node.promotion_by_id("a").response().status, 404);

    import("--column quantity=促销库存 --ignore-column 每日限购 --ignore-note A1").fails_naming(
        0,
        &["1 created", "库存 (B2)", "total rows that are skipped: 4"],
    );
    assert_eq!(node.promotion_by_id("a").view()["quantity"], 50);
}

#[test]
fn the_route_reports_every_column_and_accepts_repeated_parameters() {
    let node = Node::start();
    let refusal = preview(&node, FILE).refused(400, "mapping_needed");
    let unread = json!({
        "cell": "C2", "heading": "促销库存", "example": "50", "field": null, "problem": "unread",
        "unknown_words": null
    });
    assert_eq!(refusal["columns"][2], unread);
    assert_eq!(
        refusal["notes"],
        json!([{"cell": "A1", "text": "单位：打"}])
    );

    let with = |query: &str| node.post_text(&format!("/v1/sheets/preview?{query}"), FILE);
    let mapped = with("column=quantity%3DC&currency=CNY&column=per_pin=D&ignore_note=A1");
    let promotion = json!({"promotion_id": "a", "quantity": 50, "limits": {"per_pin": 2}});
    assert_eq!(rows(&mapped), json!([[3, promotion]]));
    assert_eq!(mapped.json()["total_rows"], json!([4]));
    with("column=quantity").invalid_field("column");
    with("ignore_column=Z").invalid_field("ignore_column");
}

#[test]
fn a_refusal_says_which_heading_is_missing() {
    let response = preview(&Node::start(), "活动编号,份额\na,5");
    let refusal = response.refused(400, "headings_missing");
    assert_eq!(refusal["missing"], json!(["quantity"]));
    assert!(
        response.text.contains("no column for quantity"),
        "{response}"
    );
}
