//! Tells whether a series continues the sales of an earlier one.
//!
//! A restored, rebuilt or recovered cluster has a new history, but keeps its earlier promotions. A
//! cluster that was founded again on empty disks has no earlier promotions. In that case, the
//! earlier series may be the only copy of the orders.
//!
//! Invariant: in doubt, a series does not count as continued.

use qiang_engine::{ChangeSetId, UnixMs};
use qiang_raft::backup::oldest_promotion_at;

use super::attempts::is_attempt;
use super::catalog::{ArchiveSeries, BaseFile, unusable};
use super::resume::Tail;
use crate::program::Failure;

/// Finds the latest series with sales before `series`. Returns it only if it was abandoned, which
/// means that the cluster of `series` started without those sales.
pub(super) fn abandoned_before<'a>(
    all: &'a [ArchiveSeries],
    series: &ArchiveSeries,
) -> Result<Option<&'a ArchiveSeries>, Failure> {
    let is_same_cluster = |other: &ArchiveSeries| other.dir.history == series.dir.history;
    let is_usable = |other: &ArchiveSeries| is_same_cluster(other) && !other.bases.is_empty();
    let Some(first) = all.iter().position(is_usable) else {
        return Ok(None);
    };

    for earlier in all[..first].iter().rev() {
        if let Some(end) = end_of_sales(earlier) {
            return Ok((!began_with_sales_until(&all[first], end)?).then_some(earlier));
        }
    }
    Ok(None)
}

/// Whether `series` has sales, and none of the `later` series continues them. An attempt does not,
/// because it may have been restored to a wrong target.
pub(super) fn is_abandoned(series: &ArchiveSeries, later: &[ArchiveSeries]) -> bool {
    if later.iter().any(|other| other.dir.history == series.dir.history) {
        return false;
    }
    end_of_sales(series).is_some_and(|end| {
        let continues = |other| {
            began_with_sales_until(other, end).unwrap_or(false) && !is_attempt(later, other)
        };
        !later.iter().any(continues)
    })
}

/// The latest time that a series is known to cover. `None` if it has nothing to restore.
fn end_of_sales(series: &ArchiveSeries) -> Option<UnixMs> {
    let newest = series.bases.last()?;
    let Ok(tail) = Tail::of(series) else {
        return Some(newest.at);
    };

    // A rebuilt cluster has promotions before its first change set. So a series is empty only if it
    // has neither change sets nor promotions.
    let is_empty = tail.last_change_set == ChangeSetId::default()
        && matches!(oldest_promotion(newest), Ok(None));
    (!is_empty).then_some(tail.complete_until)
}

/// Whether the first base backup of `series` contains a promotion created at or before `end`. If
/// that backup is damaged, the next intact one is checked.
fn began_with_sales_until(series: &ArchiveSeries, end: UnixMs) -> Result<bool, Failure> {
    let mut problem = series.no_base();
    for base in &series.bases {
        match oldest_promotion(base) {
            Ok(oldest) => return Ok(oldest.is_some_and(|oldest| oldest <= end)),
            Err(failure) => problem = failure,
        }
    }
    Err(problem)
}

fn oldest_promotion(base: &BaseFile) -> Result<Option<UnixMs>, Failure> {
    oldest_promotion_at(&base.path).map_err(|error| unusable(&base.path, &error))
}
