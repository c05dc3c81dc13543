//! The cluster-wide configuration: one replicated document, in force on every node within a second.
//!
//! Invariant: a document that is put has passed [`ClusterConfig::validate`]; unknown members
//! are errors, and a member left out has its default. One that is stored may be of a later version
//! of qiang: what is known of it is in force, and the rest is kept as it is.

use std::fmt;

use qiang_engine::limits::WINDOW_MS_MAX;
use qiang_engine::promotion::Rate;
use serde::de::value::MapAccessDeserializer;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value, json};

/// Shortest retention, one minute in milliseconds: shorter would forget orders while whoever
/// grabbed, paid or cancelled them still repeats that.
pub const RETENTION_MS_MIN: u64 = 60_000;

/// Longest retention, ten years of 365 days in milliseconds.
pub const RETENTION_MS_MAX: u64 = 10 * 365 * DAY_MS;

/// Most grabs in flight that can be configured; each holds a few kilobytes.
pub const GRAB_CONCURRENCY_MAX: u32 = 1_000_000;

/// Most attempts in a window: what every JSON reader holds exactly, 2⁵³ − 1.
pub const ATTEMPTS_MAX: u64 = (1 << 53) - 1;

const DAY_MS: u64 = 24 * 3_600_000;

/// What an operator sets for the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterConfig {
    /// Grabs that one node lets in at a time; further ones are refused with `overloaded`.
    pub grab_concurrency: u32,
    /// Attempts window of promotions that have none of their own; absent:
    /// attempts are counted, not limited.
    #[serde(deserialize_with = "strict_rate")]
    pub rate: Option<Rate>,
    /// Whether `grab_concurrency` and every attempts window are lowered to `degraded_percent`.
    pub degraded: bool,
    /// What they are lowered to while degraded, in percent, 1 to 100.
    pub degraded_percent: u32,
    /// How long a closed order is remembered, in milliseconds: one that was paid from when its
    /// promotions have ended, and one that was given back at least for a day while one still sells.
    pub order_retention_ms: u64,
    /// How long flows are kept, in milliseconds.
    pub flow_retention_ms: u64,
}

/// Members of a stored document that a later version of qiang has put and this one does not know.
pub type UnknownFields = Map<String, Value>;

/// Why a document cannot be put in force.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {detail}")]
pub struct InvalidConfig {
    /// The member that is wrong, by its path.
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
            order_retention_ms: 30 * DAY_MS,
            flow_retention_ms: 90 * DAY_MS,
        }
    }
}

impl ClusterConfig {
    /// A document as it was stored. A value that cannot be read leaves its member as it was
    /// `before`: by a default of another length what is still needed would be deleted.
    pub fn stored(
        mut fields: Map<String, Value>,
        before: impl Fn() -> Self,
    ) -> (Self, UnknownFields) {
        let read = |fields: Value| {
            let read: Option<Self> = serde_json::from_value(fields).ok();
            read.filter(|read| read.validate().is_ok())
        };
        let names = json!(Self::default());
        let is_unknown = |name: &str| names.get(name).is_none();
        let later = fields.clone().into_iter();
        let later = later.filter(|(name, _)| is_unknown(name)).collect();
        fields.retain(|name, _| !is_unknown(name));
        if let Some(document) = read(Value::Object(fields.clone())) {
            return (document, later);
        }
        let known = json!(before());
        for (name, value) in &mut fields {
            if read(json!({ name: value })).is_none() {
                *value = known[name].clone();
            }
        }
        (read(Value::Object(fields)).unwrap_or_else(before), later)
    }

    /// Checks what the types cannot say.
    ///
    /// # Errors
    /// The first member that is out of its bounds.
    pub fn validate(&self) -> Result<(), InvalidConfig> {
        let within = |field, value: u64, least: u64, most: u64| {
            if (least..=most).contains(&value) {
                return Ok(());
            }
            let detail = format!("is {value}: it must be {least} to {most}");
            Err(InvalidConfig { field, detail })
        };
        let retention = RETENTION_MS_MIN..=RETENTION_MS_MAX;
        let most = u64::from(GRAB_CONCURRENCY_MAX);
        within("grab_concurrency", self.grab_concurrency.into(), 1, most)?;
        within("degraded_percent", self.degraded_percent.into(), 1, 100)?;
        if let Some(rate) = self.rate {
            within("rate.window_ms", rate.window_ms, 1, WINDOW_MS_MAX)?;
            within("rate.attempts", rate.attempts, 0, ATTEMPTS_MAX)?;
        }
        let (least, most) = (*retention.start(), *retention.end());
        within("order_retention_ms", self.order_retention_ms, least, most)?;
        within("flow_retention_ms", self.flow_retention_ms, least, most)
    }

    /// Grabs that one node lets in at a time, lowered while degraded, at least 1.
    pub fn effective_grab_concurrency(&self) -> u64 {
        let usual = u64::from(self.grab_concurrency);
        if !self.degraded {
            return usual.max(1);
        }
        let percent = u64::from(self.degraded_percent.min(100));
        (usual * percent).div_ceil(100).max(1)
    }
}

/// The engine's `Rate` is a stored format: it takes unknown members, and an array of the members'
/// values. A document may have neither.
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
            let RateFields {
                window_ms,
                attempts,
            } = RateFields::deserialize(MapAccessDeserializer::new(map))?;
            Ok(Some(Rate {
                window_ms,
                attempts,
            }))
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
        let rate = Rate {
            window_ms: 1000,
            attempts: 5,
        };
        let document = ClusterConfig {
            rate: Some(rate),
            degraded: true,
            ..ClusterConfig::default()
        };
        let text = serde_json::to_string(&document).unwrap();
        assert_eq!(
            serde_json::from_str::<ClusterConfig>(&text).unwrap(),
            document
        );
    }

    #[test]
    fn unknown_members_are_errors_inside_the_rate_too() {
        for wrong in [
            r#"{"colour":1}"#,
            r#"{"rate":{"window_ms":1,"attempts":1,"colour":1}}"#,
            r#"{"rate":{"window_ms":1}}"#,
            r#"{"rate":[1000,5]}"#,
            r#"{"grab_concurrency":-1}"#,
            r#"{"degraded":"yes"}"#,
        ] {
            assert!(
                serde_json::from_str::<ClusterConfig>(wrong).is_err(),
                "{wrong} was taken"
            );
        }
    }

    #[test]
    fn what_a_later_version_has_stored_is_in_force_as_far_as_it_is_known() {
        let before = || ClusterConfig {
            order_retention_ms: RETENTION_MS_MAX,
            ..ClusterConfig::default()
        };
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
        let document = ClusterConfig {
            grab_concurrency: 7,
            ..before()
        };
        assert_eq!(stored(odd), (document, UnknownFields::new()));
    }

    #[test]
    fn the_member_out_of_bounds_is_named() {
        let good = ClusterConfig::default();
        let rate = |window_ms, attempts| {
            Some(Rate {
                window_ms,
                attempts,
            })
        };
        let cases = [
            (
                ClusterConfig {
                    grab_concurrency: 0,
                    ..good
                },
                "grab_concurrency",
            ),
            (
                ClusterConfig {
                    degraded_percent: 0,
                    ..good
                },
                "degraded_percent",
            ),
            (
                ClusterConfig {
                    degraded_percent: 101,
                    ..good
                },
                "degraded_percent",
            ),
            (
                ClusterConfig {
                    rate: rate(0, 1),
                    ..good
                },
                "rate.window_ms",
            ),
            (
                ClusterConfig {
                    rate: rate(WINDOW_MS_MAX + 1, 1),
                    ..good
                },
                "rate.window_ms",
            ),
            (
                ClusterConfig {
                    rate: rate(1, u64::MAX),
                    ..good
                },
                "rate.attempts",
            ),
            (
                ClusterConfig {
                    order_retention_ms: 59_999,
                    ..good
                },
                "order_retention_ms",
            ),
            (
                ClusterConfig {
                    flow_retention_ms: u64::MAX,
                    ..good
                },
                "flow_retention_ms",
            ),
        ];
        for (document, field) in cases {
            assert_eq!(document.validate().unwrap_err().field, field);
        }
    }

    #[test]
    fn degraded_lowers_the_concurrency_and_never_to_none() {
        let mut config = ClusterConfig {
            grab_concurrency: 3,
            ..ClusterConfig::default()
        };
        assert_eq!(config.effective_grab_concurrency(), 3);
        config.degraded = true;
        assert_eq!(config.effective_grab_concurrency(), 2);
        config.grab_concurrency = 1;
        assert_eq!(config.effective_grab_concurrency(), 1);
    }
}
