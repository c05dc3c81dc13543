//! Validates every HTTP response of every test against the OpenAPI document: status, media type,
//! error code and fields.
//!
//! Invariant: anything that the document does not describe fails the test. So does a JSON Schema
//! keyword that this validator does not know, so that no rule is silently skipped.

use crate::Response;
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::mem::discriminant;
use std::sync::LazyLock;

/// The document that the binary serves.
static DOCUMENT: LazyLock<Value> = LazyLock::new(|| {
    let text = include_str!("../../server/openapi.json");
    serde_json::from_str(text).expect("the OpenAPI document is JSON")
});

/// How many lines of an NDJSON response are validated. A page of flows is long, and its lines are
/// similar.
const LINES_MAX: usize = 64;

/// How many items of an array are always validated. A later item is validated only if it differs in
/// shape from the item before it, because a batch has thousands of similar results.
const ITEMS_MAX: usize = 64;

/// Validates the response to `method` on `path`.
#[track_caller]
pub(crate) fn check(method: &str, path: &str, response: &Response) {
    // The document describes only this version, and the upgrade test also runs an older one.
    if let Err(why) = validate_response(method, path, response)
        && std::env::var_os("OLD_QIANG").is_none()
    {
        panic!("the response does not match openapi.json: {why}\n  {response}");
    }
}

/// Validates the data of one event from `GET /v1/events`.
#[track_caller]
pub(crate) fn check_event(data: &Value) {
    let schema = &DOCUMENT["components"]["schemas"]["PromotionEvent"];
    if let Err(why) = validate(schema, data) {
        panic!("the event does not match openapi.json: {why}\n  {data}");
    }
}

/// The `operationId` of every route.
pub fn operation_ids() -> BTreeSet<&'static str> {
    let items = DOCUMENT["paths"].as_object().into_iter().flatten();
    items
        .filter_map(|(_, item)| item.as_object())
        .flat_map(Map::values)
        .filter_map(|operation| operation["operationId"].as_str())
        .collect()
}

/// The `operationId` of the route that serves `method` on `path`.
pub fn operation_id(method: &str, path: &str) -> Option<&'static str> {
    operation(method, path)?["operationId"].as_str()
}

/// Validates `body` as the JSON of a `200` response to `method` on `path`.
pub fn validate_example(method: &str, path: &str, body: &Value) -> Result<(), String> {
    let operation = operation(method, path).ok_or("no such operation")?;
    let content = &resolved(&operation["responses"]["200"])["content"];
    let json = content.get("application/json").ok_or("no 200 with JSON")?;
    validate(&json["schema"], body)
}

fn validate_response(method: &str, path: &str, response: &Response) -> Result<(), String> {
    let path = path.split('?').next().unwrap_or_default();
    if path == "/" || path.starts_with("/console") {
        // The console's static files are not part of the API.
        return Ok(());
    }

    let Some(operation) = operation(method, path) else {
        let refused = matches!(response.status, 404 | 405);
        return refused.then_some(()).ok_or("no such operation".to_owned());
    };
    let documented = resolved(&operation["responses"][response.status.to_string()]);
    if response.status == 204 && documented.is_object() {
        return Ok(());
    }

    let media = response.header("content-type").unwrap_or_default();
    let media = media.split(';').next().unwrap_or_default();
    let Some(content) = documented["content"].get(media) else {
        return Err(format!("no {} with {media:?}", response.status));
    };

    let schema = &content["schema"];
    let parsed =
        |text: &str| serde_json::from_str::<Value>(text).map_err(|error| error.to_string());
    match media {
        "application/x-ndjson" => {
            let item_schema = content.get("x-itemSchema").ok_or("no x-itemSchema")?;
            let mut lines = response.text.lines().take(LINES_MAX);
            lines.try_for_each(|line| validate(item_schema, &parsed(line)?))
        }
        "application/problem+json" => {
            let problem = parsed(&response.text)?;
            let codes = content["x-codes"].as_array().ok_or("no x-codes")?;
            if !codes.contains(&problem["code"]) {
                return Err(format!("{} is not in x-codes", problem["code"]));
            }
            validate(schema, &problem)
        }
        media if media.ends_with("json") => validate(schema, &parsed(&response.text)?),
        _ => Ok(()),
    }
}

/// Finds the operation for a request. A literal path takes precedence over one with parameters.
fn operation(method: &str, path: &str) -> Option<&'static Value> {
    let paths = DOCUMENT["paths"].as_object()?;
    let method = method.to_lowercase();
    let named = |template: &str| template.matches('{').count();
    let matches_path = |template: &str| {
        let mut given = path.split('/');
        let all_match = template.split('/').all(|part| {
            let given = given.next();
            given.is_some_and(|given| part == given || part.starts_with('{') && !given.is_empty())
        });
        all_match && given.next().is_none()
    };
    let found = paths
        .iter()
        .filter(|(template, item)| matches_path(template) && item.get(&method).is_some());
    let (_, item) = found.min_by_key(|(template, _)| named(template))?;
    item.get(&method)
}

fn resolved(value: &'static Value) -> &'static Value {
    match value["$ref"].as_str() {
        Some(path) => path
            .split('/')
            .skip(1)
            .fold(&*DOCUMENT, |parent, name| parent.get(name).expect("the $ref resolves")),
        None => value,
    }
}

/// Validates `value` against `schema`. The error gives the path of the invalid field.
fn validate(schema: &'static Value, value: &Value) -> Result<(), String> {
    let keywords = schema.as_object().into_iter().flatten();
    for (keyword, rule) in keywords {
        let within = |bound: &Value, is: fn(f64, f64) -> bool| {
            value.as_f64().is_none_or(|number| is(number, bound.as_f64().expect("a number")))
        };
        let is_valid = match keyword.as_str() {
            "$ref" => {
                validate(resolved(schema), value)?;
                true
            }
            "type" => match rule {
                Value::Array(kinds) => kinds.iter().any(|kind| is_a(kind, value)),
                kind => is_a(kind, value),
            },
            // An open list may grow in later versions, but it must name every value of this one.
            "enum" | "x-extensible-enum" => {
                rule.as_array().is_some_and(|values| values.contains(value))
            }
            "const" => rule == value,
            "minimum" => within(rule, |number, least| number >= least),
            "maximum" => within(rule, |number, most| number <= most),
            // `x-anyOf` is a union that client generators must not see.
            "anyOf" | "x-anyOf" => {
                validate_union(rule, value)?;
                true
            }
            "items" => {
                validate_items(rule, value)?;
                true
            }
            "properties" => {
                validate_fields(schema, value)?;
                true
            }
            "required" => {
                let names = rule.as_array().expect("names");
                let missing =
                    names.iter().find(|name| value.get(name.as_str().expect("a name")).is_none());
                if let Some(name) = missing.filter(|_| value.is_object()) {
                    return Err(format!(" lacks {name}"));
                }
                true
            }
            // `validate_fields` handles `additionalProperties`. The other keywords are
            // documentation, or apply only to requests.
            "additionalProperties"
            | "description"
            | "examples"
            | "format"
            | "pattern"
            | "default"
            | "x-nullable"
            | "minItems"
            | "maxItems"
            | "minLength"
            | "maxLength"
            | "uniqueItems" => true,
            other => panic!(
                "openapi.json uses the keyword {other:?}, which this validator does not support"
            ),
        };

        if !is_valid {
            return Err(format!(" is {value}, and not {keyword} {rule}"));
        }
    }
    Ok(())
}

fn validate_union(schemas: &'static Value, value: &Value) -> Result<(), String> {
    let mut wrong = Vec::new();
    for schema in schemas.as_array().expect("schemas") {
        match validate(schema, value) {
            Ok(()) => return Ok(()),
            Err(why) => wrong.push(why),
        }
    }
    Err(wrong.join(", or "))
}

fn validate_items(schema: &'static Value, value: &Value) -> Result<(), String> {
    let items = value.as_array().map_or(&[][..], Vec::as_slice);
    for (at, item) in items.iter().enumerate() {
        if at < ITEMS_MAX || !have_one_shape(&items[at - 1], item) {
            validate(schema, item).map_err(|why| format!("[{at}]{why}"))?;
        }
    }
    Ok(())
}

/// Whether both are objects with the same error code, and with fields of the same names and types.
fn have_one_shape(first: &Value, second: &Value) -> bool {
    let (Some(first), Some(second)) = (first.as_object(), second.as_object()) else {
        return false;
    };
    let mut fields = first.iter().zip(second);
    first.len() == second.len()
        && first.get("code") == second.get("code")
        && fields.all(|(a, b)| a.0 == b.0 && discriminant(a.1) == discriminant(b.1))
}

/// Validates each field of an object. Unknown fields are errors, unless the schema allows them.
fn validate_fields(schema: &'static Value, value: &Value) -> Result<(), String> {
    let named = &schema["properties"];
    let is_closed = schema["additionalProperties"] != true;
    for (name, value) in value.as_object().into_iter().flatten() {
        match named.get(name) {
            Some(field) => validate(field, value).map_err(|why| format!(".{name}{why}"))?,
            None if is_closed => {
                return Err(format!(" has {name:?}, which is not in the document"));
            }
            None => {}
        }
    }
    Ok(())
}

fn is_a(kind: &Value, value: &Value) -> bool {
    match kind.as_str().expect("a type") {
        "null" => value.is_null(),
        "boolean" => value.is_boolean(),
        "integer" => value.is_i64() || value.is_u64(),
        "number" => value.is_number(),
        "string" => value.is_string(),
        "array" => value.is_array(),
        "object" => value.is_object(),
        other => panic!("openapi.json has the type {other:?}, which this check does not know"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(status: u16, media: &str, text: &str) -> Response {
        Response {
            status,
            headers: vec![("content-type".to_owned(), media.to_owned())],
            text: text.to_owned(),
            request: String::new(),
            resend: None,
        }
    }

    fn refusal(code: &str) -> Response {
        let text =
            format!(r#"{{"type":"urn:x","title":"t","status":409,"code":"{code}","detail":"d"}}"#);
        response(409, "application/problem+json", &text)
    }

    #[test]
    fn responses_that_differ_from_the_document_are_detected() {
        let json = "application/json";
        let wrong = |method, path, response: &Response| {
            validate_response(method, path, response).unwrap_err()
        };

        let get = |text| validate_response("GET", "/v1/cluster/moves", &response(200, json, text));
        assert_eq!(get(r#"{"revision":1,"moves":[]}"#), Ok(()));
        assert!(get(r#"{"revision":1}"#).unwrap_err().contains("moves"));
        assert!(get(r#"{"revision":"1","moves":[]}"#).unwrap_err().starts_with(".revision"));
        assert!(get(r#"{"revision":1,"moves":[],"odd":1}"#).unwrap_err().contains("odd"));

        assert!(wrong("GET", "/v1/cluster/moves", &response(201, json, "{}")).contains("201"));
        assert!(
            wrong("GET", "/v1/cluster/moves", &response(200, "text/plain", ""))
                .contains("text/plain")
        );
        assert!(wrong("GET", "/nowhere", &response(200, json, "{}")).contains("no such operation"));

        assert_eq!(validate_response("POST", "/v1/grabs", &refusal("sold_out")), Ok(()));
        assert!(
            wrong("POST", "/v1/grabs", &refusal("promotion_exists")).contains("promotion_exists")
        );
    }

    #[test]
    fn a_wrong_item_at_the_end_of_a_long_array_is_detected() {
        static SCHEMA: LazyLock<Value> =
            LazyLock::new(|| serde_json::json!({"properties": {"id": {"type": "string"}}}));
        let ending_with = |last: Value| {
            let mut items = vec![serde_json::json!({"id": "a"}); 2 * ITEMS_MAX];
            items.push(last);
            validate_items(&SCHEMA, &items.into())
        };
        assert_eq!(ending_with(serde_json::json!({"id": "b"})), Ok(()));
        assert!(ending_with(serde_json::json!({"id": 1})).is_err());
        assert!(ending_with(serde_json::json!({"odd": "b"})).is_err());
    }

    #[test]
    fn a_literal_path_takes_precedence_over_one_with_parameters() {
        let id = |method, path| {
            operation(method, path).map(|operation| operation["operationId"].as_str().unwrap())
        };
        assert_eq!(id("POST", "/v1/promotions/import"), Some("importPromotions"));
        assert_eq!(id("GET", "/v1/promotions/import"), Some("getPromotion"));
        assert_eq!(id("POST", "/v1/promotions/A/stop"), Some("stopPromotion"));
        assert_eq!(id("POST", "/v1/promotions/A"), None);
        assert_eq!(id("GET", "/v1/promotions/A/"), None);
    }
}
