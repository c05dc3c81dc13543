//! The column mapping step of a spreadsheet import, in a browser.

use qiang_tests::{Browser, Node};

#[test]
fn unclear_columns_and_notes_are_resolved_before_the_preview() {
    const FILE: &str = "Amounts in cents\nAktion,Stock,Approved stock,List price,Sale price,Daily limit\n\
        tea,5000,50,9900,4900,2\n";
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    page.open(&node, "sheet").fill("Currency", "CNY");
    page.upload("tea.csv", FILE.as_bytes()).sees("Missing: SKU");
    page.fill("Aktion", "sku_ids")
        .sees("Review the column mapping below")
        .sees("Ignore A1: Amounts in cents")
        .does_not_see("to create");
    page.fill("Approved stock", "quantity")
        .fill("Daily limit", "ignore")
        .fill("Unit of List price", "pennies")
        .sees("A unit in the column mapping is not recognised");
    page.fill("Unit of List price", "cents")
        .fill("Unit of Sale price", "cents")
        .sees("Check how the columns are imported")
        .does_not_see("to create")
        .press("Confirm and preview")
        .sees("50 CN¥49.00 CN¥99.00")
        .sees("Columns not imported: Stock (B2)");
    page.press("Create 1 promotion").press("Create").sees("1 created");
    let tea = node.promotion_by_id("tea").view();
    assert_eq!([&tea["quantity"], &tea["price"]["promotion_cents"]], [50, 4900]);

    // The same headings get the same mapping, and only a new column warns.
    let corrected = "Aktion,Approved stock,Stock,List price,Sale price,Daily limit,OK\n\
        tea,60,,9900,4500,2,yes\nrice,1,,2,1,2,no\n";
    page.upload("tea.csv", corrected.as_bytes())
        .sees("Your saved mapping for these columns")
        .press("Its next version")
        .sees("Not imported: OK: yes (G2)")
        .does_not_see("Not imported: Daily limit")
        .sees("Quantity: 50 → 60")
        .sees("Sale price: 49.00 → 45.00");
    page.fill("Filter for OK", "yes")
        .sees("1 row filtered out")
        .press("Update 1 promotion")
        .sees("Set them aside in your shop first")
        .press("Update")
        .sees("1 updated");
    assert_eq!(node.promotion_by_id("tea").view()["remaining"], 60);

    // The choices do not carry over to other headings.
    page.press("中文")
        .upload("rice.csv", "单位：打\n活动编号,数量,核定库存\nrice,7,3\n".as_bytes())
        .sees("表格中有需要你确认的内容");
    page.fill("核定库存", "ignore")
        .press("忽略 A1：单位：打")
        .sees("1 个待创建")
        .sees("以下列不会导入：核定库存");

    page.upload("beans.csv", b"SKU;Qty\nbeans;1.200\n")
        .sees("有些数字有歧义")
        .press("逗号，如 1.234,50")
        .sees("1 个待创建")
        .sees("1,200");
}

#[test]
fn unknown_words_in_a_chosen_heading_are_asked_about_until_the_mapping_has_been_used() {
    const QUESTION: &str = "A column, note, comment or sheet will not be imported";
    const HEADING: &str = "Höchstens (Kartons)";
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let upload = |sku: &str| {
        let file = format!("SKU;Qty;{HEADING}\n{sku};50;2\n");
        page.upload(&format!("{sku}.csv"), file.as_bytes()).sees(&format!("{sku}.csv"))
    };
    let note = format!("Ignore C1: {HEADING}");
    let create_unasked = |sku| {
        upload(sku).sees("Your saved mapping").sees("1 to create").does_not_see(QUESTION);
        page.press("Create 1 promotion").press("Create").sees("1 created");
        assert_eq!(node.promotion_by_id(sku).view()["limits"]["per_pin"], 2);
    };

    // Choosing the file again does not answer the question.
    page.open(&node, "sheet");
    upload("tea").fill(HEADING, "per_pin").sees(&note).sees(QUESTION);
    upload("jam").sees("Your saved mapping").sees("1 to create").sees(QUESTION);

    page.press("Reset mapping").sees("Confirm and preview").fill(HEADING, "per_pin").sees(&note);
    page.press("Create 1 promotion").press("I have reviewed these warnings").press("Create");
    page.sees("1 created");
    create_unasked("oat");

    // This is how 0.10.0 has stored such a mapping.
    let stored = serde_json::json!([{
        "headings": ["SKU", "Qty", HEADING],
        "choices": [[HEADING, {"field": "per_pin", "unit": ""}]],
        "notes": [],
        "rules": {},
    }]);
    page.until(&format!("localStorage.sheet_mappings = '{stored}'; return true"));
    create_unasked("rye");
}

#[test]
fn a_column_that_is_chosen_while_the_file_is_refused_keeps_the_question_about_its_heading() {
    const HEADING: &str = "Höchstens (Kartons)";
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let file = format!("Aktion;Qty;{HEADING}\ntea;50;2\n");
    page.open(&node, "sheet").upload("tea.csv", file.as_bytes()).sees("Missing: SKU");
    page.fill(HEADING, "per_pin").sees("Missing: SKU");

    page.upload("jam.csv", file.as_bytes()).sees("Your saved mapping").sees("Missing: SKU");
    page.fill("Aktion", "sku_ids").sees("1 to create");
    page.sees("A column, note, comment or sheet will not be imported");
    page.until("return !localStorage.sheet_mappings.includes('per_pin')");
}

#[test]
fn a_file_that_lacks_a_column_of_the_remembered_mapping_is_asked_about_and_keeps_the_others() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let upload = |name: &str, file: &str| {
        page.upload(name, file.as_bytes()).sees(name).fill("Currency", "CNY")
    };
    page.open(&node, "sheet");
    upload("tea.csv", "SKU,Qty,Sale price,Höchstens\ntea,50,4900,2\n").fill("Höchstens", "per_pin");
    page.sees("1 to create").fill("Unit of Sale price", "cents").sees("CN¥49.00");

    let without_limit = "SKU,Qty,Sale price\njam,50,3900\n";
    upload("jam.csv", without_limit).sees("lacks columns that the saved mapping has: Höchstens");
    page.does_not_see("to create").press("Confirm and preview").sees("CN¥39.00");

    upload("oat.csv", without_limit).sees("CN¥39.00").does_not_see("lacks columns");
}

#[test]
fn a_guessed_encoding_is_named_and_can_be_stated() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let file = encoding_rs::SHIFT_JIS.encode("SKU,Title,Qty\nTS-黒,炊飯器,5\n").0;
    page.open(&node, "sheet").upload("tea.csv", &file);
    page.sees("The text encoding was guessed to be").sees("This text may be garbled");
    page.fill("Text encoding", "Shift_JIS").sees("炊飯器 TS-黒").does_not_see("was guessed");
}
