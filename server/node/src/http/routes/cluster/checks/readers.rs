//! The checks of the archivers and the sinks.

use jiff::Timestamp;
use qiang_api::reply::checks_view::CheckView;
use qiang_api::reply::cluster_view::{ClusterView, ReaderView};

use super::findings::Findings;

/// A reader that works makes progress more often than this, even without changes. So a reader that
/// has just died shows before it counts as stalled.
const QUIET_SECONDS_MAX: i64 = 60;

fn seconds_since_progress(reader: &ReaderView, now: Timestamp) -> i64 {
    let elapsed = now.duration_since(reader.progress_at.timestamp());
    elapsed.as_secs().max(0)
}

/// One archive that is up to date is enough.
pub(super) fn backup(view: &ClusterView, now: Timestamp) -> CheckView {
    let mut found = Findings::default();
    let newest = view.archivers.iter().max_by_key(|it| it.progress_at.0);
    let Some(newest) = newest else {
        let remedy = "Start `qiang archive`, or the unit qiang-archive";
        found.fail("no archiver has reported a backup", remedy);
        return found.into_check("backup", "");
    };
    let describe = |archive: &ReaderView| {
        let seconds = seconds_since_progress(archive, now);
        format!("the archive {} was complete {seconds} s ago", archive.name)
    };
    let is_quiet = |archive: &&ReaderView| seconds_since_progress(archive, now) > QUIET_SECONDS_MAX;
    for archive in view.archivers.iter().filter(is_quiet) {
        let remedy = "Start its archiver, or read its log";
        if newest.is_stalled(now) {
            found.fail(describe(archive), remedy);
        } else {
            found.warn(describe(archive), remedy);
        }
    }
    found.into_check("backup", describe(newest))
}

pub(super) fn sinks(view: &ClusterView, now: Timestamp) -> CheckView {
    let mut found = Findings::default();
    let mut healthy = Vec::new();
    for sink in &view.sinks {
        let name = &sink.name;
        let seconds = seconds_since_progress(sink, now);
        let quiet = format!("{name} has made no progress for {seconds} s");
        let restart = "Start it, or read its log";
        if sink.is_stalled(now) {
            found.fail(quiet, restart);
        } else if let Some(behind) = sink.seconds_behind() {
            let remedy = "Let it catch up. If the lag grows, speed up its destination";
            found.fail(format!("{name} is {behind} s behind"), remedy);
        } else if seconds > QUIET_SECONDS_MAX {
            found.warn(quiet, restart);
        } else {
            let lag = sink
                .lag_ms
                .map(|ms| format!(", with a lag of {} s", ms / 1000));
            let lag = lag.unwrap_or_default();
            healthy.push(format!("{name} made progress {seconds} s ago{lag}"));
        }
    }
    // The nodes forget a sink that has been silent for a day, so a dead one may be missing here.
    if view.sinks.is_empty() {
        let remedy = "If you run one, start it";
        found.warn("no sink has reported in the last day", remedy);
    }
    found.into_check("sinks", healthy.join("; "))
}
