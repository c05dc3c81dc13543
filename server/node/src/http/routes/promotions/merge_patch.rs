//! JSON Merge Patch (RFC 7396) for promotions: a client sends only the nested fields to change.
//!
//! Invariant: the merged result is written only if the promotion has not changed since it was read.
//! Otherwise the promotion is read and merged again. Unknown and duplicate fields are rejected, as
//! in all other requests.

use std::fmt;

use qiang_api::Problem;
use qiang_api::reply::promotion_view::PromotionJson;
use qiang_api::request::channels::DeclaredChannels;
use qiang_api::request::json::{Object, parse};
use qiang_api::request::promotion_body::parse_change;
use qiang_engine::command::{Code, PromotionChange};
use qiang_engine::limits::IPV6_PREFIX_DEFAULT;
use qiang_engine::promotion::PromotionView;
use qiang_engine::{Command, PromotionId, Refusal, Rejection};
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value, json};

use crate::serving::ServerContext;

/// The objects that a patch merges into, and for which the promotion must be read first.
const MERGED_OBJECTS: [&str; 4] = ["limits", "rate", "price", "waiting_list"];

/// Maximum number of read-merge-write attempts under concurrent changes.
const ATTEMPTS_MAX: usize = 16;

/// Applies a merge patch to a promotion. Returns the promotion before the change, if the patch had
/// to read it, and after the change.
pub(super) async fn change(
    context: &ServerContext,
    promotion_id: &PromotionId,
    patch: &Value,
    by: Option<&str>,
) -> Result<(Option<PromotionView>, PromotionView), Problem> {
    // A patch with nothing to merge, such as a new title, does not depend on the current terms.
    let must_read =
        MERGED_OBJECTS.iter().any(|name| patch[name].is_object()) || patch.get("limits").is_some();
    // If the client sent its own expected version, a conflict is not retried.
    let is_expected = patch.get("expected_version").is_some();

    for tries in 1.. {
        let before = if must_read { Some(read(context, promotion_id).await?) } else { None };
        let now = context.service.now();
        let present = json!(before.as_ref().map(|view| PromotionJson::new(view, now)));

        let mut change = merged_change(&present, patch, &context.service)?;
        if !is_expected {
            change.expected_version = before.as_ref().map(|view| view.promotion.version);
        }

        let command = Command::ChangePromotion {
            promotion_id: promotion_id.clone(),
            change: Box::new(change),
        };
        context.check_protocol(&command)?;

        let command = command.audited(by);
        match context.service.promotion(promotion_id, command).await {
            Ok((changed, _)) => return Ok((before, changed)),
            Err(Refusal::Rejected(rejection))
                if matches!(rejection.code, Code::VersionConflict { .. })
                    && !is_expected
                    && tries < ATTEMPTS_MAX => {}
            Err(refusal) => return Err(refusal.into()),
        }
    }
    unreachable!("the last try returns")
}

async fn read(context: &ServerContext, id: &PromotionId) -> Result<PromotionView, Problem> {
    let unknown = || Rejection::new(Code::PromotionNotFound, Some(id.clone()));
    Ok(context.service.read_promotion(id).await?.ok_or_else(unknown)?)
}

/// Parses a merge patch, which is always an object.
pub(super) fn parse_patch(body: &[u8]) -> Result<Value, Problem> {
    let Object(UniqueKeys(patch)) = parse(body)?;
    Ok(patch)
}

/// A JSON value without duplicate keys. A plain [`Value`] would silently keep the last duplicate.
struct UniqueKeys(Value);

impl<'de> Deserialize<'de> for UniqueKeys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(UniqueKeysVisitor).map(UniqueKeys)
    }
}

struct UniqueKeysVisitor;

impl<'de> Visitor<'de> for UniqueKeysVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut fields = Map::new();
        while let Some(name) = map.next_key::<String>()? {
            if fields.contains_key(&name) {
                return Err(A::Error::custom(format_args!("duplicate field `{name}`")));
            }
            let UniqueKeys(value) = map.next_value()?;
            fields.insert(name, value);
        }
        Ok(Value::Object(fields))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Value, A::Error> {
        let mut elements = Vec::new();
        while let Some(UniqueKeys(element)) = list.next_element()? {
            elements.push(element);
        }
        Ok(Value::Array(elements))
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }
}

/// Converts a merge patch into a promotion change.
fn merged_change(
    present: &Value,
    patch: &Value,
    declared: &dyn DeclaredChannels,
) -> Result<PromotionChange, Problem> {
    let merge = |(name, new): (&String, &Value)| {
        let new = match (name.as_str(), new) {
            // Replace a draw instead of merging it. The current value has read-only fields, which
            // the parser would reject.
            ("draw", _) => new.clone(),
            ("rate", _) => null_if_unlimited(merged(&present[name], new)),
            _ => merged(&present[name], new),
        };
        (name.clone(), new)
    };

    let mut change: Value = patch.as_object().into_iter().flatten().map(merge).collect();
    if names(patch, "limits.ipv6_prefix") && sets_ip_limit(&merged(present, patch)) {
        fill_ipv6_prefix(&mut change);
    }
    parse_change(change.to_string().as_bytes(), declared)
}

/// Whether a request body sets a purchase limit or a rate limit per IP address.
pub(super) fn sets_ip_limit(body: &Value) -> bool {
    body["limits"]["per_ip"].is_number() || body["rate"]["per_ip"].is_number()
}

/// Replaces a null prefix with the default. Without a prefix, a limit per IP address would count
/// each address of a household separately.
pub(super) fn fill_ipv6_prefix(body: &mut Value) {
    let limits = &mut body["limits"];
    if (limits.is_object() || limits.is_null()) && limits["ipv6_prefix"].is_null() {
        limits["ipv6_prefix"] = IPV6_PREFIX_DEFAULT.into();
    }
}

/// Returns null if the patch has removed every limit from the merged `rate`.
fn null_if_unlimited(rate: Value) -> Value {
    let mut limits =
        rate.as_object().into_iter().flatten().filter(|(name, _)| *name != "window_ms").peekable();
    let is_removed = |(name, limit): (&String, &Value)| {
        limit.is_null() && ["attempts", "per_pin", "per_ip"].contains(&name.as_str())
    };
    let is_unlimited = limits.peek().is_some() && limits.all(is_removed);
    if is_unlimited { Value::Null } else { rate }
}

/// Merges a patch into a value. A field that the patch removes is set to null instead of being
/// deleted. The parser then sees the field, and rejects it if its name is unknown.
pub(super) fn merged(present: &Value, patch: &Value) -> Value {
    let Value::Object(patch) = patch else {
        return patch.clone();
    };

    let mut fields = present.as_object().cloned().unwrap_or_default();
    for (name, new) in patch {
        let new = merged(&fields.remove(name).unwrap_or_default(), new);
        fields.insert(name.clone(), new);
    }
    Value::Object(fields)
}

/// Whether a request body gives a value for the dotted path `field`, or removes an object that
/// contains it.
pub(super) fn names(body: &Value, field: &str) -> bool {
    fn inner<'a>(outer: &'a Value, name: &str) -> Option<&'a Value> {
        outer.get(name).or(outer.is_null().then_some(outer))
    }
    field.split('.').try_fold(body, inner).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use qiang_engine::promotion::Limits;

    fn change(patch: &Value) -> Result<PromotionChange, Problem> {
        let present = json!({
            "title": "Phone", "version": 3, "ends_at": null, "rate": null,
            "limits": {"per_order": null, "per_pin": 1, "per_ip": 2},
            "price": {"original_cents": 5, "promotion_cents": 4, "currency": "CNY"},
        });
        merged_change(&present, patch, &Vec::new())
    }

    #[test]
    fn omitted_fields_are_unchanged() {
        let limits = change(&json!({"limits": {"per_ip": 500}})).unwrap().limits;
        let expected = Limits { per_pin: Some(1), per_ip: Some(500), ..Limits::default() };
        assert_eq!(limits, Some(expected));
        let price = change(&json!({"price": {"promotion_cents": 3}})).unwrap();
        let price = price.price.unwrap().unwrap();
        assert_eq!((price.original_cents, price.promotion_cents), (5, 3));
        assert_eq!(change(&json!({})).unwrap(), PromotionChange::default());
    }

    #[test]
    fn null_removes() {
        let limits = |patch| change(&json!({"limits": patch})).unwrap().limits.unwrap();
        assert_eq!(limits(json!({"per_pin": null})).per_pin, None);
        assert_eq!(limits(json!({"per_pin": null})).per_ip, Some(2));
        assert_eq!(limits(json!(null)), Limits::default());
        assert_eq!(change(&json!({"price": null})).unwrap().price, Some(None));
    }

    #[test]
    fn a_null_prefix_is_the_default_while_addresses_are_limited() {
        let prefix = |patch| change(&patch).unwrap().limits.unwrap().ipv6_prefix;
        let rate = json!({"window_ms": 1000, "per_ip": 1});
        assert_eq!(prefix(json!({"limits": {"ipv6_prefix": null}})), Some(64));
        assert_eq!(prefix(json!({"limits": null, "rate": rate})), Some(64));
        assert_eq!(prefix(json!({"limits": {"ipv6_prefix": null, "per_ip": null}})), None);
    }

    #[test]
    fn invalid_fields_are_named() {
        for (field, patch) in [
            ("limits.per_ip", json!({"limits": {"per_ip": 0}})),
            ("limits.per_day", json!({"limits": {"per_day": 1}})),
            ("limits.per_day", json!({"limits": {"per_day": null}})),
            ("rate.window_ms", json!({"rate": {"attempts": 5}})),
            ("quantity", json!({"quantity": 5})),
        ] {
            assert_eq!(change(&patch).unwrap_err().field(), field, "{patch}");
        }
        for (field, body) in [
            ("title", r#"{"title":"a","title":"b"}"#),
            ("limits.per_ip", r#"{"limits":{"per_ip":1,"per_ip":2}}"#),
            ("", "[]"),
        ] {
            let problem = parse_patch(body.as_bytes()).unwrap_err();
            assert_eq!(problem.field(), field, "{body}: {}", problem.detail());
        }
        let whole = r#"{"a":[1,-1,1.5,"x",null,true,{}]}"#;
        let patch = parse_patch(whole.as_bytes()).unwrap();
        assert_eq!(patch.to_string(), whole);
    }
}
