//! A starved leader: it pauses again and again, each time for longer than its lease, but too
//! briefly for an election.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

use super::case::Layout;
use super::tests::idle;
use super::{Run, play_script};
use crate::schedule::grab;
use crate::{seeds, simulated};

/// For how many milliseconds the leader is frozen, and then runs.
const RHYTHMS: [(u64, u64); 3] = [(300, 100), (400, 100), (400, 200)];

const GRABS: u32 = 20;

/// The time between two grabs. A simulated queue may have only three places.
const GRAB_INTERVAL: Duration = Duration::from_millis(700);

#[test]
fn a_leader_that_pauses_again_and_again_grants_every_grab() {
    let layouts: &[Layout] = seeds(&[Layout::Three], &[Layout::Three, Layout::Four]);
    for seed in 1..=seeds(1, 20) {
        for &layout in layouts {
            for rhythm in RHYTHMS {
                let script = async |run: &Run| sell_while_starved(run, rhythm).await;
                let trace = simulated(seed, play_script(seed, idle(layout, &[]), script));
                assert!(trace.violation().is_none(), "{trace}");
            }
        }
    }
}

async fn sell_while_starved(run: &Run, (frozen_ms, running_ms): (u64, u64)) -> Result<(), String> {
    run.set_up().await?;
    let sim = &run.sim;
    let process = |id| sim.process(id).expect("it runs");
    let leader = run.look().await.selling_leader().ok_or("no node leads")?;
    let life = process(leader).life;
    tokio::spawn(async move {
        loop {
            life.pause();
            sleep(Duration::from_millis(frozen_ms)).await;
            life.resume();
            sleep(Duration::from_millis(running_ms)).await;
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
    Err(format!(
        "{} of {GRABS} grabs failed while the leader ran for {running_ms} ms after each pause of \
         {frozen_ms} ms: {failures:?}",
        failures.len()
    ))
}
