//! Clients that disconnect or half-close during a long poll for flows or events.
//!
//! Invariant: a disconnected client frees its connection slot, and a half-closed one still gets its
//! full response.

use qiang_tests::{Node, RawConnection, RawRead, wait_until};
use std::time::Duration;

/// Long enough for an immediate response, and shorter than the keep-alive interval of an event
/// stream.
const RESPONSE_WITHIN: Duration = Duration::from_secs(10);

/// A long poll that waits a minute for an order that does not exist yet.
const LONG_POLL: &str = "/v1/flows?promotion_id=A&order_id=o-1&wait_ms=60000";

/// The number of disconnecting clients. The connection limit leaves room for them and the test's
/// own client.
const CLIENTS: usize = 10;
const CONNECTIONS_MAX: usize = CLIENTS + 3;

/// Has clients send `requests`, read all pending data and disconnect. Then asserts that as many new
/// clients are served.
#[track_caller]
fn assert_slots_freed_after(requests: &[&str]) {
    let node =
        Node::builder().env("QIANG_HTTP__CONNECTIONS_MAX", &CONNECTIONS_MAX.to_string()).start();
    node.promotion("A").create();
    let connect = |_| RawConnection::connect(node.address());
    let mut leaving: Vec<RawConnection> = (0..CLIENTS).map(connect).collect();
    for raw in &mut leaving {
        raw.request("GET", "/livez", "");
        assert_eq!(raw.read(RESPONSE_WITHIN).response().status, 200);
        for path in requests {
            raw.request("GET", path, "");
        }
    }
    // Closing with unread data sends a TCP reset, which would be easier to detect than a normal
    // close.
    for _ in 0..5 {
        for raw in &mut leaving {
            let read = raw.read(Duration::from_millis(20));
            assert!(!matches!(read, RawRead::Closed(_)), "{read:?}");
        }
    }
    drop(leaving);
    wait_until(RESPONSE_WITHIN, "as many new clients are served", || {
        let mut others: Vec<RawConnection> = (0..CLIENTS).map(connect).collect();
        others.iter_mut().try_for_each(|raw| {
            match raw.request("GET", "/livez", "").read(RESPONSE_WITHIN) {
                RawRead::Response(_) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
    });
}

#[test]
fn a_disconnect_during_a_long_poll_frees_the_connection() {
    assert_slots_freed_after(&[LONG_POLL]);
}

#[test]
fn a_disconnect_during_a_long_poll_with_a_pipelined_request_frees_the_connection() {
    assert_slots_freed_after(&[LONG_POLL, "/livez"]);
}

#[test]
fn a_disconnect_from_the_event_stream_frees_the_connection() {
    assert_slots_freed_after(&["/v1/events"]);
}

#[test]
fn a_half_closed_client_still_gets_its_long_poll_response() {
    let node = Node::start();
    node.promotion("A").create();
    let mut raw = RawConnection::connect(node.address());
    raw.request("GET", LONG_POLL, "");
    assert!(matches!(raw.read(Duration::from_millis(100)), RawRead::Silent(_)));
    raw.request("GET", "/livez", "").finish_sending();
    wait_until(RESPONSE_WITHIN, "it is probed three times", || {
        match raw.read(Duration::from_millis(50)) {
            RawRead::Silent(seen) if seen.starts_with("HTT") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    node.grab("o-1", "alice").of("A", 1).granted();
    let flows = raw.read(RESPONSE_WITHIN).response();
    assert!(flows.status == 200 && flows.text.contains("o-1"), "{flows}");
    assert_eq!(raw.read(RESPONSE_WITHIN).response().status, 200);
    assert!(matches!(raw.read(RESPONSE_WITHIN), RawRead::Closed(rest) if rest.is_empty()));
}

#[test]
fn a_half_closed_client_still_receives_events() {
    let node = Node::start();
    let mut raw = RawConnection::connect(node.address());
    raw.request("GET", "/v1/events", "").finish_sending();
    assert_eq!(raw.read(RESPONSE_WITHIN).response().status, 200);
    let mut wait_for_text = |text: &str, times: usize| {
        wait_until(RESPONSE_WITHIN, text, || match raw.read(Duration::from_millis(50)) {
            RawRead::Silent(seen) if seen.matches(text).count() >= times => Ok(()),
            other => Err(format!("{other:?}")),
        });
    };
    wait_for_text(":\n\n", 3);
    node.promotion("late-comer").create();
    wait_for_text("late-comer", 1);
}
