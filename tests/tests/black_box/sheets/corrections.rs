//! An import with `--update` corrects promotions, and repeating it changes nothing.

use qiang_tests::Node;
use serde_json::{Value, json};

use super::saved;

/// Imports one line with `update=true`, and returns its result.
#[track_caller]
fn update(node: &Node, query: &str, line: &Value) -> Value {
    let path = format!("/v1/promotions/import?update=true{query}");
    node.post_text(&path, &line.to_string()).json()
}

#[test]
fn a_changed_row_shows_its_old_and_new_values_and_keeps_manual_stock() {
    let mut node = Node::start();
    let import = |node: &Node, row: &str, flags: &[&str]| {
        let file = saved(node, format!("id,qty,price,limit,SKU\n{row}\n"));
        node.cli(&[&["promo", "import", &file], flags].concat())
    };
    import(&node, "A,100,49,2,s1", &["--currency", "CNY"]).ok();
    node.grab("o-1", "alice").of("A", 2).granted();
    let by_hand = json!({"add_quantity": 20, "title": "Kept"});
    node.promotion_by_id("A").patch(&by_hand).expect(200);

    let corrected = "A,150,45,,s2";
    import(&node, corrected, &[]).fails_naming(1, &["add --plan NAME"]);
    let preview = import(&node, corrected, &["--update", "--dry-run"]);
    for change in ["quantity 100 → 150", "49.00 CNY → 45.00 CNY", "per_pin 2 → none"] {
        assert!(preview.ok().contains(change), "{preview}");
    }
    preview.fails_naming(0, &["adds units to A. Set them aside in your shop first"]);
    assert!(!preview.ok().contains("original price"), "{preview}");
    assert_eq!(node.promotion_by_id("A").view()["remaining"], 118);
    import(&node, corrected, &["--update", "--yes"]).fails_naming(0, &["0 created, 1 updated"]);
    let view = node.promotion_by_id("A").view();
    let fields = ["remaining", "imported_quantity", "title", "sku_ids"].map(|name| &view[name]);
    assert_eq!(json!(fields), json!([168, 150, "Kept", ["s2"]]));
    assert_eq!(view["price"]["original_cents"], 4500);

    node.kill();
    node.restart();
    import(&node, corrected, &["--update"]).fails_naming(0, &["0 updated, 1 there already"]);
    let export = saved(&node, node.cli(&["promo", "list", "-o", "csv"]).ok());
    let again = node.cli(&["promo", "import", &export, "--update", "--strict"]);
    again.fails_naming(0, &["0 updated, 1 there already"]);
    assert_eq!(node.promotion_by_id("A").view()["version"], view["version"]);
}

#[test]
fn a_sale_price_that_reaches_the_original_price_removes_it() {
    let node = Node::start();
    let import = |sheet: &str| super::weekly::import(&node, sheet, "--plan weekly");
    import("SKU,qty,Price,Sale price\nA,5,79,49\nB,5,,49\n").ok();
    import("SKU,qty,Price,Sale price\nA,5,79,78\nB,5,,79\n").ok();

    let asked = import("SKU,qty,Price\nA,5,79\nB,5,79\n");
    asked.fails_naming(2, &["promotion A changes or loses", "original price 79.00 CNY → none"]);
}

#[test]
fn concurrent_corrections_and_manual_changes_each_count_once() {
    let node = Node::start();
    node.promotion("A").quantity(100).create();
    for quantity in [110, 90, 150] {
        let line = json!({"promotion_id": "A", "quantity": quantity});
        std::thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| assert_eq!(update(&node, "", &line)["status"], 200));
                scope.spawn(|| {
                    node.promotion_by_id("A").patch(&json!({"add_quantity": 1})).expect(200)
                });
            }
        });
    }
    assert_eq!(node.promotion_by_id("A").view()["remaining"], 159);
}

#[test]
fn a_correction_that_cannot_apply_is_predicted_and_changes_nothing() {
    let node = Node::start();
    node.promotion("A").quantity(5).create();
    node.grab("o-1", "alice").of("A", 2).granted();
    node.promotion("over").quantity(5).create();
    node.cli(&["promo", "call-off", "over", "--yes"]).ok();
    let later = "2127-11-11T00:00:00Z";
    for (line, code) in [
        (json!({"promotion_id": "A", "quantity": 1, "title": "x"}), "insufficient_remaining"),
        (json!({"promotion_id": "A", "quantity": 9, "starts_at": later}), "already_started"),
        (json!({"promotion_id": "over", "quantity": 5, "ends_at": later}), "ended"),
    ] {
        assert_eq!(update(&node, "&dry_run=true", &line)["code"], code);
        assert_eq!(update(&node, "", &line)["code"], code);
        let preview = node.post_text("/v1/sheets/preview?update=true", &line.to_string());
        assert_eq!(preview.expect(200)["rows"][0]["problems"][0]["code"], code);
    }
    assert_eq!(node.promotion_by_id("A").view()["version"], 1);
    let new = json!({"promotion_id": "new", "quantity": 1});
    let twice = node.post_text("/v1/promotions/import?update=true", &format!("{new}\n{new}"));
    assert!(twice.text.contains("created") && twice.text.contains("earlier line"), "{twice}");
}

#[test]
fn an_export_corrects_its_sales_and_asks_before_it_undoes_a_later_change() {
    let node = Node::start();
    let sale = node.promotion("A").price(900, 500).create();
    node.promotion("B").with("starts_at", "2127-11-11T00:00:00Z").create();
    let export = node.cli(&["promo", "list", "-o", "csv"]).ok().to_owned();
    assert!(export.contains(",version\r\n"), "{export}");
    let import =
        |node: &Node, csv: &str| node.cli(&["promo", "import", &saved(node, csv), "--update"]);
    import(&Node::start(), &export).fails_naming(0, &["2 created"]);

    let edited = export.replace("5.00", "6.00");
    import(&node, &edited).fails_naming(0, &["1 updated"]);
    import(&node, &edited).fails_naming(0, &["0 updated"]);

    node.cli(&["promo", "discard", "B", "--yes"]).ok();
    let questions =
        ["A does not have the version in the export", "B is created, although its exported row"];
    import(&node, &export).fails_naming(2, &questions);
    assert_eq!(sale.view()["price"]["promotion_cents"], 600);
}

#[test]
fn only_its_own_row_changes_the_currency_of_a_promotion() {
    let node = Node::start();
    let import = |price: &str, flags: &[&str]| {
        let file = saved(&node, format!("id,qty,price\nA,5,{price}\n"));
        node.cli(&[&["promo", "import", &file, "--update"], flags].concat())
    };
    let price = || {
        let price = &node.promotion_by_id("A").view()["price"];
        json!([price["promotion_cents"], price["currency"]])
    };

    import("49", &[]).fails_naming(1, &["--currency CODE and --save-mapping", "1 refused"]);
    import("49", &["--currency", "USD"]).ok();
    import("45", &[]).ok();
    import("40", &["--currency", "EUR", "--yes"]).fails_naming(1, &["is in USD, not in EUR"]);
    assert_eq!(price(), json!([4500, "USD"]));

    import("€40", &[]).fails_naming(2, &[r#"price.currency "USD" → "EUR""#]);
    import("€40", &["--yes"]).ok();
    assert_eq!(price(), json!([4000, "EUR"]));
}

#[test]
fn an_existing_sale_gets_its_last_day_only_from_an_update() {
    let node = Node::start();
    let sale = node.promotion("A").quantity(5).with("ends_at", "2127-11-11T00:00:00Z").create();
    let file = saved(&node, "id,qty,End (UTC)\nA,5,2127-11-11\n");
    node.cli(&["promo", "import", &file]).fails_naming(0, &["1 there already"]);

    let updated = node.cli(&["promo", "import", &file, "--update", "--time-zone", "UTC"]);
    assert!(updated.ok().contains("2127-11-11T00:00:00+00:00 → 2127-11-12T00:00"), "{updated}");
    assert_eq!(sale.view()["ends_at"], "2127-11-12T00:00:00.000Z");
}

#[test]
fn a_sale_that_is_found_by_its_sku_and_start_keeps_its_end() {
    let node = Node::start();
    let sale = json!({"promotion_id": "E1", "quantity": 5, "sku_ids": ["E"],
        "starts_at": "2127-11-10T00:00:00Z", "ends_at": "2127-11-11T00:00:00Z"});
    node.post("/v1/promotions", &sale).expect(201);

    let sheet = "SKU,qty,Start (UTC),End (UTC)\nE,5,2127-11-10,2127-11-11\n";
    let preview = node.post_text("/v1/sheets/preview?id_from=sku,start", sheet);
    assert_eq!(preview.expect(200)["rows"][0]["outcome"], "exists");
    let import = node.cli(&["promo", "import", &saved(&node, sheet), "--id-from", "sku,start"]);
    import.fails_naming(0, &["1 there already"]);
}

#[test]
fn more_rows_than_one_lookup_takes_get_the_currency_of_their_sales() {
    let node = Node::start();
    let import = |price: &str| {
        let rows: Vec<String> = (0..101).map(|id| format!("a&{id},5,{price}\n")).collect();
        let file = saved(&node, format!("id,qty,price\n{}", rows.concat()));
        node.cli(&["promo", "import", &file, "--update"])
    };
    import("€9").ok();
    import("8").fails_naming(0, &["101 updated"]);
}

#[test]
fn a_start_without_a_year_is_unchanged_when_it_is_imported_again_after_that_day() {
    const FILE: &str = "id,qty,Start (UTC)\nA,100,3月15日 12:00\nnew,5,3月15日 12:00\n";
    let node = Node::start();
    node.promotion("A").with("starts_at", "2020-03-15T12:00:00Z").create();
    let preview = node.post_text("/v1/sheets/preview?update=true", FILE);
    let rows = &preview.expect(200)["rows"];
    assert_eq!([&rows[0]["outcome"], &rows[1]["outcome"]], ["exists", "valid"]);
    let import = node.cli(&["promo", "import", &saved(&node, FILE), "--update"]);
    import.fails_naming(0, &["1 created, 0 updated, 1 there already"]);
}

#[test]
fn a_patch_replaces_the_skus_as_a_correction_does() {
    let node = Node::start();
    let sale = node.promotion("A").with("sku_ids", json!(["old"])).create();
    let found = |sku: &str| {
        let listed = node.get(&format!("/v1/promotions?sku_id={sku}"));
        listed.expect(200)["promotions"] != json!([])
    };
    sale.patch(&json!({"sku_ids": ["a", "b"]})).expect(200);
    assert_eq!(["old", "a", "b"].map(found), [false, true, true]);
    node.cli(&["promo", "update", "A", "--skus", "b,c"]).ok();
    assert_eq!(["a", "b", "c"].map(found), [false, true, true]);
    let cleared = sale.merge(&json!({"sku_ids": null})).expect(200);
    assert_eq!(json!([cleared["sku_ids"], cleared["remaining"]]), json!([[], 100]));
    node.cli(&["promo", "call-off", "A", "--yes"]).ok();
    sale.patch(&json!({"sku_ids": ["a"]})).refused(409, "ended");
}
