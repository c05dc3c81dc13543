//! Recognises an *attempt*: the series of a cluster that began with a wait for its take-over, and
//! shows none. The operator may have discarded that cluster, because its restore or its recovered
//! orders were wrong.
//!
//! Segments do not record a take-over. The evidence for one is a base backup that does not wait, or
//! a client change, because a waiting cluster counts none.
//!
//! Invariant: a damaged file is no evidence, and does not fail the search.

use super::catalog::{ArchiveSeries, BaseFile};

/// Whether every series of this cluster shows only its wait. A gap in the archive gives one cluster
/// several series.
pub(super) fn is_attempt(all: &[ArchiveSeries], series: &ArchiveSeries) -> bool {
    let same_cluster = all.iter().rev().filter(|other| other.dir.history == series.dir.history);
    let mut findings = same_cluster.filter_map(only_waits).peekable();
    findings.peek().is_some() && findings.all(|waits| waits)
}

pub(super) fn without_attempts(all: &[ArchiveSeries]) -> Vec<ArchiveSeries> {
    all.iter().filter(|series| !is_attempt(all, series)).cloned().collect()
}

/// `None` if the series has no intact base backup, and so shows nothing.
fn only_waits(series: &ArchiveSeries) -> Option<bool> {
    let intact = |base: &BaseFile| base.verify().ok();
    let newest = series.bases.iter().rev().find_map(intact)?;

    // A forced recovery can start a wait in the middle of a series.
    if !newest.awaits_take_over || !series.bases.iter().find_map(intact)?.awaits_take_over {
        return Some(false);
    }

    let last_change_set =
        series.segments_after(newest.position).iter().rev().find_map(|file| {
            series.read(file).ok()?.check_chain(newest.position.index, None).ok()?
        });
    let client_changes = newest.last_change_set.client_changes();
    Some(last_change_set.is_none_or(|id| id.client_changes() == client_changes))
}
