//! Parses numbers as people write them: `1,200`, `1 200`, `12,5`, `１２`, `1.2万`, `1w`, `500件`,
//! `15分钟`.
//!
//! Invariant: nothing is rounded.

use std::ops::RangeInclusive;

use qiang_engine::limits::QUANTITY_MAX;

use super::decimal_mark::{DecimalMark, Evidence, Notation};
use super::{CellError, Parsed, Unit, is_digits, is_one_of, normalized};

/// Unit words that may follow a count, such as 件 or `pcs`. Words that multiply the count, such as
/// 打 (dozen), are deliberately not listed.
pub(super) const PIECES: &str = "|件|个|台|份|张|套|盒|箱|瓶|部|双|次|单|包|条|袋|支|本|只|罐|桶|\
    片|卷|把|枚|颗|粒|组|对|副|块|提|听|杯|册|辆|顶|根|串|扎|束|盆|款|名|位|個|張|雙|條|隻|組|\
    pc|pcs|piece|pieces|unit|units|item|items|pack|packs|box|boxes|bottle|bottles|set|sets|\
    pair|pairs|ea";

/// Units of time, each with its length in milliseconds.
const DURATIONS: [(&str, u64); 5] = [
    ("ms|毫秒", 1),
    ("s|sec|second|seconds|秒", 1000),
    ("m|min|mins|minute|minutes|分|分钟", 60_000),
    ("h|hour|hours|小时", 3_600_000),
    ("d|day|days|天", 86_400_000),
];

/// Multipliers that may follow a number.
#[rustfmt::skip]
const FACTORS: [(&str, u64); 9] = [
    ("百万", 1_000_000), ("万", 10_000), ("萬", 10_000), ("w", 10_000), ("W", 10_000),
    ("千", 1000), ("k", 1000), ("K", 1000), ("百", 100),
];

/// The characters besides a point and a comma that separate thousands.
const GROUP_SEPARATORS: [char; 3] = [' ', '\'', '’'];

/// Parses a count. A cell without a unit of its own has the unit of its column.
pub fn count(
    cell: &str,
    column: &Unit,
    notation: Notation,
    range: RangeInclusive<u64>,
) -> Parsed<u64> {
    let invalid = || CellError::new("not_a_number", "is not a whole number");

    let text = normalized(cell);
    let (number, suffix) = split_unit(&text);
    let (factor, suffix) = factor_in_column(suffix, column);
    if !is_one_of(suffix, PIECES) {
        return Err(invalid());
    }

    let mark = notation.mark_of(number, None)?;
    let units =
        multiply(number, mark, factor).ok_or_else(|| notation.explain(number, invalid()))?;
    within(units, range, "")
}

/// What a count shows about the decimal mark.
pub fn count_evidence(cell: &str, column: &Unit) -> Evidence {
    let is_valid = |mark| count(cell, column, Notation::Stated(mark), 0..=u64::MAX).is_ok();
    Evidence::of(split_unit(&normalized(cell)).0).checked(is_valid)
}

/// Parses a purchase limit. The cell may name the limit's scope, such as 人 (person) in
/// `每人限购2件` or `2件/人`. That scope must be one of the column's `scopes`.
pub fn limit(cell: &str, column: &Unit, notation: Notation, scopes: &str) -> Parsed<u64> {
    let text = normalized(cell);
    let without_scope = |scope: &str| {
        let rest = text.strip_prefix(&format!("每{scope}"));
        rest.or_else(|| text.strip_suffix(&format!("/{scope}")))
    };
    let text = scopes.split('|').find_map(without_scope).unwrap_or(&text);

    if text.starts_with('每') || split_unit(text).1.contains('/') && text.contains(char::is_numeric)
    {
        let reason = "is a different kind of limit than its column";
        return Err(CellError::new("other_limit", reason));
    }

    let text = text.trim_start_matches(['限', '购']);
    let units = count(text, column, notation, 0..=QUANTITY_MAX)?;
    if units == 0 {
        let reason = "would let nobody buy: leave it empty for no limit";
        return Err(CellError::new("zero_limit", reason));
    }
    Ok(units)
}

/// The length of a unit of time in milliseconds.
pub(super) fn duration_unit(word: &str) -> Option<u64> {
    DURATIONS.iter().find(|(names, _)| is_one_of(word, names)).map(|(_, ms)| *ms)
}

/// Parses a duration into milliseconds. The cell or its column must state the unit.
pub fn duration(cell: &str, column: &Unit, notation: Notation, max_ms: u64) -> Parsed<u64> {
    let reason = "is not a duration with a unit, such as 15 min";

    let text = normalized(cell);
    let (number, suffix) = split_unit(&text);
    let unit_ms = if suffix.is_empty() { column.duration_ms } else { duration_unit(suffix) };

    let mark = notation.mark_of(number, None)?;
    let ms = unit_ms
        .and_then(|unit_ms| multiply(number, mark, unit_ms))
        .ok_or_else(|| CellError::new("not_a_duration", reason))?;
    within(ms, 1..=max_ms, " ms")
}

/// What a duration shows about the decimal mark.
pub fn duration_evidence(cell: &str, column: &Unit) -> Evidence {
    let is_valid = |mark| duration(cell, column, Notation::Stated(mark), u64::MAX).is_ok();
    Evidence::of(split_unit(&normalized(cell)).0).checked(is_valid)
}

/// Whether the cell is a count, a fraction, a percentage or a discount such as `8折`.
pub fn is_numeric(cell: &str) -> bool {
    let text = normalized(cell);
    let (number, suffix) = split_unit(&text);
    let suffix = split_factor(suffix).1;

    let is_digit_or_mark =
        |c: char| c.is_ascii_digit() || ",.".contains(c) || GROUP_SEPARATORS.contains(&c);
    !number.is_empty()
        && number.chars().all(is_digit_or_mark)
        && (is_one_of(suffix, PIECES) || is_one_of(suffix, "%|% off|折"))
}

fn within(number: i128, range: RangeInclusive<u64>, unit: &str) -> Parsed<u64> {
    let reason = || format!("is not between {} and {}{unit}", range.start(), range.end());
    u64::try_from(number)
        .ok()
        .filter(|number| range.contains(number))
        .ok_or_else(|| CellError::new("out_of_range", reason()))
}

/// Splits a text after its last digit.
pub(super) fn split_unit(text: &str) -> (&str, &str) {
    let number = text.trim_end_matches(|c: char| !c.is_ascii_digit());
    (number, text[number.len()..].trim())
}

/// Like [`split_factor`], but returns the column's factor if `suffix` is empty.
fn factor_in_column<'a>(suffix: &'a str, column: &Unit) -> (u64, &'a str) {
    match suffix {
        "" => (column.factor.unwrap_or(1), ""),
        _ => split_factor(suffix),
    }
}

/// Finds whitespace between two digits. Such a gap may mean that the cell holds two numbers.
pub fn gap(cell: &str) -> Option<&str> {
    let inner = cell.trim_matches(|c: char| !c.is_numeric());

    // If there are several gaps, prefer a line break, because a single space could just be a
    // thousands separator.
    inner
        .split(char::is_numeric)
        .filter(|gap| !gap.is_empty() && gap.trim().is_empty())
        .min_by_key(|gap| is_one_of(gap, " |\u{a0}|\u{202f}|\u{2009}"))
}

/// Splits a leading multiplier from a word: `万件` gives 10,000 and `件`. If the word has no
/// multiplier, the factor is 1.
pub(crate) fn split_factor(word: &str) -> (u64, &str) {
    let split = |(sign, factor): (&str, u64)| {
        let rest = word.strip_prefix(sign)?;
        // The k of KWD is not a factor.
        let is_in_word = sign.is_ascii() && rest.starts_with(|c: char| c.is_ascii_alphabetic());
        (!is_in_word).then_some((factor, rest.trim_start()))
    };
    FACTORS.into_iter().find_map(split).unwrap_or((1, word))
}

/// Whether `mark` is used as a thousands separator in `number`.
pub(crate) fn is_grouped(number: &str, mark: char) -> bool {
    number.split_once(mark).is_some_and(|(first, others)| {
        let is_group = |group: &str| group.len() == 3 && is_digits(group);
        let is_first = is_digits(first) && first.len() <= 3 && !first.starts_with('0');
        is_first && others.split(mark).all(is_group)
    })
}

/// Whether one of the [`GROUP_SEPARATORS`] separates the thousands in `number`.
pub(super) fn has_other_groups(number: &str) -> bool {
    GROUP_SEPARATORS.into_iter().any(|separator| is_grouped(number, separator))
}

/// Whether a number is grouped as in India, where only the last group has three digits: `1,20,000`.
fn is_grouped_in_lakhs(number: &str) -> bool {
    let groups: Vec<&str> = number.split(',').collect();
    let [first, middle @ .., last] = &groups[..] else {
        return false;
    };

    groups.iter().all(|group| is_digits(group))
        && first.len() <= 2
        && !first.starts_with('0')
        && middle.iter().all(|group| group.len() == 2)
        && last.len() == 3
}

/// Parses a number with this decimal mark, and multiplies it by `factor`. Returns `None` unless the
/// result is an integer.
pub(super) fn multiply(number: &str, mark: DecimalMark, factor: u64) -> Option<i128> {
    let (sign, number) = match number.strip_prefix(['-', '−']) {
        Some(number) => (-1, number),
        None => (1, number),
    };
    let (number, power) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, decimals) = number.split_once(mark.character()).unwrap_or((number, "0"));

    let is_valid = is_digits(whole)
        || is_grouped(whole, mark.other().character())
        || has_other_groups(whole)
        || is_grouped_in_lakhs(whole);
    if !is_valid || !is_digits(decimals) {
        return None;
    }

    let digits = whole.replace(|c: char| !c.is_ascii_digit(), "") + decimals;
    let scaled = digits.parse::<i128>().ok()?.checked_mul(sign * i128::from(factor))?;

    let power = i32::from(power.parse::<i8>().ok()?) - i32::try_from(decimals.len()).ok()?;
    let shift = 10_i128.checked_pow(power.unsigned_abs())?;
    if power >= 0 {
        return scaled.checked_mul(shift);
    }
    (scaled % shift == 0).then_some(scaled / shift)
}
