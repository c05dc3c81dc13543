//! Finds the newest orders. Slots are reused, so their sequence says nothing about time.
//!
//! An entry for each order would cost too much memory. So the index has one for each *run*: the
//! orders in one group of slots that were granted within one span of time. A search reads the runs
//! by their latest time, and scans the slots of each.
//!
//! Invariant: every order is counted in exactly one run, and was granted between that run's `first`
//! and `last`. Removing an order does not narrow these times.

use std::collections::BTreeSet;
use std::ops::{Range, RangeBounds};

use smallvec::SmallVec;

use crate::ids::UnixMs;
use crate::shard::state::numbers::OrderSlot;
use crate::shard::state::slot_map::SlotMap;

/// The slots of a group. A larger group saves memory, and takes longer to scan.
const GROUP_SLOTS: u32 = 64;

/// A span lasts about 17 minutes. A quiet shard has a run for each span with an order, and a later
/// page of a search first skips the newer runs of one span.
const SPAN_MS_LOG2: u32 = 20;

/// The typical bytes of the index for each order.
pub(super) const GRANT_TIMES_BYTES: usize = 2;

/// The last millisecond of the span that has `at`.
pub(crate) fn end_of_span(at: UnixMs) -> UnixMs {
    UnixMs(at.0 | ((1 << SPAN_MS_LOG2) - 1))
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Run {
    pub(crate) first: UnixMs,
    pub(crate) last: UnixMs,
    pub(crate) group: u32,
    orders: u32,
}

impl Run {
    /// The slots of the run's group. Some may be free, or belong to other runs.
    pub(crate) fn slots(&self) -> Range<u32> {
        let first = self.group * GROUP_SLOTS;
        first..first + GROUP_SLOTS
    }

    /// Whether an order of the run's group with this time belongs to the run.
    pub(crate) fn has(&self, granted_at: UnixMs) -> bool {
        end_of_span(granted_at) == end_of_span(self.last)
    }
}

#[derive(Debug, Clone)]
pub(crate) struct GrantTimes {
    by_group: SlotMap<u32, SmallVec<Run, 1>>,
    /// The `last` and the `group` of each run.
    by_last: BTreeSet<(UnixMs, u32)>,
}

impl GrantTimes {
    pub(super) fn new() -> Self {
        GrantTimes { by_group: SlotMap::new(), by_last: BTreeSet::new() }
    }

    /// The orders of a batch have the same time, so most of them leave the tree alone.
    #[inline]
    pub(super) fn add(&mut self, slot: OrderSlot, granted_at: UnixMs) {
        let group = slot.0 / GROUP_SLOTS;
        let run = self
            .by_group
            .get_mut(group)
            .and_then(|runs| runs.iter_mut().find(|run| run.has(granted_at)));
        let Some(run) = run else {
            return self.start_run(group, granted_at);
        };

        run.orders += 1;
        run.first = run.first.min(granted_at);
        if granted_at > run.last {
            self.by_last.remove(&(run.last, group));
            self.by_last.insert((granted_at, group));
            run.last = granted_at;
        }
    }

    fn start_run(&mut self, group: u32, granted_at: UnixMs) {
        let mut runs = self.by_group.remove(group).unwrap_or_default();
        runs.push(Run { first: granted_at, last: granted_at, group, orders: 1 });
        self.by_group.insert(group, runs);
        self.by_last.insert((granted_at, group));
    }

    pub(super) fn remove(&mut self, slot: OrderSlot, granted_at: UnixMs) {
        let group = slot.0 / GROUP_SLOTS;
        let runs = self.by_group.get_mut(group).expect("an order has a run");
        let at = runs.iter().position(|run| run.has(granted_at)).expect("an order has a run");

        runs[at].orders -= 1;
        if runs[at].orders == 0 {
            self.by_last.remove(&(runs.swap_remove(at).last, group));
        }
        if runs.is_empty() {
            self.by_group.remove(group);
        }
    }

    /// The runs whose `last` and `group` are in `keys`, from the highest key down.
    pub(crate) fn runs(&self, keys: impl RangeBounds<(UnixMs, u32)>) -> impl Iterator<Item = Run> {
        self.by_last.range(keys).rev().map(|(last, group)| {
            let mut runs_of_group = self.by_group.get(*group).into_iter().flatten();
            *runs_of_group.find(|run| run.has(*last)).expect("a key has a run")
        })
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.by_last.is_empty() && self.by_group.len() == 0
    }
}
