//! The likely mistakes in valid promotions, and the rule that says which of them stop an import.
//!
//! Invariant: whatever may change what is sold, when, how many or at what price, beyond what the
//! sheet plainly says, is a question. [`Warning::rule`] lists the exceptions.

use jiff::Timestamp;
use qiang_api::fields::Field;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::cell::time::time_of;
use super::changes::{Effect, PRICE};

/// A sale price is implausible if the original price is more than this many times as high.
const DISCOUNT_FACTOR_MAX: u64 = 20;

/// The durations for which a value under [`PLAUSIBLE_MS_MIN`] was probably meant in another unit.
pub const DURATIONS: [Field; 3] =
    [Field::PaymentTimeout, Field::ListPaymentTimeout, Field::LimitPeriod];

/// No buyer pays or comes back within a second.
pub const PLAUSIBLE_MS_MIN: u64 = 1000;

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
    #[error("has no sale price (write none if it needs no price)")]
    NoPrice,
    #[error("has no SKU, so no product page finds it")]
    NoSku,
    #[error("has one SKU that looks like two (separate two SKUs with a comma)")]
    SpaceInSku,
    #[error(
        "may mean one night fewer, because its last slot starts on its end date (give each night a \
         row with one date)"
    )]
    NightAfterEndDate,
    #[error("limits a new key, so every grab fails until the shop sends that key")]
    KeyAdded,
    #[error("has no end")]
    NoEnd,
    #[error("has a column, note, comment or sheet that is not read")]
    UnreadContent,
    #[error("has a title that may be garbled, because the file's encoding is a guess")]
    GuessedEncoding,
    #[error("has a payment timeout or a limit period under a second")]
    ShortDuration,
    #[error("starts at once or at 0:00, because its row has no start")]
    NoStart,
    #[error("moves to another start")]
    Moves,
    #[error("ends at once, because its new end has passed")]
    EndsNow,
    #[error("has ended, and goes on sale again")]
    Reopens,
    #[error("sells its SKU beside another sale, from separate stock")]
    NewOverlap,
    #[error("may be an earlier sale with a corrected SKU, whose stock would double")]
    CorrectedSku,
    #[error("has the SKU of a sale that has lost its row, so that stock may be offered twice")]
    RepeatsLeftover,
    #[error("has a pool that keeps it from selling")]
    IdlePool,
    #[error("stays on sale, although its row is filtered out")]
    FilteredOut,
    #[error("changes a value that was edited by hand")]
    Overrides,
    #[error("is adopted by the plan and changed, which may override an edit by hand")]
    Adopts,
    #[error("may repeat a sale outside the plan")]
    Unplanned,
    #[error("sells the SKUs of another plan on the same days")]
    OtherSales,
    #[error("does not have the version in the export, so it may lose a later edit")]
    ChangedSinceExport,
    #[error("is created, although its exported row is a copy or its sale was discarded")]
    GoneSinceExport,
    #[error("changes or loses a term, which is more than a plain correction")]
    ChangesTerms,
    #[error("lacks a term, because the file has no column for a field of the mapping")]
    MissingColumn,
    #[error("is new, but began more than two days ago (check the date and its year)")]
    StartedLongAgo,
    // Only the response to a write has the following.
    #[error(
        "has no IPv6 prefix, so its limit per IP address counts each address of a household \
         separately"
    )]
    NoIpv6Prefix,
}

/// What an import does about a warning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// The import goes ahead, for this reason.
    Harmless(&'static str),
    /// The import asks before it creates or changes the promotion.
    Ask,
    /// The import asks before it creates the promotion, or changes one of these fields. Any other
    /// change does not bring the mistake about.
    AskAbout(&'static [Field]),
    /// The import asks only before it changes this field of a promotion that exists.
    AskAboutChange(Field),
}

impl Warning {
    /// The match has no wildcard, so that each new code needs a choice. If in doubt, ask.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn rule(self) -> Rule {
        match self {
            Self::StartsAtOnce | Self::StartedInThePast | Self::AlreadyOver | Self::NoEnd => {
                Rule::Harmless("The sheet says so, and a surprising case has its own question")
            }
            Self::EndsAsDayBegins => {
                Rule::Harmless("The sale ends at the time that its cell shows")
            }
            Self::YearAssumed => Rule::Harmless("It is the next such date, and it keeps that year"),
            Self::SpaceInNumber => Rule::Harmless("Many countries group digits with a space"),
            Self::NoLimitPerPin
            | Self::LimitAboveQuantity
            | Self::StrictWithoutPerOrder
            | Self::NoIpv6Prefix => Rule::Harmless("No more than the quantity is sold"),
            Self::Overlaps => Rule::Harmless("`new_overlap` asks unless both rows show it"),
            Self::UnreadRemark | Self::UnreadNote | Self::UnreadComment | Self::UnreadSheet => {
                Rule::Harmless("`unread_content` asks about all but a title in the first row")
            }

            // A shop can find a new sale by its id, but may be finding an existing one by its SKU.
            Self::NoSku => Rule::AskAboutChange(Field::Skus),

            Self::NoStart | Self::LooksLikeTotal | Self::MissingColumn | Self::StartedLongAgo => {
                Rule::AskAbout(&[])
            }
            Self::GuessedEncoding => Rule::AskAbout(&[Field::Title]),
            Self::SpaceInSku => Rule::AskAbout(&[Field::Skus]),
            Self::NoPrice => Rule::AskAbout(PRICE),
            Self::NightAfterEndDate => Rule::AskAbout(&[Field::End]),
            Self::UtcMarkIgnored => Rule::AskAbout(&[Field::Start, Field::End, Field::DrawAt]),
            Self::IdlePool => Rule::AskAbout(&[Field::Start, Field::End, Field::Pools]),

            Self::UnreadTerm
            | Self::UnreadContent
            | Self::ShortLastLine
            | Self::QuotedLineBreak
            | Self::RoundedByFormat
            | Self::PriceAboveOriginal
            | Self::PriceNearZero
            | Self::ShortDuration
            | Self::ChangesTerms
            | Self::KeyAdded
            | Self::Moves
            | Self::EndsNow
            | Self::Reopens
            | Self::NewOverlap
            | Self::CorrectedSku
            | Self::RepeatsLeftover
            | Self::FilteredOut
            | Self::Overrides
            | Self::Adopts
            | Self::Unplanned
            | Self::OtherSales
            | Self::ChangedSinceExport
            | Self::GoneSinceExport => Rule::Ask,
        }
    }

    /// Whether an import asks about this warning before it has this `effect`.
    pub fn asks_about(self, effect: Effect<'_>) -> bool {
        match self.rule() {
            Rule::Harmless(_) => false,
            Rule::Ask => true,
            Rule::AskAbout(fields) => effect.sets(fields),
            Rule::AskAboutChange(field) => effect.change(field).is_some(),
        }
    }

    pub fn is_about_price(self) -> bool {
        matches!(self, Self::PriceAboveOriginal | Self::PriceNearZero)
    }

    /// The warning about the durations that the `effect` sets.
    pub fn of_durations(promotion: &Value, effect: Effect<'_>) -> Option<Warning> {
        let is_short = |field: &Field| {
            field.get(promotion).as_u64().is_some_and(|ms| ms < PLAUSIBLE_MS_MIN)
                && effect.sets(&[*field])
        };
        DURATIONS.iter().any(is_short).then_some(Self::ShortDuration)
    }

    /// The warnings for a promotion in the API's JSON format.
    pub fn all_of(promotion: &Value, now: Timestamp) -> Vec<Warning> {
        Self::of_terms(promotion, Effect::Create, now)
    }

    /// The warning about a change from `before` to `after` that limits a further key.
    pub fn of_keys(before: &Value, after: &Value) -> Option<Warning> {
        let mut limits = after["limits"]["per_key"].as_object()?.iter();
        let is_added = |(name, limit): (&String, &Value)| {
            !limit.is_null() && before["limits"]["per_key"][name].is_null()
        };
        limits.any(is_added).then_some(Self::KeyAdded)
    }

    /// The warnings about the terms that the `effect` sets.
    pub(super) fn of_terms(promotion: &Value, effect: Effect<'_>, now: Timestamp) -> Vec<Warning> {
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
        let list = &[Field::WaitingList, Field::StrictList, Field::PerOrder];
        let checks: [(Warning, &[Field], bool); _] = [
            (Self::StartsAtOnce, &[Field::Start], has_no_start),
            (Self::StartedInThePast, &[Field::Start], is_past("starts_at")),
            (Self::AlreadyOver, &[Field::End], is_past("ends_at")),
            (Self::PriceAboveOriginal, PRICE, sale > original),
            (Self::NoLimitPerPin, &[Field::PerPin], limits[0].is_none()),
            (Self::PriceNearZero, PRICE, sale.is_some_and(is_near_zero)),
            (Self::LimitAboveQuantity, Field::ALL, is_above),
            (Self::StrictWithoutPerOrder, list, is_strict && limits[1].is_none()),
        ];

        checks
            .into_iter()
            .filter(|(_, fields, applies)| *applies && effect.sets(fields))
            .map(|(warning, ..)| warning)
            .collect()
    }
}
