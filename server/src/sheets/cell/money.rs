//! Money as people write it, `¥4,999.00`, and as the API has it, 499900 minor units of CNY.
//!
//! Invariant: an amount is never rounded, nor taken for one of another currency than it names.

use super::number::{check_clear, factor_of, split_factor, split_unit, times};
use super::{Fault, is_among, plain};

/// The currency of prices for which nobody names one.
pub(crate) const CURRENCY_DEFAULT: &str = "CNY";

/// Most minor units of a price: what every JSON reader holds exactly, 2⁵³ − 1.
pub(crate) const CENTS_MAX: u64 = (1 << 53) - 1;

/// Signs and words for currencies, and which they may stand for: the first unless another is named.
/// `$` alone says none.
const SIGNS: [(&str, &str); 10] = [
    ("¥", "CNY|JPY"),
    ("元", "CNY|HKD|TWD|MOP"),
    ("rmb|yuan|人民币", "CNY"),
    ("€|欧元", "EUR"),
    ("£|英镑", "GBP"),
    ("円|日元", "JPY"),
    ("hk$|港币|港元", "HKD"),
    ("nt$|台币|新台币", "TWD"),
    ("us$|美元|美金", "USD"),
    ("$", "|USD|AUD|CAD|HKD|MXN|NZD|SGD|TWD"),
];

/// Codes that are known as such beside an amount or in a heading, where `net` and `VAT` stand too.
const CODES: &str = "AED|AUD|BRL|CAD|CHF|CNY|CZK|DKK|EUR|GBP|HKD|IDR|INR|JPY|KRW|KWD|MOP|MXN|MYR|\
                     NOK|NZD|PHP|PLN|RUB|SAR|SEK|SGD|THB|TRY|TWD|USD|VND|ZAR";

/// Digits behind the point, by ISO 4217.
fn decimals(currency: &str) -> u32 {
    let without = "BIF|CLP|DJF|GNF|ISK|JPY|KMF|KRW|PYG|RWF|UGX|VND|VUV|XAF|XOF|XPF";
    match currency {
        "BHD" | "IQD" | "JOD" | "KWD" | "LYD" | "OMR" | "TND" => 3,
        _ if is_among(currency, without) => 0,
        _ => 2,
    }
}

/// `4999.00` of 499900 minor units.
pub(crate) fn amount(cents: u64, currency: &str) -> String {
    let one = 10_u64.pow(decimals(currency));
    match decimals(currency) as usize {
        0 => cents.to_string(),
        width => format!("{}.{:0width$}", cents / one, cents % one),
    }
}

/// The currencies that a sign or a code may stand for, with `|` between them.
fn meanings(sign: &str) -> Option<&'static str> {
    let known = SIGNS.iter().find(|(signs, _)| is_among(sign, signs));
    let known = known.map(|(_, currencies)| *currencies);
    known.or_else(|| {
        CODES
            .split('|')
            .find(|code| code.eq_ignore_ascii_case(sign))
    })
}

/// The currency that a sign stands for by itself.
fn meaning(sign: &str) -> Option<String> {
    let first = meanings(sign)?.split('|').next()?;
    (!first.is_empty()).then(|| first.to_owned())
}

/// The code of a currency, from that or its name.
pub(crate) fn currency(cell: &str) -> Result<String, Fault> {
    let text = plain(cell);
    let is_code = text.len() == 3 && text.bytes().all(|byte| byte.is_ascii_lowercase());
    let code = meaning(&text).or_else(|| is_code.then(|| text.to_ascii_uppercase()));
    code.ok_or_else(|| Fault::new("unclear_currency", "is no code of a currency, such as CNY"))
}

/// What stands before the number, the number, and what follows it.
fn parts(text: &str) -> (&str, &str, &str) {
    let start = text
        .find(|c: char| c.is_ascii_digit() || c == '-')
        .unwrap_or(0);
    let (number, after) = split_unit(&text[start..]);
    (text[..start].trim(), number, after)
}

/// The currency that an amount names, or the `note` of its heading.
pub(crate) fn currency_in(cell: &str, note: &str) -> Option<String> {
    let text = plain(cell);
    let (before, number, after) = parts(&text);
    let signs = signs_of(note).chain([after, before]);
    signs.filter(|_| !number.is_empty()).find_map(meaning)
}

/// The words of a heading's note as they may be signs: `元` of `万元`, `人民币` of `人民币分`.
fn signs_of(note: &str) -> impl Iterator<Item = &str> {
    let words = note.split(' ');
    words.map(|word| factor_of(word).1.trim_end_matches('分'))
}

/// Whether a heading says that amounts are in minor units.
fn says_cents(note: &str) -> bool {
    note.split(' ').any(|word| {
        let of_currency = word.strip_suffix('分').and_then(meanings);
        is_among(word, "分|cent|cents") || of_currency.is_some()
    })
}

/// Minor units of `currency`, in a column whose heading has this `note`.
pub(crate) fn cents(cell: &str, note: &str, currency: &str) -> Result<u64, Fault> {
    let wrong = || {
        let example = amount(499_900, currency);
        Fault::new(
            "not_money",
            format!("is no amount of {currency}, such as {example}"),
        )
    };
    let text = plain(cell);
    let (before, number, after) = parts(&text);
    let (factor, after) = split_factor(after, note, |unit| {
        unit.is_empty() || meanings(unit).is_some()
    });
    let signs = [before, after].into_iter().filter(|sign| !sign.is_empty());
    let named: Vec<&str> = signs
        .map(meanings)
        .collect::<Option<_>>()
        .ok_or_else(wrong)?;
    let in_cents = named.is_empty() && says_cents(note);
    let decimals = if in_cents { 0 } else { decimals(currency) };
    check_clear(number, if decimals == 3 { ',' } else { '.' })?;
    let cents = times(number, factor * 10_u64.pow(decimals)).ok_or_else(wrong)?;
    let is_unknown = |sign: &&str| sign.ends_with(['元', '币', '角']) && meanings(sign).is_none();
    if let Some(sign) = signs_of(note).find(is_unknown) {
        let what = format!("stands under {sign}, which is not known: write a code, such as USD");
        return Err(Fault::new("unclear_currency", what));
    }
    if !named
        .into_iter()
        .chain(signs_of(note).filter_map(meanings))
        .all(|meant| is_among(currency, meant))
    {
        let what = format!("is not in {currency}: say which currency it is in, such as USD");
        return Err(Fault::new("unclear_currency", what));
    }
    let cents = u64::try_from(cents)
        .ok()
        .filter(|cents| *cents <= CENTS_MAX);
    cents.ok_or_else(|| Fault::new("out_of_range", "is below zero, or more than any price"))
}
