//! `qiang archive verify`: reads every file of an archive, and checks that they form unbroken
//! chains.
//!
//! Invariant: the check continues after a problem, so that one run names every problem.

use std::fs;
use std::path::Path;

use qiang_engine::{ChangeSetId, UnixMs};
use qiang_raft::backup::{BaseSummary, Segment};

use super::catalog::{ArchiveSeries, BaseFile, check_no_gap, open_archive, unusable};
use super::cursor_after;
use crate::program::Failure;

/// The result for one series.
#[derive(Debug)]
pub struct SeriesReport {
    pub number: u64,
    pub history: String,
    /// The first and the last time in the series, if it has a base backup.
    pub times: Option<(UnixMs, UnixMs)>,
    /// The first and the last cursor in the series, if it has a base backup.
    pub cursors: Option<(u64, u64)>,
    pub bases: usize,
    pub segments: usize,
    pub bytes: u64,
    /// Gaps, and damaged or unreadable files.
    pub problems: Vec<String>,
}

/// Checks all series of `archive`. Calls `on_file` with the number of checked files and the number
/// of all files.
pub fn verify(
    archive: &Path,
    mut on_file: impl FnMut(usize, usize),
) -> Result<Vec<SeriesReport>, Failure> {
    let all = open_archive(archive)?;
    let files = |series: &ArchiveSeries| series.bases.len() + series.segments.len();
    let total = all.iter().map(files).sum();
    let mut done = 0;

    let mut reports: Vec<SeriesReport> = Vec::new();
    for series in &all {
        let mut report = check_series(series, &mut || {
            done += 1;
            on_file(done, total);
        });

        let expected = reports.last().map(|previous| previous.number + 1);
        if let Some(expected) = expected
            && expected != report.number
        {
            let path = series.dir.path.display();
            let problem = if report.number > expected {
                format!(
                    "gap: {path} should be preceded by series {}",
                    report.number.saturating_sub(1)
                )
            } else {
                format!("{path}: another series has the same number")
            };
            report.problems.push(problem);
        }

        reports.push(report);
    }

    Ok(reports)
}

/// Checks the files that a restore of the whole series reads: its newest base backup, and the
/// segments after it. Returns that backup's summary, or the first problem.
pub(super) fn verify_end(series: &ArchiveSeries) -> Result<BaseSummary, Failure> {
    let base = series.bases.last().ok_or_else(|| series.no_base())?;
    let summary = base.verify()?;
    let mut check = SeriesCheck {
        series,
        problems: Vec::new(),
        unlinked: vec![(base, summary.clone())],
        last_change_set: None,
        complete_until: None,
    };

    check.check_log(base, &mut || {});
    check.problems.into_iter().next().map_or(Ok(summary), Err)
}

fn check_series(series: &ArchiveSeries, on_file: &mut dyn FnMut()) -> SeriesReport {
    let mut check = SeriesCheck {
        series,
        problems: Vec::new(),
        unlinked: Vec::new(),
        last_change_set: None,
        complete_until: series.bases.last().map(|base| base.at),
    };

    for base in &series.bases {
        match base.verify() {
            Ok(summary) => check.unlinked.push((base, summary)),
            Err(problem) => check.problems.push(problem),
        }
        on_file();
    }

    // The segments before the oldest base backup are about to be pruned.
    let oldest = series.bases.first();
    match oldest {
        Some(oldest) => check.check_log(oldest, on_file),
        None => check.problems.push(series.no_base()),
    }

    let bases = series.bases.iter().map(|file| &file.path);
    let files = bases.chain(series.segments.iter().map(|file| &file.path));
    let last_cursor = cursor_after(series.last_index());
    SeriesReport {
        number: series.dir.number,
        history: series.dir.history.clone(),
        times: oldest.map(|base| base.at).zip(check.complete_until),
        cursors: oldest.map(|base| (cursor_after(base.position.index), last_cursor)),
        bases: series.bases.len(),
        segments: series.segments.len(),
        bytes: files.flat_map(fs::metadata).map(|file| file.len()).sum(),
        problems: check.problems.iter().map(Failure::to_string).collect(),
    }
}

struct SeriesCheck<'a> {
    series: &'a ArchiveSeries,
    problems: Vec<Failure>,
    /// The intact base backups that have not been checked against the log yet. A backup is checked
    /// when the first change set after its position is read.
    unlinked: Vec<(&'a BaseFile, BaseSummary)>,
    /// The last change set of the log. Unknown at the start and after a problem.
    last_change_set: Option<ChangeSetId>,
    complete_until: Option<UnixMs>,
}

impl SeriesCheck<'_> {
    /// Checks the segments after the base backup `start`.
    fn check_log(&mut self, start: &BaseFile, on_file: &mut dyn FnMut()) {
        let series = self.series;
        let mut previous = (start.path.as_path(), start.position);

        for file in series.segments_after(start.position) {
            let checked = series.read(file).and_then(|segment| {
                check_no_gap(previous, (&file.path, segment.after))?;
                self.check_segment(&segment, previous.1.index, &file.path)
            });
            if let Err(problem) = checked {
                self.problems.push(problem);
                self.last_change_set = None;
                self.unlinked.retain(|(base, _)| base.position.index >= file.end.index);
            }

            previous = (&file.path, file.end);
            on_file();
        }

        if let Some(newest) = series.bases.last() {
            let gap_check = check_no_gap(previous, (&newest.path, newest.position));
            self.problems.extend(gap_check.err());
        }

        match series.dir.idle_until(previous.1) {
            Ok(until) => self.complete_until = self.complete_until.max(until),
            Err(problem) => self.problems.push(problem),
        }
    }

    /// Checks the chain of change sets after the log index `after`. They must follow the previous
    /// segment, and any base backup that directly precedes them.
    fn check_segment(&mut self, segment: &Segment, after: u64, path: &Path) -> Result<(), Failure> {
        let damaged = |error| unusable(path, &error);
        let until = segment.complete_until().map_err(damaged)?;
        self.complete_until = self.complete_until.max(until);

        self.last_change_set = segment.check_chain(after, self.last_change_set).map_err(damaged)?;

        let is_followed = |(base, _): &mut (&BaseFile, BaseSummary)| {
            segment.change_sets_after(base.position.index).next().is_some()
        };
        for (base, summary) in self.unlinked.extract_if(.., is_followed) {
            let chain_check =
                segment.check_chain(base.position.index, Some(summary.last_change_set));
            if chain_check.is_err() {
                let base = base.path.display();
                let path = path.display();
                let problem = format!("{base}: it is from another log than {path}");
                self.problems.push(Failure::Check(problem));
            }
        }
        Ok(())
    }
}
