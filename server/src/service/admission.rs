//! The bound on grabs in flight on this node: past it a grab is refused at
//! once, before anything is done.
//!
//! Invariant: the grabs let in never exceed the bound, except for one batch larger than
//! it when nothing else is in flight; what was let in leaves when its permit is
//! dropped, however the request ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Most grabs in one batch (the public contract).
pub(crate) const BATCH_GRABS_MAX: usize = 8192;

/// What a grab that came alone counts beside one of a batch.
const SINGLE_GRAB_WEIGHT: u64 = 1 << 32;

/// Counts the grabs in flight on this node: all in the lower half, and in the upper half those that
/// came alone.
#[derive(Debug, Clone, Default)]
pub(crate) struct AdmissionControl {
    in_flight: Arc<AtomicU64>,
}

/// The right to have so many grabs in flight, until it is dropped.
#[derive(Debug)]
#[must_use]
pub(crate) struct GrabPermit<'a> {
    in_flight: &'a AtomicU64,
    counted: u64,
}

impl AdmissionControl {
    /// Lets `grabs` in under a bound of `limit`; `None` when they would pass it. Those that come
    /// alone leave room for a batch, which would never find any beside them.
    pub(crate) fn try_acquire(&self, grabs: u64, limit: u64) -> Option<GrabPermit<'_>> {
        let batch_reserve = BATCH_GRABS_MAX as u64;
        let (counted, singles_limit) = match grabs {
            1 => (
                SINGLE_GRAB_WEIGHT + 1,
                limit - batch_reserve.min(limit.saturating_sub(batch_reserve)),
            ),
            _ => (grabs, u64::MAX),
        };
        let mut now = self.in_flight.load(Ordering::Relaxed);
        loop {
            let (singles, all) = (now / SINGLE_GRAB_WEIGHT, now % SINGLE_GRAB_WEIGHT);
            // A batch larger than the bound could otherwise never be served.
            if all > 0 && all + grabs > limit || singles >= singles_limit {
                return None;
            }
            match self.in_flight.compare_exchange_weak(
                now,
                now + counted,
                Ordering::Relaxed,
                Ordering::Relaxed,
            ) {
                Ok(_) => break,
                Err(seen) => now = seen,
            }
        }
        Some(GrabPermit {
            in_flight: &self.in_flight,
            counted,
        })
    }

    /// Grabs in flight just now.
    pub(crate) fn in_flight(&self) -> u64 {
        self.in_flight.load(Ordering::Relaxed) % SINGLE_GRAB_WEIGHT
    }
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
    fn the_bound_holds_until_a_permit_is_dropped() {
        let admission = AdmissionControl::default();
        let first = admission.try_acquire(1, 2).unwrap();
        let second = admission.try_acquire(1, 2).unwrap();
        assert!(admission.try_acquire(1, 2).is_none());
        drop(first);
        let third = admission.try_acquire(1, 2).unwrap();
        assert_eq!(admission.in_flight(), 2);
        drop((second, third));
        assert_eq!(admission.in_flight(), 0);
    }

    #[test]
    fn a_batch_larger_than_the_bound_goes_alone() {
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
    fn those_that_come_alone_and_batches_keep_each_other_some_room() {
        let admission = AdmissionControl::default();
        let batch_reserve = BATCH_GRABS_MAX as u64;
        let limit = 2 * batch_reserve + 1;
        let batches = [batch_reserve, batch_reserve]
            .map(|grabs| admission.try_acquire(grabs, limit).unwrap());
        let last = admission.try_acquire(1, limit).unwrap();
        assert!(admission.try_acquire(1, limit).is_none());
        drop((batches, last));
        let singles: Vec<_> = (0..limit)
            .map_while(|_| admission.try_acquire(1, limit))
            .collect();
        assert_eq!(singles.len() as u64, limit - batch_reserve);
        assert!(admission.try_acquire(batch_reserve, limit).is_some());
    }

    #[test]
    fn threads_together_keep_the_bound() {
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
