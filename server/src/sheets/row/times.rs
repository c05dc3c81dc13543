//! Reads the start and end of a row. They can be in one column or two, and their dates can be in
//! separate columns.
//!
//! Invariant: a time is read only in a zone that its cell, its row, its heading or the user names.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::json;

use super::RowReader;
use crate::sheets::cell::time::shape;
use crate::sheets::cell::unit::Unit;
use crate::sheets::cell::{self, CellError, time, trimmed};
use crate::sheets::error::SheetError;
use crate::sheets::file::cell_name;
use crate::sheets::headings::Field;
use crate::sheets::warnings::Warning;

/// A time as one text, with the field under which its errors are reported.
type FieldAndTime = (Field, String);

impl RowReader<'_> {
    /// Sets `starts_at`, `ends_at` and `draw`.
    pub(super) fn times(&mut self) -> Result<(), SheetError> {
        let zone = self.read(Field::Zone, |cell, _| {
            let unknown =
                |_| CellError::new("unknown_zone", "is not a time zone such as Asia/Shanghai");
            time::zone(trimmed(cell)).map_err(unknown)
        });
        let (start, end) = self.start_and_end();
        // A workbook stores a date and its 0:00 alike, so only the heading tells them apart.
        let is_day = |(field, text): &FieldAndTime| {
            shape::is_date_only(text) && (*field != Field::End || self.cells.fields > 0)
        };
        if end.as_ref().is_some_and(is_day) {
            self.warn(Warning::EndsAsDayBegins);
        }
        if let (Some(start), None) = (&start, &end) {
            self.check_offset(start);
        }
        let starts_at = self.moment(start.as_ref(), zone.as_ref())?;
        let ends_at = self.moment(end.as_ref(), zone.as_ref())?;
        if let (Some(starts_at), Some(ends_at), Some((field, _))) = (starts_at, ends_at, end)
            && ends_at <= starts_at
        {
            let error = CellError::new("ends_before_start", "does not end later than the start");
            self.refuse(field, &error);
        }
        self.set("starts_at", starts_at.map(|at| format!("{at:.3}")));
        self.set("ends_at", ends_at.map(|at| format!("{at:.3}")));
        let draw = self.time_text(Field::DrawAt, Field::DrawAt);
        let draw_at = self.moment(draw.as_ref(), zone.as_ref())?;
        self.set("draw", draw_at.map(|at| json!({"at": format!("{at:.3}")})));
        Ok(())
    }

    /// Refuses `10:00:00-12:00` if the last part could be the missing end instead of an offset.
    fn check_offset(&mut self, (field, text): &FieldAndTime) {
        let column = self.table.column(*field);
        let may_be_period = column.is_some_and(|column| column.meaning.may_be_period());
        // Nobody lives in a zone that is 12 or more hours behind UTC.
        if shape::end_or_offset(text).is_some_and(|hour| may_be_period || hour >= 12) {
            let reason = "could be a period or a time with an offset: write 10:00-12:00 for a \
                          period, or 2027-11-11T10:00:00-05:00 for an offset";
            self.refuse(*field, &CellError::new("unclear_time", reason));
        }
    }

    fn start_and_end(&mut self) -> (Option<FieldAndTime>, Option<FieldAndTime>) {
        let mut start = self.time_text(Field::StartDay, Field::Start);
        let mut end = self.time_text(Field::EndDay, Field::End);
        if let (Some((field, text)), None) = (&mut start, &end)
            && let Some((from, until)) = shape::period(text)
        {
            *text = from;
            end = Some((*field, until));
        }
        let start = start.and_then(|start| self.on_day(Field::StartDay, start));
        let mut end = end.and_then(|end| self.on_day(Field::EndDay, end));
        if let (Some((_, start)), Some((_, end))) = (&start, &mut end) {
            *end = shape::complete_end(start, end);
        }
        (start, end)
    }

    /// The cell of the time column, or else the cell of the date column.
    fn time_text(&self, day: Field, clock: Field) -> Option<FieldAndTime> {
        let text = |field| Some((field, self.given(field)?.0.to_owned()));
        text(clock).or_else(|| text(day))
    }

    fn on_day(&mut self, day: Field, (field, text): FieldAndTime) -> Option<FieldAndTime> {
        let Some((day, _)) = self.given(day).filter(|_| field != day) else {
            return Some((field, text));
        };
        let whole = self.read(field, |_, _| shape::on_day(day, &text))?;
        Some((field, whole))
    }

    fn moment(
        &mut self,
        time: Option<&FieldAndTime>,
        row_zone: Option<&TimeZone>,
    ) -> Result<Option<Timestamp>, SheetError> {
        let Some((field, text)) = time else {
            return Ok(None);
        };
        let default_zone = self.options.time_zone.as_ref();
        let day = match field {
            Field::Start | Field::StartDay => Field::StartDay,
            Field::End | Field::EndDay => Field::EndDay,
            other => *other,
        };
        let day_unit = self.given(day).map(|(_, unit)| unit);
        let read = self.read(*field, |_, unit| {
            if let Some(at) = time::moment(text, row_zone)? {
                return Ok(Some(at));
            }
            let named = zone_of(Some(unit))?.or(zone_of(day_unit)?);
            time::moment(text, named.or(default_zone))
        });
        match (read, self.table.column(*field)) {
            (Some(None), Some(column)) => Err(SheetError::ZoneNeeded {
                cell: cell_name(column.at, self.row),
                text: cell::shortened(self.cells.at(column.at)),
            }),
            _ => Ok(read.flatten()),
        }
    }
}

/// The zone that a heading names. An unknown one, such as `PST` or `美东时间`, is an error.
fn zone_of(unit: Option<&Unit>) -> Result<Option<&TimeZone>, CellError> {
    match unit.map(|unit| (&unit.zone, &unit.unknown_name)) {
        Some((None, Some(_))) => {
            let reason =
                "is in an unknown time zone: write a heading such as Start (Asia/Shanghai)";
            Err(CellError::new("unknown_zone", reason))
        }
        other => Ok(other.and_then(|(zone, _)| zone.as_ref())),
    }
}
