//! Network partitions, in one direction or both, that last much longer than a leader lease.

use super::{FAILS_OVER_WITHIN, buyers, groups, wait_for_failover};
use qiang_tests::{
    Client, Cluster, Network, Node, Random, RecordingClients, Response, STEPS_MAX, StopOnDrop,
    check, id_on_shard, skip, skip_missing, wait_until,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The stock of each promotion whose history is recorded. Some sell out and some do not.
const RECORDED_QUANTITY: u64 = 75;

/// A short request timeout, because these tests wait for requests that cannot succeed.
const ENVIRONMENT: [(&str, &str); 1] = [("QIANG_HTTP__REQUEST_TIMEOUT_MS", "1500")];

/// Concurrent readers per promotion while the network heals.
const READERS_EACH: usize = 2;

/// Starts four nodes on a virtual network. If that is not possible, marks the test as skipped.
fn four_hosts() -> Option<Cluster> {
    if Command::new("ip").arg("-V").output().is_err() {
        skip_missing("iproute2");
        return None;
    }
    match Cluster::of_four_hosts(&ENVIRONMENT) {
        Ok(cluster) => Some(cluster),
        Err(why) => {
            skip(&why);
            None
        }
    }
}

/// Sends concurrent grabs and reads to a partitioned node, and asserts that none succeeds.
#[track_caller]
fn acknowledges_nothing(node: &Client, name: &str, promotions: &[String]) {
    let grab = |id: &String| node.grab(&format!("{name}-{id}"), "alice").of(id, 1).response();
    let read = |id: &String| node.get(&format!("/v1/promotions/{id}"));
    let responses = std::thread::scope(|scope| {
        let requests: Vec<_> = promotions
            .iter()
            .flat_map(|id| [scope.spawn(move || grab(id)), scope.spawn(move || read(id))])
            .collect();
        let join = |requests: std::thread::ScopedJoinHandle<'_, Response>| {
            requests.join().expect("a response")
        };
        requests.into_iter().map(join).collect::<Vec<_>>()
    });
    for response in responses {
        assert!(refuses(&response), "a partitioned node served a request: {response}");
    }
    let ready = node.get("/readyz");
    assert_eq!(ready.status, 503, "{ready}");
}

/// Whether the response is `unavailable` or `outcome_unknown`.
fn refuses(response: &Response) -> bool {
    matches!(
        (response.status, response.json()["code"].as_str()),
        (503, Some("unavailable")) | (504, Some("outcome_unknown"))
    )
}

/// Partitions a node under two loads: buyers on all shards, and clients whose history is checked
/// for linearizability.
#[track_caller]
fn partition_under_load(cluster: &Cluster, victim: u64, cut: fn(&Network, u64)) {
    let random = Random::from_environment();
    let promotions = cluster.promotions();
    let recorded: Vec<String> =
        (0..4).map(|number| id_on_shard("H", number * 4 + number % 2)).collect();
    for id in &recorded {
        let promotion = cluster.any().promotion(id);
        promotion.quantity(RECORDED_QUANTITY).create();
    }
    let callers = RecordingClients::start(&cluster.addresses(), 2, &recorded, &random);
    let buyers = buyers(cluster, "n", &promotions, &random);
    buyers.wait_for_sales(100);
    callers.wait_for_calls(60);
    let began = Instant::now();
    cut(cluster.network(), victim);
    wait_for_failover(cluster, victim);
    let led = began.elapsed();
    buyers.wait_for_sales(100);
    acknowledges_nothing(cluster.node(victim), "cut", &promotions);
    callers.wait_for_calls(60);
    let lasted = began.elapsed();
    cluster.network().heal();
    cluster.wait_for_leaders();
    buyers.wait_for_sales(100);
    callers.wait_for_calls(60);
    cluster.settle();
    for id in &promotions {
        // Whatever happened to the first attempt, the retry succeeds and the buyer has one unit.
        let order = format!("cut-{id}");
        let again = cluster.node(victim).grab(&order, "alice").of(id, 1);
        again.response().expect(200);
    }
    let (sold, failed) = buyers.stop();
    assert!(failed.is_empty(), "{failed:?}");
    let calls = callers.stop();
    println!(
        "node {victim} was cut off for {lasted:?}; the others led everything after {led:?}; {} calls recorded, {} sales",
        calls.len(),
        sold.len()
    );
    let quantities: BTreeMap<String, u64> =
        recorded.into_iter().map(|id| (id, RECORDED_QUANTITY)).collect();
    check(&quantities, &calls, STEPS_MAX).expect_linearizable();
    cluster.assert_has_sales(&sold);
}

#[test]
fn an_isolated_leader_acknowledges_nothing_and_the_others_keep_selling() {
    let Some(cluster) = four_hosts() else { return };
    partition_under_load(&cluster, 1, Network::isolate);
}

#[test]
fn a_leader_that_cannot_send_acknowledges_nothing() {
    let Some(cluster) = four_hosts() else { return };
    partition_under_load(&cluster, 1, Network::drop_outgoing);
}

#[test]
fn a_leader_that_cannot_receive_acknowledges_nothing() {
    let Some(cluster) = four_hosts() else { return };
    partition_under_load(&cluster, 2, Network::drop_incoming);
}

#[test]
fn recovery_is_refused_while_one_survivor_still_reaches_the_other_data_centre() {
    let Some(cluster) = four_hosts() else { return };
    for lost in [1, 2] {
        cluster.network().disconnect(3, lost);
    }
    // For a moment, node 3 still considers the other nodes reachable.
    wait_until(FAILS_OVER_WITHIN, "recovery is refused for node 4", || {
        let recover = json!({"dc": "b"});
        let refused = cluster.node(3).post("/v1/cluster/recover", &recover);
        assert_eq!(refused.status, 409, "{refused}");
        let has_reason = refused.text.contains("node 4 receives heartbeats from node");
        has_reason.then_some(()).ok_or_else(|| refused.to_string())
    });
    cluster.network().heal();
    cluster.wait_for_leaders();
    let shown = cluster.node(3).get("/v1/cluster").expect(200);
    assert_eq!(shown["incarnation"], 1, "nothing was changed: {shown}");
}

#[test]
fn a_node_that_cannot_reach_the_leader_forwards_through_its_peers() {
    let Some(cluster) = four_hosts() else { return };
    let (leading, cut) = (cluster.node(1), cluster.node(3));
    leading.promotion("A").quantity(100).create();
    cluster.network().disconnect(1, 3);
    cut.grab("o-1", "alice").of("A", 1).granted_within(FAILS_OVER_WITHIN);
    // The node now remembers which peer can forward its requests.
    for order in 2..20 {
        cut.grab(&format!("o-{order}"), "alice").of("A", 1).granted();
    }
    assert_eq!(cut.promotion_by_id("A").view()["remaining"], 81);
    cluster.network().heal();
    cluster.settle();
}

#[test]
fn an_isolated_follower_serves_only_stale_reads_and_reports_their_age() {
    let Some(cluster) = four_hosts() else { return };
    let (leading, follower) = (cluster.node(1), cluster.node(4));
    leading.promotion("A").quantity(100).create();
    leading.grab("before", "alice").of("A", 1).granted();
    let (fresh, stale) = ("/v1/promotions/A", "/v1/promotions/A?consistency=stale");
    wait_until(FAILS_OVER_WITHIN, "the follower has the grab", || {
        // The response is a 404 until the follower has applied the promotion's creation.
        let view = follower.get(stale).json();
        (view["remaining"] == 99).then_some(()).ok_or_else(|| view.to_string())
    });
    let began = Instant::now();
    cluster.network().isolate(4);
    leading.grab("after", "bob").of("A", 1).granted_within(FAILS_OVER_WITHIN);
    let view = wait_until(
        FAILS_OVER_WITHIN,
        "the follower reports the time since its last leader contact",
        || {
            let view = follower.get(stale).expect(200);
            let contact_ms = view["stale"]["leader_heard_ms"].as_u64();
            (contact_ms.is_some_and(|contact_ms| contact_ms >= 1000))
                .then_some(view.clone())
                .ok_or_else(|| view.to_string())
        },
    );
    let alone_ms = u64::try_from(began.elapsed().as_millis()).expect("not for ever");
    let contact_ms = view["stale"]["leader_heard_ms"].as_u64().expect("seen above");
    assert!(contact_ms <= alone_ms + 1000, "alone for {alone_ms} ms: {view}");
    assert_eq!(view["remaining"], 99, "expected the state from before the partition: {view}");
    let response = follower.get(fresh);
    assert!(refuses(&response), "a fresh read of a node cut off: {response}");
    assert_eq!(leading.get(fresh).expect(200)["remaining"], 98);

    cluster.network().heal();
    wait_until(FAILS_OVER_WITHIN, "it has caught up", || {
        let view = follower.get(stale).expect(200);
        let contact_ms = view["stale"]["leader_heard_ms"].as_u64();
        let current =
            view["remaining"] == 98 && contact_ms.is_some_and(|contact_ms| contact_ms < 1000);
        current.then_some(()).ok_or_else(|| view.to_string())
    });
    let view = wait_until(FAILS_OVER_WITHIN, "fresh reads succeed", || {
        let response = follower.get(fresh);
        if refuses(&response) {
            return Err(response.to_string());
        }
        Ok(response.expect(200))
    });
    assert_eq!(view["remaining"], 98, "a fresh read returned stale state: {view}");
    println!("healed; the cut was {:?} long", Duration::from_millis(alone_ms));
}

#[test]
fn split_brain_is_detected_after_recovery_on_both_sides() {
    let Some(cluster) = four_hosts() else { return };
    for lost in [1, 2] {
        cluster.network().disconnect(3, lost);
        cluster.network().disconnect(4, lost);
    }
    for (node, dc) in [(1, "a"), (3, "b")] {
        wait_until(FAILS_OVER_WITHIN, "recovery is accepted", || {
            let response = cluster.node(node).post("/v1/cluster/recover", &json!({"dc": dc}));
            let recovered = response.status == 200;
            recovered.then_some(()).ok_or_else(|| response.to_string())
        });
    }
    cluster.network().heal();
    for (node, others) in [(1, [3, 4]), (3, [1, 2])] {
        wait_until(FAILS_OVER_WITHIN, "each side detects the other", || {
            let shown = cluster.node(node).get("/v1/cluster").expect(200);
            let detected = shown["second_life"]["node_id"].as_u64();
            detected
                .filter(|detected| others.contains(detected))
                .map(drop)
                .ok_or_else(|| shown["second_life"].to_string())
        });
        let status = cluster.node(node).cli(&["status"]);
        status.fails_naming(6, &["split brain"]);
    }
    let is_ready = |node: u64| cluster.node(node).get("/readyz").status == 200;
    let winner =
        wait_until(FAILS_OVER_WITHIN, "one side sells", || match (is_ready(1), is_ready(3)) {
            (true, true) => panic!("both sides sell"),
            (true, false) => Ok(cluster.node(1)),
            (false, true) => Ok(cluster.node(3)),
            (false, false) => Err("neither is ready".to_owned()),
        });
    wait_until(FAILS_OVER_WITHIN, "the winner has its own history", || {
        let shown = winner.get("/v1/cluster?local=true").expect(200);
        let is_new = shown["generation"]["history"] != shown["cluster_id"];
        is_new.then_some(()).ok_or_else(|| shown.to_string())
    });
}

/// The Raft term of every group.
fn terms(cluster: &Cluster) -> Vec<u64> {
    let term = |group: &Value| group["term"].as_u64().expect("a number");
    groups(cluster, 1).iter().map(term).collect()
}

#[test]
fn a_node_that_receives_nothing_disrupts_no_leader() {
    const ALONE_MS: u64 = 4000;
    let random = Random::from_environment();
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "a");
    cluster.add(3, "b");
    cluster.add_with(Node::builder().node_id(4, "b").behind_proxy());
    cluster.settle();
    let promotions = cluster.promotions();
    let buyers = buyers(&cluster, "u", &promotions, &random);
    buyers.wait_for_sales(50);
    let (before, deaf) = (terms(&cluster), cluster.node(4));
    deaf.proxy().cut();
    // It keeps requesting votes over its outgoing connections.
    let stale = format!("/v1/promotions/{}?consistency=stale", promotions[0]);
    wait_until(FAILS_OVER_WITHIN, "the node has had no leader contact for several seconds", || {
        let view = deaf.get(&stale).expect(200);
        let contact_ms = view["stale"]["leader_heard_ms"].as_u64();
        (contact_ms.is_some_and(|contact_ms| contact_ms >= ALONE_MS))
            .then_some(())
            .ok_or_else(|| view.to_string())
    });
    wait_for_failover(&cluster, 4);
    buyers.wait_for_sales(50);
    deaf.proxy().heal();
    cluster.settle();
    let (sold, failed) = buyers.stop();
    assert!(failed.is_empty(), "{failed:?}");
    // On a busy machine, a group may lose its leader and then need another election to restore the
    // planned one. Without pre-vote, each group would have had about ten elections.
    let now = terms(&cluster);
    let elections: Vec<u64> = now.iter().zip(before).map(|(now, then)| now - then).collect();
    let most = elections.iter().max().expect("groups");
    assert!(*most <= 6, "{elections:?} elections");
    cluster.assert_has_sales(&sold);
    println!("{elections:?} elections while a node received nothing for {ALONE_MS} ms");
}

#[test]
fn a_reelected_leader_serves_no_stale_read_after_a_partition() {
    let Some(cluster) = four_hosts() else { return };
    // Use the shards whose planned leader is node 1.
    let shown = cluster.any().get("/v1/cluster").expect(200);
    let shards = shown["shards"].as_array().expect("shards").iter();
    let led = shards.filter(|shard| shard["planned_leader"] == 1);
    let numbers = led.map(|shard| shard["shard"].as_u64().expect("a number"));
    let promotions: Vec<String> = numbers.map(|shard| id_on_shard("R", shard)).collect();
    assert_eq!(promotions.len(), 16);
    for id in &promotions {
        cluster.node(1).promotion(id).quantity(100).create();
    }
    // The followers receive node 1's proposals and later commit them under a new leader. Node 1
    // learns that only when the network heals.
    cluster.network().drop_incoming(1);
    std::thread::scope(|scope| {
        for id in &promotions {
            let node = cluster.node(1);
            scope.spawn(move || node.grab(&format!("late-{id}"), "bob").of(id, 1).response());
        }
    });
    wait_for_failover(&cluster, 1);
    for id in &promotions {
        cluster
            .node(2)
            .grab(&format!("o-{id}"), "alice")
            .of(id, 40)
            .granted_within(FAILS_OVER_WITHIN);
    }
    // All these grabs have completed, so no read may show more than the current stock.
    let stop = AtomicBool::new(false);
    let read = |id: &String| {
        let node = Client::new(&cluster.node(1).http_address()).batched();
        let mut old = Vec::new();
        while !stop.load(Ordering::Relaxed) {
            let response = node.get(&format!("/v1/promotions/{id}"));
            if response.status == 200 && response.json()["remaining"].as_u64() > Some(60) {
                old.push(response);
            }
        }
        old
    };
    let old = std::thread::scope(|scope| {
        let readers: Vec<_> = promotions
            .iter()
            .flat_map(|id| (0..READERS_EACH).map(move |_| id))
            .map(|id| scope.spawn(move || read(id)))
            .collect();
        let stops = StopOnDrop(&stop);
        cluster.network().heal();
        cluster.settle();
        drop(stops);
        readers.into_iter().flat_map(|reader| reader.join().expect("answers")).collect::<Vec<_>>()
    });
    assert!(old.is_empty(), "{} reads were stale; the first: {}", old.len(), old[0]);
}
