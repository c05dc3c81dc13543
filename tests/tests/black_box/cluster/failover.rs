//! Failover in a cluster of four nodes in two data centres: kills, pauses, the loss of a data
//! centre, and rolling restarts. Afterwards every acknowledged grab exists exactly once, and
//! nothing is oversold.
//!
//! The tests print their timings but do not assert them.

use super::{FAILS_OVER_WITHIN, buyers, others_lead};
use qiang_tests::{Callers, Cluster, Gap, Random, STEPS_MAX, Sale, check, id_on_shard, wait_until};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

/// Each round kills one leader and pauses another.
const ROUNDS: u64 = 4;

/// The stock of each promotion whose history is recorded. It sells out during the test.
const RECORDED_QUANTITY: u64 = 120;

/// The longest pause between two sales of one promotion.
fn worst_gap(sales: &[Sale]) -> Gap {
    Gap::longest(sales, |sale| {
        sale.body["items"][0]["promotion_id"].to_string()
    })
}

/// For each promotion, one sequential order of grabs, cancels and reads must explain every
/// response.
#[test]
fn while_leaders_die_and_stand_still_no_grab_is_lost_and_what_clients_see_is_linearizable() {
    let random = Random::from_environment();
    let mut cluster = Cluster::of_four();
    let promotions = cluster.promotions();
    let recorded: Vec<String> = (0..4).map(|number| id_on_shard("L", number * 4)).collect();
    for id in &recorded {
        let promotion = cluster.any().promotion(id);
        promotion.quantity(RECORDED_QUANTITY).create();
    }
    let callers = Callers::start(&cluster.addresses(), 2, &recorded, &random);
    let buyers = buyers(&cluster, "k", &promotions, &random);
    let on_with_it = || {
        buyers.sell(100);
        callers.make(60);
    };
    for round in 0..ROUNDS {
        on_with_it();
        let victim = cluster.leader_of(round * 4);
        cluster.node_mut(victim).kill();
        on_with_it();
        cluster.decides();
        cluster.node_mut(victim).restart();
        cluster.settle();

        let victim = cluster.leader_of(round * 4 + 1);
        // Pause it for longer than its lease, while the other nodes keep selling.
        cluster.node(victim).pause();
        others_lead(&cluster, victim);
        cluster.node(victim).go_on();
        on_with_it();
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
    cluster.has_all(&sold);
}

#[test]
fn a_lost_data_centre_is_recovered_from_with_every_acknowledged_grab() {
    let random = Random::from_environment();
    let mut cluster = Cluster::of_four();
    let promotions = cluster.promotions();
    let buyers = buyers(&cluster, "d", &promotions, &random);
    buyers.sell(200);
    let refused = |cluster: &Cluster, dc: &str, why: &str| {
        let recover = json!({"dc": dc});
        let answer = cluster.node(3).post("/v1/cluster/recover", &recover);
        assert_eq!(answer.status, 409, "{answer}");
        assert!(answer.text.contains(why), "{answer}");
    };
    refused(&cluster, "b", "answers");
    refused(&cluster, "x", "x");
    cluster.node_mut(1).kill();
    refused(&cluster, "b", "node 2");
    cluster.decides();
    buyers.sell(100);
    cluster.node_mut(2).kill();
    let began = Instant::now();
    let answer = wait_until(FAILS_OVER_WITHIN, "recovery is taken up", || {
        let recover = json!({"dc": "b"});
        let answer = cluster.node(3).post("/v1/cluster/recover", &recover);
        (answer.status == 200)
            .then(|| answer.json())
            .ok_or_else(|| answer.to_string())
    });
    assert_eq!(answer["incarnation"], 2, "{answer}");
    cluster.decides();
    let decided = began.elapsed();
    buyers.sell(100);
    let (sold, failed) = buyers.stop();
    assert!(failed.is_empty(), "{failed:?}");
    cluster.has_all(&sold);
    // A node from before the recovery is fenced off, and reports that.
    cluster.node_mut(1).launch(false);
    let node = cluster.node(1);
    wait_until(FAILS_OVER_WITHIN, "it knows that it is out", || {
        let answer = node.try_get("/readyz").map_err(|error| error.to_string())?;
        let fenced = answer.status == 503 && answer.text.contains("out of the cluster");
        fenced.then_some(()).ok_or_else(|| answer.to_string())
    });
    refused(&cluster, "b", "");
    println!("a lost data centre: every group decides after {decided:?}");
}

/// The node is started with `--join` and added in the same way as the first time.
#[test]
fn a_node_with_a_new_disk_takes_its_place_again() {
    let random = Random::from_environment();
    let mut cluster = Cluster::of_four();
    let promotions = cluster.promotions();
    let buyers = buyers(&cluster, "d", &promotions, &random);
    for id in [3, 1] {
        buyers.sell(100);
        cluster.node_mut(id).kill();
        buyers.sell(100);
        let lost = cluster.give_up(id);
        cluster.add(id, lost.dc());
        cluster.settle();
    }
    buyers.sell(100);
    let (sold, failed) = buyers.stop();
    assert!(failed.is_empty(), "{failed:?}");
    for id in [2, 4] {
        cluster.node_mut(id).kill();
        cluster.node_mut(id).restart();
        cluster.decides();
    }
    cluster.has_all(&sold);
}

#[test]
fn who_answers_in_another_language_is_not_lost() {
    let mut cluster = Cluster::of_four();
    cluster.node_mut(1).kill();
    cluster.node_mut(2).kill();
    // This behaves like a node with another protocol, or with TLS when the cluster has none.
    let other = TcpListener::bind(cluster.node(1).peer_address()).expect("its port is free");
    let stop = Arc::new(AtomicBool::new(false));
    let is_over = stop.clone();
    let answering = std::thread::spawn(move || {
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
        let answer = recover(json!({"dc": "b"}));
        assert_eq!(answer.status, 409, "{answer}");
        let is_why = answer.text.contains("node 1 is not lost");
        is_why.then_some(()).ok_or_else(|| answer.to_string())
    });
    let forced = recover(json!({"dc": "b", "force": true})).expect(200);
    assert_eq!(forced["incarnation"], 2, "{forced}");
    stop.store(true, Ordering::Relaxed);
    drop(TcpStream::connect(cluster.node(1).peer_address()));
    answering.join().expect("no panic");
}

#[test]
fn a_rolling_restart_fails_no_request_of_a_client_that_repeats() {
    let random = Random::from_environment();
    let mut cluster = Cluster::of_four();
    let promotions = cluster.promotions();
    let buyers = buyers(&cluster, "r", &promotions, &random);
    for id in 1..=4 {
        buyers.sell(100);
        assert!(cluster.node_mut(id).stop_gracefully().success());
        buyers.sell(100);
        cluster.node_mut(id).restart();
        cluster.decides();
    }
    cluster.settle();
    let (sold, failed) = buyers.stop();
    assert!(failed.is_empty(), "{failed:?}");
    cluster.has_all(&sold);
    println!(
        "rolling restart: longest gap of any promotion {:?}",
        worst_gap(&sold).length
    );
}
