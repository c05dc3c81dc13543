//! Decides whether a point or a comma marks the decimals of a number such as `1.200`.
//!
//! Invariant: the user states the mark, or another number of the same file proves it. Otherwise an
//! ambiguous number is refused, except in the two forms that `Notation::mark_of` names. A proof
//! never changes the value of those forms, because it may be one mistyped cell.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::number::{has_other_groups, is_grouped};
use super::{CellError, Parsed, is_digits};

/// The character before the decimals. The other one may separate thousands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DecimalMark {
    Point,
    Comma,
}

impl DecimalMark {
    pub(super) fn character(self) -> char {
        match self {
            DecimalMark::Point => '.',
            DecimalMark::Comma => ',',
        }
    }

    pub(super) fn other(self) -> Self {
        match self {
            DecimalMark::Point => DecimalMark::Comma,
            DecimalMark::Comma => DecimalMark::Point,
        }
    }
}

impl FromStr for DecimalMark {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "point" => Ok(DecimalMark::Point),
            "comma" => Ok(DecimalMark::Comma),
            _ => Err("write point for 1,234.50, or comma for 1.234,50".to_owned()),
        }
    }
}

impl fmt::Display for DecimalMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DecimalMark::Point => "point",
            DecimalMark::Comma => "comma",
        })
    }
}

/// What one number shows about the decimal mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Evidence {
    /// The number has no separator.
    None,
    /// The number has only spaces or apostrophes, as in `1 990`. So its file hardly separates
    /// thousands with commas.
    OtherGroups,
    /// Only this mark fits, as in `18,90`, `0,990` and `1.200.000`.
    Proves(DecimalMark),
    /// The number has this mark, unless it is grouped in an unusual way: `1000,000`, or `10,0000`
    /// as in Chinese.
    Suggests(DecimalMark),
    /// The number's only separator is either this mark or separates thousands: `1.200`.
    Open(DecimalMark),
}

impl Evidence {
    pub(super) fn of(number: &str) -> Self {
        let Some((whole, last)) = number.rsplit_once(['.', ',']) else {
            return if has_other_groups(number) { Evidence::OtherGroups } else { Evidence::None };
        };
        let is_point = number[whole.len()..].starts_with('.');
        let mark = if is_point { DecimalMark::Point } else { DecimalMark::Comma };

        let may_be_group = is_digits(last) && (last.len() == 3 || last.len() > 3 && !is_point);
        if whole.contains(mark.character()) {
            Evidence::Proves(mark.other())
        } else if is_grouped(number, mark.character()) {
            Evidence::Open(mark)
        } else if may_be_group && is_digits(whole) && !whole.starts_with('0') {
            Evidence::Suggests(mark)
        } else {
            Evidence::Proves(mark)
        }
    }

    /// A cell that is invalid with the mark that it proves may be a typing error, such as `1,20`
    /// for 1,200 units. So it only suggests that mark.
    pub(super) fn checked(self, is_valid_with: impl FnOnce(DecimalMark) -> bool) -> Self {
        match self {
            Evidence::Proves(mark) if !is_valid_with(mark) => Evidence::Suggests(mark),
            evidence => evidence,
        }
    }
}

/// What is known about the decimal mark of a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Notation {
    Stated(DecimalMark),
    Proved {
        mark: DecimalMark,
        has_thousands_commas: bool,
    },
    /// The file has numbers with each mark.
    Mixed,
    /// Nothing proves the mark, but a number such as `1234,500` suggests a comma.
    LikelyComma,
    /// Nothing proves the mark. A comma before three digits may still count as a separator of
    /// thousands, because programs that write decimal commas do not put commas between cells.
    Unknown {
        has_thousands_commas: bool,
    },
    /// The number is not in a file.
    Alone,
}

impl Notation {
    /// The notation that the numbers of a file show. `has_thousands_commas` is the default of its
    /// file type.
    pub(crate) fn of(numbers: impl Iterator<Item = Evidence>, has_thousands_commas: bool) -> Self {
        let mut seen = None;
        let mut is_proved = false;
        let mut has_other_groups = false;
        for evidence in numbers {
            has_other_groups |= evidence == Evidence::OtherGroups;
            let (Evidence::Proves(mark) | Evidence::Suggests(mark)) = evidence else {
                continue;
            };
            if *seen.get_or_insert(mark) != mark {
                return Notation::Mixed;
            }
            is_proved |= evidence == Evidence::Proves(mark);
        }

        match seen {
            Some(mark) if is_proved => Notation::Proved { mark, has_thousands_commas },
            Some(DecimalMark::Comma) => Notation::LikelyComma,
            _ => Notation::Unknown {
                has_thousands_commas: has_thousands_commas && !has_other_groups,
            },
        }
    }

    /// The mark with which to read a number. A price has the `decimals` of its currency.
    ///
    /// If no mark is known, `1,200` may still be thousands, and `1.200` has decimals in a currency
    /// with three, as the export writes it.
    pub(super) fn mark_of(self, number: &str, decimals: Option<u32>) -> Parsed<DecimalMark> {
        use DecimalMark::{Comma, Point};
        use Evidence::{Open, Proves, Suggests};

        let has_three_decimals = decimals == Some(3);
        let is_usual_price =
            has_three_decimals && number.rfind(['.', ',']) == number.len().checked_sub(4);

        // Whether a separator more likely marks thousands, whatever another number proves.
        let is_likely_group = |separator, has_thousands_commas| {
            decimals.is_some_and(|count| count < 3) || separator == Comma && has_thousands_commas
        };

        match (self, Evidence::of(number)) {
            (_, Evidence::None | Evidence::OtherGroups) => Ok(Point),
            (Notation::Stated(stated), Proves(mark) | Suggests(mark)) if mark != stated => {
                let reason = format!("does not have the stated --decimal-mark {stated}");
                Err(CellError::new("unclear_number", reason))
            }
            (_, Proves(mark)) | (Notation::Stated(mark), _) => Ok(mark),

            (
                Notation::Proved { mark, has_thousands_commas },
                Open(separator) | Suggests(separator),
            ) if separator == mark && !is_likely_group(separator, has_thousands_commas) => Ok(mark),
            (Notation::Proved { mark: Point, .. }, Open(Comma) | Suggests(Point)) => Ok(Point),
            (Notation::Proved { mark: Comma, .. }, Open(Point)) if !is_usual_price => Ok(Comma),
            (Notation::Proved { mark: Comma, .. }, Suggests(Comma)) if is_usual_price => Ok(Comma),

            (Notation::Unknown { .. } | Notation::Alone, Open(Point)) if is_usual_price => {
                Ok(Point)
            }
            (Notation::Unknown { has_thousands_commas: true } | Notation::Alone, Open(Comma))
                if !has_three_decimals =>
            {
                Ok(Point)
            }
            (
                Notation::LikelyComma | Notation::Unknown { .. } | Notation::Alone,
                Suggests(mark),
            ) if mark == Point || is_usual_price => Ok(mark),
            _ => Err(self.ambiguous()),
        }
    }

    /// Adds the proved mark to the `error` of a number such as `1,200`, which it made a fraction.
    pub(super) fn explain(self, number: &str, error: CellError) -> CellError {
        match self {
            Notation::Proved { mark, .. } if Evidence::of(number) == Evidence::Open(mark) => {
                let reason = format!(
                    "{}, because another number has a decimal {mark}. If that one is wrong, \
                     --decimal-mark {} finds it",
                    error.reason,
                    mark.other()
                );
                CellError::new(error.code, reason)
            }
            _ => error,
        }
    }

    fn ambiguous(self) -> CellError {
        let advice: &str = match self {
            Notation::Proved { mark, .. } => &format!(
                ", although another number has a decimal {mark}: add --decimal-mark point or \
                 --decimal-mark comma to say which mark is right"
            ),
            Notation::Alone => ": remove the separator, or round the number",
            Notation::Mixed => {
                ", and the file's numbers have both decimal marks: correct those with the wrong \
                 one, which --decimal-mark point or --decimal-mark comma finds"
            }
            _ => ": add --decimal-mark point or --decimal-mark comma, or remove the separator",
        };
        let reason = format!("has a separator that could mark thousands or decimals{advice}");
        CellError::new("unclear_number", reason)
    }
}
