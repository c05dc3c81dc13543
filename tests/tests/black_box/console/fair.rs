//! Waiting lists, draws, pools, keys and exchanges in a browser.

use qiang_tests::{Browser, Node, rfc3339};
use serde_json::json;

/// All steps share one browser, because starting it takes longer than they do.
#[test]
fn a_fair_sale_is_created_changed_and_followed() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    the_form_creates_a_draw_in_a_pool(&page, &node);
    a_change_keeps_the_terms_that_it_does_not_edit(&page, &node);
    an_exchange_serves_the_waiting_list(&page, &node);
    support_moves_and_shrinks_an_entry(&page, &node);
    a_paid_unit_is_swapped_at_its_price(&page, &node);
    an_exchange_keeps_the_deadline_that_its_form_shows(&page, &node);
    a_sale_lists_the_order_that_its_call_off_has_refunded_in_part(&page, &node);
    a_call_off_names_the_command_for_refunds_without_an_amount(&page, &node);
    an_exchange_asks_for_a_missing_key(&page, &node);
}

fn the_form_creates_a_draw_in_a_pool(page: &Browser, node: &Node) {
    node.promotion("hall").quantity(2).create();
    page.open(node, "promotions")
        .press("Create promotion")
        .fill("Promotion ID", "shoe")
        .fill("Quantity", "5")
        .fill("Starts", "2099-11-11T20:00")
        .fill("Limit per customer", "1")
        .fill("Rate limit window (ms)", "1000")
        .fill("Requests per customer", "5")
        .fill("Draw date", "2099-11-12T20:00")
        .fill("Stock pools", "hall")
        .fill("Limits per key", "card=1, device=2")
        .fill("Limit period (hours)", "24");
    page.press("Create").sees("A draw requires a waiting list");
    page.fill("Waiting list size", "10")
        .fill("Waiting list payment window (hours)", "2")
        .press("Keep units for the first in line")
        .press("Count waiting orders towards the limits")
        .press("Create")
        .sees("one large order could block the sale")
        .press("I have reviewed these warnings")
        .press("Create")
        .sees("Remaining 5 of 5 Available 2");
    let shoe = node.promotion_by_id("shoe").view();
    assert_eq!(shoe["draw"]["at"], "2099-11-12T12:00:00.000Z");
    assert_eq!(shoe["limits"]["period_ms"], 86_400_000);
    assert_eq!(shoe["rate"], json!({"window_ms": 1000, "per_pin": 5}));
    page.sees(shoe["draw"]["commitment"].as_str().expect("a commitment"))
        .sees("Revealed after the draw")
        .sees("Keep units for the first in line Yes")
        .sees("Count waiting orders towards the limits No");
}

fn a_change_keeps_the_terms_that_it_does_not_edit(page: &Browser, node: &Node) {
    let shoe = node.promotion_by_id("shoe");
    page.press("Edit")
        .fill("Limits per key", "card=3")
        .fill("Requests per customer", "")
        .fill("Rate limit window (ms)", "");
    let meanwhile = json!({"limits": {"per_key": {"phone": 4}}, "rate": {"per_ip": 7}});
    shoe.merge(&meanwhile).expect(200);
    page.press("Save").sees("Changes to shoe saved");
    let view = shoe.view();
    assert_eq!(view["limits"]["per_key"], json!({"card": 3, "phone": 4}));
    assert_eq!(view["limits"]["period_ms"], 86_400_000);
    assert_eq!(view["rate"], json!({"window_ms": 1000, "per_ip": 7}));
    assert_eq!(view["limits"]["count_waiting"], false);
    let list = json!({"max": 10, "strict": true, "payment_timeout_ms": 7_200_000});
    assert_eq!(view["waiting_list"], list);

    page.open(node, "promotion?id=shoe").sees("phone=4").press("Edit");
    page.fill("Limits per key", "card=3, phone=4, address=1")
        .press("Save")
        .sees("Every checkout will fail until your shop sends that key")
        .press("Close");
    assert_eq!(shoe.view()["limits"]["per_key"], json!({"card": 3, "phone": 4}));
}

fn an_exchange_serves_the_waiting_list(page: &Browser, node: &Node) {
    node.promotion("medium").quantity(1).with("waiting_list", json!({"max": 10})).create();
    node.promotion("seat").pools(&["hall"]).create();
    node.grab("o-1", "ann").of("medium", 1).granted();
    assert_eq!(node.grab("o-2", "bob").of("medium", 1).waits(), Some(1));
    assert_eq!(node.grab("o-3", "cy").of("medium", 1).waits(), Some(2));
    page.open(node, "orders?state=waiting").sees("o-3 Waiting Position 2");

    page.open(node, "orders?order=o-1")
        .sees("Customer ID ann")
        .press("Edit")
        .fill("medium", "0")
        .fill("Promotion ID of the new item", "seat")
        .fill("Quantity of the new item", "3");
    page.press("Save").sees("hall does not have enough stock");
    page.fill("Quantity of the new item", "2").press("Save").sees("Changes to o-1 saved");
    assert_eq!(node.promotion_by_id("hall").view()["held"], 2);
    assert_eq!(node.order("o-2").view()["state"], "held");

    page.open(node, "orders?order=o-3")
        .sees("Waiting list Position 1")
        .press("Cancel order")
        .press("Cancel order")
        .sees("Order o-3 cancelled");
}

fn support_moves_and_shrinks_an_entry(page: &Browser, node: &Node) {
    assert_eq!(node.grab("o-4", "di").of("medium", 1).waits(), Some(1));
    assert_eq!(node.grab("o-5", "ed").of("medium", 3).waits(), Some(2));
    page.open(node, "promotion?id=medium").press("Waiting list");
    page.sees("Joined Actions o-4 1 di 1 20").sees("o-5 2 ed 3 20");
    page.press("Move to front").sees("before 1 order that is").press("Move to front");
    page.sees("Joined Actions o-5 1 ed 3").sees("o-4 2 di 1");
    page.press("Reduce quantity").fill("Quantity", "2").press("Save");
    page.sees("Joined Actions o-5 1 ed 2");

    page.press("o-5").sees("Moved to the front o-5").does_not_see("None →");
}

fn a_paid_unit_is_swapped_at_its_price(page: &Browser, node: &Node) {
    for (id, title, cents) in [("small", "Shirt S", 3000), ("large", "Shirt L", 7000)] {
        node.promotion(id).with("title", title).price(9000, cents).create();
    }
    node.grab("o-6", "flo").of("small", 1).granted();
    node.order("o-6").confirm().expect(200);
    page.open(node, "orders?order=o-6").sees("Customer ID flo").press("Edit");
    page.press("Exchange or add an item")
        .fill("Promotion ID of the new item", "shirt l")
        .until("return front.querySelector('datalist option').value === 'large'");
    page.fill("Promotion ID of the new item", "large")
        .sees("Shirt L")
        .press("Swap at the price paid")
        .press("Save");
    page.sees("Add exactly as many units as you remove");
    page.fill("Shirt S (small)", "0").press("Save").press("I have reviewed these warnings");
    page.press("Save").sees("large 1 CN¥30.00");

    // A colleague exchanges the same unit while the form is open.
    node.promotion("huge").price(9000, 7000).create();
    page.press("Edit").fill("Shirt L (large)", "0").fill("Promotion ID of the new item", "small");
    let exchange = json!({
        "items": [{"promotion_id": "large", "quantity": 0}],
        "take": [{"promotion_id": "huge", "quantity": 1}],
        "refund": true,
    });
    node.order("o-6").change(&exchange).expect(200);
    page.press("Save")
        .sees("someone else has just changed this: large × 1 → huge × 1")
        .press("Close");
    assert_eq!(node.promotion_by_id("small").view()["confirmed"], 0);
}

fn an_exchange_keeps_the_deadline_that_its_form_shows(page: &Browser, node: &Node) {
    node.promotion("sofa").create();
    node.promotion("chair").payment_timeout_ms(300_000).create();
    node.grab("o-7", "gus").of("sofa", 1).granted();
    let moved = node.order("o-7").change(&json!({"pay_by": rfc3339(604_800_000)})).expect(200);

    page.open(node, "orders?order=o-7").sees("Customer ID gus").press("Edit");
    page.fill("sofa", "0").fill("Promotion ID of the new item", "chair").press("Save");
    page.sees("Changes to o-7 saved");

    let order = node.order("o-7").view();
    assert_eq!(order["items"][0]["promotion_id"], "chair");
    assert_eq!(order["pay_by"], moved["pay_by"]);
}

fn a_sale_lists_the_order_that_its_call_off_has_refunded_in_part(page: &Browser, node: &Node) {
    let mug = node.promotion("mug").price(3000, 2000).create();
    node.grab("o-8", "hal").of("mug", 1).of("sofa", 1).granted();
    node.order("o-8").confirm().expect(200);
    mug.call_off(true).expect(200);

    page.open(node, "orders?promotion=mug").sees("o-8").sees("CN¥20.00 (mug)");
    page.open(node, "orders?state=refunded").sees("o-8 Paid").does_not_see("gus");
}

fn a_call_off_names_the_command_for_refunds_without_an_amount(page: &Browser, node: &Node) {
    let slip = node.promotion("slip").price(900, 0).create();
    node.grab("o-9", "ida").of("slip", 1).granted();
    node.order("o-9").confirm().expect(200);
    slip.merge(&json!({"price": {"promotion_cents": 500}})).expect(200);

    for id in ["sofa", "slip"] {
        page.open(node, &format!("promotion?id={id}")).press("Call off").sees("been paid for");
        page.does_not_see("qiang changes").press("Also cancel paid orders");
        page.sees(&format!("still lists it: qiang changes --promotion {id}")).press("Close");
    }
}

fn an_exchange_asks_for_a_missing_key(page: &Browser, node: &Node) {
    node.promotion("lamp").with("limits", json!({"per_key": {"card": 1}})).create();

    page.open(node, "orders?order=o-7").sees("Customer ID gus").press("Edit");
    page.fill("Promotion ID of the new item", "lamp").press("Save");
    page.sees("Customer keys: The new item has a limit per “card”");

    page.fill("Customer keys", &format!("card={}", "x".repeat(129))).press("Save");
    page.sees("each with a value of up to 128 bytes");
    page.fill("Customer keys", "card=fp_1").press("Save").sees("Changes to o-7 saved");
}
