//! Finds out which sales a row is about, even if the row is refused, filtered out or skipped. A
//! plan must not take those sales for leftovers.

use std::collections::BTreeMap;

use jiff::{Timestamp, Zoned};
use serde_json::json;

use super::slots::POOL_SUFFIX;
use super::times::Schedule;
use super::{PAST_SLOTS_PER_ROW, RowReader};
use crate::Result;
use crate::cell::time::time_of;
use crate::headings::Table;

/// What a row's id and times say, whatever its other cells hold.
#[derive(Debug, Default)]
pub(crate) struct Mention {
    /// The id cell, which is often the SKU.
    pub name: Option<String>,
    /// The ids of its promotions. Empty if they cannot be read.
    pub ids: Vec<String>,
    pub starts: Vec<Timestamp>,
    pub is_over: bool,
}

/// The mention of every row below the headings, by row number.
pub(crate) fn read_mentions(table: &Table<'_>) -> Result<BTreeMap<u32, Mention>> {
    let mut mentions = BTreeMap::new();
    let mut sales = 0;
    for (&number, _) in table.grid.rows.range(table.heading_row + 1..) {
        let mention = RowReader::new(table, number).mention();
        sales += mention.starts.len();
        table
            .options
            .bounds
            .check_rows(sales / PAST_SLOTS_PER_ROW)?;
        mentions.insert(number, mention);
    }
    Ok(mentions)
}

impl RowReader<'_> {
    fn mention(mut self) -> Mention {
        self.promotion = json!({});
        let name = self.id();
        self.row.promotion_id.clone_from(&name);
        self.recall_year();
        let whole_id = name.clone().filter(|_| self.table.id_parts.is_empty());
        let mut ids = Vec::from_iter(whole_id);
        let (starts, end) = match self.times() {
            Ok(Schedule::Once(start)) => (vec![start], time_of(&self.promotion["ends_at"])),
            Ok(Schedule::Slots(slots)) => {
                let first = slots.first().map(|slot| &slot.start);
                ids.extend(self.id_at(first, POOL_SUFFIX));
                let end = slots.iter().map(|slot| slot.end.timestamp()).max();
                (
                    slots.into_iter().map(|slot| Some(slot.start)).collect(),
                    end,
                )
            }
            Err(_) => (Vec::new(), None),
        };
        ids.extend(starts.iter().filter_map(|at| self.id_at(at.as_ref(), "")));
        let has_ended = end.is_some_and(|end| end <= self.table.options.now);
        Mention {
            name,
            ids,
            starts: starts.iter().flatten().map(Zoned::timestamp).collect(),
            is_over: has_ended && self.row.problems.is_empty(),
        }
    }
}
