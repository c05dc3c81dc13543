//! Tells a note about all prices, such as "All prices above are in TWD", from one about some rows,
//! such as "Overseas prices in USD".
//!
//! Invariant: a statement is about all prices only if every word of its subject is known. An
//! unknown word may select rows, as in "All Nike prices are in USD".

use qiang_api::fields::Measure;

use super::meaning::PUNCTUATION;
use super::notes::{currencies_in, normalized_note, phrases};
use crate::cell::money::Codes;
use crate::cell::unit::Unit;
use crate::cell::{is_one_of, mentions};

/// English words that do not restrict a note to some of the rows.
const GENERAL_WORDS: &str = "note|notes|nb|remark|remarks|important|please|that|the|all|every|\
    this|of|in|on|and|are|is|above|below|sheet|table|list|sale|price|prices|amount|amounts|figures|\
    item|items|product|products|currency|unit|listed|shown|quoted|stated|given|noted|expressed|\
    unless|otherwise|include|includes|included|including|tax|vat|our|promo|flash|here|\
    denominated|mentioned|displayed|final|black|friday";

/// The same for words that no space ends. Each stands before the shorter ones that it starts with.
const GENERAL_PREFIXES: &str = "n.b|备注|備註|注意|注|註|特别说明|说明|說明|温馨提示|提示|\
    除特别注明外|除特别说明外|除另有注明外|除另有说明外|如无特别说明|所有|全部|全场|全表|以|上|下|述|\
    本次|本|表格|表中|表内|表|中|所列|所示|的|各|商品|活动|秒杀|促销|售价|报价|单价|标价|价格|價格|\
    特价|特價|售價|价|金额|单位|單位|币种|货币|含税|均|皆|都|一律|统一|为|為|是|按";

/// Words that mean "all".
const ALL_WORDS: &str =
    "all|every|above|所有|全部|全场|全場|全表|本表|以上|上述|均|皆|都|一律|统一";

/// Words that show that a statement has its own subject, and does not continue the one before it.
const SUBJECT_WORDS: &str = "price|amount|above|价|價|金额|金額|以上|上述";

/// Words that point to the rows above a note.
const ABOVE_WORDS: &str = "above|以上|上述";

/// Words that select some of the rows in a remark after the currency.
const SELECTING_WORDS: &str = "overseas|import|imported|foreign|international|cross-border|export|\
    domestic|marked|starred|highlighted|海外|境外|国外|國外|国际|进口|進口|跨境|海淘|国内|标注|标有";

/// Words that take some rows out of a statement about all prices.
const EXCEPTIONS: &str = "except|除";

/// A statement that all prices are in one currency.
pub(super) struct Statement {
    pub codes: Codes,
    pub is_about_rows_above: bool,
}

/// Whether a note says nothing but a currency, as "Prices in EUR" does.
pub(super) fn says_only_a_currency(note: &str) -> bool {
    let text = normalized_note(note);
    let is_restricted = split_at_currency(&text).is_some_and(|(_, _, rest)| is_predicate(rest));
    let is_general = |phrase: &String| {
        after_general_words(phrase).is_empty() || Unit::default().add_word(Measure::Money, phrase)
    };
    !is_restricted && phrases(&text).iter().all(is_general)
}

/// The statements about all prices in a note, whatever its other sentences say.
pub(super) fn statements(note: &str) -> Vec<Statement> {
    let mut found = Vec::new();
    for line in note.lines() {
        let text = normalized_note(line).replace(". ", ";");
        for sentence in text.split([';', '。', '!']) {
            found.extend(statement(sentence));

            // An earlier clause may name some rows, unless this one names those above.
            let clauses = sentence.split(',').skip(1).filter_map(statement);
            found.extend(clauses.filter(|statement| statement.is_about_rows_above));
        }
    }
    found
}

fn statement(sentence: &str) -> Option<Statement> {
    let (subject, codes, rest) = split_at_currency(sentence)?;

    let remark = rest.trim_start_matches([' ', ',']).split(',').next()?;
    let is_limit = remark.starts_with('(') || mentions(remark, "only|限");
    let selects_rows = is_limit && mentions(remark, SELECTING_WORDS);
    if selects_rows || is_predicate(rest) || mentions(rest, EXCEPTIONS) {
        return None;
    }

    let is_about_rows_above = mentions(subject, ABOVE_WORDS);
    names_all_prices(subject).then_some(Statement { codes, is_about_rows_above })
}

/// Whether the text before a currency stands for the prices of all rows.
fn names_all_prices(subject: &str) -> bool {
    mentions(subject, SUBJECT_WORDS)
        && mentions(subject, ALL_WORDS)
        && after_general_words(subject).is_empty()
}

/// Whether the text after a currency makes it part of the subject, as in "Prices in USD are final".
fn is_predicate(rest: &str) -> bool {
    rest.starts_with(" are ") || rest.starts_with(" is ")
}

/// Splits a normalized text at its first currency.
fn split_at_currency(text: &str) -> Option<(&str, Codes, &str)> {
    let (name, codes) = phrases(text).into_iter().find_map(|phrase| {
        let codes = currencies_in(&phrase).pop()?;
        Some((phrase, codes))
    })?;

    // A code may also be part of a word, as EUR is of "European".
    let is_letter = |c: char| c.is_ascii_alphabetic();
    text.match_indices(&name)
        .map(|(at, _)| (&text[..at], codes, &text[at + name.len()..]))
        .find(|(before, _, after)| !before.ends_with(is_letter) && !after.starts_with(is_letter))
}

/// Skips the general words at the start of a normalized text, with their punctuation.
fn after_general_words(mut text: &str) -> &str {
    loop {
        text = text.trim_start_matches(|c| PUNCTUATION.contains(&c) || " :.*※".contains(c));
        match after_general_word(text) {
            Some(rest) => text = rest,
            None => return text,
        }
    }
}

fn after_general_word(text: &str) -> Option<&str> {
    let (word, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_alphanumeric).count());

    // The number of a note in a list has one digit. A longer number may be a SKU.
    let is_list_number =
        matches!(word.as_bytes(), [b'1'..=b'9']) && rest.starts_with(['.', '、', ')']);
    if is_list_number || is_one_of(word, GENERAL_WORDS) {
        return Some(rest);
    }
    GENERAL_PREFIXES.split('|').find_map(|word| text.strip_prefix(word))
}
