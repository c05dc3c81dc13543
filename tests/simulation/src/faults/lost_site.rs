//! Three zones lose each of their sites in turn, while the workloads run. The site loses its power
//! or its network. Often another site is behind at that moment, so that the third has the only
//! surviving copy of the newest grabs.
//!
//! Invariant: the other two sites sell again without an operator, and the witness does not stay
//! their leader. The checks at the end of the run find any grab that was lost.

use std::sync::Arc;
use std::time::Duration;

use qiang_raft::runtime::Random;
use qiang_raft::{GroupStatus, WITNESS_DC};
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use tokio::time::{Instant, sleep};

use super::{Faults, POLL_INTERVAL};
use crate::checks::invariants::InvariantChecker;
use crate::sim::Sim;

/// The longest time for which a surviving site is cut off before the loss.
const BEHIND_MS_MAX: u64 = 1_000;

/// The time from the loss until a node other than the witness has committed new entries as the
/// leader. It includes the witness's wait before it stands for election.
const SELLS_WITHIN: Duration = Duration::from_secs(6);

/// More entries than an election and a change of leader write by themselves.
const NEW_ENTRIES: u64 = 5;

/// The timeout for a returning site to catch up.
const RETURNS_WITHIN: Duration = Duration::from_secs(20);

impl Faults {
    /// Call it before any other fault, on a cluster with one machine at each site.
    pub async fn lose_each_site(
        &self,
        sim: &Arc<Sim>,
        checker: &mut InvariantChecker,
    ) -> Result<(), String> {
        let mut sites = self.machines.clone();
        sites.shuffle(&mut Random);

        for (lost, dc) in sites {
            let mut others = self.machines.clone();
            others.retain(|(id, _)| *id != lost);
            if let Some((behind, _)) = others.choose(&mut Random).filter(|_| Random.random()) {
                self.cut_site(sim, *behind);
                sleep(Duration::from_millis(Random.random_range(1..BEHIND_MS_MAX))).await;
                sim.net.heal();
            }

            sim.trace.note(format_args!("site {dc} is lost"));
            if Random.random() {
                sim.crash(lost);
            } else {
                self.cut_site(sim, lost);
            }

            others.retain(|(_, dc)| *dc != WITNESS_DC);
            let (lost_at, mut first) = (Instant::now(), None);
            let sells = || {
                let mut statuses = others.iter().filter_map(|(id, _)| sales_status(sim, *id));
                let leader = statuses.find(|it| it.leads && it.has_quorum && it.deciding);
                leader.is_some_and(|it| {
                    it.applied_index >= *first.get_or_insert(it.applied_index) + NEW_ENTRIES
                })
            };
            if !holds_within(sim, checker, SELLS_WITHIN, sells).await {
                return Err(format!("sales did not resume after the loss of site {dc}"));
            }
            let took = lost_at.elapsed();
            sim.trace.note(format_args!("sales have resumed after {took:?}"));

            sim.net.heal();
            sim.start(lost, false).await;
            let applied = |id: u64| sales_status(sim, id).map_or(0, |it| it.applied_index);
            let newest = self.machines.iter().map(|(id, _)| applied(*id)).max();
            let has_returned = || Some(applied(lost)) >= newest;
            if !holds_within(sim, checker, RETURNS_WITHIN, has_returned).await {
                return Err(format!("site {dc} did not catch up after its return"));
            }
        }
        Ok(())
    }

    fn cut_site(&self, sim: &Sim, id: u64) {
        sim.trace.note(format_args!("{id} is cut off"));
        for (other, _) in &self.machines {
            sim.net.cut(id, *other);
            sim.net.cut(*other, id);
        }
    }
}

fn sales_status(sim: &Sim, id: u64) -> Option<GroupStatus> {
    let statuses = sim.process(id)?.node.status().group_statuses();
    statuses.into_iter().next()
}

/// Checks the invariants until `holds` is true. Returns false after the timeout.
async fn holds_within(
    sim: &Arc<Sim>,
    checker: &mut InvariantChecker,
    timeout: Duration,
    mut holds: impl FnMut() -> bool,
) -> bool {
    let until = Instant::now() + timeout;
    while !holds() {
        if Instant::now() >= until {
            return false;
        }
        sleep(POLL_INTERVAL).await;
        checker.check(sim);
    }
    true
}
