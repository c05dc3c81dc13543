//! A dialog identifies what it acts on, and questions a costly slip with its size.

use qiang_tests::{Browser, Node};
use serde_json::json;

const CONFIRMATION: &str = "I have reviewed these warnings";
const NEW_ITEM: &str = "Promotion ID of the new item";

/// All steps share one browser, because starting it takes longer than they do.
#[test]
fn a_slip_in_an_order_is_questioned() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    node.promotion("cap").with("title", "Cap").price(1000, 1000).create();
    node.promotion("tv").with("title", "Big TV").price(99_900, 99_900).create();
    node.grab("o-1", "ann").of("cap", 2).granted();
    node.order("o-1").confirm().expect(200);

    a_transfer_names_both_accounts(&page, &node);
    a_dialog_shows_the_new_buyer_and_items(&page, &node);
    a_pool_is_never_the_new_item(&page, &node);
    a_swap_states_both_prices(&page, &node);
}

fn a_transfer_names_both_accounts(page: &Browser, node: &Node) {
    page.open(node, "orders?order=o-1").press("Edit").fill("Customer ID", "annx").press("Save");
    page.sees("will be transferred from “ann” to “annx”");
    assert_eq!(node.order("o-1").view()["pin"], "ann");

    page.press(CONFIRMATION).press("Save").sees("Transferred from “ann” to “annx”");
    page.sees("Order transferred");
    let history = page.until("return [...front.querySelectorAll('table')].at(-1).innerText");
    assert!(history.contains("transferred") && !history.contains("ann"), "{history}");
}

fn a_dialog_shows_the_new_buyer_and_items(page: &Browser, node: &Node) {
    page.press("Edit").fill("Cap (cap)", "1").press("Save").press(CONFIRMATION);
    node.order("o-1").change(&json!({"pin": "bob"})).expect(200);
    page.press("Save").sees("just changed this: Customer ID: annx → bob").press("Close");
    assert_eq!(node.order("o-1").view()["items"][0]["quantity"], 2);

    node.grab("o-2", "cy").of("cap", 1).granted();
    page.open(node, "orders?order=o-2").sees("Customer ID cy").press("Cancel order");
    page.sees("Customer ID cy Items Cap (cap) × 1");

    let grown = json!({"pin": "di", "take": [{"promotion_id": "tv", "quantity": 1}]});
    node.order("o-2").change(&grown).expect(200);
    page.press("Cancel order").sees("Review the text above");
    page.sees("Customer ID di Items Cap (cap) × 1, Big TV (tv) × 1").press("Close");
}

fn a_pool_is_never_the_new_item(page: &Browser, node: &Node) {
    const SUGGESTED: &str =
        "return [...front.querySelectorAll('option')].map((one) => one.value).join()";
    let pool = node.promotion("shirts").with("title", "Shirt stock").create();
    node.promotion("large").with("title", "Shirt L").price(700, 700).pools(&["shirts"]).create();

    page.open(node, "orders?order=o-1")
        .sees("Customer ID bob")
        .press("Edit")
        .fill("Cap (cap)", "0");
    assert_eq!(page.fill(NEW_ITEM, "Shirt").until(SUGGESTED), "large");
    for typed in ["shirts", "Shirt stock"] {
        page.fill(NEW_ITEM, typed).press("Save").sees(&format!("“{typed}” is a stock pool"));
        page.does_not_see("Amount to refund");
    }

    // The pool of repeated slots has their title.
    pool.merge(&json!({"title": "Shirt L"})).expect(200);
    page.fill(NEW_ITEM, "Shirt L").press("Save").sees("Amount to refund: CN¥13.00").press("Close");
}

fn a_swap_states_both_prices(page: &Browser, node: &Node) {
    let price = json!({"promotion_cents": 1000, "currency": "USD"});
    node.promotion("hat").with("title", "Old hat").with("price", price).ends_in_ms(-1).create();
    for id in ["twin-1", "twin-2"] {
        node.promotion(id).with("title", "Twin").create();
    }

    page.open(node, "orders?order=o-1").sees("Customer ID bob").press("Edit");
    page.fill("Cap (cap)", "1").press("Swap at the price paid");
    page.fill(NEW_ITEM, "Twin").press("Save").sees("Several promotions have the title");
    page.fill(NEW_ITEM, "big tv").press("Save");
    page.sees("removed units: CN¥10.00. Price of the new units: CN¥999.00");

    page.fill(NEW_ITEM, "old").until("return front.querySelector('option').value === 'hat'");
    page.fill(NEW_ITEM, "Old hat").press("Save").sees("Price of the new units: $10.00");
    page.press(CONFIRMATION).press("Save").sees("Old hat hat 1 CN¥10.00");
}

#[test]
fn a_slip_in_a_sale_is_questioned() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    page.move_to("Europe/Berlin");
    let node = Node::start();
    node.promotion("tea")
        .per_pin(1)
        .with("title", "Green tea")
        .with("starts_at", "2099-01-05T09:00:00Z")
        .with("ends_at", "2099-01-05T11:00:00Z")
        .create();

    the_form_saves_no_value_that_was_not_typed(&page, &node);
    a_repeat_states_its_size(&page, &node);
    a_long_repeat_is_discarded_at_once(&page, &node);
    a_confirmation_outlasts_the_passing_time(&page, &node);
}

fn the_form_saves_no_value_that_was_not_typed(page: &Browser, node: &Node) {
    page.open(node, "promotion?id=tea").press("Edit").sees("Green tea (tea) · Starts: 2099-01-05");
    page.fill("SKUs", "red blue").press("Save").sees("“red blue” will be saved as one SKU");

    // The clocks go forward on 29 March 2099.
    page.fill("SKUs", "").fill("Ends", "2099-03-29T02:30").press("Save");
    page.sees("Ends: The clocks in Europe/Berlin skip this time");

    page.fill("Ends", "2099-03-29T03:30").fill("Currency", "EUR");
    page.fill("Sale price", "99999999999999999").press("Save");
    page.sees("Sale price: Enter at most €90,000,000,000,000.00").press("Close");

    page.open(node, "promotions").press("Select all").press("Reschedule");
    page.fill("Starts", "2020-01-05T10:00").press("Reschedule");
    page.sees("Starts: With this start, tea would end at 2020-01-05 12:00:00").press("Close");
}

fn a_repeat_states_its_size(page: &Browser, node: &Node) {
    page.open(node, "promotion?id=tea").press("Duplicate").fill("Promotion ID", "day");
    page.fill("Ends", "2099-01-11T22:00").fill("Time slots", "20:00-10:00").press("Create");
    page.sees("Every day until: The end is on 2099-01-11, but the slots cover only the first day");

    page.fill("Every day until", "2099-01-11").press("Create");
    page.sees("This creates 7 sales, from 2099-01-05 20:00:00 to 2099-01-12 10:00:00");
    page.sees("Duration: 14 h").sees("ends on the next day, and lasts 14 h");
    assert_eq!(node.promotion_by_id("day-20990105-2000").response().status, 404);

    page.fill("Time slots", "02:30-05:00").fill("Every day until", "2099-03-30").press("Create");
    page.sees("one sale runs from 2099-03-29 03:00:00 to 2099-03-29 05:00:00")
        .does_not_see("Left out");

    page.fill("Time slots", "02:15-02:45").press("Create");
    page.sees("Left out: 1 time slot in the hour that the clocks skip");
}

fn a_long_repeat_is_discarded_at_once(page: &Browser, node: &Node) {
    page.fill("Time slots", "10:00-12:00").fill("Every day until", "2099-04-15").press("Create");
    page.sees("This creates 101 sales").does_not_see("next day");
    page.press(CONFIRMATION).press("Create").sees("101 promotions created");

    page.open(node, "promotions?search=day-").sees("Next page").press("Select all");
    page.sees("100 selected").press("Select all 101 on all pages").press("Discard");
    page.sees("Green tea (day-20990415-1000) · Starts: 2099-04-15 10:00:00");
    page.press("Discard").sees("101 promotions discarded");

    let left = node.get("/v1/promotions").json();
    assert_eq!(left["promotions"].as_array().map(Vec::len), Some(1), "{left}");
}

fn a_confirmation_outlasts_the_passing_time(page: &Browser, node: &Node) {
    page.open(node, "promotions").press("Create promotion");
    page.fill("Promotion ID", "now").fill("Quantity", "5");
    let start = page.until("return new Date(Date.now() - 600_000).toLocaleString('sv')");
    page.fill("Starts", &start.replace(' ', "T")).press("Create").press(CONFIRMATION);

    // The page takes its time from the node, so that is what has to move on.
    page.until(
        "const real = fetch;
        return window.fetch = async (url, options) => {
            const response = await real(url, options);
            const headers = new Headers(response.headers);
            headers.set('date', new Date(Date.now() + 7_200_000).toUTCString());
            return new Response(response.body, {status: response.status, headers});
        }",
    );
    page.press("Create").sees("Promotion now created");
}
