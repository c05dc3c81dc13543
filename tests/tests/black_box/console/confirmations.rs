//! A dialog names all that it destroys or charges, and does only what it has shown.

use qiang_tests::{Browser, Node};
use serde_json::json;

const CONFIRMATION: &str = "I have reviewed these warnings";
const CHANGED: &str = "This has changed since you opened the dialog";

/// All steps share one browser, because starting it takes longer than they do.
#[test]
fn a_confirmed_action_is_the_one_that_the_dialog_showed() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    node.promotion("hall").create();
    node.promotion("seat").price(2000, 1000).with("pools", json!(["hall"])).create();

    a_refund_asks_again_with_the_new_amount(&page, &node);
    an_edit_shows_its_amounts(&page, &node);
    a_pool_names_its_members_and_their_entries(&page, &node);
    a_call_off_refunds_only_the_units_that_it_showed(&page, &node);
    a_new_member_makes_a_dialog_ask_again(&page, &node);
    a_pool_is_discarded_only_with_its_members(&page, &node);
    only_stop_works_without_the_members(&page, &node);
}

fn buy(node: &Node, order: &str, units: u64) {
    node.grab(order, order).of("seat", units).granted();
    node.order(order).confirm().expect(200);
}

fn a_refund_asks_again_with_the_new_amount(page: &Browser, node: &Node) {
    buy(node, "o-1", 4);
    page.open(node, "orders?order=o-1").press("Refund").sees("Amount to refund: CN¥40.00");
    page.sees("To refund only some units, close this dialog and press Edit");

    let partly = json!({"items": [{"promotion_id": "seat", "quantity": 1}], "refund": true});
    node.order("o-1").change(&partly).expect(200);
    page.press("Refund and restock").sees(CHANGED).sees("Amount to refund: CN¥10.00");

    // A double click does not confirm the new amount.
    page.press("Refund and restock").press(CONFIRMATION);
    assert_eq!(node.order("o-1").view()["state"], "confirmed");
    page.press("Refund and restock").sees("Amount refunded: CN¥10.00");
}

fn an_edit_shows_its_amounts(page: &Browser, node: &Node) {
    buy(node, "o-2", 2);
    page.open(node, "orders?order=o-2").sees("Customer ID o-2").press("Edit");
    page.fill("seat", "12").press("Save").sees("10 more units will be marked as paid");
    page.sees("will cost CN¥100.00 more").press(CONFIRMATION);

    let cheaper = json!({"price": {"promotion_cents": 900}});
    node.promotion_by_id("seat").merge(&cheaper).expect(200);
    page.press("Save").sees("will cost CN¥90.00 more");

    page.fill("seat", "1").press("Save").sees("Amount to refund: CN¥10.00");
    page.press(CONFIRMATION).press("Save").sees("o-2 saved. Amount refunded: CN¥10.00");
}

fn a_pool_names_its_members_and_their_entries(page: &Browser, node: &Node) {
    node.promotion("box")
        .with("pools", json!(["hall"]))
        .with("waiting_list", json!({"max": 10}))
        .with("draw", json!({"at": "2099-11-11T00:00:00Z"}))
        .create();
    assert_eq!(node.grab("o-3", "cy").of("box", 1).waits(), None);

    page.open(node, "promotion?id=hall").press("Delete");
    page.sees("1 entry in the draw will be cancelled").sees("its 2 members any more: box · Starts");
    page.sees("seat · Starts");
    page.press("Close").press("Stop").sees("This is a stock pool");

    page.back().until("return !document.querySelector('dialog')");
}

fn a_call_off_refunds_only_the_units_that_it_showed(page: &Browser, node: &Node) {
    let hall = node.promotion_by_id("hall");
    page.open(node, "promotion?id=hall").press("Call off").press("Also cancel paid orders");
    page.sees("1 paid unit will be refunded").sees("include the orders of its 2 members");
    page.does_not_see("qiang changes");

    buy(node, "o-4", 2);
    page.press("Call off sale").sees(CHANGED).sees("3 paid units will be refunded");
    assert_eq!(hall.state(), "active");

    // Buyers who keep paying do not keep the sale open, and are not refunded without a question.
    buy(node, "o-5", 3);
    page.press(CONFIRMATION).press("Call off sale").sees("have changed from 3 to 6");
    assert_eq!((hall.state().as_str(), hall.number("confirmed")), ("ended", 6));

    page.sees("6 units have been paid for").press("Also cancel paid orders");
    page.press("Call off sale").sees("6 paid units refunded");
    page.sees("Paid orders refunded Released 6 units").does_not_see("Call-off continued");
    let call_offs = "return [...front.querySelectorAll('td')].filter((cell) => cell.innerText === 'Called off').length";
    assert_eq!(page.until(call_offs), "1");
    page.open(node, "orders?order=o-5").sees("Reason Sale called off Items");
    page.open(node, "orders?order=o-3").sees("Not selected, or the sale was closed first");

    // The node would refuse to discard a sale that has had an entry.
    page.open(node, "promotion?id=box").sees("Waiting list sign-ups").does_not_see("Discard");
    page.sees("The stock pool hall has ended or was called off");
}

fn a_new_member_makes_a_dialog_ask_again(page: &Browser, node: &Node) {
    for (pool, button, action, state) in [
        ("barn", "Call off", "Call off sale", "ended"),
        ("club", "Delete", "Delete promotion", "deleted"),
    ] {
        let sale = node.promotion(pool).create();
        page.open(node, &format!("promotion?id={pool}")).sees(pool).press(button);
        page.until("return document.querySelector('dialog button.danger')?.disabled === false");

        let member = format!("late-{}", &pool[..1]);
        node.promotion(&member).pools(&[pool]).create();
        page.press(action).sees(CHANGED).sees("stock pool").sees(&member);
        assert_eq!(sale.state(), "active");

        page.press(CONFIRMATION).press(action).until("return !document.querySelector('dialog')");
        assert_eq!(sale.state(), state);
    }
}

fn a_pool_is_discarded_only_with_its_members(page: &Browser, node: &Node) {
    let pool = node.promotion("new-pool").create();
    let other = node.promotion("new-sale").create();
    page.open(node, "promotions?search=new-").sees("new-pool").press("Select all");
    page.press("Discard").sees("2 promotions have no orders");

    // The list does not show this member.
    let member = node.promotion("hidden").pools(&["new-pool"]).create();
    page.press("Discard").sees(CHANGED).sees("1 selected promotion has orders or members");
    page.press(CONFIRMATION).press("Discard").sees("1 promotion discarded");
    other.response().refused(404, "promotion_not_found");

    page.open(node, "promotions?search=new-pool").reload().sees("new-pool").press("Select all");
    // The second read of the members starts after the first has been drawn.
    page.until(
        "return performance.getEntriesByType('resource')
            .filter(({ name }) => name.includes('pool=new-pool')).length > 1",
    );
    page.sees("Reschedule").does_not_see("Discard");

    // A deleted member still refers to its pool.
    member.delete().expect(200);
    page.open(node, "promotion?id=new-pool").sees("Call off").does_not_see("Discard");

    page.open(node, "promotion?id=hidden").press("Discard").press("Discard promotion");
    page.sees("hidden discarded");
    page.open(node, "promotion?id=new-pool").press("Discard").press("Discard promotion");
    page.sees("new-pool discarded");
    pool.response().refused(404, "promotion_not_found");
}

fn only_stop_works_without_the_members(page: &Browser, node: &Node) {
    let sale = node.promotion("plain").create();
    page.open(node, "promotion?id=plain").sees("Discard");
    page.until(
        "const real = fetch;
        return window.fetch = (url, options) =>
            url.searchParams.has('pool') && !window.isRestored
                ? Promise.reject()
                : real(url, options)",
    );

    page.press("Promotions").sees("plain").press("plain").sees("Call off").does_not_see("Discard");
    page.press("Stop").sees("could not check whether other promotions use");
    page.press("Stop sale").sees("plain stopped");
    assert_eq!(sale.state(), "stopped");

    page.press("Call off").sees("Try again");
    page.until("return document.querySelector('dialog button.danger').disabled");

    page.until("return window.isRestored = true");
    page.press("Try again").sees("This ends the sale").press("Call off sale");
    page.sees("plain called off");
    assert_eq!(sale.state(), "ended");
}
