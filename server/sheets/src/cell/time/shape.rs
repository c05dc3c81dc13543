//! A time as it is written in a cell. It may lack the date, the year, the time of day or the zone.
//! The missing parts come from other cells.

use std::ops::Range;

use jiff::civil::{Date, DateTime};
use jiff::tz::{AmbiguousOffset, AmbiguousZonedDateTime, Offset, TimeZone};
use jiff::{SignedDuration, SpanRelativeTo, ZonedDateTime};
use qiang_engine::limits::TIME_MS_MAX;

use super::order::{Evidence, ambiguous_date};
use super::parse::{TIME_BYTES_MAX, in_part_of_day, not_a_time};
use crate::cell::{COMMAS, CellError, Parsed, normalized};

/// The separators between the start and the end of a period.
const UNTIL: [&str; 9] = ["~", "〜", "至", "到", "——", "—", "–", " to ", "-"];

/// The most years between two leap days.
const LEAP_YEARS_MAX: i16 = 8;

/// A date as (optional year, month, day).
pub(crate) type Day = (Option<i16>, i16, i16);

/// A time, and the end of its period if it has one.
pub(crate) type Span = (Written, Option<Written>);

/// The parts of a time that a cell states.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Written {
    pub day: Option<Day>,
    pub(super) evidence: Evidence,
    /// Monday is 0.
    pub(super) weekday: Option<i8>,
    /// The time since midnight.
    pub clock: Option<SignedDuration>,
    /// The range of hours, if the cell names a part of the day such as the evening.
    pub(super) hours: Option<&'static Range<i8>>,
    pub offset: Option<Offset>,
}

impl Written {
    /// Splits a period such as `2027/11/11 20:00~22:00` into its start and end.
    pub fn period(cell: &str) -> Option<(Self, Self)> {
        let text = normalized(cell);
        if text.len() > 2 * TIME_BYTES_MAX || Self::parse(&text).is_ok() {
            return None;
        }
        if let Some(interval) = Self::iso_interval(&text) {
            return Some(interval);
        }

        UNTIL.iter().flat_map(|mark| text.match_indices(mark)).find_map(|(at, mark)| {
            let (start, end) = (&text[..at], &text[at + mark.len()..]);
            let until = Self::parse(end).ok()?;

            // In 8-10pm, the "pm" applies to the start too.
            let half = ["am", "pm"].into_iter().find(|half| end.ends_with(half));
            let hour = start.trim_end().rsplit(' ').next()?.parse::<u8>();
            if let (Some(half), Ok(..=12), None) = (half, hour, until.day) {
                let from = Self::parse(&format!("{start} {half}")).ok()?;
                return (from.clock < until.clock).then_some((from, until));
            }

            // Reject a period in which only the end has a PM or an offset, such as 8:00-10:00 PM.
            // It is unclear whether the PM or offset applies to the start too.
            let from = Self::parse(start).ok()?;
            let is_pm_once = end.contains("pm") && !start.contains('m');
            (from.offset == until.offset && !is_pm_once).then_some((from, until))
        })
    }

    /// Splits an interval of ISO 8601: a start, a slash, and an end or a duration such as `PT2H`.
    fn iso_interval(text: &str) -> Option<(Self, Self)> {
        let (start, end) = text.split_once('/')?;
        start.get(..10)?.parse::<Date>().ok()?;
        let from = Self::parse(start).ok()?;

        if let Ok(length) = end.parse::<jiff::Span>()
            && end.starts_with('p')
        {
            let length = length.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
            let clock = from.clock.unwrap_or_default().checked_add(length)?;
            return Some((from, from.at(clock)));
        }

        let mut until = Self::parse(end).ok()?;
        // The start's offset applies to an end that has none.
        until.offset = until.offset.or(from.offset);
        (from.offset.is_some() == until.offset.is_some()).then_some((from, until))
    }

    /// Parses a time or a period.
    pub(crate) fn time_or_period(cell: &str) -> Parsed<Span> {
        match Self::period(cell) {
            Some((from, until)) => Ok((from, Some(until))),
            None => Ok((Self::parse(cell)?, None)),
        }
    }

    /// Parses a date or a range of dates, without times of day.
    pub(crate) fn days(cell: &str) -> Option<Span> {
        let is_day = |time: &Self| time.clock.is_none();
        Self::time_or_period(cell)
            .ok()
            .filter(|(from, until)| is_day(from) && until.iter().all(is_day))
    }

    /// Parses one or more time slots without a date, such as `10:00-12:00, 20:00-22:00`.
    pub(crate) fn slots(cell: &str) -> Option<Vec<Span>> {
        let is_clock = |time: &Self| time.day.is_none() && time.weekday.is_none();
        let slot = |text: &str| {
            Self::time_or_period(text)
                .ok()
                .filter(|(from, until)| is_clock(from) && until.iter().all(is_clock))
        };

        let text = cell.replace(['|', '&', '和'], ",").replace(" and ", ",");
        let mut slots = Vec::new();
        for part in text.split(COMMAS).filter(|part| !part.trim().is_empty()) {
            match slot(part) {
                Some(span) => slots.push(span),
                None => {
                    for word in part.split([' ', '/']).filter(|word| !word.is_empty()) {
                        slots.push(slot(word)?);
                    }
                }
            }
        }

        (!slots.is_empty()).then_some(slots)
    }

    /// Whether one slot's part of the day may apply to another slot too, as in `8:00, 10:00 PM`.
    pub(crate) fn lacks_part_of_day(slots: &[Span]) -> bool {
        let has_part = |(from, _): &Span| from.hours.is_some();
        let is_open = |(from, _): &Span| {
            let hour = from.clock.unwrap_or_default().as_hours();
            from.hours.is_none() && (1..=12).contains(&hour)
        };
        slots.iter().any(has_part) && slots.iter().any(is_open)
    }

    /// The same time of day on `date`.
    pub(crate) fn on(mut self, date: Date) -> Self {
        self.day = Some((Some(date.year()), date.month().into(), date.day().into()));
        self
    }

    /// The same date at another time of day.
    pub(crate) fn at(self, clock: SignedDuration) -> Self {
        Written { clock: Some(clock), ..self }
    }

    /// Detects an ambiguous cell such as `2027-11-11 10:00:00-12:00`. Its `-12:00` could be the end
    /// of a period or a UTC offset. Returns the hour after the hyphen.
    pub(crate) fn end_or_offset(cell: &str) -> Option<i64> {
        let start = Self::parse(cell).ok().filter(|time| time.offset.is_some())?;
        let text = normalized(cell);
        let (before, after) = text.rsplit_once('-')?;

        let end = Self::parse(after).ok().filter(|end| end.day.is_none())?;
        let is_end = !before.contains(['t', 'u']) && end.clock > start.clock;
        if is_end { Some(end.clock?.as_hours()) } else { None }
    }

    /// Whether the cell is a date without a time of day.
    pub(crate) fn is_day(cell: &str) -> bool {
        Self::parse(cell).is_ok_and(|written| written.clock.is_none())
    }

    /// Whether the cell is a time such as `20:00` or a period such as `20:00-22:00`, with no date.
    pub(crate) fn is_clock(cell: &str) -> bool {
        Self::time_or_period(cell).is_ok_and(|(start, _)| start.day.is_none())
    }

    /// Adds the date from a separate cell, which was parsed into `other`.
    pub(crate) fn on_day(mut self, other: Parsed<Self>) -> Parsed<Self> {
        let Some((year, month, day)) = self.day else {
            let other = other?;
            if other.clock.is_some() {
                return Err(not_a_time());
            }
            self.day = other.day;
            self.weekday = self.weekday.or(other.weekday);
            return Ok(self);
        };

        if let Some(other) = other.ok().and_then(|other| other.day) {
            self.day = Some((year.or(other.0), month, day));
            if self.day != Some((other.0.or(year), other.1, other.2)) {
                return Err(CellError::new("other_day", "is not on the date in its row"));
            }
        }
        Ok(self)
    }

    /// Gives a date to an end time that has none. `date` is the date of `start`. Does nothing if
    /// the two times have different offsets. The start's part of the day matters too:
    /// `晚上8点-10点` ("evening 8 to 10") ends at 22:00, and `晚上10点-2点` ends at 2:00 on the
    /// next day.
    pub fn follow(&mut self, start: &Self, date: Date) {
        let (None, Some(clock), true) = (self.day, self.clock, self.offset == start.offset) else {
            return;
        };

        *self = self.on(date);

        // A start at 24:00 is already on the next day.
        let from = start.clock.filter(|from| from.as_hours() < 24);
        if let Some(hours) = start.hours
            && Some(clock) <= from
        {
            let hour = clock.as_hours() as i8;
            let in_same_part =
                if self.hours.is_none() { in_part_of_day(hour, hours) } else { None };
            let is_overnight = hours.end > 24 && hour < 7;
            let meant_hour = in_same_part.unwrap_or(hour + 24 * i8::from(is_overnight));
            self.clock = Some(clock + SignedDuration::from_hours((meant_hour - hour).into()));
        }
    }

    /// Converts the time to an instant in `zone`. The time of day defaults to 0:00. A date without
    /// a year means its next occurrence on or after `today`, and is an error if `today` is `None`.
    pub(crate) fn instant(&self, zone: &TimeZone, today: Option<Date>) -> Parsed<ZonedDateTime> {
        let at = self.in_zone(zone, today)?;
        if at.is_ambiguous() {
            let reason = "is skipped or repeated when the clocks change: write it with its offset";
            return Err(CellError::new("unclear_time", reason));
        }
        in_range(at.unambiguous().ok())
    }

    /// The first instant at which the clocks of `zone` show this time or a later one. Unlike
    /// [`Written::instant`], it also exists when the clocks change.
    pub(crate) fn first_instant(&self, zone: &TimeZone) -> Parsed<ZonedDateTime> {
        let at = self.in_zone(zone, None)?;
        let is_skipped = matches!(at.offset(), AmbiguousOffset::Gap { .. });
        let earlier = in_range(at.earlier().ok())?;
        if !is_skipped {
            return Ok(earlier);
        }

        let change = zone.following(earlier.timestamp()).next();
        in_range(change.map(|change| change.timestamp().to_zoned_datetime(zone.clone())))
    }

    fn in_zone(&self, zone: &TimeZone, today: Option<Date>) -> Parsed<AmbiguousZonedDateTime> {
        if matches!(self.evidence, Evidence::Open(_) | Evidence::ShortYear) {
            return Err(ambiguous_date());
        }

        let date = self.date(today).ok_or_else(not_a_time)?;
        if self.weekday.is_some_and(|named| named != date.weekday().to_monday_zero_offset()) {
            let reason = format!("is a {:?}, not the weekday that it names", date.weekday());
            return Err(CellError::new("other_day", reason));
        }

        let civil = DateTime::from(date).checked_add(self.clock.unwrap_or_default());
        Ok(zone.to_ambiguous_zoned_datetime(civil.map_err(|_| out_of_range())?))
    }

    pub(crate) fn date(&self, today: Option<Date>) -> Option<Date> {
        let (year, month, day) = self.day?;
        let in_year = |year| Date::new(year, month.try_into().ok()?, day.try_into().ok()?).ok();
        let (None, Some(today)) = (year, today) else {
            return in_year(year?);
        };

        let years = today.year()..=today.year() + LEAP_YEARS_MAX;
        years.filter_map(in_year).find(|date| *date >= today)
    }
}

fn in_range(at: Option<ZonedDateTime>) -> Parsed<ZonedDateTime> {
    let range = 0..=TIME_MS_MAX.cast_signed();
    at.filter(|at| range.contains(&at.timestamp().as_millisecond())).ok_or_else(out_of_range)
}

fn out_of_range() -> CellError {
    CellError::new("out_of_range", "is not between 1970 and 2499")
}
