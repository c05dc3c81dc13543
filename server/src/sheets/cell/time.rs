//! Times as people write them: `2027/11/11 0:00`, `2027年11月11日 20点`, `11 Nov 2027 8:00 PM`.
//!
//! Invariant: neither a zone, nor a century, nor the order of day and month is guessed.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{Offset, TimeZone};
use qiang_engine::limits::TIME_MS_MAX;
use serde_json::Value;

use super::{Fault, is_among, is_digits, plain};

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

/// Bytes of the longest way to write a time, and some more.
const TIME_BYTES_MAX: usize = 80;

/// A zone by its name, such as `Asia/Shanghai`, or by its offset, such as `+08:00` or `UTC+8`.
pub(crate) fn zone(text: &str) -> Result<TimeZone, String> {
    let fixed = offset(&plain(text)).map(TimeZone::fixed);
    fixed.or_else(|| TimeZone::get(text).ok()).ok_or_else(|| {
        format!(
            "{text:?} is no time zone that this machine knows: write a name such as \
             Asia/Shanghai, or an offset such as +08:00"
        )
    })
}

fn offset(text: &str) -> Option<Offset> {
    let text = match text {
        "z" | "utc" | "gmt" => "+0",
        "北京时间" => "+8",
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

/// A time as the API writes it; `None` of null.
pub(crate) fn time_of(value: &Value) -> Option<Timestamp> {
    value.as_str()?.parse().ok()
}

/// RFC 3339 with the offset of a zone: `2027-11-11T00:00:00+08:00`.
pub(crate) fn written(at: Timestamp, zone: &TimeZone) -> String {
    at.display_with_offset(zone.to_offset(at)).to_string()
}

/// The moment in a cell; `None` where it names no zone and there is no `zone` for it.
pub(crate) fn moment(cell: &str, zone: Option<&TimeZone>) -> Result<Option<Timestamp>, Fault> {
    let text = plain(cell);
    if text.len() > TIME_BYTES_MAX {
        return Err(no_time());
    }
    let (text, own) = split_offset(&text);
    let civil = civil(text)?;
    let Some(zone) = own.map(TimeZone::fixed).or_else(|| zone.cloned()) else {
        return Ok(None);
    };
    let at = zone.to_ambiguous_timestamp(civil);
    if at.is_ambiguous() {
        let what = "is skipped or repeated when the clocks change: write it with its offset";
        return Err(Fault::new("unclear_time", what));
    }
    let range = 0..=TIME_MS_MAX.cast_signed();
    let at = at
        .unambiguous()
        .ok()
        .filter(|at| range.contains(&at.as_millisecond()));
    at.map(Some)
        .ok_or_else(|| Fault::new("out_of_range", "is not from 1970 to 2499"))
}

fn no_time() -> Fault {
    Fault::new(
        "not_a_time",
        "is no date with a time, such as 2027-11-11 20:00",
    )
}

fn split_offset(text: &str) -> (&str, Option<Offset>) {
    let split = |(at, _)| {
        let (before, after) = text.split_at(at);
        // 10:00-12:00 is from ten to twelve.
        let colons = if after.starts_with('-') && !before.contains('t') {
            2
        } else {
            1
        };
        let offset = offset(after).filter(|_| before.matches(':').count() >= colons)?;
        Some((before, Some(offset)))
    };
    text.char_indices().find_map(split).unwrap_or((text, None))
}

/// A number, and what stands between it and the next.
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

/// A day and a time of day, which is 0:00 where there is none.
fn civil(text: &str) -> Result<DateTime, Fault> {
    let halves = [("am", 0), ("上午", 0), ("pm", 12), ("下午", 12)];
    let half = halves.into_iter().find(|(word, _)| text.contains(word));
    let text = half.map_or(text.to_owned(), |(word, _)| text.replacen(word, " ", 1));
    let text = with_year_first(&text).unwrap_or(text);
    let parts = parts(text.trim());
    let (day, clock) = parts.split_first_chunk().ok_or_else(no_time)?;
    at_clock(date(day)?, clock, half.map(|(_, hours)| hours)).ok_or_else(no_time)
}

/// `2027-11-30 …` of `30 nov 2027 …`, `november 30, 2027 …` and `20271130 …`.
fn with_year_first(text: &str) -> Option<String> {
    if let Some((day, rest)) = text.split_at_checked(8).filter(|(day, _)| is_digits(day)) {
        return Some(format!("{}-{}-{}{rest}", &day[..4], &day[4..6], &day[6..]));
    }
    let name = text
        .split(|c: char| !c.is_ascii_alphabetic())
        .find(|word| word.len() >= 3)?;
    let month = MONTHS.iter().position(|month| month.starts_with(name))? + 1;
    let text = text.replacen(name, " ", 1);
    let marks = [' ', '-', ',', '.'];
    let (day, rest) = text.trim_start_matches(marks).split_once(marks)?;
    let (year, rest) = rest.trim_start_matches(marks).split_at_checked(4)?;
    is_digits(year).then(|| format!("{year}-{month}-{day}{rest}"))
}

fn date(parts: &[Part<'_>; 3]) -> Result<Date, Fault> {
    let marks = ["-|/|.|年", "-|/|.|月", "|t|,|日|号"];
    let is_marked = parts
        .iter()
        .zip(marks)
        .all(|((_, mark), marks)| is_among(mark, marks));
    let numbers = parts.map(|(number, _)| number.parse::<i16>().ok());
    let (true, [Some(first), Some(second), Some(third)]) = (is_marked, numbers) else {
        return Err(no_time());
    };
    let (year, month, day) = match (first, second, third) {
        (1000.., _, _) => (first, second, third),
        (_, 13.., 1000..) => (third, first, second),
        (_, _, 1000..) if first > 12 || first == second => (third, second, first),
        _ => {
            let what = "may be more than one day: write the whole year first, as in 2027-11-30";
            return Err(Fault::new("unclear_time", what));
        }
    };
    let small = |number| i8::try_from(number).map_err(|_| no_time());
    Date::new(year, small(month)?, small(day)?).map_err(|_| no_time())
}

/// `half` is the hour at which the half of the day begins, where one is named.
fn at_clock(day: Date, clock: &[Part<'_>], half: Option<i8>) -> Option<DateTime> {
    let between = [":|时|点", ":|分", "."];
    let at_end = [
        if half.is_some() {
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
        is_among(mark, marks?).then_some(())?;
    }
    let digits = |at: usize| clock.get(at).map_or("0", |(digits, _)| digits);
    let number = |at| digits(at).parse::<i8>().ok();
    let ms: i32 = format!("{:0<3.3}", digits(3)).parse().ok()?;
    let hour = match (number(0)?, half) {
        (hour @ ..=12, Some(half)) if !clock.is_empty() => hour % 12 + half,
        (hour, None) | (hour @ 13.., Some(12)) => hour,
        _ => return None,
    };
    match (hour, number(1)?, number(2)?, ms) {
        (24, 0, 0, 0) => Some(day.tomorrow().ok()?.into()),
        (_, minute, second, _) => {
            Some(day.to_datetime(Time::new(hour, minute, second, ms * 1_000_000).ok()?))
        }
    }
}
