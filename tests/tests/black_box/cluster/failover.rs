//! Failover in a cluster of four nodes in two data centres: kills, pauses, the loss of a data
//! centre, and rolling restarts. Afterwards every acknowledged grab exists exactly once, and
//! nothing is oversold.
//!
//! The tests print their timings but do not assert them.

use super::{FAILS_OVER_WITHIN, buyers, wait_for_failover};
use crate::http::audit::{changed, entries};
use qiang_tests::{
    Cluster, Gap, Random, RecordingClients, STEPS_MAX, Sale, check, id_on_shard, wait_until,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

/// Each round kills one leader and pauses another.
const ROUNDS: u64 = 2;

/// The stock of each promotion whose history is recorded. It sells out during the test.
const RECORDED_QUANTITY: u64 = 40;

/// The longest pause between two sales of one promotion.
fn worst_gap(sales: &[Sale]) -> Gap {
    Gap::longest(sales, |sale| sale.body["items"][0]["promotion_id"].to_string())
}

/// For each promotion, one sequential order of grabs, settles, cancels and reads must explain
/// every response.
#[test]
fn killed_and_paused_leaders_lose_no_grab_and_the_history_is_linearizable() {
    let random = Random::from_environment();
    let mut cluster = Cluster::of_four();
    let promotions = cluster.promotions();
    let recorded: Vec<String> = (0..4).map(|number| id_on_shard("L", number * 4)).collect();
    for id in &recorded {
        let promotion = cluster.any().promotion(id);
        promotion.quantity(RECORDED_QUANTITY).create();
    }
    let callers = RecordingClients::start(&cluster.addresses(), 2, &recorded, &random);
    let buyers = buyers(&cluster, "k", &promotions, &random);
    let wait_for_load = || {
        buyers.wait_for_sales(100);
        callers.wait_for_calls(60);
    };
    for round in 0..ROUNDS {
        wait_for_load();
        let victim = cluster.leader_of(round * 4);
        cluster.node_mut(victim).kill();
        wait_for_load();
        cluster.wait_for_leaders();
        cluster.node_mut(victim).restart();
        cluster.settle();

        let victim = cluster.leader_of(round * 4 + 1);
        // Pause it for longer than its lease, while the other nodes keep selling.
        cluster.node(victim).pause();
        wait_for_failover(&cluster, victim);
        cluster.node(victim).resume();
        wait_for_load();
        cluster.settle();
    }
    let calls = callers.stop();
    let (sold, failed) = buyers.stop();
    assert!(failed.is_empty(), "{failed:?}");
    println!(
        "{} calls and {} sales; longest gap of any promotion {:?}",
        calls.len(),
        sold.len(),
        worst_gap(&sold).length
    );
    let quantity = |id| (id, RECORDED_QUANTITY);
    let quantities: BTreeMap<String, u64> = recorded.into_iter().map(quantity).collect();
    check(&quantities, &calls, STEPS_MAX).expect_linearizable();
    cluster.assert_has_sales(&sold);
}

#[test]
fn recovery_from_a_lost_data_centre_keeps_every_acknowledged_grab() {
    let random = Random::from_environment();
    let mut cluster = Cluster::of_four();
    let promotions = cluster.promotions();
    let buyers = buyers(&cluster, "d", &promotions, &random);
    buyers.wait_for_sales(200);
    let refused = |cluster: &Cluster, dc: &str, why: &str| {
        let recover = json!({"dc": dc});
        let response = cluster.node(3).post("/v1/cluster/recover", &recover);
        assert_eq!(response.status, 409, "{response}");
        assert!(response.text.contains(why), "{response}");
    };
    refused(&cluster, "b", "answers");
    refused(&cluster, "x", "x");
    cluster.node_mut(1).kill();
    refused(&cluster, "b", "node 2");
    cluster.wait_for_leaders();
    buyers.wait_for_sales(100);
    cluster.node_mut(2).kill();
    let began = Instant::now();
    let response = wait_until(FAILS_OVER_WITHIN, "recovery is accepted", || {
        let recover = json!({"dc": "b"});
        let response = cluster.node(3).post("/v1/cluster/recover", &recover);
        (response.status == 200).then(|| response.json()).ok_or_else(|| response.to_string())
    });
    assert_eq!(response["incarnation"], 2, "{response}");
    cluster.wait_for_leaders();
    let decided = began.elapsed();
    buyers.wait_for_sales(100);
    let (sold, failed) = buyers.stop();
    assert!(failed.is_empty(), "{failed:?}");
    cluster.assert_has_sales(&sold);
    // The refused attempts are not in the audit trail.
    let trail = entries(cluster.node(4), "action=cluster.recovered");
    let [recovered] = trail.as_slice() else { panic!("expected one entry: {trail:?}") };
    assert_eq!(recovered["dc"], "b");
    let changes = recovered["changes"].as_array().expect("changes");
    for expected in [
        changed("nodes.1.dc", "a", Value::Null),
        changed("nodes.2.dc", "a", Value::Null),
        changed("preferred_dc", "a", "b"),
        changed("voters", [1, 2, 3, 4], [3, 4]),
    ] {
        assert!(changes.contains(&expected), "{expected} in {recovered}");
    }
    // A node from before the recovery is fenced off, and reports that.
    cluster.node_mut(1).launch(false);
    let node = cluster.node(1);
    wait_until(FAILS_OVER_WITHIN, "the node reports that it is no longer a member", || {
        let response = node.try_get("/readyz").map_err(|error| error.to_string())?;
        let fenced = response.status == 503 && response.text.contains("out of the cluster");
        fenced.then_some(()).ok_or_else(|| response.to_string())
    });
    refused(&cluster, "b", "");
    println!("lost data centre: every group accepted writes after {decided:?}");
}

/// The node is started with `--join` and added in the same way as the first time.
#[test]
fn a_node_with_a_new_disk_rejoins_under_its_old_id() {
    let random = Random::from_environment();
    let mut cluster = Cluster::of_four();
    let promotions = cluster.promotions();
    let buyers = buyers(&cluster, "d", &promotions, &random);
    for id in [3, 1] {
        buyers.wait_for_sales(100);
        cluster.node_mut(id).kill();
        buyers.wait_for_sales(100);
        let lost = cluster.detach(id);
        cluster.add(id, lost.dc());
        cluster.settle();
    }
    buyers.wait_for_sales(100);
    let (sold, failed) = buyers.stop();
    assert!(failed.is_empty(), "{failed:?}");
    for id in [2, 4] {
        cluster.node_mut(id).kill();
        cluster.node_mut(id).restart();
        cluster.wait_for_leaders();
    }
    cluster.assert_has_sales(&sold);
}

#[test]
fn recovery_does_not_treat_a_node_with_another_protocol_as_lost() {
    let mut cluster = Cluster::of_four();
    cluster.node_mut(1).kill();
    cluster.node_mut(2).kill();
    // This behaves like a node with another protocol, or with TLS when the cluster has none.
    let other = TcpListener::bind(cluster.node(1).peer_address()).expect("its port is free");
    let stop = Arc::new(AtomicBool::new(false));
    let is_over = stop.clone();
    let responder = std::thread::spawn(move || {
        for stream in other.incoming() {
            if is_over.load(Ordering::Relaxed) {
                return;
            }
            // Ignore clients that have already disconnected.
            if let Ok(mut stream) = stream {
                drop(stream.write_all(b"not with you"));
            }
        }
    });
    let recover = |body: Value| cluster.node(3).post("/v1/cluster/recover", &body);
    wait_until(FAILS_OVER_WITHIN, "recovery is refused for node 1", || {
        let response = recover(json!({"dc": "b"}));
        assert_eq!(response.status, 409, "{response}");
        let has_reason = response.text.contains("node 1 is not lost");
        has_reason.then_some(()).ok_or_else(|| response.to_string())
    });
    let forced = recover(json!({"dc": "b", "force": true})).expect(200);
    assert_eq!(forced["incarnation"], 2, "{forced}");
    stop.store(true, Ordering::Relaxed);
    drop(TcpStream::connect(cluster.node(1).peer_address()));
    responder.join().expect("no panic");
}

#[test]
fn a_rolling_restart_fails_no_request_of_a_client_that_retries() {
    let random = Random::from_environment();
    let mut cluster = Cluster::of_four();
    let promotions = cluster.promotions();
    let buyers = buyers(&cluster, "r", &promotions, &random);
    for id in 1..=4 {
        buyers.wait_for_sales(100);
        assert!(cluster.node_mut(id).stop_gracefully().success());
        buyers.wait_for_sales(100);
        cluster.node_mut(id).restart();
        cluster.wait_for_leaders();
    }
    cluster.settle();
    let (sold, failed) = buyers.stop();
    assert!(failed.is_empty(), "{failed:?}");
    cluster.assert_has_sales(&sold);
    println!("rolling restart: longest gap of any promotion {:?}", worst_gap(&sold).length);
}
