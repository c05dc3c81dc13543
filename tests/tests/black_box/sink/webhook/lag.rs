//! The lag in a webhook sink's metrics.

use super::{BROKEN, Hook, Service, WITHIN, hook};
use qiang_tests::{Client, Node, free_port, wait_until};
use serde_json::json;

/// A running sink with metrics.
struct Measured {
    metrics: Client,
    _running: Hook,
}

impl Measured {
    fn start(node: &Node, service: &Service, feed: &str) -> Self {
        let address = format!("127.0.0.1:{}", free_port());
        let mut hook = hook(node, service, &node.scratch(feed));
        hook.args(["--feed", feed, "--metrics", &address]);
        Measured {
            metrics: Client::new(&address),
            _running: Hook(hook.spawn().expect("a webhook")),
        }
    }

    /// Waits until `delivered` changes are delivered and `waiting` are not. Returns the lag in
    /// seconds.
    #[track_caller]
    fn wait_for(&self, delivered: usize, waiting: usize) -> f64 {
        wait_until(WITHIN, "the counts are right", || {
            let page = self.metrics.try_get("/metrics").map_err(|error| error.to_string())?.text;
            let value = |name: &str| page.lines().find_map(|line| line.strip_prefix(name));

            let counts = ["qiang_sink_flows_total ", "qiang_sink_lag_flows "]
                .map(|name| value(name).and_then(|count| count.parse().ok()));
            let seconds = value("qiang_sink_lag_seconds ").and_then(|text| text.parse().ok());
            seconds.filter(|_| counts == [Some(delivered), Some(waiting)]).ok_or(page)
        })
    }
}

#[test]
fn the_lag_counts_the_changes_that_a_stuck_sink_has_not_read() {
    let node = Node::start();
    node.promotion("A").quantity(100).create();
    let service = Service::start(usize::MAX);
    let sink = Measured::start(&node, &service, "changes");
    sink.wait_for(0, 1);

    for number in 0..30 {
        let order = format!("o-{number}");
        node.grab(&order, &order).of("A", 1).granted();
    }
    sink.wait_for(0, 31);

    *service.refusals.lock().expect("the lock is not poisoned") = 0;
    sink.wait_for(31, 0);
}

#[test]
fn the_time_of_a_recovered_payment_is_no_lag() {
    let node = Node::start();
    node.promotion("A").quantity(100).create();
    let paid = json!({
        "order_id": "lost", "pin": "ann", "ip": "192.0.2.1", "channel": "app",
        "items": [{"promotion_id": "A", "quantity": 1}], "paid_at": "2020-01-01T00:00:00Z",
    });
    node.post("/v1/paid-orders", &json!({"orders": [paid]})).expect(200);

    let flows = node.all_flows().into_iter().flatten().count();
    for (feed, count) in [("changes", node.changes("").len()), ("flows", flows)] {
        let service = Service::refusing_only(r#""at":"2020-"#, usize::MAX, BROKEN);
        let sink = Measured::start(&node, &service, feed);
        sink.wait_for(count - 1, 1);

        // The sink updates the age of a rejected change a moment after its count.
        let seconds = wait_until(WITHIN, "the payment has an age", || {
            let seconds = sink.wait_for(count - 1, 1);
            (seconds > 0.0).then_some(seconds).ok_or(feed.to_owned())
        });
        assert!(seconds < 300.0, "{feed}: {seconds}");
    }
}
