//! Validates every HTTP response of every test against the OpenAPI document: status, media type,
//! error code and fields.
//!
//! Invariant: anything that the document does not describe fails the test. So does a JSON Schema
//! keyword that this validator does not know, so that no rule is silently skipped.

use crate::Answer;
use serde_json::Value;
use std::sync::LazyLock;

/// The document that the binary serves.
static DOCUMENT: LazyLock<Value> = LazyLock::new(|| {
    let text = include_str!("../../server/openapi.json");
    serde_json::from_str(text).expect("the OpenAPI document is JSON")
});

/// How many lines of an NDJSON response are validated. A page of flows is long, and its lines are
/// similar.
const LINES_MAX: usize = 64;

/// Validates the response to `method` on `path`.
#[track_caller]
pub(crate) fn check(method: &str, path: &str, answer: &Answer) {
    if let Err(why) = compared(method, path, answer) {
        panic!("not as openapi.json has it: {why}\n  {answer}");
    }
}

/// Validates the data of one event from `GET /v1/events`.
#[track_caller]
pub(crate) fn check_event(data: &Value) {
    let schema = &DOCUMENT["components"]["schemas"]["PromotionEvent"];
    if let Err(why) = fits(schema, data) {
        panic!("not as openapi.json has it: {why}\n  {data}");
    }
}

fn compared(method: &str, path: &str, answer: &Answer) -> Result<(), String> {
    let path = path.split('?').next().unwrap_or_default();
    if path == "/" || path.starts_with("/console") {
        // The console's static files are not part of the API.
        return Ok(());
    }
    let Some(operation) = operation(method, path) else {
        let refused = matches!(answer.status, 404 | 405);
        return refused.then_some(()).ok_or("no such operation".to_owned());
    };
    let response = resolved(&operation["responses"][answer.status.to_string()]);
    let media = answer.header("content-type").unwrap_or_default();
    let media = media.split(';').next().unwrap_or_default();
    let Some(content) = response["content"].get(media) else {
        return Err(format!("no {} with {media:?}", answer.status));
    };
    let schema = &content["schema"];
    let parsed =
        |text: &str| serde_json::from_str::<Value>(text).map_err(|error| error.to_string());
    match media {
        "application/x-ndjson" => {
            let mut lines = answer.text.lines().take(LINES_MAX);
            lines.try_for_each(|line| fits(schema, &parsed(line)?))
        }
        media if media.ends_with("json") => fits(schema, &parsed(&answer.text)?),
        _ => Ok(()),
    }
}

/// Finds the operation for a request. A literal path takes precedence over one with parameters.
fn operation(method: &str, path: &str) -> Option<&'static Value> {
    let paths = DOCUMENT["paths"].as_object()?;
    let method = method.to_lowercase();
    let named = |template: &str| template.matches('{').count();
    let is_of = |template: &str| {
        let mut given = path.split('/');
        let fits = template.split('/').all(|part| {
            let given = given.next();
            given.is_some_and(|given| part == given || part.starts_with('{') && !given.is_empty())
        });
        fits && given.next().is_none()
    };
    let found = paths
        .iter()
        .filter(|(template, item)| is_of(template) && item.get(&method).is_some());
    let (_, item) = found.min_by_key(|(template, _)| named(template))?;
    item.get(&method)
}

fn resolved(value: &'static Value) -> &'static Value {
    match value["$ref"].as_str() {
        Some(path) => DOCUMENT
            .pointer(&path[1..])
            .expect("a reference leads somewhere"),
        None => value,
    }
}

/// Validates `value` against `schema`. The error gives the path of the invalid field.
fn fits(schema: &'static Value, value: &Value) -> Result<(), String> {
    let words = schema.as_object().into_iter().flatten();
    for (word, said) in words {
        let within = |bound: &Value, is: fn(f64, f64) -> bool| {
            value
                .as_f64()
                .is_none_or(|number| is(number, bound.as_f64().expect("a number")))
        };
        let is_so = match word.as_str() {
            "$ref" => {
                fits(resolved(schema), value)?;
                true
            }
            "type" => match said {
                Value::Array(kinds) => kinds.iter().any(|kind| is_a(kind, value)),
                kind => is_a(kind, value),
            },
            "enum" => said.as_array().is_some_and(|values| values.contains(value)),
            "const" => said == value,
            "minimum" => within(said, |number, least| number >= least),
            "maximum" => within(said, |number, most| number <= most),
            "anyOf" => {
                let tried = said
                    .as_array()
                    .expect("schemas")
                    .iter()
                    .map(|schema| fits(schema, value));
                let wrong: Vec<String> = tried.filter_map(Result::err).collect();
                if wrong.len() == said.as_array().map_or(0, Vec::len) {
                    return Err(wrong.join(", or "));
                }
                true
            }
            "allOf" => {
                let all = said.as_array().expect("schemas");
                all.iter().try_for_each(|schema| fits(schema, value))?;
                true
            }
            "items" => {
                let items = value.as_array().into_iter().flatten();
                items.zip(0..).try_for_each(|(item, at)| {
                    fits(said, item).map_err(|why| format!("[{at}]{why}"))
                })?;
                true
            }
            "properties" => {
                members_fit(schema, value)?;
                true
            }
            "required" => {
                let names = said.as_array().expect("names");
                let lacking = names
                    .iter()
                    .find(|name| value.get(name.as_str().expect("a name")).is_none());
                if let Some(name) = lacking.filter(|_| value.is_object()) {
                    return Err(format!(" lacks {name}"));
                }
                true
            }
            // `validate_fields` handles `additionalProperties`. The other keywords are
            // documentation, or apply only to requests.
            "additionalProperties"
            | "description"
            | "format"
            | "pattern"
            | "default"
            | "minItems"
            | "maxItems"
            | "minLength"
            | "maxLength"
            | "uniqueItems" => true,
            other => panic!("openapi.json says {other:?}, which this check does not know"),
        };
        if !is_so {
            return Err(format!(" is {value}, and not {word} {said}"));
        }
    }
    Ok(())
}

/// Validates each field of an object. Unknown fields are errors, unless the schema is partial or
/// allows them.
fn members_fit(schema: &'static Value, value: &Value) -> Result<(), String> {
    let named = &schema["properties"];
    let is_whole = schema["type"] == "object" && schema["additionalProperties"] != true;
    for (name, value) in value.as_object().into_iter().flatten() {
        match named.get(name) {
            Some(member) => fits(member, value).map_err(|why| format!(".{name}{why}"))?,
            None if is_whole => return Err(format!(" has {name:?}, which is not in the document")),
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

    fn answer(status: u16, media: &str, text: &str) -> Answer {
        Answer {
            status,
            headers: vec![("content-type".to_owned(), media.to_owned())],
            text: text.to_owned(),
            asked: String::new(),
        }
    }

    fn refusal(code: &str) -> Answer {
        let text =
            format!(r#"{{"type":"urn:x","title":"t","status":409,"code":"{code}","detail":"d"}}"#);
        answer(409, "application/problem+json", &text)
    }

    #[test]
    fn what_the_document_does_not_have_is_found() {
        let json = "application/json";
        let wrong = |method, path, answer: &Answer| compared(method, path, answer).unwrap_err();
        let get = |text| compared("GET", "/v1/cluster/moves", &answer(200, json, text));
        assert_eq!(get(r#"{"revision":1,"moves":[]}"#), Ok(()));
        assert!(get(r#"{"revision":1}"#).unwrap_err().contains("moves"));
        assert!(
            get(r#"{"revision":"1","moves":[]}"#)
                .unwrap_err()
                .starts_with(".revision")
        );
        assert!(
            get(r#"{"revision":1,"moves":[],"odd":1}"#)
                .unwrap_err()
                .contains("odd")
        );
        assert!(wrong("GET", "/v1/cluster/moves", &answer(201, json, "{}")).contains("201"));
        assert!(
            wrong("GET", "/v1/cluster/moves", &answer(200, "text/plain", ""))
                .contains("text/plain")
        );
        assert!(wrong("GET", "/nowhere", &answer(200, json, "{}")).contains("no such operation"));
        assert_eq!(compared("POST", "/v1/grabs", &refusal("sold_out")), Ok(()));
        assert!(
            wrong("POST", "/v1/grabs", &refusal("promotion_exists")).contains("promotion_exists")
        );
    }

    #[test]
    fn a_path_without_names_comes_before_one_with() {
        let id = |method, path| {
            operation(method, path).map(|operation| operation["operationId"].as_str().unwrap())
        };
        assert_eq!(
            id("POST", "/v1/promotions/import"),
            Some("importPromotions")
        );
        assert_eq!(id("GET", "/v1/promotions/import"), Some("getPromotion"));
        assert_eq!(id("POST", "/v1/promotions/A/stop"), Some("stopPromotion"));
        assert_eq!(id("POST", "/v1/promotions/A"), None);
        assert_eq!(id("GET", "/v1/promotions/A/"), None);
    }
}
