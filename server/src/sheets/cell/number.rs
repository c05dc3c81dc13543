//! Numbers as people write them: `1,200`, `1 200`, `12,5`, `１２`, `1.2万`, `500件`, `15分钟`.
//!
//! Invariant: nothing is rounded.

use std::ops::RangeInclusive;

use super::{Fault, is_among, is_digits, plain};

/// What is counted, as it may follow a count.
const PIECES: &str = "|件|个|台|份|张|套|盒|箱|瓶|部|双|次|单|pc|pcs|piece|pieces|unit|units";

/// Units of time, with their milliseconds.
const DURATIONS: [(&str, u64); 5] = [
    ("ms|毫秒", 1),
    ("s|sec|second|seconds|秒", 1000),
    ("m|min|mins|minute|minutes|分|分钟", 60_000),
    ("h|hour|hours|小时", 3_600_000),
    ("d|day|days|天", 86_400_000),
];

/// A count, in a column whose heading has this `note`.
pub(in crate::sheets) fn count(
    cell: &str,
    note: &str,
    range: RangeInclusive<u64>,
) -> Result<u64, Fault> {
    let wrong = || Fault::new("not_a_number", "is not a whole number");
    let text = plain(cell);
    let (number, unit) = split_unit(&text);
    let (factor, unit) = split_factor(unit, note, |unit| is_among(unit, PIECES));
    if !is_among(unit, PIECES) {
        return Err(wrong());
    }
    check_clear(number, '.')?;
    within(times(number, factor).ok_or_else(wrong)?, range, "")
}

/// A limit, which may say once more `whose` it is: `每人限购2件`, `2件/人`.
pub(in crate::sheets) fn limit(
    cell: &str,
    note: &str,
    whose: &str,
    most: u64,
) -> Result<u64, Fault> {
    let text = plain(cell);
    let bare = |whose: &str| {
        let rest = text.strip_prefix(&format!("每{whose}"));
        rest.or_else(|| text.strip_suffix(&format!("/{whose}")))
    };
    let text = whose.split('|').find_map(bare).unwrap_or(&text);
    if text.starts_with('每') || split_unit(text).1.contains('/') && text.contains(char::is_numeric)
    {
        let what = "is another kind of limit than its column has";
        return Err(Fault::new("other_limit", what));
    }
    match count(text.trim_start_matches(['限', '购']), note, 0..=most)? {
        0 => Err(Fault::new(
            "zero_limit",
            "would let nobody buy: leave it empty for no limit",
        )),
        units => Ok(units),
    }
}

/// Milliseconds. The unit stands in the cell, or is the `note` of its heading.
pub(in crate::sheets) fn duration(cell: &str, note: &str, most_ms: u64) -> Result<u64, Fault> {
    let wrong = || {
        Fault::new(
            "not_a_duration",
            "is no length of time with a unit, such as 15 min",
        )
    };
    let text = plain(cell);
    let (number, unit) = split_unit(&text);
    let known = |word| DURATIONS.iter().find(|(names, _)| is_among(word, names));
    let (_, ms) = match unit {
        "" => note.split(' ').find_map(known),
        _ => known(unit),
    }
    .ok_or_else(wrong)?;
    check_clear(number, '.')?;
    within(times(number, *ms).ok_or_else(wrong)?, 1..=most_ms, " ms")
}

fn within(number: i128, range: RangeInclusive<u64>, unit: &str) -> Result<u64, Fault> {
    let number = u64::try_from(number)
        .ok()
        .filter(|number| range.contains(number));
    let (least, most) = range.into_inner();
    number.ok_or_else(|| {
        Fault::new(
            "out_of_range",
            format!("is not from {least} to {most}{unit}"),
        )
    })
}

/// What goes up to the last digit, and what follows it.
pub(super) fn split_unit(text: &str) -> (&str, &str) {
    let number = text.trim_end_matches(|c: char| !c.is_ascii_digit());
    (number, text[number.len()..].trim())
}

/// 10,000 and `件` of `万件`. Without a unit of its own a cell has the factor of its heading, if that
/// stands before what `is_unit` knows: `千克` are no thousands.
pub(super) fn split_factor<'a>(
    unit: &'a str,
    note: &str,
    is_unit: impl Fn(&str) -> bool,
) -> (u64, &'a str) {
    if !unit.is_empty() {
        return factor_of(unit);
    }
    let mut of_heading = note.split(' ').map(factor_of);
    let of_heading = of_heading.find(|(factor, unit)| *factor > 1 && is_unit(unit));
    (of_heading.map_or(1, |(factor, _)| factor), unit)
}

/// The factor that a word begins with, and the rest of it.
pub(super) fn factor_of(word: &str) -> (u64, &str) {
    let mut factors = [('万', 10_000), ('千', 1000)].into_iter();
    let split = factors.find_map(|(sign, factor)| Some((factor, word.strip_prefix(sign)?)));
    split.unwrap_or((1, word))
}

/// Whether `mark` stands between its thousands.
pub(super) fn is_grouped(number: &str, mark: char) -> bool {
    number.split_once(mark).is_some_and(|(first, others)| {
        let is_group = |group: &str| group.len() == 3 && is_digits(group);
        is_digits(first)
            && first.len() <= 3
            && !first.starts_with('0')
            && others.split(mark).all(is_group)
    })
}

/// Refuses a number whose one `mark` may stand before decimals as well as between thousands.
pub(super) fn check_clear(number: &str, mark: char) -> Result<(), Fault> {
    if is_grouped(number, mark) && number.matches(mark).count() == 1 {
        let what = "may have thousands or three decimals: leave the mark out, or round it";
        return Err(Fault::new("unclear_number", what));
    }
    Ok(())
}

/// `factor` times a number, if it is one and that is whole. A single point stands before decimals.
pub(super) fn times(number: &str, factor: u64) -> Option<i128> {
    let (sign, number) = match number.strip_prefix(['-', '−']) {
        Some(number) => (-1, number),
        None => (1, number),
    };
    let (number, power) = number.split_once('e').unwrap_or((number, "0"));
    let is_whole =
        is_grouped(number, ',') || number.matches('.').count() > 1 && !number.contains(',');
    let parts = number.rsplit_once(['.', ',']).filter(|_| !is_whole);
    let (whole, decimals) = parts.unwrap_or((number, "0"));
    let point = number[whole.len()..].chars().next();
    let mut marks = [',', '.', ' ', '\'']
        .into_iter()
        .filter(|mark| Some(*mark) != point);
    if !is_digits(decimals) || !is_digits(whole) && !marks.any(|mark| is_grouped(whole, mark)) {
        return None;
    }
    let digits: String = whole
        .chars()
        .filter(char::is_ascii_digit)
        .chain(decimals.chars())
        .collect();
    let scaled = digits
        .parse::<i128>()
        .ok()?
        .checked_mul(sign * i128::from(factor))?;
    let power = i32::from(power.parse::<i8>().ok()?) - i32::try_from(decimals.len()).ok()?;
    let shift = 10_i128.checked_pow(power.unsigned_abs())?;
    if power >= 0 {
        return scaled.checked_mul(shift);
    }
    (scaled % shift == 0).then_some(scaled / shift)
}
