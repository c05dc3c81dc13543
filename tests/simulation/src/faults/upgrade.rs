//! A rolling upgrade during other faults. Some machines start with a binary that knows only the
//! previous protocol. The operator sometimes rolls a machine back, without checking whether that is
//! still possible.
//!
//! Invariants:
//! - The older binary gets nothing that it cannot read (`environment::binaries`).
//! - The cluster rejects the older binary only after every machine has run the newer one.
//! - In the end, all machines run the newer binary and use its protocol.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use qiang_engine::protocol;
use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::time::{Instant, sleep};

use super::Faults;
use crate::environment::binaries::{Binaries, PREVIOUS_RELEASE};
use crate::sim::Sim;

/// One in this many runs starts with the older binary.
const UPGRADES_ONE_IN: u32 = 3;

/// The timeout for a healthy cluster to switch to a protocol that all its nodes support.
const SWITCHED_WITHIN: Duration = Duration::from_secs(30);

/// The time that restarted nodes need to compare their clocks. Before the comparison, a leader may
/// distrust a correction of its own clock. After it, the leader closes the promotions that have
/// ended.
const CLOCKS_COMPARED_WITHIN: Duration = Duration::from_secs(2);

/// In some runs, assigns the older binary to the first machine (which bootstraps the cluster) and
/// to some others. Returns whether this is such a run.
pub fn begin_older(sim: &Sim, machines: &[u64]) -> bool {
    if Random.random_range(0..UPGRADES_ONE_IN) != 0 {
        return false;
    }
    let is_older = |id: &u64| *id == machines[0] || Random.random_range(0..2) == 0;
    let older: BTreeSet<u64> = machines.iter().copied().filter(is_older).collect();
    sim.trace.note(format_args!("{older:?} run the release {}", PREVIOUS_RELEASE.name));
    *sim.binaries() = Binaries { never_upgraded: older.clone(), older, has_refused: false };
    true
}

/// Waits until all nodes use the newer protocol and have had time to compare clocks.
pub async fn wait_for_newer_protocol(sim: &Sim) -> Result<(), String> {
    let until = Instant::now() + SWITCHED_WITHIN;
    loop {
        let mut members = sim.members().into_iter();
        let older = members.find(|(_, process)| process.node.protocol_version() < protocol::NEWEST);
        match older {
            None => break,
            Some((id, _)) if Instant::now() >= until => {
                return Err(format!("node {id} never switched to the newer protocol"));
            }
            Some(_) => sleep(Duration::from_millis(100)).await,
        }
    }
    sleep(CLOCKS_COMPARED_WITHIN).await;
    Ok(())
}

impl Faults {
    /// Takes the next step of the upgrade.
    pub(super) fn upgrade_step(&mut self, sim: &Arc<Sim>) {
        let mut processes = sim.processes().into_iter();
        let is_newer_in_use =
            processes.any(|(_, process)| process.node.protocol_version() == protocol::NEWEST);
        let is_raised = is_newer_in_use || sim.binaries().has_refused;
        let ids = || self.machines.iter().map(|(id, _)| *id);
        let left_out = ids().find(|id| sim.binaries().never_upgraded.contains(id));
        if let Some(id) = left_out.filter(|_| is_raised) {
            let trace = &sim.trace;
            trace.violate(format_args!("rollback became impossible before {id} was upgraded"));
        }

        let older: Vec<u64> = ids().filter(|id| sim.binaries().older.contains(id)).collect();
        let id = match Random.random_range(0..10) {
            0..=4 if !older.is_empty() => {
                let id = older[Random.random_range(0..older.len())];
                sim.trace.note(format_args!("{id} is upgraded"));
                sim.binaries().upgrade(id);
                id
            }
            5 => {
                let (id, _) = self.any_machine();
                let suffix = if is_newer_in_use { ", too late" } else { "" };
                sim.trace.note(format_args!("{id} is rolled back{suffix}"));
                sim.binaries().older.insert(id);
                id
            }
            _ => return,
        };

        self.stop_gracefully(sim, id);
    }

    /// Restarts every machine that still has the older binary with the newer one.
    pub(super) fn upgrade_all(&mut self, sim: &Arc<Sim>) {
        let older = sim.binaries().older.clone();
        for id in older {
            sim.binaries().upgrade(id);
            self.crash_for(sim, id, 0);
        }
    }
}
