//! The disks of one or two of four nodes fill up.

use super::primary::wait_for_state;
use super::{FAILS_OVER_WITHIN, QUANTITY, groups, qiang};
use qiang_tests::{
    Cluster, Node, NodeBuilder, Run, SHARDS, Sale, SmallDisk, id_on_shard, skip, wait_until,
};
use serde_json::{Value, json};
use std::fs;
use std::time::Instant;

/// The id of the node on the small disk.
const FULL: u64 = 2;

/// The batch size.
const BATCH_SIZE: usize = 1000;

/// Several times as many batches as a node can store after its disk is full. A limit in seconds
/// would depend on the machine's speed.
const FILLING_BATCHES_MAX: usize = 150;

/// Builds a batch of orders, each for one of `promotions`. Their long ids fill the disk sooner.
fn orders(name: &str, promotions: &[String]) -> Vec<Value> {
    let order = |number: usize| {
        json!({
            "order_id": format!("{name}-{number:0100}"), "pin": format!("{:0100}", number % 500), "ip": "203.0.113.9",
            "channel": "app", "items": [{"promotion_id": promotions[number % promotions.len()], "quantity": 1}],
        })
    };
    (0..BATCH_SIZE).map(order).collect()
}

/// Sends a batch of orders to `node`, and retries the failed ones until all are granted.
#[track_caller]
fn grab_batch(node: &Node, name: &str, promotions: &[String]) -> Vec<Sale> {
    let mut open = orders(name, promotions);
    let mut sales = Vec::new();
    wait_until(FAILS_OVER_WITHIN, "a batch is granted", || {
        let response = node.grab_batch(&open);
        if response.status != 200 {
            return Err(response.to_string());
        }
        let results = response.json()["results"].take();
        let results = results.as_array().expect("results");
        let mut left = Vec::new();
        for (body, result) in open.drain(..).zip(results) {
            match result["status"].as_u64() {
                Some(200) => sales.push(Sale { body, at: Instant::now(), settlement: None }),
                Some(429 | 503 | 504) => left.push(body),
                other => panic!("{other:?}: {result}"),
            }
        }
        open = left;
        open.is_empty().then_some(()).ok_or_else(|| format!("{} wait", open.len()))
    });
    sales
}

/// A node with small files on `disk`. Its preallocated space runs out in seconds. Its reserve has
/// too small a margin to count as room, so the node is full as soon as the disk is.
fn node_on(disk: &SmallDisk, id: u64, dc: &str) -> NodeBuilder {
    Node::builder()
        .node_id(id, dc)
        .data_dir(&disk.path().join("data"))
        .env("QIANG_STORAGE__MEMTABLE_BYTES", "4194304")
        .env("QIANG_STORAGE__WAL_WARM_BYTES", "4194304")
}

fn mentions_full_disk(text: &str) -> bool {
    let text = text.to_lowercase();
    text.contains("no space") || text.contains("disk")
}

#[test]
fn a_full_disk_stops_one_node_with_a_reason_and_the_others_keep_selling() {
    let disk = match SmallDisk::mount(160) {
        Ok(disk) => disk,
        Err(why) => return skip(&why),
    };
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add_with(node_on(&disk, FULL, "a"));
    cluster.add(3, "b");
    cluster.add(4, "b");
    cluster.settle();
    let promotions: Vec<String> = (0..SHARDS).map(|shard| id_on_shard("F", shard)).collect();
    for id in &promotions {
        cluster.node(1).promotion(id).quantity(QUANTITY).create();
    }
    let mut sales = grab_batch(cluster.node(1), "before", &promotions);
    let filler = disk.fill();

    // The reserve and the storage's preallocated space last for a while.
    let ready = (1..=FILLING_BATCHES_MAX).find_map(|round| {
        let name = format!("full-{round}");
        sales.extend(grab_batch(cluster.node(1), &name, &promotions));
        let ready = cluster.node(FULL).get("/readyz");
        mentions_full_disk(&ready.text).then_some(ready)
    });
    let ready = ready.expect("the disk is full for the node too");
    assert_eq!(ready.status, 503, "{ready}");
    assert!(
        mentions_full_disk(&cluster.node(FULL).log()),
        "the log does not mention the full disk"
    );
    assert_eq!(cluster.node(FULL).get("/livez").status, 200, "alive, but not ready");

    // The other nodes take over every shard at the first grab that the full node cannot write. The
    // full node forwards requests to them, or returns an error.
    sales.extend(grab_batch(cluster.node(1), "others", &promotions));
    wait_until(FAILS_OVER_WITHIN, "every shard has a quorum", || {
        let mut groups = groups(&cluster, 1);
        groups.pop().expect("the meta group, which has had no writes");
        for group in groups {
            assert_ne!(group["leader"], FULL, "{group}");
            if group["has_quorum"] != true {
                return Err(group.to_string());
            }
        }
        Ok(())
    });
    let through = orders("through", &promotions);
    let response = cluster.node(FULL).grab_batch(&through);
    let results = response.expect(200)["results"].take();
    for (body, result) in through.into_iter().zip(results.as_array().expect("results")) {
        match result["status"].as_u64() {
            Some(200) => sales.push(Sale { body, at: Instant::now(), settlement: None }),
            Some(503 | 504) => {}
            other => panic!("{other:?}: {result}"),
        }
    }
    let shown = cluster.node(1).get("/v1/cluster").expect(200);
    let row = shown["nodes"].as_array().expect("nodes").iter().find(|node| node["id"] == FULL);
    let fault = row.and_then(|row| row["fault"].as_str()).unwrap_or_default();
    assert!(
        mentions_full_disk(fault),
        "the cluster status does not mention the full disk: {shown}"
    );
    let reported = status(&cluster);
    assert!(
        reported.stdout.contains("faulted") && mentions_full_disk(&reported.stderr),
        "{reported}"
    );
    qiang(&cluster, FULL, &["status"]).exits(6);

    cluster.node_mut(FULL).stop_gracefully();
    fs::remove_file(filler).expect("space is made");
    let began = Instant::now();
    cluster.node_mut(FULL).restart();
    cluster.settle();
    let caught_up = began.elapsed();
    qiang(&cluster, FULL, &["flows", "verify"]).ok();
    status(&cluster);
    cluster.assert_has_sales(&sales);
    assert!(u64::try_from(sales.len()).expect("few") < QUANTITY, "nothing sold out");
    println!(
        "{} acknowledged grabs survived the full disk; caught up {caught_up:?} after the restart",
        sales.len()
    );
}

#[test]
fn a_second_full_disk_stops_new_grabs_until_one_of_the_two_has_room() {
    let (Ok(second), Ok(third)) = (SmallDisk::mount(160), SmallDisk::mount(160)) else {
        return skip("mounting a small file system needs root");
    };
    let mut cluster = Cluster::of_one(Node::builder().slow_to_elect());
    for (id, dc, disk) in [(2, "a", &second), (3, "b", &third)] {
        cluster.add_with(node_on(disk, id, dc).slow_to_elect());
    }
    cluster.add_with(Node::builder().node_id(4, "b").slow_to_elect());
    cluster.settle();
    let leader = cluster.node(1);
    leader.promotion("A").create();
    let wait_for_disks = |nodes: Value, refuses_grabs: bool| {
        wait_until(FAILS_OVER_WITHIN, "the disks are reported", || {
            let view = leader.get("/v1/cluster").expect(200);
            let found = view["nodes"].as_array().expect("nodes").iter();
            let found: Value = found.map(|node| node["disk_full"].clone()).collect();
            let is_reported = found == nodes && view["disk_full"] == refuses_grabs;
            is_reported.then_some(()).ok_or(view.to_string())
        });
    };

    second.fill();
    wait_for_disks(json!([false, true, false, false]), false);
    leader.grab("o-1", "alice").of("A", 1).granted();
    let filler = third.fill();
    wait_for_disks(json!([false, true, true, false]), true);
    let forwarded = cluster.node(4).grab("o-2", "bob").of("A", 1);
    forwarded.refused(429, "disk_full");
    cluster.node(3).order("o-1").confirm().expect(200);

    fs::remove_file(filler).expect("space is made");
    wait_for_disks(json!([false, true, false, false]), false);
    forwarded.granted();
}

#[test]
fn a_primary_sells_alone_while_the_other_data_centre_has_no_room() {
    let Ok(disk) = SmallDisk::mount(160) else {
        return skip("mounting a small file system needs root");
    };
    let mut cluster = Cluster::of_one(Node::builder().slow_to_elect());
    cluster.add_with(Node::builder().node_id(2, "a").slow_to_elect());
    cluster.add_with(node_on(&disk, 3, "b").slow_to_elect());
    cluster.settle();
    qiang(&cluster, 1, &["raft", "primary", "--dc=a", "--timeout-ms=2000", "--yes"]).ok();
    let leader = cluster.node(1);
    leader.promotion("A").create();

    let filler = disk.fill();
    wait_for_state(leader, "alone");
    let grab = leader.grab("o-1", "alice").of("A", 1).body();
    wait_until(FAILS_OVER_WITHIN, "the primary sells", || {
        let response = leader.post("/v1/grabs", &grab);
        (response.status == 200).then_some(()).ok_or(response.to_string())
    });
    fs::remove_file(filler).expect("space is made");
    wait_for_state(leader, "both");
}

/// Runs `qiang status` until every group has a quorum. A leader briefly reports no quorum when
/// a heartbeat response is late.
fn status(cluster: &Cluster) -> Run {
    wait_until(FAILS_OVER_WITHIN, "every group has a quorum", || {
        qiang(cluster, 1, &["status"]).if_ok()
    })
}
