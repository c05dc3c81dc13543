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
