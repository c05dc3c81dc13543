//! Reads a promotion's start and end time from its row. The two times can share one column or have
//! one each. Their dates can be in further columns.
//!
//! Invariant: the time zone is never guessed. It comes from the cell, the row, the column heading
//! or the user's options.

use jiff::tz::TimeZone;
use jiff::{Timestamp, Zoned};
use qiang_api::fields::Field;

use super::RowReader;
use crate::cell::time::{self, Written};
use crate::cell::{CellError, shortened, trimmed};
use crate::file::cell_name;
use crate::headings::PERIODS;
use crate::{Result, SheetError, Warning};

/// A time, with the field under which its errors are reported.
type FieldAndTime = Option<(Field, Written)>;

impl RowReader<'_> {
    /// Sets `starts_at`, `ends_at` and `draw`.
    pub(super) fn times(&mut self) -> Result<()> {
        self.zone = self.read(Field::Zone, |cell, _| {
            let reason = "is not a time zone such as Asia/Shanghai";
            time::zone(trimmed(cell)).map_err(|_| CellError::new("unknown_zone", reason))
        });
        let has_end = self.given(Field::End).or(self.given(Field::EndDay));
        let (start, period_end) = self.written(Field::Start, has_end.is_none());
        let mut end = self.written(Field::End, false).0.or(period_end);
        let starts_at = self.moment(start, None)?;
        if let Some((_, end)) = &mut end {
            if let (Some((_, start)), Some(at)) = (&start, &starts_at) {
                end.follow(start, at.date());
            }
            if end.clock.is_none() {
                self.row.warn(Warning::EndsAsDayBegins);
            }
        }
        let ends_at = self.moment(end, starts_at.as_ref())?;
        if let Some((field, _)) = end.filter(|_| ends_at.is_some() && ends_at <= starts_at) {
            let error = CellError::new("ends_before_start", "does not end later than the start");
            self.refuse(field, &error);
        }
        let (draw, _) = self.written(Field::DrawAt, false);
        let draw_at = self.moment(draw, starts_at.as_ref())?;
        let text = |at: Zoned| format!("{:.3}", at.timestamp());
        self.set(Field::Start, starts_at.map(text));
        self.set(Field::End, ends_at.map(text));
        self.set(Field::DrawAt, draw_at.map(text));
        Ok(())
    }

    /// Reads a time from the column `clock` and the matching date column. If `may_end` is set, the
    /// cell may hold a period. Returns the time, and the end of the period if there is one.
    fn written(&mut self, clock: Field, may_end: bool) -> (FieldAndTime, FieldAndTime) {
        let field = self.given(clock).map_or(clock.day(), |_| clock);
        let day = self.given(clock.day()).filter(|_| field != clock.day());
        let is_wide = (self.table.column(field)).is_some_and(|own| own.meaning.is_among(PERIODS));
        let read = self.read(field, |cell, _| {
            let (from, until) = match Written::period(cell).filter(|_| may_end) {
                Some((from, until)) => (from, Some(until)),
                None => (Written::parse(cell)?, None),
            };
            // A suffix such as -12:00 may be the end of a period, because no inhabited zone is 12
            // or more hours behind UTC. Under a `PERIODS` heading, smaller offsets are ambiguous
            // too.
            if may_end && Written::end_or_offset(cell).is_some_and(|hour| is_wide || hour >= 12) {
                let reason = "could be a period or a time with an offset: write 10:00-12:00 for a \
                              period, or 2027-11-11T10:00:00-05:00 for an offset";
                return Err(CellError::new("unclear_time", reason));
            }
            Ok((day.map_or(Ok(from), |(day, _)| from.on_day(day))?, until))
        });
        let (from, until) = read.unzip();
        (Some(field).zip(from), Some(field).zip(until.flatten()))
    }

    /// The reference time for a date without a year. Such a date means its next occurrence after
    /// this time. For a new promotion, the reference is now. For an existing promotion, it is the
    /// creation time, so a repeated import gives the same date. An update uses the promotion's
    /// current start instead, or now if that start is in the future.
    fn today(&self) -> Timestamp {
        let options = self.table.options;
        let known = (self.row.promotion_id.as_ref()).and_then(|id| options.existing.get(id));
        let time = |name| time::time_of(&known?[name]);
        let start = time("starts_at").filter(|_| options.update);
        let from = start.or(time("created_at")).unwrap_or(options.now);
        from.min(options.now)
    }

    /// Converts a written time to an instant. A date without a year means its next occurrence,
    /// counted from `start` if that is given, and otherwise from `today()`.
    fn moment(&mut self, time: FieldAndTime, start: Option<&Zoned>) -> Result<Option<Zoned>> {
        let Some((field, written)) = time else {
            return Ok(None);
        };
        let options = self.table.options;
        let units = [field, field.day()].map(|field| self.given(field).map(|(_, unit)| unit));
        let mut units = units.into_iter().flatten();
        let named = units.find(|unit| unit.zone.is_some() || unit.unknown_name.is_some());
        let default = named.map_or(options.time_zone.clone(), |unit| unit.zone.clone());
        let own = written.offset.map(TimeZone::fixed);
        let at = match own.or(self.zone.clone()).or(default) {
            Some(zone) => {
                let from = start.map_or_else(|| self.today(), Zoned::timestamp);
                written.instant(&zone, Some(zone.to_datetime(from).date()))
            }
            None if named.is_some() => {
                let reason = "is in an unknown time zone: write a heading such as Start (UTC+8)";
                Err(CellError::new("unknown_zone", reason))
            }
            None => {
                let at = self.table.column(field).map_or(0, |column| column.at);
                let (cell, text) = (cell_name(at, self.row.number), shortened(self.cells.at(at)));
                return Err(SheetError::ZoneNeeded { cell, text });
            }
        };
        if let Some((None, ..)) = written.day {
            self.row.warn(Warning::YearAssumed);
        }
        Ok(at.map_err(|error| self.refuse(field, &error)).ok())
    }
}
