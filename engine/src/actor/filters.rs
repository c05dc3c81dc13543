//! Keeps the [filters](crate::key_filter) in proportion to the orders there are. Nothing can be
//! taken out of a filter: once most of its keys are of forgotten orders, another is made beside
//! it, bite by bite. Every replica does so by itself.
//!
//! Invariant: the filters in use know every order that is committed or pending.

use super::Actor;
use crate::batch::Tag;
use crate::ids::Place;
use crate::key_filter::{FIRST_KEYS, Filters};

/// Keys for each order beyond which filters are renewed: twice an id, a pin and an address.
const KEYS_PER_ORDER_MAX: u64 = 6;

/// Slots that a renewal looks at for each key that it gets rid of, at most: after a large sale most
/// slots are empty.
const SLOTS_PER_KEY_MAX: u64 = 4;

/// Slots of one bite: about as much work as a turn with some hundred grabs.
const BITE_SLOTS: u32 = 1024;

/// Filters in the making.
#[derive(Debug)]
pub(super) struct Renewal {
    filters: Filters,
    /// The shard and the slot to go on with.
    shard: usize,
    slot: u32,
    /// The newest batch that was pending at the last bite. It may have forgotten orders, which are
    /// there for everybody else until it is committed.
    waits_for: Option<Tag>,
}

impl<R> Actor<R> {
    /// Has those who refuse early know of every order there is.
    pub(super) fn show_orders(&mut self) {
        self.renewal = None;
        for (place, shard) in (0..).map(Place).zip(&mut self.replica.shards) {
            shard.show_orders(&self.met, place);
        }
    }

    /// One bite of renewing the filters, if they need it. The host calls it between turns.
    pub fn renew_filters(&mut self) {
        let Some(mut renewal) = self.renewal.take().or_else(|| self.begin_renewal()) else {
            return;
        };
        let mut pending = self.pending.iter().map(|pending| pending.me);
        if let Some(shard) = self.replica.shards.get(renewal.shard) {
            let end = shard.order_slots().min(renewal.slot + BITE_SLOTS);
            shard.tell_next_filters(renewal.slot..end);
            renewal.slot = end;
            if end == shard.order_slots() {
                (renewal.shard, renewal.slot) = (renewal.shard + 1, 0);
            }
            renewal.waits_for = pending.next_back();
        } else if pending.all(|tag| Some(tag) != renewal.waits_for) {
            self.met.replace(renewal.filters);
            for shard in &mut self.replica.shards {
                shard.use_next_filters();
            }
            return;
        }
        self.renewal = Some(renewal);
    }

    fn begin_renewal(&mut self) -> Option<Renewal> {
        let allowed = self.replica.shards.iter().map(|shard| {
            KEYS_PER_ORDER_MAX * shard.order_count() as u64
                + u64::from(shard.order_slots()) / SLOTS_PER_KEY_MAX
        });
        if self.met.filters().keys() <= FIRST_KEYS + allowed.sum::<u64>() {
            return None;
        }
        let filters = self.met.empty_filters();
        for (place, shard) in (0..).map(Place).zip(&mut self.replica.shards) {
            shard.begin_next_filters(&filters, place);
        }
        Some(Renewal {
            filters,
            shard: 0,
            slot: 0,
            waits_for: None,
        })
    }
}
