//! `/v1/config`: the cluster configuration, its history, and rollback.
//!
//! Invariant: a configuration is validated and applied atomically. An update changes only the
//! fields that it names, and changes nothing if it is based on an old version (compare-and-set).

use std::borrow::Cow;
use std::fmt;

use qiang_api::Problem;
use qiang_api::cluster_config::{ClusterConfig, InvalidConfig, UnknownFields};
use qiang_api::reply::response::{ApiResult, Reply};
use qiang_api::reply::time::Time;
use qiang_api::request::json::{BoundedUint, Object, parse, with_plain_integers};
use qiang_api::request::query::Query;
use serde::Serialize;
use serde::de::value::StrDeserializer;
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, Error, IntoDeserializer, MapAccess, Visitor,
};
use serde_json::{Map, Value, json};

use crate::service::{ConfigRefusal, DecodedConfig};
use crate::serving::{ApiRequest, ServerContext};

/// The field that is sent with the configuration but is not part of it.
const VERSION: &str = "version";

/// A configuration with its version, the format of both GET and PUT.
#[derive(Debug, Serialize)]
struct VersionJson<'a> {
    version: u64,
    #[serde(flatten)]
    document: &'a ClusterConfig,
    #[serde(flatten)]
    later: &'a UnknownFields,
}

#[derive(Debug, Serialize)]
struct HistoryJson<'a> {
    versions: Vec<PastVersionJson<'a>>,
}

#[derive(Debug, Serialize)]
struct PastVersionJson<'a> {
    version: u64,
    at: Option<Time>,
    #[serde(flatten)]
    document: &'a ClusterConfig,
    #[serde(flatten)]
    later: &'a UnknownFields,
}

#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct RollbackBody {
    version: BoundedUint<0, { u64::MAX }>,
    expected_version: Option<BoundedUint<0, { u64::MAX }>>,
}

/// The body of a PUT.
#[derive(Debug)]
struct Update {
    expected_version: u64,
    /// The top-level fields that the body names. Each has a valid value.
    fields: Map<String, Value>,
}

impl Update {
    /// Returns `current` with the named fields replaced.
    fn apply_to(self, current: &ClusterConfig) -> Result<ClusterConfig, Problem> {
        let mut document = json!(current);
        for (name, value) in self.fields {
            document[name] = value;
        }
        parse(document.to_string().as_bytes())
    }
}

/// Returns the current configuration.
pub(crate) fn get(context: &ServerContext, query: Option<&str>) -> ApiResult {
    Query::parse(query)?.finish()?;
    Ok(show(&context.service.config()))
}

/// Changes the fields that the body names, if the given version is still current.
pub(crate) async fn put(context: &ServerContext, request: ApiRequest<'_>) -> ApiResult {
    Query::parse(request.query)?.finish()?;
    let body = strip_unknown_fields(request.body, &context.service.config().later);
    let update = parse_put(&body)?;
    let expected = update.expected_version;

    // The omitted fields come from the expected version, even on a node that lags. If this node
    // already has a later version, the compare-and-set fails.
    let current = context
        .service
        .config_at_least(expected)
        .await
        .map_err(|refusal| to_problem(expected, &refusal))?;
    let mut document = update.apply_to(&current.document)?;

    // A body that omits or repeats the expiry hold keeps it. Only a new hold is validated.
    if document.expiry_held_until == current.document.expiry_held_until {
        document = document.with_hold_of(&current.document, context.service.now());
    } else if document.expiry_held_until.is_some() {
        document.validate_hold(context.service.now()).map_err(|invalid| invalid_field(&invalid))?;
    }

    let put = context.service.put_config(expected, document, request.by()).await;
    put_reply(expected, put)
}

/// Lists the retained versions, newest first.
pub(crate) fn history(context: &ServerContext, query: Option<&str>) -> ApiResult {
    Query::parse(query)?.finish()?;
    let versions = context.service.config_history();
    let versions = versions.iter().map(|past| PastVersionJson {
        version: past.version,
        // Version 0 is the built-in default and has no timestamp.
        at: (past.version > 0).then_some(Time(past.at)),
        document: &past.document,
        later: &past.later,
    });
    let shape = HistoryJson { versions: versions.collect() };
    Ok(Reply::json(200, &shape))
}

/// Restores an earlier configuration as a new version.
pub(crate) async fn rollback(context: &ServerContext, request: ApiRequest<'_>) -> ApiResult {
    Query::parse(request.query)?.finish()?;
    let Object(body) = parse::<Object<RollbackBody>>(request.body)?;

    let wanted = body.version.0;
    let history = context.service.config_history();
    let Some(past) = history.iter().find(|past| past.version == wanted) else {
        return Err(Problem::version_not_found(wanted));
    };

    let expected = body
        .expected_version
        .map_or_else(|| context.service.config().version, |expected| expected.0);
    let current = context
        .service
        .config_at_least(expected)
        .await
        .map_err(|refusal| to_problem(expected, &refusal))?;

    let now = context.service.now();
    let document = past.document.clone().with_hold_of(&current.document, now);
    let later = past.later.clone();
    let put = context
        .service
        .put_config_with_unknown_fields(expected, document, later, request.by())
        .await;
    put_reply(expected, put)
}

fn put_reply(expected: u64, put: Result<DecodedConfig, ConfigRefusal>) -> ApiResult {
    put.map(|version| show(&version)).map_err(|refusal| to_problem(expected, &refusal))
}

fn to_problem(expected: u64, refusal: &ConfigRefusal) -> Problem {
    match refusal {
        ConfigRefusal::Conflict { current } => Problem::version_conflict(expected, *current),
        ConfigRefusal::Unavailable => Problem::unavailable(),
        ConfigRefusal::OutcomeUnknown => Problem::outcome_unknown(),
    }
}

fn invalid_field(invalid: &InvalidConfig) -> Problem {
    Problem::invalid(invalid.field, &invalid.detail)
}

fn show(version: &DecodedConfig) -> Reply {
    let shape = VersionJson {
        version: version.version,
        document: &version.document,
        later: &version.later,
    };
    Reply::json(200, &shape)
}

/// Removes from `body` the fields that a newer qiang version has stored (`later`). GET returns
/// these fields, so a client may send them back, but the parser would reject them. A field whose
/// value the client has changed is not removed. The stored configuration keeps all these fields.
fn strip_unknown_fields<'a>(body: &'a [u8], later: &UnknownFields) -> Cow<'a, [u8]> {
    if later.is_empty() {
        return body.into();
    }
    let Ok(mut fields) = serde_json::from_slice::<UnknownFields>(body) else {
        return body.into();
    };
    fields.retain(|name, value| later.get(name) != Some(value));
    Value::Object(fields).to_string().into_bytes().into()
}

fn parse_put(body: &[u8]) -> Result<Update, Problem> {
    let body = with_plain_integers(body);

    // No field's range depends on another field, so the body can be validated on its own.
    let ConfigWithVersion { version, document } = parse(&body)?;
    document.validate().map_err(|invalid| invalid_field(&invalid))?;

    let mut fields: Map<String, Value> = parse(&body)?;
    fields.remove(VERSION);
    Ok(Update { expected_version: version, fields })
}

/// A configuration with an extra `version` field. It is deserialized by hand, because
/// `#[serde(flatten)]` would accept unknown fields.
#[derive(Debug)]
struct ConfigWithVersion {
    version: u64,
    document: ClusterConfig,
}

impl<'de> Deserialize<'de> for ConfigWithVersion {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct VersionedVisitor;
        impl<'de> Visitor<'de> for VersionedVisitor {
            type Value = ConfigWithVersion;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON object")
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<ConfigWithVersion, A::Error> {
                let mut version = None;
                let rest = WithoutVersion { map, version: &mut version };
                let document =
                    ClusterConfig::deserialize(serde::de::value::MapAccessDeserializer::new(rest))?;
                let version = version.ok_or_else(|| A::Error::missing_field(VERSION))?;
                Ok(ConfigWithVersion { version, document })
            }
        }

        deserializer.deserialize_map(VersionedVisitor)
    }
}

/// Yields all fields of an object except `version`, which is stored separately.
struct WithoutVersion<'a, A> {
    map: A,
    version: &'a mut Option<u64>,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for WithoutVersion<'_, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        while let Some(key) = self.map.next_key::<String>()? {
            if key != VERSION {
                let key: StrDeserializer<'_, A::Error> = key.as_str().into_deserializer();
                return seed.deserialize(key).map(Some);
            }

            let version = self.map.next_value::<BoundedUint<0, { u64::MAX }>>()?;
            if self.version.replace(version.0).is_some() {
                return Err(A::Error::duplicate_field(VERSION));
            }
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.map.next_value_seed(seed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOLD: &str = "expiry_held_until";

    /// Applies a body to the default configuration.
    fn put_bytes(body: &[u8]) -> Result<(u64, ClusterConfig), Problem> {
        let update = parse_put(body)?;
        Ok((update.expected_version, update.apply_to(&ClusterConfig::default())?))
    }

    fn put(body: &Value) -> Result<(u64, ClusterConfig), Problem> {
        put_bytes(body.to_string().as_bytes())
    }

    #[test]
    fn a_get_response_is_a_valid_put_body() {
        let document =
            ClusterConfig { grab_concurrency: 123, degraded: true, ..ClusterConfig::default() };
        let shown = serde_json::to_value(VersionJson {
            version: 7,
            document: &document,
            later: &UnknownFields::new(),
        })
        .unwrap();
        assert_eq!((&shown["version"], &shown["grab_concurrency"]), (&json!(7), &json!(123)));
        assert_eq!(put(&shown).unwrap(), (7, document));
        assert_eq!(put(&json!({"version": 0})).unwrap(), (0, ClusterConfig::default()));
    }

    #[test]
    fn fields_of_newer_versions_may_be_sent_back_unchanged() {
        let later = json!({"colour": "red"}).as_object().unwrap().clone();
        let put = |body: &Value| {
            let body = body.to_string().into_bytes();
            put_bytes(&strip_unknown_fields(&body, &later))
                .map_err(|problem| problem.field().to_owned())
        };
        let as_shown = json!({"version": 1, "colour": "red"});
        assert_eq!(put(&as_shown), Ok((1, ClusterConfig::default())));
        let changed = json!({"version": 1, "colour": "blue"});
        assert_eq!(put(&changed), Err("colour".to_owned()));
    }

    #[test]
    fn each_invalid_field_is_named() {
        for (field, body) in [
            ("version", json!({})),
            ("version", json!({"version": "1"})),
            ("version", json!({"version": -1})),
            ("grab_concurrency", json!({"version": 1, "grab_concurrency": 0})),
            ("grab_concurrency", json!({"version": 1, "grab_concurrency": "many"})),
            ("degraded", json!({"version": 1, "degraded": "yes"})),
            (HOLD, json!({"version": 1, HOLD: "tomorrow"})),
            (HOLD, json!({"version": 1, HOLD: 7})),
            ("outage_hold_ms_max", json!({"version": 1, "outage_hold_ms_max": 86_400_001})),
            ("rate.window_ms", json!({"version": 1, "rate": {"window_ms": 0, "attempts": 1}})),
            ("rate.attempts", json!({"version": 1, "rate": {"window_ms": 1}})),
            ("rate.odd", json!({"version": 1, "rate": {"window_ms": 1, "attempts": 1, "odd": 1}})),
            ("rate", json!({"version": 1, "rate": [1000, 5]})),
            ("colour", json!({"version": 1, "colour": "red"})),
            ("config", json!({"version": 1, "config": {}})),
            ("", json!([1])),
        ] {
            let problem = put(&body).unwrap_err();
            assert_eq!(problem.field(), field, "{body}: {}", problem.detail());
        }
        for (field, body) in [
            ("version", r#"{"version":1,"version":2}"#),
            ("degraded", r#"{"version":1,"degraded":true,"degraded":true}"#),
        ] {
            assert_eq!(parse_put(body.as_bytes()).unwrap_err().field(), field, "{body}");
        }
    }
}
