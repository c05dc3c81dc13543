//! Buffers refusal counts until the recorder collects them. Each thread has its own buffer, and
//! only the recorder competes for its lock.
//!
//! Invariant: a buffer contains only ids of existing promotions, whatever ids clients send.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use qiang_engine::{PromotionId, Refusal, UnixMs};
use serde::{Deserialize, Serialize};

use super::kind::{CountKind, RefusalReason};
use super::series::{Series, second_of};
use crate::striped::Striped;

/// Once a buffer has this many buckets, further refusals are counted only in the overall total, not
/// per promotion. This happens only if the recorder is blocked on disk IO.
const CELLS_MAX: usize = 1 << 18;

/// Once it has this many, further refusals are not counted. The disk has then hung for hours.
const CELLS_WITH_TOTALS_MAX: usize = 2 * CELLS_MAX;

/// One thread's counts since the recorder last collected them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct RefusalCounts {
    /// A B-tree, because a hash table would block an event loop whenever it doubled.
    pub(super) named: BTreeMap<PromotionId, Series>,
    /// Refusals not attributed to a promotion.
    pub(super) unnamed: Series,
    #[serde(skip)]
    cells: usize,
}

#[derive(Debug, Default)]
pub(super) struct Refusals {
    tallies: Striped<Mutex<RefusalCounts>>,
}

impl Refusals {
    /// Counts a refused grab.
    pub(super) fn count(&self, refusal: &Refusal, at: UnixMs) {
        let Some(reason) = RefusalReason::of(refusal) else {
            return;
        };

        let id = match refusal {
            Refusal::Rejected(rejection) if reason != RefusalReason::PromotionNotFound => {
                rejection.promotion_id.as_ref()
            }
            _ => None,
        };

        let add = |series: &mut Series| series.add(second_of(at), CountKind::Refused(reason), 1);
        let tally = &mut *lock(self.tallies.local());
        if tally.cells >= CELLS_WITH_TOTALS_MAX {
            return;
        }

        let id = if tally.cells < CELLS_MAX { id } else { None };
        tally.cells += match id {
            None => add(&mut tally.unnamed),
            Some(id) => match tally.named.get_mut(id) {
                Some(series) => add(series),
                None => add(tally.named.entry(id.clone()).or_default()),
            },
        };
    }

    /// Takes the counts of all threads.
    pub(super) fn take(&self) -> Vec<RefusalCounts> {
        self.tallies
            .parts()
            .map(|part| std::mem::take(&mut *lock(part)))
            .filter(|tally| tally.cells > 0)
            .collect()
    }
}

fn lock(tally: &Mutex<RefusalCounts>) -> MutexGuard<'_, RefusalCounts> {
    tally.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_stops_growing_while_the_recorder_is_blocked() {
        let refusals = Refusals::default();
        for second in 0..=CELLS_WITH_TOTALS_MAX as u64 {
            refusals.count(&Refusal::Unavailable, UnixMs(second * 1_000));
        }
        assert_eq!(refusals.take()[0].cells, CELLS_WITH_TOTALS_MAX);
    }
}
