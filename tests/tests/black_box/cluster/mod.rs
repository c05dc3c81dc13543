//! What can go wrong between and around real nodes: kills, pauses, a lost data centre, a network
//! that is cut, a disk that is full, strangers on the peer port, operators who ask for too much or
//! all at once.
//!
//! Invariant: whatever happens, every acknowledged grab is there afterwards, once; nothing
//! is oversold; and what is refused has changed nothing. The drills print what they
//! measured; no figure is asserted.

mod batches;
mod clocks;
mod failover;
mod founder;
mod full_disk;
mod network_cut;
mod no_majority;
mod numbers;
mod operators;
mod peer_port;
mod peer_tls;
mod slow_link;
mod upgrade;
mod witness;

use qiang_tests::{Buyers, Cluster, Random, Run, binary, run, wait_until};
use serde_json::Value;
use std::process::Command;
use std::time::Duration;

/// How long another leader may take on a machine that is busy with something else, for waiting.
const FAILS_OVER_WITHIN: Duration = Duration::from_secs(30);

/// Between two orders of a buyer: a load that is there all the time, and few enough orders that
/// each can be asked for in the end.
const PACE: Duration = Duration::from_millis(15);

/// How much is on sale: more than any of these tests sells.
const QUANTITY: u64 = 1_000_000;

fn buyers(cluster: &Cluster, name: &str, promotions: &[String], random: &Random) -> Buyers {
    Buyers::start(&cluster.addresses(), name, promotions, 6, PACE, random)
}

/// `qiang ARGUMENTS`, asking the node `id`.
fn qiang(cluster: &Cluster, id: u64, arguments: &[&str]) -> Run {
    run(Command::new(binary())
        .args(arguments)
        .env("QIANG_SERVER", cluster.node(id).http_address())
        .env("NO_COLOR", "1"))
}

/// The groups as node `id` sees them by asking all: the shards' and
/// that of the cluster's own state.
fn groups(cluster: &Cluster, id: u64) -> Vec<Value> {
    let shown = cluster.node(id).get("/v1/cluster").expect(200);
    let mut groups = shown["shards"].as_array().expect("shards").clone();
    groups.push(shown["meta"].clone());
    groups
}

/// Waits until every group is led, with a quorum, by somebody else than
/// `victim`, by the word of the others.
#[track_caller]
fn others_lead(cluster: &Cluster, victim: u64) {
    let asked = cluster.running().find(|node| node.id() != victim);
    let asked = asked.expect("another").id();
    wait_until(FAILS_OVER_WITHIN, "the others lead everything", || {
        let groups = groups(cluster, asked);
        let waits = |group: &&Value| {
            let led = group["leader"]
                .as_u64()
                .is_some_and(|leader| leader != victim);
            !(led && group["has_quorum"] == true)
        };
        let waiting = groups.iter().find(waits);
        waiting.map_or(Ok(()), |group| Err(group.to_string()))
    });
}
