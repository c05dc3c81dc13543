//! The forms save only the numbers that were typed, and show each change of a price first.

use qiang_tests::{Browser, Node};
use serde_json::json;

const CONFIRMATION: &str = "I have reviewed these warnings";

/// One browser runs all parts, because its start costs more than they do.
#[test]
fn a_form_saves_the_number_that_was_meant_or_says_why_not() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    node.promotion("tea").per_pin(3).price(1990, 1290).create();
    page.open(&node, "promotion?id=tea").press("Edit");
    the_wheel_changes_no_field(&page);
    amounts_are_read_in_their_currency(&page, &node);
    counts_and_durations_are_read(&page, &node);
    a_sale_in_a_shops_own_currency_can_be_corrected(&page, &node);
    the_other_forms_read_numbers_in_chinese_too(&page, &node);
}

fn the_wheel_changes_no_field(page: &Browser) {
    let fields =
        [("Sale price", "11.90"), ("Limit per customer", "5"), ("Ends", "2099-11-11T20:00")];
    for (label, value) in fields {
        page.fill(label, value).turn_wheel_over(label);
        let shown = page.until(&format!("return field('{label}').value"));
        assert_eq!(shown, value, "{label}");
    }
}

fn amounts_are_read_in_their_currency(page: &Browser, node: &Node) {
    let enter = |currency: &str, typed: &str| {
        page.fill("Currency", currency).fill("Sale price", typed).press("Save")
    };
    page.fill("Original price", "");
    for (currency, typed, shown) in [
        ("CNY", "9,90", "decrease from CN¥12.90 to CN¥9.90"),
        ("CNY", "1 299", "increase from CN¥12.90 to CN¥1,299.00"),
        ("CNY", "1.299,5", "to CN¥1,299.50"),
        ("CNY", "1,299.05", "to CN¥1,299.05"),
        ("CNY", "１１。９", "to CN¥11.90"),
        ("EUR", "12.90", "change from CN¥12.90 to €12.90"),
        ("JPY", "1,299", "to ¥1,299."),
        ("KWD", "1.299", "to KWD 1.299"),
        ("CNY", "", "change from CN¥12.90 to no price"),
        ("CNY", "1,299", "Sale price: “1,299” could mean 1299 or"),
        ("KWD", "2,500", "“2,500” could mean 2500 or 2.500"),
        ("CNY", "1.000", "“1.000” could mean 1000 or 1.000"),
        ("VND", "1500.000", "“1500.000” could mean 1500000 or"),
        ("CNY", "10,0000", "“10,0000” could mean 100000 or"),
        ("CNY", "9 90", "“9 90” is not a number"),
        ("CNY", "1e3", "“1e3” is not a number"),
        ("CNY", "10²", "“10²” is not a number"),
        ("CNY", "-0.5", "Sale price: Enter at least 0."),
        ("JYP", "990", "Currency: Enter a three-letter code from ISO 4217"),
        ("JPY", "9,90", "JPY allows 0 decimal places"),
    ] {
        enter(currency, typed).sees(shown);
    }
    let tea = node.promotion_by_id("tea");
    assert_eq!(tea.view()["price"]["promotion_cents"], 1290);
    enter("CNY", "9,90")
        .sees("The original price will change from CN¥19.90 to no price")
        .press(CONFIRMATION)
        .press("Save")
        .sees("Changes to tea saved");
    assert_eq!(tea.view()["price"]["promotion_cents"], 990);
}

fn counts_and_durations_are_read(page: &Browser, node: &Node) {
    let tea = node.promotion_by_id("tea");
    // These are 1.125 minutes, which the form would refuse if somebody typed them.
    tea.patch(&json!({"payment_timeout_ms": 67_500})).expect(200);
    page.reload().press("Edit").sees_in("Payment window (minutes)", "1.13");
    for (typed, shown) in [
        ("1,5", "Limit per order: Enter a whole number"),
        ("1.000", "could mean 1000 or 1.000"),
        ("0", "Enter at least 1."),
        ("3 000 000 000", "Enter at most 2,147,483,648."),
    ] {
        page.fill("Limit per order", typed).press("Save").sees(shown);
    }
    page.fill("Limit per order", "２")
        .fill("Limit period (hours)", "1,5")
        .fill("Limits per key", "card＝１")
        .press("Save")
        .sees("The limits have a new key");
    page.press(CONFIRMATION).press("Save").sees("Limit per order 2");
    let saved = tea.view();
    assert_eq!(saved["limits"]["period_ms"], 5_400_000);
    assert_eq!(saved["limits"]["per_key"], json!({"card": 1}));
    assert_eq!(saved["payment_timeout_ms"], 67_500);

    page.press("Adjust stock").fill("Adjust by", "1,000").press("Adjust").sees("Remaining 1,100");
}

fn a_sale_in_a_shops_own_currency_can_be_corrected(page: &Browser, node: &Node) {
    let tea = node.promotion_by_id("tea");
    tea.patch(
        &json!({"price": {"promotion_cents": 500, "original_cents": 900, "currency": "PTS"}}),
    )
    .expect(200);

    page.reload().press("Edit").fill("Sale price", "4").press("Save");
    page.press(CONFIRMATION).press("Save").sees("Changes to tea saved");
    assert_eq!(tea.view()["price"]["promotion_cents"], 400);
}

fn the_other_forms_read_numbers_in_chinese_too(page: &Browser, node: &Node) {
    node.promotion("cups").create();
    node.grab("o-1", "alice").of("cups", 3).granted();
    page.press("中文").open(node, "orders?order=o-1").sees("alice").press("修改");
    // A space must not count as 0, which would remove the item.
    page.fill("cups", " ").press("保存").sees("此项必填");
    page.fill("cups", "２").press("保存").sees("o-1 已保存");
    assert_eq!(node.order("o-1").view()["items"][0]["quantity"], 2);

    page.open(node, "config").sees("流水保留").press("修改");
    page.fill("流水保留天数", "1，000").press("发布").sees("“1，000”可能是 1000，也可能是 1.000");
    page.fill("流水保留天数", "９０，５").press("发布").sees("已生效");
    let config = node.get("/v1/config").expect(200);
    assert_eq!(config["flow_retention_ms"], 7_819_200_000_u64);
}
