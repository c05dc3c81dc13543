//! What a promotion may be, but is seldom meant to. People are asked about it; programs are not.

use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;

use super::cell::time::time_of;

/// A likely mistake.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Warning {
    StartsAtOnce,
    StartedInThePast,
    AlreadyOver,
    PriceAboveOriginal,
    NoLimitPerPin,
    /// Its end is written as a day alone, which most people mean to include.
    EndsAsDayBegins,
}

impl Warning {
    /// Those of a promotion as the API writes it.
    pub(crate) fn all_of(promotion: &Value, now: Timestamp) -> Vec<Warning> {
        let is_past = |member| time_of(&promotion[member]).is_some_and(|at| at <= now);
        let cents = |member| promotion["price"][member].as_u64();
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
        ];
        checks
            .into_iter()
            .filter_map(|(warning, applies)| applies.then_some(warning))
            .collect()
    }

    /// The rest of a sentence about the promotion.
    pub(crate) fn words(self) -> &'static str {
        match self {
            Warning::StartsAtOnce => "begins at once",
            Warning::StartedInThePast => "began in the past",
            Warning::AlreadyOver => "is over already",
            Warning::PriceAboveOriginal => "costs more than its original price",
            Warning::NoLimitPerPin => "has no limit per person",
            Warning::EndsAsDayBegins => {
                "ends at 0:00 of its last day: write 23:59:59 for all of it"
            }
        }
    }
}
