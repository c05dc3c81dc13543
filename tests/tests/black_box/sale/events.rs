//! Server-sent events for promotion state changes.
//!
//! Invariant: a subscriber learns the state of every promotion, even if it reconnects to another
//! node.

use qiang_tests::{Cluster, Node, time_stood_still};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

#[test]
fn a_listener_hears_every_change_of_state() {
    let node = Node::start();
    let mut listener = node.listen();
    let sale = node.promotion("A").quantity(2).create();
    listener.hears("active A");
    node.grab("o-1", "alice").of("A", 2).granted();
    listener.hears("sold_out A");
    node.order("o-1").cancel("user").expect(200);
    listener.hears("restocked A");
    sale.stop().expect(200);
    listener.hears("stopped A");
    sale.resume().expect(200);
    listener.hears("active A");
    sale.delete().expect(200);
    listener.hears("ended A");
}

#[test]
fn time_alone_starts_and_ends_a_promotion() {
    let node = Node::start();
    let mut listener = node.listen();
    let begun = Instant::now();
    let sale = node.promotion("A").starts_in_ms(1_000).ends_in_ms(8_000);
    sale.create();
    listener.hears("active A");
    assert!(begun.elapsed() >= Duration::from_secs(1));
    listener.hears("ended A");
    assert!(begun.elapsed() >= Duration::from_secs(8));
}

#[test]
fn who_comes_back_with_its_last_id_hears_what_has_changed_and_nothing_else() {
    let node = Node::start();
    for id in ["A", "B"] {
        node.promotion(id).quantity(1).create();
    }
    let mut listener = node.listen();
    let first: BTreeSet<_> = [listener.hear(), listener.hear()].into();
    assert_eq!(
        first,
        ["active A", "active B"]
            .map(|it| Some(it.to_owned()))
            .into()
    );
    let id = listener.last_id().to_owned();
    drop(listener);
    node.grab("o-1", "alice").of("A", 1).granted();
    let mut back = node.listen_after(&id);
    back.hears("sold_out A");
    node.promotion("C").create();
    back.hears("active C");
}

#[test]
fn a_new_listener_hears_how_things_stand_and_not_how_they_stood_when_the_last_one_left() {
    let node = Node::start();
    let sale = node.promotion("A").create();
    for _ in 0..3 {
        node.listen().hears("active A");
        sale.stop().expect(200);
        node.listen().hears("stopped A");
        sale.resume().expect(200);
    }
}

#[test]
fn every_end_is_told_to_who_listens_and_only_the_last_thousand_to_who_comes_later() {
    let node = Node::start();
    let mut listener = node.listen();
    let ids: Vec<String> = (0..1_040).map(|number| format!("P{number}")).collect();
    let mut all_hear = |event: &str, change: &(dyn Fn(&str) + Sync)| {
        std::thread::scope(|scope| {
            for ids in ids.chunks(40) {
                scope.spawn(move || ids.iter().for_each(|id| change(id)));
            }
        });
        let heard: BTreeSet<_> = ids.iter().filter_map(|_| listener.hear()).collect();
        assert_eq!(
            heard,
            ids.iter().map(|id| format!("{event} {id}")).collect()
        );
    };
    all_hear("active", &|id| drop(node.promotion(id).create()));
    all_hear("ended", &|id| drop(node.offered(id).delete().expect(200)));
    node.promotion("last").create();
    let mut later = node.listen();
    let before = std::iter::from_fn(|| later.hear()).take_while(|heard| heard != "active last");
    assert_eq!(before.count(), 1_000);
}

#[test]
fn who_goes_on_at_another_node_hears_how_everything_stands() {
    let mut cluster = Cluster::of_four();
    cluster.node(2).promotion("A").quantity(1).create();
    let mut listener = cluster.node(1).listen();
    listener.hears("active A");
    cluster.node_mut(1).kill();
    cluster.decides();
    cluster.node(2).grab("o-1", "alice").of("A", 1).granted();
    let mut back = cluster.node(3).listen_after(listener.last_id());
    // This node may apply the grab a moment later.
    while back.hear().as_deref() != Some("sold_out A") {}
}

#[test]
fn many_listeners_hear_the_same_and_are_let_go_when_the_node_stops() {
    let mut node = Node::start();
    let mut listeners: Vec<_> = (0..300).map(|_| node.listen()).collect();
    node.promotion("A").create();
    for listener in &mut listeners {
        listener.hears("active A");
    }
    let (stopping, stood_still) = (Instant::now(), time_stood_still());
    assert!(node.stop_gracefully().success());
    let stood_still = time_stood_still().saturating_sub(stood_still);
    assert!(
        stopping.elapsed() < Duration::from_secs(9) + stood_still,
        "it waited for them"
    );
    for listener in &mut listeners {
        assert_eq!(listener.hear(), None);
    }
}

#[test]
fn a_parameter_is_refused() {
    let node = Node::start();
    node.get("/v1/events?shard=1").bad("shard");
}
