//! A dialog shows the start, the end and the duration that will result.

use qiang_tests::{Browser, Node};
use serde_json::json;

/// All steps share one browser, because starting it takes longer than they do.
#[test]
fn a_dialog_shows_the_times_that_it_will_save() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();

    the_end_and_the_draw_follow_an_edited_start(&page, &node);
    an_end_is_not_saved_beside_a_start_that_has_moved(&page, &node);
    a_reschedule_shows_the_times_of_each_sale(&page, &node);
    an_end_in_a_repeated_hour_keeps_its_duration(&page, &node);
}

fn the_end_and_the_draw_follow_an_edited_start(page: &Browser, node: &Node) {
    let sale = node
        .promotion("noon")
        .with("starts_at", "2099-11-18T04:00:00Z")
        .with("ends_at", "2099-11-18T05:00:00Z")
        .with("waiting_list", json!({"max": 10}))
        .with("draw", json!({"at": "2099-11-18T04:30:00Z"}))
        .create();

    page.open(node, "promotion?id=noon").press("Edit").fill("Starts", "2099-11-11T12:00");
    page.sees("Starts: 2099-11-11 12:00:00 · Ends: 2099-11-11 13:00:00 · Duration: 1 h");
    page.press("Save").sees("Changes to noon saved").sees("Ends 2099-11-11 13:00:00");
    assert_eq!(sale.view()["draw"]["at"], "2099-11-11T04:30:00.000Z");

    page.press("Edit").fill("Starts", "2020-11-11T12:00");
    page.sees("Ends: 2020-11-11 13:00:00 · That end has passed, so the sale is over");
    page.fill("Starts", "2099-11-11T12:00").does_not_see("the sale is over").press("Close");

    // An end that was entered stays.
    page.press("Edit").fill("Ends", "2099-11-11T14:00").fill("Starts", "2099-11-10T12:00");
    page.sees("Starts: 2099-11-10 12:00:00 · Ends: 2099-11-11 14:00:00 · Duration: 1 day 2 h");
    page.fill("Starts", "").sees("Starts: Immediately · Ends: 2099-11-11 14:00:00").press("Close");
}

fn an_end_is_not_saved_beside_a_start_that_has_moved(page: &Browser, node: &Node) {
    let sale = node.promotion_by_id("noon");
    page.press("Edit").fill("Ends", "2099-11-11T14:00").sees("Duration: 2 h");

    sale.merge(&json!({"starts_at": "2099-11-10T04:00:00Z"})).expect(200);
    page.press("Save").sees("just changed this: Start time: 2099-11-11 12:00:00 → 2099-11-10");
    assert_eq!(sale.view()["ends_at"], "2099-11-11T05:00:00.000Z");

    page.fill("Ends", "2099-11-11T13:00").fill("Title", "Noon").press("Save").sees("noon saved");
}

fn a_reschedule_shows_the_times_of_each_sale(page: &Browser, node: &Node) {
    for day in 11..15 {
        node.promotion(&format!("day-{day}"))
            .with("starts_at", format!("2099-11-{day}T02:00:00Z"))
            .with("ends_at", format!("2099-11-{day}T04:00:00Z"))
            .create();
    }

    page.open(node, "promotions?search=day-").press("Select all").press("Reschedule");
    page.fill("Starts", "2099-11-21T10:00");
    page.sees("day-14 Starts: 2099-11-24 10:00:00 · Ends: 2099-11-24 12:00:00 · Duration: 2 h");

    // The end is meant for the last sale, but applies to the first.
    page.fill("Ends", "2099-11-24T12:00");
    page.sees(
        "day-14 Starts: 2099-11-24 10:00:00 · Ends: 2099-11-27 12:00:00 · Duration: 3 days 2 h",
    );
    page.press("Reschedule").sees("4 promotions updated");
    assert_eq!(node.promotion_by_id("day-14").view()["ends_at"], "2099-11-27T04:00:00.000Z");
}

/// In Berlin, the clocks go back on 25 October 2099, and this sale ends at the second 02:30.
fn an_end_in_a_repeated_hour_keeps_its_duration(page: &Browser, node: &Node) {
    node.promotion("night")
        .with("starts_at", "2099-10-24T22:00:00Z")
        .with("ends_at", "2099-10-25T01:30:00Z")
        .create();

    page.move_to("Europe/Berlin");
    page.open(node, "promotion?id=night").reload().press("Edit");
    page.sees("Ends: 2099-10-25 02:30:00 · Duration: 3 h 30 min");

    page.fill("Starts", "2099-10-26T00:00");
    page.sees("Ends: 2099-10-26 02:30:00 · Duration: 2 h 30 min");
}
