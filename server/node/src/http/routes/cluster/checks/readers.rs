//! The checks of the archivers and the sinks.

use jiff::Timestamp;
use qiang_api::reply::checks_view::CheckView;
use qiang_api::reply::cluster_view::{ClusterView, ReaderView};

use super::findings::Findings;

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
    for archive in view.archivers.iter().filter(|it| it.is_stalled(now)) {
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
    for sink in view.sinks.iter().filter(|sink| sink.is_stalled(now)) {
        let seconds = seconds_since_progress(sink, now);
        let detail = format!("{} has made no progress for {seconds} s", sink.name);
        found.fail(detail, "Start it, or read its log");
    }
    // The nodes forget a sink that has been silent for a day, so a dead one may be missing here.
    if view.sinks.is_empty() {
        let remedy = "If you run one, start it";
        found.warn("no sink has reported in the last day", remedy);
    }
    let names: Vec<&str> = view.sinks.iter().map(|sink| sink.name.as_str()).collect();
    found.into_check("sinks", format!("making progress: {}", names.join(", ")))
}
