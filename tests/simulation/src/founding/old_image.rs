//! A member's machine is replaced from an image whose binary lacks the cluster's protocol.
//!
//! Invariant: the old binary is refused before its predecessor is removed.

use std::time::Duration;

use qiang_engine::protocol::{NEWEST, OLDEST};
use tokio::time::sleep;

use super::Deployment;
use super::host::Host;
use crate::environment::net::Net;
use crate::scenario::home;
use crate::trace::Trace;

/// A member can be replaced after 10 s without contact.
const REPLACED_WITHIN: Duration = Duration::from_secs(20);

async fn play(seed: u64) {
    let home = home();
    let trace = Trace::new(seed, home.path());
    let peers = (1..=4).map(Net::name).collect();
    let mut deployment = Deployment::of(&trace, home.path(), 4, peers, 4);
    deployment.settle().await.unwrap();
    let member = deployment.hosts[0].process().unwrap();
    let members_before = member.node.cluster().nodes;

    let replaced = &mut deployment.hosts[3];
    replaced.lose_volume();
    replaced.settings.protocols = OLDEST..=NEWEST - 1;
    replaced.start();
    sleep(REPLACED_WITHIN).await;

    assert_eq!(member.node.cluster().nodes, members_before);
    let why = replaced.status();
    let versions = format!("up to {}, and the cluster uses protocol {NEWEST}", NEWEST - 1);
    assert!(why.contains(&versions), "{why}");

    replaced.crash();
    replaced.settings.protocols = OLDEST..=NEWEST;
    deployment.settle().await.unwrap();
    deployment.hosts.iter_mut().for_each(Host::crash);
}

#[test]
fn an_old_binary_is_refused_and_is_admitted_once_it_is_upgraded() {
    crate::simulated(1, play(1));
}
