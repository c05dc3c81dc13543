//! Admission control: limits the grabs in flight on this node. Beyond the limit, a grab is refused
//! immediately and has no effect.
//!
//! Invariant: admitted grabs never exceed the limit, except that an oversized batch is admitted
//! when nothing else is in flight. Dropping a permit releases its grabs, however the request ends.

use std::sync::atomic::{AtomicU64, Ordering};

use qiang_api::limits::BATCH_GRABS_MAX;

use super::Sale;

/// Adding this to the combined counter increments its upper 32 bits, which count single (non-batch)
/// grabs.
const SINGLE_GRAB_WEIGHT: u64 = 1 << 32;

/// Counts the grabs in flight on this node. The lower 32 bits count all grabs, and the upper 32
/// bits count single grabs.
#[derive(Debug, Default)]
pub(super) struct AdmissionControl {
    /// Boxed to avoid false sharing. All threads write this counter, which would otherwise share a
    /// cache line with fields that they only read.
    in_flight: Box<AtomicU64>,
}

/// A guard that counts admitted grabs as in flight until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct GrabPermit<'a> {
    in_flight: &'a AtomicU64,
    counted: u64,
}

impl Sale {
    /// Admits `grabs` grabs that arrived together, unless that would exceed the limit.
    pub fn admit(&self, grabs: usize) -> Option<GrabPermit<'_>> {
        self.admission.try_acquire(grabs as u64, self.service.grabs_max())
    }

    pub(super) fn would_admit_grab(&self) -> bool {
        self.admission.has_room(self.service.grabs_max())
    }

    pub(crate) fn grabs_in_flight(&self) -> u64 {
        self.admission.in_flight()
    }
}

impl AdmissionControl {
    /// Admits `grabs` grabs, or returns `None` if that would exceed `limit`. Part of the limit is
    /// reserved for batches, so that single grabs cannot starve them.
    fn try_acquire(&self, grabs: u64, limit: u64) -> Option<GrabPermit<'_>> {
        let counted = match grabs {
            1 => SINGLE_GRAB_WEIGHT + 1,
            _ => grabs,
        };

        let add = |in_flight| fits(in_flight, grabs, limit).then(|| in_flight + counted);
        self.in_flight.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(GrabPermit { in_flight: &self.in_flight, counted })
    }

    /// Whether a single grab would be admitted now. This does not write the counter, so threads
    /// that refuse grabs early do not contend for its cache line.
    fn has_room(&self, limit: u64) -> bool {
        fits(self.in_flight.load(Ordering::Relaxed), 1, limit)
    }

    /// The number of grabs in flight.
    fn in_flight(&self) -> u64 {
        self.in_flight.load(Ordering::Relaxed) % SINGLE_GRAB_WEIGHT
    }
}

/// Whether `grabs` more grabs are within the limit, given the value of the combined counter.
fn fits(in_flight: u64, grabs: u64, limit: u64) -> bool {
    let (singles, all) = (in_flight / SINGLE_GRAB_WEIGHT, in_flight % SINGLE_GRAB_WEIGHT);
    let batch_reserve = BATCH_GRABS_MAX as u64;
    let singles_limit = limit - batch_reserve.min(limit.saturating_sub(batch_reserve));

    // With nothing in flight, any batch is admitted. Otherwise an oversized batch could never run.
    (all == 0 || all + grabs <= limit) && (grabs != 1 || singles < singles_limit)
}

impl Drop for GrabPermit<'_> {
    fn drop(&mut self) {
        self.in_flight.fetch_sub(self.counted, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_holds_until_a_permit_is_dropped() {
        let admission = AdmissionControl::default();
        let first = admission.try_acquire(1, 2).unwrap();
        let second = admission.try_acquire(1, 2).unwrap();
        assert!(admission.try_acquire(1, 2).is_none());
        assert!(!admission.has_room(2));
        drop(first);
        assert!(admission.has_room(2));
        let third = admission.try_acquire(1, 2).unwrap();
        assert_eq!(admission.in_flight(), 2);
        drop((second, third));
        assert_eq!(admission.in_flight(), 0);
    }

    #[test]
    fn an_oversized_batch_is_admitted_only_when_idle() {
        let admission = AdmissionControl::default();
        let single = admission.try_acquire(1, 10).unwrap();
        assert!(admission.try_acquire(100, 10).is_none());
        drop(single);
        let batch = admission.try_acquire(100, 10).unwrap();
        assert!(admission.try_acquire(1, 10).is_none());
        drop(batch);
        drop(admission.try_acquire(1, 10).unwrap());
    }

    #[test]
    fn single_grabs_and_batches_do_not_starve_each_other() {
        let admission = AdmissionControl::default();
        let batch_reserve = BATCH_GRABS_MAX as u64;
        let limit = 2 * batch_reserve + 1;
        let batches = [batch_reserve, batch_reserve]
            .map(|grabs| admission.try_acquire(grabs, limit).unwrap());
        let last = admission.try_acquire(1, limit).unwrap();
        assert!(admission.try_acquire(1, limit).is_none());
        drop((batches, last));
        let singles: Vec<_> = (0..limit).map_while(|_| admission.try_acquire(1, limit)).collect();
        assert_eq!(singles.len() as u64, limit - batch_reserve);
        assert!(admission.try_acquire(batch_reserve, limit).is_some());
    }

    #[test]
    fn the_limit_holds_across_threads() {
        let admission = AdmissionControl::default();
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for _ in 0..20_000 {
                        let permit = admission.try_acquire(1, 3);
                        assert!(admission.in_flight() <= 3);
                        drop(permit);
                    }
                });
            }
        });
        assert_eq!(admission.in_flight(), 0);
    }
}
