//! Formats and parses the API's times. They are written as RFC 3339 in UTC with milliseconds:
//! `2026-06-18T00:20:00.000Z`.
//!
//! Invariant: every time from 1970 to the start of the year 2500 is parsed back unchanged.

use std::fmt;

use jiff::civil::{DateTime, date};
use qiang_engine::UnixMs;
use qiang_engine::limits::TIME_MS_MAX;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

pub const TIME_BYTES: usize = 24;

/// The last millisecond of the year 9999. All times that the engine accepts are much earlier.
const LAST_MS: u64 = 253_402_300_799_999;

const MS_PER_DAY: u64 = 86_400_000;

/// The numbers from `00` to `99`.
const TWO_DIGITS: [[u8; 2]; 100] = {
    let mut all = [[0; 2]; 100];
    let mut number = 0;
    while number < 100 {
        all[number as usize] = [b'0' + number / 10, b'0' + number % 10];
        number += 1;
    }
    all
};

/// A time that serialises as a JSON string.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(pub UnixMs);

impl Time {
    pub fn timestamp(self) -> jiff::Timestamp {
        jiff::Timestamp::from_millisecond(self.0.0.cast_signed()).unwrap_or(jiff::Timestamp::MAX)
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&String::from_utf8_lossy(&write_time(self.0)))
    }
}

/// Unlike [`parse_time`], this accepts times after the year 2500. A response can contain such a
/// time, because a certificate may expire as late as the year 9999.
impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let read = || {
            let at: DateTime = text.strip_suffix('Z')?.parse().ok()?;
            let since = at.duration_since(date(1970, 1, 1).into());
            Some(Time(UnixMs(since.as_millis().try_into().ok()?)))
        };
        read().ok_or_else(|| de::Error::custom(format!("{text:?} is not a time in UTC")))
    }
}

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        /// Padded and aligned, because UTF-8 validation is fast only for aligned 16-byte blocks.
        #[repr(align(8))]
        struct Blocks([u8; 32]);

        let mut blocks = Blocks([0; 32]);
        blocks.0[..TIME_BYTES].copy_from_slice(&write_time(self.0));
        let text = std::str::from_utf8(&blocks.0).expect("digits and punctuation");
        serializer.serialize_str(&text[..TIME_BYTES])
    }
}

/// Formats a time. It is hand-written for speed, because every grant contains a time.
pub fn write_time(at: UnixMs) -> [u8; TIME_BYTES] {
    let ms = at.0.min(LAST_MS);
    let (year, month, day) = civil_from_days((ms / MS_PER_DAY) as u32);
    let in_day = (ms % MS_PER_DAY) as u32;
    let (minutes, in_minute) = (in_day / 60_000, in_day % 60_000);

    let mut out = *b"0000-00-00T00:00:00.000Z";
    let mut put = |at: usize, number: u32| {
        out[at..at + 2].copy_from_slice(&TWO_DIGITS[number as usize]);
    };
    put(0, year / 100);
    put(2, year % 100);
    put(5, month);
    put(8, day);
    put(11, minutes / 60);
    put(14, minutes % 60);
    put(17, in_minute / 1000);
    put(20, in_minute / 10 % 100);
    put(21, in_minute % 100);
    out
}

/// Parses an RFC 3339 time, truncated to milliseconds. It also accepts the ISO 8601 forms that
/// common tools write: the offsets `+0800`, `+08` and `+080000`, and a decimal comma.
///
/// # Errors
/// A message that says what is wrong. The caller puts the field's name in front of it.
pub fn parse_time(text: &str) -> Result<UnixMs, String> {
    const EXAMPLE: &str =
        "write an RFC 3339 time such as 2026-06-18T00:00:00Z or 2026-06-18T08:00:00+08:00";

    // jiff also accepts spaces, shortened times, zone names, and offsets of a day or more. The API
    // does not.
    let bytes = text.as_bytes();
    let marks = [(4, b'-'), (7, b'-'), (10, b'T'), (13, b':'), (16, b':')];
    let in_form = bytes.len() >= 20
        && marks.iter().all(|(at, mark)| bytes[*at].eq_ignore_ascii_case(mark))
        && is_fraction_and_offset(&bytes[19..]);
    if !in_form {
        return Err(format!("{text:?} is not a time: {EXAMPLE}"));
    }

    let at: jiff::Timestamp =
        text.parse().map_err(|error| format!("{text:?} is not a time ({error}): {EXAMPLE}"))?;

    let range = "times are from 1970-01-01T00:00:00Z to 2500-01-01T00:00:00Z";
    let ms = u64::try_from(at.as_millisecond())
        .map_err(|_| format!("{text:?} is out of range: {range}"))?;
    if ms > TIME_MS_MAX {
        return Err(format!("{text:?} is out of range: {range}"));
    }

    Ok(UnixMs(ms))
}

/// Checks the text that follows the seconds. It must be an optional fraction, and then a UTC offset
/// of less than 24 hours.
fn is_fraction_and_offset(text: &[u8]) -> bool {
    let offset = match text {
        [b'.' | b',', rest @ ..] => {
            let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
            &rest[digits..]
        }
        _ => text,
    };

    match offset {
        [b'Z' | b'z'] => true,
        [b'+' | b'-', tens, ones, rest @ ..] => [*tens, *ones] < *b"24" && !rest.contains(&b'['),
        _ => false,
    }
}

/// Converts days since 1970 to year, month and day. The algorithm is from Neri and Schneider,
/// "Euclidean affine functions and their application to calendar algorithms".
fn civil_from_days(days: u32) -> (u32, u32, u32) {
    // In this calculation, a year starts on 1 March, and days are counted from the year 0.
    let quarter_days = 4 * (days + 719_468) + 3;
    let (century, in_century) = (quarter_days / 146_097, (quarter_days % 146_097) | 3);
    let year = 100 * century + in_century / 1461;
    let day_of_year = in_century % 1461 / 4;

    let month_and_day = 2141 * day_of_year + 197_913;
    let month = month_and_day >> 16;
    let day = (month_and_day & 0xffff) / 2141 + 1;
    if month > 12 { (year + 1, month - 12, day) } else { (year, month, day) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(ms: u64) -> String {
        String::from_utf8(write_time(UnixMs(ms)).to_vec()).unwrap()
    }

    #[test]
    fn times_are_written_as_a_second_implementation_writes_them() {
        // Steps of 17.3 days cover every month and day, and centuries with and without a leap day.
        for ms in (0..=TIME_MS_MAX).step_by(1_494_720_123) {
            let at = jiff::Timestamp::from_millisecond(ms.cast_signed()).unwrap();
            assert_eq!(written(ms), format!("{at:.3}"), "{ms}");
            assert_eq!(parse_time(&written(ms)), Ok(UnixMs(ms)));
        }
        assert_eq!(written(951_782_399_999), "2000-02-28T23:59:59.999Z");
        assert_eq!(written(951_782_400_000), "2000-02-29T00:00:00.000Z");
        assert_eq!(written(u64::MAX), "9999-12-31T23:59:59.999Z");
    }

    #[test]
    fn offsets_are_turned_into_utc_and_fractions_into_milliseconds() {
        let read = |text| parse_time(text).unwrap().0;
        assert_eq!(read("1970-01-01T08:00:00+08:00"), 0);
        assert_eq!(read("1970-01-01T00:00:01.2349Z"), 1234);
        assert_eq!(read("1970-01-01T23:59:00.5+23:59"), 500);
        assert_eq!(read("1970-01-01T00:00:00-00:00"), 0);
        assert_eq!(read("1970-01-01T08:00:00+080000"), 0);
        assert_eq!(read("1970-01-01T08:00:31+08:00:30"), 1000);
        assert_eq!(read("1970-01-01t00:00:01z"), 1000);
        assert_eq!(read("2500-01-01T00:00:00Z"), TIME_MS_MAX);
    }

    #[test]
    fn malformed_and_out_of_range_times_are_refused() {
        for text in [
            "",
            "tomorrow",
            "0",
            "2026-06-18",
            "2026-06-18 00:00",
            "2026-06-18 00:00:00Z",
            "2026-06-18T00:00:00",
            "20260618T000000Z00000",
            "2026-02-30T00:00:00Z",
            "2026-13-01T00:00:00Z",
            "2026-06-18T25:00:00Z",
            "2026-06-18T00:00:00+08:00[Asia/Shanghai]",
            "2026-06-18T00:00:00+24:00",
            "2026-06-18T00:00:00-25:00",
            "2026-06-18T00:00:00+08:60",
            "2026-06-18T00:00:00+25",
            "2026-06-18T00:00:00+2500",
            "2026-06-18T00:00:00+080",
            "2026-06-18T00:00:00+08:00:3",
            "2026-06-18T00:00:00,Z",
            "2026-06-18T00:00:00.Z",
            "99999-01-01T00:00:00Z",
            "1969-12-31T23:59:59Z",
            "2500-01-01T00:00:00.001Z",
            "订单订单订单订单订单订单订单",
        ] {
            assert!(parse_time(text).is_err(), "{text:?} was taken");
        }
    }
}
