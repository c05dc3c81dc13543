//! Builds a promotion's id from parts of its row, such as `MILK-20271111-2000`, and refuses an id
//! that an earlier row has.
//!
//! Invariant: importing the same row again gives the same id.

use std::collections::HashMap;

use jiff::{SignedDuration, ZonedDateTime};
use qiang_api::fields::Field;

use super::RowReader;
use super::slots::Slot;
use crate::Row;
use crate::cell::time::time_of;
use crate::cell::{self, CellError, trimmed};
use crate::headings::{IdPart, Table};

/// A date without a year may be this far in the past, if its row was imported before. Anything
/// older is last year's sale.
pub(super) const HALF_YEAR: SignedDuration = SignedDuration::from_hours(183 * 24);

/// A date that is new to a plan may be this far in the past, which leaves three months ahead.
const PLAN_LOOK_BACK: SignedDuration = SignedDuration::from_hours(273 * 24);

impl RowReader<'_> {
    /// The id of the row's sale that starts at `start`. An id that is built from parts ends with
    /// `suffix`, and is `None` if the row has a problem.
    pub(super) fn id_at(&mut self, start: Option<&ZonedDateTime>, suffix: &str) -> Option<String> {
        let table = self.table;
        if table.id_parts.is_empty() {
            return self.row.promotion_id.clone();
        } else if !self.row.problems.is_empty() {
            return None;
        }

        let missing = || CellError::new("missing", "lacks a part of its id");
        let mut parts = Vec::new();
        for part in &table.id_parts {
            parts.push(match (*part, start) {
                (IdPart::Start, Some(start)) => start_in_id(start),
                (IdPart::Start, None) => {
                    let error =
                        CellError::new("missing", "lacks the start, which is part of its id");
                    self.refuse(Field::Start, &error);
                    return None;
                }

                (IdPart::Column(at), _) => {
                    let text = table.text(self.row.number, at);
                    let parsed = match trimmed(text) {
                        "" => Err(missing()),
                        _ => table.check_encoding(text).and_then(|()| cell::id(text)),
                    };
                    let refuse = |error| self.row.refuse_cell(table.heading(at), text, &error);
                    parsed.map_err(refuse).ok()?
                }
            });
        }

        let id = cell::checked_id(&(parts.join("-") + suffix))
            .map_err(|error| self.refuse(Field::Id, &error))
            .ok()?;
        Some(self.unprotected(id))
    }

    /// Removes the protective apostrophe of the row's SKU from an id, unless a promotion has the id
    /// as it is written.
    pub(super) fn unprotected(&self, id: String) -> String {
        let Some(digits) = self.given(Field::Skus).and_then(|(cell, _)| cell::protected_sku(cell))
        else {
            return id;
        };

        let plain = id.replace(&format!("'{digits}"), digits);
        let is_planned = self.table.options.planned.contains_key(&id);
        if plain == id || is_planned || self.table.existing(&id).is_some() { id } else { plain }
    }

    /// Makes a date without a year mean what it meant when the row was first imported. For an
    /// existing promotion, dates count from its creation. An update counts from the promotion's
    /// current start instead, or from now if that start is in the future. Slots count from their
    /// first day if they exist or are not all over. A plan keeps the rows of past weeks, so there a
    /// date may always lie in the past.
    pub(super) fn recall_year(&mut self) {
        let options = self.table.options;

        let (earlier_id, slots) = self.recent_sale();
        self.row.earlier_id = earlier_id;

        let existing = self.row.earlier_id.as_ref().and_then(|id| options.existing.get(id));
        let time = |name| time_of(&existing?[name]);
        let start = if options.updates() { time("starts_at") } else { None };
        let from = match slots.first().zip(slots.last()) {
            Some((first, last)) if existing.is_some() || last.end.timestamp() > options.now => {
                Some(first.start.timestamp())
            }
            _ => start.or(time("created_at")),
        };

        let recently = options.plan().and(options.now.checked_sub(PLAN_LOOK_BACK).ok());
        let latest = recently.unwrap_or(options.now);
        self.today = from.unwrap_or(latest).min(latest);
    }

    /// The id and the slots of the row, if a date without a year may lie in the recent past. Of
    /// several slots, the id is the last one's, because an import leaves out those that are over.
    fn recent_sale(&self) -> (Option<String>, Vec<Slot>) {
        if self.table.id_parts.is_empty() {
            return (self.row.promotion_id.clone(), Vec::new());
        }

        let mut reader = RowReader::new(self.table, self.row.number);
        reader.today = self.today.checked_sub(HALF_YEAR).unwrap_or(self.today);
        let schedule = reader.times();
        match reader.id_at(schedule.starts().last().flatten(), "") {
            Some(id) => (Some(id), schedule.slots),
            None => (None, Vec::new()),
        }
    }
}

/// The local time of the start: `20271111-2000`. Seconds are added only if there are any.
fn start_in_id(start: &ZonedDateTime) -> String {
    let format = match start.second() {
        0 => "%Y%m%d-%H%M",
        _ => "%Y%m%d-%H%M%S",
    };
    start.strftime(format).to_string()
}

/// An id without the start that [`start_in_id`] has added. `None` if it has none.
pub(crate) fn without_start(id: &str) -> Option<String> {
    let digits = |part: &str| part.parse::<u32>().map_or(0, |_| part.len());
    let is_start = |pair: &[&str]| matches!((digits(pair[0]), digits(pair[1])), (8, 4 | 6));
    let mut parts: Vec<&str> = id.split('-').collect();
    let at = parts.windows(2).rposition(is_start)?;
    parts.drain(at..at + 2);
    Some(parts.join("-"))
}

/// The number of the first row that has each id.
#[derive(Debug, Default)]
pub(super) struct UsedIds(HashMap<String, u32>);

impl UsedIds {
    /// Refuses the row if an earlier row has its id.
    pub(super) fn claim(&mut self, row: &mut Row, table: &Table<'_>) {
        // A refused row has only the first part of an id that is built.
        let is_whole = table.id_parts.is_empty() || row.problems.is_empty();
        if !is_whole {
            return;
        }
        let (Some(id), Some(column)) = (&row.promotion_id, table.column(Field::Id)) else {
            return;
        };

        let Some(first) = self.0.get(id) else {
            self.0.insert(id.clone(), row.number);
            return;
        };

        let error = CellError::new("duplicate_id", format!("is also in row {first}"));
        let text = table.text(row.number, column.at);
        row.refuse_cell(table.heading(column.at), text, &error);
        row.problems.rotate_right(1);
        row.promotion = None;
    }
}
