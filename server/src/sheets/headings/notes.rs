//! Checks the text around a table, such as its title and footnotes, against how the table is read.
//!
//! A note is free text, so it is never applied. If it states a unit, a currency, a time zone, a
//! start, an end or a limit that the columns do not have, it stops the import. So does a discount.
//! Any other note passes only if `prose` recognises it as a plain title or signature.

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::field::{Field, Topic};
use super::prose::{self, KnownTimes};
use super::{Column, Table, statements};
use crate::sheets::SheetOptions;
use crate::sheets::cell::time::shape;
use crate::sheets::cell::unit::{Measure, Unit, without_introduction};
use crate::sheets::cell::{is_one_of, mentions, money, normalized};

/// Words that may come before the unit in a clause such as "All prices are in USD".
const SUBJECTS: &str = "所有|全部|以下|本表|金额|价格|数量|时间|均|all |prices|price|amounts|quantities|\
    times|time zone|currency|units|unit|are |is |in |:";

/// Words after which a note declares a unit.
const DECLARATIONS: [&str; 8] = [
    "单位", "币种", "货币", "时区", "unit", "units", "currency", "zone",
];

/// Before 单位 or "unit", these words make it an organisation.
const ORGANISATIONS: [&str; 7] = ["填报", "制表", "编制", "申报", "报送", "主办", "business "];

/// Units that are recognised inside a longer run of Chinese text.
const EMBEDDED: &str = "万元|万件|千元|千件|美元|美金|美分|港币|港元|欧元|日元|韩元|英镑|台币|泰铢|\
    北京时间|美东|美西|太平洋时间|日本时间|东京时间|伦敦时间";

/// Abbreviations and names of time zones that do not identify one zone.
const VAGUE_ZONES: &str = "pst|pdt|est|edt|cdt|mst|cet|cest|bst|jst|kst|ist|aest|pacific|eastern";

/// Words that make a date in a note an example, or the date of the document.
const DOCUMENT_DATES: &str = "制表|填表|填报|导出|更新|创建|生成|打印|修改|版本|格式|示例|format|example|exported|export|created|\
    generated|updated|printed|prepared|saved|version|as of|report";

/// Compares notes with a table. It scans the rows only once, because every row can be a note.
pub(super) struct NoteChecker<'a> {
    table: &'a Table<'a>,
    options: &'a SheetOptions,
    /// Each price column, with the currency of its first price.
    prices: Vec<(&'a Column, String)>,
    /// Whether any row has a start.
    has_start: bool,
    /// Whether any row has an end.
    has_end: bool,
}

impl<'a> NoteChecker<'a> {
    pub(super) fn new(table: &'a Table<'a>, options: &'a SheetOptions) -> Self {
        let with_currency = |column: &'a Column| {
            let first = table.values(column.at).next().unwrap_or("0");
            let currency = options.currency.clone();
            let currency = currency.or_else(|| money::currency_in(first, column.unit()));
            (
                column,
                currency.unwrap_or_else(|| money::CURRENCY_DEFAULT.to_owned()),
            )
        };
        let is_filled = |field| {
            let column = table.column(field);
            column.is_some_and(|column| table.values(column.at).next().is_some())
        };
        NoteChecker {
            table,
            options,
            prices: table.about(Topic::Money).map(with_currency).collect(),
            has_start: is_filled(Field::Start) || is_filled(Field::StartDay),
            has_end: is_filled(Field::End) || is_filled(Field::EndDay) || table.has_period(),
        }
    }

    /// Whether the note states something that the table is not read with.
    pub(super) fn conflicts(&self, note: &str) -> bool {
        let note = prose::checked_part(note);
        let text = normalized(note).replace(" +", "+").replace(" -", "-");
        let has = |field| self.table.column(field).is_some();
        let states_limit = mentions(&text, "限购|限購|limit") && text.contains(char::is_numeric);
        let states_start = !has(Field::Start)
            && !mentions(&text, DOCUMENT_DATES)
            && (shape::mentions_clock(&text)
                || !has(Field::StartDay) && shape::mentions_date(&text));
        states_start
            || !self.has_end && statements::states_end(&text)
            || statements::states_discount(&text)
            || states_limit && self.table.about(Topic::Limit).next().is_none()
            || declared(&text).any(|word| self.agrees(word) != Some(true))
            || words(&text, note).any(|word| self.agrees(word) == Some(false))
    }

    /// Whether the note is a plain title or signature, apart from units that the table is read
    /// with.
    pub(super) fn is_harmless(&self, note: &str) -> bool {
        let text = normalized(prose::checked_part(note));
        let text = text.replace(" +", "+").replace(" - ", ",");
        let clauses = text.split(|c| c != ' ' && is_separator(c));
        // In Chinese, a space separates clauses too.
        let clauses = clauses.flat_map(|clause| clause.split(|c| c == ' ' && !clause.is_ascii()));
        let rest = clauses.filter(|clause| !self.is_own_unit(without_subject(clause)));
        let rest = rest.collect::<Vec<_>>().join(" ");
        let known = KnownTimes {
            start: self.has_start,
            end: self.has_end,
            document: mentions(&rest, DOCUMENT_DATES),
        };
        rest.is_empty() || prose::is_plain(&rest, known)
    }

    /// Whether a normalized word is a unit, currency or time zone that the table is read with.
    pub(super) fn is_own_unit(&self, word: &str) -> bool {
        let mut measures = [Measure::Count, Measure::Money, Measure::Time].into_iter();
        !word.is_empty()
            && measures.any(|measure| Unit::default().add_word(measure, word))
            && self.agrees(word) == Some(true)
    }

    /// Whether the whole cell is a unit, currency or time zone that the table is not read with.
    pub(super) fn is_other_unit(&self, cell: &str) -> bool {
        let text = normalized(cell);
        words(&text, cell).next() == Some(&text) && self.agrees(&text) == Some(false)
    }

    /// Whether the table is read with the unit that `word` names. `None` if the word is not a unit.
    fn agrees(&self, word: &str) -> Option<bool> {
        let (table, options) = (self.table, self.options);
        let read = |measure| {
            let mut unit = Unit::default();
            let is_understood = unit.add_phrase(measure, word) && unit.unknown_name.is_none();
            is_understood.then_some(unit)
        };
        if is_one_of(word, VAGUE_ZONES) {
            return Some(zone_agrees(None, table, options));
        }
        let (count, money) = (read(Measure::Count), read(Measure::Money));
        if count.is_none() && money.is_none() {
            let zone = read(Measure::Time)?.zone;
            return Some(zone.is_none() || zone_agrees(zone.as_ref(), table, options));
        }
        let quantity = table.about(Topic::Stock).filter(|_| count.is_some());
        let prices = || self.prices.iter().filter(|_| money.is_some());
        let stated = money.as_ref().or(count.as_ref())?;
        let mut factors = quantity
            .chain(prices().map(|(column, _)| *column))
            .map(|column| column.unit().factor)
            .peekable();
        let has_factor = stated.factor.is_none()
            || factors.peek().is_none()
            || factors.any(|factor| factor == stated.factor);
        let price_agrees = |(column, currency): &(&Column, String)| {
            let has_currency = table.column(Field::Currency).is_some()
                || stated
                    .currencies
                    .iter()
                    .all(|codes| is_one_of(currency, codes));
            has_currency && (!stated.is_minor || column.unit().is_minor)
        };
        Some(has_factor && prices().all(price_agrees))
    }
}

pub(super) fn is_separator(c: char) -> bool {
    " ()[]【】,;、。!?|\"“”".contains(c)
}

/// Reduces `所有价格以分为单位` and "all prices in usd" to the unit.
fn without_subject(clause: &str) -> &str {
    let mut rest = clause.trim().trim_end_matches('.');
    while let Some(shorter) = SUBJECTS.split('|').find_map(|word| rest.strip_prefix(word)) {
        rest = shorter.trim_start();
    }
    without_introduction(rest)
}

/// The words that are certainly units: those after `单位：`, and the [`EMBEDDED`] ones.
fn declared(text: &str) -> impl Iterator<Item = &str> {
    let markers = DECLARATIONS
        .iter()
        .flat_map(|word| text.match_indices(word));
    let after_marker = markers.filter_map(|(at, marker)| {
        let is_organisation = ORGANISATIONS.iter().any(|word| text[..at].ends_with(word));
        let rest = text[at + marker.len()..].trim_start();
        let rest = rest
            .strip_prefix([':', '为', '是'])
            .filter(|_| !is_organisation)?;
        rest.split(is_separator).find(|word| !word.is_empty())
    });
    let embedded = EMBEDDED
        .split('|')
        .flat_map(|word| text.match_indices(word));
    // 100万元 is an amount, not a unit.
    let embedded = embedded.filter(|(at, _)| !text[..*at].trim_end().ends_with(char::is_numeric));
    after_marker.chain(embedded.map(|(_, word)| word))
}

/// The words that are units if they are understood as such.
fn words<'a>(text: &'a str, original: &'a str) -> impl Iterator<Item = &'a str> {
    let words = text.split(|c| is_separator(c) || c == ':');
    let words = words.map(|word| {
        // 所有价格以分为单位
        let word = without_introduction(word.trim_end_matches('.'));
        word.rsplit(['为', '以', '按']).next().unwrap_or(word)
    });
    // "try" and "k" are ordinary text, but TRY is a currency.
    words.filter(|word| {
        !word.bytes().all(|byte| byte.is_ascii_alphanumeric())
            || is_one_of(word, "cents|thousands|000s|pacific|eastern")
            || word.len() == 3 && original.contains(&word.to_ascii_uppercase())
            || is_one_of(word, "cest|aest")
    })
}

/// Whether times are read in the `stated` zone, or in a zone that the table itself names.
fn zone_agrees(stated: Option<&TimeZone>, table: &Table<'_>, options: &SheetOptions) -> bool {
    let Some(given) = &options.time_zone else {
        // Without a default zone, every time must name its own.
        return true;
    };
    // One instant in January and one in July, so that daylight saving time is compared too.
    let instants = [1_800_000_000, 1_815_000_000].map(Timestamp::from_second);
    let is_same = |zone: &TimeZone| {
        let mut instants = instants.iter().flatten();
        instants.all(|at| zone.to_offset(*at) == given.to_offset(*at))
    };
    stated.is_some_and(is_same)
        || table.column(Field::Zone).is_some()
        || table
            .about(Topic::Time)
            .all(|column| column.unit().zone.is_some())
}
