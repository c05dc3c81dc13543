//! Usage with the time of each grant, so that the units of any recent period can be summed.
//!
//! Invariant: each result depends only on the current set of grants. Old grants are not dropped as
//! time passes. So none is missing after a revert, after the period is made longer, or after the
//! clock is set back.

// Fixed windows would let a buyer get twice the limit around a boundary. A counter that decays
// would change the state without a record.

use std::collections::BTreeMap;
use std::collections::btree_map::{Entry, Range};

use crossbeam::atomic::AtomicCell;

use crate::ids::UnixMs;
use crate::shard::state::numbers::OrderSlot;
use crate::shard::state::size::entries_bytes;

/// Units of one order that were granted at one time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimedUnits {
    pub(crate) at: UnixMs,
    pub(crate) slot: OrderSlot,
    pub(crate) units: u32,
}

/// The grants of each buyer. `B` identifies a buyer, such as a pin or the hash of a key.
#[derive(Debug, Clone)]
pub(crate) struct TimedUsage<B> {
    /// The buyers with just one grant. Most are such, and they need neither of the other tables.
    singles: BTreeMap<B, TimedUnits>,
    totals: BTreeMap<B, Total>,
    /// Units by buyer, time and order slot.
    grants: BTreeMap<(B, UnixMs, OrderSlot), u32>,
}

#[derive(Debug, Default)]
struct Total {
    units: u64,
    /// Caches the last query. The next query then reads only the grants between the old and the new
    /// start of the period. It is atomic only so that several threads can read a shard.
    earlier: AtomicCell<Earlier>,
}

/// The units that were granted before the time `than`, which is in milliseconds of Unix time.
#[derive(Debug, Clone, Copy, Default)]
struct Earlier {
    than: u64,
    units: u64,
}

impl Clone for Total {
    fn clone(&self) -> Self {
        Total { units: self.units, earlier: AtomicCell::new(self.earlier.load()) }
    }
}

impl<B> Default for TimedUsage<B> {
    fn default() -> Self {
        TimedUsage { singles: BTreeMap::new(), totals: BTreeMap::new(), grants: BTreeMap::new() }
    }
}

impl<B: Ord + Copy> TimedUsage<B> {
    /// The number of buyers that have a grant.
    pub(crate) fn buyers(&self) -> usize {
        self.singles.len() + self.totals.len()
    }

    /// Adds a grant, or removes one that was added.
    pub(crate) fn count(&mut self, buyer: B, grant: TimedUnits, add: bool) {
        match self.singles.entry(buyer) {
            Entry::Vacant(entry) if add && !self.totals.contains_key(&buyer) => {
                entry.insert(grant);
            }
            Entry::Vacant(_) => self.count_in_total(buyer, grant, add),
            Entry::Occupied(entry) => {
                // Unless this removes the single grant, the buyer moves to `totals`.
                let single = entry.remove();
                if add || single != grant {
                    self.count_in_total(buyer, single, true);
                    self.count_in_total(buyer, grant, add);
                }
            }
        }
    }

    fn count_in_total(&mut self, buyer: B, grant: TimedUnits, add: bool) {
        let key = (buyer, grant.at, grant.slot);
        let change = if add { 1 } else { -1 } * i64::from(grant.units);
        let changed = |units: u64| {
            units.checked_add_signed(change).expect("only a grant that was added is removed")
        };

        let units = self.grants.entry(key).or_default();
        *units = u32::try_from(changed(u64::from(*units))).expect("a line's units fit 32 bits");
        if *units == 0 {
            self.grants.remove(&key);
        }

        let total = self.totals.entry(buyer).or_default();
        total.units = changed(total.units);
        let mut earlier = total.earlier.take();
        if grant.at.0 < earlier.than {
            earlier.units = changed(earlier.units);
        }
        total.earlier = AtomicCell::new(earlier);
        if total.units == 0 {
            self.totals.remove(&buyer);
        }
    }

    /// The units that a buyer was granted at `start` or later.
    ///
    /// The cached query may be old, for example on a new leader. So this reads two ranges of
    /// grants in turns: the period, and the time between its old and its new start. The shorter
    /// range gives the result.
    pub(crate) fn units_since(&self, buyer: B, start: UnixMs) -> u64 {
        let Some(total) = self.totals.get(&buyer) else {
            return self.single_since(buyer, start).map_or(0, |grant| grant.units.into());
        };

        let Earlier { than, units } = total.earlier.load();
        let key = |at: u64| (buyer, UnixMs(at), OrderSlot::MIN);
        let mut between = self.grants.range(key(than.min(start.0))..key(than.max(start.0)));
        let mut recent = self.grants_since(buyer, start);
        let mut between_units = 0;
        let mut recent_units = 0;

        let units = loop {
            #[cfg(test)]
            crate::shard::state::slab::SLOT_READS.with(|reads| reads.set(reads.get() + 1));
            match (between.next(), recent.next()) {
                (None, _) if than <= start.0 => break units + between_units,
                (None, _) => break units - between_units,
                (_, None) => break total.units - recent_units,
                (Some((_, between)), Some((_, recent))) => {
                    between_units += u64::from(*between);
                    recent_units += u64::from(*recent);
                }
            }
        };

        total.earlier.store(Earlier { than: start.0, units });
        total.units - units
    }

    fn single_since(&self, buyer: B, start: UnixMs) -> Option<&TimedUnits> {
        self.singles.get(&buyer).filter(|grant| grant.at >= start)
    }

    fn grants_since(&self, buyer: B, start: UnixMs) -> Range<'_, (B, UnixMs, OrderSlot), u32> {
        self.grants
            .range((buyer, start, OrderSlot::MIN)..=(buyer, UnixMs(u64::MAX), OrderSlot::MAX))
    }

    /// The order slots of a buyer's grants at `start` or later, newest first. An order appears once
    /// for each of its grants.
    pub(crate) fn slots_since(&self, buyer: B, start: UnixMs) -> impl Iterator<Item = OrderSlot> {
        let single = self.single_since(buyer, start).map(|grant| grant.slot);
        self.grants_since(buyer, start).rev().map(|((.., slot), _)| *slot).chain(single)
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.buyers() == 0 && self.grants.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        entries_bytes::<(B, TimedUnits)>(self.singles.len())
            + entries_bytes::<(B, Total)>(self.totals.len())
            + entries_bytes::<(B, UnixMs, u64)>(self.grants.len())
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::shard::state::slab::SLOT_READS;

    #[test]
    fn a_query_reads_neither_a_long_history_nor_a_long_period() {
        let mut usage = TimedUsage::default();
        for slot in (0..2_000).map(OrderSlot) {
            let (at, units) = (UnixMs(slot.0.into()), 1);
            usage.count((), TimedUnits { at, slot, units }, true);
        }
        let query = |start| {
            let before = SLOT_READS.get();
            let units = usage.units_since((), UnixMs(start));
            (units, SLOT_READS.get() - before)
        };
        assert_eq!(query(2), (1_998, 3));
        assert_eq!(query(1_995), (5, 6));
    }

    proptest! {
        #[test]
        fn any_period_sums_to_a_recount(
            steps in vec((0..3_u8, 0..12_u64, 1..4_u32, any::<Option<usize>>(), 0..13_u64), 0..60),
        ) {
            let mut usage = TimedUsage::default();
            let mut grants: Vec<(u8, TimedUnits)> = Vec::new();
            for (buyer, at, units, removed, start) in steps {
                if let Some(removed) = removed.filter(|_| !grants.is_empty()) {
                    let (buyer, grant) = grants.swap_remove(removed % grants.len());
                    usage.count(buyer, grant, false);
                }
                for slot in (0..units).map(OrderSlot) {
                    let grant = TimedUnits { at: UnixMs(at), slot, units };
                    usage.count(buyer, grant, true);
                    grants.push((buyer, grant));
                }
                let recent = grants.iter().filter(|(of, grant)| *of == buyer && grant.at.0 >= start);
                let recount: u64 = recent.map(|(_, grant)| u64::from(grant.units)).sum();
                prop_assert_eq!(usage.units_since(buyer, UnixMs(start)), recount);
            }
            for (buyer, grant) in grants {
                usage.count(buyer, grant, false);
            }
            prop_assert!(usage.is_empty());
        }
    }
}
