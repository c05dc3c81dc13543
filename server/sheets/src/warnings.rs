//! Warnings about likely mistakes in valid promotions. The costly ones are also
//! [questions](crate::questions).

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::cell::time::time_of;

/// A sale price is implausible if the original price is more than this many times as high.
const DISCOUNT_FACTOR_MAX: u64 = 20;

/// A likely mistake. Each message completes a sentence that starts with "the promotion".
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, thiserror::Error,
)]
#[serde(rename_all = "snake_case")]
pub enum Warning {
    #[error("begins at once")]
    StartsAtOnce,
    #[error("began in the past")]
    StartedInThePast,
    #[error("is over already")]
    AlreadyOver,
    #[error("costs more than its original price")]
    PriceAboveOriginal,
    #[error("has no limit per person")]
    NoLimitPerPin,
    #[error("is free, or costs less than 5% of its original price")]
    PriceNearZero,
    #[error("has a purchase limit above its quantity")]
    LimitAboveQuantity,
    #[error("ends at 0:00 of its last day (write 23:59:59 to include that day)")]
    EndsAsDayBegins,
    #[error("has a date without a year, so check the year that was chosen")]
    YearAssumed,
    #[error("has a time that is stored as UTC but is read as the spreadsheet shows it")]
    UtcMarkIgnored,
    #[error("has a number with more decimals than its cell shows")]
    RoundedByFormat,
    #[error("has digits with a space between them, which are read as one number")]
    SpaceInNumber,
    #[error("looks like the total of the rows above")]
    LooksLikeTotal,
    #[error("is on or before a short last line (the file may be cut off)")]
    ShortLastLine,
    #[error("has a quoted cell that may contain other rows (check the quotation marks)")]
    QuotedLineBreak,
    #[error("has a value in a column that is not read")]
    UnreadRemark,
    #[error("has a title or note that is not read")]
    UnreadNote,
    #[error("has a cell comment that is not read")]
    UnreadComment,
    #[error("is in a workbook with another sheet that is not read")]
    UnreadSheet,
    #[error("has a strict waiting list without a limit per order, so one large order can block it")]
    StrictWithoutPerOrder,
    #[error("has a column that looks like one of its terms but is not read")]
    UnreadTerm,
    #[error("overlaps another sale of its SKU and shares no pool with it")]
    Overlaps,
    #[error("has no sale price, although other rows have one (write none if it needs no price)")]
    NoPrice,
    #[error("has no SKU, so no product page finds it")]
    NoSku,
    #[error("has one SKU with a space between two long numbers (separate two SKUs with a comma)")]
    SpaceInSku,
    #[error(
        "may mean one night fewer, because its last slot starts on its end date (give each night a \
         row with one date)"
    )]
    NightAfterEndDate,
    #[error("limits a new key, so every grab fails until the shop sends that key")]
    KeyAdded,
    // Only the response to a write has the following.
    #[error(
        "has no IPv6 prefix, so its limit per IP address counts each address of a household \
         separately"
    )]
    NoIpv6Prefix,
}

impl Warning {
    /// The warnings for a promotion in the API's JSON format.
    pub fn all_of(promotion: &Value, now: Timestamp) -> Vec<Warning> {
        Self::of_changes(promotion, &[], now)
    }

    /// The warning about a change from `before` to `after` that limits a further key.
    pub fn of_keys(before: &Value, after: &Value) -> Option<Warning> {
        let mut limits = after["limits"]["per_key"].as_object()?.iter();
        let is_added = |(name, limit): (&String, &Value)| {
            !limit.is_null() && before["limits"]["per_key"][name].is_null()
        };
        limits.any(is_added).then_some(Self::KeyAdded)
    }

    /// The same warning, for the `changes` that an import reports.
    pub fn of_changed_keys(changes: &[Value]) -> Option<Warning> {
        let is_added = |change: &Value| {
            let field = change["field"].as_str().unwrap_or_default();
            field.starts_with("limits.per_key.") && change["old"].is_null()
        };
        changes.iter().any(is_added).then_some(Self::KeyAdded)
    }

    /// The warnings about the fields in `changes`. If `changes` is empty, all fields are checked.
    pub(super) fn of_changes(promotion: &Value, changes: &[Value], now: Timestamp) -> Vec<Warning> {
        let is_past = |key| time_of(&promotion[key]).is_some_and(|at| at <= now);
        let sale = promotion["price"]["promotion_cents"].as_u64();
        let original = promotion["price"]["original_cents"].as_u64().or(sale);
        let is_near_zero =
            |sale: u64| sale == 0 || Some(sale.saturating_mul(DISCOUNT_FACTOR_MAX)) < original;

        let added = promotion["added"].as_i64().unwrap_or(0);
        let quantity = promotion["quantity"].as_i64().map(|units| units.saturating_add(added));
        let limits =
            ["per_pin", "per_order", "per_ip"].map(|key| promotion["limits"][key].as_i64());
        let is_above = quantity.is_some() && limits.iter().any(|limit| *limit > quantity);

        let has_no_start = promotion["starts_at"].is_null();
        let is_strict = promotion["waiting_list"]["strict"] == true;
        let checks = [
            (Self::StartsAtOnce, "starts_at", has_no_start),
            (Self::StartedInThePast, "starts_at", is_past("starts_at")),
            (Self::AlreadyOver, "ends_at", is_past("ends_at")),
            (Self::PriceAboveOriginal, "price", sale > original),
            (Self::NoLimitPerPin, "limits.per_pin", limits[0].is_none()),
            (Self::PriceNearZero, "price", sale.is_some_and(is_near_zero)),
            (Self::LimitAboveQuantity, "", is_above),
            (Self::StrictWithoutPerOrder, "waiting_list", is_strict && limits[1].is_none()),
        ];

        checks
            .into_iter()
            .filter(|(_, field, applies)| *applies && is_changed(field, changes))
            .map(|(warning, ..)| warning)
            .chain(Self::of_changed_keys(changes))
            .collect()
    }
}

/// Whether `changes` has the field at `path`, or one within it. Without changes, the promotion is
/// new, so all its fields count.
pub(super) fn is_changed(path: &str, changes: &[Value]) -> bool {
    let mut changed = changes.iter().filter_map(|change| change["field"].as_str());
    changes.is_empty() || changed.any(|name| name.starts_with(path))
}
