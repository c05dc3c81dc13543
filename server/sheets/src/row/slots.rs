//! Turns a row with a range of dates and daily time slots into one promotion for each day and slot.
//!
//! Invariant: a row is repeated only if the user asks for it. Otherwise a row that has no other
//! meaning is refused.

// A recurrence rule in the engine would need time zones in the replicated state, and a way to reset
// counters and limits that every reader of the log would have to follow.

use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Span as Days, ZonedDateTime};
use qiang_api::fields::Field;
use serde_json::{Value, json};

use super::RowReader;
use super::ids::without_start;
use super::times::{Schedule, api_time};
use crate::cell::time::{Span, Written};
use crate::cell::{CellError, Parsed};
use crate::{Row, SlotQuantity, Warning};

/// The most days that one row covers. A longer range is probably a mistyped year.
const DAYS_MAX: usize = 366;

/// The most slots of one day: one for each quarter of an hour.
const SLOTS_MAX: usize = 96;

pub(super) const DAY: SignedDuration = SignedDuration::from_hours(24);

/// The time at which a date is looked up. Some zones skip midnight when the clocks change, but none
/// skips noon.
pub(super) const NOON: SignedDuration = SignedDuration::from_hours(12);

/// The id of a row's pool is the id of its first slot with this suffix.
pub(crate) const POOL_SUFFIX: &str = "-pool";

/// Whether `id` has the form of the pool that the slots of a row share, such as
/// `MILK-20271111-1000-pool`.
pub fn is_pool_of_slots(id: &str) -> bool {
    id.strip_suffix(POOL_SUFFIX).and_then(without_start).is_some()
}

/// One time slot on one day.
#[derive(Debug)]
pub(super) struct Slot {
    pub start: ZonedDateTime,
    pub end: ZonedDateTime,
}

impl RowReader<'_> {
    /// The slots of each day, if the start is one or more times of day and the date has its own
    /// column.
    pub(super) fn daily_slots(&self) -> Option<Vec<Span>> {
        self.given(Field::StartDay)?;
        Written::slots(self.given(Field::Start)?.0)
    }

    /// Whether the row's times can only mean several sales.
    pub(super) fn needs_slots(&self, daily: &[Span]) -> bool {
        let days = |field| Written::days(self.given(field)?.0);
        let has_range = days(Field::StartDay).is_some_and(|(_, last)| last.is_some());
        let has_period = daily[0].1.is_some() && self.given(Field::End).is_none();
        let has_last_day = days(Field::EndDay).is_some() && !self.has_equal_dates();
        daily.len() > 1 || has_range || has_period && has_last_day
    }

    /// Lists the slots of all days, sorted by their start.
    pub(super) fn slots(&mut self, daily: Vec<Span>) -> Option<Schedule> {
        let (zone, daily) = self.zone_of(Field::Start, None).zip(self.with_ends(daily))?;
        let dates = self.dates(&zone)?;

        let mut slots = Vec::new();
        for &date in &dates {
            for (start, end) in &daily {
                let slot = slot_on(date, start, *end, &zone);
                slots.push(slot.map_err(|error| self.refuse(Field::Start, &error)).ok()?);
            }
        }

        // "Friday 20:00 to Saturday 2:00" has the same cells as two nights.
        let is_like_one_sale = dates.len() == 2 || self.given(Field::End).is_some();
        if let ([(start, end)], [_, .., last]) = (&daily[..], &slots[..])
            && end.clock <= start.clock
            && last.end.date() > last.start.date()
            && is_like_one_sale
        {
            self.row.warn(Warning::NightAfterEndDate);
        }

        // A change of the clocks can skip a whole slot.
        let skipped_slots = slots.extract_if(.., |slot| slot.start >= slot.end).count();
        if slots.is_empty() {
            let reason = "is skipped when the clocks change: choose another time";
            self.refuse(Field::Start, &CellError::new("not_a_time", reason));
        }

        let start = slots.first().map(|slot| slot.start.clone());
        let end = slots.iter().map(|slot| &slot.end).max().cloned();
        Some(Schedule { start, end, slots, skipped_slots })
    }

    /// Sorts the slots, and gives each its end. That comes from the slot itself or from the column
    /// of end times. A slot without an end lasts until the next one starts, or until midnight.
    fn with_ends(&mut self, mut daily: Vec<Span>) -> Option<Vec<(Written, Written)>> {
        if daily.len() > SLOTS_MAX {
            let error = CellError::new("too_long", format!("has more than {SLOTS_MAX} slots"));
            self.refuse(Field::Start, &error);
            return None;
        }

        for field in [Field::Start, Field::End] {
            let slots = self.given(field).and_then(|(cell, _)| Written::slots(cell));
            if slots.is_some_and(|slots| Written::lacks_part_of_day(&slots)) {
                let reason = "has AM, PM or a part of the day for only some of its times: write \
                    them all as 14:00, 16:00";
                self.refuse(field, &CellError::new("unclear_time", reason));
                return None;
            }
        }

        if self.given(Field::End).is_some() {
            let ends = self.read(Field::End, |cell, _| {
                let is_single = |(_, until): &Span| until.is_none();
                let fits = |ends: &Vec<Span>| {
                    ends.len() == daily.len() && ends.iter().chain(&daily).all(is_single)
                };
                let reason = "does not have one time of day for the end of each slot";
                Written::slots(cell)
                    .filter(fits)
                    .ok_or_else(|| CellError::new("not_a_time", reason))
            })?;

            for (slot, (end, _)) in daily.iter_mut().zip(ends) {
                slot.1 = Some(end);
            }
        }

        daily.sort_by_key(|(start, _)| start.clock);
        let with_end = |(at, (start, end)): (usize, &Span)| {
            let next = daily.get(at + 1).and_then(|(next, _)| next.clock).unwrap_or(DAY);
            (*start, end.unwrap_or(start.at(next)))
        };
        Some(daily.iter().enumerate().map(with_end).collect())
    }

    /// Every date from the first to the last.
    fn dates(&mut self, zone: &TimeZone) -> Option<Vec<Date>> {
        let orders = &self.table.date_orders;
        let parse = |cell: &str, _: &_| -> Parsed<Span> {
            let reason = "is not a date such as 2027-11-11, or a range of dates";
            let days = Written::days(cell).ok_or_else(|| CellError::new("not_a_time", reason))?;
            orders.resolve_span(days)
        };

        let (first, last) = self.read(Field::StartDay, parse)?;
        let (field, last) = match self.given(Field::EndDay) {
            Some(_) => (Field::EndDay, self.read(Field::EndDay, parse)?.0),
            None => (Field::StartDay, last.unwrap_or(first)),
        };

        let first = self.instant(Field::StartDay, &first.at(NOON), zone, None)?;
        let last = self.instant(field, &last.at(NOON), zone, Some(&first))?;

        let dates: Vec<Date> = first
            .date()
            .series(Days::new().days(1))
            .take_while(|date| *date <= last.date())
            .take(DAYS_MAX + 1)
            .collect();

        let error = match dates.len() {
            0 => CellError::new("ends_before_start", "is before the first day"),
            1..=DAYS_MAX => return Some(dates),
            _ => CellError::new("out_of_range", format!("covers more than {DAYS_MAX} days")),
        };
        self.refuse(field, &error);
        None
    }

    /// One row for each promotion, after the row of the pool if the slots share one. Slots that are
    /// over are left out and counted in `past`, so that a sheet can be corrected in the middle of
    /// its week. If all are over, they are kept, and get the usual warning. A plan keeps them too,
    /// because staff may have extended one.
    pub(super) fn into_rows(mut self, schedule: Schedule, past: &mut usize) -> Vec<Row> {
        let is_shared = self.table.slots() == Some(SlotQuantity::Shared);
        let pool_id = if is_shared { self.pool_id(&schedule) } else { None };
        let pool = pool_id.as_ref().map(|id| self.pool_row(id, &schedule));
        let ids: Vec<String> = schedule.starts().filter_map(|at| self.id_at(at, "")).collect();

        let now = self.table.options.now;
        let is_plan = self.table.options.plan().is_some();
        let mut model = self.finish();
        let slots = schedule.slots;
        let (Some(promotion), [_, ..]) = (&mut model.promotion, &slots[..]) else {
            if let Some(id) = ids.first() {
                model.rename(id);
            }
            return vec![model];
        };

        if let Some(id) = pool_id {
            let pools = promotion["pools"].as_array().cloned().unwrap_or_default();
            promotion["pools"] = pools.into_iter().chain([id.into()]).collect();
        }

        let is_over = |slot: &Slot| slot.end.timestamp() <= now;
        let keeps_all = is_plan || slots.iter().all(is_over);
        let mut rows = Vec::from_iter(pool);
        for (slot, id) in slots.into_iter().zip(ids) {
            if is_over(&slot) && !keeps_all {
                *past += 1;
                continue;
            }

            let mut row = model.clone();
            row.rename(&id);
            if let Some(promotion) = &mut row.promotion {
                Field::Start.set(promotion, api_time(&slot.start).into());
                Field::End.set(promotion, api_time(&slot.end).into());
            }
            rows.push(row);

            // One slot is enough to show the samples of the row.
            model.unread.dedup_by_key(|unread| unread.code);
        }
        rows
    }

    /// The id that a pool of the row's slots would have.
    pub(super) fn pool_id(&mut self, schedule: &Schedule) -> Option<String> {
        self.id_at(Some(&schedule.slots.first()?.start), POOL_SUFFIX)
    }

    /// The pool has no SKU, so a product page finds only the slots.
    fn pool_row(&self, id: &str, schedule: &Schedule) -> Row {
        let mut pool = json!({
            "promotion_id": id,
            "quantity": self.promotion["quantity"],
            "starts_at": schedule.start.as_ref().map(api_time),
            "ends_at": schedule.end.as_ref().map(api_time),
        });

        if let Some(title @ Value::String(_)) = self.promotion.get("title") {
            pool["title"] = title.clone();
        }

        Row {
            number: self.row.number,
            promotion_id: Some(id.to_owned()),
            promotion: Some(pool),
            // A strict import refuses the pool together with its slots.
            unread: self.row.unread.first().cloned().into_iter().collect(),
            is_pool: true,
            ..Row::default()
        }
    }
}

/// A slot that does not end later than it starts, such as 22:00-2:00, ends on the next day.
fn slot_on(date: Date, start: &Written, mut end: Written, zone: &TimeZone) -> Parsed<Slot> {
    if start.offset.is_some() || end.offset.is_some() {
        let reason = "has a time with an offset: write a slot as 10:00-12:00";
        return Err(CellError::new("unclear_time", reason));
    }

    end.follow(start, date);
    if end.clock <= start.clock {
        end.clock = end.clock.map(|clock| clock + DAY);
    }

    Ok(Slot { start: start.on(date).first_instant(zone)?, end: end.first_instant(zone)? })
}
