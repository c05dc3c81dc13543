//! Clients that disconnect or half-close during a long poll for flows or events.
//!
//! Invariant: a disconnected client frees its connection slot, and a half-closed one still gets its
//! full response.

use qiang_tests::{Node, Raw, RawAnswer, wait_until};
use std::time::Duration;

/// Long enough for an immediate response, and shorter than the keep-alive interval of an event
/// stream.
const AT_ONCE: Duration = Duration::from_secs(10);

/// A long poll that waits a minute for an order that does not exist yet.
const LONG_POLL: &str = "/v1/flows?promotion_id=A&order_id=o-1&wait_ms=60000";

/// The number of disconnecting clients. The connection limit leaves room for them and the test's
/// own client.
const CLIENTS: usize = 10;
const PLACES: usize = CLIENTS + 3;

/// Has clients send `requests`, read all pending data and disconnect. Then asserts that as many new
/// clients are served.
#[track_caller]
fn make_room_after(requests: &[&str]) {
    let node = Node::builder()
        .env("QIANG_HTTP__CONNECTIONS_MAX", &PLACES.to_string())
        .start();
    node.promotion("A").create();
    let connect = |_| Raw::connect(node.address());
    let mut leaving: Vec<Raw> = (0..CLIENTS).map(connect).collect();
    for raw in &mut leaving {
        raw.request("GET", "/livez", "");
        assert_eq!(raw.read(AT_ONCE).answer().status, 200);
        for path in requests {
            raw.request("GET", path, "");
        }
    }
    // Closing with unread data sends a TCP reset, which would be easier to detect than a normal
    // close.
    for _ in 0..5 {
        for raw in &mut leaving {
            let read = raw.read(Duration::from_millis(20));
            assert!(!matches!(read, RawAnswer::Closed(_)), "{read:?}");
        }
    }
    drop(leaving);
    wait_until(AT_ONCE, "as many others are served", || {
        let mut others: Vec<Raw> = (0..CLIENTS).map(connect).collect();
        others
            .iter_mut()
            .try_for_each(|raw| match raw.request("GET", "/livez", "").read(AT_ONCE) {
                RawAnswer::Answer(_) => Ok(()),
                other => Err(format!("{other:?}")),
            })
    });
}

#[test]
fn who_leaves_a_long_poll_makes_room() {
    make_room_after(&[LONG_POLL]);
}

#[test]
fn who_leaves_a_long_poll_with_a_request_behind_it_makes_room() {
    make_room_after(&[LONG_POLL, "/livez"]);
}

#[test]
fn who_leaves_the_events_makes_room() {
    make_room_after(&["/v1/events"]);
}

#[test]
fn who_only_sends_no_more_waits_for_flows_like_anybody_else() {
    let node = Node::start();
    node.promotion("A").create();
    let mut raw = Raw::connect(node.address());
    raw.request("GET", LONG_POLL, "");
    assert!(matches!(
        raw.read(Duration::from_millis(100)),
        RawAnswer::Silent(_)
    ));
    raw.request("GET", "/livez", "").finish_sending();
    wait_until(AT_ONCE, "it is probed three times", || {
        match raw.read(Duration::from_millis(50)) {
            RawAnswer::Silent(seen) if seen.starts_with("HTT") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    node.grab("o-1", "alice").of("A", 1).granted();
    let flows = raw.read(AT_ONCE).answer();
    assert!(flows.status == 200 && flows.text.contains("o-1"), "{flows}");
    assert_eq!(raw.read(AT_ONCE).answer().status, 200);
    assert!(matches!(raw.read(AT_ONCE), RawAnswer::Closed(rest) if rest.is_empty()));
}

#[test]
fn who_only_sends_no_more_hears_events_like_anybody_else() {
    let node = Node::start();
    let mut raw = Raw::connect(node.address());
    raw.request("GET", "/v1/events", "").finish_sending();
    assert_eq!(raw.read(AT_ONCE).answer().status, 200);
    let mut hears = |text: &str, times: usize| {
        wait_until(AT_ONCE, text, || {
            match raw.read(Duration::from_millis(50)) {
                RawAnswer::Silent(seen) if seen.matches(text).count() >= times => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    };
    hears(":\n\n", 3);
    node.promotion("late-comer").create();
    hears("late-comer", 1);
}
