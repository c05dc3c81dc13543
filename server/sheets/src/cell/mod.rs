//! Parses one cell. This file handles text and ids. The submodules handle numbers, money and times.
//!
//! Invariant: text written by `guarded` is read back unchanged.

pub mod currency;
pub mod decimal_mark;
pub mod money;
pub(super) mod number;
pub mod time;
pub(super) mod unit;

pub(super) use time::Written;
pub(super) use unit::Unit;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::IpAddr;

use qiang_engine::ids::check_id;
use qiang_engine::limits::TITLE_BYTES_MAX;
use qiang_engine::promotion::Channel;

/// The characters that separate the items of a list.
pub const COMMAS: [char; 6] = [',', '，', '、', ';', '；', '\n'];

/// The characters with which a formula can start.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// A program that expects semicolons or tabs between cells starts a new cell after each of these
/// characters, even within the quotation marks of a comma-separated field.
const OTHER_SEPARATORS: [char; 4] = [';', '\t', '\n', '\r'];

/// A spreadsheet shows and saves a number with at least this many digits in scientific notation,
/// such as `1.00012E+11`.
const MANGLED_DIGITS: usize = 12;

/// Shorter numbers in a SKU are usually a size, a year or a group of digits.
const LONG_NUMBER_DIGITS: usize = 5;

/// Shorter parts of a SKU are usually sizes, such as `W32 L34`.
const SKU_CHARS_MIN: usize = 4;

/// Besides spaces, these may stand between two SKUs, or within one.
const SKU_JOINERS: [char; 3] = ['/', '／', '|'];

/// Labels of total rows, without spaces.
const ENGLISH_TOTALS: [&str; 5] = ["total", "totals", "subtotal", "grandtotal", "sum"];
#[rustfmt::skip]
const CHINESE_TOTALS: [&str; 13] = [
    "合计", "总计", "小计", "共计", "累计", "汇总", "总合计", "总和",
    "合計", "總計", "小計", "共計", "匯總",
];

/// The maximum number of characters of a cell that a message quotes.
const QUOTED_CHARS_MAX: usize = 80;

/// Why a cell is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("it {reason}")]
pub struct CellError {
    /// A stable code for programs and for the console's translations.
    pub(super) code: &'static str,
    /// The error message without its subject, such as "is not a whole number".
    pub(super) reason: String,
}

/// The value of a cell, or why it is invalid.
pub type Parsed<T> = Result<T, CellError>;

impl CellError {
    pub(super) fn new(code: &'static str, reason: impl Into<String>) -> Self {
        let reason = reason.into();
        CellError { code, reason }
    }
}

/// Removes surrounding whitespace, including the invisible characters that copy and paste adds.
pub(super) fn trimmed(cell: &str) -> &str {
    cell.trim_matches(|c: char| {
        c.is_whitespace()
            || matches!(c, '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{feff}')
    })
}

/// The part of a cell that a message quotes.
pub(super) fn shortened(cell: &str) -> String {
    trimmed(cell).chars().take(QUOTED_CHARS_MAX).collect()
}

/// Converts [`narrowed`] text to lower case.
pub(super) fn normalized(cell: &str) -> String {
    let mut text = narrowed(cell);
    text.make_ascii_lowercase();
    text
}

/// Replaces the full-width characters of Chinese keyboards with ASCII, and removes Unicode's
/// direction marks, which Arabic and Hebrew have around numbers.
pub(super) fn narrowed(cell: &str) -> String {
    let narrow = |c: char| match c {
        '！'..='～' => Some(char::from((u32::from(c) - 0xFEE0) as u8)),
        '￥' => Some('¥'),
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
            None
        }
        c if c.is_whitespace() => Some(' '),
        c => Some(c),
    };

    let text = trimmed(cell);
    if text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return text.to_owned();
    }
    text.chars().filter_map(narrow).collect()
}

/// Whether `text` equals one of `words`, which are separated by `|`.
pub(super) fn is_one_of(text: &str, words: &str) -> bool {
    words.split('|').any(|word| word == text)
}

/// Whether a normalized text contains one of `words`, which are separated by `|`. An English word
/// must appear as a whole word or as its plural.
pub(super) fn mentions(text: &str, words: &str) -> bool {
    words.split('|').any(|word| {
        if !word.bytes().all(|byte| byte.is_ascii_alphabetic()) {
            return text.contains(word);
        }

        text.split(|c: char| !c.is_ascii_alphabetic())
            .any(|token| token == word || token.strip_suffix('s') == Some(word))
    })
}

/// Whether the cell says "none" or "no limit".
pub(super) fn is_none(cell: &str) -> bool {
    let text = normalized(cell);
    matches!(&*text, "-" | "--" | "—" | "/" | "none" | "unlimited" | "no limit")
        || matches!(&*text, "无" | "不限" | "不限购" | "不限制" | "无限制")
}

/// Whether the cell is exactly the label of a total row.
pub(super) fn is_total(cell: &str) -> bool {
    let mut label = normalized(cell);
    label.retain(|c| c != ' ' && c != '-');

    let label = label.trim_end_matches(':');
    ENGLISH_TOTALS.contains(&label) || CHINESE_TOTALS.contains(&label)
}

/// Whether the cell contains the label of a total row. For example, `手机 汇总` and `Total units`
/// do, but the id `total-care` does not.
pub(super) fn mentions_total(cell: &str) -> bool {
    let text = normalized(cell);
    is_total(cell)
        || !text.is_ascii() && CHINESE_TOTALS.iter().any(|word| text.contains(word))
        || text.split([' ', ':', '(']).any(is_total)
}

/// Whether the cell holds an error that a spreadsheet shows instead of a value.
pub(super) fn is_error(cell: &str) -> bool {
    let errors = "#N/A|#REF!|#VALUE!|#DIV/0!|#NAME?|#NUM!|#NULL!|#SPILL!|#CALC!|#FORMULA!";
    let text = trimmed(cell);
    text.starts_with('#') && is_one_of(text, errors)
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether the text is in scientific notation, such as `1.00012E+11`.
fn is_mangled(text: &str) -> bool {
    text.split_once(['E', 'e']).is_some_and(|(number, power)| {
        let is_marked = power.starts_with('+') || number.contains(['.', ',']);
        is_marked
            && number.splitn(2, ['.', ',']).all(is_digits)
            && is_digits(power.trim_start_matches('+'))
    })
}

/// Whether a spreadsheet would change the text by converting it to a number, date, time or boolean.
/// Examples: `007`, `1111.10`, `1E5`, `3/4`, `MAR1`, `5%`, `true`.
fn is_converted(text: &str) -> bool {
    if is_digits(text) {
        return text.len() >= MANGLED_DIGITS || text.len() > 1 && text.starts_with('0');
    }

    let text = normalized(text);
    let is_mark = |c: char| c.is_ascii_digit() || " .,:/+-%()$¥€£年月日时分秒".contains(c);
    let follows_number =
        |word| text.starts_with(|c: char| c.is_ascii_digit()) && is_one_of(word, "e|t|z|am|pm");

    let mut words = text.split(is_mark).filter(|word| !word.is_empty());
    is_one_of(&text, "true|false")
        || text.contains(|c: char| c.is_ascii_digit())
            && words.all(|word| follows_number(word) || time::month_named(word).is_some())
            && text.parse::<IpAddr>().is_err()
}

/// Whether the text after one of the [`OTHER_SEPARATORS`] needs an apostrophe. A program may skip
/// spaces and quotation marks there.
fn may_be_formula(text: &str) -> bool {
    let text = text.trim_start_matches(['\'', '"', ' ']);
    text.starts_with(FORMULA_STARTS)
}

/// Whether the text needs a leading apostrophe, because a spreadsheet or this importer would not
/// read it literally.
fn needs_guard(text: &str) -> bool {
    let text = text.trim_start_matches('\'');
    let is_formula = text.starts_with(FORMULA_STARTS)
        || text.split(OTHER_SEPARATORS).skip(1).any(may_be_formula);
    let tests = [is_converted, is_error, mentions_total, is_none];
    is_formula || trimmed(text) != text || tests.iter().any(|test| test(text))
}

/// Prepares a string for export. If the string might not be read back literally, adds a leading
/// apostrophe, which marks a cell as text. A formula after a semicolon, a tab or a line break gets
/// an apostrophe too.
pub(super) fn guarded(text: &str) -> String {
    if !needs_guard(text) {
        return text.to_owned();
    }

    let guard = |at: usize, part| {
        if at == 0 || may_be_formula(part) { "'" } else { "" }
    };
    text.split_inclusive(OTHER_SEPARATORS)
        .enumerate()
        .flat_map(|(at, part)| [guard(at, part), part])
        .collect()
}

/// Removes the marker from a cell that is marked as text. An export writes `'007`, and other
/// programs write `="007"`. Returns `None` if the cell has no marker.
pub(super) fn unguarded(cell: &str) -> Option<Cow<'_, str>> {
    let Some(marked) = cell.strip_prefix('\'').filter(|text| needs_guard(text)) else {
        return cell.strip_prefix("=\"")?.strip_suffix('"').map(Cow::from);
    };

    let parts = marked.split_inclusive(OTHER_SEPARATORS).enumerate().map(|(at, part)| {
        match part.strip_prefix('\'') {
            Some(rest) if at > 0 && may_be_formula(rest) => rest,
            _ => part,
        }
    });
    Some(parts.collect())
}

pub(super) fn title(cell: &str) -> Parsed<String> {
    let title = unguarded(cell).unwrap_or(trimmed(cell).into());
    if title.len() > TITLE_BYTES_MAX {
        let reason = format!("is longer than {TITLE_BYTES_MAX} bytes, the limit for a title");
        return Err(CellError::new("too_long", reason));
    }
    Ok(title.into_owned())
}

fn mangled() -> CellError {
    let reason = "was turned into a number by the spreadsheet, and may have lost digits: format the \
                column as text, and enter it again";
    CellError::new("mangled_number", reason)
}

pub(super) fn checked_id(id: &str) -> Parsed<String> {
    check_id(id).map_err(|error| CellError::new("not_an_id", error.to_string()))?;
    Ok(id.to_owned())
}

pub(super) fn id(cell: &str) -> Parsed<String> {
    match unguarded(cell) {
        Some(id) => checked_id(&id),
        None if is_mangled(trimmed(cell)) => Err(mangled()),
        None => checked_id(trimmed(cell)),
    }
}

/// The digits of a SKU such as `'7310`. A shop's export adds the apostrophe so that a spreadsheet
/// keeps the SKU as text.
pub(super) fn protected_sku(cell: &str) -> Option<&str> {
    trimmed(cell).strip_prefix('\'').filter(|digits| is_digits(digits))
}

/// Whether a SKU looks like two. It then has two long numbers, or all its parts are codes of one
/// shape, as in `MILK-1 MILK-2`.
pub(super) fn looks_like_two_skus(sku: &str) -> bool {
    let is_long = |word: &&str| is_digits(word) && word.len() >= LONG_NUMBER_DIGITS;
    let is_code = |part: &&str| part.len() >= SKU_CHARS_MIN && part.contains(char::is_numeric);
    let are_alike = |parts: Vec<&str>| {
        parts.len() > 1
            && parts.iter().all(is_code)
            && parts.array_windows().all(|[one, next]| shape(one) == shape(next))
    };

    sku.split_whitespace().filter(is_long).count() > 1
        || are_alike(sku.split_whitespace().collect())
        || are_alike(sku.split(SKU_JOINERS).map(trimmed).collect())
}

/// The order of a code's words, numbers and signs: `MILK-12` gives `A-0`.
fn shape(code: &str) -> Vec<char> {
    let kind = |sign: char| match sign {
        _ if sign.is_numeric() => '0',
        _ if sign.is_alphabetic() => 'A',
        _ => sign,
    };
    let mut kinds: Vec<char> = code.chars().map(kind).collect();
    kinds.dedup();
    kinds
}

/// Parses a list of at most `max` ids, separated by any of the [`COMMAS`]. The list can also be a
/// JSON array, which allows ids that contain a comma.
pub fn ids(cell: &str, max: usize) -> Parsed<Vec<String>> {
    let list = &*unguarded(cell).unwrap_or(trimmed(cell).into());

    // 100,012,043,978 is one number with thousands separators, not four ids.
    if is_mangled(list) || number::is_grouped(list, ',') && list.contains(",0") {
        return Err(mangled());
    }

    let items = list.split(COMMAS).map(trimmed).filter(|id| !id.is_empty());
    let ids: Parsed<Vec<String>> = match serde_json::from_str::<Vec<String>>(list) {
        Ok(ids) => ids.iter().map(|id| checked_id(id)).collect(),
        Err(_) => items.take(max + 1).map(id).collect(),
    };

    let ids = ids?;
    if ids.len() > max {
        return Err(CellError::new("too_long", format!("has more than {max} ids")));
    }
    Ok(ids)
}

/// Parses a list of channels into their API names. If the `declared` channels are unknown (`None`),
/// any well-formed name is accepted. In that case the word `all` gives `None`, so that the node
/// applies its default channels.
pub(super) fn channels(cell: &str, declared: Option<&[Channel]>) -> Parsed<Option<Vec<String>>> {
    let is_known = declared.is_some();
    let declared = declared.unwrap_or_default();
    let all = || Channel::ALL.iter().chain(declared);
    let unknown = || {
        let names: Vec<&str> = all().map(Channel::as_str).collect();
        let reason = format!("is not one of {} or all", names.join(", "));
        CellError::new("unknown_channel", reason)
    };

    let mut channels = BTreeSet::<Channel>::new();
    for word in normalized(cell).split([',', '、', ';', '/', '|', '+', ' ']) {
        let declared_channel = declared.iter().find(|channel| channel.as_str() == word);
        match word {
            _ if declared_channel.is_some() => channels.extend(declared_channel),
            "" => {}
            "all" | "全部" | "全渠道" | "所有" if !is_known => return Ok(None),
            "all" | "全部" | "全渠道" | "所有" => channels.extend(all()),
            "app" | "客户端" => channels.extend([Channel::App]),
            "wechat" | "weixin" | "微信" => channels.extend([Channel::Wechat]),
            "qq" | "手q" => channels.extend([Channel::Qq]),
            "web" | "pc" | "网页" | "网站" => channels.extend([Channel::Web]),
            _ if !is_known => channels.extend([word.parse::<Channel>().map_err(|_| unknown())?]),
            _ => return Err(unknown()),
        }
    }

    if channels.is_empty() {
        return Err(unknown());
    }
    Ok(Some(channels.iter().map(Channel::as_str).map(str::to_owned).collect()))
}
