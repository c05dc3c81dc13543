//! `qiang flows verify` and `rebuild` of a stopped node's data directory. Nothing there is written.
//!
//! Invariant: the flows alone are folded at least once, without any snapshot; what a snapshot leads
//! to is only ever compared with that. Where flows are damaged or gone, a rebuild says that it
//! begins with a snapshot.

use std::collections::HashSet;
use std::fmt::Write as _;
use std::path::Path;

use qiang_engine::promotion::Promotion;
use qiang_engine::{PromotionId, Shard};
use qiang_raft::offline::{
    Missing, Offline, OfflineError, Rebuilt, ReplaySource, Replayed, ShardSet,
};
use serde_json::{Value, json};

use super::change::Change;
use super::states;
use super::tally::{Counters, Tally};
use crate::cli::flows::RebuildArgs;
use crate::cli::flows::report::{self, Drift, ShardReport, drift};
use crate::cli::output::{Output, tell};
use crate::program::{Failure, Unfinished};

/// What helps where a directory is damaged and there is no other copy.
const SALVAGE: &str = "without another copy, `qiang flows export --salvage --data-dir` writes what is whole, and \
    `qiang flows rebuild --data-dir` counts up to the damage";

/// What helps where no flow is left.
const REBUILD: &str = "`qiang flows rebuild --data-dir` tells the promotions, counters and orders of the newest snapshot";

/// Data that cannot be read is an error of this machine; its message names directory, file and key.
pub(crate) fn unreadable(dir: &Path, error: &OfflineError) -> Failure {
    let (mut told, dir) = (error.to_string(), dir.display().to_string());
    if !told.contains(&dir) {
        told = format!("data directory {dir}: {told}");
    }
    if error.is_damage() && !told.contains("`qiang flows rebuild") {
        told = format!("{told}; {SALVAGE}");
    }
    Failure::Server(told)
}

/// Opens the data directory of a stopped node.
pub(crate) fn open(dir: &Path) -> Result<Offline, Failure> {
    qiang_raft::offline::open(dir).map_err(|error| unreadable(dir, &error))
}

/// Opens it for what is whole in it, and tells what is found to be damaged already; whether
/// anything is.
pub(crate) fn open_damaged(dir: &Path) -> Result<(Offline, bool), Failure> {
    let opened = qiang_raft::offline::open_damaged(dir);
    let (offline, damage) = opened.map_err(|error| unreadable(dir, &error))?;
    for damage in &damage {
        tell(format_args!("{damage}"));
    }
    Ok((offline, !damage.is_empty()))
}

/// Whether there is anything to export; fails with what helps if not.
pub(crate) fn check_flows_are_left(offline: &Offline, dir: &Path) -> Result<(), Failure> {
    let fail = |error| unreadable(dir, &error);
    if offline.has_flows().map_err(fail)? {
        return Ok(());
    }
    let helps = if offline.has_snapshot().map_err(fail)? {
        REBUILD
    } else {
        "no snapshot is left either"
    };
    let dir = dir.display();
    Err(Failure::Server(format!(
        "no flow is left in {dir}, and nothing was written: {helps}"
    )))
}

/// Compares, for shards that share a log at once, three folds: the engine's from flows alone, the
/// engine's from the newest snapshot, and the command line's own.
pub(crate) fn verify(dir: &Path, out: &mut Output) -> Result<(), Failure> {
    let fail = |error: OfflineError| unreadable(dir, &error);
    let offline = open(dir)?;
    let mut reports = Vec::new();
    for part in offline.parts().map_err(fail)? {
        reports.extend(verify_part(&offline, dir, part)?);
    }
    reports.sort_unstable_by_key(|report| report.shard);
    report::print(&reports, out)
}

fn verify_part(offline: &Offline, dir: &Path, part: ShardSet) -> Result<Vec<ShardReport>, Failure> {
    let fail = |error: OfflineError| unreadable(dir, &error);
    let is_whole = offline.is_whole(&part).map_err(fail)?;
    let begin = || {
        if is_whole {
            Tally::default()
        } else {
            Tally::of_a_part()
        }
    };
    let mut tallies: Vec<Tally> = offline.shards().map(|_| begin()).collect();
    let mut contradiction = None;
    let replayed = offline.replay(part, ReplaySource::BestAvailable, |shard, record| {
        if contradiction.is_none() {
            let folded = tallies[usize::from(shard.0)].fold(Change::from_record(record));
            contradiction = folded.err().map(|error| (shard, error));
        }
    });
    let replayed = replayed.map_err(fail)?;
    if let Some((shard, error)) = contradiction {
        return Err(Failure::Check(format!(
            "the flows of shard {shard} contradict themselves: {error}"
        )));
    }
    let report = |shard: &Rebuilt| shard_report(shard, &tallies[usize::from(shard.id.0)]);
    Ok(replayed.shards.iter().map(report).collect())
}

fn shard_report(shard: &Rebuilt, tally: &Tally) -> ShardReport {
    let number = shard.id.0;
    let counted = shard.counted.as_ref().unwrap_or(&shard.state);
    let mut found = ShardReport {
        shard: number,
        flows: tally.flows(),
        ..ShardReport::default()
    };
    for promotion in counted.promotions() {
        let id = promotion.id.as_str();
        let counters = Some(Counters::from_engine(&promotion.counters));
        match tally.promotion(id) {
            None if !tally.is_whole() => found.too_old.push(id.to_owned()),
            flows => {
                found.compared += 1;
                found.drift.extend(drift(number, id, counters, flows));
            }
        }
    }
    let known: HashSet<&str> = counted.promotions().map(|one| one.id.as_str()).collect();
    for (id, flows) in tally.promotions().filter(|(id, _)| !known.contains(id)) {
        found.drift.extend(drift(number, id, None, Some(flows)));
    }
    if found.drift.is_empty() {
        found.drift = drift_between(shard);
    }
    found
}

/// What differs between the counters that the newest snapshot leads
/// to and those of the flows alone.
fn drift_between(shard: &Rebuilt) -> Vec<Drift> {
    let Some(counted) = &shard.counted else {
        return Vec::new();
    };
    let of = |state: &Shard, id: &PromotionId| {
        let promotion = state.promotion(id);
        promotion.map(|promotion| Counters::from_engine(&promotion.counters))
    };
    let all = counted.promotions().chain(shard.state.promotions());
    let mut ids: Vec<_> = all.map(|promotion| &promotion.id).collect();
    ids.sort_unstable();
    ids.dedup();
    let drift_of = |id: &PromotionId| {
        drift(
            shard.id.0,
            id.as_str(),
            of(counted, id),
            of(&shard.state, id),
        )
    };
    ids.into_iter().flat_map(drift_of).collect()
}

/// What rebuilding one shard yielded, beside what the others of its part did.
struct Row<'a> {
    shard: &'a Rebuilt,
    part: &'a Replayed,
    drift: Vec<Drift>,
}

impl Row<'_> {
    /// The counters agree, and something else of the state does not.
    fn differs(&self) -> bool {
        self.drift.is_empty() && self.shard.counted.is_some()
    }

    fn is_ok(&self) -> bool {
        self.shard.counted.is_none() && self.part.missing.is_empty()
    }
}

/// Rebuilds every counter from the flows alone, and compares it with what the newest snapshot leads
/// to. Of damaged data, from whichever of the two leads further.
pub(crate) fn rebuild(args: &RebuildArgs, out: &mut Output) -> Result<(), Failure> {
    let dir = &args.data_dir;
    let fail = |error: OfflineError| unreadable(dir, &error);
    let file = args.out.as_deref().map(Unfinished::begin).transpose()?;
    let (offline, is_damaged) = open_damaged(dir)?;
    let parts = offline.parts().map_err(fail)?.into_iter();
    let parts = parts.map(|part| rebuild_part(&offline, part, is_damaged, args.ignore_snapshots));
    let parts: Vec<Replayed> = parts.collect::<Result<_, _>>().map_err(fail)?;
    let rows = parts.iter().flat_map(|part| {
        part.shards.iter().map(move |shard| Row {
            shard,
            part,
            drift: drift_between(shard),
        })
    });
    let mut rows: Vec<Row<'_>> = rows.collect();
    rows.sort_unstable_by_key(|row| row.shard.id);
    out.outlive_reader();
    if out.is_json() {
        out.json(&rebuilt_json(&rows).to_string())?;
    } else {
        print_rebuilt(&rows, &parts, out)?;
    }
    if let (Some(file), Some(target)) = (file, &args.out) {
        let lines = states::write(file.file(), rows.iter().map(|row| &row.shard.state))?;
        file.finish(target)?;
        let target = target.display();
        tell(format_args!(
            "{lines} promotions and orders written to {target}"
        ));
    }
    let drift: Vec<&Drift> = rows.iter().flat_map(|row| &row.drift).collect();
    report::verdict(&drift)?;
    if let Some(row) = rows.iter().find(|row| row.differs()) {
        return Err(Failure::Check(format!(
            "the orders of shard {} that its snapshot leads to differ from those of its flows; its counters agree",
            row.shard.id
        )));
    }
    tell_missing(parts.iter().flat_map(|part| &part.missing));
    for part in parts.iter().filter(|part| !part.missing.is_empty()) {
        tell_reached(part);
    }
    if is_damaged || parts.iter().any(|part| !part.missing.is_empty()) {
        let dir = dir.display();
        return Err(Failure::Server(format!(
            "data directory {dir} is damaged: the counters above are of what is whole"
        )));
    }
    Ok(())
}

/// Folds the flows of a part's shards from the first on. Where that ends before the newest
/// snapshot, because of damage, it begins with the snapshot instead.
fn rebuild_part(
    offline: &Offline,
    part: ShardSet,
    is_damaged: bool,
    ignore_snapshots: bool,
) -> Result<Replayed, OfflineError> {
    if ignore_snapshots {
        return offline.replay(part, ReplaySource::FlowsWithoutSnapshots, |_, _| {});
    }
    let snapshot_index = offline.snapshot_index(part.0)?;
    let mut missing = Vec::new();
    if !is_damaged || snapshot_index.is_none() || offline.is_whole(&part)? {
        match offline.replay(part.clone(), ReplaySource::Flows, |_, _| {}) {
            Ok(replayed)
                if replayed.missing.is_empty() || snapshot_index <= Some(replayed.last_index) =>
            {
                return Ok(replayed);
            }
            Ok(replayed) => missing = replayed.missing,
            // In a log from before all shards shared one.
            Err(OfflineError::Missing(one)) if snapshot_index.is_some() => missing.push(one),
            Err(error) => return Err(error),
        }
    }
    let replayed = offline.replay(part, ReplaySource::Snapshot, |_, _| {})?;
    missing.retain(|one| !replayed.missing.contains(one) && one.last.is_some());
    missing.extend(replayed.missing);
    Ok(Replayed {
        missing,
        ..replayed
    })
}

/// Says how far the counters of a part go of which something is missing.
fn tell_reached(part: &Replayed) {
    let mut told = format!("their counters are as of log entry {}", part.last_index);
    if let Some(snapshot) = part.snapshot_index.filter(|_| !part.is_whole) {
        let _ = write!(told, ", from the snapshot of entry {snapshot} on");
    }
    if part.left_out > 0 {
        let behind = part.left_out;
        let _ = write!(
            told,
            ": {behind} entries behind what is missing are whole and were not counted"
        );
    }
    tell(told);
}

/// Says what is missing, each once.
pub(crate) fn tell_missing<'a>(missing: impl Iterator<Item = &'a Missing>) {
    let mut told: Vec<&Missing> = Vec::new();
    for missing in missing {
        if !told.contains(&missing) {
            tell(format_args!("{missing}"));
            told.push(missing);
        }
    }
}

/// The counters that are told, in the order of the columns.
fn counters_of(promotion: &Promotion) -> [(&'static str, i64); 7] {
    let counters = &promotion.counters;
    let units = |units: u64| i64::try_from(units).unwrap_or(i64::MAX);
    [
        ("original", units(counters.original)),
        ("added", counters.added),
        ("remaining", units(counters.remaining)),
        ("held", units(counters.held)),
        ("confirmed", units(counters.confirmed)),
        ("granted", units(counters.granted)),
        ("returned", units(counters.returned)),
    ]
}

fn print_rebuilt(shards: &[Row<'_>], parts: &[Replayed], out: &mut Output) -> Result<(), Failure> {
    let mut rows = Vec::new();
    for row in shards {
        for promotion in row.shard.state.promotions() {
            let of_promotion = |drift: &&Drift| drift.promotion == promotion.id.as_str();
            let drifts = row.drift.iter().filter(of_promotion);
            let drifts: Vec<&str> = drifts.map(|drift| drift.counter).collect();
            let compared = match (row.part.is_compared(), drifts.is_empty()) {
                (false, _) => "-".to_owned(),
                (true, true) => "none".to_owned(),
                _ => drifts.join(","),
            };
            let mut cells = vec![promotion.id.to_string(), row.shard.id.to_string()];
            cells.extend(counters_of(promotion).map(|(_, units)| units.to_string()));
            cells.push(compared);
            rows.push(cells);
        }
    }
    rows.sort();
    let columns = [
        "PROMOTION",
        ">SHARD",
        ">ORIGINAL",
        ">ADDED",
        ">REMAINING",
        ">HELD",
        ">CONFIRMED",
        ">GRANTED",
        ">RETURNED",
        "DRIFT",
    ];
    out.table(&columns, &rows)?;
    let drift: Vec<&Drift> = shards.iter().flat_map(|row| &row.drift).collect();
    if !drift.is_empty() {
        out.text("")?;
        report::print_drift(&drift, out)?;
    }
    let entries: u64 = parts.iter().map(|part| part.entries).sum();
    let is_compared = |row: &&Row<'_>| row.part.is_compared();
    tell(format_args!(
        "{} shards rebuilt from {entries} log entries; {} compared with a snapshot",
        shards.len(),
        shards.iter().filter(is_compared).count()
    ));
    Ok(())
}

fn rebuilt_json(rows: &[Row<'_>]) -> Value {
    let promotion = |row: &Row<'_>, promotion: &Promotion| {
        let mut told = json!({"promotion_id": promotion.id.as_str(), "shard": row.shard.id});
        for (name, units) in counters_of(promotion) {
            told[name] = json!(units);
        }
        told
    };
    let missing = |missing: &Missing| {
        let (first_cursor, last_cursor) = missing.cursors();
        json!({
            "first_index": missing.first,
            "last_index": missing.last,
            "first_cursor": first_cursor.to_string(),
            "last_cursor": last_cursor.map(|cursor| cursor.to_string()),
        })
    };
    let shard = |row: &Row<'_>| {
        json!({
            "shard": row.shard.id,
            "first_index": row.part.first_index,
            "last_index": row.part.last_index,
            "entries": row.part.entries,
            "voids": row.part.voids.len(),
            "orders": row.shard.state.order_count(),
            "snapshot_index": row.part.snapshot_index,
            "missing": row.part.missing.iter().map(missing).collect::<Vec<_>>(),
            "ok": row.is_ok(),
        })
    };
    let promotions = rows.iter().flat_map(|row| {
        let promotions = row.shard.state.promotions();
        promotions.map(move |one| promotion(row, one))
    });
    let drift = rows
        .iter()
        .flat_map(|row| &row.drift)
        .map(report::drift_json);
    json!({
        "ok": rows.iter().all(Row::is_ok),
        "promotions": promotions.collect::<Vec<_>>(),
        "shards": rows.iter().map(shard).collect::<Vec<_>>(),
        "drift": drift.collect::<Vec<_>>(),
    })
}
