//! Converts between money as people write it (`¥4,999.00`) and the API's minor units (499900 CNY).
//!
//! Invariant: an amount is never rounded. If it names a currency, it is never read in another
//! currency.

use qiang_api::limits::CENTS_MAX;

use super::currency::{Sign, check_not_pence, common_codes, decimals, is_like_code, set_by};
use super::decimal_mark::{Evidence, Notation};
use super::number::{multiply, split_factor, split_unit};
use super::{CellError, Parsed, Unit, narrowed};

/// The ISO 4217 code for no currency. It has two decimals, and serves to recognise an amount.
pub(crate) const NO_CURRENCY: &str = "XXX";

/// The most decimals that a currency has.
const DECIMALS_MAX: u32 = 3;

/// Formats minor units as an amount: 499900 becomes `4999.00`.
pub fn amount(cents: u64, currency: &str) -> String {
    let one = 10_u64.pow(decimals(currency));
    match decimals(currency) as usize {
        0 => cents.to_string(),
        width => format!("{}.{:0width$}", cents / one, cents % one),
    }
}

/// An amount as it is written.
struct Parts<'a> {
    before: &'a str,
    number: &'a str,
    after: &'a str,
}

impl<'a> Parts<'a> {
    fn of(text: &'a str) -> Self {
        let start = text.find(|c: char| c.is_ascii_digit() || c == '-').unwrap_or(0);
        let (before, rest) = text.split_at(start);
        let (number, after) = split_unit(rest);
        Parts { before: before.trim(), number, after }
    }

    /// The factor and the sign after the number. A bare number has the factor of its column.
    fn factor_and_sign(&self, column: &Unit) -> (u64, &'a str) {
        match split_factor(self.after) {
            _ if self.after.is_empty() => (column.factor.unwrap_or(1), ""),
            // The K of Kč is no factor.
            (_, rest) if !rest.is_empty() && Sign::of(self.after).is_some() => (1, self.after),
            split => split,
        }
    }

    fn signs(&self) -> Vec<&'static Sign> {
        if self.number.is_empty() {
            return Vec::new();
        }
        let (_, after) = self.factor_and_sign(&Unit::default());
        [after, self.before].into_iter().filter_map(Sign::of).collect()
    }
}

/// The currency signs after and before an amount.
pub(crate) fn signs_in(cell: &str) -> Vec<&'static Sign> {
    Parts::of(&narrowed(cell)).signs()
}

/// The currency that an amount such as `€9.90` sets. A sign that can also mean the `current`
/// currency sets none.
pub fn currency_in(amount: &str, current: Option<&str>) -> Option<&'static str> {
    let signs = signs_in(amount);
    let confirms = current.is_some_and(|code| signs.iter().all(|sign| sign.can_mean(code)));
    if confirms { None } else { set_by(&signs) }
}

/// An amount in minor units of any currency that it can be in.
pub(crate) fn cents_in_any_currency(cell: &str) -> Option<u64> {
    let codes = common_codes(&signs_in(cell));
    cents(cell, codes.first().unwrap_or(&NO_CURRENCY)).ok()
}

/// What a price shows about the decimal mark. `stated` is its currency if no sign sets another.
pub(crate) fn evidence(cell: &str, column: &Unit, stated: Option<&str>) -> Evidence {
    let text = narrowed(cell);
    let parts = Parts::of(&text);

    Evidence::of(parts.number).checked(|mark| {
        let (factor, after) = parts.factor_and_sign(column);
        let is_sign =
            |text: &str| text.is_empty() || Sign::of(text).is_some() || is_like_code(text);

        let mut signs = parts.signs();
        signs.extend(&column.currencies);
        let decimals = set_by(&signs).or(stated).map_or(DECIMALS_MAX, decimals);
        let scale = if column.is_minor { 1 } else { 10_u64.pow(decimals) };

        is_sign(parts.before)
            && is_sign(after)
            && multiply(parts.number, mark, factor * scale).is_some_and(|cents| cents >= 0)
    })
}

/// Parses an amount that is not in a file into minor units of `currency`.
pub fn cents(text: &str, currency: &str) -> Parsed<u64> {
    cents_in_column(text, &Unit::default(), Notation::Alone, currency)
}

/// Parses an amount into minor units of `currency`. A bare number has the unit of its column.
pub(crate) fn cents_in_column(
    cell: &str,
    column: &Unit,
    notation: Notation,
    currency: &str,
) -> Parsed<u64> {
    let invalid = || {
        let example = amount(499_900, currency);
        let reason = format!("is not an amount in {currency}, such as {example}");
        CellError::new("not_money", reason)
    };

    let text = narrowed(cell);
    let parts = Parts::of(&text);
    let (factor, after) = factor_in_currency(&parts, column, currency)?;
    [parts.before, after].into_iter().try_for_each(check_not_pence)?;

    let unknown = |sign: &str| {
        let mut error = invalid();
        if !parts.number.is_empty() {
            error.reason = format!("{}: {sign:?} is not a known currency sign", error.reason);
        }
        error
    };
    let signs = [parts.before, after]
        .into_iter()
        .filter(|sign| !sign.is_empty() && !sign.eq_ignore_ascii_case(currency))
        .map(|sign| Sign::of(sign).ok_or_else(|| unknown(sign)))
        .collect::<Parsed<Vec<&Sign>>>()?;

    if column.is_minor && !(parts.before.is_empty() && after.is_empty()) {
        let reason = "has a currency sign in a column of cents: write the cents as a plain number";
        return Err(CellError::new("unclear_format", reason));
    }

    let decimals = if column.is_minor { 0 } else { decimals(currency) };
    let mark = notation.mark_of(parts.number, Some(decimals))?;
    let cents = multiply(parts.number, mark, factor * 10_u64.pow(decimals)).ok_or_else(invalid)?;

    if let Some(name) = &column.unknown_name {
        let reason = format!("is in the unknown currency {name}: write a code such as USD");
        return Err(CellError::new("unclear_currency", reason));
    }

    if let Some(sign) = signs.iter().chain(&column.currencies).find(|sign| !sign.can_mean(currency))
    {
        // A sign such as p more often means something else than the currency that has it.
        let reason = if sign.can_set {
            format!("is in {sign}, not in {currency}")
        } else {
            format!("has a sign that is not one of {currency}, but of {sign}")
        };
        return Err(CellError::new("unclear_currency", reason));
    }

    u64::try_from(cents)
        .ok()
        .filter(|cents| *cents <= CENTS_MAX)
        .ok_or_else(|| CellError::new("out_of_range", "is negative, or too large for a price"))
}

/// Like [`Parts::factor_and_sign`], but the currency's own sign is no factor: `12,000 K` is 12,000
/// kyat. But `12k` in kyat and `12W` in won could mean either.
fn factor_in_currency<'a>(
    parts: &Parts<'a>,
    column: &Unit,
    currency: &str,
) -> Parsed<(u64, &'a str)> {
    let (factor, after) = parts.factor_and_sign(column);
    let written_factor = parts.after.strip_suffix(after).unwrap_or_default().trim();
    if !Sign::of(written_factor).is_some_and(|sign| sign.can_mean(currency)) {
        return Ok((factor, after));
    }

    if parts.before.is_empty() && parts.after == "K" {
        return Ok((1, parts.after));
    }
    let reason = format!(
        "has {written_factor:?}, which could be a factor or the sign of {currency}: write the \
         number in full"
    );
    Err(CellError::new("not_money", reason))
}
