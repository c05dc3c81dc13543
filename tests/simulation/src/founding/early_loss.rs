//! A data centre is lost at the moment when the other one's founders first report ready.
//!
//! Invariant: ready nodes can be recovered.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::host::Host;
use super::{Deployment, SETTLE_WITHIN};
use crate::environment::machine::Process;
use crate::environment::net::Net;
use crate::scenario::home;
use crate::trace::Trace;

fn is_ready(host: &Host) -> bool {
    host.process().is_some_and(|process| {
        let report = process.node.status().report();
        report.catching_up.is_none() && report.groups.iter().all(|it| it.has_quorum)
    })
}

async fn play(seed: u64) {
    let home = home();
    let trace = Trace::new(seed, home.path());
    let peers = (1..=4).map(Net::name).collect();
    let Deployment { mut hosts, site, .. } = Deployment::of(&trace, home.path(), 4, peers, 4);
    for host in &mut hosts {
        site.net.publish(host.number);
        host.start();
    }
    // Hosts with even numbers are in data centre b.
    let becomes_ready = async {
        while !(is_ready(&hosts[1]) && is_ready(&hosts[3])) {
            sleep(Duration::from_millis(2)).await;
        }
    };
    timeout(SETTLE_WITHIN, becomes_ready).await.unwrap();
    hosts[0].crash();
    hosts[2].crash();
    sleep(Duration::from_secs(1)).await;
    let Process { life, node, .. } = hosts[1].process().unwrap();
    let recovered = life.spawn(async move { node.admin().recover("b", &[], false).await });
    assert_eq!(recovered.await.unwrap().err(), None, "seed {seed}");
    hosts.iter_mut().for_each(Host::crash);
}

#[test]
fn founders_that_have_been_ready_can_be_recovered() {
    for seed in 1..=6 {
        crate::simulated(seed, play(seed));
    }
}
