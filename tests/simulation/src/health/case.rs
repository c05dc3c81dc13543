//! What a run tests: a layout, whether buyers are active, and the faults.

use std::time::Duration;

use qiang_raft::runtime::Random;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};

use crate::sim::Sim;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// Nodes 1 and 2 in site a, and nodes 3 and 4 in site b.
    Four,
    /// The same, with site a as the primary.
    Primary { timeout_ms: u64 },
    /// The same, with the witness 5.
    Five,
    /// Node 1 in site a, node 3 in site b, and the witness 5.
    Three,
}

impl Layout {
    pub fn nodes(self) -> &'static [u64] {
        match self {
            Layout::Four | Layout::Primary { .. } => &[1, 2, 3, 4],
            Layout::Five => &[1, 2, 3, 4, 5],
            Layout::Three => &[1, 3, 5],
        }
    }

    /// The primary's timeout, or zero.
    pub fn timeout(self) -> Duration {
        match self {
            Layout::Primary { timeout_ms } => Duration::from_millis(timeout_ms),
            _ => Duration::ZERO,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// No sync of this node ends.
    Hangs(u64),
    /// Each sync of this node takes that much longer.
    Slow(u64, Duration),
    /// Nothing that the first node sends reaches the second.
    Cut(u64, u64),
    ShardsStop(u64),
    Down(u64),
}

impl Fault {
    pub fn node(self) -> u64 {
        match self {
            Fault::Hangs(id)
            | Fault::Slow(id, _)
            | Fault::Cut(id, _)
            | Fault::ShardsStop(id)
            | Fault::Down(id) => id,
        }
    }

    pub fn inject(self, sim: &Sim) {
        match self {
            Fault::Hangs(id) => sim.stall_disk(id, Duration::MAX),
            Fault::Slow(id, by) => sim.stall_disk(id, by),
            Fault::Cut(from, to) => sim.net.cut(from, to),
            Fault::ShardsStop(id) => {
                let process = sim.process(id).expect("each node has one fault");
                process.node.stop_simulated_shards();
            }
            Fault::Down(id) => sim.crash(id),
        }
    }

    pub async fn repair(self, sim: &Sim) {
        match self {
            Fault::Hangs(id) | Fault::Slow(id, _) => sim.stall_disk(id, Duration::ZERO),
            Fault::Cut(..) => {
                sim.net.heal();
            }
            Fault::ShardsStop(id) | Fault::Down(id) => {
                sim.crash(id);
                sim.start(id, false).await;
            }
        }
    }

    fn any_of(id: u64, nodes: &[u64]) -> Self {
        let slow = |ms: std::ops::Range<u64>| Duration::from_millis(Random.random_range(ms));
        let others: Vec<u64> = nodes.iter().copied().filter(|it| *it != id).collect();
        match Random.random_range(0..10) {
            0..=2 => Fault::Hangs(id),
            // Around the limit of what an election tolerates.
            3 => Fault::Slow(id, slow(20..200)),
            4 => Fault::Slow(id, slow(200..2_500)),
            5 => Fault::Slow(id, slow(2_500..9_500)),
            6 | 7 => Fault::Cut(id, *others.choose(&mut Random).expect("a second node")),
            8 => Fault::ShardsStop(id),
            _ => Fault::Down(id),
        }
    }
}

#[derive(Debug, Clone)]
pub struct Case {
    pub layout: Layout,
    pub is_loaded: bool,
    /// Whether an operator has drained the node of the first fault.
    pub drains: bool,
    /// They begin together, each on another node. Node 1 leads, unless it is drained.
    pub faults: Vec<Fault>,
    /// Whether the run goes on until the faults are repaired, which takes twice as long.
    pub repairs: bool,
}

impl Case {
    /// Any eight consecutive seeds cover all layouts, idle and under load.
    pub fn of(seed: u64) -> Self {
        // The longer timeout outlasts the time in which the status must report the wait.
        let timeouts_ms = [1_000, 2_000, 5_000, 20_000];
        let timeout_ms = *timeouts_ms.choose(&mut Random).expect("a timeout");
        let layout = match seed % 4 {
            0 => Layout::Four,
            1 => Layout::Primary { timeout_ms },
            2 => Layout::Five,
            _ => Layout::Three,
        };

        let mut nodes = layout.nodes().to_vec();
        nodes.shuffle(&mut Random);
        let any = |count| {
            let faulty = nodes.iter().take(count);
            faulty.map(|id| Fault::any_of(*id, &nodes)).collect()
        };
        let faults = match Random.random_range(0..14) {
            0 => nodes.iter().copied().map(Fault::Hangs).collect(),
            1 | 2 => any(3),
            3..=7 => any(2),
            8..=11 => any(1),
            // Few other faults leave a restart safe.
            _ => {
                let by = Duration::from_millis(Random.random_range(20..120));
                let slow = nodes.iter().take(Random.random_range(1..=nodes.len()));
                slow.map(|id| Fault::Slow(*id, by)).collect()
            }
        };

        Case {
            layout,
            is_loaded: seed & 4 != 0,
            drains: Random.random_range(0..5) == 0 && nodes[0] != super::WITNESS,
            faults,
            repairs: Random.random_range(0..4) == 0,
        }
    }

    /// The nodes whose disks hang.
    pub fn hanging(&self) -> Vec<u64> {
        let hanging = self.faults.iter().filter(|it| matches!(it, Fault::Hangs(_)));
        hanging.map(|fault| fault.node()).collect()
    }

    /// Whether disks hang, and nothing else is wrong.
    pub fn has_only_hanging_disks(&self) -> bool {
        self.hanging().len() == self.faults.len()
    }
}
