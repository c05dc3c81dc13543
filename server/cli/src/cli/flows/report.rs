//! Prints the result of comparing counters with flows. Used by both `verify` and `rebuild`.

use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::print_stderr;
use qiang_consumers::verify::drift::{Drift, ShardReport, verdict};
use serde_json::{Value, json};

use crate::cli::output::Output;

/// The most promotions that a message names. The JSON output has all of them.
const NAMES_MAX: usize = 20;

/// Prints the result of `verify`. Fails if there is drift. A promotion whose first flows are gone,
/// as after a restore, is listed as not compared.
pub(crate) fn print(shards: &[ShardReport], out: &mut Output) -> Result<(), Failure> {
    let drift: Vec<&Drift> = shards.iter().flat_map(|shard| &shard.drift).collect();
    let sum = |count: fn(&ShardReport) -> u64| shards.iter().map(count).sum::<u64>();
    let flows = sum(|shard| shard.flows);
    let compared = sum(|shard| shard.compared);
    let too_old: Vec<&str> =
        shards.iter().flat_map(|shard| &shard.too_old).map(String::as_str).collect();

    out.outlive_reader();
    if out.is_json() {
        let report = json!({
            "ok": drift.is_empty(),
            "flows": flows,
            "promotions": compared,
            "not_comparable": too_old,
            "shards": shards.iter().map(shard_json).collect::<Vec<_>>(),
            "drift": drift,
        });
        out.json(&report.to_string())?;
    } else {
        let verdict = match (drift.is_empty(), compared) {
            (true, 0) => "there is nothing to compare",
            (true, _) => "the counters equal the flows",
            _ => "the counters DIFFER from the flows",
        };

        out.text(&format!(
            "{} shards, {flows} flows, {compared} promotions: {verdict}",
            shards.len()
        ))?;

        if !drift.is_empty() {
            print_drift(&drift, out)?;
        }
    }

    if !too_old.is_empty() {
        print_stderr(format_args!(
            "not compared, because their first flows are no longer available, for example after `flow_retention_ms` or a restore: {}",
            abridged(&too_old)
        ));
    }
    verdict(&drift)
}

fn abridged(names: &[&str]) -> String {
    match names.split_at_checked(NAMES_MAX) {
        Some((shown, rest)) if !rest.is_empty() => {
            format!("{} and {} more", shown.join(", "), rest.len())
        }
        _ => names.join(", "),
    }
}

pub(crate) fn print_drift(drift: &[&Drift], out: &mut Output) -> Result<(), Failure> {
    let display = |value: Option<i64>| value.map_or("-".to_owned(), |value| value.to_string());
    let row = |drift: &&Drift| {
        vec![
            drift.promotion.clone(),
            drift.shard.to_string(),
            drift.counter.clone(),
            display(drift.counted),
            display(drift.flows),
        ]
    };
    let rows: Vec<_> = drift.iter().map(row).collect();
    out.table(&["PROMOTION", ">SHARD", "COUNTER", ">COUNTED", ">FLOWS"], &rows)
}

fn shard_json(shard: &ShardReport) -> Value {
    json!({"shard": shard.shard, "flows": shard.flows, "promotions": shard.compared, "ok": shard.drift.is_empty()})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_of_names_ends_with_the_number_of_the_others() {
        assert_eq!(abridged(&["A", "B"]), "A, B");
        assert!(abridged(&["A"; NAMES_MAX]).ends_with("A, A"));
        assert!(abridged(&["A"; NAMES_MAX + 980]).ends_with("A, A and 980 more"));
    }
}
