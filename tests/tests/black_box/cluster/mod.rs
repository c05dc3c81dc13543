//! Faults in a cluster of real nodes: kills, pauses, the loss of a data centre, network partitions,
//! full disks, unknown clients on the peer port, and invalid or concurrent admin operations.
//!
//! Invariant: afterwards every acknowledged grab exists exactly once, every acknowledged settle
//! stays as it was, nothing is oversold, and rejected requests have changed nothing. The tests
//! print their timings but do not assert them.

mod audit;
mod batches;
mod changes;
mod clocks;
mod copied_disks;
mod discovery;
mod divergence;
mod erasure;
mod event_log;
mod failover;
mod fair_sales;
mod founder;
mod full_disk;
mod network_cut;
mod no_majority;
mod node_ids;
mod operators;
mod peer_port;
mod peer_tls;
mod pool_members;
mod primary;
mod redundancy;
mod restored;
mod reused_term;
mod slow_link;
mod take_over;
mod upgrade;
mod witness;

use qiang_tests::{Buyers, Cluster, Random, Run, binary, run, wait_until};
use serde_json::Value;
use std::process::Command;
use std::time::Duration;

/// The timeout for a failover on a busy machine.
const FAILS_OVER_WITHIN: Duration = Duration::from_secs(30);

/// The pause between one buyer's requests. It gives continuous load, but few enough orders to
/// verify them all at the end.
const PACE: Duration = Duration::from_millis(15);

/// More stock than any of these tests sells.
const QUANTITY: u64 = 1_000_000;

fn buyers(cluster: &Cluster, name: &str, promotions: &[String], random: &Random) -> Buyers {
    Buyers::start(&cluster.addresses(), name, promotions, 6, PACE, random)
}

/// Runs `qiang ARGUMENTS` against node `id`.
fn qiang(cluster: &Cluster, id: u64, arguments: &[&str]) -> Run {
    run(Command::new(binary())
        .args(arguments)
        .env("QIANG_SERVER", cluster.node(id).http_address())
        .env("NO_COLOR", "1"))
}

/// The status of every shard and of the `meta` group, as node `id` collects it from all nodes.
fn groups(cluster: &Cluster, id: u64) -> Vec<Value> {
    let shown = cluster.node(id).get("/v1/cluster").expect(200);
    let mut groups = shown["shards"].as_array().expect("shards").clone();
    groups.push(shown["meta"].clone());
    groups
}

/// Waits until another node reports that every group has a quorum and a leader other than `victim`.
#[track_caller]
fn wait_for_failover(cluster: &Cluster, victim: u64) {
    let observer = cluster.running().find(|node| node.id() != victim);
    let observer = observer.expect("another").id();
    wait_until(FAILS_OVER_WITHIN, "other nodes lead every group", || {
        let groups = groups(cluster, observer);
        let waits = |group: &&Value| {
            let led = group["leader"].as_u64().is_some_and(|leader| leader != victim);
            !(led && group["has_quorum"] == true)
        };
        let waiting = groups.iter().find(waits);
        waiting.map_or(Ok(()), |group| Err(group.to_string()))
    });
}
