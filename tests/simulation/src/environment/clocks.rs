//! Tracks the bounds of all machines' wall clocks. Each clock may be seconds ahead or behind.
//!
//! Invariant: no node reads a time outside these bounds.

use std::collections::BTreeMap;

use qiang_engine::UnixMs;
use qiang_raft::CLOCK_JUMP_ACCEPTED_AFTER;
use qiang_raft::runtime::Clock;
use tokio::time::Instant;

/// The clocks of a run.
#[derive(Debug)]
pub struct Clocks {
    true_clock: Clock,
    /// Each machine's offset from true time.
    ahead_ms: BTreeMap<u64, i64>,
    /// The latest time that any clock showed before it was last set.
    latest_before: UnixMs,
    /// Earlier offsets, each with the instant when it was replaced.
    former: Vec<(i64, Instant)>,
}

impl Clocks {
    /// Tracks these machines. Their clocks start at true time.
    pub fn new(true_clock: Clock, machines: impl IntoIterator<Item = u64>) -> Self {
        Clocks {
            true_clock,
            ahead_ms: machines.into_iter().map(|machine| (machine, 0)).collect(),
            latest_before: UnixMs(0),
            former: Vec::new(),
        }
    }

    /// Sets a machine's offset, or adds a machine.
    pub fn set(&mut self, machine: u64, ahead_ms: i64) {
        self.latest_before = self.latest();
        let former = self.ahead_ms.insert(machine, ahead_ms);
        self.former.extend(former.zip(Some(Instant::now())));
    }

    /// Removes a machine permanently.
    pub fn forget(&mut self, machine: u64) {
        self.latest_before = self.latest();
        let former = self.ahead_ms.remove(&machine);
        self.former.extend(former.zip(Some(Instant::now())));
    }

    /// The true time.
    pub fn now(&self) -> UnixMs {
        self.true_clock.now()
    }

    /// The latest time that any node may be using or has ever used.
    pub fn latest(&self) -> UnixMs {
        self.time_at_offset(self.offsets_in_use().max()).max(self.latest_before)
    }

    /// The earliest time that any clock shows.
    pub fn earliest(&self) -> UnixMs {
        self.time_at_offset(self.ahead_ms.values().min())
    }

    /// The earliest time that any node may be using.
    pub fn earliest_in_use(&self) -> UnixMs {
        self.time_at_offset(self.offsets_in_use().min())
    }

    /// The clock offsets that a node may be using. They include recently replaced offsets, because
    /// a node accepts a clock jump only after a delay. It may also be paused before it notices the
    /// jump.
    fn offsets_in_use(&self) -> impl Iterator<Item = &i64> {
        let former = self.former.iter();
        let recent = former.filter(|(_, set)| set.elapsed() < 2 * CLOCK_JUMP_ACCEPTED_AFTER);
        recent.map(|(ahead_ms, _)| ahead_ms).chain(self.ahead_ms.values())
    }

    fn time_at_offset(&self, ahead_ms: Option<&i64>) -> UnixMs {
        let ahead_ms = ahead_ms.copied().unwrap_or_default();
        UnixMs(self.now().0.saturating_add_signed(ahead_ms))
    }
}
