//! Likely mistakes in valid promotions. A person is asked to confirm them, and a script is not.

use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;

use super::cell::time::time_of;

/// A sale price is implausible if the original price is more than this many times as high.
const DISCOUNT_FACTOR_MAX: u64 = 20;

/// A likely mistake.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Warning {
    StartsAtOnce,
    StartedInThePast,
    AlreadyOver,
    PriceAboveOriginal,
    NoLimitPerPin,
    PriceNearZero,
    LimitAboveQuantity,
    /// The end is a date without a time. Most people mean to include that day.
    EndsAsDayBegins,
    /// A workbook stores a date as UTC, but spreadsheets show it without converting it.
    UtcMarkIgnored,
    RoundedByFormat,
    LooksLikeTotal,
    UnreadRemark,
    ShortLastLine,
    QuotedLineBreak,
    DoubtfulEncoding,
}

impl Warning {
    /// The warnings for a promotion in the API's JSON format.
    pub(crate) fn all_of(promotion: &Value, now: Timestamp) -> Vec<Warning> {
        let is_past = |key| time_of(&promotion[key]).is_some_and(|at| at <= now);
        let cents = |key| promotion["price"][key].as_u64();
        let is_near_zero = |(sale, original): (u64, u64)| {
            sale == 0 || sale.saturating_mul(DISCOUNT_FACTOR_MAX) < original
        };
        let quantity = promotion["quantity"].as_i64();
        let quantity =
            quantity.map(|units| units.saturating_add(promotion["added"].as_i64().unwrap_or(0)));
        let limits =
            ["per_pin", "per_order", "per_ip"].map(|key| promotion["limits"][key].as_i64());
        let checks = [
            (Warning::StartsAtOnce, promotion["starts_at"].is_null()),
            (Warning::StartedInThePast, is_past("starts_at")),
            (Warning::AlreadyOver, is_past("ends_at")),
            (
                Warning::PriceAboveOriginal,
                cents("promotion_cents") > cents("original_cents"),
            ),
            (
                Warning::NoLimitPerPin,
                promotion["limits"]["per_pin"].is_null(),
            ),
            (
                Warning::PriceNearZero,
                (cents("promotion_cents").zip(cents("original_cents"))).is_some_and(is_near_zero),
            ),
            (
                Warning::LimitAboveQuantity,
                quantity.is_some() && limits.iter().any(|limit| *limit > quantity),
            ),
        ];
        checks
            .into_iter()
            .filter_map(|(warning, applies)| applies.then_some(warning))
            .collect()
    }

    /// The rest of a sentence whose subject is the promotion.
    pub(crate) fn words(self) -> &'static str {
        match self {
            Warning::StartsAtOnce => "begins at once",
            Warning::StartedInThePast => "began in the past",
            Warning::AlreadyOver => "is over already",
            Warning::PriceAboveOriginal => "costs more than its original price",
            Warning::NoLimitPerPin => "has no limit per person",
            Warning::PriceNearZero => "costs less than 5% of its original price",
            Warning::LimitAboveQuantity => "has a purchase limit above its quantity",
            Warning::EndsAsDayBegins => {
                "ends at 0:00 of its last day (write 23:59:59 to include that day)"
            }
            Warning::UtcMarkIgnored => {
                "has a time that is stored as UTC but is read as the spreadsheet shows it"
            }
            Warning::RoundedByFormat => "has a number with more decimals than its cell shows",
            Warning::LooksLikeTotal => "looks like the total of the rows above",
            Warning::UnreadRemark => "has a remark about its terms in a column that is not read",
            Warning::ShortLastLine => "is on a short last line (the file may be cut off)",
            Warning::QuotedLineBreak => {
                "has a quoted cell that may contain other rows (check the quotation marks)"
            }
            Warning::DoubtfulEncoding => {
                "has text whose encoding was guessed (check it, or save the file as UTF-8)"
            }
        }
    }
}
