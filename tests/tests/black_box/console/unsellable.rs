//! The console asks about a sale that no buyer could find or buy.

use qiang_tests::{Browser, Node};
use serde_json::json;

const CONFIRMATION: &str = "I have reviewed these warnings";
const NO_SKU: &str = "There is a price but no SKU";

/// Fills in a form that has no other likely mistake.
fn new_sale<'a>(page: &'a Browser, node: &Node, id: &str) -> &'a Browser {
    page.open(node, "promotions")
        .press("Create promotion")
        .fill("Promotion ID", id)
        .fill("Quantity", "5")
        .fill("Limit per customer", "1")
        .fill("Starts", "2099-11-11T20:00")
        .fill("Ends", "2099-11-11T22:00")
        .fill("Sale price", "59.99")
}

#[test]
fn the_form_remembers_the_currency_and_whether_the_shop_uses_skus() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let currency = |id| node.promotion_by_id(id).view()["price"]["currency"].clone();
    new_sale(&page, &node, "cap").press("Create").sees("Currency: Enter a three-letter code");
    page.fill("Currency", "usd").press("Create").sees(NO_SKU);
    page.press(CONFIRMATION).press("Create").sees("cap created");

    new_sale(page.reload(), &node, "hat")
        .press("Create")
        .sees(NO_SKU)
        .press("Our shop uses no SKUs. Do not ask again in this browser")
        .press(CONFIRMATION)
        .press("Create")
        .sees("hat created");
    assert_eq!(currency("hat"), "USD");
    new_sale(page.reload(), &node, "scarf")
        .fill("Currency", "EUR")
        .press("Create")
        .sees("scarf created");

    // This edit sets no currency, and shows that the shop uses SKUs after all.
    page.open(&node, "promotion?id=cap").sees("$59.99");
    page.press("Edit").fill("SKUs", "cap-1").press("Save");
    page.sees("SKUs cap-1").press("Edit").fill("SKUs", "");
    page.press("Save").sees(NO_SKU).press("Close");
    new_sale(&page, &node, "sock").fill("SKUs", "sock-1").press("Create").sees("sock created");
    assert_eq!(currency("sock"), "EUR");

    let raffle = node
        .promotion("raffle")
        .with("waiting_list", json!({"max": 10}))
        .with("draw", json!({"at": "2099-11-11T13:00:00Z"}))
        .create();
    new_sale(&page, &node, "shoe").fill("Stock pools", "raffle").fill("Waiting list size", "10");
    page.press("Create").sees("The stock pool raffle has a draw at 2099-11-11 21:00:00");
    page.fill("Waiting list size", "").press("Create").sees("raffle has a draw").press("Close");

    node.promotion("late").pools(&["raffle"]).with("starts_at", "2099-11-12T00:00:00Z").create();
    page.open(&node, "promotion?id=late").press("Edit").fill("Starts", "2099-11-10T08:00");
    page.press("Save").sees("raffle has a draw").press("Close");

    // The draw of a pool that was called off never takes place.
    raffle.call_off(false).expect(200);
    page.press("Edit").fill("Starts", "2020-01-01T08:00").press("Save");
    page.sees("I have reviewed these warnings").does_not_see("raffle has a draw");
}

#[test]
fn the_form_reads_rmb_as_cny_and_the_import_does_not_take_its_currency() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    new_sale(&page, &node, "cap").fill("SKUs", "cap").fill("Currency", "rmb");
    page.press("Create").sees("cap created");
    assert_eq!(node.promotion_by_id("cap").view()["price"]["currency"], "CNY");

    page.open(&node, "sheet").upload("week.csv", b"SKU,Price,Qty\nmug,9.90,5\n");
    page.sees("The currency is unclear").does_not_see("to create");
}

#[test]
fn the_forms_and_the_preview_warn_of_a_pool_that_runs_at_another_time() {
    const ENDED: &str = "The stock pool hall has ended by the time this sale runs";
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    for (id, pools) in [("hall", &[][..]), ("adult", &["hall"])] {
        let promotion = node.promotion(id).per_pin(2).with("pools", json!(pools));
        promotion
            .with("starts_at", "2099-11-11T04:00:00Z")
            .with("ends_at", "2099-11-11T05:00:00Z")
            .create();
    }
    page.open(&node, "promotion?id=adult").press("Edit");
    page.fill("Starts", "2099-11-10T12:00")
        .fill("Ends", "2099-11-10T13:00")
        .press("Save")
        .sees("This sale ends before the stock pool hall starts")
        .press("Close");

    page.press("Duplicate")
        .fill("Promotion ID", "copy")
        .fill("Every day until", "2099-11-12")
        .press("Create")
        .sees(ENDED);
    page.fill("Every day until", "")
        .fill("Starts", "2099-11-18T12:00")
        .does_not_see(ENDED)
        .press("Create")
        .sees(ENDED);
    page.press(CONFIRMATION).press("Create").sees(&format!("Please check: {ENDED}"));

    let sheet = "promotion_id,quantity,pools,starts_at\nchild,5,hall,2099-11-18 12:00\n";
    page.reload().open(&node, "sheet").fill("Time zone of the file", "Asia/Shanghai");
    page.upload("sale.csv", sheet.as_bytes()).sees(ENDED);
    page.press("Create 1 promotion").sees(CONFIRMATION).sees(ENDED);
}

#[test]
fn a_cancel_without_restocking_says_that_it_deducts_the_units() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let sale = node.promotion("shirt").quantity(10).create();
    node.grab("o-1", "alice").of("shirt", 2).granted();
    page.open(&node, "orders?order=o-1")
        .press("Cancel order")
        .press("Do not restock: deduct all units of this order from their sales and stock pools")
        .sees("2 units will not go back on sale")
        .press("Cancel without restocking")
        .sees("Order o-1 cancelled");
    assert_eq!((sale.number("added"), sale.remaining()), (-2, 8));
}
