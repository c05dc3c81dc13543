//! A script is stopped by the questions that a person would be asked, and changes nothing.

use qiang_tests::Node;
use serde_json::json;

use super::command::in_shanghai;
use super::preview;
use super::weekly::{ids, import};

#[test]
fn a_script_must_confirm_each_question_that_the_preview_route_marks() {
    let node = Node::start();
    let line = r#"{"promotion_id":"A","quantity":5,"payment_timeout_ms":15}"#;
    for (file, code, words) in [
        ("id,qty,Approved\nA,5,no\n", "unread_content", "is not read"),
        ("id,qty,list price,price\nA,5,4999,0.85\n", "price_near_zero", "is free"),
        ("id,qty,list price,price\nA,5,399,499\n", "price_above_original", "costs more"),
        ("id,qty,price,limit\nA,5,39", "short_last_line", "may be cut off"),
        (line, "short_duration", "under a second"),
    ] {
        assert_eq!(preview(&node, file).expect(200)["rows"][0]["questions"], json!([code]));
        let question = ["question: promotion A", words, "answer with --yes"];
        import(&node, file, "--dry-run").fails_naming(0, &question);
        import(&node, file, "").fails_naming(2, &question);
        assert_eq!(ids(&node), json!([]), "{file}");

        import(&node, file, "--yes").fails_naming(0, &["1 created"]);
        import(&node, file, "").fails_naming(0, &["1 there already"]);
        node.cli(&["promo", "discard", "A", "--yes"]).ok();
    }
}

#[test]
fn a_question_names_its_sales_with_their_dates_and_is_printed_once() {
    let node = Node::start();
    let sheet = |day: u8| {
        let rows: Vec<String> = (0..50).map(|id| format!("P{id},5,2127/11/{day}\n")).collect();
        format!("id,qty,start\n{}", rows.concat())
    };
    let created = import(&node, &sheet(11), "--plan weekly");
    created.fails_naming(0, &["each of 50 promotions has no limit per person"]);
    assert!(created.to_string().lines().count() < 70, "{created}");

    let asked = import(&node, &sheet(18), "--plan weekly");
    let dates = "P0: from 2127-11-18T00:00:00+08:00 without an end, instead of from 2127-11-11T";
    asked.fails_naming(2, &["question: each of 50 promotions moves", dates, "and 30 more"]);
    assert_eq!(asked.stderr.matches("question:").count(), 1);

    let line = r#"{"promotion_id":"P0","quantity":5,"starts_at":null}"#;
    let emptied = import(&node, line, "--update");
    emptied.fails_naming(2, &["promotion P0 moves", "P0: at once"]);
    assert!(asked.stderr.contains("--id-from") && !emptied.stderr.contains("--id-from"));
}

#[test]
fn only_a_new_overlap_with_a_sale_outside_the_file_is_asked_about() {
    let node = Node::start();
    let row = |id: &str, units: u8, hours: &str| format!("{id},M,{units},2127/11/11 {hours}\n");
    let sheet = |rows: &[String]| format!("id,SKU,qty,period\n{}", rows.concat());
    import(&node, &sheet(&[row("A", 5, "10:00-12:00"), row("B", 5, "11:00-13:00")]), "").ok();
    import(&node, &sheet(&[row("C", 5, "8:00-9:00")]), "").ok();

    // The sale keeps its SKU and its start, for which this file has no columns.
    let question = ["promotion C sells its SKU beside", "beside A (from 2127-11-11T10:00"];
    let extended = "id,qty,end\nC,5,2127/11/11 10:30\n";
    import(&node, extended, "--update").fails_naming(2, &question);
    import(&node, extended, "--update --yes").ok();
    import(&node, &sheet(&[row("C", 6, "8:00-10:45")]), "--update").ok();

    let line =
        r#"{"promotion_id":"D","quantity":5,"sku_ids":["M"],"starts_at":"2127-11-11T04:30:00Z"}"#;
    import(&node, line, "").fails_naming(2, &["beside B"]);
    node.cli(&["promo", "stop", "B", "--yes"]).ok();
    import(&node, line, "").ok();
}

#[test]
fn overlaps_that_are_old_or_pruned_do_not_hide_a_new_one() {
    let node = Node::start();
    let sheet = |sales: &[(&str, &str)]| {
        let rows = sales.iter().map(|(id, hours)| format!("{id},M,5,2127/11/11 {hours}\n"));
        format!("id,SKU,qty,period\n{}", rows.collect::<String>())
    };
    let slots = [("A", "8:00-9:00"), ("B", "9:00-10:00"), ("C", "10:00-11:00")];
    import(&node, &sheet(&slots), "--plan weekly").ok();
    import(&node, &sheet(&[("Z", "20:00-21:00")]), "").ok();

    let whole_day = sheet(&[("D", "8:00-22:00")]);
    import(&node, &whole_day, "--plan weekly --prune").fails_naming(2, &["beside Z"]);

    import(&node, &sheet(&[("D", "8:00-12:00")]), "--yes").ok();
    import(&node, &whole_day, "--update").fails_naming(2, &["beside Z"]);
}

#[test]
fn an_older_export_is_asked_about_with_and_without_a_plan() {
    let node = Node::start();
    let sheet = |price: u8| format!("id,qty,price,start\nA,5,{price},2127/11/11\n");
    import(&node, &sheet(5), "--plan weekly").ok();
    let older = node.get("/v1/promotions.csv").text;
    import(&node, &older, "--update").ok();

    import(&node, &sheet(7), "--plan weekly").ok();
    for flags in ["--update", "--update --plan weekly", "--plan weekly"] {
        import(&node, &older, flags).fails_naming(2, &["A does not have the version"]);
    }

    let edited = node.get("/v1/promotions.csv").text.replace("7.00", "8.00");
    import(&node, &edited, "--update").fails_naming(0, &["1 updated"]);
    import(&node, &edited, "--update").fails_naming(0, &["1 there already"]);
}

#[test]
fn neither_yes_nor_a_saved_mapping_leaves_out_a_column_that_looks_like_a_term() {
    let node = Node::start();
    let sheet = "Week 4\nSKU,Stock,Flash sale stock\nDRILL,5000,50\n";
    let mapping = node.scratch("mapping.json").display().to_string();
    import(&node, sheet, &format!("--dry-run --save-mapping {mapping}")).ok();

    for flags in ["--yes".to_owned(), format!("--yes --mapping {mapping}")] {
        import(&node, sheet, &flags).fails_naming(2, &["Flash sale stock", "--ignore-column"]);
    }
    import(&node, sheet, "--column quantity=C --ignore-column B").ok();
    assert_eq!(node.promotion_by_id("DRILL").remaining(), 50);
}

#[test]
fn a_question_names_only_flags_that_answer_it() {
    let node = Node::start();
    let run = import(&node, "SKU,qty,Price,Our price\nA,5,499,99.00\n", "--accept-suggestions");
    run.fails_naming(2, &["answer with --column or --ignore-column"]);
    assert!(!run.to_string().contains("or --accept-suggestions"), "{run}");
}

#[test]
fn a_json_line_is_compared_with_the_original_price_that_it_keeps() {
    let node = Node::start();
    node.promotion("A").quantity(5).price(900, 500).create();
    let price = json!({"promotion_cents": 5000, "currency": "CNY"});
    let line = json!({"promotion_id": "A", "quantity": 5, "price": price}).to_string();
    import(&node, &line, "--update").fails_naming(2, &["A costs more than its original price"]);
}

#[test]
fn a_script_must_confirm_a_costly_creation_or_update() {
    let node = Node::start();
    let sale = node.promotion("A").price(900, 500).create();
    for (line, words) in [
        ("create B --quantity 5 --price 3.99 --original-price 499 --currency USD", "B is free"),
        ("create B --quantity 5 --per-pin 1 --limit-period-ms 24", "under a second"),
        ("update A --price 10", "A costs more than its original price"),
        ("update A --payment-timeout-ms 15", "under a second"),
    ] {
        in_shanghai(&node, &format!("promo {line}")).fails_naming(2, &[words, "--yes"]);
    }
    assert_eq!(json!([ids(&node), sale.view()["version"]]), json!([["A"], 1]));

    let restocked = in_shanghai(&node, "promo update A --price 6 --add-quantity 5");
    restocked.fails_naming(0, &["Set them aside in your shop first"]);
}

#[test]
fn a_deleted_column_of_sale_prices_is_asked_about_with_the_price_that_results() {
    let node = Node::start();
    let weekly = |file: &str| import(&node, file, "--plan weekly");
    weekly("SKU,Qty,Price,Sale price\nJAM,5,79,49\n").ok();

    for price in [79, 75] {
        let asked = weekly(&format!("SKU,Qty,Price\nJAM,5,{price}\n"));
        asked.fails_naming(2, &["question: promotion JAM changes or loses a term"]);
        let (_, question) = asked.stderr.split_once("question:").expect("a question");
        assert!(question.contains(&format!("49.00 CNY → {price}.00 CNY")), "{asked}");
    }

    let new_row = |heading: &str| {
        import(&node, &format!("SKU,Qty,{heading}\nTEA,5,79\n"), "--plan weekly --keep --dry-run")
    };
    new_row("Price").fails_naming(0, &["question: promotion TEA has no sale price"]);
    assert!(!new_row("Sale price").stderr.contains("has no sale price"));

    // Neither a lower price nor a column of sale prices leaves a doubt.
    weekly("SKU,Qty,Price\nJAM,5,45\n").fails_naming(0, &["1 updated"]);
    weekly("SKU,Qty,Sale price\nJAM,5,55\n").fails_naming(0, &["1 updated"]);
}
