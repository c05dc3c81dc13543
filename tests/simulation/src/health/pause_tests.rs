//! A starved leader: it pauses again and again, each time for longer than its lease, but too
//! briefly for an election. Every grab must still be granted.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

use super::case::Layout;
use super::tests::idle;
use super::{Run, play_script};
use crate::schedule::grab;
use crate::{seeds, simulated};

const FROZEN: Duration = Duration::from_millis(300);

/// The simulation delays a process's threads for 100 ms after each pause, so a shorter time would
/// test those delays. This is still less than the interval between two no-op entries.
const RUNNING: Duration = Duration::from_millis(240);

/// With this delay, a proposal after a pause usually comes before the lease is renewed.
const LEADER_DELAY: Duration = Duration::from_millis(40);

const GRABS: u32 = 20;

/// The time between two grabs. A simulated queue may have only three places.
const GRAB_INTERVAL: Duration = Duration::from_millis(700);

#[test]
fn a_leader_that_pauses_again_and_again_grants_every_grab() {
    for seed in 1..=seeds(3, 20) {
        let case = idle(Layout::Three, &[]);
        let trace = simulated(seed, play_script(seed, case, sell_while_starved));
        assert!(trace.violation().is_none(), "{trace}");
    }
}

async fn sell_while_starved(run: &Run) -> Result<(), String> {
    run.set_up().await?;
    let sim = &run.sim;
    let process = |id| sim.process(id).expect("it runs");
    let leader = run.look().await.selling_leader().ok_or("no node leads")?;

    for node in run.case.layout.nodes() {
        sim.net.add_delay(leader, *node, LEADER_DELAY);
    }
    let life = process(leader).life;
    tokio::spawn(async move {
        loop {
            life.pause();
            sleep(FROZEN).await;
            life.resume();
            sleep(RUNNING).await;
        }
    });

    let buy = async |(number, node): (u32, &u64)| {
        sleep(GRAB_INTERVAL * number).await;
        let order = format!("starved-{number}");
        grab(&process(*node), &sim.offers[1].id, &order).await.err()
    };
    let nodes = run.case.layout.nodes().iter().cycle();
    let results = join_all((0..GRABS).zip(nodes).map(buy)).await;

    let failures: Vec<String> = results.into_iter().flatten().collect();
    if failures.is_empty() {
        return Ok(());
    }
    Err(format!("a starved leader failed grabs: {failures:?}"))
}
