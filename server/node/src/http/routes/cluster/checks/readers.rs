//! The checks of the archivers and the sinks.
//!
//! The nodes keep progress reports only in memory and for a limited time, so a retired reader
//! looks like one that died long ago. The operator therefore names the expected readers.
//!
//! Invariant: a reader without a report never passes.

use std::path::Path;

use jiff::Timestamp;
use qiang_api::reply::checks_view::CheckView;
use qiang_api::reply::cluster_view::{ClusterView, ReaderView};

use super::findings::Findings;
use super::self_checks::Reports;

/// A reader that works makes progress more often than this, even without changes. So a reader that
/// has just died shows before it counts as stalled.
const QUIET_SECONDS_MAX: i64 = 60;

fn seconds_since_progress(reader: &ReaderView, now: Timestamp) -> i64 {
    now.duration_since(reader.progress_at.timestamp()).as_secs().max(0)
}

/// The readers that the operator has named. Each one without a report is a failure.
fn named<'a>(
    known: &'a [ReaderView],
    names: &[String],
    found: &mut Findings,
) -> Vec<&'a ReaderView> {
    let mut readers = Vec::new();
    for name in names {
        // An archive's name is its directory, which a shell completes with a slash.
        let is_named = |reader: &&ReaderView| Path::new(&reader.name) == Path::new(name);
        match known.iter().find(is_named) {
            Some(reader) => readers.push(reader),
            None => found.fail(
                format!("{name} has not reported"),
                "Start it, or compare its name with `qiang status -o json`",
            ),
        }
    }
    readers
}

/// Whether the archiver has reported lost files or a failed write after its last progress.
fn is_failing(archive: &ReaderView, reports: &Reports<'_>) -> bool {
    reports
        .iter()
        .filter_map(|(_, check)| *check)
        .filter_map(|check| check.archives_without_base.get(&archive.name))
        .any(|at| *at >= archive.progress_at.0)
}

/// Each archive in `names` must be up to date. Without names, one such archive is enough.
pub(super) fn backup(
    view: &ClusterView,
    reports: &Reports<'_>,
    names: &[String],
    now: Timestamp,
) -> CheckView {
    let mut found = Findings::default();
    let mut archives = named(&view.archivers, names, &mut found);
    if names.is_empty() {
        archives.extend(view.archivers.iter().max_by_key(|archiver| archiver.progress_at.0));
        if archives.is_empty() {
            let remedy = "Start `qiang archive`, or the unit qiang-archive";
            found.fail("no archiver has reported a backup", remedy);
        }
    }

    let describe = |archive: &ReaderView| {
        let seconds = seconds_since_progress(archive, now);
        format!("the archive {} was complete {seconds} s ago", archive.name)
    };
    for archive in archives {
        let remedy = "Start its archiver, or read its log";
        if is_failing(archive, reports) {
            found.fail(
                format!("the archive {} has lost files, or cannot be written", archive.name),
                "If this persists, read its archiver's log, and check its volume",
            );
        } else if archive.is_stalled(now) {
            found.fail(describe(archive), remedy);
        } else if seconds_since_progress(archive, now) > QUIET_SECONDS_MAX {
            found.warn(describe(archive), remedy);
        }
    }

    let details: Vec<String> = view.archivers.iter().map(describe).collect();
    found.into_check("backup", details.join("; "))
}

/// Each sink in `names` must be up to date. Without names, all known sinks are checked, but the
/// result is at best a warning.
pub(super) fn sinks(view: &ClusterView, names: &[String], now: Timestamp) -> CheckView {
    let mut found = Findings::default();
    let mut sinks = named(&view.sinks, names, &mut found);
    if names.is_empty() {
        sinks.extend(&view.sinks);
        let remedy = "Name each sink that you run with `qiang check --sink NAME`";
        let known: Vec<String> = sinks.iter().map(|sink| format!("'{}'", sink.name)).collect();
        if known.is_empty() {
            found.warn("no sink has reported", remedy);
        } else {
            let known = known.join(", ");
            found.warn(format!("a sink may be missing: only {known} reported"), remedy);
        }
    }

    let mut details = Vec::new();
    for sink in sinks {
        let name = &sink.name;
        let seconds = seconds_since_progress(sink, now);
        let quiet = format!("{name} has made no progress for {seconds} s");
        let restart = "Start it, or read its log";

        if sink.is_stalled(now) {
            found.fail(quiet, restart);
        } else if let Some(behind) = sink.seconds_behind() {
            let remedy = "Let it catch up. If the lag grows, read its log: its destination may \
                          reject changes, or be too slow";
            found.fail(format!("{name} is {behind} s behind"), remedy);
        } else if seconds > QUIET_SECONDS_MAX {
            found.warn(quiet, restart);
        } else {
            let lag = sink.lag_ms.map_or_default(|ms| format!(", with a lag of {} s", ms / 1000));
            details.push(format!("{name} made progress {seconds} s ago{lag}"));
        }
    }

    let others = view.sinks.iter().filter(|sink| !names.contains(&sink.name));
    details.extend(others.map(|sink| format!("{} is not checked", sink.name)));
    found.into_check("sinks", details.join("; "))
}
