//! Preparing a sale on the command line. A person gets more confirmation prompts than a script.

use std::process::Command;

use qiang_tests::{Node, Run, binary, run};
use serde_json::json;

use super::{MIDNIGHT, gb18030, saved};

#[track_caller]
pub(super) fn shell(node: &Node, line: &str) -> Run {
    run(Command::new("sh")
        .args(["-c", line])
        .env("BINARY", binary())
        .env("SHELL", "/bin/sh")
        .env("QIANG_SERVER", node.http_address())
        .env("TZ", "Asia/Shanghai"))
}

/// Runs `qiang ARGUMENTS` without a terminal, in the time zone Asia/Shanghai.
#[track_caller]
pub(super) fn in_shanghai(node: &Node, arguments: &str) -> Run {
    shell(node, &format!("\"$BINARY\" {arguments}"))
}

/// Runs `qiang ARGUMENTS` in a terminal and types `answer`. All output goes to stdout.
#[track_caller]
pub(super) fn typed(node: &Node, arguments: &str, answer: &str) -> Run {
    shell(node, &format!("echo {answer} | script -qec \"'$BINARY' {arguments}\" /dev/null"))
}

#[track_caller]
pub(super) fn shows(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in\n{text}");
    }
}

#[test]
fn nothing_is_created_without_a_zone_or_while_a_row_is_bad() {
    let node = Node::start();
    let table = "活动编号,数量,开始时间,原价,活动价,SKU,备注\r\n\
        phone,500,2127/11/11 0:00,4999,3999,1，2,\r\ncase,200,,,,1.00012E+11,\r\n";
    let file = saved(&node, gb18030(table));
    let import =
        |flags| in_shanghai(&node, &format!("promo import '{file}' --currency CNY {flags}"));
    import("--skip-bad").fails_naming(2, &["C2", "--time-zone Asia/Shanghai"]);
    let held_back = import("--time-zone +08:00 --yes");
    held_back.fails_naming(1, &["0 created", "1 refused", "--skip-bad", "备注 (G1)", "F3"]);
    let seen =
        ["2127-11-11 00:00 (in ", "times are in UTC+08", "3999.00 CNY   4999.00 CNY", "F3 (SKU)"];
    shows(&held_back.stdout, &seen);
    shows(&held_back.stderr, &["no limit per person"]);
    import("--time-zone +08:00 --skip-bad --dry-run").fails_naming(0, &["1 would be created"]);
    assert_eq!(node.promotion_by_id("phone").response().status, 404);

    let skipped = import("--time-zone Asia/Shanghai --skip-bad -o json");
    skipped.fails_naming(0, &["1 created, 0 there already, 1 refused"]);
    shows(skipped.ok(), &[r#""outcome":"created""#, r#""code":"mangled_number""#]);
    let phone = node.promotion_by_id("phone").view();
    assert_eq!(json!([phone["starts_at"], phone["sku_ids"]]), json!([MIDNIGHT, ["1", "2"]]));
    assert_eq!(node.promotion_by_id("case").response().status, 404);
}

#[test]
fn a_row_that_only_the_node_refuses_holds_the_others_back_too() {
    let node = Node::start();
    node.promotion("taken").quantity(5).create();
    let import = node.cli(&["promo", "import", &saved(&node, "id,qty\nnew,1\ntaken,6")]);
    shows(import.exits(1), &["row 3, refused: promotion taken"]);
    assert_eq!(node.promotion_by_id("new").response().status, 404);
}

#[test]
fn an_error_about_the_whole_file_is_reported_once() {
    let node = Node::start();
    let import = |content| node.cli(&["promo", "import", &saved(&node, content)]);
    let pdf = import("%PDF-1.7\n1 0 obj\n2 0 obj\n");
    pdf.fails_naming(2, &["a PDF document"]);
    assert_eq!((pdf.stdout.as_str(), pdf.stderr.lines().count()), ("", 1));
    import("").fails_naming(0, &["nothing in it"]);
    let marked = "\u{feff}{\r\n\"promotion_id\":\"A\",\r\n\"quantity\":1}";
    import(marked).fails_naming(0, &["1 created"]);
    node.cli(&["promo", "create", "--file", &saved(&node, marked)]).ok();
}

#[test]
fn a_person_is_asked_about_likely_mistakes() {
    let node = Node::start();
    let hasty = "promo create A --quantity 5 --price 2 --original-price 1 --currency CNY";
    shows(
        typed(&node, hasty, "n").exits(2),
        &["begins at once", "costs more", "no limit per person", "2.00 CNY"],
    );
    let late = "promo create A --quantity 5 --per-pin 1 --starts-at 2020-01-01T00:00:00Z";
    shows(
        typed(&node, late, "n").exits(2),
        &["2020-01-01T08:00:00+08:00", " ago)", "began in the past"],
    );
    for file in ["id,qty\nA,5", r#"{"promotion_id":"A","quantity":5}"#] {
        let import = format!("promo import '{}'", saved(&node, file));
        shows(typed(&node, &import, "n").exits(2), &["begins at once", "[y/N]"]);
    }
    let unread = format!("promo import '{}'", saved(&node, "id,qty,OK\nA,5,no"));
    let asked = typed(&node, &unread, "n");
    shows(asked.exits(2), &["SAMPLE", "not read", "despite the questions above? [y/N]"]);
    assert_eq!(asked.stdout.matches("[y/N]").count(), 1);
    assert_eq!(node.promotion_by_id("A").response().status, 404);
    typed(&node, hasty, "y").ok();
    shows(typed(&node, "promo update A --price 3", "n").exits(2), &["A costs more than before."]);
    for unasked in [
        "promo update A --title dear",
        "promo create B --quantity 5 --per-pin 1 --starts-at +1h",
        "promo create C --quantity 5 --yes",
        "promo create D --quantity 5 >/dev/null",
    ] {
        typed(&node, unasked, "n").ok();
    }
}

#[test]
fn a_person_confirms_or_corrects_the_suggested_columns_first() {
    let node = Node::start();
    let sheet = "SKU,Qty,Price,Our price,Promo Start Date\nA,5,79,49,2127-11-11 0:00\n";
    let import =
        format!("promo import '{}' --time-zone +08:00 --currency CNY", saved(&node, sheet));
    let declined = typed(&node, &import, "n");
    shows(declined.exits(2), &["starts_at (suggested)", "enter promotion_price=D"]);
    assert_eq!(declined.stdout.matches("Promo Start Date").count(), 1);
    let confirmed = typed(&node, &import, "'y\nprice=Z\nprice=D\ny\ny'");
    shows(confirmed.ok(), &["enter its field, or ignore it", "no column \"Z\"", "1 created"]);
    let sale = node.promotion_by_id("A").view();
    assert_eq!(
        json!([sale["starts_at"], sale["price"]["promotion_cents"]]),
        json!([MIDNIGHT, 4900])
    );
}

#[test]
fn a_person_can_name_a_required_column_that_is_missing() {
    let node = Node::start();
    let import = format!("promo import '{}'", saved(&node, "SKU,Kontingent\nA,5\n"));
    let answered = typed(&node, &import, "'y\nquantity=B\ny\ny'");
    shows(answered.ok(), &["no column has the quantity", "enter quantity=COLUMN", "1 created"]);
}

#[test]
fn times_are_in_the_zone_of_the_user_and_prices_are_money() {
    let node = Node::start();
    let create = |flags: &str| in_shanghai(&node, &format!("promo create A --quantity 5 {flags}"));
    for time in ["2127-11-11T00:00:00", "'2127/11/11 0:00'"] {
        create(&format!("--starts-at {time}"))
            .fails_naming(2, &["write 2127-11-11T00:00:00+08:00"]);
    }
    create("--price 39.90").fails_naming(2, &["no currency", "--currency"]);
    create("--original-price 5€").fails_naming(2, &["no sale price", "add --price"]);
    let created = create(&format!(
        "--starts-at {MIDNIGHT} --price 980 --original-price 1,200 --currency JPY"
    ));
    shows(created.ok(), &["1200 JPY"]);
    for shown in [created, in_shanghai(&node, "promo list")] {
        shows(shown.ok(), &["2127-11-11T00:00:00+08:00 (in ", "980 JPY"]);
        assert!(!shown.stdout.contains("cents"), "{shown}");
    }
    let changed = in_shanghai(&node, "promo update A --price 900 -o json").json();
    assert_eq!(
        changed["price"],
        json!({"original_cents": 1200, "promotion_cents": 900, "currency": "JPY"})
    );
}

#[test]
fn a_day_of_sales_is_made_of_duplicates_and_listed_by_start() {
    let node = Node::start();
    let qiang = |line: &str| in_shanghai(&node, &format!("promo {line} -o json")).json();
    let hours = "--starts-at 2127-11-11T20:00:00+08:00 --ends-at 2127-11-11T22:00:00+08:00";
    qiang(&format!("create A --quantity 5 --per-pin 2 --skus 1，2 {hours}"));
    let copy = qiang(&format!("create B --like A --per-ip 3 --starts-at {MIDNIGHT}"));
    let limits = json!({"per_order": null, "per_pin": 2, "per_ip": 3, "ipv6_prefix": 64});
    assert_eq!(
        json!(["quantity", "sku_ids", "limits", "ends_at"].map(|member| &copy[member])),
        json!([5, ["1", "2"], limits, "2127-11-10T18:00:00.000Z"])
    );
    qiang("create C --like A --starts-at 2127-11-10T22:00:00+08:00");
    qiang("create D --like A --starts-at 2127-11-12T00:00:00+08:00");
    qiang("create E --quantity 1 --starts-at 2127-11-10T23:00:00+08:00");
    qiang("call-off E --yes");
    for (flags, expected) in
        [("--day 2127-11-11", "BA"), ("--day 2127-11-10", "CE"), ("--sort start --limit 4", "CEBA")]
    {
        let list = qiang(&format!("list {flags}"));
        let listed = list["promotions"].as_array().expect("a list").iter();
        let ids: String =
            listed.filter_map(|promotion| promotion["promotion_id"].as_str()).collect();
        assert_eq!(ids, expected);
    }
}

#[test]
fn a_promotion_with_one_price_keeps_one_price() {
    let node = Node::start();
    let prices = |line: &str| {
        let price = &in_shanghai(&node, &format!("promo {line} -o json")).json()["price"];
        json!([price["promotion_cents"], price["original_cents"]])
    };
    assert_eq!(prices("create A --quantity 5 --price 49RMB"), json!([4900, 4900]));
    assert_eq!(prices("update A --price 59"), json!([5900, 5900]));
    assert_eq!(prices("update A --original-price 99"), json!([5900, 9900]));
    assert_eq!(prices("update A --price 1 --yes"), json!([100, 9900]));
    let one = json!({"price": {"promotion_cents": 7, "original_cents": null}});
    let changed = node.promotion_by_id("A").patch(&one).expect(200);
    assert_eq!(changed["price"]["original_cents"], 7);
}
