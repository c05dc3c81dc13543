//! Figures and labels say what has happened to a sale or an order.

use qiang_tests::{Browser, Node, rfc3339};
use serde_json::json;

/// All steps share one browser, because starting it takes longer than they do.
#[test]
fn a_page_says_what_became_of_a_sale_or_an_order() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    page.move_to_noon();
    let node = Node::start();

    a_deleted_sale_keeps_its_revenue(&page, &node);
    a_called_off_sale_ends_when_it_was_called_off(&page, &node);
    a_pool_lists_its_members(&page, &node);
    a_cancel_keeps_its_reason(&page, &node);
    the_total_includes_what_was_refunded(&page, &node);
    a_restocked_sale_explains_its_sell_out(&page, &node);
    a_link_that_has_lost_its_customer_lists_nobody(&page, &node);
    a_history_states_no_total_that_its_record_lacks(&page, &node);
    an_unpaid_order_is_not_told_only_of_a_refund(&page, &node);
    an_expired_order_shows_its_last_deadline(&page, &node);
}

fn a_deleted_sale_keeps_its_revenue(page: &Browser, node: &Node) {
    let sale = node.promotion("gone").price(900, 500).create();
    node.grab("o-1", "ann").of("gone", 2).granted();
    node.order("o-1").confirm().expect(200);
    sale.call_off(false).expect(200);

    page.open(node, "promotion?id=gone").press("Delete");
    page.sees("2 units stay paid. A deleted sale cannot be called off");
    page.does_not_see("remaining").does_not_see("on sale");
    page.press("Delete promotion").sees("gone deleted");

    page.press("Calendar").sees("Revenue CN¥10.00 CN¥10.00 paid").sees("gone Deleted");
}

fn a_called_off_sale_ends_when_it_was_called_off(page: &Browser, node: &Node) {
    let sale = node.promotion("wrong").with("ends_at", "2099-11-11T00:00:00Z").create();
    let at = sale.call_off(false).expect(200)["called_off_at"].clone();
    let time = page.until(&format!("return new Date({at}).toLocaleString('sv')"));

    page.open(node, "promotion?id=wrong").sees(&format!("The sale was called off at {time}"));
    page.sees(&format!("Ends Called off {time}")).sees(&format!("Ends {time}"));

    page.press("Calendar").sees("wrong Called off").does_not_see("2099");
    page.press("Next day ›").sees("No promotions on this day");
}

fn a_pool_lists_its_members(page: &Browser, node: &Node) {
    const STOP: &str = "return JSON.stringify(find('button', 'Stop sale').getBoundingClientRect())";
    node.promotion("hall").create();
    node.promotion("seat").with("title", "Seat").pools(&["hall"]).create();

    page.open(node, "promotion?id=hall").sees("This is a stock pool");
    page.sees("Members of this pool").sees("Seat seat On sale 100 of 100");

    page.until(
        "const real = fetch, arrived = new Promise((arrive) => window.arrive = arrive);
        return window.fetch = (url, options) =>
            url.searchParams.get('limit') === '250' ? arrived.then(() => real(url, options)) : real(url, options)",
    );
    let before = page.press("Stop").sees("You need not wait").until(STOP);
    page.until("arrive(); return true");
    assert_eq!(page.sees("Seat (seat) · Starts").until(STOP), before);
    page.press("Close");
}

fn a_cancel_keeps_its_reason(page: &Browser, node: &Node) {
    const DEDUCT: &str =
        "Do not restock: deduct all units of this order from their sales and stock pools";
    node.promotion("mug").create();
    let cancel = |order: &str| {
        node.grab(order, order).of("mug", 1).granted();
        page.open(node, &format!("orders?order={order}")).sees(&format!("Customer ID {order}"));
        page.press("Cancel order")
    };

    cancel("o-2").fill("Reason", "stock").press("Cancel order").sees("Reason Out of stock Items");

    cancel("o-3").press(DEDUCT).sees_in("Reason", "stock").fill("Reason", "downstream");
    page.press("Cancel without restocking").sees("Reason Processing failed");

    page.open(node, "orders?promotion=mug").sees("o-2 Cancelled Sale called off, or no stock");
}

fn the_total_includes_what_was_refunded(page: &Browser, node: &Node) {
    node.promotion("dear").price(2000, 2000).create();
    node.promotion("cheap").price(500, 500).create();
    node.grab("o-4", "di").of("dear", 2).granted();
    node.order("o-4").confirm().expect(200);

    let exchange = json!({
        "items": [{"promotion_id": "dear", "quantity": 1}],
        "take": [{"promotion_id": "cheap", "quantity": 1}],
        "refund": true,
    });
    node.order("o-4").change(&exchange).expect(200);
    page.open(node, "orders?order=o-4").sees("Items exchanged, with a refund");
    page.sees("Total CN¥40.00").sees("Total after refunds CN¥25.00");
    page.does_not_see("Order refunded");
    page.until("return !find('dt', 'Closed')");

    node.order("o-4").cancel_with(&json!({"reason": "user", "refund": true})).expect(200);
    page.sees("o-4 Refunded").sees("Total CN¥40.00").does_not_see("after refunds");
}

fn a_restocked_sale_explains_its_sell_out(page: &Browser, node: &Node) {
    let sale = node.promotion("last").quantity(1).create();
    node.grab("o-5", "ed").of("last", 1).granted();
    page.open(node, "promotion?id=last").sees("after the first order").sees("First sold out at");
    page.does_not_see("Units have been released");

    sale.merge(&json!({"add_quantity": 1})).expect(200);
    node.order("o-5").cancel("user").expect(200);
    page.sees("First sold out at").sees("Units have been released or added since");
    page.sees("Revenue – Payment rate 0%").does_not_see("A late payment");
}

fn a_link_that_has_lost_its_customer_lists_nobody(page: &Browser, node: &Node) {
    let lists_nobody = || {
        page.sees("this tab does not know which").does_not_see("Export");
        page.until("return !front.querySelector('table')");
    };
    page.open(node, "orders?pin=ed").sees("o-5 Cancelled").does_not_see("o-4");

    // A new tab has the address, but an empty storage.
    page.until("sessionStorage.clear(); return location.hash.includes('buyer=')");
    page.reload();
    lists_nobody();

    page.fill("Customer ID", "ed").press("Search").sees("o-5 Cancelled");
    page.fill("Status", "cancelled")
        .press("Search")
        .until("return location.hash.includes('state')");
    page.press("Erase personal data").press("Erase permanently").sees("o-4 Refunded").back();
    lists_nobody();

    page.open(node, "orders?buyer=lost&after=o-1").press("First page");
    assert_eq!(
        page.until("return !location.hash.includes('after') && location.hash"),
        "#orders?buyer=lost"
    );
    lists_nobody();
}

/// A record has one price for each item, although an exchange can add units at another.
fn a_history_states_no_total_that_its_record_lacks(page: &Browser, node: &Node) {
    let sale = node.promotion("jam").price(900, 500).create();
    node.grab("o-6", "flo").of("jam", 1).granted();
    node.order("o-6").confirm().expect(200);
    let price = json!({"original_cents": 900, "promotion_cents": 800, "currency": "CNY"});
    sale.merge(&json!({"price": price})).expect(200);
    let more = json!({"take": [{"promotion_id": "jam", "quantity": 2}]});
    node.order("o-6").change(&more).expect(200);

    page.open(node, "orders?order=o-6").sees("Quantity of jam: 1 → 2").sees("Total CN¥13.00");
    page.does_not_see("CN¥10.00");
}

fn an_unpaid_order_is_not_told_only_of_a_refund(page: &Browser, node: &Node) {
    node.grab("o-7", "gus").of("jam", 1).granted();
    node.promotion_by_id("jam").call_off(true).expect(200);

    page.open(node, "orders?order=o-7").sees("Unpaid orders cancelled, paid orders refunded");
}

/// The history has only the deadline that staff have set, and not that of the buyer's later grab.
fn an_expired_order_shows_its_last_deadline(page: &Browser, node: &Node) {
    node.promotion("slow").create();
    node.promotion("quick").payment_timeout_ms(1).create();
    node.grab("o-8", "hal").of("slow", 1).replace(1).granted();
    node.order("o-8").change(&json!({"pay_by": rfc3339(604_800_000)})).expect(200);
    let granted = node.grab("o-8", "hal").of("slow", 1).of("quick", 1).replace(2).granted();
    let time = page.until(&format!("return new Date({}).toLocaleString('sv')", granted["pay_by"]));

    page.open(node, "orders?order=o-8").sees("o-8 Expired").sees(&format!("Payment due {time}"));
    page.open(node, "promotion?id=quick").sees("A late payment reserves its units a second time");
}
