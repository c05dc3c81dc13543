//! The cluster-wide configuration: one replicated document that takes effect on every node within a
//! second.
//!
//! Invariant: a new configuration has passed [`ClusterConfig::validate`]. Unknown fields are
//! errors, and omitted fields get their defaults. A stored configuration may come from a newer
//! qiang version: its known fields apply, and the others are preserved.

use std::fmt;

use qiang_engine::UnixMs;
use qiang_engine::limits::{DECLARED_CHANNELS_MAX, WINDOW_MS_MAX};
use qiang_engine::promotion::{Channel, Rate};
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value, json};

use crate::reply::time::{Time, parse_time};

/// Minimum retention: one minute, in milliseconds. A shorter retention could purge an order while a
/// client is still retrying its grab, confirmation or cancellation.
pub const RETENTION_MS_MIN: u64 = 60_000;

/// Longest retention, ten years of 365 days in milliseconds.
pub const RETENTION_MS_MAX: u64 = 10 * 365 * DAY_MS;

/// The highest allowed `grab_concurrency`. Each grab in flight uses a few kilobytes.
pub const GRAB_CONCURRENCY_MAX: u32 = 1_000_000;

/// Maximum number of attempts per window: 2⁵³ − 1, the largest integer that every JSON parser
/// represents exactly.
pub const ATTEMPTS_MAX: u64 = (1 << 53) - 1;

/// The longest hold of expiry, in milliseconds. A forgotten hold keeps unpaid units off sale, so it
/// must end by itself.
pub const HOLD_MS_MAX: u64 = DAY_MS;

/// The default of `outage_hold_ms_max`. It outlasts the backoff of a shop's first retries.
pub const OUTAGE_HOLD_MS_DEFAULT: u64 = 120_000;

/// The only field that a document omits while it is not set. A null is a command to end the hold,
/// so a saved configuration with a null would end any hold that is running when it is applied.
const HOLD_FIELD: &str = "expiry_held_until";

const DAY_MS: u64 = 24 * 3_600_000;

/// What an operator sets for the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterConfig {
    /// Maximum number of grabs in flight per node. Further grabs are refused with `overloaded`.
    pub grab_concurrency: u32,
    /// The default rate limit, for promotions that set none. If it is absent, their grab attempts
    /// are counted but not limited.
    #[serde(deserialize_with = "strict_rate")]
    pub rate: Option<Rate>,
    /// Load shedding: whether `grab_concurrency` and all rate limits are lowered to
    /// `degraded_percent`.
    pub degraded: bool,
    /// The percentage of the limits that applies while degraded, from 1 to 100.
    pub degraded_percent: u32,
    /// The names of sales channels in addition to the built-in ones.
    pub channels: Vec<String>,
    /// No unpaid order expires before this time.
    #[serde(deserialize_with = "any_time", skip_serializing_if = "Option::is_none")]
    pub expiry_held_until: Option<Time>,
    /// After an outage, expiry is held for as long as the outage lasted, but at most for this many
    /// milliseconds.
    pub outage_hold_ms_max: u64,
    /// How long a closed order is retained, in milliseconds. For a paid order, this period starts
    /// when its promotions have ended. A returned order is retained for at least a day if any of
    /// its promotions is still on sale.
    pub order_retention_ms: u64,
    /// How long flows are kept, in milliseconds.
    pub flow_retention_ms: u64,
}

/// Fields that a newer qiang version has stored and this version does not know.
pub type UnknownFields = Map<String, Value>;

/// Why a configuration is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {detail}")]
pub struct InvalidConfig {
    /// The path of the invalid field.
    pub field: &'static str,
    /// What is wrong with it.
    pub detail: String,
}

impl Default for ClusterConfig {
    fn default() -> Self {
        ClusterConfig {
            grab_concurrency: 20_000,
            rate: None,
            degraded: false,
            degraded_percent: 50,
            channels: Vec::new(),
            expiry_held_until: None,
            outage_hold_ms_max: OUTAGE_HOLD_MS_DEFAULT,
            order_retention_ms: 30 * DAY_MS,
            flow_retention_ms: 90 * DAY_MS,
        }
    }
}

impl ClusterConfig {
    /// Decodes a stored configuration. An unreadable field keeps its value from `before`, because
    /// falling back to a shorter default retention could delete data that is still needed.
    pub fn stored(
        mut fields: Map<String, Value>,
        before: impl Fn() -> Self,
    ) -> (Self, UnknownFields) {
        let read = |fields: Value| {
            serde_json::from_value::<Self>(fields).ok().filter(|config| config.validate().is_ok())
        };

        let defaults = json!(Self::default());
        let is_unknown = |name: &str| name != HOLD_FIELD && defaults.get(name).is_none();
        let unknown = fields.clone().into_iter().filter(|(name, _)| is_unknown(name)).collect();
        fields.retain(|name, _| !is_unknown(name));

        if let Some(document) = read(Value::Object(fields.clone())) {
            return (document, unknown);
        }

        // At least one field is unreadable, so check each field on its own.
        let previous = json!(before());
        fields.retain(|name, value| {
            if read(json!({ name: value })).is_some() {
                return true;
            }
            let Some(previous_value) = previous.get(name) else {
                return false;
            };
            value.clone_from(previous_value);
            true
        });
        (read(Value::Object(fields)).unwrap_or_else(before), unknown)
    }

    /// Checks the range of each value.
    ///
    /// # Errors
    /// The first field that is out of range.
    pub fn validate(&self) -> Result<(), InvalidConfig> {
        let within = |field, value: u64, least: u64, most: u64| {
            if (least..=most).contains(&value) {
                return Ok(());
            }
            let detail = format!("is {value}: it must be {least} to {most}");
            Err(InvalidConfig { field, detail })
        };

        within("grab_concurrency", self.grab_concurrency.into(), 1, GRAB_CONCURRENCY_MAX.into())?;
        within("degraded_percent", self.degraded_percent.into(), 1, 100)?;
        within("outage_hold_ms_max", self.outage_hold_ms_max, 0, HOLD_MS_MAX)?;

        if let Some(rate) = self.rate {
            within("rate.window_ms", rate.window_ms, 1, WINDOW_MS_MAX)?;
            within("rate.attempts", rate.attempts, 0, ATTEMPTS_MAX)?;
        }

        self.validate_channels().map_err(|detail| InvalidConfig { field: "channels", detail })?;

        within("order_retention_ms", self.order_retention_ms, RETENTION_MS_MIN, RETENTION_MS_MAX)?;
        within("flow_retention_ms", self.flow_retention_ms, RETENTION_MS_MIN, RETENTION_MS_MAX)
    }

    /// Checks a newly set `expiry_held_until` against the clock.
    ///
    /// # Errors
    /// The time has passed, or is too far ahead.
    pub fn validate_hold(&self, now: UnixMs) -> Result<(), InvalidConfig> {
        let Some(until) = self.expiry_held_until else {
            return Ok(());
        };

        let detail = if until.0 <= now {
            format!("is {until}, which has passed: give a later time, or null to end a hold")
        } else if until.0.ms_since(now) > HOLD_MS_MAX {
            format!("is {until}: a hold lasts at most 24 hours, and can be extended later")
        } else {
            return Ok(());
        };

        Err(InvalidConfig { field: "expiry_held_until", detail })
    }

    /// This configuration with the hold of `current`, unless that hold has ended.
    #[must_use]
    pub fn with_hold_of(self, current: &Self, now: UnixMs) -> Self {
        ClusterConfig {
            expiry_held_until: current.expiry_held_until.filter(|until| until.0 > now),
            ..self
        }
    }

    fn validate_channels(&self) -> Result<(), String> {
        if self.channels.len() > DECLARED_CHANNELS_MAX {
            return Err(format!("has more than {DECLARED_CHANNELS_MAX} names"));
        }

        for (at, name) in self.channels.iter().enumerate() {
            let channel: Channel = name.parse().map_err(|error| format!("{name:?} {error}"))?;
            if !channel.is_declared() {
                return Err(format!("{name:?} is built in: list only further channels"));
            }
            if self.channels[..at].contains(name) {
                return Err(format!("{name:?} is given twice"));
            }
        }

        Ok(())
    }

    /// The channels that `channels` declares.
    pub fn declared_channels(&self) -> Vec<Channel> {
        self.channels.iter().filter_map(|name| name.parse().ok()).collect()
    }

    /// Whether the default rate limit allows no attempts.
    pub fn is_rate_zero(&self) -> bool {
        self.rate.is_some_and(|rate| rate.attempts == 0)
    }

    /// The limit of grabs in flight per node. It is lowered while degraded, and is at least 1.
    pub fn effective_grab_concurrency(&self) -> u64 {
        let configured = u64::from(self.grab_concurrency);
        if !self.degraded {
            return configured.max(1);
        }

        let percent = u64::from(self.degraded_percent.min(100));
        (configured * percent).div_ceil(100).max(1)
    }
}

/// Deserializes a time with any offset, or null.
fn any_time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Time>, D::Error> {
    let text = Option::<String>::deserialize(deserializer)?;
    text.map(|text| parse_time(&text).map(Time)).transpose().map_err(D::Error::custom)
}

/// Deserializes a rate strictly. The engine's `Rate` is a storage format, so it accepts unknown
/// fields and JSON arrays. A configuration must reject both.
fn strict_rate<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Rate>, D::Error> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct RateFields {
        window_ms: u64,
        attempts: u64,
    }

    struct RateOrNull;
    impl<'de> Visitor<'de> for RateOrNull {
        type Value = Option<Rate>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an object with window_ms and attempts, or null")
        }

        fn visit_unit<E>(self) -> Result<Option<Rate>, E> {
            Ok(None)
        }

        fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Option<Rate>, A::Error> {
            let RateFields { window_ms, attempts } =
                RateFields::deserialize(MapAccessDeserializer::new(map))?;
            Ok(Some(Rate { window_ms, attempts }))
        }
    }

    deserializer.deserialize_any(RateOrNull)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_document_is_valid_and_empty_means_default() {
        assert_eq!(ClusterConfig::default().validate(), Ok(()));
        let empty: ClusterConfig = serde_json::from_str("{}").unwrap();
        assert_eq!(empty, ClusterConfig::default());
    }

    #[test]
    fn a_document_is_read_back_as_it_was_written() {
        let rate = Rate { window_ms: 1000, attempts: 5 };
        let document =
            ClusterConfig { rate: Some(rate), degraded: true, ..ClusterConfig::default() };
        let text = serde_json::to_string(&document).unwrap();
        assert_eq!(serde_json::from_str::<ClusterConfig>(&text).unwrap(), document);
    }

    #[test]
    fn unknown_fields_are_errors_inside_the_rate_too() {
        for wrong in [
            r#"{"colour":1}"#,
            r#"{"rate":{"window_ms":1,"attempts":1,"colour":1}}"#,
            r#"{"rate":{"window_ms":1}}"#,
            r#"{"rate":[1000,5]}"#,
            r#"{"grab_concurrency":-1}"#,
            r#"{"degraded":"yes"}"#,
        ] {
            assert!(serde_json::from_str::<ClusterConfig>(wrong).is_err(), "{wrong} was taken");
        }
    }

    #[test]
    fn known_fields_stored_by_a_newer_version_take_effect() {
        let before =
            || ClusterConfig { order_retention_ms: RETENTION_MS_MAX, ..ClusterConfig::default() };
        let stored = |fields: Value| {
            let fields = fields.as_object().unwrap().clone();
            ClusterConfig::stored(fields, before)
        };
        let newer = json!({"grab_concurrency": 7, "colour": "red", "order_retention_ms": 60_000});
        let document = ClusterConfig {
            grab_concurrency: 7,
            order_retention_ms: 60_000,
            ..ClusterConfig::default()
        };
        let later = json!({"colour": "red"}).as_object().unwrap().clone();
        assert_eq!(stored(newer), (document, later));
        let odd = json!({"grab_concurrency": 7, "order_retention_ms": "for ever"});
        let document = ClusterConfig { grab_concurrency: 7, ..before() };
        assert_eq!(stored(odd), (document, UnknownFields::new()));
    }

    #[test]
    fn the_out_of_range_field_is_named() {
        let good = ClusterConfig::default;
        let rate = |window_ms, attempts| Some(Rate { window_ms, attempts });
        let cases = [
            (ClusterConfig { grab_concurrency: 0, ..good() }, "grab_concurrency"),
            (ClusterConfig { degraded_percent: 0, ..good() }, "degraded_percent"),
            (ClusterConfig { degraded_percent: 101, ..good() }, "degraded_percent"),
            (ClusterConfig { rate: rate(0, 1), ..good() }, "rate.window_ms"),
            (ClusterConfig { rate: rate(WINDOW_MS_MAX + 1, 1), ..good() }, "rate.window_ms"),
            (ClusterConfig { rate: rate(1, u64::MAX), ..good() }, "rate.attempts"),
            (ClusterConfig { order_retention_ms: 59_999, ..good() }, "order_retention_ms"),
            (ClusterConfig { flow_retention_ms: u64::MAX, ..good() }, "flow_retention_ms"),
        ];
        for (document, field) in cases {
            assert_eq!(document.validate().unwrap_err().field, field);
        }
    }

    #[test]
    fn channels_must_be_well_formed_new_and_distinct() {
        let with = |channels: Value| {
            let config = serde_json::from_value::<ClusterConfig>(json!({"channels": channels}));
            config.unwrap().validate().map_err(|error| error.field)
        };
        let names = |count: usize| (0..count).map(|at| json!(format!("c{at}"))).collect();
        assert_eq!(with(names(DECLARED_CHANNELS_MAX)), Ok(()));
        assert_eq!(with(json!(["box-office", "a".repeat(32)])), Ok(()));
        for wrong in [
            names(DECLARED_CHANNELS_MAX + 1),
            json!(["app"]),
            json!(["kiosk", "kiosk"]),
            json!(["Box Office"]),
            json!([""]),
            json!(["a".repeat(33)]),
        ] {
            assert_eq!(with(wrong), Err("channels"));
        }
    }

    #[test]
    fn degraded_lowers_the_concurrency_but_never_to_zero() {
        let mut config = ClusterConfig { grab_concurrency: 3, ..ClusterConfig::default() };
        assert_eq!(config.effective_grab_concurrency(), 3);
        config.degraded = true;
        assert_eq!(config.effective_grab_concurrency(), 2);
        config.grab_concurrency = 1;
        assert_eq!(config.effective_grab_concurrency(), 1);
    }
}
