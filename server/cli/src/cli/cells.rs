//! Formats the values in tables.
//!
//! Invariant: every time in a table is in this machine's time zone, and shows its offset.

use jiff::tz::{Offset, TimeZone};
use qiang_api::reply::time::Time;
use qiang_consumers::program::terminal::{cell, printable};
use qiang_sheets::cell::money::amount;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Converts a value to JSON, and formats it with [`cell`].
pub(crate) fn shown(value: impl Serialize) -> String {
    cell(&json!(value))
}

pub(crate) fn local_time(at: Time) -> String {
    time_in(at, &TimeZone::system())
}

fn time_in(at: Time, zone: &TimeZone) -> String {
    match zone.to_offset(at.timestamp()) {
        Offset::UTC => at.to_string(),
        offset => format!("{:.3}", at.timestamp().display_with_offset(offset)),
    }
}

pub(crate) fn time_cell(at: Option<Time>) -> String {
    shown(at.map(local_time))
}

/// Formats the value of any field. The field's name decides whether the value is a time, because a
/// title or an id may look like a time.
pub(crate) fn field_cell(name: &str, value: &Value) -> String {
    let is_time =
        name == "pay_by" || matches!(name.rsplit(['_', '.']).next(), Some("at" | "until"));
    if is_time && let Ok(at) = Time::deserialize(value) {
        return local_time(at);
    }
    cell(value)
}

/// Formats minor units, such as `4999.00 CNY`.
pub(crate) fn money_cell(cents: u64, currency: &str) -> String {
    format!("{} {}", amount(cents, currency), printable(currency))
}

/// `None` if the item has no price.
pub(crate) fn unit_price(cents: Option<u64>, currency: Option<&str>) -> Option<String> {
    Some(money_cell(cents?, currency?))
}

#[cfg(test)]
mod tests {
    use qiang_engine::UnixMs;

    use super::*;

    #[test]
    fn a_time_shows_the_offset_of_its_zone() {
        let in_zone =
            |hours| time_in(Time(UnixMs(1500)), &TimeZone::fixed(Offset::constant(hours)));
        assert_eq!(in_zone(0), "1970-01-01T00:00:01.500Z");
        assert_eq!(in_zone(8), "1970-01-01T08:00:01.500+08:00");
    }
}
