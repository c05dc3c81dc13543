//! The disks of one data centre hang during an upgrade. A leader without the nodes' health reports
//! notices that outage only by the loss of its quorum, so newer followers must leave it soon.

use std::time::Duration;

use qiang_engine::protocol;
use tokio::time::sleep;

use super::{Leader, grab};
use crate::environment::binaries::{Binaries, RELEASES};
use crate::environment::machine::any_speed;
use crate::environment::retention::Retention;
use crate::scenario::{create_offers, form, home};
use crate::sim::Sim;
use crate::simulated;
use crate::trace::Trace;

/// More than two leases, and less than the timeout of a grab.
const HANG: Duration = Duration::from_secs(3);

/// Whether node 1 has its quorum after the disks of nodes 3 and 4 have hung for [`HANG`].
async fn keeps_quorum(binaries: Binaries) -> Result<bool, String> {
    let home = home();
    let trace = Trace::new(1, home.path());
    let sim = Sim::new(trace, home.path(), Retention::long(), |_| any_speed());
    *sim.binaries() = binaries;
    form(&sim).await?;
    create_offers(&sim).await?;
    let leader = Leader::of(&sim, &sim.offers[1].id).await?;
    assert_eq!(leader.id, 1);
    for id in [3, 4] {
        sim.stall_disk(id, Duration::MAX);
    }
    let (process, promotion) = (leader.process.clone(), leader.promotion.clone());
    tokio::spawn(async move { grab(&process, &promotion, "stalled").await });
    sleep(HANG).await;
    let has_quorum = leader.status().has_quorum;
    sim.crash_all();
    sim.trace.violation().map_or(Ok(has_quorum), Err)
}

#[test]
fn only_an_older_leader_loses_its_quorum_when_syncs_take_seconds() {
    let mut releases = RELEASES.iter();
    let mixed = Binaries {
        release: releases.find(|release| release.protocol < protocol::NODE_HEALTH),
        older: [1, 2].into(),
        ..Binaries::default()
    };
    assert_eq!(simulated(1, keeps_quorum(mixed)), Ok(false));
    assert_eq!(simulated(1, keeps_quorum(Binaries::default())), Ok(true));
}
