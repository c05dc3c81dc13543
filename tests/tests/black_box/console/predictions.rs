//! A dialog predicts only what the node then does, and says what has happened if a step fails.

use qiang_tests::{Browser, Node, rfc3339, wait_until};
use serde_json::json;
use std::time::Duration;

const CONFIRMATION: &str = "I have reviewed these warnings";
const NEW_ITEM: &str = "Promotion ID of the new item";
const SWAP: &str = "Swap at the price paid";
const WITHIN: Duration = Duration::from_mins(1);

/// All steps share one browser, because starting it takes longer than they do.
#[test]
fn a_dialog_promises_only_what_will_happen() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();

    money_is_collected_only_for_an_exchange_that_was_granted(&page, &node);
    an_exchange_reuses_the_last_unit_of_a_pool(&page, &node);
    a_stop_keeps_the_draw_and_a_late_reopening_has_none(&page, &node);
    a_sale_that_has_taken_an_id_is_left_alone(&page, &node);
    a_failed_refund_says_that_the_sale_has_ended(&page, &node);
    an_open_dialog_learns_of_the_wait_for_a_take_over(&page, &node);
}

fn buy(node: &Node, order: &str, sale: &str) {
    node.grab(order, "ann").of(sale, 1).granted();
    node.order(order).confirm().expect(200);
}

fn money_is_collected_only_for_an_exchange_that_was_granted(page: &Browser, node: &Node) {
    let dear = |id| node.promotion(id).price(39_900, 39_900);
    node.promotion("cap").price(1000, 1000).create();
    dear("empty").quantity(0).create();
    dear("over").create().call_off(false).expect(200);
    dear("later").starts_in_ms(3_600_000).create();
    dear("limited").per_pin(1).create();
    dear("tv").with("title", "TV").create();
    buy(node, "o-1", "cap");
    buy(node, "o-2", "limited");

    page.open(node, "orders?order=o-1").sees("Customer ID ann").press("Edit").fill("cap", "0");
    for (id, reason) in [
        ("empty", "No units remain"),
        ("over", "The sale was called off"),
        ("later", "until the sale starts"),
    ] {
        page.fill(NEW_ITEM, id).press("Save").sees(reason).does_not_see("389.00");
    }

    // A swap may pass the end of a sale, but not its start.
    page.press(SWAP).press("Save").sees("until the sale starts").does_not_see("399.00").press(SWAP);

    let exchange = |id| {
        page.fill(NEW_ITEM, id).press("Save").sees("cost CN¥389.00 more. Do not collect it yet");
        page.press(CONFIRMATION).press("Save")
    };
    exchange("limited").sees("exceeds the limit per customer").does_not_see("Collect CN¥");
    exchange("tv").sees("Collect CN¥389.00 from the customer").sees("ann Items TV (tv) × 1");
    page.press("Close");

    // The response to the next exchange is lost.
    page.until(
        "const real = fetch;
        return window.fetch = async (url, options) => {
            const response = await real(url, options);
            if (options.method !== 'PATCH') return response;
            window.fetch = real;
            throw new TypeError();
        }",
    );
    page.open(node, "orders?order=o-2").sees("limited 1").press("Edit").fill("limited", "0");
    page.fill(NEW_ITEM, "tv").fill("Quantity of the new item", "2").press("Save");
    page.press(CONFIRMATION)
        .press("Save")
        .sees("If the order has its new units, collect CN¥399.00");
    page.does_not_see("Do not collect it yet").press("Close");
}

fn an_exchange_reuses_the_last_unit_of_a_pool(page: &Browser, node: &Node) {
    node.promotion("shirts").quantity(1).create();
    for size in ["small", "large"] {
        node.promotion(size).pools(&["shirts"]).create();
    }
    buy(node, "o-3", "small");

    page.open(node, "orders?order=o-3").sees("small 1").press("Edit").fill("small", "0");
    page.fill(NEW_ITEM, "large").press("Save").sees("Changes to o-3 saved");
}

fn a_stop_keeps_the_draw_and_a_late_reopening_has_none(page: &Browser, node: &Node) {
    let with_draw = |id| node.promotion(id).waiting_list(10).draw_in_ms(3_600_000).create();
    let stopped = with_draw("stopped");
    page.open(node, "promotion?id=stopped").sees("Draw pending").press("Stop");
    page.sees("1 draw still takes place").press("Stop sale").sees("stopped stopped");
    stopped.draw_now();

    node.promotion("hall").create();
    node.promotion("seat").pools(&["hall"]).waiting_list(10).draw_in_ms(3_600_000).create();
    page.open(node, "promotion?id=hall").sees("This is a stock pool").press("Stop");
    page.sees("seat · Starts").sees("1 draw still takes place").press("Close");

    let missed = with_draw("missed");
    missed.merge(&json!({"draw": {"at": rfc3339(2000)}})).expect(200);
    missed.call_off(false).expect(200);
    assert!(missed.view()["draw"]["seed"].is_null(), "the call-off came before the draw");
    wait_until(WITHIN, "the time of the draw has passed", || {
        let obstacles = missed.view()["obstacles"].to_string();
        (!obstacles.contains("draw_pending")).then_some(()).ok_or(obstacles)
    });

    page.open(node, "promotion?id=missed").press("Reopen").sees("back on sale immediately");
    page.does_not_see("enter the draw").press("Reopen").sees("There will be no draw");
    page.press(CONFIRMATION).press("Reopen").sees("missed reopened").sees("On sale");
    page.does_not_see("enter the draw");
    node.grab("o-4", "bob").of("missed", 1).granted();
}

fn a_sale_that_has_taken_an_id_is_left_alone(page: &Browser, node: &Node) {
    let sale = node.promotion("twice").create();

    for (view, button, action) in [
        ("promotion?id=twice", "Discard", "Discard promotion"),
        ("promotion?id=twice", "Stop", "Stop sale"),
        ("promotions?search=twice", "Discard", "Discard"),
        ("promotions?search=twice", "Stop", "Stop"),
    ] {
        page.open(node, view).reload().sees("twice");
        if view.contains("search") {
            page.press("Select all");
        }
        page.press(button).sees("twice · Starts");

        node.post_text("/v1/promotions/twice/discard", "").expect(200);
        node.promotion("twice").create();
        page.press(action).sees("another one that has the same ID").press("Close");
        assert_eq!(sale.state(), "active", "{button} in {view}");
    }
}

fn a_failed_refund_says_that_the_sale_has_ended(page: &Browser, node: &Node) {
    let sale = node.promotion("wrong").create();
    buy(node, "o-5", "wrong");

    page.open(node, "promotion?id=wrong").sees("Paid 1").press("Call off");
    page.sees("1 unit has been paid for").press("Also cancel paid orders");
    page.until(
        r#"const real = fetch;
        return window.fetch = (url, options) => {
            if (options.body !== '{"refund":true}') return real(url, options);
            window.fetch = real;
            return Response.json({code: 'unavailable'}, {status: 503});
        }"#,
    );

    page.press("Call off sale")
        .sees("wrong is called off, but its paid orders may not be refunded");
    assert_eq!((sale.state().as_str(), sale.number("confirmed")), ("ended", 1));
    page.press("Call off sale").sees("1 paid unit refunded");
}

fn an_open_dialog_learns_of_the_wait_for_a_take_over(page: &Browser, node: &Node) {
    page.open(node, "orders?order=o-1").press("Refund").sees("Amount to refund");

    // Only a forced recovery begins the wait on a running node, so the page gets a changed copy.
    page.until(
        "const real = fetch;
        return window.fetch = async (url, options) => {
            const response = await real(url, options);
            if (url.pathname !== '/v1/token') return response;
            return Response.json({...await response.json(), awaits_take_over: true}, response);
        }",
    );
    page.until("return document.body.innerText.includes('sells nothing yet')");

    page.press("Refund and restock").sees("until the cluster has taken over");
    assert_eq!(node.order("o-1").view()["state"], "confirmed");

    node.grab("unpaid", "zoe").of("cap", 1).granted();
    page.press("Close").open(node, "orders?pin=zoe").sees("qiang order recover");
    page.press("Erase personal data").press("Erase permanently").sees("which may have been paid");
    page.does_not_see("Cancel them first").press("Close");

    page.open(node, "promotion?id=cap").press("Call off");
    page.sees("cannot be called off here until the cluster has taken over").sees("stop it now");
    assert_eq!(node.order("unpaid").view()["state"], "held");
}
