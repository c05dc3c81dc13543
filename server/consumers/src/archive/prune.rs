//! Deletes the files that no restore within the retention period needs.
//!
//! The *anchor* is the newest base backup that is older than that period. The files before the
//! anchor are deleted.
//!
//! Invariants:
//! - Nothing is deleted unless the anchor is intact, so a restore always remains possible.
//! - If no later series continues the sales of a series, its final state stays restorable.
//! - A series that ends within the retention period stays, whatever its number.
//! - After each single deletion, the remaining files are a valid archive.

use std::path::Path;
use std::time::Duration;

use qiang_engine::UnixMs;

use super::catalog::{ArchiveSeries, list_series};
use super::directory::ArchiveDir;
use super::lineage::is_abandoned;
use crate::program::Failure;
use crate::program::terminal::print_warning;

/// Deletes old files, and returns their number. Every point in the retention period `keep` stays
/// restorable. That period ends at the newest base backup, not at the current time. So a stopped
/// archiver or a wrong local clock causes no deletion.
pub(super) fn prune(archive: &ArchiveDir, keep: Duration) -> Result<usize, Failure> {
    archive.check_newest()?;
    let all = list_series(archive.path())?;
    let Some((series, base)) = anchor(&all, keep) else {
        return Ok(0);
    };

    let abandoned = (0..series).find(|older| is_abandoned(&all[*older], &all[older + 1..]));
    if let Some(abandoned) = abandoned {
        print_warning(format_args!(
            "{} is kept beyond --keep, because the cluster began again without its promotions: \
             delete it when you no longer need its orders",
            all[abandoned].dir.path.display()
        ));
    }

    // While the newest series is of a generation that has lost, a restore needs the winner's.
    let winners = all.last().map_or_default(|newest| newest.dir.lost_to());
    let has_won = |older: &usize| winners.contains(&all[*older].dir.history);
    let winner = (0..series).rfind(has_won);

    // A copy of the archive may have the latest orders under a lower number.
    let kept_from = cutoff(&all, keep);
    let recent = (0..series).find(|older| Some(all[*older].end_time()) > kept_from);
    let first_kept = [abandoned, winner, recent].into_iter().flatten().min();

    let files = obsolete_files(&all, first_kept.unwrap_or(series), series, base);

    // Delete nothing unless the base backup that replaces these files is intact.
    if !files.is_empty() {
        all[series].bases[base].verify()?;
    }
    files.iter().try_for_each(|file| archive.remove(file))?;

    let anchor_at = all[series].bases[base].at;
    for pruned in &all[..=series] {
        remove_idle_marks(archive, pruned, anchor_at)?;
    }
    for older in &all[..series] {
        older.dir.remove_if_empty();
    }

    Ok(files.len())
}

/// Deletes the idle marks before the oldest base backup that `series` keeps.
fn remove_idle_marks(
    archive: &ArchiveDir,
    series: &ArchiveSeries,
    anchor_at: UnixMs,
) -> Result<(), Failure> {
    let kept_from = series.bases.last().map_or(anchor_at, |newest| newest.at.min(anchor_at));
    let marks = series.dir.idle_marks()?;
    marks.iter().filter(|mark| mark.at < kept_from).try_for_each(|mark| archive.remove(&mark.path))
}

/// The start of the retention period.
fn cutoff(all: &[ArchiveSeries], keep: Duration) -> Option<UnixMs> {
    let newest = all.last()?.bases.last()?;
    let keep_ms = u64::try_from(keep.as_millis()).ok()?;
    newest.at.0.checked_sub(keep_ms).map(UnixMs)
}

/// Finds the anchor. Returns the index of its series in `all`, and its index in that series.
fn anchor(all: &[ArchiveSeries], keep: Duration) -> Option<(usize, usize)> {
    let cutoff = cutoff(all, keep)?;
    all.iter().enumerate().rev().find_map(|(number, series)| {
        let base = series.bases.iter().rposition(|base| base.at <= cutoff)?;
        Some((number, base))
    })
}

/// The files before the anchor, in deletion order. The series at index `first_kept` keeps the files
/// of its final state, and of every point after the anchor. So do all later series, to avoid a gap
/// in the series numbers.
fn obsolete_files(
    all: &[ArchiveSeries],
    first_kept: usize,
    series: usize,
    base: usize,
) -> Vec<&Path> {
    let anchor_at = all[series].bases[base].at;
    let mut files: Vec<&Path> = Vec::new();
    for (position, older) in all[..series].iter().enumerate() {
        let Some(newest) = older.bases.last() else {
            files.extend(older.segments.iter().map(|file| file.path.as_path()));
            continue;
        };

        if position >= first_kept {
            let oldest_kept = older.bases.iter().rposition(|base| base.at <= anchor_at);
            files.extend(files_before(older, oldest_kept.unwrap_or(0)));
            continue;
        }

        files.extend(files_before(older, older.bases.len() - 1));
        let later_segments = older.segments_after(newest.position).iter().rev();
        files.extend(later_segments.map(|file| file.path.as_path()));
        files.push(&newest.path);
    }

    files.extend(files_before(&all[series], base));
    files
}

/// The files of `series` that a restore from `series.bases[base]` does not need.
fn files_before(series: &ArchiveSeries, base: usize) -> impl Iterator<Item = &Path> {
    let needed = series.segments_after(series.bases[base].position).len();
    let segments = series.segments[..series.segments.len() - needed].iter();
    let bases = series.bases[..base].iter().map(|file| file.path.as_path());
    bases.chain(segments.map(|file| file.path.as_path()))
}

#[cfg(test)]
mod tests {
    use qiang_raft::backup::LogPosition;

    use super::*;
    use crate::archive::catalog::{BaseFile, SegmentFile, SeriesDir};

    /// A series in which log entry N was committed at second N.
    fn series(bases: &[u64], segments: &[u64]) -> ArchiveSeries {
        let position = |index| LogPosition { index, config_version: 0 };
        let base = |index: &u64| BaseFile {
            position: position(*index),
            at: UnixMs(index * 1000),
            path: format!("b{index}").into(),
        };
        let segment =
            |index: &u64| SegmentFile { end: position(*index), path: format!("s{index}").into() };
        ArchiveSeries {
            dir: SeriesDir::new(Path::new(""), 1, "h"),
            bases: bases.iter().map(base).collect(),
            segments: segments.iter().map(segment).collect(),
        }
    }

    fn deleted(all: &[ArchiveSeries], keep_s: u64) -> String {
        let files = anchor(all, Duration::from_secs(keep_s))
            .map_or_else(Vec::new, |(series, base)| obsolete_files(all, series, series, base));
        let names: Vec<_> = files.iter().map(|file| file.to_string_lossy()).collect();
        names.join(" ")
    }

    #[test]
    fn the_whole_retention_period_stays_restorable() {
        let all = [series(&[10, 20, 30], &[15, 19, 22, 30, 35])];
        assert_eq!(deleted(&all, 11), "");
        assert_eq!(deleted(&all, 10), "b10 s15 s19");
        assert_eq!(deleted(&all, 1), "b10 s15 s19");
        assert_eq!(deleted(&all, 0), "b10 b20 s15 s19 s22 s30");
    }

    #[test]
    fn the_only_chain_is_never_deleted() {
        assert_eq!(deleted(&[series(&[10], &[15, 900])], 0), "");
        assert_eq!(deleted(&[series(&[10], &[15]), series(&[], &[99])], 0), "");
    }

    #[test]
    fn an_earlier_series_stays_until_a_later_one_covers_the_retention_period() {
        let all = [series(&[10, 20], &[20, 22, 25]), series(&[50, 60], &[60])];
        assert_eq!(deleted(&all, 11), "b10 s20");
        assert_eq!(deleted(&all, 10), "b10 s20 s25 s22 b20");
    }
}
