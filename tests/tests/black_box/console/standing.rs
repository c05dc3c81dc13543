//! A sale's page says whether anyone can buy, and why not.

use qiang_tests::{Browser, Node};
use serde_json::json;

#[test]
fn a_sale_that_nobody_can_buy_from_says_why() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let hall = node.promotion("hall").quantity(1).create();
    node.promotion("seat").quantity(5).with("pools", json!(["hall"])).create();

    page.open(&node, "promotion?id=hall").sees("Call off").does_not_see("Discard");

    hall.stop().expect(200);
    page.press("Promotions").sees("seat Blocked").press("seat");
    page.sees("Blocked The stock pool hall is stopped").sees("Available 0");
    page.press("Delete").sees("ends with 5 units remaining").does_not_see("on sale").press("Close");

    hall.resume().expect(200);
    node.grab("o-1", "ann").of("seat", 1).granted();
    node.grab("o-2", "bob").of("seat", 1).refused(409, "sold_out");
    page.sees("Sold out The stock pool hall is sold out").sees("The stock pool hall sold out");
    page.sees("Missed demand 1");

    let draw = node
        .promotion("draw")
        .with("waiting_list", json!({"max": 10}))
        .with("draw", json!({"at": "2099-11-11T00:00:00Z"}))
        .create();
    page.open(&node, "promotion?id=draw").sees("Draw pending").sees("Draw in");

    draw.call_off(false).expect(200);
    page.press("Reopen").sees("Nobody can buy before the draw at 2099-11-11 08:00:00");
    page.does_not_see("back on sale immediately");
}
