//! Finds out which sales a row is about, even if the row is refused, filtered out or skipped. A
//! plan must not take those sales for leftovers.

use std::collections::{BTreeMap, HashSet};

use jiff::{Timestamp, ZonedDateTime};

use super::ids::HALF_YEAR;
use super::{PAST_SLOTS_PER_ROW, RowReader, without_start};
use crate::Result;
use crate::headings::Table;

/// What a row's id and times say, whatever its other cells hold.
#[derive(Debug, Default)]
pub(crate) struct Mention {
    /// The id cell, which is often the SKU.
    pub name: Option<String>,
    /// The ids of its promotions. Empty if they cannot be read.
    pub ids: Vec<String>,
    pub starts: Vec<Timestamp>,
    pub year_marks: Vec<String>,
    /// Its start has no year, and is read as more than half a year ago. It may have been meant for
    /// a coming date, so it counts as over even without an end.
    pub is_old: bool,
    pub is_over: bool,
    /// The row and its sale are over, and its id has no start. So the id may now be another row's.
    pub frees_id: bool,
}

/// The mention of every row below the headings, by row number. Outside a plan, only the filtered
/// rows have one.
pub(crate) fn read_mentions(table: &Table<'_>) -> Result<BTreeMap<u32, Mention>> {
    let mut mentions = BTreeMap::new();
    let numbers = match table.options.plan() {
        Some(_) => table.grid.rows.range(table.heading_row + 1..).map(|(row, _)| *row).collect(),
        None => table.filtered_rows.clone(),
    };

    let mut open_sales = HashSet::new();
    for sale in table.options.planned.values().filter(|sale| sale.is_open()) {
        let id = &sale.promotion_id;
        if let Some(start) = sale.planned_starts_at {
            let names = without_start(id).into_iter().chain([id.clone()]);
            open_sales.extend(names.map(|name| (name, start.timestamp())));
        }
    }

    let mut sales = 0;
    for number in numbers {
        let mut mention = RowReader::new(table, number).mention();
        if mention.is_over && table.id_parts.is_empty() {
            let sale = mention.name.clone().zip(mention.starts.first().copied());
            mention.frees_id = sale.is_some_and(|sale| !open_sales.contains(&sale));
        }

        sales += mention.starts.len();
        table.options.bounds.check_rows(sales / PAST_SLOTS_PER_ROW)?;
        mentions.insert(number, mention);
    }
    Ok(mentions)
}

impl RowReader<'_> {
    fn mention(mut self) -> Mention {
        self.read_id();
        let schedule = self.checked_times();

        let mut ids = Vec::from_iter(self.pool_id(&schedule));
        ids.extend(schedule.starts().filter_map(|at| self.id_at(at, "")));

        let now = self.table.options.now;
        let end = schedule.end.as_ref().map(ZonedDateTime::timestamp);
        let has_ended = end.is_some_and(|end| end <= now);
        let starts: Vec<Timestamp> =
            schedule.starts().flatten().map(ZonedDateTime::timestamp).collect();
        let first = starts.first().copied().or(end);
        let is_old = !self.year_marks.is_empty()
            && first.is_some_and(|at| now.duration_since(at) > HALF_YEAR);

        Mention {
            name: self.row.promotion_id,
            ids,
            starts,
            year_marks: self.year_marks,
            is_old,
            is_over: (has_ended || is_old) && self.row.problems.is_empty(),
            frees_id: false,
        }
    }
}
