//! Reads a promotion's start and end time from its row. The two times can share one column or have
//! one each. Their dates can be in further columns.
//!
//! Invariant: the time zone is never guessed. It comes from the cell, the row, the column heading
//! or the user's options.

use std::iter;

use jiff::civil::Date;
use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp, ZonedDateTime};
use qiang_api::fields::Field;

use super::RowReader;
use super::ids::HALF_YEAR;
use super::slots::{DAY, NOON, Slot};
use crate::cell::time::{self, Written};
use crate::cell::{CellError, shortened, trimmed};
use crate::file::cell_name;
use crate::headings::PERIODS;
use crate::plan::YearKey;
use crate::{SheetError, Warning};

const YEAR: SignedDuration = SignedDuration::from_hours(365 * 24);

/// A time, with the field under which its errors are reported.
type FieldAndTime = Option<(Field, Written)>;

/// When the promotions of a row run.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// The first start and the last end.
    pub start: Option<ZonedDateTime>,
    pub end: Option<ZonedDateTime>,
    /// Empty if the row is one promotion, or if its times are refused.
    pub slots: Vec<Slot>,
    /// The number of slots that are left out because the clocks skip them.
    pub skipped_slots: usize,
}

impl Schedule {
    /// The start of each promotion.
    pub(super) fn starts(&self) -> impl Iterator<Item = Option<&ZonedDateTime>> {
        let later = self.slots.iter().skip(1).map(|slot| Some(&slot.start));
        iter::once(self.start.as_ref()).chain(later)
    }
}

/// Formats a time as the API does.
pub(super) fn api_time(at: &ZonedDateTime) -> String {
    format!("{:.3}", at.timestamp())
}

impl RowReader<'_> {
    /// Reads the times, and refuses a new row of a plan that is past only by a guessed year. The
    /// plan would ignore it, or sell it at once, although it may be a coming sale.
    pub(super) fn checked_times(&mut self) -> Schedule {
        self.recall_year();
        let schedule = self.times();
        let options = self.table.options;
        let start = schedule.start.as_ref().map(ZonedDateTime::timestamp);

        // A row without an end is past once its first day is.
        let end = schedule.end.as_ref().map(ZonedDateTime::timestamp);
        let end = end.or_else(|| start?.checked_add(DAY).ok());

        // An id without a start may also be that of an earlier sale of the same goods.
        let existing = self.row.earlier_id.as_ref().and_then(|id| options.existing.get(id));
        let has_sale = existing.is_some_and(|sale| {
            !self.table.id_parts.is_empty() || time::time_of(&sale["starts_at"]) == start
        });

        // A sale that has begun is also ignored if it is old, and may be meant to begin a year
        // later if it would still end after that.
        let has_doubtful_start = start.zip(end).is_some_and(|(start, end)| {
            options.now.duration_since(start) > HALF_YEAR
                || start <= options.now && end.duration_since(start) > YEAR
        });
        let is_past = has_doubtful_start || end.is_some_and(|end| end <= options.now);
        let has_new_year = self.year_marks.iter().any(|id| !options.planned.contains_key(id));
        if !has_new_year || has_sale || !is_past {
            return schedule;
        }

        let dates = [Field::StartDay, Field::Start, Field::EndDay];
        let field = dates.into_iter().find(|field| self.given(*field).is_some());
        let reason = "has no year, and may be past or coming: write the year";
        self.refuse(field.unwrap_or(Field::End), &CellError::new("unclear_year", reason));
        self.year_marks.clear();
        Schedule::default()
    }

    /// Sets `draw`. For a row that is one promotion, it also sets `starts_at` and `ends_at`.
    pub(super) fn times(&mut self) -> Schedule {
        self.zone = self.read(Field::Zone, |cell, _| {
            let reason = "is not a time zone such as Asia/Shanghai";
            time::zone(trimmed(cell)).map_err(|_| CellError::new("unknown_zone", reason))
        });

        let schedule = match self.daily_slots() {
            Some(daily) if self.table.slots().is_some() => self.slots(daily).unwrap_or_default(),
            Some(daily) if self.needs_slots(&daily) => {
                let reason =
                    "means a sale for each day and time slot, but slots were not requested";
                self.refuse(Field::Start, &CellError::new("slots_needed", reason));
                Schedule::default()
            }
            _ => self.start_and_end(),
        };

        let (draw, _) = self.written(Field::DrawAt, false);
        let draw_at = self.moment(draw, schedule.start.as_ref());
        self.set(Field::DrawAt, draw_at.as_ref().map(api_time));
        schedule
    }

    /// Sets `starts_at` and `ends_at`.
    fn start_and_end(&mut self) -> Schedule {
        let has_end_time = self.given(Field::End).is_some();
        // If the first and the last day are the same, a slot such as 10:00-12:00 has the end.
        let is_slot = self.daily_slots().is_some_and(|daily| daily[0].1.is_some());
        let has_end_day =
            self.given(Field::EndDay).is_some() && !(is_slot && self.has_equal_dates());

        let (start, period_end) = self.written(Field::Start, !has_end_time && !has_end_day);
        let mut end = period_end.or_else(|| self.written(Field::End, false).0);
        let starts_at = self.moment(start, None);
        self.row.lacks_start_time =
            start.is_some_and(|(field, day)| field == Field::StartDay && day.clock.is_none());

        if let (Some((_, end)), Some((_, start)), Some(at)) = (&mut end, &start, &starts_at) {
            end.follow(start, at.date());
        }
        let ends_at = match end {
            Some((field, day)) if day.clock.is_none() => {
                self.end_on_day(field, day, starts_at.as_ref())
            }
            _ => self.moment(end, starts_at.as_ref()),
        };

        if let Some((field, _)) = end
            && ends_at.is_some()
            && ends_at <= starts_at
        {
            let error = CellError::new("ends_before_start", "does not end later than the start");
            self.refuse(field, &error);
        }

        self.set(Field::Start, starts_at.as_ref().map(api_time));
        self.set(Field::End, ends_at.as_ref().map(api_time));
        Schedule { start: starts_at, end: ends_at, ..Schedule::default() }
    }

    /// The end for a date without a time: the end of that day, unless its cell shows 0:00.
    fn end_on_day(
        &mut self,
        field: Field,
        day: Written,
        start: Option<&ZonedDateTime>,
    ) -> Option<ZonedDateTime> {
        let table = self.table;
        let style = table.column(field).map(|column| table.grid.style(self.row.number, column.at));
        if style.is_some_and(|style| style.shows_midnight) {
            self.row.warn(Warning::EndsAsDayBegins);
            return self.moment(Some((field, day)), start);
        }

        let noon = self.moment(Some((field, day.at(NOON))), start)?;
        let literal = noon.start_of_day().ok().as_ref().map(api_time);
        self.row.literal_terms.push(("/ends_at", literal.into()));

        let end = day.on(noon.date()).at(DAY).first_instant(noon.time_zone());
        end.map_err(|error| self.refuse(field, &error)).ok()
    }

    /// Whether the start and the end have their own date columns, which hold the same date.
    pub(super) fn has_equal_dates(&self) -> bool {
        let day = |field| {
            let (day, _) = Written::days(self.given(field)?.0)?;
            self.table.date_orders.resolve(day).unwrap_or(day).day
        };
        day(Field::StartDay).is_some_and(|first| Some(first) == day(Field::EndDay))
    }

    /// Reads a time from the column `clock` and the matching date column. If `may_end` is set, the
    /// cell may hold a period. Returns the time, and the end of the period if there is one.
    fn written(&mut self, clock: Field, may_end: bool) -> (FieldAndTime, FieldAndTime) {
        let field = self.given(clock).map_or(clock.day(), |_| clock);
        let day = if field == clock.day() { None } else { self.given(clock.day()) };
        let is_wide =
            self.table.column(field).is_some_and(|column| column.meaning.is_among(PERIODS));

        let orders = &self.table.date_orders;
        let times = self.read(field, |cell, _| {
            let span = if may_end {
                Written::time_or_period(cell)?
            } else {
                (Written::parse(cell)?, None)
            };

            // A suffix such as -12:00 may be the end of a period, because no inhabited zone is 12
            // or more hours behind UTC. Under a `PERIODS` heading, smaller offsets are ambiguous
            // too.
            if may_end && Written::end_or_offset(cell).is_some_and(|hour| is_wide || hour >= 12) {
                let reason = "could be a period or a time with an offset: write 10:00-12:00 for a \
                              period, or 2027-11-11T10:00:00-05:00 for an offset";
                return Err(CellError::new("unclear_time", reason));
            }

            let (from, until) = orders.resolve_span(span)?;
            let day = day.map(|(day, _)| Written::parse(day).and_then(|day| orders.resolve(day)));
            Ok((day.map_or(Ok(from), |day| from.on_day(day))?, until))
        });

        let (from, until) = times.unzip();
        (Some(field).zip(from), Some(field).zip(until.flatten()))
    }

    fn moment(
        &mut self,
        time: FieldAndTime,
        start: Option<&ZonedDateTime>,
    ) -> Option<ZonedDateTime> {
        let (field, written) = time?;
        let zone = self.zone_of(field, written.offset)?;
        self.instant(field, &written, &zone, start)
    }

    /// The zone of a field's time. `offset` is the one in its cell. Refuses the row if the heading
    /// names a zone that is not known, and sets `missing_zone` if nothing names one.
    pub(super) fn zone_of(&mut self, field: Field, offset: Option<Offset>) -> Option<TimeZone> {
        if let Some(zone) = offset.map(TimeZone::fixed).or(self.zone.clone()) {
            return Some(zone);
        }

        let default = self.table.options.time_zone.clone();
        let unit = [field, field.day()]
            .into_iter()
            .filter_map(|field| Some(self.given(field)?.1))
            .find(|unit| unit.zone.is_some() || unit.unknown_name.is_some());
        let Some(unit) = unit else {
            if default.is_none() && self.missing_zone.is_none() {
                let at = self.table.column(field).map_or(0, |column| column.at);
                let cell = cell_name(at, self.row.number);
                let text = shortened(self.cells.at(at));
                self.missing_zone = Some(SheetError::ZoneNeeded { cell, text });
            }
            return default;
        };

        let name = unit.unknown_name.as_deref().unwrap_or_default();
        let zone = unit.zone.clone().or(default.filter(|zone| has_abbreviation(zone, name)));
        if zone.is_none() {
            let reason = "is in an unknown time zone: write a heading such as Start (UTC+8)";
            self.refuse(field, &CellError::new("unknown_zone", reason));
        }
        zone
    }

    /// Converts a written time to an instant. A date without a year means its next occurrence,
    /// counted from `start` if that is given, and otherwise from `today`. But a year that the plan
    /// has stored for it comes first.
    pub(super) fn instant(
        &mut self,
        field: Field,
        written: &Written,
        zone: &TimeZone,
        start: Option<&ZonedDateTime>,
    ) -> Option<ZonedDateTime> {
        if matches!(written.day, Some((None, ..))) {
            self.row.warn(Warning::YearAssumed);
        }

        let options = self.table.options;
        let key = if start.is_none() { self.year_key(written) } else { None };
        let stored_year = key.as_ref().and_then(|key| key.stored_year(&options.planned));
        let today = zone.to_datetime(start.map_or(self.today, ZonedDateTime::timestamp)).date();
        let from = stored_year.and_then(|year| Date::new(year, 1, 1).ok()).or(Some(today));

        let at = written.instant(zone, from).map_err(|error| self.refuse(field, &error)).ok()?;

        if let Some((key, date)) = key.zip(written.date(from)) {
            // Only 29 February can be so far ahead.
            if at.timestamp().duration_since(options.now) > HALF_YEAR {
                let reason = format!("does not come again until {}: write the year", date.year());
                self.refuse(field, &CellError::new("unclear_year", reason));
            } else {
                self.year_marks.push(key.mark(date.year()));
            }
        }
        Some(at)
    }

    /// `None` outside a plan, and for a date with a year.
    fn year_key(&self, written: &Written) -> Option<YearKey> {
        let plan = self.table.options.plan()?;
        let (_, month, day) = written.day.filter(|(year, ..)| year.is_none())?;
        let name = trimmed(self.given(Field::Id)?.0).trim_start_matches('\'');
        Some(YearKey::new(plan, name, month, day))
    }
}

/// Whether `name`, such as PST, is the zone's abbreviation in January or in July. An abbreviation
/// alone is ambiguous, but it can confirm the user's zone.
fn has_abbreviation(zone: &TimeZone, name: &str) -> bool {
    let instants = [1_800_000_000, 1_815_000_000].map(|at| Timestamp::constant(at, 0));
    let is_named = |at| zone.to_offset_info(at).abbreviation().eq_ignore_ascii_case(name);
    instants.into_iter().any(is_named)
}
