//! Splits the rows of a sheet into requests. A node checks the relations between the lines of one
//! request, so the rows that belong together are found here, over the whole sheet.
//!
//! Invariant: each row is imported in exactly one part, and no later than the rows that use it as a
//! pool. In a dry run, a part also has its rows' pools, and rows that overlap them.

use std::collections::{BTreeSet, HashMap, HashSet};

use jiff::Timestamp;
use qiang_api::limits::BODY_BYTES_MAX;
use qiang_sheets::Row;

/// The most lines in a part. A busy node must be able to import them within its request timeout.
const LINES_MAX: usize = 1000;

/// The most related rows that are added for one row, besides its pools.
const OVERLAPS_MAX: usize = 3;

/// The body of one request.
#[derive(Debug, Default)]
pub(super) struct Part {
    /// The positions of the rows in the first lines. Any further lines only provide the context.
    pub(super) rows: Vec<usize>,
    pub(super) text: String,
}

/// The parts for the rows that are [pending](Row::is_pending).
pub(super) fn split(rows: &[Row], dry_run: bool) -> Vec<Part> {
    let mut pending: Vec<usize> = (0..rows.len()).filter(|at| rows[*at].is_pending()).collect();
    let related = if dry_run { related_rows(rows, &pending) } else { HashMap::new() };

    // Pools go first. The rows are then sorted by their first SKU.
    let pools: HashSet<&str> = rows.iter().flat_map(|row| row.texts("pools")).collect();
    pending.sort_by_cached_key(|at| {
        (!pools.contains(rows[*at].id()), rows[*at].texts("sku_ids").next())
    });

    let line = |at: &usize| Some((*at, format!("{}\n", rows[*at].promotion.as_ref()?)));
    let lines: HashMap<usize, String> = pending.iter().filter_map(line).collect();

    let mut pending = pending.into_iter().peekable();
    let mut parts = Vec::new();
    while pending.peek().is_some() {
        let mut imported_rows = Vec::new();
        let mut sent_rows = BTreeSet::new();
        let mut bytes = 0;
        while let Some(&at) = pending.peek() {
            let needed = related.get(&at).into_iter().flatten().copied().chain([at]);
            let added: BTreeSet<usize> = needed.filter(|at| !sent_rows.contains(at)).collect();
            bytes += added.iter().map(|at| lines[at].len()).sum::<usize>();

            if !imported_rows.is_empty() && (bytes > BODY_BYTES_MAX || sent_rows.len() >= LINES_MAX)
            {
                break;
            }
            sent_rows.extend(added);
            imported_rows.extend(pending.next());
        }

        // A part starts with its own rows. The other rows are there only for the node's checks.
        for at in &imported_rows {
            sent_rows.remove(at);
        }
        let text = imported_rows.iter().chain(&sent_rows).map(|at| lines[at].as_str()).collect();
        parts.push(Part { rows: imported_rows, text });
    }
    parts
}

/// For each of the `pending` rows, its pools and some rows that sell its SKUs at the same time.
fn related_rows(rows: &[Row], pending: &[usize]) -> HashMap<usize, Vec<usize>> {
    let mut related: HashMap<usize, Vec<usize>> = HashMap::new();
    let mut by_start: Vec<_> =
        pending.iter().map(|at| (rows[*at].time("starts_at"), *at)).collect();
    by_start.sort_unstable();

    // For each SKU, the row that ends last among those that have started.
    let mut running: HashMap<&str, (Timestamp, usize)> = HashMap::new();
    for (start, at) in by_start {
        let end_and_row = (rows[at].time("ends_at").unwrap_or(Timestamp::MAX), at);
        for sku in rows[at].texts("sku_ids") {
            let last = running.entry(sku).or_insert(end_and_row);
            if last.1 != at && start < Some(last.0) {
                for (one, other) in [(at, last.1), (last.1, at)] {
                    let others = related.entry(one).or_default();
                    if others.len() < OVERLAPS_MAX {
                        others.push(other);
                    }
                }
            }
            *last = end_and_row.max(*last);
        }
    }

    let by_id: HashMap<&str, usize> = pending.iter().map(|at| (rows[*at].id(), *at)).collect();
    for &at in pending {
        // A node does not compare with a row that it refuses for a missing pool.
        let others = related.entry(at).or_default();
        let pools: Vec<usize> = others
            .iter()
            .chain([&at])
            .flat_map(|at| rows[*at].texts("pools"))
            .filter_map(|id| by_id.get(id).copied())
            .collect();
        others.extend(pools);
    }
    related
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn row(id: &str, skus: &[&str], pools: &[&str]) -> Row {
        Row {
            promotion_id: Some(id.to_owned()),
            promotion: Some(json!({"promotion_id": id, "sku_ids": skus, "pools": pools})),
            ..Row::default()
        }
    }

    #[test]
    fn a_dry_run_sees_the_pool_and_the_rival_of_a_row_in_another_part() {
        let ids = (0..2 * LINES_MAX).map(|number| format!("m{number:04}"));
        let mut rows: Vec<Row> = ids.map(|id| row(&id, &[&id], &["pool"])).collect();
        rows.extend([row("rival", &["z", "m0000"], &[]), row("pool", &["zz"], &[])]);
        let with = |parts: &[Part], id: &str| -> Vec<bool> {
            let field = format!("\"promotion_id\":\"{id}\"");
            parts.iter().map(|part| part.text.contains(&field)).collect()
        };
        let checked = split(&rows, true);
        assert_eq!(with(&checked, "pool"), [true, true, true]);
        assert_eq!(with(&checked, "rival"), [true, false, true]);
        assert_eq!(with(&checked, "m0000"), [true, false, true]);
        assert_eq!(checked.iter().flat_map(|part| &part.rows).count(), rows.len());
        assert_eq!(with(&split(&rows, false), "pool"), [true, false, false]);
    }
}
