//! The currencies of ISO 4217, and the signs with which people write them.
//!
//! Invariant: only a code in capitals or one of the `SETTING_SIGNS` can set a currency. Any other
//! sign only confirms one. Otherwise `99p` would be a price in pula.

use std::collections::HashMap;
use std::fmt;
use std::sync::LazyLock;

use iso_currency::Currency;

use super::{CellError, Parsed, is_one_of, narrowed};

/// The signs and names that can set a currency. One with several codes needs a further sign.
#[rustfmt::skip]
const SETTING_SIGNS: [(&str, &str); 21] = [
    ("¥", "CNY|JPY"), ("元", "CNY|HKD|TWD|MOP"), ("rmb|yuan|人民币|人民币元|人民幣", "CNY"),
    ("€|欧元|歐元|euro|euros", "EUR"), ("£|英镑|英鎊", "GBP"), ("円|日元|日圓|yen", "JPY"),
    ("hk$|港币|港幣|港元", "HKD"), ("nt$|台币|新台币|台幣|新台幣|臺幣|新臺幣", "TWD"),
    ("us$|u$s|美元|美金", "USD"), ("rm", "MYR"), ("s$", "SGD"), ("a$", "AUD"),
    ("r$", "BRL"), ("rp", "IDR"), ("฿|泰铢", "THB"), ("₩|￦|원", "KRW"), ("₹", "INR"), ("₫", "VND"),
    ("₱", "PHP"), ("₽|руб", "RUB"), ("$|dollar|dollars", "USD|AUD|CAD|HKD|MXN|NZD|SGD|TWD"),
];

/// These codes also set a currency in lower case, as in `price_usd`, because they are no words.
const CODES_IN_ANY_CASE: &str = "AED|AUD|BRL|CAD|CHF|CNY|CZK|DKK|EUR|GBP|HKD|IDR|INR|JPY|KRW|KWD|\
    MXN|MYR|NOK|NZD|PHP|PLN|SAR|SEK|SGD|THB|TWD|USD|VND|ZAR";

/// Codes that headings and notes also have as words in capitals, as in `ALL PRICES`.
const CODES_LIKE_WORDS: &str = "ALL|AMD|BOB|CUP|GEL|KGS|MAD|PEN|SOS|TOP|XXX";

/// Price lists write pence so. Only its case differs from the code of the pound.
const PENCE: &str = "GBp";

/// Usual signs that `iso_currency` lacks, because it has one for each currency. Most are from
/// Unicode's CLDR. Shift JIS and the Korean code page show the backslash as ¥ and ₩.
#[rustfmt::skip]
const FURTHER_SIGNS: &[(&str, &str)] = &[
    ("$", "BBD|BND|CUP|DOP|FJD|GYD|LRD|MOP|NAD|SBD|UYU"), ("£", "LBP|SDG|SSP|SYP"),
    ("\\", "JPY|KRW"), ("won|w", "KRW"), ("руб|р", "BYN|RUB"), ("rs", "INR|LKR|MUR|NPR|PKR"),
    ("lei", "MDL|RON"), ("l", "MDL"), ("fcfa|f cfa|cfa", "XAF|XOF"), ("fcfp", "XPF"),
    ("c$|ca$", "CAD"), ("au$", "AUD"), ("nz$", "NZD"), ("mx$", "MXN"), ("ec$", "XCD"),
    ("cn¥", "CNY"), ("jp¥", "JPY"), ("e£|le|ج.م", "EGP"), ("fr|sfr", "CHF"), ("tl", "TRY"),
    ("грн", "UAH"), ("тг", "KZT"), ("₾", "GEL"), ("сом", "KGS"), ("сўм|soʻm", "UZS"),
    ("din", "RSD"), ("lekë", "ALL"), ("đ", "VND"), ("บาท", "THB"), ("ks", "MMK"), ("s/.", "PEN"),
    ("bs.s", "VED|VES"), ("afl", "AWG"), ("cg", "XCG"), ("fc", "CDF"), ("fdj", "DJF"),
    ("fg", "GNF"), ("cf", "KMF"), ("rf", "RWF"), ("mk", "MWK"), ("mtn", "MZN"), ("sr", "SAR|SCR"),
    ("s", "SOS"), ("ብር", "ETB"), ("රු.", "LKR"), ("नेरू", "NPR"), ("ރ", "MVR"), ("kd", "KWD"),
    ("da|د.ج", "DZD"), ("dt", "TND"), ("د.أ", "JOD"), ("ل.ل", "LBP"), ("ل.س", "SYP"),
    ("أ.م", "MRU"), ("ج.س", "SDG"), ("د.ل", "LYD"), ("ریال", "IRR"),
];

/// A currency's sign, name or code.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Sign {
    text: String,
    /// All currencies that it can mean.
    codes: Vec<&'static str>,
    /// The currency that it sets, unless another of its `codes` is stated.
    usual: Option<&'static str>,
    pub can_set: bool,
}

static SIGNS: LazyLock<HashMap<String, Sign>> = LazyLock::new(|| {
    let mut signs = HashMap::<String, Sign>::new();
    let mut add = |text: String, codes: &'static str, can_set: bool| {
        let sign = signs.entry(text.clone()).or_insert_with(|| {
            let usual = (can_set && !codes.contains('|')).then_some(codes);
            Sign { text, codes: Vec::new(), usual, can_set }
        });
        for code in codes.split('|') {
            if !sign.codes.contains(&code) {
                sign.codes.push(code);
            }
        }
    };

    // The first entry of a sign decides what it sets.
    for (texts, codes) in SETTING_SIGNS {
        texts.split('|').for_each(|text| add(key(text), codes, true));
    }
    for code in CODES_IN_ANY_CASE.split('|') {
        add(key(code), code, true);
    }

    for currency in all() {
        add(currency.code().to_owned(), currency.code(), true);

        // The crate has the generic sign ¤ where it knows none.
        let symbol = currency.symbol().symbol;
        if symbol != "¤" {
            add(key(symbol.trim_start_matches('.')), currency.code(), false);
        }
    }
    for code in CODES_LIKE_WORDS.split('|') {
        add(key(code), code, false);
    }
    for (texts, codes) in FURTHER_SIGNS {
        texts.split('|').for_each(|text| add(key(text), codes, false));
    }
    signs
});

/// Lower case, without the point of an abbreviation such as `kr.`. The point in `$.99` or `R.99`
/// stays, because it may be a decimal mark.
fn key(sign: &str) -> String {
    let ends_word = |c: char| c.is_alphabetic() && !c.is_ascii_uppercase();
    sign.strip_suffix('.').filter(|word| word.ends_with(ends_word)).unwrap_or(sign).to_lowercase()
}

impl Sign {
    /// The sign next to an amount, or in a currency cell.
    pub(crate) fn of(text: &str) -> Option<&'static Sign> {
        if text.is_empty() || text == PENCE {
            return None;
        }
        SIGNS.get(text).or_else(|| SIGNS.get(&key(text)))
    }

    /// The sign in a heading, a note or an unread column, after [`normalized_with_codes`]. Letters
    /// such as `L`, `km` and `ft` more often mean something else there.
    pub(crate) fn among_words(word: &str) -> Option<&'static Sign> {
        Sign::of(word).filter(|sign| {
            sign.can_set || !word.is_ascii() || word.contains('$') || sign.text == "kr"
        })
    }

    /// A shop's own code may look like a sign, as `LEI` does.
    pub(crate) fn can_mean(&self, code: &str) -> bool {
        self.codes.contains(&code) || self.text.eq_ignore_ascii_case(code)
    }

    /// Its code, if it is one of the [`CODES_LIKE_WORDS`] in capitals.
    pub(crate) fn code_like_word(&self) -> Option<&str> {
        is_one_of(&self.text, CODES_LIKE_WORDS).then_some(self.text.as_str())
    }

    /// Whether it sets one currency, whatever else is stated.
    pub(crate) fn is_unambiguous(&self) -> bool {
        self.can_set && self.codes.len() == 1
    }
}

impl fmt::Display for Sign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.usual, &self.codes[..]) {
            (Some(code), _) => f.write_str(code),
            (None, codes) if codes.len() <= 4 => f.write_str(&codes.join(" or ")),
            (None, _) => write!(f, "a currency with the sign {}", self.text),
        }
    }
}

/// The currencies that all `signs` can mean. Empty if there are no signs.
pub(crate) fn common_codes(signs: &[&Sign]) -> Vec<&'static str> {
    let codes = signs.first().into_iter().flat_map(|sign| &sign.codes).copied();
    codes.filter(|code| signs.iter().all(|sign| sign.can_mean(code))).collect()
}

/// The currency that the `signs` set together. For example, only CNY is both `¥` and `元`.
pub(crate) fn set_by(signs: &[&Sign]) -> Option<&'static str> {
    let setting: Vec<&Sign> = signs.iter().copied().filter(|sign| sign.can_set).collect();
    match common_codes(&setting)[..] {
        [code] => Some(code),
        ref codes => setting.iter().filter_map(|sign| sign.usual).find(|code| codes.contains(code)),
    }
}

/// Parses the code, the name or a sign of a currency into its code. The code may be a shop's own,
/// so [`check_new`] must follow, unless the promotion already has it.
pub fn code(cell: &str) -> Parsed<String> {
    let text = narrowed(cell);
    check_not_pence(&text)?;

    match Sign::of(&text).and_then(|sign| sign.usual) {
        Some(code) => Ok(code.to_owned()),
        None if is_like_code(&text) => Ok(text.to_ascii_uppercase()),
        None => Err(CellError::new("unclear_currency", "is not a currency code such as CNY")),
    }
}

pub(super) fn check_not_pence(sign: &str) -> Parsed<()> {
    if sign == PENCE {
        let reason = format!("has {PENCE}, which means pence: write the price in pounds, with GBP");
        return Err(CellError::new("unclear_currency", reason));
    }
    Ok(())
}

pub(crate) fn is_like_code(text: &str) -> bool {
    text.len() == 3 && text.bytes().all(|byte| byte.is_ascii_alphabetic())
}

pub(crate) fn is_iso(code: &str) -> bool {
    Currency::from_code(code).is_some()
}

/// Refuses a code that ISO 4217 lacks. A slip such as `JYP` would get two decimals.
pub fn check_new(code: &str) -> Parsed<()> {
    if is_iso(code) {
        return Ok(());
    }
    let reason = format!("has the currency {code}, which is no ISO 4217 code such as JPY or USD");
    Err(CellError::new("unclear_currency", reason))
}

/// All currencies of ISO 4217. Their numbers have three digits.
pub(crate) fn all() -> impl Iterator<Item = Currency> {
    (0..1000).filter_map(Currency::from_numeric)
}

/// The number of decimals of a currency. A shop's own code has two. So has a unit of account such
/// as CLF, because its stored amounts are hundredths.
pub(crate) fn decimals(code: &str) -> u32 {
    let currency = Currency::from_code(code).filter(|currency| !currency.is_fund());
    currency.and_then(Currency::exponent).map_or(2, u32::from)
}

/// Like [`normalized`](super::normalized), but a currency's code keeps its capitals. One of the
/// [`CODES_LIKE_WORDS`] keeps them only where a unit stands: `Price (MAD)`, `Prices in MAD`.
/// [`PENCE`] becomes `gbx`, its other usual code.
pub(crate) fn normalized_with_codes(text: &str) -> String {
    let original = narrowed(text).replace(PENCE, "gbx");
    let mut result = original.to_ascii_lowercase();

    let mut start = 0;
    for part in original.split_inclusive(|c: char| !c.is_ascii_alphabetic()) {
        let word = part.trim_end_matches(|c: char| !c.is_ascii_alphabetic());
        let end = start + word.len();
        if word.len() == 3 && is_iso(word) {
            let opens = |c: char| c.is_lowercase() || "([【,".contains(c);
            let is_unit = original[..start].trim_end().ends_with(opens)
                && original[end..].chars().next().is_none_or(|c| ")]】,/.".contains(c));
            if is_unit || !is_one_of(word, CODES_LIKE_WORDS) {
                result.replace_range(start..end, word);
            }
        }
        start += part.len();
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    fn codes_with(count: u32) -> Vec<&'static str> {
        let codes = all().map(|currency| currency.code());
        let mut codes: Vec<&str> = codes.filter(|code| decimals(code) == count).collect();
        codes.sort_unstable();
        codes
    }

    /// An update of the crate must not change what a stored amount means.
    #[test]
    fn the_decimals_of_each_currency_stay() {
        let without = "BIF CLP DJF GNF ISK JPY KMF KRW PYG RWF UGX VND VUV XAF XOF XPF";
        assert_eq!(codes_with(0).join(" "), without);
        assert_eq!(codes_with(3).join(" "), "BHD IQD JOD KWD LYD OMR TND");
        assert_eq!(codes_with(2).len() + 16 + 7, all().count());
        assert_eq!(decimals("PTS"), 2);
    }

    #[test]
    fn every_sign_is_one_of_iso_currencies() {
        let codes = SIGNS.values().flat_map(|sign| &sign.codes);
        assert_eq!(codes.filter(|code| !is_iso(code)).count(), 0);
    }

    #[test]
    fn the_console_has_the_current_currencies() {
        let list = |count| {
            let lines: Vec<String> =
                codes_with(count).chunks(25).map(|codes| codes.join(" ")).collect();
            format!("  {count}: `{}`,\n", lines.join("\n    "))
        };
        let script = format!(
            "// Generated with `QIANG_REGENERATE=1 cargo test -p qiang-sheets currencies`.\n\n\
             /** The codes of ISO 4217, by their number of decimals. */\n\
             export const CURRENCIES = {{\n{}}};\n",
            [0, 2, 3].map(list).concat()
        );
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../console/base/currencies.js");
        qiang_testkit::assert_generated(path, &script);
    }
}
