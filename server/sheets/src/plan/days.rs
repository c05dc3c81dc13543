//! The calendar days on which a sale sells, in the time zone of its sheet.
//!
//! Invariant: days that are over do not count.

use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

use crate::SheetOptions;

/// The first and the last day on which a sale still sells.
#[derive(Debug, Clone, Copy)]
pub(super) struct Days {
    first: Date,
    last: Date,
}

impl Days {
    pub(super) fn of(
        start: Option<Timestamp>,
        end: Option<Timestamp>,
        options: &SheetOptions,
    ) -> Self {
        let zone = options.time_zone.clone().unwrap_or_else(TimeZone::system);
        let first = start.unwrap_or(options.now).max(options.now);
        let last = end.and_then(|end| end.checked_sub(SignedDuration::from_millis(1)).ok());

        Days {
            first: zone.to_datetime(first).date(),
            last: zone.to_datetime(last.unwrap_or(Timestamp::MAX)).date(),
        }
    }

    pub(super) fn overlaps(self, other: Days) -> bool {
        other.first <= self.last && self.first <= other.last
    }
}
