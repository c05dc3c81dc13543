//! A change of a promotion that is valid, but probably not meant, takes effect with a warning.

use qiang_tests::Node;
use serde_json::{Value, json};

#[test]
fn only_the_change_that_adds_a_key_warns_of_it() {
    let node = Node::start();
    let keys = |keys| json!({"limits": {"per_key": keys}});
    let created = node.promotion("A").with("limits", json!({"per_key": {"card": 1}})).response();
    assert_eq!(created.expect(201).get("warnings"), None);

    let sale = node.promotion_by_id("A");
    let merged = |change| sale.merge(&keys(change)).expect(200)["warnings"].clone();
    assert_eq!(merged(json!({"card": 2})), Value::Null);
    assert_eq!(merged(json!({"device": 1})), json!(["key_added"]));
    assert_eq!(merged(json!({"card": null, "device": null, "phone": null})), Value::Null);
}

#[test]
fn an_update_warns_of_a_new_key_and_an_import_asks_about_it() {
    let node = Node::start();
    node.promotion("A").quantity(5).create();
    let file = node.scratch("import").display().to_string();
    let import = |content: &str| {
        std::fs::write(&file, content).expect("room for a file");
        node.cli(&["promo", "import", &file, "--update"])
    };

    let words = ["limits a new key"];
    node.cli(&["promo", "update", "A", "--per-key", "card=1"]).fails_naming(0, &words);
    import("id,qty,per_key\nA,5,card=2\n").ok();
    import("id,qty,per_key\nA,5,device=1\n").fails_naming(2, &words);
    import(r#"{"promotion_id":"A","quantity":5,"limits":{"per_key":{"device":1}}}"#)
        .fails_naming(2, &words);
}

#[test]
fn the_request_that_sets_an_implausible_price_gets_a_warning() {
    let node = Node::start();
    let created = node.promotion("A").price(900, 950).response().expect(201);
    assert_eq!(created["warnings"], json!(["price_above_original"]));
    let warnings =
        |change| node.promotion_by_id("A").merge(&change).expect(200)["warnings"].clone();
    assert_eq!(warnings(json!({"title": "Tea"})), Value::Null);
    let price = |cents: u64| warnings(json!({"price": {"promotion_cents": cents}}));
    assert_eq!(
        [901, 900, 0].map(price),
        [json!(["price_above_original"]), Value::Null, json!(["price_near_zero"])]
    );
}

#[test]
fn the_command_line_shows_the_warnings_and_adds_a_missing_end() {
    let node = Node::start();
    let promo = |line: &str| {
        let run = node.cli(&["promo"].into_iter().chain(line.split(' ')).collect::<Vec<_>>());
        run.ok();
        run
    };
    let created =
        promo("create A --quantity 5 --price 3 --original-price 2 --currency EUR --yes -o json");
    created.fails_naming(0, &["A costs more than its original price", "A has no end"]);
    assert_eq!(created.json()["warnings"], json!(["price_above_original"]));
    assert_eq!(promo("update A --title Tea").stderr, "");
    assert_eq!(promo("update A --ends-at +1h").stderr, "");
    promo("update A --no-end --price 0 --yes").fails_naming(0, &["A is free", "A has no end"]);
}

#[test]
fn a_script_that_imports_json_lines_is_warned_of_a_price_above_the_original() {
    let node = Node::start();
    let price = json!({"original_cents": 500, "promotion_cents": 900, "currency": "EUR"});
    let line = json!({"promotion_id": "A", "quantity": 5, "price": price});
    let file = node.scratch("lines").display().to_string();
    std::fs::write(&file, line.to_string()).expect("room for a file");
    for flag in ["--dry-run", "--yes"] {
        let run = node.cli(&["promo", "import", &file, flag]);
        run.fails_naming(0, &["costs more than its original price"]);
    }
    assert_eq!(node.promotion_by_id("A").remaining(), 5);
}
