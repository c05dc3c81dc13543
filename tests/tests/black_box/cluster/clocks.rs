//! Clock skew, and wall clocks that jump.

use std::time::Duration;

use qiang_tests::{Cluster, FakeClock, Node, audit, wait_until};

use super::qiang;

const TIMEOUT: Duration = Duration::from_secs(20);
const DAY_S: i64 = 86_400;

#[track_caller]
fn wait_for_log(node: &Node, words: &str) {
    wait_until(TIMEOUT, words, || {
        let log = node.log();
        log.contains(words).then_some(()).ok_or(log)
    });
}

#[track_caller]
fn wait_for_state(node: &Node, promotion: &str, state: &str) {
    wait_until(TIMEOUT, state, || {
        let shown = node.promotion_by_id(promotion).state();
        (shown == state).then_some(()).ok_or(shown)
    });
}

#[test]
fn a_clock_that_is_days_ahead_for_a_moment_ends_and_expires_nothing() {
    let Some(clock) = FakeClock::ahead(0).map(FakeClock::exact) else {
        return;
    };
    let node = clock.apply_to(Node::builder()).start();
    let sale = node.promotion("A").ends_in_ms(DAY_S * 1000).create();
    node.grab("o-1", "alice").of("A", 1).granted();
    clock.set_ahead(4 * DAY_S);
    wait_for_log(&node, "clock differs from the agreed time");
    node.grab("o-2", "bob").of("A", 1).granted();
    clock.set_ahead(0);
    wait_for_log(&node, "clock skew is back within");
    assert_eq!((sale.state().as_str(), sale.number("version")), ("active", 1));
    assert_eq!(node.order("o-1").state(), "held");
    assert_eq!(node.order("o-2").state(), "held");
}

#[test]
fn a_sale_ended_by_a_wrong_clock_resumes_but_a_called_off_sale_does_not() {
    let Some(clock) = FakeClock::ahead(0).map(FakeClock::exact) else {
        return;
    };
    let mut node = clock.apply_to(Node::builder()).start();
    for id in ["A", "B"] {
        node.promotion(id).ends_in_ms(DAY_S * 1000).create();
    }
    node.promotion_by_id("B").call_off(false).expect(200);
    let mut restart = |ahead_s| {
        node.stop_gracefully();
        clock.set_ahead(ahead_s);
        node.restart();
        let version = if ahead_s == 0 { 3 } else { 2 };
        wait_until(TIMEOUT, "the promotion's new state is committed", || {
            let shown = node.promotion_by_id("A").view();
            (shown["version"] == version).then_some(()).ok_or(shown.to_string())
        });
        node.promotion_by_id("A").state()
    };
    assert_eq!(restart(4 * DAY_S), "ended");
    assert_eq!(restart(0), "active");
    node.grab("o-1", "alice").of("A", 1).granted();
    node.grab("o-2", "bob").of("B", 1).refused(409, "ended");
    audit(&node);
}

#[test]
fn a_leader_whose_clock_is_ahead_starts_no_sale_early_and_all_nodes_report_the_skew() {
    let Some(clock) = FakeClock::ahead(600) else {
        return;
    };
    let mut cluster = Cluster::of_one(clock.apply_to(Node::builder()));
    cluster.add(2, "a");
    cluster.add(3, "a");
    cluster.settle();
    assert_eq!(cluster.leader_of(0), 1);
    for node in cluster.running() {
        wait_until(TIMEOUT, "the node reports each clock's offset", || {
            let shown = node.get("/v1/cluster").expect(200)["nodes"].clone();
            let seconds = |index: usize| {
                let ms = shown[index]["clock_offset_ms"].as_i64();
                ms.map(|ms| (ms + 500).div_euclid(1000))
            };
            ([0, 1, 2].map(seconds) == [600, 0, 0].map(Some)).then_some(()).ok_or(shown.to_string())
        });
        wait_for_log(node, "clock differs from the agreed time");
    }
    let node = cluster.node(2);
    node.promotion("later").starts_in_ms(300_000).create();
    let too_early = node.grab("o-1", "alice").of("later", 1);
    too_early.refused(409, "not_started");
    node.promotion("soon").starts_in_ms(500).create();
    wait_for_state(cluster.node(1), "soon", "active");

    let status = qiang(&cluster, 2, &["status"]);
    let reported = status.stderr;
    assert!(reported.contains("node 1: its clock is "), "{reported}");
    assert!(reported.contains(" s ahead of the cluster time"), "{reported}");
    let metrics = node.get("/metrics").text;
    let offset = metrics.lines().find_map(|line| {
        let seconds = line.strip_prefix("qiang_clock_offset_seconds{node=\"1\"} ")?;
        seconds.parse::<f64>().ok()
    });
    assert!(offset.is_some_and(|s| (s - 600.0).abs() < 1.0), "{metrics}");
}

#[test]
fn a_leader_of_two_nodes_that_restarts_with_its_clock_ahead_expires_nothing() {
    let Some(clock) = FakeClock::ahead(0) else {
        return;
    };
    let mut cluster = Cluster::of_one(clock.apply_to(Node::builder()));
    cluster.add(2, "b");
    cluster.settle();
    cluster.node(1).promotion("A").ends_in_ms(DAY_S * 1000).create();
    cluster.node(1).grab("o-1", "alice").of("A", 1).granted();
    // A hold would hide an early expiry.
    cluster.node(1).disable_outage_hold();
    cluster.node_mut(1).kill();
    clock.set_ahead(4 * DAY_S);
    cluster.node_mut(1).restart();
    cluster.settle();
    assert_eq!(cluster.leader_of(0), 1);
    // The leader expires orders before it closes ended promotions, so any expiry would be visible
    // by then.
    wait_until(TIMEOUT, "the leader has closed the promotion by its own clock", || {
        let shown = cluster.node(1).promotion_by_id("A").view();
        (shown["version"] == 2).then_some(()).ok_or(shown.to_string())
    });
    assert_eq!(cluster.node(1).order("o-1").state(), "held");
}
