//! The fields of a promotion that a column can hold.

use crate::sheets::cell::unit::Measure;

/// What a column holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::sheets) enum Field {
    Id,
    Title,
    Quantity,
    Start,
    StartDay,
    End,
    EndDay,
    Zone,
    PerPin,
    PerOrder,
    PerIp,
    UnpaidPerPin,
    Ipv6Prefix,
    OriginalPrice,
    Price,
    Currency,
    Skus,
    Channels,
    PaymentTimeout,
    RateAttempts,
    RateWindow,
    Kind,
    WaitingList,
    DrawAt,
    Pools,
    PerKey,
    LimitPeriod,
    UnpaidCountsCancels,
    RatePerPin,
    RatePerIp,
}

/// A group of fields that can be mistaken for each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Topic {
    Money,
    Stock,
    Time,
    Limit,
}

impl Field {
    /// The public name, as used by `--column` and in responses.
    pub(in crate::sheets) fn name(self) -> &'static str {
        match self {
            Field::Id => "promotion_id",
            Field::Title => "title",
            Field::Quantity => "quantity",
            Field::Start => "starts_at",
            Field::StartDay => "start_date",
            Field::End => "ends_at",
            Field::EndDay => "end_date",
            Field::Zone => "time_zone",
            Field::PerPin => "per_pin",
            Field::PerOrder => "per_order",
            Field::PerIp => "per_ip",
            Field::UnpaidPerPin => "unpaid_per_pin",
            Field::Ipv6Prefix => "ipv6_prefix",
            Field::OriginalPrice => "original_price",
            Field::Price => "promotion_price",
            Field::Currency => "currency",
            Field::Skus => "sku_ids",
            Field::Channels => "channels",
            Field::PaymentTimeout => "payment_timeout",
            Field::RateAttempts => "rate_attempts",
            Field::RateWindow => "rate_window",
            Field::Kind => "kind",
            Field::WaitingList => "waiting_list",
            Field::DrawAt => "draw_at",
            Field::Pools => "pools",
            Field::PerKey => "per_key",
            Field::LimitPeriod => "limit_period",
            Field::UnpaidCountsCancels => "unpaid_counts_cancels",
            Field::RatePerPin => "rate_per_pin",
            Field::RatePerIp => "rate_per_ip",
        }
    }

    pub(super) fn topic(self) -> Option<Topic> {
        match self {
            Field::Quantity => Some(Topic::Stock),
            Field::OriginalPrice | Field::Price => Some(Topic::Money),
            Field::Start | Field::StartDay | Field::End | Field::EndDay => Some(Topic::Time),
            Field::PerPin | Field::PerOrder | Field::PerIp | Field::UnpaidPerPin => {
                Some(Topic::Limit)
            }
            _ => None,
        }
    }

    /// What the cells measure. `None` means that no unit can change their meaning.
    pub(in crate::sheets) fn measure(self) -> Option<Measure> {
        match (self, self.topic()) {
            (Field::PaymentTimeout | Field::RateWindow | Field::LimitPeriod, _) => {
                Some(Measure::Duration)
            }
            (
                Field::RateAttempts | Field::RatePerPin | Field::RatePerIp | Field::WaitingList,
                _,
            )
            | (_, Some(Topic::Stock | Topic::Limit)) => Some(Measure::Count),
            (_, Some(Topic::Money)) => Some(Measure::Money),
            (Field::DrawAt, _) | (_, Some(Topic::Time)) => Some(Measure::Time),
            (_, None) => None,
        }
    }

    /// Maps a date field to the time field that it belongs to. Other fields stay the same.
    pub(super) fn without_date(self) -> Field {
        match self {
            Field::StartDay => Field::Start,
            Field::EndDay => Field::End,
            other => other,
        }
    }
}
