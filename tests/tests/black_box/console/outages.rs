//! What the console shows while nodes fail.

use qiang_tests::{Browser, Cluster};

#[test]
fn the_console_reports_a_dead_leader_and_guides_recovery_from_a_lost_quorum() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let mut cluster = Cluster::of_four();
    cluster.node(1).promotion("phone").create();
    page.open(cluster.node(3), "cluster")
        .sees("Every shard is led");

    cluster.node_mut(1).kill();
    page.sees("The cluster sells, but needs attention.")
        .sees("leads while node 1 is away")
        .sees("No further node can be spared")
        .does_not_see("leadership goes");

    page.open(cluster.node(3), "day")
        .sees("Came too late ≥ 0")
        .press("Cluster");

    cluster.node_mut(2).kill();
    page.sees("No quorum")
        .press("Promotions")
        .sees("This cannot be read without a quorum.");
    page.press("What to do")
        .sees("Node 1, 2: unreachable")
        .sees("Node 3, 4: not serving")
        .does_not_see("lowered");

    let command = page.until("return front.querySelector('pre').innerText");
    let survivor = cluster.node(3);
    assert_eq!(
        command,
        format!(
            "qiang raft recover --dc b --server {}",
            survivor.http_address()
        )
    );
    survivor
        .cli(&["raft", "recover", "--dc", "b", "--yes"])
        .ok();
    page.press("Promotions").sees("phone on sale");
    page.press("Cluster")
        .sees("Node 3")
        .sees("No further node can be spared");
}

#[test]
fn a_follower_reports_a_lost_quorum_although_it_reaches_its_leader() {
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let mut cluster = Cluster::of_four();
    for id in [3, 4] {
        cluster.node_mut(id).kill();
    }
    page.open(cluster.node(2), "promotions")
        .sees("This cannot be read without a quorum.");
    page.press("What to do")
        .sees("Node 1, 2: not serving")
        .sees("Bring back node 3, 4");
    page.open(cluster.node(2), "sheet")
        .upload("sale.csv", b"id,quantity\ntea,5\n")
        .sees("The cluster cannot do this at the moment.")
        .does_not_see("bad row");
}
