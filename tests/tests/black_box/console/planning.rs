//! Planning week after week in a browser: a new layout, a repeated SKU, time slots and the
//! calendar.

use qiang_tests::{Browser, Node};
use serde_json::json;

const CONFIRMATION: &str = "I have reviewed these warnings";

/// Opens the import, and states the time zone and the currency.
fn open_import<'a>(page: &'a Browser, node: &Node) -> &'a Browser {
    page.open(node, "sheet").fill("Time zone of the file", "Asia/Shanghai").fill("Currency", "CNY")
}

#[test]
fn a_new_layout_is_confirmed_once_and_next_weeks_file_can_be_a_new_plan() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let upload = |day: u8| {
        let row = |sku| format!("{sku},5,1,79,49,2099-11-{day} 10:00,2099-11-{day} 12:00\n");
        let headings = "SKU,Qty,Limit,Price,Our price,Promo Start Date,Promo End Date";
        let sheet = format!("{headings}\n{}{}", row("tea"), row("rice"));
        page.upload("week.csv", sheet.as_bytes());
    };
    open_import(&page, &node);
    upload(11);
    page.sees("Column E (Our price) looks like “Sale price”")
        .does_not_see("to create")
        .press("Confirm and preview")
        .sees("select a field or “Do not import”")
        .does_not_see("Create 2")
        .press("Import as Sale price")
        .sees("Unit or time zone")
        .until("return !front.innerText.includes('looks like') && front.innerText.includes('Optional: cents')");
    page.sees("5 CN¥49.00 CN¥79.00 1 2099-11-11 10:00:00");
    page.press("Create 2 promotions").press("Create").sees("2 created");

    upload(18);
    page.press("A new plan").sees("2 to create").does_not_see("no longer describes");
    page.press("Create 2 promotions").press("Create").sees("2 created");
    let start = |id| node.promotion_by_id(id).view()["starts_at"].clone();
    assert_eq!(
        ["tea-20991111-1000", "tea-20991118-1000"].map(start),
        [11, 18].map(|day| json!(format!("2099-11-{day}T02:00:00.000Z")))
    );

    upload(18);
    page.sees("2 unchanged").does_not_see("no longer describes");

    // Another time zone gives the rows other starts.
    page.fill("Time zone of the file", "Europe/Berlin").sees("no longer describes 2 sales");
    page.until(
        "return field('Time zone of the file').list.querySelector('[value$=Berlin]') !== null",
    );
}

#[test]
fn a_preview_explains_units_added_by_hand_and_asks_about_a_removed_value() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let upload = |name: &str, row: &str| {
        page.upload(name, format!("SKU,Qty,List price,Sale price\n{row}\n").as_bytes());
    };
    open_import(&page, &node);
    upload("milk.csv", "milk,100,79,49");
    page.press("Create 1 promotion").press("Create").sees("1 created");
    node.promotion_by_id("milk").patch(&json!({"add_quantity": 50})).expect(200);

    upload("milk.csv", "milk,100,,49");
    page.sees("150: the sheet’s 100, and 50 added by hand")
        .sees("Changes or removes a setting")
        .sees("· Original price: 79.00 →");

    upload("milk.csv", "milk,150,79,49");
    page.sees("changes stock that staff have changed")
        .sees("· Quantity 200: the sheet’s 150, and 50 added by hand");
}

#[test]
fn a_plan_keeps_an_edit_by_hand_and_asks_about_a_removed_row() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let upload = |name: &str, rows: &str| {
        page.upload(
            name,
            format!("SKU,Qty,Limit,Price,Start\n{rows}").replace("10:00", "10:00-12:00").as_bytes(),
        );
    };
    open_import(&page, &node);
    upload("week.csv", "tea,5,1,9,2099-11-11 10:00\nrice,5,1,9,2099-11-11 10:00\n");
    page.press("Create 2 promotions").press("Create").sees("2 created");
    let tea_id = "tea-20991111-1000";
    let limit = json!({"limits": {"per_pin": 2}});
    node.promotion_by_id(tea_id).patch(&limit).expect(200);

    upload("new.csv", "tea,5,1,8,2099-11-11 10:00\n");
    page.press("Use Asia/Shanghai")
        .sees_in("Plan", "week")
        .sees("no longer describes 1 sale")
        .does_not_see("Update 1 promotion");
    page.press("Discard 1 sale").press("Discard").sees("1 sale discarded");
    page.press("Update 1 promotion").press("Update").sees("1 updated");
    let tea = node.promotion_by_id(tea_id).view();
    assert_eq!([&tea["price"]["promotion_cents"], &tea["limits"]["per_pin"]], [800, 2]);
    assert_eq!(node.promotion_by_id("rice-20991111-1000").response().status, 404);

    page.sees("Limit per customer: 2, but the sheet says 1 5 CN¥8.00 2 ");

    upload("new (2).csv", "tea,5,3,8,2099-11-11 10:00\n");
    page.sees("Overrides an edit by hand").press("Update 1 promotion");
    let limit = json!({"limits": {"per_pin": 4}});
    node.promotion_by_id(tea_id).patch(&limit).expect(200);
    page.press(CONFIRMATION)
        .press("Update")
        .sees("tea-20991111-1000 has changed since the preview")
        .press("Close")
        .sees("Limit per customer: 4 → 3");

    a_renamed_file_and_a_price_of_0_are_asked_about(&page, &node);
}

fn a_renamed_file_and_a_price_of_0_are_asked_about(page: &Browser, node: &Node) {
    let row = |id, price| format!("{id}-2,{id},5,1,{price},2099-11-11 14:00-16:00\n");
    let sheet = format!("ID,SKU,Qty,Limit,Price,Start\n{}{}", row("tea", 8), row("mug", 0));
    page.upload("final.csv", sheet.as_bytes())
        .press("Use Asia/Shanghai")
        .fill("Currency", "CNY")
        .sees("Another plan already sells these SKUs on the same days")
        .sees("Use the plan “week”")
        .sees("Sale price is zero");
    page.press("Skip these rows").press("Create 1 promotion");
    page.press(CONFIRMATION).press("Create").sees("1 created");
    let status = |id| node.promotion_by_id(id).response().status;
    assert_eq!(["tea-2", "mug-2"].map(status), [200, 404]);
}

#[test]
fn a_sale_whose_row_is_filtered_out_is_stopped_or_kept_before_the_import() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let export = "ID,SKU,Published,Stock,Sale price,Regular price\n7,M,1,5,,12\n8,T,1,5,9,12\n";
    let query = "/v1/promotions/import?plan=shop";
    node.post_text(query, r#"{"promotion_id":"7","quantity":5,"sku_ids":["M"]}"#);

    page.open(&node, "sheet").fill("Currency", "USD").fill("File format", "woocommerce");
    page.upload("shop.csv", export.as_bytes()).press("Its next version");
    page.sees("although its row is filtered out: 1 promotion 7 Immediately");
    page.sees("Keep 1 sale").does_not_see("Create 1").does_not_see("Discard");
    page.press("Stop 1 sale").press("Stop").sees("Create 1 promotion");
    assert_eq!(node.promotion_by_id("7").state(), "stopped");
}

#[test]
fn a_corrected_sku_of_a_running_sale_is_asked_about_before_the_first_create() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let upload = |sku: &str| {
        let row = format!("{sku},5,1,9,2020-11-11 10:00,2099-11-11 10:00");
        page.upload("week.csv", format!("SKU,Qty,Limit,Price,Start,End\n{row}\n").as_bytes())
    };
    open_import(&page, &node);
    upload("L1").press("Create 1 promotion").sees("began more than two days ago");
    page.press(CONFIRMATION).press("Create").sees("1 created");

    upload("L01").press("Its next version").sees("beside L1-20201111-1000 2020-11-11 10:00:00");
    page.sees("First edit the SKUs").press("Keep 1 sale").press("Keep").sees("1 sale kept");
    page.press("Create 1 promotion").sees("whose stock would double").sees(CONFIRMATION);
    page.until("return !front.querySelector('form').checkValidity()");
}

#[test]
fn colleagues_with_one_file_name_get_their_own_plans_and_can_create_a_discarded_sale_again() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let upload =
        |sku: &str| page.upload("Promotions.csv", format!("SKU,Qty\n{sku},5\n").as_bytes());
    page.open(&node, "sheet");
    upload("tea").press("Create 1 promotion").press("Create").sees("1 created");

    page.reload().open(&node, "sheet");
    upload("rice").sees("The plan “Promotions” already has sales").does_not_see("Discard");
    page.press("A new plan").press("Create 1 promotion").press("Create").sees("1 created");

    node.cli(&["promo", "discard", "rice", "--yes"]).ok();
    page.reload().open(&node, "sheet");
    upload("rice").sees("1 removed by staff").does_not_see("no longer describes");
    page.press("Create 1 sale again").press("Treat as new");
    page.press("Create 1 promotion").press("Create").sees("1 created");
    assert_eq!(["tea", "rice"].map(|id| node.promotion_by_id(id).state()), ["active"; 2]);
}

#[test]
fn a_running_sale_whose_row_was_removed_can_be_stopped() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let sales = ["jam", "tea"].map(|id| format!(r#"{{"promotion_id":"{id}","quantity":5}}"#));
    node.post_text("/v1/promotions/import?plan=week", &sales.join("\n"));
    node.promotion("cup").with("pools", json!(["tea"])).create();

    page.open(&node, "sheet").upload("week.csv", b"SKU,Qty\nrice,5\n").press("Its next version");
    page.sees("no longer describes 2 sales").does_not_see("Create 1");
    page.press("Stop 2 sales").sees("1 more promotion that uses it: cup");

    node.promotion_by_id("jam").call_off(false).expect(200);
    page.press("Stop").sees("1 sale stopped. Skipped, because the sale is over: jam");
    page.sees("Create 1 promotion");
    assert_eq!(node.promotion_by_id("tea").state(), "stopped");
}

#[test]
fn a_plan_has_the_whole_name_of_its_file_and_its_own_currency_and_time_zone() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let name = "Flash sales of the northern stores, week";
    let upload = |week: &str, sku: &str| {
        let sheet = format!("SKU,Qty,Limit,Price,Start\n{sku},5,1,9,2099-11-11 10:00-12:00\n");
        page.upload(&format!("{name} {week}.csv"), sheet.as_bytes())
    };
    open_import(&page, &node);
    upload("06", "tea").press("Create 1 promotion").press("Create").sees("1 created");

    upload("07", "rice").press("Use Asia/Shanghai").sees("The currency is unclear");
    page.fill("Currency", "EUR").sees("€9.00").does_not_see("no longer describes");

    page.reload().open(&node, "sheet");
    upload("06 (2)", "rice")
        .press("Its next version")
        .sees("CN¥9.00")
        .sees("no longer describes 1 sale");
    upload(&"7".repeat(100), "rice").sees("The name of the plan is too long");
}

#[test]
fn a_duplicate_repeats_in_slots_that_the_calendar_shows_and_a_mistake_is_discarded() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    node.promotion("tea").per_pin(1).with("title", "Tea").create();
    page.open(&node, "promotion?id=tea").press("Duplicate");
    page.fill("Promotion ID", "t")
        .fill("Starts", "2099-11-11T10:00")
        .fill("Every day until", "2099-11-12")
        .fill("Time slots", "10:00-12:00, 20:00-22:00")
        .press("All slots share the quantity")
        .press("Create")
        .press("I have reviewed these warnings")
        .press("Create");
    let sale = "Tea Scheduled · 100 left";
    page.sees(&format!("10:00 {sale} {sale} 20:00 {sale} {sale}"));
    let last = node.promotion_by_id("t-20991112-2000").view();
    assert_eq!(
        json!([last["ends_at"], last["pools"], last["limits"]["per_pin"]]),
        json!(["2099-11-12T14:00:00.000Z", ["t-20991111-1000-pool"], 1])
    );

    node.promotion("oops").with("title", "Oops").create();
    page.open(&node, "day").sees("Oops On sale · 100 left No limit per customer");
    page.open(&node, "promotion?id=oops").sees("Details").does_not_see("Shard");
    page.press("Discard").press("Discard promotion").sees("oops discarded");
    assert_eq!(node.promotion_by_id("oops").response().status, 404);

    node.promotion("a-over").create().call_off(false).expect(200);
    page.open(&node, "promotions").sees("Starts Tea tea On sale");
    page.until("return [...front.querySelectorAll('tbody a')].at(-1).textContent === 'a-over'");

    node.cli(&["promo", "delete", "tea", "--yes"]).ok();
    page.open(&node, "promotions?state=deleted").sees("Tea tea Deleted");
    page.open(&node, "promotions").sees("t-20991112-2000").does_not_see("Tea tea");
}

#[test]
fn orders_show_their_amounts_and_how_they_ended() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    node.promotion("tea").price(900, 500).with("title", "Tea").create();
    for (order, units) in [("o-1", 1), ("o-2", 3)] {
        node.grab(order, order).of("tea", units).granted();
    }
    node.order("o-1").cancel("user").expect(200);
    node.order("o-2").confirm().expect(200);
    page.open(&node, "orders?order=o-2")
        .press("Refund")
        .sees("Amount to refund: CN¥15.00")
        .sees("qiang moves no money and stops no shipment")
        .press("Refund and restock")
        .sees("o-2 Refunded");
    page.open(&node, "orders?sort=amount")
        .sees("Payment due o-2 Refunded")
        .sees("o-1 Cancelled Customer request o-1 Tea × 1 tea CN¥5.00");
    page.open(&node, "orders?state=cancelled")
        .sees("Payment due o-1 Cancelled")
        .does_not_see("Tea × 3");
    page.open(&node, "orders?to=2020-01-01").sees("No orders found");
}

#[test]
fn a_correction_shows_the_old_price_in_its_currency_and_the_warnings_of_the_import() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    node.promotion("tea").quantity(5).price(1250, 1250).create();
    open_import(&page, &node).upload("week.csv", "ID,Qty,Price\ntea,5,800円\n".as_bytes());
    page.sees("12.50 → 800");

    // Only a leader of an earlier release causes this warning.
    page.until(
        r#"const fetched = window.fetch;
        window.fetch = async (...request) => {
          const response = await fetched(...request);
          if (!response.url.includes("/import")) return response;
          const text = await response.text();
          return new Response(text.replace("{", '{"warnings":["no_ipv6_prefix"],'), response);
        };
        return true"#,
    );
    page.press("Update 1 promotion").press(CONFIRMATION).press("Update").sees("No IPv6 prefix");
}
