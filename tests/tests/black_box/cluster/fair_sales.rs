//! A draw, its waiting list and its pool survive a failover.

use super::{FAILS_OVER_WITHIN, qiang, wait_for_failover};
use qiang_tests::{Cluster, wait_until};
use serde_json::Value;

#[test]
fn a_new_leader_holds_the_draw_and_serves_the_list() {
    let mut cluster = Cluster::of_four();
    let leader = cluster.leader_of(0);
    let follower = leader % 4 + 1;
    let orders = ["o-1", "o-2", "o-3", "o-4"];
    let node = cluster.node(follower);
    node.promotion("hall").quantity(1).create();
    let sale = node.promotion("A").pools(&["hall"]).waiting_list(9);
    let commitment = sale.draw_in_ms(3_600_000).create().view()["draw"]["commitment"].clone();
    for order in orders {
        assert_eq!(node.grab(order, order).of("A", 1).waits(), None);
    }
    cluster.node_mut(leader).kill();
    wait_for_failover(&cluster, leader);

    let node = cluster.node(follower);
    let sale = node.promotion_by_id("A");
    sale.draw_now();
    let at = |position: Value| {
        let mut found =
            orders.into_iter().filter(|id| node.order(id).view()["position"] == position);
        found.next().expect("an order at this position")
    };
    let (winner, next) = (at(Value::Null), at(1.into()));
    node.order(winner).cancel("user").expect(200);
    assert_eq!(node.order(next).state(), "held");
    for node in cluster.running() {
        wait_until(FAILS_OVER_WITHIN, "the replica has the served order", || {
            let view = node.get("/v1/promotions/A?consistency=stale").expect(200);
            let is_current = view["waiting"] == 2 && view["state"] == "sold_out";
            is_current.then_some(()).ok_or(view.to_string())
        });
    }
    let commitment = commitment.as_str().expect("a commitment");
    let verified =
        qiang(&cluster, follower, &["promo", "verify-draw", "A", "--commitment", commitment]);
    assert!(verified.ok().contains("2 of 4 orders"), "{verified}");
}
