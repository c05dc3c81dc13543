//! A preview shows what will be on sale, and a person is asked before a costly mistake.

use qiang_tests::Node;
use serde_json::{Value, json};

use super::command::{shell, shows, typed};
use super::saved;
use super::weekly::{ids, import};

const SHEET: &str = "SKU,qty,price,start\nM,100,9.90,2127/11/11 10:00\nT,5,9,2127/11/11 10:00\n";

fn price(node: &Node, id: &str) -> Value {
    node.promotion_by_id(id).view()["price"]["promotion_cents"].clone()
}

fn previewed(node: &Node, sheet: &str, query: &str) -> Value {
    let path = format!("/v1/sheets/preview?time_zone=Asia/Shanghai&currency=CNY&{query}");
    node.post_text(&path, sheet).expect(200)["rows"].take()
}

/// The arguments that import `sheet`.
fn arguments(node: &Node, sheet: &str, flags: &str) -> String {
    format!("promo import '{}' --time-zone +08:00 --currency CNY {flags}", saved(node, sheet))
}

#[test]
fn a_preview_has_the_values_that_stay_on_sale_and_marks_them() {
    let node = Node::start();
    import(&node, SHEET, "--plan weekly").ok();
    let price = json!({"promotion_cents": 99, "currency": "CNY"});
    let edit = json!({"price": price, "add_quantity": 20, "limits": {"per_pin": 3}});
    node.promotion_by_id("M").patch(&edit).expect(200);
    let differences = |sheet, live| {
        json!([
            {"field": "price.promotion_cents", "sheet": 990, "live": 99},
            {"field": "quantity", "sheet": sheet, "live": live},
        ])
    };
    for (query, flags) in [("plan=weekly", "--plan weekly"), ("", "")] {
        let rows = previewed(&node, SHEET, query);
        assert_eq!(rows[0]["promotion"]["price"]["promotion_cents"], 990);
        assert_eq!(rows[0]["live"]["differences"], differences(100, 120));
        assert_eq!(rows[0]["live"]["limits"]["per_pin"], 3);
        assert_eq!(rows[1]["live"]["differences"], json!([]));
        let kept = "sale price will be 0.99 CNY, but the sheet says 9.90 CNY";
        shows(import(&node, SHEET, flags).ok(), &["*120", "*0.99 CNY", kept]);
        assert!(!import(&node, SHEET, flags).ok().contains(" 0.99 CNY   "));
        import(&node, SHEET, &format!("{flags} -o json")).fails_naming(0, &[kept]);
    }

    let more = SHEET.replace("M,100", "N,1,1,2127/11/11 10:00\nM,150");
    let rows = previewed(&node, &more, "plan=weekly");
    assert_eq!(rows[0].get("live"), None);
    assert_eq!(rows[1]["live"]["differences"], differences(150, 170));
    let run = import(&node, &more, "--plan weekly --yes");
    shows(run.ok().lines().nth(1).expect("a row"), &["changed", "*170"]);
    assert_eq!(node.promotion_by_id("M").remaining(), 170);
}

#[test]
fn units_that_staff_have_changed_are_explained_and_asked_about() {
    let node = Node::start();
    let sheet = |units: u8| format!("SKU,qty\nM,{units}\n");
    let add = |units: i64| node.promotion_by_id("M").patch(&json!({"add_quantity": units}));

    // The units of an earlier correction are not added by hand.
    import(&node, &sheet(80), "--plan weekly").ok();
    import(&node, &sheet(100), "--plan weekly").ok();
    add(50).expect(200);
    let unchanged = import(&node, &sheet(100), "--plan weekly");
    shows(unchanged.ok(), &["150: the sheet's 100, and 50 added by hand"]);

    let total = "quantity will be 200: the sheet's 150, and 50 added by hand";
    let line = r#"{"promotion_id":"M","quantity":150}"#;
    for (file, flags) in
        [(&*sheet(150), "--plan weekly"), (&sheet(150), "--update"), (line, "--update")]
    {
        let asked = import(&node, file, flags);
        asked.fails_naming(2, &["was edited by hand", total]);
        assert!(!asked.stderr.contains("overrides"), "{asked}");
    }
    let preview = node.post_text("/v1/sheets/preview?update=true", &sheet(150)).expect(200);
    assert_eq!(preview["questions"][0]["units"], json!({"total": 200, "added_by_hand": 50}));

    add(-70).expect(200);
    let fewer = "130: the sheet's 150, less 20 removed by hand";
    import(&node, &sheet(150), "--plan weekly").fails_naming(2, &[fewer]);
    assert_eq!(node.promotion_by_id("M").remaining(), 80);

    import(&node, &sheet(10), "--plan weekly --current-stock").ok();
    assert_eq!(node.promotion_by_id("M").remaining(), 10);
}

#[test]
fn a_preview_names_a_sale_that_stays_stopped() {
    let node = Node::start();
    import(&node, SHEET, "--plan weekly").ok();
    node.cli(&["promo", "stop", "M"]).ok();
    let note = "promotion M is stopped after the import, and will not sell";
    for sheet in [SHEET, &SHEET.replace("9.90", "8")] {
        let run = import(&node, sheet, "--plan weekly");
        run.fails_naming(0, &[note]);
        assert_eq!(run.to_string().matches("stopped").count(), 1);
        import(&node, sheet, "--plan weekly -o json").fails_naming(0, &[note]);
    }
    assert_eq!(node.promotion_by_id("M").view()["state"], "stopped");
    let line = r#"{"promotion_id":"M","quantity":100}"#;
    let run = import(&node, line, "--update --dry-run");
    shows(run.ok(), &["stopped: it will not be on sale"]);
}

#[test]
fn a_person_is_asked_about_a_new_price_of_0() {
    let node = Node::start();
    let free = SHEET.replace("9.90", "0.00");
    let question = "question: promotion M is free";
    let line =
        r#"{"promotion_id":"M","quantity":1,"price":{"promotion_cents":0,"currency":"CNY"}}"#;
    for file in [free.as_str(), line] {
        shows(typed(&node, &arguments(&node, file, ""), "n").exits(2), &[question]);
    }
    assert_eq!(ids(&node), json!([]));
    import(&node, &SHEET.replace("9.90", "0.01"), "").fails_naming(0, &["has no end: M, T"]);
    let update = arguments(&node, &free, "--update");
    shows(typed(&node, &update, "n").exits(2), &[question]);
    node.cli(&["promo", "update", "M", "--original-price", "9", "--yes"]).ok();
    shows(typed(&node, "promo update M --price 0", "n").exits(2), &["M is free"]);
    assert_eq!(price(&node, "M"), 1);
    import(&node, &free, "--update -o json --yes").ok();
    assert_eq!(price(&node, "M"), 0);
    typed(&node, &update, "n").ok();
}

#[test]
fn a_new_plan_asks_about_the_sales_of_other_plans_on_the_same_days() {
    let node = Node::start();
    let sheet =
        |days: &str, time: &str| format!("SKU,qty,start date,end date,time\nM,100,{days},{time}\n");
    let week = "2127/11/11,2127/11/12";
    import(&node, &sheet(week, "20:00-24:00"), "--plan week2 --slots each").ok();
    let next_day = sheet("2127/11/13,2127/11/13", "0:00-2:00");
    let rows = previewed(&node, &next_day, "plan=week3&slots=each");
    assert_eq!(rows[0].get("other_sales"), None);

    let (moved, flags) = (sheet(week, "8:00-9:00"), "--plan final --slots each");
    let asked = typed(&node, &arguments(&node, &moved, flags), "n");
    shows(asked.exits(2), &["--plan week2", "despite the questions above? [y/N]"]);
    assert_eq!(ids(&node), json!(["M-21271111-2000", "M-21271112-2000"]));
    let warning = "each of 2 promotions sells the SKUs of another plan on the same days";
    import(&node, &moved, flags).fails_naming(2, &[warning, "beside M-21271112-2000", "--yes"]);
    import(&node, &moved, &format!("{flags} --yes")).fails_naming(0, &[warning, "2 created"]);
    let rows = previewed(&node, &sheet(week, "8:00-9:00;10:00-11:00"), "plan=final&slots=each");
    assert_eq!((&rows[1]["outcome"], rows[1].get("other_sales")), (&json!("valid"), None));
}

#[test]
fn a_person_overwrites_no_edit_by_hand_without_being_asked() {
    let node = Node::start();
    import(&node, SHEET, "--plan weekly").ok();
    let cheaper = SHEET.replace("9.90", "8");
    let script = || import(&node, &cheaper, "--plan weekly");
    let import = arguments(&node, &cheaper, "--plan weekly");
    let screen = node.scratch("screen");
    let screen = screen.display();
    // A colleague changes the price while the question is open.
    let raced = shell(
        &node,
        &format!(
            "{{ until grep -qs y/N {screen}; do sleep 0.1; done; \
             \"$BINARY\" promo update M --price 7 >&2; echo y; }} | \
             script -qefc \"'$BINARY' {import}\" {screen}"
        ),
    );
    shows(raced.exits(1), &["M has changed since the preview"]);
    script().fails_naming(2, &["M changes a value that was edited by hand; answer with --yes"]);
    assert_eq!(price(&node, "M"), 700);
    shows(
        typed(&node, &import, "y").ok(),
        &[
            "overrides an edit by hand of sale price",
            "Update 1 of 2 promotions, despite the questions above? [y/N]",
        ],
    );
    assert_eq!(price(&node, "M"), 800);
}
