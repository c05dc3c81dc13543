//! Checks whether unread text states a unit, currency, discount or time zone that the import does
//! not use.
//!
//! Free text counts only if an entire phrase of it is a unit. It can then stop the import, but
//! never changes a promotion. Any row can be a note, so the prices are collected once in advance
//! instead of once per note.

use std::collections::HashSet;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use qiang_api::fields::{Field, Measure};

use super::meaning::PUNCTUATION;
use super::{Heading, Table};
use crate::cell::currency::{self, Sign, normalized_with_codes};
use crate::cell::unit::{OTHER_UNITS, Unit, with_letter_as_factor, without_introduction};
use crate::cell::{is_one_of, mentions, normalized, time};
use crate::preview::Row;

/// Words that separate a unit from the rest of its sentence.
const MARKERS: &str = "单位|币种|货币|时区|为|為|以|按|是|!| in | are | is |prices|amounts|times";

/// The endings of headings whose cells state a unit.
const UNIT_HEADINGS: &str = "单位|币种|币别|货币|时区|折扣|unit|currency|time zone|discount";

/// Names of time zones that qiang cannot apply.
const OTHER_ZONES: &str = "pst|pdt|est|edt|cdt|mst|cet|cest|bst|jst|kst|ist|aest|pacific time|\
    eastern time|美东时间|美西时间|太平洋时间|日本时间|东京时间|伦敦时间";

/// Words that make a discount a range or conditional, such as "up to". Such a discount cannot be
/// checked against a single price.
const CONDITIONS: &str = "起|低至|最高|满|第|高于|低于|up to|from|second";

/// The units, currencies and discounts that the import uses for a table.
pub(super) struct Applied<'a> {
    table: &'a Table<'a>,
    /// The currencies of the prices that name none themselves.
    implied_currencies: HashSet<&'a str>,
    /// The sale prices as whole percentages of the original prices.
    percentages: HashSet<u64>,
    /// The differences between the two prices, in thousandths of a major unit.
    savings: HashSet<u64>,
}

impl<'a> Applied<'a> {
    pub(super) fn new(table: &'a Table<'a>, rows: &'a [Row]) -> Self {
        let mut implied_currencies = HashSet::new();
        let mut percentages = HashSet::new();
        let mut savings = HashSet::new();
        for row in rows {
            let price = row.term("price");
            let (Some(sale), Some(currency)) =
                (price["promotion_cents"].as_u64(), price["currency"].as_str())
            else {
                continue;
            };
            if row.has_implied_currency {
                implied_currencies.insert(currency);
            }

            let original = price["original_cents"].as_u64().unwrap_or(sale);
            let minor_units = 10_u64.pow(currency::decimals(currency));
            percentages.insert(sale * 100 / original.max(1));
            savings.insert(original.abs_diff(sale).saturating_mul(1000) / minor_units);
        }
        Applied { table, implied_currencies, percentages, savings }
    }

    /// Whether a note states a unit, currency, discount or time zone that the import does not use.
    pub(super) fn lacks(&self, note: &str) -> bool {
        let text = normalized_note(note);
        phrases(&text).iter().any(|phrase| self.lacks_unit(phrase))
            || discount(&text).is_some_and(|figure| self.lacks_discount(figure))
    }

    /// Whether an unread column, such as 结算货币 (currency) or 折扣 (discount), states a unit,
    /// currency, discount or time zone that the import does not use.
    pub(super) fn lacks_column(&self, heading: &Heading) -> bool {
        let note = column_note(heading, self.table.values(heading.at).next());
        if note.is_none() && !self.table.currency_columns.contains(&heading.at) {
            return false;
        }

        // The first value stands for the column, but any row may have another currency.
        let values: HashSet<&str> = self.table.values(heading.at).collect();
        let mut signs =
            values.iter().filter_map(|value| Sign::among_words(&normalized_with_codes(value)));
        note.is_some_and(|note| self.lacks(&note)) || signs.any(|sign| self.lacks_currency(sign))
    }

    fn lacks_unit(&self, phrase: &str) -> bool {
        let zone = || time::zone(phrase).ok();
        // A name such as Japan is a valid time zone too, but in a title it only names a place.
        if mentions(phrase, "utc|gmt|/|北京时间|东八区|beijing time") && zone().is_some() {
            return self.lacks_zone(zone().as_ref());
        } else if is_one_of(phrase, OTHER_ZONES) {
            return self.lacks_zone(None);
        }

        let spelled_out = with_letter_as_factor(phrase);
        let phrase = spelled_out.as_deref().unwrap_or(phrase);
        let mut money = Unit::default();
        let mut count = Unit::default();
        let is_money = money.add_word(Measure::Money, phrase);
        let is_count = count.add_word(Measure::Count, phrase);

        let unit_of = |field| Some(&self.table.column(field)?.meaning.unit);
        let price = if is_money { unit_of(Field::Price) } else { None };
        let quantity = if is_count { unit_of(Field::Quantity) } else { None };
        let factor = if is_count { count.factor } else { money.factor };
        let factors: Vec<Option<u64>> =
            price.into_iter().chain(quantity).map(|unit| unit.factor).collect();

        is_one_of(phrase, OTHER_UNITS)
            || factor.is_some() && !factors.is_empty() && !factors.contains(&factor)
            || price.is_some_and(|unit| money.is_minor && !unit.is_minor)
            || is_money && money.currencies.iter().any(|sign| self.lacks_currency(sign))
    }

    /// Whether a price that names no currency would get another one than the sign can mean.
    fn lacks_currency(&self, sign: &Sign) -> bool {
        self.implied_currencies.iter().any(|currency| !sign.can_mean(currency))
    }

    /// Whether some times are read in the default zone, although a note states a different zone.
    /// `stated` is `None` if the note names an unsupported zone.
    fn lacks_zone(&self, stated: Option<&TimeZone>) -> bool {
        let needs_default = self.table.column(Field::Zone).is_none()
            && self.table.columns.iter().map(|column| &column.meaning).any(|meaning| {
                meaning.field.measure() == Some(Measure::Time) && meaning.unit.is_empty()
            });

        // One instant in January and one in July, so that daylight saving time is compared too.
        let instants = [1_800_000_000, 1_815_000_000].map(|at| Timestamp::constant(at, 0));
        let offsets = |zone: &TimeZone| instants.map(|at| zone.to_offset(at));
        let default = self.table.options.time_zone.as_ref().map(offsets);
        needs_default && default.is_some() && default != stated.map(offsets)
    }

    /// Whether no row's prices match the stated discount. `figure` is tried in each notation:
    /// `8折`, `0.8` and `20%` all describe a price cut from 10 to 8.
    #[expect(clippy::cast_sign_loss, reason = "negative figures are ruled out")]
    fn lacks_discount(&self, figure: f64) -> bool {
        let paid = [figure * 100.0, figure * 10.0, figure];
        let mut percentages = paid.into_iter().chain([100.0 - figure, 100.0 - paid[0]]);

        // Stated discounts are rounded, and so are prices.
        let is_near = |percent: f64| {
            [percent - 1.0, percent]
                .into_iter()
                .any(|near| near >= 0.0 && self.percentages.contains(&(near.round() as u64)))
        };

        let is_saving = self.savings.contains(&((figure * 1000.0).round() as u64));
        let is_reduced = self.savings.iter().any(|saving| *saving > 0);
        let is_applied = is_reduced && (is_saving || percentages.any(is_near));
        !self.savings.is_empty() && !is_applied
    }
}

/// An unread column with this `value` as a note. `None` if the column cannot state a unit.
fn column_note(heading: &Heading, value: Option<&str>) -> Option<String> {
    let name = normalized(&heading.text);
    match value {
        Some(value) if UNIT_HEADINGS.split('|').any(|word| name.ends_with(word)) => {
            Some(format!("{name}:{value}"))
        }
        // The column has no values, so its heading may really be a note.
        None if !name.contains(PUNCTUATION) => Some(name),
        _ => None,
    }
}

/// Normalizes a note, and joins an offset such as +8 to the name of its time zone.
fn normalized_note(note: &str) -> String {
    normalized_with_codes(note).replace(" +", "+").replace(" -", "-")
}

/// Splits a normalized note into the phrases that may each be a unit.
fn phrases(text: &str) -> Vec<String> {
    // A colon separates phrases, except in an offset such as +05:30.
    let separated = MARKERS
        .split('|')
        .fold(text.replace(':', ","), |text, word| text.replace(word, ","))
        .replace(",30", ":30")
        .replace(",45", ":45");

    // In Chinese, a space separates phrases too.
    separated
        .split(PUNCTUATION)
        .flat_map(|phrase| {
            let is_chinese = !phrase.is_ascii();
            phrase.split(move |c| is_chinese && c == ' ')
        })
        .map(|phrase| without_introduction(phrase.trim_end_matches('.')).to_owned())
        .collect()
}

/// The figure of a discount in a normalized text: `8折`, `八五折`, `20% off`, `立减20`, `半价`.
fn discount(text: &str) -> Option<f64> {
    let digit = |c: char| {
        let value = "零一二三四五六七八九".chars().position(|numeral| numeral == c);
        value.map_or(c, |value| char::from(b'0' + value as u8))
    };
    let plain = text
        .chars()
        .map(digit)
        .collect::<String>()
        .replace("半价", "5折")
        .replace("half price", "5折")
        .replace("折扣", " discount")
        .replace("折叠", " ")
        + " ";

    let is_other = |c: char| !c.is_ascii_digit() && c != '.';
    let before = |word| {
        let (start, _) = plain.split_once(word)?;
        start.rsplit(is_other).next()?.parse().ok()
    };
    let after = |word| {
        let (_, rest) = plain.split_once(word)?;
        let rest = rest.trim_start_matches([' ', '¥', '$']);
        rest.split(is_other).next()?.parse().ok()
    };

    let ending = "折|% off| off |% discount".split('|').find_map(before);
    let figure = ending.or_else(|| ["减", "直降", "discount:"].into_iter().find_map(after));
    figure.filter(|figure| *figure > 0.0 && !mentions(text, CONDITIONS))
}
