//! `qiang flows verify` and `rebuild` on a stopped node's data directory. They never write to it.
//!
//! Invariant: the flows are replayed at least once without any snapshot, and snapshots serve only
//! for comparison. The exception is a rebuild from damaged or purged flows. It may start from a
//! snapshot, and then reports this.

use std::collections::HashSet;
use std::path::Path;

use qiang_engine::{PromotionId, Shard};
use qiang_raft::offline::{Offline, OfflineError, Rebuilt, ReplaySource, Replayed, ShardRange};
use qiang_storage::OpenError;

use super::drift::{Drift, ShardReport, drift};
use super::tally::{FlowTally, TalliedCounters};
use crate::program::Failure;
use crate::program::terminal::print_stderr;

/// Advice for a damaged directory, in case no other copy exists.
const SALVAGE: &str = "without another copy, `qiang flows export --salvage --data-dir` exports the intact flows, and \
    `qiang flows rebuild --data-dir` counts up to the damage";

/// Advice for a directory with no flows left.
const REBUILD: &str = "`qiang flows rebuild --data-dir` shows the promotions, counters and orders of the newest snapshot";

/// Advice for a directory that a node has open. The storage's own advice is for a second node.
const RUNNING: &str = "stop its node first, or query the running node with `qiang flows verify` or \
    `qiang flows export`, without --data-dir";

/// Converts a read error to a local failure (exit code 5) that names the directory, file and key.
pub fn unreadable(dir: &Path, error: &OfflineError) -> Failure {
    let mut message = error.to_string();
    let dir = dir.display().to_string();

    if matches!(error, OfflineError::Open(OpenError::InUse { .. })) {
        message = format!("data directory {dir} is in use by another process: {RUNNING}");
    }
    if !message.contains(&dir) {
        message = format!("data directory {dir}: {message}");
    }
    if error.is_damage() && !message.contains("`qiang flows rebuild") {
        message = format!("{message}; {SALVAGE}");
    }

    Failure::Server(message)
}

/// Opens the data directory of a stopped node.
pub fn open(dir: &Path) -> Result<Offline, Failure> {
    let offline = qiang_raft::offline::open(dir).map_err(|error| unreadable(dir, &error))?;
    warn_of_uncertain_entries(&offline);
    Ok(offline)
}

/// An error is ignored here, because reading the log reports it.
fn warn_of_uncertain_entries(offline: &Offline) {
    if let Ok(count @ 1..) = offline.uncertain_entries() {
        let entries = if count == 1 { "entry" } else { "entries" };
        print_stderr(format_args!(
            "warning: the result omits {count} log {entries} that this node did not know to be committed, so the last \
             acknowledged changes may be missing; to include them, let the node rejoin its cluster first, unless it has diverged"
        ));
    }
}

/// Opens the intact parts of a directory, and prints any damage that it finds. The returned flag is
/// true if damage was found.
pub fn open_damaged(dir: &Path) -> Result<(Offline, bool), Failure> {
    let (offline, damage) =
        qiang_raft::offline::open_damaged(dir).map_err(|error| unreadable(dir, &error))?;
    for damage in &damage {
        print_stderr(format_args!("{damage}"));
    }

    warn_of_uncertain_entries(&offline);
    Ok((offline, !damage.is_empty()))
}

/// Fails, with advice, if there are no flows to export.
pub fn check_flows_are_left(offline: &Offline, dir: &Path) -> Result<(), Failure> {
    let fail = |error| unreadable(dir, &error);
    if offline.has_flows().map_err(fail)? {
        return Ok(());
    }

    let advice =
        if offline.has_snapshot().map_err(fail)? { REBUILD } else { "no snapshot is left either" };
    let dir = dir.display();
    Err(Failure::Server(format!("no flow is left in {dir}, and nothing was written: {advice}")))
}

/// Compares three results for each log: the engine's replay of the flows alone, the engine's replay
/// from the newest snapshot, and the CLI's independent tally.
pub fn verify(dir: &Path) -> Result<Vec<ShardReport>, Failure> {
    let fail = |error: OfflineError| unreadable(dir, &error);
    let offline = open(dir)?;

    let mut reports = Vec::new();
    for part in offline.parts().map_err(fail)? {
        reports.extend(verify_part(&offline, dir, part)?);
    }

    reports.sort_unstable_by_key(|report| report.shard);
    Ok(reports)
}

fn verify_part(
    offline: &Offline,
    dir: &Path,
    part: ShardRange,
) -> Result<Vec<ShardReport>, Failure> {
    let fail = |error: OfflineError| unreadable(dir, &error);
    let is_whole = offline.is_whole(&part).map_err(fail)?;

    let new_tally = || {
        if is_whole { FlowTally::default() } else { FlowTally::partial() }
    };
    let mut tallies: Vec<FlowTally> = offline.shards().map(|_| new_tally()).collect();

    let mut contradiction = None;
    let replayed = offline
        .replay(part, ReplaySource::BestAvailable, |shard, record| {
            if contradiction.is_none() {
                let applied = tallies[usize::from(shard.0)].apply_record(record);
                contradiction = applied.err().map(|error| (shard, error));
            }
        })
        .map_err(fail)?;

    if let Some((shard, error)) = contradiction {
        return Err(Failure::Check(format!(
            "the flows of shard {shard} contradict themselves: {error}"
        )));
    }

    let report = |shard: &Rebuilt| shard_report(shard, &tallies[usize::from(shard.id.0)]);
    Ok(replayed.shards.iter().map(report).collect())
}

fn shard_report(shard: &Rebuilt, tally: &FlowTally) -> ShardReport {
    let number = shard.id.0;
    let counted = shard.counted.as_ref().unwrap_or(&shard.state);

    let mut report = ShardReport { shard: number, flows: tally.flows(), ..ShardReport::default() };
    for promotion in counted.promotions() {
        let id = promotion.id.as_str();
        let counters = TalliedCounters::from_engine(promotion);
        match tally.promotion(id) {
            None if !tally.is_whole() => report.too_old.push(id.to_owned()),
            flows => {
                report.compared += 1;
                report.drift.extend(drift(number, id, Some(&counters), flows));
            }
        }
    }

    let counted_ids: HashSet<&str> =
        counted.promotions().map(|promotion| promotion.id.as_str()).collect();
    for (id, flows) in tally.promotions().filter(|(id, _)| !counted_ids.contains(id)) {
        report.drift.extend(drift(number, id, None, Some(flows)));
    }

    if report.drift.is_empty() {
        report.drift = drift_between(shard);
    }
    report
}

/// Compares two replays of a shard: one starts from the newest snapshot, and the other uses only
/// flows. Returns the counters that differ.
pub fn drift_between(shard: &Rebuilt) -> Vec<Drift> {
    let Some(counted) = &shard.counted else {
        return Vec::new();
    };

    let counters_in =
        |state: &Shard, id: &PromotionId| state.promotion(id).map(TalliedCounters::from_engine);
    let mut ids: Vec<_> = counted
        .promotions()
        .chain(shard.state.promotions())
        .map(|promotion| &promotion.id)
        .collect();
    ids.sort_unstable();
    ids.dedup();

    let drift_of = |id: &PromotionId| {
        drift(
            shard.id.0,
            id.as_str(),
            counters_in(counted, id).as_ref(),
            counters_in(&shard.state, id).as_ref(),
        )
    };
    ids.into_iter().flat_map(drift_of).collect()
}

/// Replays the flows of a set of shards from the start of the log. If the first flows are gone, or
/// damage stops the replay before the newest snapshot's position, replays from that snapshot
/// instead.
pub fn rebuild_part(
    offline: &Offline,
    part: ShardRange,
    ignore_snapshots: bool,
) -> Result<Replayed, OfflineError> {
    if ignore_snapshots {
        return offline.replay(part, ReplaySource::FlowsWithoutSnapshots, |_, _| {});
    }

    let snapshot_index = offline.snapshot_index(part.0)?;
    let mut missing = Vec::new();
    if snapshot_index.is_none() || offline.is_whole(&part)? {
        match offline.replay(part.clone(), ReplaySource::Flows, |_, _| {}) {
            Ok(replayed)
                if replayed.missing.is_empty() || snapshot_index <= Some(replayed.last_index) =>
            {
                return Ok(replayed);
            }
            Ok(replayed) => missing = replayed.missing,
            // Occurs only in the old format, with several shard logs.
            Err(OfflineError::Missing(gap)) if snapshot_index.is_some() => missing.push(gap),
            Err(error) => return Err(error),
        }
    }

    let replayed = offline.replay(part, ReplaySource::Snapshot, |_, _| {})?;
    missing.retain(|gap| !replayed.missing.contains(gap) && gap.last.is_some());
    missing.extend(replayed.missing);
    Ok(Replayed { missing, ..replayed })
}
