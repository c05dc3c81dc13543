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
    let path = format!("/v1/sheets/preview?time_zone=Asia/Shanghai&{query}");
    node.post_text(&path, sheet).expect(200)["rows"].take()
}

/// The arguments that import `sheet`.
fn arguments(node: &Node, sheet: &str, flags: &str) -> String {
    format!("promo import '{}' --time-zone +08:00 {flags}", saved(node, sheet))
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
    let run = import(&node, &more, "--plan weekly");
    shows(run.ok().lines().nth(1).expect("a row"), &["changed", "*170"]);
    assert_eq!(node.promotion_by_id("M").remaining(), 170);
}

#[test]
fn a_preview_names_a_sale_that_stays_stopped() {
    let node = Node::start();
    import(&node, SHEET, "--plan weekly").ok();
    node.cli(&["promo", "stop", "M"]).ok();
    let note = "row 2, stopped: it will not be on sale after the import (M)";
    for sheet in [SHEET, &SHEET.replace("9.90", "8")] {
        let run = import(&node, sheet, "--plan weekly");
        shows(run.ok(), &[note]);
        assert_eq!(run.ok().matches("stopped").count(), 1);
        import(&node, sheet, "--plan weekly -o json").fails_naming(0, &[note]);
    }
    assert_eq!(node.promotion_by_id("M").view()["state"], "stopped");
    let line = r#"{"promotion_id":"M","quantity":100}"#;
    let run = import(&node, line, "--update --dry-run");
    shows(run.ok(), &["stopped: it will not be on sale"]);
}

#[test]
fn a_person_is_asked_about_a_new_price_of_0_and_a_script_is_warned() {
    let node = Node::start();
    let free = SHEET.replace("9.90", "0.00");
    let question = "1 promotion will have a sale price of 0. Give these goods away? [y/N]";
    let line =
        r#"{"promotion_id":"M","quantity":1,"price":{"promotion_cents":0,"currency":"CNY"}}"#;
    for file in [free.as_str(), line] {
        shows(typed(&node, &arguments(&node, file, ""), "n").exits(2), &[question]);
    }
    assert_eq!(ids(&node), json!([]));
    import(&node, &SHEET.replace("9.90", "0.01"), "").fails_naming(0, &["without an end: M, T"]);
    let update = arguments(&node, &free, "--update");
    shows(typed(&node, &update, "n").exits(2), &[question]);
    node.cli(&["promo", "update", "M", "--original-price", "9"]).ok();
    shows(typed(&node, "promo update M --price 0", "n").exits(2), &["M is free"]);
    assert_eq!(price(&node, "M"), 1);
    import(&node, &free, "--update -o json").fails_naming(0, &["a new price of 0: M\n"]);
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
    shows(asked.exits(2), &["in addition to the plan week2? [y/N]"]);
    assert_eq!(ids(&node), json!(["M-21271111-2000", "M-21271112-2000"]));
    let warning =
        "the plan week2 sells the same SKUs on the same days: M-21271111-2000, M-21271112-2000";
    import(&node, &moved, flags).fails_naming(0, &[warning, "2 created"]);
    let rows = previewed(&node, &sheet(week, "8:00-9:00;10:00-11:00"), "plan=final&slots=each");
    assert_eq!((&rows[1]["outcome"], rows[1].get("other_sales")), (&json!("valid"), None));
}

#[test]
fn a_person_overwrites_no_edit_by_hand_without_being_asked() {
    let node = Node::start();
    import(&node, SHEET, "--plan weekly").ok();
    let import = arguments(&node, &SHEET.replace("9.90", "8"), "--plan weekly");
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
    assert_eq!(price(&node, "M"), 700);
    shows(
        typed(&node, &import, "y").ok(),
        &["Update 1 of 2 promotions, overriding 1 that staff edited by hand? [y/N]"],
    );
    assert_eq!(price(&node, "M"), 800);
}

/// The price of each row, such as `990 USD`, or the code of its first problem.
fn previewed_prices(node: &Node, sheet: &str, query: &str) -> Vec<String> {
    let describe = |row: &Value| {
        let price = &row["promotion"]["price"];
        let text = match row["problems"].get(0) {
            Some(problem) => problem["code"].to_string(),
            None => format!("{} {}", price["promotion_cents"], price["currency"]),
        };
        text.replace('"', "")
    };
    previewed(node, sheet, query).as_array().expect("rows").iter().map(describe).collect()
}

#[test]
fn a_default_currency_applies_only_to_prices_that_name_none() {
    let node = Node::start();
    let signs = "id,qty,price\na,5,9.90\nb,5,€9.90\nc,5,¥9.90\nd,5,$9.90\n";
    let column = "id,qty,price,currency\na,5,9.90,GBP\nb,5,9.90,\n";
    let heading = "id,qty,price (EUR)\na,5,9.90\n";
    let dollar_heading = "id,qty,price ($)\na,5,9.90\n";
    let note = "单位：元\nid,qty,price\na,5,9.90\n";
    let note_and_sign = "Prices in CNY\nid,qty,price\na,5,¥9\nb,5,99\n";
    let other_heading = "id,qty,price,original price (元)\na,5,9,\n";
    let bare = "id,qty,price\na,5,990\n";
    let saving = "200 off\nid,qty,price,original price\na,5,1300,1500\n";
    let other_note = "Prices in EUR\nid,qty,price\na,5,€9\nb,5,99\n";
    let note_and_heading = "Prices in USD\nid,qty,price,original price ($)\na,5,9,\n";
    let empty_original = "id,qty,price,original price (EUR)\na,5,9,12\nb,5,9,\n";
    let dollar_note = "Prices in $\nid,qty,price\na,5,9\n";

    for (sheet, query, expected) in [
        (signs, "default_currency=USD", &["990 USD", "990 EUR", "990 CNY", "unclear_currency"][..]),
        (signs, "update=true", &["990 CNY", "990 EUR", "990 CNY", "unclear_currency"]),
        (column, "default_currency=USD", &["990 GBP", "990 USD"]),
        (heading, "default_currency=USD", &["990 EUR"]),
        (dollar_heading, "default_currency=HKD", &["unclear_currency"]),
        (note, "default_currency=USD", &["990 CNY"]),
        (note, "default_currency=JPY", &["990 CNY"]),
        (note, "default_currency=HKD", &["990 CNY"]),
        (saving, "default_currency=JPY", &["1300 JPY"]),
        (other_note, "default_currency=EUR", &["900 EUR", "9900 EUR"]),
        (note_and_sign, "default_currency=USD", &["900 CNY", "9900 CNY"]),
        (other_heading, "default_currency=USD", &["900 CNY"]),
        (note_and_heading, "default_currency=USD", &["900 USD"]),
        (empty_original, "default_currency=USD", &["900 EUR", "900 EUR"]),
        (empty_original, "update=true", &["900 EUR", "900 EUR"]),
        (bare, "default_currency=JPY", &["990 JPY"]),
        (bare, "default_currency=JPY&currency=GBP", &["99000 GBP"]),
    ] {
        assert_eq!(previewed_prices(&node, sheet, query), expected, "{query}: {sheet}");
    }

    for (sheet, default) in [(other_note, "USD"), (other_note, "CNY"), (dollar_note, "USD")] {
        let path = format!("/v1/sheets/preview?default_currency={default}");
        node.post_text(&path, sheet).refused(400, "mapping_needed");
    }

    let invalid = node.post_text("/v1/sheets/preview?default_currency=coins", bare);
    invalid.invalid_field("default_currency");
}

#[test]
fn a_default_currency_never_changes_the_currency_of_a_promotion() {
    let node = Node::start();
    let sheet = |prices: [&str; 3]| {
        let row = |(id, price)| format!("{id},5,{price},2127/11/11 10:00\n");
        let rows: String = ["euro", "yuan", "dollar"].into_iter().zip(prices).map(row).collect();
        format!("id,qty,price,start\n{rows}")
    };
    import(&node, &sheet(["€99", "99", "US$99"]), "--plan weekly").ok();

    for rule in ["plan=weekly", "update=true"] {
        let query = format!("default_currency=USD&{rule}");
        let bare = sheet(["99", "99", "89"]);
        let refused = ["unclear_currency", "unclear_currency", "8900 USD"];
        assert_eq!(previewed_prices(&node, &bare, &query), refused, "{rule}");

        let detail = previewed(&node, &bare, &query)[0]["problems"][0]["detail"].to_string();
        assert!(detail.contains("is not in USD"), "{detail}");

        let named = sheet(["€89", "US$89", "89"]);
        assert_eq!(previewed_prices(&node, &named, &query), ["8900 EUR", "8900 USD", "8900 USD"]);
    }
}
