//! `qiang flows rebuild` of a stopped node's data directory: prints the rebuilt counters, their
//! drift, and which log entries are missing.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use qiang_api::reply::money_json::TotalJson;
use qiang_consumers::program::terminal::print_stderr;
use qiang_consumers::program::{AtomicFile, Failure};
use qiang_consumers::verify::drift::{Drift, verdict};
use qiang_consumers::verify::offline::{drift_between, open_damaged, rebuild_part, unreadable};
use qiang_consumers::verify::states;
use qiang_engine::promotion::Promotion;
use qiang_raft::offline::{Missing, OfflineError, Rebuilt, Replayed};
use serde_json::{Value, json};

use super::{RebuildArgs, report};
use crate::cli::output::Output;

/// The result of rebuilding one shard. `part` is the replayed log, which other shards may share.
struct RebuiltShard<'a> {
    shard: &'a Rebuilt,
    part: &'a Replayed,
    drift: Vec<Drift>,
}

impl RebuiltShard<'_> {
    /// Whether the counters match the snapshot but the rest of the state does not.
    fn differs(&self) -> bool {
        self.drift.is_empty() && self.shard.counted.is_some()
    }

    fn is_ok(&self) -> bool {
        self.shard.counted.is_none() && self.part.missing.is_empty()
    }
}

/// Rebuilds every counter from the flows alone and compares it with the state derived from the
/// newest snapshot. If the first flows are gone, starts from that snapshot. If data is damaged,
/// uses the flows or the snapshot, whichever reaches the later log entry.
pub(crate) fn run(args: &RebuildArgs, out: &mut Output) -> Result<(), Failure> {
    let dir = &args.data_dir;
    let fail = |error: OfflineError| unreadable(dir, &error);
    let file = args.out.as_deref().map(AtomicFile::begin).transpose()?;

    let (offline, is_damaged) = open_damaged(dir)?;
    let parts = offline
        .parts()
        .map_err(fail)?
        .into_iter()
        .map(|part| rebuild_part(&offline, part, args.ignore_snapshots))
        .collect::<Result<Vec<Replayed>, _>>()
        .map_err(fail)?;

    let mut rows: Vec<RebuiltShard<'_>> = parts
        .iter()
        .flat_map(|part| {
            part.shards.iter().map(move |shard| RebuiltShard {
                shard,
                part,
                drift: drift_between(shard),
            })
        })
        .collect();
    rows.sort_unstable_by_key(|row| row.shard.id);

    out.outlive_reader();
    if out.is_json() {
        out.json(&rebuilt_json(&rows).to_string())?;
    } else {
        print_rebuilt(&rows, &parts, out)?;
    }
    report_snapshots(&parts);

    if let (Some(file), Some(target)) = (file, &args.out) {
        let lines = states::write(file.file(), rows.iter().map(|row| &row.shard.state))?;
        file.finish(target)?;
        let target = target.display();
        print_stderr(format_args!("{lines} promotions and orders written to {target}"));
    }

    let drift: Vec<&Drift> = rows.iter().flat_map(|row| &row.drift).collect();
    verdict(&drift)?;
    if let Some(row) = rows.iter().find(|row| row.differs()) {
        return Err(Failure::Check(format!(
            "the orders of shard {} differ between its snapshot and its flows; its counters agree",
            row.shard.id
        )));
    }

    report_missing(parts.iter().flat_map(|part| &part.missing));
    for part in parts.iter().filter(|part| !part.missing.is_empty()) {
        report_reached(part);
    }

    if is_damaged || parts.iter().any(|part| !part.missing.is_empty()) {
        let dir = dir.display();
        return Err(Failure::Server(format!(
            "data directory {dir} is damaged: the counters above cover only the intact data"
        )));
    }
    Ok(())
}

/// Reports the intact logs whose replay started from a snapshot.
fn report_snapshots(parts: &[Replayed]) {
    let snapshots: BTreeSet<u64> = parts
        .iter()
        .filter(|part| part.missing.is_empty())
        .filter_map(Replayed::starting_snapshot)
        .collect();
    for index in snapshots {
        print_stderr(format_args!(
            "the first flows are no longer available, for example after `flow_retention_ms` or a restore: \
             the replay started from the snapshot of log entry {index}"
        ));
    }
}

/// For a log with missing entries, reports up to which entry the counters were rebuilt.
fn report_reached(part: &Replayed) {
    let mut report = format!("their counters are as of log entry {}", part.last_index);
    if let Some(snapshot) = part.starting_snapshot() {
        let _ = write!(report, ", from the snapshot of entry {snapshot} on");
    }
    if part.left_out > 0 {
        let behind = part.left_out;
        let _ = write!(report, ": {behind} entries after the gap are intact but were not counted");
    }
    print_stderr(report);
}

/// Reports each missing range once.
pub(crate) fn report_missing<'a>(missing: impl Iterator<Item = &'a Missing>) {
    let mut reported: Vec<&Missing> = Vec::new();
    for missing in missing {
        if !reported.contains(&missing) {
            print_stderr(format_args!("{missing}"));
            reported.push(missing);
        }
    }
}

/// The reported counters, in column order.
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

fn print_rebuilt(
    shards: &[RebuiltShard<'_>],
    parts: &[Replayed],
    out: &mut Output,
) -> Result<(), Failure> {
    let mut rows = Vec::new();
    for row in shards {
        for promotion in row.shard.state.promotions() {
            let of_promotion = |drift: &&Drift| drift.promotion == promotion.id.as_str();
            let drifts: Vec<&str> =
                row.drift.iter().filter(of_promotion).map(|drift| drift.counter.as_str()).collect();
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
    let is_compared = |row: &&RebuiltShard<'_>| row.part.is_compared();
    print_stderr(format_args!(
        "{} shards rebuilt from {entries} log entries; {} compared with a snapshot",
        shards.len(),
        shards.iter().filter(is_compared).count()
    ));
    Ok(())
}

fn rebuilt_json(rows: &[RebuiltShard<'_>]) -> Value {
    let promotion_json = |row: &RebuiltShard<'_>, promotion: &Promotion| {
        let mut report = json!({"promotion_id": promotion.id.as_str(), "shard": row.shard.id});
        for (name, units) in counters_of(promotion) {
            report[name] = json!(units);
        }
        report["revenue"] = json!(TotalJson::list(&promotion.revenue));
        report["revenue_incomplete"] = json!(promotion.is_revenue_incomplete());
        report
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

    let shard = |row: &RebuiltShard<'_>| {
        json!({
            "shard": row.shard.id,
            "first_index": row.part.first_index,
            "last_index": row.part.last_index,
            "entries": row.part.entries,
            "voids": row.part.skipped_entries.len(),
            "orders": row.shard.state.order_count(),
            "snapshot_index": row.part.snapshot_index,
            "from_snapshot": row.part.starting_snapshot().is_some(),
            "missing": row.part.missing.iter().map(missing).collect::<Vec<_>>(),
            "ok": row.is_ok(),
        })
    };

    let promotions = rows.iter().flat_map(|row| {
        row.shard.state.promotions().map(move |promotion| promotion_json(row, promotion))
    });
    let drift = rows.iter().flat_map(|row| &row.drift);
    json!({
        "ok": rows.iter().all(RebuiltShard::is_ok),
        "promotions": promotions.collect::<Vec<_>>(),
        "shards": rows.iter().map(shard).collect::<Vec<_>>(),
        "drift": drift.collect::<Vec<_>>(),
    })
}
