//! Keeps the `OpenAPI` document free of constructs from which common generators build broken
//! clients. Each test names the generator. `tests/generated` runs real generated clients.

use serde_json::{Value, json};

use super::{document, operations, resolved};

/// Every object in the document, with its JSON pointer. Generators skip examples and extensions,
/// so this does too.
fn objects<'a>(pointer: &str, value: &'a Value) -> Vec<(String, &'a Value)> {
    let children: Vec<(String, &Value)> = match value {
        Value::Object(fields) => fields.iter().map(|(key, v)| (key.clone(), v)).collect(),
        Value::Array(items) => (0..).map(|at: u32| at.to_string()).zip(items).collect(),
        _ => return Vec::new(),
    };
    let nested = children
        .into_iter()
        .filter(|(key, _)| key != "example" && !key.starts_with("x-"))
        .flat_map(|(key, child)| objects(&format!("{pointer}/{key}"), child));
    let own = value.is_object().then(|| (pointer.to_owned(), value));
    own.into_iter().chain(nested).collect()
}

/// Fails with `advice` and the places of all objects for which `is_faulty` holds.
#[track_caller]
fn assert_none(advice: &str, is_faulty: impl Fn(&str, &Value) -> bool) {
    let document = document();
    let faulty: Vec<String> = objects("", &document)
        .into_iter()
        .filter_map(|(pointer, object)| is_faulty(&pointer, object).then_some(pointer))
        .collect();
    assert!(faulty.is_empty(), "{advice}: {faulty:#?}");
}

fn has_type(schema: &Value, name: &str) -> bool {
    let types = &schema["type"];
    types == name || types.as_array().is_some_and(|all| all.contains(&json!(name)))
}

/// The optional fields of an object schema.
fn optional_fields(schema: &Value) -> impl Iterator<Item = &Value> {
    let required = schema["required"].as_array();
    let fields = schema["properties"].as_object().into_iter().flatten();
    fields
        .filter(move |(name, _)| required.is_none_or(|all| !all.contains(&json!(name))))
        .map(|(_, field)| field)
}

/// openapi-generator uses a 32-bit type for an integer without a format.
#[test]
fn an_integer_that_may_exceed_32_bits_has_the_format_int64() {
    let is_small = |number: &Value| number.as_i64().is_some_and(|n| i32::try_from(n).is_ok());
    assert_none(r#"add "format": "int64""#, |_, schema| {
        let is_bounded = is_small(&schema["minimum"]) && is_small(&schema["maximum"])
            || schema["enum"].is_array();
        has_type(schema, "integer") && !is_bounded && schema["format"] != "int64"
    });
}

/// openapi-generator's Java clients send `[]` for an unset list, unless the list is nullable. The
/// extension says so without making `null` valid.
#[test]
fn an_optional_list_in_a_request_is_marked_nullable() {
    assert_none(r#"add "x-nullable": true to its lists"#, |_, schema| {
        let is_request = schema["additionalProperties"] == false;
        let is_sent_empty = |field: &Value| field["type"] == "array" && field["x-nullable"] != true;
        is_request && optional_fields(schema).any(is_sent_empty)
    });
}

/// openapi-typescript makes a field with a default required.
#[test]
fn no_field_has_a_default() {
    assert_none("state the default in the description", |_, schema| {
        optional_fields(schema).any(|field| field.get("default").is_some())
    });
}

/// For several media types, openapi-python-client writes a module that cannot be imported. For an
/// omitted body, openapi-generator's Java clients send `null`.
#[test]
fn a_request_body_is_required_and_has_one_media_type() {
    assert_none("describe other bodies in words", |pointer, body| {
        let media_types = body["content"].as_object().map(serde_json::Map::len);
        pointer.ends_with("/requestBody") && (body["required"] != true || media_types != Some(1))
    });
}

/// Generated clients parse a body with an object schema as one JSON value, and so lose all lines of
/// a stream except the first. They discard a body without a schema.
#[test]
fn a_body_that_is_not_json_is_a_string() {
    let advice = "use a string schema, and describe each line or event in x-itemSchema";
    assert_none(advice, |_, holder| {
        let mut content = holder["content"].as_object().into_iter().flatten();
        content.any(|(media, body)| {
            let is_json = media.ends_with("/json") || media.ends_with("+json");
            !is_json && body["schema"]["type"] != "string"
        })
    });
}

/// Some of openapi-generator's Java clients parse a union as its first variant, whatever fields the
/// value has. A refused grab could then look granted.
#[test]
fn a_union_only_makes_a_type_nullable() {
    let advice = "use one object with the fields of all variants, and list these in x-anyOf";
    assert_none(advice, |_, schema| {
        ["anyOf", "oneOf"].iter().any(|keyword| {
            let variants = schema[keyword].as_array().into_iter().flatten();
            variants.filter(|variant| variant["type"] != "null").count() > 1
        })
    });
}

/// Generators make a class for each `allOf`, so callers could not catch all errors as `Problem`.
#[test]
fn no_schema_has_all_of() {
    assert_none("use a plain $ref, and list error codes in x-codes", |_, schema| {
        schema["allOf"].is_array()
    });
}

/// Generators name methods after the id, and modules after the tag.
#[test]
fn every_operation_has_its_own_id_and_one_declared_tag() {
    let document = document();
    let tags = document["tags"].as_array().expect("tags");
    let mut ids = std::collections::BTreeSet::new();
    for (path, method, operation) in operations(&document) {
        let id = operation["operationId"].as_str();
        assert!(id.is_some() && ids.insert(id), "{method} {path}");
        let is_its_tag = |tag: &Value| operation["tags"] == json!([tag["name"]]);
        assert!(tags.iter().any(is_its_tag), "{method} {path}");
    }
}

/// openapi-python-client omits every model and operation that depends on a broken reference.
#[test]
fn every_reference_resolves() {
    let document = document();
    for (pointer, object) in objects("", &document) {
        assert!(resolved(&document, object).is_object(), "{pointer}");
    }
}
