//! What the wall clocks of all machines say together. Each may be seconds
//! ahead of the others or behind them.
//!
//! Invariant: no node reads a time that is earlier or later than is said here.

use std::collections::BTreeMap;

use qiang_engine::UnixMs;
use qiang_raft::CLOCK_JUMP_ACCEPTED_AFTER;
use qiang_raft::runtime::Clock;
use tokio::time::Instant;

/// The clocks of a run.
#[derive(Debug)]
pub struct Clocks {
    right: Clock,
    /// How far each machine's is ahead, in milliseconds.
    ahead_ms: BTreeMap<u64, i64>,
    /// The latest time that one has said before it was set.
    latest_before: UnixMs,
    /// How far clocks were ahead that have been set since, and when that was.
    former: Vec<(i64, Instant)>,
}

impl Clocks {
    /// Those of these machines, all as this one until they are set.
    pub fn new(right: Clock, machines: impl IntoIterator<Item = u64>) -> Self {
        Clocks {
            right,
            ahead_ms: machines.into_iter().map(|machine| (machine, 0)).collect(),
            latest_before: UnixMs(0),
            former: Vec::new(),
        }
    }

    /// The clock of a machine is set, or comes with it.
    pub fn set(&mut self, machine: u64, ahead_ms: i64) {
        self.latest_before = self.latest();
        let former = self.ahead_ms.insert(machine, ahead_ms);
        self.former.extend(former.zip(Some(Instant::now())));
    }

    /// A machine is gone for good, and its clock with it.
    pub fn forget(&mut self, machine: u64) {
        self.latest_before = self.latest();
        let former = self.ahead_ms.remove(&machine);
        self.former.extend(former.zip(Some(Instant::now())));
    }

    /// The true time.
    pub fn now(&self) -> UnixMs {
        self.right.now()
    }

    /// The latest time that a node may go by, or has ever gone by.
    pub fn latest(&self) -> UnixMs {
        self.said(self.believed().max()).max(self.latest_before)
    }

    /// The earliest time that one says.
    pub fn earliest(&self) -> UnixMs {
        self.said(self.ahead_ms.values().min())
    }

    /// The earliest time that a node may go by.
    pub fn earliest_believed(&self) -> UnixMs {
        self.said(self.believed().min())
    }

    /// How far ahead a node may take the time to be: it follows a jump only when that has lasted,
    /// and may stand still before it sees the jump.
    fn believed(&self) -> impl Iterator<Item = &i64> {
        let former = self.former.iter();
        let lately = former.filter(|(_, set)| set.elapsed() < 2 * CLOCK_JUMP_ACCEPTED_AFTER);
        lately
            .map(|(ahead_ms, _)| ahead_ms)
            .chain(self.ahead_ms.values())
    }

    fn said(&self, ahead_ms: Option<&i64>) -> UnixMs {
        let ahead_ms = ahead_ms.copied().unwrap_or_default();
        UnixMs(self.now().0.saturating_add_signed(ahead_ms))
    }
}
