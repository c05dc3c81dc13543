//! Three runs in which disks fail: `hanging` stops one disk, `slow` holds elections on slow ones,
//! and `rolled_back` resets disks to snapshots. Buyers are active meanwhile. Each run covers four
//! nodes, a primary, a spare learner, five nodes and three nodes.
//!
//! Invariant: at most one node has a lease, and after the repair all replicas agree and have every
//! granted order.

mod buyers;
pub mod hanging;
pub mod rolled_back;
pub mod slow;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use qiang_raft::{ClusterChange, WITNESS_DC};
use tokio::time::sleep;

use self::buyers::Buyers;
use crate::checks::invariants::InvariantChecker;
use crate::environment::machine::{Process, any_speed};
use crate::environment::retention::Retention;
use crate::scenario::{form, grow, home, join, settle};
use crate::sim::Sim;
use crate::trace::Trace;

const WITNESS: u64 = 5;

/// The time between two checks of the invariants.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Node 1 leads at first in each layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Layout {
    /// Nodes 1 and 2 in site a, and nodes 3 and 4 in site b.
    Four,
    /// The same, with site a as the primary. Node 4 is a learner.
    Primary,
    /// Four nodes, and the learner 6 in site b.
    Spare,
    /// Four nodes, and the witness 5.
    Five,
    /// Node 1 in site a, node 3 in site b, and the witness 5.
    Three,
}

/// A cluster that sells.
struct Run {
    sim: Arc<Sim>,
    buyers: Buyers,
    checker: InvariantChecker,
    /// Whether the cluster has reported replicas that differ, which no repair of disks can mend.
    needs_operator: bool,
}

/// Starts a cluster with buyers, runs `faults` on it, and then repairs all disks.
async fn play(
    seed: u64,
    layout: Layout,
    faults: impl AsyncFnOnce(&mut Run) -> Result<(), String>,
) -> Trace {
    let home = home();
    let trace = Trace::new(seed, home.path());
    let sim = Sim::new(trace, home.path(), Retention::long(), |_| any_speed());
    let played = async {
        set_up(&sim, layout).await?;
        let mut run = Run {
            buyers: Buyers::start(&sim).await?,
            sim: sim.clone(),
            checker: InvariantChecker::default(),
            needs_operator: false,
        };
        faults(&mut run).await?;
        if run.needs_operator { Ok(()) } else { run.repair().await }
    };
    if let Err(why) = played.await {
        sim.trace.violate(why);
    }
    sim.crash_all();
    sim.trace.clone()
}

async fn set_up(sim: &Arc<Sim>, layout: Layout) -> Result<(), String> {
    if layout == Layout::Three {
        sim.start(1, true).await;
        join(sim, 1, (3, "b")).await?;
    } else {
        form(sim).await?;
    }
    match layout {
        Layout::Four => {}
        Layout::Primary => {
            let Process { life, node, .. } = sim.process(1).ok_or("node 1 does not run")?;
            let set = async move { node.admin().set_primary(Some("a".to_owned()), None).await };
            let set = life.spawn(set).await.expect("it is not killed");
            set.map_err(|why| format!("no primary was set: {why:?}"))?;
        }
        Layout::Spare => grow(sim, 1, [(6, "b")]).await?,
        Layout::Five | Layout::Three => grow(sim, 1, [(WITNESS, WITNESS_DC)]).await?,
    }
    settle(sim, &mut InvariantChecker::default()).await
}

impl Run {
    /// Waits for a moment, and checks the invariants.
    async fn step(&mut self) -> Result<(), String> {
        sleep(POLL_INTERVAL).await;
        self.checker.check(&self.sim);
        self.sim.trace.violation().map_or(Ok(()), Err)
    }

    async fn pass(&mut self, time: Duration) -> Result<(), String> {
        for _ in 0..time.as_millis() / POLL_INTERVAL.as_millis() {
            self.step().await?;
        }
        Ok(())
    }

    /// The node that leads a group with a quorum. `group` is a shard's number, or `meta`.
    fn leader_of(&self, group: &str) -> Option<u64> {
        self.sim.processes().into_iter().find_map(|(id, process)| {
            let mut statuses = process.node.status().group_statuses().into_iter();
            let leads = statuses.any(|it| it.group == group && it.leads && it.has_quorum);
            leads.then_some(id)
        })
    }

    /// Asks node 1 to hand its leadership to `node_id`.
    async fn move_leader(&self, node_id: u64) -> Result<(), String> {
        let Process { life, node, .. } = self.sim.process(1).ok_or("node 1 does not run")?;
        let change = ClusterChange::Lead { node_id };
        let change = async move { node.admin().change_cluster(change).await };
        let changed = life.spawn(change).await.expect("it is not killed");
        let refused = |why| format!("the leader was not moved: {why:?}");
        changed.map(drop).map_err(refused)
    }

    async fn repair(&mut self) -> Result<(), String> {
        self.sim.trace.note("the disks are repaired");
        for id in self.sim.machines() {
            self.sim.stall_disk(id, Duration::ZERO);
        }
        self.sim.set_stopping(true);
        settle(&self.sim, &mut self.checker).await?;
        self.buyers.check_none_is_lost().await
    }
}
