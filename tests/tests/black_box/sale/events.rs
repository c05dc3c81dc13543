//! Server-sent events for promotion state changes.
//!
//! Invariant: a subscriber learns the state of every promotion, even if it reconnects to another
//! node.

use qiang_tests::{Cluster, Node, instant_at, parse_rfc3339_ms, total_stall_time};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

#[test]
fn a_subscriber_receives_every_state_change() {
    let node = Node::start();
    let mut listener = node.subscribe();
    let sale = node.promotion("A").quantity(2).create();
    listener.expect_event("active A");
    node.grab("o-1", "alice").of("A", 2).granted();
    listener.expect_event("sold_out A");
    node.order("o-1").cancel("user").expect(200);
    listener.expect_event("restocked A");
    sale.stop().expect(200);
    listener.expect_event("stopped A");
    sale.resume().expect(200);
    listener.expect_event("active A");
    sale.delete().expect(200);
    listener.expect_event("ended A");
}

#[test]
fn a_member_sells_out_with_its_pool() {
    let node = Node::start();
    node.promotion("pool").quantity(1).create();
    let mut listener = node.subscribe();
    listener.expect_event("active pool");
    for id in ["A", "B"] {
        node.promotion(id).pools(&["pool"]).create();
        listener.expect_event(&format!("active {id}"));
    }
    node.grab("o-1", "alice").of("A", 1).granted();
    let events: BTreeSet<_> = (0..3).filter_map(|_| listener.next_event()).collect();
    assert_eq!(Vec::from_iter(events), ["sold_out A", "sold_out B", "sold_out pool"]);
}

#[test]
fn time_alone_starts_and_ends_a_promotion() {
    let node = Node::start();
    let mut listener = node.subscribe();
    let sale = node.promotion("A").starts_in_ms(1_000).ends_in_ms(8_000);
    let body = sale.body();
    let time = |field: &str| instant_at(parse_rfc3339_ms(body[field].as_str().expect("a time")));
    let (starts, ends) = (time("starts_at"), time("ends_at"));
    sale.create();
    listener.expect_event("active A");
    assert!(Instant::now() >= starts, "started too early");
    listener.expect_event("ended A");
    assert!(Instant::now() >= ends, "ended too early");
}

#[test]
fn a_subscriber_that_resumes_from_its_last_id_receives_only_the_changes() {
    let node = Node::start();
    for id in ["A", "B"] {
        node.promotion(id).quantity(1).create();
    }
    let mut listener = node.subscribe();
    let first: BTreeSet<_> = [listener.next_event(), listener.next_event()].into();
    assert_eq!(first, ["active A", "active B"].map(|it| Some(it.to_owned())).into());
    let id = listener.last_id().to_owned();
    drop(listener);
    node.grab("o-1", "alice").of("A", 1).granted();
    let mut back = node.subscribe_after(&id);
    back.expect_event("sold_out A");
    node.promotion("C").create();
    back.expect_event("active C");
}

#[test]
fn a_new_subscriber_receives_the_current_state() {
    let node = Node::start();
    let sale = node.promotion("A").create();
    for _ in 0..3 {
        node.subscribe().expect_event("active A");
        sale.stop().expect(200);
        node.subscribe().expect_event("stopped A");
        sale.resume().expect(200);
    }
}

#[test]
fn live_subscribers_receive_every_end_and_new_ones_only_the_last_thousand() {
    let node = Node::start();
    let mut listener = node.subscribe();
    let ids: Vec<String> = (0..1_040).map(|number| format!("P{number}")).collect();
    let mut expect_for_all = |event: &str, change: &(dyn Fn(&str) + Sync)| {
        std::thread::scope(|scope| {
            for ids in ids.chunks(40) {
                scope.spawn(move || ids.iter().for_each(|id| change(id)));
            }
        });
        let events: BTreeSet<_> = ids.iter().filter_map(|_| listener.next_event()).collect();
        assert_eq!(events, ids.iter().map(|id| format!("{event} {id}")).collect());
    };
    expect_for_all("active", &|id| drop(node.promotion(id).create()));
    expect_for_all("ended", &|id| {
        drop(node.promotion_by_id(id).delete().expect(200));
    });
    node.promotion("last").create();
    let mut later = node.subscribe();
    let before =
        std::iter::from_fn(|| later.next_event()).take_while(|events| events != "active last");
    assert_eq!(before.count(), 1_000);
}

#[test]
fn a_subscriber_that_resumes_on_another_node_receives_the_current_state() {
    let mut cluster = Cluster::of_four();
    cluster.node(2).promotion("A").quantity(1).create();
    let mut listener = cluster.node(1).subscribe();
    listener.expect_event("active A");
    cluster.node_mut(1).kill();
    cluster.wait_for_leaders();
    cluster.node(2).grab("o-1", "alice").of("A", 1).granted();
    let mut back = cluster.node(3).subscribe_after(listener.last_id());
    // This node may apply the grab a moment later.
    while back.next_event().as_deref() != Some("sold_out A") {}
}

#[test]
fn many_subscribers_receive_the_same_events_and_are_disconnected_on_shutdown() {
    let mut node = Node::start();
    let mut listeners: Vec<_> = (0..300).map(|_| node.subscribe()).collect();
    node.promotion("A").create();
    for listener in &mut listeners {
        listener.expect_event("active A");
    }
    let (stopping, stall_time) = (Instant::now(), total_stall_time());
    assert!(node.stop_gracefully().success());
    let stall_time = total_stall_time().saturating_sub(stall_time);
    assert!(
        stopping.elapsed() < Duration::from_secs(9) + stall_time,
        "the shutdown waited for the subscribers"
    );
    for listener in &mut listeners {
        assert_eq!(listener.next_event(), None);
    }
}

#[test]
fn a_parameter_is_refused() {
    let node = Node::start();
    node.get("/v1/events?shard=1").invalid_field("shard");
}
