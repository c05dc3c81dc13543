//! Works out what a number format adds to a number: a currency sign, a unit or a percent sign.
//!
//! The resulting text is parsed like a CSV cell. So a workbook and its CSV export give the same
//! values.

use std::str::Chars;

use crate::cell::mentions;
use crate::file::Shown;

/// Excel allows 255 characters in a format.
const CODE_BYTES_MAX: usize = 1024;

/// A format can divide a number and add a suffix that compensates for it: `#,##0,"k"` shows 5000 as
/// 5k. Each entry is a power of ten and the suffixes that stand for it.
const SCALES: [(usize, [&str; 3]); 3] =
    [(3, ["k", "K", "千"]), (4, ["w", "W", "万"]), (6, ["m", "M", "百万"])];

/// The format code for a built-in format id. The code is simplified: it keeps only the parts that
/// round a number or change its meaning.
pub(super) fn built_in(id: u32) -> &'static str {
    match id {
        1 | 3 | 37 | 38 => "0",
        2 | 4 | 39 | 40 => "0.00",
        9 | 10 => "0%",
        22 => "yyyy-mm-dd h:mm",
        14..=21 | 27..=36 | 45..=47 | 50..=58 => "yyyy-mm-dd",
        _ => "",
    }
}

/// Formats a number with the 15 digits that spreadsheets keep. Further digits are rounding noise.
pub(super) fn number_text(number: f64) -> String {
    let rounded: f64 = format!("{number:.14e}").parse().unwrap_or(number);
    if rounded.abs() < 1e15 {
        return rounded.to_string();
    }
    format!("{rounded:E}").replace('E', "E+")
}

/// Whether the format `code` shows a date or a time of day.
pub(super) fn is_time(code: &str) -> bool {
    code.len() <= CODE_BYTES_MAX && Section::parse(&mut simplified(code).chars()).is_time
}

/// Whether the format `code` of a time shows the hour.
pub(super) fn has_hours(code: &str) -> bool {
    Section::parse(&mut simplified(code).chars()).has_hours
}

/// Replaces the names of the general format. The other letters keep their case, because that of a
/// currency's sign or code matters.
fn simplified(code: &str) -> String {
    let names = ["General", "general", "GENERAL", "G/通用格式", "g/通用格式"];
    names.into_iter().fold(code.to_owned(), |code, name| code.replace(name, "@"))
}

/// How the format `code` shows a number, and whether it hides some decimals.
pub(super) fn show(code: &str, number: f64) -> (Shown, bool) {
    if code.len() > CODE_BYTES_MAX {
        return (Shown::Other, false);
    }

    let code = simplified(code);
    let mut chars = code.chars();
    // The format is ignored for zero and negative numbers, which have their own checks and
    // warnings.
    while number > 0.0 && !chars.as_str().is_empty() && !mentions(&code, "0e+|0E+|?/") {
        let section = Section::parse(&mut chars);
        if section.applies_to(number) {
            return section.show(&number_text(number), number);
        }
    }
    (Shown::Value, false)
}

/// One section of a format code. Semicolons separate the sections.
#[derive(Debug, Default)]
struct Section {
    /// A comparison such as `>=10000`.
    condition: Option<String>,
    prefix: String,
    suffix: String,
    digits: Digits,
    /// The number of decimals shown.
    decimals: usize,
    /// The number of digits after a literal point. The format `0\.00` shows 4900 as 49.00.
    shifted: usize,
    /// Commas after the last digit. Each divides the number by 1,000.
    trailing_commas: usize,
    is_percent: bool,
    is_time: bool,
    has_hours: bool,
}

/// Which part of the number a digit placeholder belongs to.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Digits {
    #[default]
    None,
    Whole,
    Decimals,
    AfterLiteralPoint,
    /// Other text stands between the digits.
    Interrupted,
}

impl Section {
    fn parse(chars: &mut Chars<'_>) -> Self {
        let mut section = Section::default();
        while let Some(c) = chars.next() {
            match c {
                ';' => break,
                '"' => section.literal().extend(chars.take_while(|c| *c != '"')),
                '\\' | '!' => section.literal().extend(chars.next()),
                // These add padding, using the next character.
                '_' | '*' => drop(chars.next()),
                '[' => section.bracket(chars.take_while(|c| *c != ']').collect()),
                '0' | '#' | '?' => section.digit(),
                '@' => (section.digits, section.decimals) = (Digits::Whole, usize::MAX),
                '.' => section.digits = Digits::Decimals,
                ',' => section.trailing_commas += 1,
                c => {
                    section.is_percent |= c == '%';
                    section.is_time |= "ymdhsYMDHS".contains(c);
                    section.has_hours |= matches!(c, 'h' | 'H');
                    section.literal().push(c);
                }
            }
        }
        section
    }

    fn literal(&mut self) -> &mut String {
        match self.digits {
            Digits::None => &mut self.prefix,
            _ => &mut self.suffix,
        }
    }

    /// Handles a currency such as `[$€-407]` or a condition. Colours are ignored.
    fn bracket(&mut self, content: String) {
        if let Some(currency) = content.strip_prefix('$') {
            self.literal().extend(currency.split('-').next());
        } else if content.starts_with(['<', '>', '=']) {
            self.condition = Some(content);
        }
    }

    fn digit(&mut self) {
        self.trailing_commas = 0;
        self.digits = match (self.digits, std::mem::take(&mut self.suffix).trim()) {
            (Digits::None, _) => Digits::Whole,
            (digits, "" | "," | "'") => digits,
            (Digits::Whole, ".") => Digits::AfterLiteralPoint,
            _ => Digits::Interrupted,
        };

        match self.digits {
            Digits::Decimals => self.decimals = self.decimals.saturating_add(1),
            Digits::AfterLiteralPoint => self.shifted += 1,
            _ => {}
        }
    }

    fn applies_to(&self, number: f64) -> bool {
        let Some(condition) = &self.condition else {
            return true;
        };

        let bound = condition.trim_start_matches(['<', '>', '=']);
        let operator = &condition[..condition.len() - bound.len()];
        match bound.trim().parse::<f64>() {
            Ok(bound) if number < bound => operator.contains('<'),
            Ok(bound) if number > bound => operator.contains('>'),
            other => other.is_ok() && operator.contains('='),
        }
    }

    fn show(&self, value: &str, number: f64) -> (Shown, bool) {
        let (prefix, suffix) = (self.prefix.trim(), self.suffix.trim());
        let power = self.shifted + 3 * self.trailing_commas;
        let unscaled = || {
            let (_, names) = SCALES.iter().find(|(scale, _)| *scale == power)?;
            names.iter().find_map(|name| suffix.strip_prefix(name))
        };
        let suffix = if power == 0 { Some(suffix) } else { unscaled() };

        let shown = match (self.digits, suffix) {
            (Digits::None | Digits::Interrupted, _) | (_, None) => Shown::Other,
            _ if self.is_percent => Shown::Text(format!("{}%", number_text(number * 100.0))),
            (_, Some("")) if prefix.is_empty() => Shown::Value,
            (_, Some(suffix)) => Shown::Text(format!("{prefix}{value}{suffix}")),
        };

        let decimals = value.split_once('.').map_or(0, |(_, digits)| digits.len());
        (shown, decimals > self.decimals)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_format_adds_its_signs_and_units_to_the_number() {
        let text = |text: &str| Shown::Text(text.to_owned());
        for (code, value, expected) in [
            ("General", "49", Shown::Value),
            ("#,##0.00_);[Red]\\(#,##0.00\\)", "49", Shown::Value),
            ("#\\ ##0", "4900", Shown::Value),
            ("0.00E+00", "49", Shown::Value),
            ("\"$\"#,##0.00", "49", text("$49")),
            ("_ \"¥\"* #,##0.00_ ;_ \"¥\"* \\-#,##0.00_ ", "49", text("¥49")),
            ("#,##0.00\\ [$€-407]", "49.5", text("49.5€")),
            ("#,##0\\ [$HUF]", "990", text("990HUF")),
            ("0.0%", "0.85", text("85%")),
            ("G/通用格式\"万\"", "2", text("2万")),
            ("0\\.0,\"万\"", "20000", Shown::Value),
            ("#,##0,\"K\"", "20000", Shown::Value),
            ("[>=10000]0\\.0,\"万件\";0\"件\"", "20000", text("20000件")),
            ("[>=10000]0\"万\";0", "5", Shown::Value),
            ("#,##0,", "20000", Shown::Other),
            ("0\\.00", "4900", Shown::Other),
            ("0\"箱\"00", "120", Shown::Other),
            (";;;", "5", Shown::Other),
        ] {
            assert_eq!(show(code, value.parse().unwrap()).0, expected, "{code}");
        }
    }
}
