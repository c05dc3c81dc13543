//! Recognises whether a text is a period, a date or a time of day, and combines such parts.

use super::{
    PARTS_OF_DAY, Part, TIME_BYTES_MAX, as_clock, as_written, civil, parts, with_year_first,
};
use crate::sheets::cell::{CellError, is_one_of, normalized};

/// The separators between the start and the end of a period.
pub(in crate::sheets) const UNTIL: [&str; 9] = ["~", "〜", "至", "到", "——", "—", "–", " to ", "-"];

/// Splits a period such as `2027/11/11 20:00~22:00` into its start and end.
pub(in crate::sheets) fn period(cell: &str) -> Option<(String, String)> {
    let offset_of = |text: &str| Some(as_written(text).ok().or_else(|| as_clock(text))?.1);
    let text = normalized(cell);
    if text.len() > 2 * TIME_BYTES_MAX || offset_of(&text).is_some() {
        return None;
    }
    let mut marks = UNTIL.iter().flat_map(|mark| text.match_indices(mark));
    marks.find_map(|(at, mark)| {
        let (start, end) = (&text[..at], &text[at + mark.len()..]);
        if let Some(start) = with_half_of_day(start, end) {
            return Some((start, end.to_owned()));
        }
        // A PM or an offset at the end, as in 8:00-10:00 PM, may or may not apply to both times.
        let is_pm_once = end.contains("pm") && !start.contains('m');
        let is_clear = offset_of(start)? == offset_of(end)? && !is_pm_once;
        is_clear.then(|| (start.to_owned(), end.to_owned()))
    })
}

/// For `8-10pm`, the start with the AM or PM of the end. A bare hour is not a time by itself.
fn with_half_of_day(start: &str, end: &str) -> Option<String> {
    let half = ["am", "pm"].into_iter().find(|half| end.ends_with(half))?;
    let hour: u8 = start.trim_end().rsplit(' ').next()?.parse().ok()?;
    let start = format!("{start} {half}");
    let (from, _) = as_written(&start).ok().or_else(|| as_clock(&start))?;
    (hour <= 12 && from.time() < as_clock(end)?.0.time()).then_some(start)
}

/// Combines a time with the `day` from a separate column.
pub(in crate::sheets) fn on_day(day: &str, cell: &str) -> Result<String, CellError> {
    match [day, cell].map(|text| as_written(text).map(|(at, _)| at.date())) {
        [Ok(day), Ok(own)] if day != own => {
            let reason = format!("is not on {day}, the date in the same row");
            Err(CellError::new("other_day", reason))
        }
        [_, Ok(_)] => Ok(cell.to_owned()),
        _ => Ok(format!("{day} {cell}")),
    }
}

/// Completes an `end` that is only a time of day with the date of `start`, if both have the same
/// offset. In `晚上8点-10点`, the end also takes the part of the day from the start. In
/// `晚上10点-2点`, it is on the next day.
pub(in crate::sheets) fn complete_end(start: &str, end: &str) -> String {
    let (Ok((from, offset)), Some((until, own))) = (as_written(start), as_clock(end)) else {
        return end.to_owned();
    };
    if offset != own {
        return end.to_owned();
    }
    let part_of_day = |text: &str| {
        let mut words = PARTS_OF_DAY.iter().flat_map(|(words, _)| words.split('|'));
        words.find(|word| normalized(text).contains(word))
    };
    let start_part = part_of_day(start).filter(|_| until.time() <= from.time());
    let in_same_part = start_part
        .filter(|_| part_of_day(end).is_none())
        .map(|part| format!("{} {part} {end}", from.date()))
        .filter(|text| as_written(text).is_ok());
    let is_overnight = start_part.is_some_and(|part| part.contains('晚')) && until.hour() < 7;
    let next_day = from.date().tomorrow().ok().filter(|_| is_overnight);
    in_same_part.unwrap_or_else(|| format!("{} {end}", next_day.unwrap_or(from.date())))
}

/// For `2027-11-11 10:00:00-12:00`, which is either a period or a time with an offset: the hour
/// after the hyphen.
pub(in crate::sheets) fn end_or_offset(cell: &str) -> Option<i8> {
    let (start, Some(_)) = as_written(cell).ok()? else {
        return None;
    };
    let text = normalized(cell);
    let (before, after) = text.rsplit_once('-')?;
    let (end, None) = as_clock(after)? else {
        return None;
    };
    let is_plain = !before.contains(['t', 'u']) && as_written(before).is_ok();
    (is_plain && end.time() > start.time()).then_some(end.hour())
}

/// Whether the cell is a date without a time of day.
pub(in crate::sheets) fn is_date_only(cell: &str) -> bool {
    as_written(&format!("{cell} 0:00:00.0")).is_ok()
}

/// Whether the cell is a time of day, or a period between two, without a date.
pub(in crate::sheets) fn is_clock_only(cell: &str) -> bool {
    let start = period(cell).map_or_else(|| cell.to_owned(), |(start, _)| start);
    as_clock(&start).is_some()
}

/// Whether a text contains something like a time of day: `20:00`, `8点`, `8 PM`.
pub(in crate::sheets) fn mentions_clock(text: &str) -> bool {
    let text = normalized(text);
    let parts = parts(&text);
    let has_minutes = parts
        .windows(2)
        .any(|pair| matches!(pair[0].0.len(), 1 | 2) && pair[0].1 == ":" && pair[1].0.len() == 2);
    let is_hour = |(number, after): &Part<'_>| {
        let word = after.split(' ').next().unwrap_or_default();
        !number.is_empty()
            && (after.starts_with(['点', '时']) && !after.starts_with("时间")
                || is_one_of(word, "am|pm"))
    };
    has_minutes || parts.iter().any(is_hour)
}

/// Whether a text contains something like a date: `11月11日`, `2027-11-11`, `11/11/2027`.
pub(in crate::sheets) fn mentions_date(text: &str) -> bool {
    let text = normalized(text);
    let parts = parts(&text);
    let is_month = |pair: &[Part<'_>]| !pair[0].0.is_empty() && pair[0].1 == "月";
    let is_date = |three: &[Part<'_>]| {
        let has_year = three[0].0.len() == 4 || three[2].0.len() == 4;
        has_year && is_one_of(three[0].1, "-|/|.") && three[0].1 == three[1].1
    };
    let has_month_name = with_year_first(&text).is_some_and(|text| civil(&text).is_ok());
    parts.windows(2).any(is_month) || parts.windows(3).any(is_date) || has_month_name
}
