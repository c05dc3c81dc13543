//! Parses time zones, and converts the times in cells and in API responses to timestamps. `parse`
//! reads a date and a time of day, and `shape` combines them.
//!
//! Invariant: the time zone is never guessed.

mod order;
mod parse;
mod place;
mod shape;

use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};
use serde_json::Value;

use super::{Parsed, normalized};
pub use order::DateOrder;
pub(crate) use order::DateOrders;
pub(super) use parse::month_named;
pub(super) use place::Place;
pub(crate) use shape::{Span, Written};

/// Parses a time zone name such as `Asia/Shanghai`, or an offset such as `+08:00` or `UTC+8`.
pub fn zone(text: &str) -> Result<TimeZone, String> {
    let zone = offset(&normalized(text)).map(TimeZone::fixed).or_else(|| TimeZone::get(text).ok());
    let advice = "write a name such as Asia/Shanghai, or an offset such as +08:00";
    zone.ok_or_else(|| format!("{text:?} is not a time zone that this machine knows: {advice}"))
}

fn offset(text: &str) -> Option<Offset> {
    let text = match text {
        "z" | "utc" | "gmt" => "+0",
        "北京时间" | "北京" | "中国时间" | "东八区" | "beijing time" => "+8",
        _ => text.trim_start_matches("utc").trim_start_matches("gmt"),
    };

    let digits = text.strip_prefix(['+', '-'])?;
    let (hours, minutes) = match digits.split_once(':') {
        Some(parts) => parts,
        None if digits.len() == 4 => digits.split_at_checked(2)?,
        None => (digits, "0"),
    };

    let hours = hours.parse::<u8>().ok().filter(|hours| *hours <= 14)?;
    let minutes = minutes.parse::<u8>().ok().filter(|minutes| *minutes < 60)?;
    let sign = if text.starts_with('-') { -60 } else { 60 };
    Offset::from_seconds(sign * (i32::from(hours) * 60 + i32::from(minutes))).ok()
}

/// Parses a time from the API. Returns `None` for null.
pub fn time_of(value: &Value) -> Option<Timestamp> {
    value.as_str()?.parse().ok()
}

/// Formats a time as RFC 3339 with the offset of `zone`: `2027-11-11T00:00:00+08:00`.
pub fn written(at: Timestamp, zone: &TimeZone) -> String {
    at.display_with_offset(zone.to_offset(at)).to_string()
}

/// Parses a time, which must include a year. If it has no UTC offset, it is read in `zone`.
pub fn moment(text: &str, zone: &TimeZone) -> Parsed<Timestamp> {
    let written = Written::parse(text)?;
    let zone = written.offset.map_or(zone.clone(), TimeZone::fixed);
    Ok(written.instant(&zone, None)?.timestamp())
}
