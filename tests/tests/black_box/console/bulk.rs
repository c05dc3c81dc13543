//! Actions on several selected promotions, in a browser.

use qiang_tests::{Browser, Node};
use serde_json::json;

const CONFIRMATION: &str = "I have reviewed these warnings";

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

    // An action ends the selection, also of `short`, which had nothing to resume.
    page.press("Select all").press("Reschedule");
    page.fill("Starts", "2099-11-12T12:00").press("Reschedule");
    page.sees("live has already started").press("Close");
    select("live");
    page.press("Reschedule").fill("Starts", "2099-11-12T12:00");
    node.promotion_by_id("long").merge(&json!({"title": "Changed"})).expect(200);
    page.press("Reschedule").sees("2 promotions updated");
    let ends = json!([null, "2099-11-12T07:00:00.000Z", "2099-11-12T05:00:00.000Z"]);
    assert_eq!(all("ends_at"), ends);

    // A colleague changes `long` between the reading and its request. A retry moves only that one.
    page.until("return !front.innerText.includes('2099-11-11')");
    select("long");
    select("short");
    page.until(
        "const real = fetch;
        return window.fetch = async (url, options) => {
            if (options.method === 'PATCH' && url.pathname.endsWith('/long')) {
                window.fetch = real;
                await real(url, {...options, body: JSON.stringify({title: 'Again'})});
            }
            return real(url, options);
        }",
    );
    page.press("Reschedule").fill("Starts", "2099-11-13T12:00");
    page.press("Reschedule").sees("1 of 2 updated. long: Someone else has made changes");
    page.press("Reschedule").sees("2 promotions updated");
    let ends = json!([null, "2099-11-13T07:00:00.000Z", "2099-11-13T05:00:00.000Z"]);
    assert_eq!(all("ends_at"), ends);

    // Other times need a confirmation, and a sale that was called off stays closed.
    page.until("return !front.innerText.includes('2099-11-12')");
    select("long");
    select("short");
    page.press("Reschedule").fill("Starts", "2099-11-14T12:00");
    let longer = json!({"ends_at": "2099-11-13T08:00:00Z"});
    node.promotion_by_id("long").merge(&longer).expect(200);
    node.promotion_by_id("short").call_off(false).expect(200);
    page.press("Reschedule").sees("changed the times of long").sees("the sale is over: short");
    page.press(CONFIRMATION).press("Reschedule").sees("1 promotion updated");
    assert_eq!(all("ends_at")[1], "2099-11-14T08:00:00.000Z");
    assert_eq!(all("state")[2], "ended");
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

#[test]
fn a_reschedule_keeps_the_times_of_day_and_warns_of_real_overlaps() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    page.move_to("Europe/Berlin");
    let node = Node::start();

    // The clocks go forward on 29 March 2099. Each sale starts at 10:00 in Berlin.
    for (id, day, hour) in [("slot-a", 27, 9), ("slot-b", 28, 9), ("later", 30, 8)] {
        node.promotion(id)
            .per_pin(1)
            .with("sku_ids", json!(["tea"]))
            .with("starts_at", format!("2099-03-{day}T{hour:02}:00:00Z"))
            .with("ends_at", format!("2099-03-{day}T{:02}:00:00Z", hour + 2))
            .create();
    }
    let times = |id: &str| {
        let view = node.promotion_by_id(id).view();
        json!([view["starts_at"], view["ends_at"]])
    };

    page.open(&node, "promotion?id=later").press("Edit").fill("SKUs", "tea, cup").press("Save");
    page.sees("Changes to later saved");

    page.open(&node, "promotions?search=slot").press("Select all").press("Reschedule");
    page.fill("Starts", "2099-03-29T10:00").press("Reschedule");
    page.sees("slot-b would sell a SKU at the same time as later").sees(CONFIRMATION);

    // The first slot takes the old time of the second. The response to its change is lost.
    page.until(
        "const real = fetch;
        return window.fetch = async (url, options) => {
            const response = await real(url, options);
            if (options.method === 'PATCH' && url.pathname.endsWith('/slot-a')) throw new TypeError();
            return response;
        }",
    );
    page.fill("Starts", "2099-03-28T10:00").press("Reschedule");
    page.sees("2 promotions updated").sees("Select all");
    assert_eq!(times("slot-a"), json!(["2099-03-28T09:00:00.000Z", "2099-03-28T11:00:00.000Z"]));
    assert_eq!(times("slot-b"), json!(["2099-03-29T08:00:00.000Z", "2099-03-29T10:00:00.000Z"]));
}
