//! The order of day and month in a date such as `2/1/2027`.
//!
//! Invariant: the order is stated by the user, or proved by another date of the same file.

use std::collections::HashSet;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{Span, Written};
use crate::cell::{CellError, Parsed};

/// Whether the month or the day comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DateOrder {
    #[serde(rename = "mdy")]
    MonthFirst,
    #[serde(rename = "dmy")]
    DayFirst,
}

impl FromStr for DateOrder {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "mdy" => Ok(DateOrder::MonthFirst),
            "dmy" => Ok(DateOrder::DayFirst),
            _ => Err("write mdy if the month comes first, or dmy if the day does".to_owned()),
        }
    }
}

/// What one date shows about the order. The character is the separator between its numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Evidence {
    /// The date does not depend on the order, like `2027-11-30` and `11/11/2027`.
    None,
    Proves(char, DateOrder),
    /// The date fits both orders. Until it is resolved, it is held with the month first.
    Open(char),
    /// The date has a two-digit year, like `4/25/27`. The year could also come first, so only the
    /// user can state the order. Until then, it is held with the month first.
    ShortYear,
}

/// The order of the dates of one file. A date proves the order only for dates with the same
/// separator, because `30.11.2027` and `2/1/2027` were written by different programs.
#[derive(Debug, Default)]
pub(crate) struct DateOrders {
    stated: Option<DateOrder>,
    proved: HashSet<(char, DateOrder)>,
}

impl DateOrders {
    pub(crate) fn of<'a>(stated: Option<DateOrder>, cells: impl Iterator<Item = &'a str>) -> Self {
        let times = cells
            .filter_map(|cell| Written::time_or_period(cell).ok())
            .flat_map(|(from, until)| [Some(from), until])
            .flatten();
        let proved = times
            .filter_map(|time| match time.evidence {
                Evidence::Proves(separator, order) => Some((separator, order)),
                _ => None,
            })
            .collect();
        DateOrders { stated, proved }
    }

    /// The order that the user has stated, or else the only one that the file proves.
    pub(crate) fn known(&self) -> Option<DateOrder> {
        self.stated.or_else(|| self.proved_for(|_| true))
    }

    fn proved_for(&self, is_separator: impl Fn(char) -> bool) -> Option<DateOrder> {
        let mut orders = self
            .proved
            .iter()
            .filter(|(separator, _)| is_separator(*separator))
            .map(|(_, order)| *order);
        let first = orders.next()?;
        orders.all(|order| order == first).then_some(first)
    }

    pub(crate) fn resolve_span(&self, (from, until): Span) -> Parsed<Span> {
        Ok((self.resolve(from)?, until.map(|until| self.resolve(until)).transpose()?))
    }

    /// Decides which number of a date is the month.
    pub(crate) fn resolve(&self, mut time: Written) -> Parsed<Written> {
        match time.evidence {
            Evidence::Proves(_, order) if self.stated.is_some_and(|stated| stated != order) => {
                let reason = "does not have the stated order of day and month";
                return Err(CellError::new("unclear_time", reason));
            }

            Evidence::Open(_) | Evidence::ShortYear => {
                let proved =
                    || self.proved_for(|separator| time.evidence == Evidence::Open(separator));
                let order = self.stated.or_else(proved).ok_or_else(ambiguous_date)?;
                if order == DateOrder::DayFirst {
                    time.day = time.day.map(|(year, first, second)| (year, second, first));
                }
            }
            _ => {}
        }

        time.evidence = Evidence::None;
        Ok(time)
    }
}

pub(super) fn ambiguous_date() -> CellError {
    let reason = "is an ambiguous date: write the four-digit year first, as in 2027-11-30";
    CellError::new("unclear_time", reason)
}
