//! Parses times as people write them: `2027/11/11 0:00`, `2027年11月11日 20点`, `11 Nov 2027 8:00 PM`.
//!
//! Invariant: the time zone, the century and the order of day and month are never guessed.

pub(in crate::sheets) mod shape;

use std::ops::Range;

use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{Offset, TimeZone};
use qiang_engine::limits::TIME_MS_MAX;
use serde_json::Value;

use super::{CellError, is_digits, is_one_of, normalized};

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

const WEEKDAYS: [&str; 7] = [
    "monday|mon|星期一|周一",
    "tuesday|tue|星期二|周二",
    "wednesday|wed|星期三|周三",
    "thursday|thu|星期四|周四",
    "friday|fri|星期五|周五",
    "saturday|sat|星期六|周六",
    "sunday|sun|星期日|星期天|周日",
];

/// Words for a part of the day, each with the hours that it covers.
const PARTS_OF_DAY: [(&str, Range<i8>); 6] = [
    ("am|上午", 0..12),
    ("pm|下午", 12..24),
    ("凌晨", 0..7),
    ("早上|早晨|早", 4..12),
    ("中午", 11..15),
    ("晚上|傍晚|晚", 17..25),
];

/// Longer than any valid way to write a time, in bytes.
const TIME_BYTES_MAX: usize = 80;

/// Parses a time zone name such as `Asia/Shanghai`, or an offset such as `+08:00` or `UTC+8`.
pub(crate) fn zone(text: &str) -> Result<TimeZone, String> {
    let fixed = offset(&normalized(text)).map(TimeZone::fixed);
    fixed.or_else(|| TimeZone::get(text).ok()).ok_or_else(|| {
        format!(
            "{text:?} is not a time zone that this machine knows: write a name such as \
             Asia/Shanghai, or an offset such as +08:00"
        )
    })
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
pub(crate) fn time_of(value: &Value) -> Option<Timestamp> {
    value.as_str()?.parse().ok()
}

/// Formats a time as RFC 3339 with the offset of `zone`: `2027-11-11T00:00:00+08:00`.
pub(crate) fn written(at: Timestamp, zone: &TimeZone) -> String {
    at.display_with_offset(zone.to_offset(at)).to_string()
}

/// Parses the instant in a cell. Returns `None` if neither the cell nor `zone` gives a time zone.
pub(crate) fn moment(cell: &str, zone: Option<&TimeZone>) -> Result<Option<Timestamp>, CellError> {
    let (civil, own) = as_written(cell)?;
    let Some(zone) = own.map(TimeZone::fixed).or_else(|| zone.cloned()) else {
        return Ok(None);
    };
    let at = zone.to_ambiguous_timestamp(civil);
    if at.is_ambiguous() {
        let reason = "is skipped or repeated when the clocks change: write it with its offset";
        return Err(CellError::new("unclear_time", reason));
    }
    let range = 0..=TIME_MS_MAX.cast_signed();
    let at = at
        .unambiguous()
        .ok()
        .filter(|at| range.contains(&at.as_millisecond()));
    at.map(Some)
        .ok_or_else(|| CellError::new("out_of_range", "is not between 1970 and 2499"))
}

/// Parses a date and time of day, and the offset if the cell has one.
fn as_written(cell: &str) -> Result<(DateTime, Option<Offset>), CellError> {
    let text = normalized(cell);
    if text.len() > TIME_BYTES_MAX {
        return Err(not_a_time());
    }
    let (text, own) = split_offset(&text);
    Ok((civil(text)?, own))
}

/// Parses a time of day without a date. The result has an arbitrary date.
fn as_clock(cell: &str) -> Option<(DateTime, Option<Offset>)> {
    let written = as_written(&format!("2000-1-1 {cell}")).ok();
    written.filter(|_| cell.contains(char::is_numeric))
}

/// The number of the month whose English name starts with `word`, which needs three letters.
pub(super) fn month_named(word: &str) -> Option<usize> {
    let found = MONTHS.iter().position(|month| month.starts_with(word));
    found.filter(|_| word.len() >= 3).map(|index| index + 1)
}

fn not_a_time() -> CellError {
    CellError::new(
        "not_a_time",
        "is not a date and time such as 2027-11-11 20:00",
    )
}

fn split_offset(text: &str) -> (&str, Option<Offset>) {
    let split = |(at, _)| {
        let (before, after) = text.split_at(at);
        // 10:00-12:00 is a period, not a time with the offset -12:00.
        let is_iso = |pair: &[u8]| pair[0].is_ascii_digit() && pair[1] == b't';
        let may_be_until = after.starts_with('-') && !before.as_bytes().windows(2).any(is_iso);
        let colons = if may_be_until { 2 } else { 1 };
        let offset = offset(after).filter(|_| before.matches(':').count() >= colons)?;
        Some((before, Some(offset)))
    };
    text.char_indices().find_map(split).unwrap_or((text, None))
}

/// A number and the text between it and the next number.
type Part<'a> = (&'a str, &'a str);

fn parts(mut text: &str) -> Vec<Part<'_>> {
    let mut parts = Vec::new();
    while !text.is_empty() {
        let after = text.trim_start_matches(|c: char| c.is_ascii_digit());
        let next = after.trim_start_matches(|c: char| !c.is_ascii_digit());
        parts.push((
            &text[..text.len() - after.len()],
            after[..after.len() - next.len()].trim(),
        ));
        text = next;
    }
    parts
}

/// Removes the first of `words` that occurs in `text`. Returns whether there was one.
fn take_word(text: &mut String, words: &str) -> bool {
    let found = words.split('|').find(|word| text.contains(word));
    if let Some(word) = found {
        *text = text.replacen(word, " ", 1).replace("( )", " ");
    }
    found.is_some()
}

/// Parses a date and an optional time of day, which defaults to 0:00.
fn civil(text: &str) -> Result<DateTime, CellError> {
    if text.replace(' ', "").contains("上午12") {
        let reason = "may be noon or midnight: write 12:00 or 0:00";
        return Err(CellError::new("unclear_time", reason));
    }
    // 8点半, 20点整, 20点场
    let mut text = text.trim_end_matches(['整', '场']).replace("点半", "点30");
    let weekday = WEEKDAYS
        .iter()
        .position(|names| take_word(&mut text, names));
    let part = PARTS_OF_DAY
        .into_iter()
        .find(|(words, _)| take_word(&mut text, words));
    let text = text.trim_matches([',', ' ']);
    let text = with_year_first(text).unwrap_or(text.to_owned());
    let parts = parts(&text);
    let (day, clock) = parts.split_first_chunk().ok_or_else(not_a_time)?;
    let day = date(day)?;
    if weekday.is_some_and(|named| i8::try_from(named) != Ok(day.weekday().to_monday_zero_offset()))
    {
        let reason = format!("is a {:?}, not the weekday that it names", day.weekday());
        return Err(CellError::new("other_day", reason));
    }
    at_clock(day, clock, part.map(|(_, hours)| hours)).ok_or_else(not_a_time)
}

/// Rewrites `30 nov 2027 …`, `november 30, 2027 …` and `20271130 …` as `2027-11-30 …`.
fn with_year_first(text: &str) -> Option<String> {
    if let Some((day, rest)) = text.split_at_checked(8).filter(|(day, _)| is_digits(day)) {
        return Some(format!("{}-{}-{}{rest}", &day[..4], &day[4..6], &day[6..]));
    }
    let name = text
        .split(|c: char| !c.is_ascii_alphabetic())
        .find(|word| word.len() >= 3)?;
    let month = month_named(name)?;
    let text = text.replacen(name, " ", 1);
    let marks = [' ', '-', ',', '.'];
    let (day, rest) = text.trim_start_matches(marks).split_once(marks)?;
    let (year, rest) = rest.trim_start_matches(marks).split_at_checked(4)?;
    is_digits(year).then(|| format!("{year}-{month}-{day}{rest}"))
}

fn date(parts: &[Part<'_>; 3]) -> Result<Date, CellError> {
    let marks = ["-|/|.|年", "-|/|.|月", "|t|,|日|号"];
    let is_marked = parts
        .iter()
        .zip(marks)
        .all(|((_, mark), marks)| is_one_of(mark, marks));
    let numbers = parts.map(|(number, _)| number.parse::<i16>().ok());
    let (true, [Some(first), Some(second), Some(third)]) = (is_marked, numbers) else {
        return Err(not_a_time());
    };
    let (year, month, day) = match (first, second, third) {
        (1000.., _, _) => (first, second, third),
        (_, 13.., 1000..) => (third, first, second),
        (_, _, 1000..) if first > 12 || first == second => (third, second, first),
        _ => {
            let reason = "is an ambiguous date: write the four-digit year first, as in 2027-11-30";
            return Err(CellError::new("unclear_time", reason));
        }
    };
    let small = |number| i8::try_from(number).map_err(|_| not_a_time());
    Date::new(year, small(month)?, small(day)?).map_err(|_| not_a_time())
}

/// Adds a time of day to `day`. If the text names a part of the day, `hours` is its range.
fn at_clock(day: Date, clock: &[Part<'_>], hours: Option<Range<i8>>) -> Option<DateTime> {
    let between = [":|时|点", ":|分", "."];
    let at_end = [
        if hours.is_some() {
            "|时|点"
        } else {
            "时|点"
        },
        "|分",
        "|秒",
        "",
    ];
    for (at, (_, mark)) in clock.iter().enumerate() {
        let marks = if at + 1 == clock.len() {
            at_end.get(at)
        } else {
            between.get(at)
        };
        is_one_of(mark, marks?).then_some(())?;
    }
    let digits = |at: usize| clock.get(at).map_or("0", |(digits, _)| digits);
    let number = |at| digits(at).parse::<i8>().ok();
    let ms: i32 = format!("{:0<3.3}", digits(3)).parse().ok()?;
    let hour = match (number(0)?, hours) {
        (hour, None) => hour,
        (hour @ ..=12, Some(hours)) if !clock.is_empty() => [hour % 12, hour % 12 + 12, hour + 12]
            .into_iter()
            .find(|hour| hours.contains(hour))?,
        (hour @ 13.., Some(hours)) if hours.contains(&hour) => hour,
        _ => return None,
    };
    match (hour, number(1)?, number(2)?, ms) {
        (24, 0, 0, 0) => Some(day.tomorrow().ok()?.into()),
        (_, minute, second, _) => {
            Some(day.to_datetime(Time::new(hour, minute, second, ms * 1_000_000).ok()?))
        }
    }
}
