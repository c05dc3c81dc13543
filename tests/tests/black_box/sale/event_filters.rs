//! Server-sent events for selected promotions, with and without their stock.

use qiang_tests::Node;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Lines};
use std::time::{Duration, Instant};
use ureq::BodyReader;

/// Long enough for a whole test on a busy machine.
const WITHIN: Duration = Duration::from_mins(1);

/// An open event stream with a query.
struct Subscriber {
    lines: Lines<BufReader<BodyReader<'static>>>,
    last_id: String,
}

impl Subscriber {
    fn new(node: &Node, query: &str, last_id: &str) -> Self {
        let request = ureq::get(format!("http://{}/v1/events?{query}", node.http_address()));
        let request = request.header("last-event-id", last_id).config();
        let request = request.proxy(None).timeout_global(Some(WITHIN)).build();
        let body = request.call().expect("a stream").into_body();
        Subscriber {
            lines: BufReader::new(body.into_reader()).lines(),
            last_id: last_id.to_owned(),
        }
    }

    /// The data of the next `availability` event.
    fn next_availability(&mut self) -> Value {
        let mut lines = self.lines.by_ref().map(|line| line.expect("a line"));
        lines.find(|line| line == "event: availability");
        let line = lines.next().expect("an open stream");
        serde_json::from_str(line.strip_prefix("data: ").expect("data")).expect("JSON")
    }

    /// The next event, such as `sold_out A` or `remaining A 5`.
    fn next_event(&mut self) -> String {
        let mut event = String::new();
        loop {
            let line = self.lines.next().expect("an open stream").expect("a line");
            match line.split_once(": ") {
                Some(("id", id)) => id.clone_into(&mut self.last_id),
                Some(("event", name)) => name.clone_into(&mut event),
                Some(("data", data)) => {
                    let data: Value = serde_json::from_str(data).expect("JSON");
                    let id = data["promotion_id"].as_str().expect("an id");
                    return match data.get("remaining") {
                        Some(remaining) => format!("{event} {id} {remaining}"),
                        None => format!("{event} {id}"),
                    };
                }
                _ => {}
            }
        }
    }
}

#[test]
fn a_filtered_subscriber_receives_only_its_promotions_and_can_resume() {
    let node = Node::start();
    for id in ["A", "B"] {
        node.promotion(id).quantity(1).create();
    }
    let query = "promotion_id=B&promotion_id=C";
    let mut subscriber = Subscriber::new(&node, query, "");
    assert_eq!(subscriber.next_event(), "active B");
    node.grab("o-1", "alice").of("A", 1).granted();
    node.promotion("C").create();
    assert_eq!(subscriber.next_event(), "active C");
    node.order("o-1").cancel("user").expect(200);
    node.grab("o-2", "alice").of("B", 1).granted();
    let mut resumed = Subscriber::new(&node, query, &subscriber.last_id);
    assert_eq!(resumed.next_event(), "sold_out B");
}

#[test]
fn remaining_events_end_at_the_current_stock_and_are_rate_limited() {
    let node = Node::start();
    node.promotion("A").quantity(100).create();
    node.promotion("B").create();
    let started = Instant::now();
    let mut subscriber = Subscriber::new(&node, "promotion_id=A&remaining=true", "");
    let mut first = [subscriber.next_event(), subscriber.next_event()];
    first.sort();
    assert_eq!(first, ["active A", "remaining A 100"]);
    let last_id = subscriber.last_id.clone();
    for number in 0..90 {
        let order = format!("o-{number}");
        node.grab(&order, "alice").of("A", 1).granted();
    }
    for count in 1..=90_u32 {
        let event = subscriber.next_event();
        assert!(event.starts_with("remaining A "), "{event}");
        assert!(started.elapsed() >= count * Duration::from_millis(250));
        if event == "remaining A 10" {
            break;
        }
    }
    assert_eq!(subscriber.last_id, last_id);
    let mut resumed = Subscriber::new(&node, "promotion_id=A&remaining=true", &last_id);
    assert_eq!(resumed.next_event(), "remaining A 10");
}

#[test]
fn every_change_of_what_a_page_shows_is_an_availability_event() {
    let node = Node::start();
    let pool = node.promotion("pool").create();
    let sale = node.promotion("A").pools(&["pool"]).price(900, 500).create();
    let mut subscriber = Subscriber::new(&node, "promotion_id=A&availability=true", "");
    let mut expect_event = |field: &str, value: Value| {
        let mut event = subscriber.next_availability();
        assert_eq!(event[field], value, "{event}");
        let mut shown = node.get("/v1/availability?promotion_id=A").expect(200);
        shown["sku_ids"] = sale.view()["sku_ids"].take();
        event["server_time"] = shown["server_time"].clone();
        assert_eq!(event, shown);
    };
    expect_event("buyable", json!(true));
    let price = json!({"original_cents": 900, "promotion_cents": 400, "currency": "CNY"});
    sale.patch(&json!({"price": price})).expect(200);
    expect_event("current_price_cents", json!(400));
    sale.patch(&json!({"title": "not shown"})).expect(200);
    sale.patch(&json!({"sku_ids": ["tea"]})).expect(200);
    expect_event("sku_ids", json!(["tea"]));
    pool.stop().expect(200);
    expect_event("reason", json!("stopped"));
    pool.resume().expect(200);
    expect_event("buyable", json!(true));
    pool.call_off(false).expect(200);
    expect_event("current_price_cents", json!(900));
}

#[test]
fn without_ids_availability_events_cover_all_open_promotions_until_they_close() {
    let node = Node::start();
    // The node reports 256 promotions at a time.
    let line = |number| format!(r#"{{"promotion_id":"P{number:03}","quantity":1}}"#);
    let lines: Vec<String> = (0..300).map(line).collect();
    node.post_text("/v1/promotions/import", &lines.join("\n"));
    let mut subscriber = Subscriber::new(&node, "availability=true", "");
    let mut next = || {
        let event = subscriber.next_availability();
        json!([event["promotion_id"], event["state"]])
    };
    for number in 0..300 {
        assert_eq!(next(), json!([format!("P{number:03}"), "active"]));
    }
    for id in ["P001", "P299"] {
        node.promotion_by_id(id).delete().expect(200);
        assert_eq!(next(), json!([id, "deleted"]));
    }
    node.promotion("A").starts_in_ms(3_600_000).create();
    assert_eq!(next(), json!(["A", "scheduled"]));
}

#[test]
fn every_subscriber_learns_of_a_start_and_of_the_sell_out_of_a_pool() {
    let node = Node::start();
    node.promotion("pool").with("quantity", 1).create();
    let member = node.promotion("A").with("pools", json!(["pool"]));
    member.starts_in_ms(3_600_000).create();
    let mut subscribers = [(); 2].map(|()| Subscriber::new(&node, "availability=true", ""));
    let mut all_learn = |state: &str| {
        for subscriber in &mut subscribers {
            let mut events = std::iter::repeat_with(|| subscriber.next_availability()).take(4);
            let is_wanted = |event: Value| event["promotion_id"] == "A" && event["state"] == state;
            assert!(events.any(is_wanted), "{state}");
        }
    };
    all_learn("scheduled");
    let soon = json!({"starts_at": qiang_tests::rfc3339(1_000)});
    node.promotion_by_id("A").patch(&soon).expect(200);
    all_learn("active");
    node.grab("o-1", "ann").of("pool", 1).granted();
    all_learn("sold_out");
}

#[test]
fn a_discarded_promotion_gets_a_last_availability_event() {
    let node = Node::start();
    for query in ["availability=true", "promotion_id=A&availability=true"] {
        node.promotion("A").with("sku_ids", json!(["tea"])).create();
        let mut subscriber = Subscriber::new(&node, query, "");
        let mut next = || {
            let event = subscriber.next_availability();
            json!([event["state"], event["buyable"], event["sku_ids"]])
        };
        assert_eq!(next(), json!(["active", true, ["tea"]]));
        node.post("/v1/promotions/A/discard", &json!({})).expect(200);
        assert_eq!(next(), json!(["deleted", false, ["tea"]]));
    }
}

#[test]
fn invalid_event_filters_are_named() {
    let node = Node::start();
    let many: Vec<String> = (0..=100).map(|at| format!("promotion_id=P{at}")).collect();
    for (query, field) in [
        (many.join("&").as_str(), "promotion_id"),
        ("promotion_id=", "promotion_id"),
        ("remaining=true", "remaining"),
        ("promotion_id=A&remaining=1", "remaining"),
    ] {
        let response = node.get(&format!("/v1/events?{query}"));
        response.invalid_field(field);
    }
}
