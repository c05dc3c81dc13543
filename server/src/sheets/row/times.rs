//! When a row's sale starts and ends: in one column, in two, or with the days apart.
//!
//! Invariant: a time is read in the zone that its cell, its row, its heading or the caller names,
//! and in no other.

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::Reader;
use crate::sheets::cell::{self, Fault, time, trimmed};
use crate::sheets::error::Error;
use crate::sheets::file::cell_name;
use crate::sheets::headings::Field;
use crate::sheets::warnings::Warning;

/// A time as one text, and the column to blame for it.
type Typed = (Field, String);

impl Reader<'_> {
    /// Sets both times. Returns what is doubtful about the way they are written.
    pub(super) fn times(&mut self) -> Result<Option<Warning>, Error> {
        let zone = self.read(Field::Zone, |cell, _| {
            let unknown = |_| Fault::new("unknown_zone", "is no time zone, such as Asia/Shanghai");
            time::zone(trimmed(cell)).map_err(unknown)
        });
        let (start, end) = self.start_and_end();
        // In a workbook a day cannot be told from its 0:00, but by the heading.
        let is_day = |(field, text): &Typed| {
            time::is_day_alone(text) && (*field != Field::End || self.cells.fields > 0)
        };
        let ends_early = end.as_ref().is_some_and(is_day);
        let starts_at = self.moment(start.as_ref(), zone.as_ref())?;
        let ends_at = self.moment(end.as_ref(), zone.as_ref())?;
        if let (Some(starts_at), Some(ends_at), Some((field, _))) = (starts_at, ends_at, end)
            && ends_at <= starts_at
        {
            let fault = Fault::new("ends_before_start", "does not end later than the start");
            self.refuse(field, &fault);
        }
        self.set("starts_at", starts_at.map(|at| format!("{at:.3}")));
        self.set("ends_at", ends_at.map(|at| format!("{at:.3}")));
        Ok(ends_early.then_some(Warning::EndsAsDayBegins))
    }

    fn start_and_end(&mut self) -> (Option<Typed>, Option<Typed>) {
        let mut start = self.typed(Field::StartDay, Field::Start);
        let mut end = self.typed(Field::EndDay, Field::End);
        if let (Some((field, text)), None) = (&mut start, &end)
            && let Some((from, until)) = time::period(text)
        {
            *text = from;
            end = Some((*field, until));
        }
        let start = start.and_then(|start| self.on_day(Field::StartDay, start));
        let mut end = end.and_then(|end| self.on_day(Field::EndDay, end));
        if let (Some((_, start)), Some((_, end))) = (&start, &mut end) {
            *end = time::after(start, end);
        }
        (start, end)
    }

    /// The cell for the time, or else that for the day.
    fn typed(&self, day: Field, clock: Field) -> Option<Typed> {
        let typed = |field| Some((field, self.given(field)?.0.to_owned()));
        typed(clock).or_else(|| typed(day))
    }

    fn on_day(&mut self, day: Field, (field, text): Typed) -> Option<Typed> {
        let Some((day, _)) = self.given(day).filter(|_| field != day) else {
            return Some((field, text));
        };
        let whole = self.read(field, |_, _| time::on_day(day, &text))?;
        Some((field, whole))
    }

    fn moment(
        &mut self,
        typed: Option<&Typed>,
        of_row: Option<&TimeZone>,
    ) -> Result<Option<Timestamp>, Error> {
        let Some((field, text)) = typed else {
            return Ok(None);
        };
        let of_caller = self.options.time_zone.as_ref();
        let day = if matches!(field, Field::Start | Field::StartDay) {
            Field::StartDay
        } else {
            Field::EndDay
        };
        let note_of_day = self.given(day).map_or("", |(_, note)| note);
        let read = self.read(*field, |_, note| {
            if let Some(at) = time::moment(text, of_row)? {
                return Ok(Some(at));
            }
            let named = zone_of_heading(note)?.or(zone_of_heading(note_of_day)?);
            time::moment(text, named.as_ref().or(of_caller))
        });
        match (read, self.headings.column(*field)) {
            (Some(None), Some(column)) => Err(Error::ZoneNeeded {
                cell: cell_name(column.at, self.row),
                text: cell::shortened(self.cells.at(column.at)),
            }),
            _ => Ok(read.flatten()),
        }
    }
}

/// The zone that the note of a heading names. One such as `PST` or `美东时间` is not passed over.
fn zone_of_heading(note: &str) -> Result<Option<TimeZone>, Fault> {
    let joined = note.replace(" +", "+").replace(" -", "-");
    let mut words = [note].into_iter().chain(joined.split(' '));
    if let Some(zone) = words.clone().find_map(|word| time::zone(word).ok()) {
        return Ok(Some(zone));
    }
    let is_zone = |word: &str| {
        let is_short = word.len() <= 4
            && ["st", "dt", "pt", "et"]
                .iter()
                .any(|end| word.ends_with(end));
        let is_local = ["本地时间", "当地时间", "local time"]
            .iter()
            .any(|own| word.ends_with(own));
        !is_local && (is_short || word.ends_with("时间") || word.ends_with(" time"))
    };
    if words.any(is_zone) {
        let what = "is in a zone that is not known: name it as in Start (Asia/Shanghai)";
        return Err(Fault::new("unknown_zone", what));
    }
    Ok(None)
}
