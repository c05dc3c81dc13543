//! Parses times as people write them: `2027/11/11 0:00`, `11月11日 20点`, `11 Nov 2027 8:00 PM`.
//!
//! Invariant: the order of day, month and year is never guessed.

use std::ops::Range;

use jiff::SignedDuration;
use jiff::civil::Time;
use jiff::tz::Offset;

use super::offset;
use super::order::{DateOrder, Evidence, ambiguous_date};
use super::shape::{Day, Written};
use crate::cell::{CellError, Parsed, is_digits, is_one_of, normalized};

const MONTHS: &str = "january|february|march|april|may|june|july|august|september|october|\
    november|december";

const WEEKDAYS: &str = "monday|mon|星期一|周一 tuesday|tue|星期二|周二 wednesday|wed|星期三|周三 \
    thursday|thu|星期四|周四 friday|fri|星期五|周五 saturday|sat|星期六|周六 sunday|sun|星期日|星期天|周日";

/// Words for a part of the day, each with the hours that it covers.
static PARTS_OF_DAY: [(&str, Range<i8>); 6] = [
    ("am|上午", 0..12),
    ("pm|下午", 12..24),
    ("凌晨", 0..7),
    ("早上|早晨|早", 4..12),
    ("中午", 11..15),
    ("晚上|傍晚|晚", 17..25),
];

/// The maximum length of a time, in bytes. Every valid format is shorter.
pub(super) const TIME_BYTES_MAX: usize = 80;

/// The century of a two-digit year.
const CENTURY: i16 = 2000;

/// A number, and the text that follows it up to the next number.
type Part<'a> = (&'a str, &'a str);

pub(super) fn not_a_time() -> CellError {
    let reason = "is not a date and time such as 2027-11-11 20:00";
    CellError::new("not_a_time", reason)
}

impl Written {
    /// Parses a date, a time of day, or both.
    pub fn parse(cell: &str) -> Parsed<Self> {
        let text = normalized(cell);
        if text.len() > TIME_BYTES_MAX || !text.contains(char::is_numeric) {
            return Err(not_a_time());
        }

        let (text, offset) = split_offset(&text);
        if text.replace(' ', "").contains("上午12") {
            let reason = "may be noon or midnight: write 12:00 or 0:00";
            return Err(CellError::new("unclear_time", reason));
        }

        // Handle Chinese forms such as 8点半 (8:30), 20点整 (20:00 sharp) and 20点场 (the 20:00
        // sale).
        let mut text = text.trim_end_matches(['整', '场']).replace("点半", "点30");
        let weekday = WEEKDAYS.split(' ').position(|names| take(&mut text, names));
        let part = PARTS_OF_DAY.iter().find(|part| take(&mut text, part.0));
        let hours = part.map(|(_, hours)| hours);

        let text = text.trim_matches([',', ' ']);
        let text = with_numeric_date(text).unwrap_or(text.to_owned());
        let parts = parts(&text);
        let (day, evidence, rest) = split_day(&parts)?;

        let has_clock = !rest.is_empty() || hours.is_some() || day.is_none();
        let clock = if has_clock { Some(clock(rest, hours).ok_or_else(not_a_time)?) } else { None };

        Ok(Written {
            day,
            evidence,
            weekday: weekday.map(|number| number as i8),
            clock,
            hours,
            offset,
        })
    }
}

/// The number of the month whose English name starts with `word`. `word` needs at least 3 letters.
pub(in crate::cell) fn month_named(word: &str) -> Option<usize> {
    if word.len() < 3 {
        return None;
    }
    MONTHS.split('|').position(|month| month.starts_with(word)).map(|index| index + 1)
}

fn split_offset(text: &str) -> (&str, Option<Offset>) {
    let split = |(at, _)| {
        let (before, after) = text.split_at(at);
        // 10:00-12:00 is a period, not a time with the offset -12:00.
        let is_iso = |pair: &[u8]| pair[0].is_ascii_digit() && pair[1] == b't';
        let may_be_until = after.starts_with('-') && !before.as_bytes().windows(2).any(is_iso);
        let colons = if may_be_until { 2 } else { 1 };
        if before.matches(':').count() < colons {
            return None;
        }
        Some((before, Some(offset(after)?)))
    };

    text.char_indices().find_map(split).unwrap_or((text, None))
}

fn parts(mut text: &str) -> Vec<Part<'_>> {
    let mut parts = Vec::new();
    while !text.is_empty() {
        let after = text.trim_start_matches(|c: char| c.is_ascii_digit());
        let next = after.trim_start_matches(|c: char| !c.is_ascii_digit());
        let mark = after[..after.len() - next.len()].trim();
        parts.push((&text[..text.len() - after.len()], mark));
        text = next;
    }
    parts
}

/// Removes the first of `words` that occurs in `text`. Returns whether there was one.
fn take(text: &mut String, words: &str) -> bool {
    let found = words.split('|').find(|word| text.contains(word));
    if let Some(word) = found {
        *text = text.replacen(word, " ", 1).replace("( )", " ");
    }
    found.is_some()
}

/// Rewrites `30 nov 2027 …`, `november 30, 2027 …` and `20271130 …` as `2027-11-30 …`, and
/// `30 nov …` as `11月30 …`.
fn with_numeric_date(text: &str) -> Option<String> {
    if let Some((day, rest)) = text.split_at_checked(8).filter(|(day, _)| is_digits(day)) {
        return Some(format!("{}-{}-{}{rest}", &day[..4], &day[4..6], &day[6..]));
    }

    let name = text.split(|c: char| !c.is_ascii_alphabetic()).find(|word| word.len() >= 3)?;
    let month = month_named(name)?;
    let text = text.replacen(name, " ", 1) + " ";

    let marks = [' ', '-', ',', '.'];
    let (day, rest) = text.trim_start_matches(marks).split_once(marks)?;
    let rest = rest.trim_start_matches(marks);
    Some(match rest.split_at_checked(4) {
        Some((year, rest)) if is_digits(year) => format!("{year}-{month}-{day}{rest}"),
        _ => format!("{month}月{day} {rest}"),
    })
}

/// Takes the date from the start of the parts, if there is one.
fn split_day<'a>(parts: &'a [Part<'a>]) -> Parsed<(Option<Day>, Evidence, &'a [Part<'a>])> {
    let starts_with = |marks: &[&str]| {
        parts.len() >= marks.len()
            && parts.iter().zip(marks).all(|((_, mark), marks)| is_one_of(mark, marks))
    };

    // 10-14 and 11.30 count as dates only if a time of day follows. Alone, they could be a range of
    // hours or a time.
    let short = parts.get(2).map_or("/|月", |_| "-|/|.|月");
    let has_year = starts_with(&["-|/|.|年", "-|/|.|月", "|t|,|日|号"]);
    if !has_year && !starts_with(&[short, "|,|日|号"]) {
        return Ok((None, Evidence::None, parts));
    }

    let (date, rest) = parts.split_at(2 + usize::from(has_year));
    let numbers: Result<Vec<i16>, _> = date.iter().map(|(digits, _)| digits.parse()).collect();
    let (year, first, second) = match numbers.map_err(|_| not_a_time())?[..] {
        [year, month, day] if year >= 1000 => {
            return Ok((Some((Some(year), month, day)), Evidence::None, rest));
        }
        [first, second, year] => (Some(year), first, second),
        [first, second] => (None, first, second),
        _ => return Err(not_a_time()),
    };

    if let Some(year) = year.filter(|year| *year < 1000) {
        if date[2].0.len() != 2 || date[0].1 != date[1].1 {
            return Err(ambiguous_date());
        }
        let day = (Some(CENTURY + year), first, second);
        return Ok((Some(day), Evidence::ShortYear, rest));
    }

    let separator = date[0].1.chars().next().unwrap_or_default();
    let proves = |order| Evidence::Proves(separator, order);
    let (month, day, evidence) = match (first, second) {
        _ if first == second || year.is_none() && separator == '月' => {
            (first, second, Evidence::None)
        }
        (..=12, 13..=31) => (first, second, proves(DateOrder::MonthFirst)),
        (13..=31, ..=12) => (second, first, proves(DateOrder::DayFirst)),
        (..=12, ..=12) => (first, second, Evidence::Open(separator)),
        _ => return Err(not_a_time()),
    };
    Ok((Some((year, month, day)), evidence, rest))
}

/// Parses a time of day into the time since midnight, up to 24:00. If the cell names a part of the
/// day, such as the evening, `hours` is the range of hours in that part.
fn clock(parts: &[Part<'_>], hours: Option<&Range<i8>>) -> Option<SignedDuration> {
    let ((_, last), others) = parts.split_last()?;

    let between = [":|时|点", ":|分", "."];
    let after_hour = hours.map_or("时|点", |_| "|时|点");
    let is_marked = is_one_of(last, [after_hour, "|分", "|秒", ""].get(others.len())?)
        && others.iter().zip(between).all(|((_, mark), marks)| is_one_of(mark, marks));
    if !is_marked {
        return None;
    }

    let digits = |at: usize| parts.get(at).map_or("0", |(digits, _)| digits);
    let number = |at| digits(at).parse::<i8>().ok();
    let ms: i32 = format!("{:0<3.3}", digits(3)).parse().ok()?;
    let hour = hours.map_or(number(0), |hours| in_part_of_day(number(0)?, hours))?;
    let rest = Time::new(0, number(1)?, number(2)?, ms * 1_000_000).ok()?;

    let clock = SignedDuration::from_hours(hour.into()) + rest.duration_since(Time::MIN);
    (clock <= SignedDuration::from_hours(24)).then_some(clock)
}

/// Converts `hour` to the 24-hour clock, given the part of the day: 8 in the evening becomes 20.
pub(super) fn in_part_of_day(hour: i8, hours: &Range<i8>) -> Option<i8> {
    let meanings = match hour {
        ..=12 => [hour % 12, hour % 12 + 12, hour + 12],
        _ => [hour; 3],
    };
    meanings.into_iter().find(|hour| hours.contains(hour))
}
