//! One cell, as people fill it in: texts and ids here; numbers, money and times beside.
//!
//! Invariant: a text that [`guarded`] has written is read back as it was.

pub(crate) mod money;
pub(super) mod number;
pub(crate) mod time;

use qiang_engine::ids::check_id;
use qiang_engine::limits::{SKUS_MAX, TITLE_BYTES_MAX};
use qiang_engine::promotion::Channel;

/// What stands between the items of a list.
pub(crate) const COMMAS: [char; 6] = [',', '，', '、', ';', '；', '\n'];

/// Digits from which on a spreadsheet shows and saves a number as `1.00012E+11`.
const MANGLED_DIGITS: usize = 12;

/// Characters of a cell that a message repeats.
const QUOTED_CHARS_MAX: usize = 80;

/// What is wrong with a cell.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("it {what}")]
pub(crate) struct Fault {
    /// Stable, for programs and for the console's translations.
    pub(super) code: &'static str,
    /// The rest of a sentence about the cell's text.
    pub(super) what: String,
}

impl Fault {
    pub(super) fn new(code: &'static str, what: impl Into<String>) -> Self {
        Fault {
            code,
            what: what.into(),
        }
    }
}

/// Without the blanks at its ends, nor the invisible ones that come with copying.
pub(super) fn trimmed(cell: &str) -> &str {
    cell.trim_matches(|c: char| {
        c.is_whitespace()
            || matches!(c, '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{feff}')
    })
}

/// As much of a cell as a message repeats.
pub(super) fn shortened(cell: &str) -> String {
    trimmed(cell).chars().take(QUOTED_CHARS_MAX).collect()
}

/// In small letters, with ASCII for the full-width characters of Chinese keyboards.
pub(super) fn plain(cell: &str) -> String {
    let narrow = |c: char| match c {
        '！'..='～' => char::from((u32::from(c) - 0xFEE0) as u8),
        '￥' => '¥',
        c if c.is_whitespace() => ' ',
        c => c,
    };
    trimmed(cell)
        .chars()
        .map(|c| narrow(c).to_ascii_lowercase())
        .collect()
}

/// Whether it is one of `words`, which have `|` between them.
pub(super) fn is_among(text: &str, words: &str) -> bool {
    words.split('|').any(|word| word == text)
}

/// Whether it says that there is none.
pub(super) fn is_none(cell: &str) -> bool {
    is_among(
        &plain(cell),
        "-|--|—|/|无|不限|不限购|不限制|无限制|none|unlimited|no limit",
    )
}

/// Whether it begins a row of sums.
pub(super) fn is_total(cell: &str) -> bool {
    let words = "合计|总计|小计|汇总|total|totals|subtotal|grand total|sum";
    is_among(plain(cell).trim_end_matches(':'), words)
}

/// Whether a spreadsheet shows this in the place of a value.
pub(super) fn is_error(cell: &str) -> bool {
    let errors = "#N/A|#REF!|#VALUE!|#DIV/0!|#NAME?|#NUM!|#NULL!|#SPILL!|#CALC!|#FORMULA!";
    is_among(trimmed(cell), errors)
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether it is like `1.00012E+11`.
fn is_mangled(text: &str) -> bool {
    text.split_once(['E', 'e']).is_some_and(|(number, power)| {
        let is_marked = power.starts_with('+') || number.contains(['.', ',']);
        let mut digits = number
            .splitn(2, ['.', ','])
            .chain([power.trim_start_matches('+')]);
        is_marked && digits.all(is_digits)
    })
}

/// Whether a spreadsheet, or this reader, would take a text for something else.
fn needs_guard(text: &str) -> bool {
    let text = text.trim_start_matches('\'');
    let loses_digits = text.len() >= MANGLED_DIGITS || text.len() > 1 && text.starts_with('0');
    text.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
        || trimmed(text) != text
        || is_digits(text) && loses_digits
        || [is_mangled, is_error, is_total, is_none]
            .iter()
            .any(|is| is(text))
}

/// A text as a cell that stays text: with an apostrophe before it where it needs one.
pub(super) fn guarded(text: &str) -> String {
    let guard = if needs_guard(text) { "'" } else { "" };
    [guard, text].concat()
}

/// The text of a cell that is marked as one: `'007`, or `="007"` as other programs write it.
fn unguarded(cell: &str) -> Option<&str> {
    let marked = cell.strip_prefix('\'').filter(|text| needs_guard(text));
    marked.or_else(|| cell.strip_prefix("=\"")?.strip_suffix('"'))
}

pub(super) fn title(cell: &str) -> Result<String, Fault> {
    let title = unguarded(cell).unwrap_or(trimmed(cell));
    if title.len() > TITLE_BYTES_MAX {
        let what = format!("is longer than the {TITLE_BYTES_MAX} bytes that a title may have");
        return Err(Fault::new("too_long", what));
    }
    Ok(title.to_owned())
}

fn mangled() -> Fault {
    let what = "was turned into a number by the spreadsheet, and may have lost digits: format the \
                column as text, and enter it again";
    Fault::new("mangled_number", what)
}

fn checked_id(id: &str) -> Result<String, Fault> {
    check_id(id).map_err(|error| Fault::new("not_an_id", error.to_string()))?;
    Ok(id.to_owned())
}

pub(super) fn id(cell: &str) -> Result<String, Fault> {
    match unguarded(cell) {
        Some(id) => checked_id(id),
        None if is_mangled(trimmed(cell)) => Err(mangled()),
        None => checked_id(trimmed(cell)),
    }
}

/// Ids with any kind of comma between them, or an array of JSON for those that have commas.
pub(crate) fn sku_ids(cell: &str) -> Result<Vec<String>, Fault> {
    let list = unguarded(cell).unwrap_or(trimmed(cell));
    // 100,012,043,978 is one number with its thousands marked.
    if is_mangled(list) || number::is_grouped(list, ',') && list.contains(",0") {
        return Err(mangled());
    }
    let items = list
        .split(COMMAS)
        .map(trimmed)
        .filter(|item| !item.is_empty());
    let ids: Result<Vec<String>, Fault> = match serde_json::from_str::<Vec<String>>(list) {
        Ok(ids) => ids.iter().map(|id| checked_id(id)).collect(),
        Err(_) => items.take(SKUS_MAX + 1).map(id).collect(),
    };
    if ids.as_ref().is_ok_and(|ids| ids.len() > SKUS_MAX) {
        return Err(Fault::new(
            "too_long",
            format!("has more than {SKUS_MAX} SKUs"),
        ));
    }
    ids
}

/// The names of channels, as the API has them.
pub(super) fn channels(cell: &str) -> Result<Vec<&'static str>, Fault> {
    let unknown = || {
        Fault::new(
            "unknown_channel",
            "is not among app, wechat, qq, web and all",
        )
    };
    let mut channels = Vec::new();
    for word in plain(cell).split([',', '、', ';', '/', '|', '+', ' ']) {
        match word {
            "" => {}
            "all" | "全部" | "全渠道" | "所有" => channels.extend(Channel::ALL),
            "app" | "客户端" => channels.push(Channel::App),
            "wechat" | "weixin" | "微信" => channels.push(Channel::Wechat),
            "qq" | "手q" => channels.push(Channel::Qq),
            "web" | "pc" | "网页" | "网站" => channels.push(Channel::Web),
            _ => return Err(unknown()),
        }
    }
    if channels.is_empty() {
        return Err(unknown());
    }
    channels.sort();
    channels.dedup();
    Ok(channels.into_iter().map(Channel::as_str).collect())
}
