//! A unit that is not applied stops the import. Other unread content is asked about, until the user
//! maps it, filters by it or saves a mapping.

use qiang_tests::Node;
use serde_json::json;

use super::{preview, rows, saved};

const FILE: &str = "单位：打\n活动编号,库存,核定库存,每日限购\na,5000,50,2\n合 计,5000,50,\n";

#[test]
fn the_command_names_what_it_does_not_understand_and_flags_resolve_it() {
    let node = Node::start();
    let file = saved(&node, FILE);
    let import = |flags: &str| {
        let arguments = ["promo", "import", &file].into_iter();
        node.cli(&arguments.chain(flags.split(' ')).collect::<Vec<_>>())
    };
    import("--skip-bad").fails_naming(2, &["\"单位：打\" in A1", "--ignore-note A1"]);
    let unread = ["\"核定库存\" with \"50\" in C3", "\"每日限购\" with \"2\" in D3"];
    import("--ignore-note A1 --dry-run").fails_naming(0, &unread);
    import("--ignore-note A1 --strict --yes").fails_naming(1, &unread);
    import("--column quantity=总量").fails_naming(2, &["no column \"总量\"", "C (核定库存)"]);
    import("--column colour=C").fails_naming(2, &["\"colour\" is not a field"]);
    assert_eq!(node.promotion_by_id("a").response().status, 404);

    import("--column quantity=核定库存 --ignore-column 每日限购 --ignore-note A1 --yes")
        .fails_naming(
            0,
            &["1 created", "\"库存\" with \"5000\" in B3", "total rows that are skipped: 4"],
        );
    assert_eq!(node.promotion_by_id("a").view()["quantity"], 50);
}

#[test]
fn the_command_and_the_route_take_the_decimal_mark() {
    const GERMAN: &str = "id;qty\na;1.200\n";
    let node = Node::start();
    let with = |mark| node.post_text(&format!("/v1/sheets/preview?decimal_mark={mark}"), GERMAN);
    assert_eq!(rows(&with("comma")), json!([[2, {"promotion_id": "a", "quantity": 1200}]]));
    with("dot").invalid_field("decimal_mark");

    let file = saved(&node, GERMAN);
    node.cli(&["promo", "import", &file]).fails_naming(1, &["--decimal-mark comma"]);
    node.cli(&["promo", "import", &file, "--decimal-mark", "comma"])
        .fails_naming(0, &["1 created"]);
    assert_eq!(node.promotion_by_id("a").view()["quantity"], 1200);
}

#[test]
fn the_route_reports_every_column_and_accepts_repeated_parameters() {
    let node = Node::start();
    let refusal = preview(&node, FILE).refused(400, "mapping_needed");
    let unread = json!({
        "cell": "C2", "heading": "核定库存", "example": "50", "field": null, "problem": null,
        "unknown_words": null
    });
    assert_eq!(refusal["columns"][2], unread);
    assert_eq!(
        refusal["notes"],
        json!([{"code": "unread_note", "cell": "A1", "text": "单位：打"}])
    );

    let with = |query: &str| node.post_text(&format!("/v1/sheets/preview?{query}"), FILE);
    let mapped = with("column=quantity%3DC&currency=CNY&column=per_pin=D&ignore_note=A1");
    let promotion = json!({"promotion_id": "a", "quantity": 50, "limits": {"per_pin": 2}});
    assert_eq!(rows(&mapped), json!([[3, promotion]]));
    assert_eq!(mapped.json()["total_rows"], json!([4]));
    let unread =
        json!([{"code": "unread_remark", "cell": "B3", "heading": "库存", "text": "5000"}]);
    assert_eq!(mapped.json()["rows"][0]["unread"], unread);
    let strict = with("ignore_note=A1&ignore_column=C&strict=true");
    assert_eq!(rows(&strict), json!([[3, "- unread"]]));
    assert_eq!(with("ignore_note=A1&where=D=3").json()["filtered_rows"], json!([3, 4]));
    with("mapping=shopify").invalid_field("currency");
    with("column=quantity").invalid_field("column");
    with("ignore_column=Z").invalid_field("ignore_column");
}

#[test]
fn a_refusal_says_which_heading_is_missing() {
    let response = preview(&Node::start(), "活动编号,份额\na,5");
    let refusal = response.refused(400, "headings_missing");
    assert_eq!(refusal["missing"], json!(["quantity"]));
    assert!(response.text.contains("no column for quantity"), "{response}");
}

#[test]
fn a_saved_mapping_imports_the_next_file_strictly() {
    let node = Node::start();
    let mapping = node.scratch("mapping.json");
    let mapping = mapping.to_str().expect("a path that is text");
    let import = |content: &str, flags: &str| {
        let file = saved(&node, format!("活动编号,核定,开始时间,审核结果,{content}"));
        let flags = flags.split(' ').map(|flag| match flag {
            "FILE" => &file,
            "MAPPING" => mapping,
            other => other,
        });
        let arguments = ["promo", "import", &file].into_iter();
        node.cli(&arguments.chain(flags).collect::<Vec<_>>())
    };
    let rows = "备注\na,5,2127-11-11,通过,x\nb,5,2127-11-11,不通过,x\n";
    let flags = "--column quantity=核定 --where 审核结果=通过 --time-zone +08:00 --dry-run";
    import(rows, &format!("{flags} --save-mapping FILE")).fails_naming(2, &["is not a mapping"]);
    import(rows, &format!("{flags} --save-mapping MAPPING")).ok();

    import(rows, "--mapping MAPPING --strict").fails_naming(0, &["1 created", "filtered out: 3"]);
    assert_eq!(node.promotion_by_id("a").view()["starts_at"], super::MIDNIGHT);
    assert_eq!(node.promotion_by_id("b").response().status, 404);
    let question = ["no row matches", "promotion a stays on sale", "--keep"];
    import(rows, "--mapping MAPPING --where 备注=y").fails_naming(2, &question);
    import(rows, "--mapping MAPPING --where 备注=y --keep").fails_naming(0, &["no row matches"]);
    let new_column = "确认价\nc,5,2127-11-11,通过,109\n";
    import(new_column, "--mapping MAPPING --strict").fails_naming(1, &["\"确认价\" with \"109\""]);
    import(rows, "--mapping shopify").fails_naming(2, &["add --currency"]);
}
