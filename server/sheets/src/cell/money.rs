//! Converts between money as people write it (`¥4,999.00`) and the API's minor units (499900 CNY).
//!
//! Invariant: an amount is never rounded. If it names a currency, it is never read in another
//! currency.

use qiang_api::limits::CENTS_MAX;

use super::number::{check_unambiguous, factor_in_column, multiply, split_factor, split_unit};
use super::{CellError, Parsed, Unit, is_one_of, normalized};

/// The ISO 4217 code for no currency. It has two decimals, and serves to recognise an amount.
pub(crate) const NO_CURRENCY: &str = "XXX";

/// The currency codes that one sign or name can stand for, separated by `|`.
pub(crate) type Codes = &'static str;

/// Maps currency signs and names to the currency codes that they can stand for.
#[rustfmt::skip]
const SIGNS: [(&str, &str); 21] = [
    ("¥", "CNY|JPY"), ("元", "CNY|HKD|TWD|MOP"), ("rmb|yuan|人民币|人民币元|人民幣", "CNY"),
    ("€|欧元|歐元|euro|euros", "EUR"), ("£|英镑|英鎊", "GBP"), ("円|日元|日圓|yen", "JPY"),
    ("hk$|港币|港幣|港元", "HKD"), ("nt$|台币|新台币|台幣|新台幣|臺幣|新臺幣", "TWD"),
    ("us$|美元|美金", "USD"), ("rm", "MYR"), ("s$", "SGD"), ("a$", "AUD"),
    ("r$", "BRL"), ("rp", "IDR"), ("฿|泰铢", "THB"), ("₩|￦|원", "KRW"), ("₹", "INR"), ("₫", "VND"),
    ("₱", "PHP"), ("₽|руб|руб.", "RUB"), ("$|dollar|dollars", "USD|AUD|CAD|HKD|MXN|NZD|SGD|TWD"),
];

/// The currency codes that are recognised next to an amount or in a heading. Not every three-letter
/// word can count as a code, because words such as `net` and `VAT` also appear there.
const CODES: &str = "AED|AUD|BRL|CAD|CHF|CNY|CZK|DKK|EUR|GBP|HKD|IDR|INR|JPY|KRW|KWD|MOP|MXN|MYR|\
                     NOK|NZD|PHP|PLN|RUB|SAR|SEK|SGD|THB|TRY|TWD|USD|VND|ZAR";

/// The number of decimals of a currency, as in ISO 4217.
pub(crate) fn decimals(currency: &str) -> u32 {
    let without = "BIF|CLP|DJF|GNF|ISK|JPY|KMF|KRW|PYG|RWF|UGX|VND|VUV|XAF|XOF|XPF";
    match currency {
        "BHD" | "IQD" | "JOD" | "KWD" | "LYD" | "OMR" | "TND" => 3,
        _ if is_one_of(currency, without) => 0,
        _ => 2,
    }
}

/// Formats minor units as an amount: 499900 becomes `4999.00`.
pub fn amount(cents: u64, currency: &str) -> String {
    let one = 10_u64.pow(decimals(currency));
    match decimals(currency) as usize {
        0 => cents.to_string(),
        width => format!("{}.{:0width$}", cents / one, cents % one),
    }
}

/// The codes that a sign or code can stand for.
pub(crate) fn codes_of(sign: &str) -> Option<Codes> {
    let known = SIGNS.iter().find(|(signs, _)| is_one_of(sign, signs));
    let code = || CODES.split('|').find(|code| code.eq_ignore_ascii_case(sign));
    known.map(|(_, currencies)| *currencies).or_else(code)
}

/// The currency that the `signs` name together, if they leave exactly one. For example, only CNY is
/// both `¥` and `元`.
pub(crate) fn only_code(signs: &[Codes]) -> Option<&'static str> {
    let is_common = |code: &&str| signs.iter().all(|sign| is_one_of(code, sign));
    let mut codes = signs.first()?.split('|').filter(is_common);
    let first = codes.next()?;
    codes.next().is_none().then_some(first)
}

/// The currency that an amount such as `€9.90` names.
pub fn currency_in(amount: &str) -> Option<&'static str> {
    only_code(&signs_in(amount))
}

/// Parses the code, the name or an unambiguous sign of a currency into its code.
pub fn currency(cell: &str) -> Parsed<String> {
    let text = normalized(cell);
    let is_code = text.len() == 3 && text.bytes().all(|byte| byte.is_ascii_lowercase());
    only_code(codes_of(&text).as_slice())
        .map(str::to_owned)
        .or_else(|| is_code.then(|| text.to_ascii_uppercase()))
        .ok_or_else(|| CellError::new("unclear_currency", "is not a currency code such as CNY"))
}

/// Splits an amount into its prefix, its number and its suffix.
fn parts(text: &str) -> (&str, &str, &str) {
    let start = text.find(|c: char| c.is_ascii_digit() || c == '-').unwrap_or(0);
    let (before, rest) = text.split_at(start);
    let (number, after) = split_unit(rest);
    (before.trim(), number, after)
}

/// What the currency signs after and before an amount can stand for.
pub(crate) fn signs_in(cell: &str) -> Vec<Codes> {
    let text = normalized(cell);
    let (before, number, after) = parts(&text);
    if number.is_empty() {
        return Vec::new();
    }
    [split_factor(after).1, before].into_iter().filter_map(codes_of).collect()
}

/// What the currency sign in an amount can stand for. `None` if the amount has no currency sign.
pub(crate) fn codes_in(cell: &str) -> Option<Codes> {
    signs_in(cell).first().copied()
}

/// Parses an amount into minor units of `currency`.
pub fn cents(text: &str, currency: &str) -> Parsed<u64> {
    cents_in_column(text, &Unit::default(), currency)
}

/// Parses an amount into minor units of `currency`. A bare number has the unit of its column.
pub(crate) fn cents_in_column(cell: &str, column: &Unit, currency: &str) -> Parsed<u64> {
    let invalid = || {
        let example = amount(499_900, currency);
        let reason = format!("is not an amount in {currency}, such as {example}");
        CellError::new("not_money", reason)
    };

    let text = normalized(cell);
    let (before, number, after) = parts(&text);
    let (factor, after) = factor_in_column(after, column);

    let unknown = |sign: &str| {
        let mut error = invalid();
        if !number.is_empty() {
            error.reason = format!("{}: {sign:?} is not a known currency sign", error.reason);
        }
        error
    };
    let named = [before, after]
        .into_iter()
        .filter(|sign| !sign.is_empty())
        .map(|sign| codes_of(sign).ok_or_else(|| unknown(sign)))
        .collect::<Parsed<Vec<&str>>>()?;

    if column.is_minor && !named.is_empty() {
        let reason = "has a currency sign in a column of cents: write the cents as a plain number";
        return Err(CellError::new("unclear_format", reason));
    }

    let decimals = decimals(currency) * u32::from(!column.is_minor);
    check_unambiguous(number, if decimals == 3 { ',' } else { '.' })?;
    let cents = multiply(number, factor * 10_u64.pow(decimals)).ok_or_else(invalid)?;

    if let Some(name) = &column.unknown_name {
        let reason = format!("is in the unknown currency {name}: write a code such as USD");
        return Err(CellError::new("unclear_currency", reason));
    }

    let mut stated_codes = named.iter().chain(&column.currencies);
    if let Some(codes) = stated_codes.find(|codes| !is_one_of(currency, codes)) {
        let reason = format!("is in {}, not in {currency}", codes.replace('|', " or "));
        return Err(CellError::new("unclear_currency", reason));
    }

    u64::try_from(cents)
        .ok()
        .filter(|cents| *cents <= CENTS_MAX)
        .ok_or_else(|| CellError::new("out_of_range", "is negative, or too large for a price"))
}
