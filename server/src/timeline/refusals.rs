//! Refusals as they happen, until the recorder takes them. Each thread counts in a tally of its
//! own, whose lock only the recorder asks for beside it.
//!
//! Invariant: only promotions that exist are named in a tally, whatever ids callers send.

use std::sync::{Mutex, MutexGuard, PoisonError};

use fxhash::FxHashMap;
use qiang_engine::{PromotionId, Refusal, UnixMs};
use serde::{Deserialize, Serialize};

use super::kind::{CountKind, RefusalReason};
use super::series::{Series, second_of};
use crate::striped::Striped;

/// Cells in one tally from which on refusals count only for all promotions together. It takes a
/// recorder that hangs on the disk to come so far.
const CELLS_MAX: usize = 1 << 18;

/// What one thread has counted since the recorder last came.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct RefusalCounts {
    pub(super) named: FxHashMap<PromotionId, Series>,
    /// Refusals that are no promotion's.
    pub(super) unnamed: Series,
    #[serde(skip)]
    cells: usize,
}

#[derive(Debug, Default)]
pub(super) struct Refusals(Striped<Mutex<RefusalCounts>>);

impl Refusals {
    /// So many grabs were refused.
    pub(super) fn count(&self, refusal: &Refusal, grabs: u64, at: UnixMs) {
        let Some(reason) = RefusalReason::of(refusal) else {
            return;
        };
        let id = match refusal {
            Refusal::Rejected(rejection) if reason != RefusalReason::PromotionNotFound => {
                rejection.promotion_id.as_ref()
            }
            _ => None,
        };
        let add =
            |series: &mut Series| series.add(second_of(at), CountKind::Refused(reason), grabs);
        let tally = &mut *lock(self.0.local());
        tally.cells += match id.filter(|_| tally.cells < CELLS_MAX) {
            None => add(&mut tally.unnamed),
            Some(id) => match tally.named.get_mut(id) {
                Some(series) => add(series),
                None => add(tally.named.entry(id.clone()).or_default()),
            },
        };
    }

    /// Takes all that was counted.
    pub(super) fn take(&self) -> Vec<RefusalCounts> {
        let tallies = self.0.parts().map(|part| std::mem::take(&mut *lock(part)));
        tallies.filter(|tally| tally.cells > 0).collect()
    }
}

fn lock(tally: &Mutex<RefusalCounts>) -> MutexGuard<'_, RefusalCounts> {
    tally.lock().unwrap_or_else(PoisonError::into_inner)
}
