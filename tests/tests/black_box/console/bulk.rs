//! Actions on several selected promotions, in a browser.

use qiang_tests::{Browser, Node};
use serde_json::json;

#[test]
fn selected_promotions_are_stopped_resumed_and_rescheduled() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    node.promotion("live").create();
    for (id, ends_at) in [("long", "2099-11-11T07:00:00Z"), ("short", "2099-11-11T05:00:00Z")] {
        let promotion = node.promotion(id).with("starts_at", "2099-11-11T04:00:00Z");
        promotion.with("ends_at", ends_at).create();
    }
    let all = |field: &str| {
        json!(["live", "long", "short"].map(|id| node.promotion_by_id(id).view()[field].clone()))
    };
    let select = |id: &str| page.until(&format!("field('Select {id}').click(); return true"));

    node.grab("o-1", "alice").of("live", 1).granted();
    page.open(&node, "promotions");
    select("live");
    select("long");
    page.sees("2 selected").press("Stop").sees("Stop 2 promotions?").press("Stop");
    page.sees("live Stopped").sees("long Stopped");
    assert_eq!(all("state"), json!(["stopped", "stopped", "scheduled"]));
    page.press("Select all").press("Resume").sees("Resume 2 promotions?").press("Resume");
    page.sees("live On sale").sees("long Scheduled");

    // `short` is still selected, because it was not resumed.
    page.sees("1 selected").press("1 selected").press("Reschedule");
    page.fill("Starts", "2099-11-12T12:00").press("Reschedule");
    page.sees("live has already started").press("Close");
    select("live");
    page.press("Reschedule").fill("Starts", "2099-11-12T12:00");
    let meanwhile = json!({"title": "Changed"});
    node.promotion_by_id("long").merge(&meanwhile).expect(200);
    page.press("Reschedule").sees("1 of 2 updated. long: Someone else has made changes");
    let ends = json!([null, "2099-11-11T07:00:00.000Z", "2099-11-12T05:00:00.000Z"]);
    assert_eq!(all("ends_at"), ends);

    page.press("Close").sees("Changed long").sees("1 selected");
    page.press("Reschedule").fill("Starts", "2099-11-12T12:00").press("Reschedule");
    page.sees("1 promotion updated");
    assert_eq!(all("ends_at")[1], "2099-11-12T07:00:00.000Z");
}

#[test]
fn slots_keep_their_distance_and_are_discarded_with_their_pool() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let node = Node::start();
    let at = |day: u8, hour: u8| format!("2099-11-{day}T{hour:02}:00:00.000Z");
    for (id, first, last, pools) in
        [("a", 11, 12, &[][..]), ("b", 11, 11, &["a"]), ("c", 12, 12, &["a"])]
    {
        let promotion = node.promotion(id).with("pools", json!(pools));
        promotion.with("starts_at", at(first, 4)).with("ends_at", at(last, 5)).create();
    }
    page.open(&node, "promotions").press("Select all").press("Reschedule");
    page.fill("Starts", "2099-11-21T12:00").fill("Ends", "2099-11-21T14:00");
    page.press("Reschedule").sees("3 promotions updated");
    for (id, first, last) in [("a", 21, 22), ("b", 21, 21), ("c", 22, 22)] {
        let view = node.promotion_by_id(id).view();
        assert_eq!(json!([view["starts_at"], view["ends_at"]]), json!([at(first, 4), at(last, 6)]));
    }
    page.press("Select all").press("Discard").sees("Discard 3 promotions?");
    page.press("Discard").sees("3 promotions discarded");
    assert_eq!(node.get("/v1/promotions").json()["promotions"], json!([]));
}
