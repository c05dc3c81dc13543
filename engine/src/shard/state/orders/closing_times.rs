//! The earliest closing time in each chunk of order slots. The purge skips the chunks in which no
//! order can be past its retention.
//!
//! Invariant: no order in a chunk was closed before the time stored for that chunk. The stored time
//! may be too early, because removing an order does not update it.

use super::Orders;
use crate::ids::UnixMs;
use crate::shard::state::numbers::OrderSlot;

const CHUNK_SLOTS: u32 = 1024;

/// The time of a chunk without closed orders.
const NEVER: UnixMs = UnixMs(u64::MAX);

#[derive(Debug, Clone, Default)]
pub(crate) struct ClosingTimes(Vec<UnixMs>);

impl ClosingTimes {
    pub(crate) fn note(&mut self, slot: OrderSlot, closed_at: UnixMs) {
        let chunk = (slot.0 / CHUNK_SLOTS) as usize;
        if chunk >= self.0.len() {
            self.0.resize(chunk + 1, NEVER);
        }
        self.0[chunk] = self.0[chunk].min(closed_at);
    }
}

impl Orders {
    /// If no order in the chunk of `cursor` has been closed for at least `closed_ms`, returns the
    /// first slot of the next chunk.
    pub(crate) fn skip_retained(&self, cursor: u32, closed_ms: u64, now: UnixMs) -> Option<u32> {
        let chunk = cursor / CHUNK_SLOTS;
        let earliest = self.closing_times.0.get(chunk as usize).copied().unwrap_or(NEVER);
        (now < earliest.plus_ms(closed_ms)).then_some((chunk + 1) * CHUNK_SLOTS)
    }

    /// Recomputes the earliest closing time of the chunks that the purge has just scanned, from
    /// slot `from` to slot `to`. The purge can then skip those chunks until they are due.
    pub(crate) fn update_closing_times(&mut self, from: u32, to: u32, closed_ms: u64, now: UnixMs) {
        let end = self.end();
        let from = if from < end { from } else { 0 };
        for chunk in from / CHUNK_SLOTS..to.div_ceil(CHUNK_SLOTS) {
            let first = chunk * CHUNK_SLOTS;
            if self.skip_retained(first, closed_ms, now).is_none() {
                self.closing_times.0[chunk as usize] = (first..end.min(first + CHUNK_SLOTS))
                    .map(|slot| self.get(OrderSlot(slot)))
                    .filter_map(|order| order.state().closed_at())
                    .min()
                    .unwrap_or(NEVER);
            }
        }
    }
}
