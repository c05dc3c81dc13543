//! Recognises an end or a discount in the normalized text of a note.
//!
//! A word counts only together with a figure, so the heading 折扣 or a dated title states neither.

use super::notes::is_separator;
use crate::sheets::cell::mentions;
use crate::sheets::cell::number::is_numeral;
use crate::sheets::cell::time::shape;

/// Words that announce an end. "End" alone does not, because of titles such as "Year-end sale".
const ENDS: &str = "截止|结束|到期|有效期|下架|停售|截单|ends|ending|end:|end time|end date|until|till|\
    through|deadline|expire|expiry";

/// Words that follow the figure of a discount, and words that precede it.
const AFTER_DISCOUNT: [&str; 3] = ["折", "off", "discount"];
const BEFORE_DISCOUNT: [&str; 6] = ["减", "減", "直降", "折扣", "discount", "save"];

/// Only this much of the text on each side of a mark is read as a time, to keep the check linear.
const SIDE_BYTES_MAX: usize = 32;

/// Whether the text states an end: `截止：11月12日`, `22:00止`, or a period such as `20:00-22:00`.
pub(super) fn states_end(text: &str) -> bool {
    if !text.contains(is_numeral) {
        return false;
    }
    let text = text.replace(" am", "am").replace(" pm", "pm");
    let is_time = |word: &str| shape::mentions_date(word) || shape::mentions_clock(word);
    let is_end = |mark: &str, before: &str, after: &str| {
        let is_day = after
            .strip_prefix(|c: char| c.is_ascii_digit())
            .is_some_and(|rest| {
                rest.trim_start_matches(char::is_numeric)
                    .starts_with(['日', '号'])
            });
        match mark {
            "止" => is_time(before) && !before.ends_with(['为', '即']),
            "至" | "到" => is_day || is_time(after),
            // 11月11日-20点场 is one time, not a period.
            _ if shape::mentions_clock(before) => is_time(after),
            _ => shape::mentions_date(before) && (is_day || shape::mentions_date(after)),
        }
    };
    let mut marks = shape::UNTIL.into_iter().chain(["止"]);
    mentions(&text, ENDS)
        || marks.any(|mark| {
            sides(&text, mark).any(|(before, after)| {
                let before = before.rsplit(is_separator).next().unwrap_or_default();
                let after = after.split(is_separator).next().unwrap_or_default();
                is_end(mark, before, after)
            })
        })
}

/// Whether the text states a discount: `8折`, `20% off`, `立减20`, `半价`.
pub(super) fn states_discount(text: &str) -> bool {
    let follows_figure = |(before, after): (&str, &str)| {
        // 双11折扣, 三折叠 and "2 offices" only begin like a discount.
        let is_other_word = ["扣", "叠", "er", "ic"]
            .iter()
            .any(|rest| after.starts_with(rest));
        before.ends_with(|c| is_numeral(c) || c == '%') && !is_other_word
    };
    let precedes_figure = |(_, after): (&str, &str)| {
        let after = after.trim_start_matches([':', ' ', '¥', '$', '€', '£', '率', '为']);
        after.starts_with(is_numeral)
    };
    mentions(text, "半价|对折|half price|half-price|percent off")
        || (AFTER_DISCOUNT.iter()).any(|word| sides(text, word).any(follows_figure))
        || (BEFORE_DISCOUNT.iter()).any(|word| sides(text, word).any(precedes_figure))
}

/// The text just before and just after each occurrence of `mark`, without the spaces next to it.
fn sides<'a>(text: &'a str, mark: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    text.match_indices(mark).map(move |(at, _)| {
        let end = at + mark.len();
        let from = text.floor_char_boundary(at.saturating_sub(SIDE_BYTES_MAX));
        let to = text.floor_char_boundary(end + SIDE_BYTES_MAX);
        (text[from..at].trim_end(), text[end..to].trim_start())
    })
}
