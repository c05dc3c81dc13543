//! The column mapping step of a spreadsheet import, in a browser.

use qiang_tests::{Browser, Node};

#[test]
fn unclear_columns_and_notes_are_resolved_before_the_preview() {
    const FILE: &str = "Amounts in cents\nAktion,Stock,Promo stock,List price,Sale price,Daily limit\n\
        tea,5000,50,9900,4900,2\n";
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    page.open(&node, "sheet")
        .upload("tea.csv", FILE.as_bytes())
        .sees("Missing: Promotion id");
    page.fill("Aktion", "promotion_id")
        .sees("Parts of the file are not understood")
        .sees("Promo stock (C2) It is not recognised")
        .sees("Ignore A1: Amounts in cents")
        .does_not_see("to be created");
    page.fill("Promo stock", "quantity")
        .fill("Daily limit", "ignore")
        .fill("Unit of List price", "pennies")
        .sees("A unit in the column mapping is not known");
    page.fill("Unit of List price", "cents")
        .fill("Unit of Sale price", "cents")
        .sees("50 CN¥49.00 CN¥99.00");
    page.press("Create 1 promotion")
        .press("Create")
        .press("Yes, this is what I mean")
        .press("Create")
        .sees("1 created");
    let tea = node.promotion_by_id("tea").view();
    assert_eq!(
        [&tea["quantity"], &tea["price"]["promotion_cents"]],
        [50, 4900]
    );

    // The choices for one file do not carry over to the next.
    page.press("中文")
        .upload(
            "rice.csv",
            "单位：打\n活动编号,数量,促销库存\nrice,7,3\n".as_bytes(),
        )
        .sees("促销库存 (C2) 无法识别这一列");
    page.fill("促销库存", "ignore")
        .press("忽略 A1：单位：打")
        .sees("1 个待创建")
        .sees("以下列不会导入：促销库存");
}
