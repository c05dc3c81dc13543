//! The table agrees with `openapi.json`, with the request parser and with the responses.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{Field, Form};
use crate::reply::promotion_view::TermsJson;
use crate::request::promotion_body::read_offer;

fn schemas() -> Value {
    let mut document: Value = serde_json::from_str(include_str!("../../../openapi.json")).unwrap();
    document["components"]["schemas"].take()
}

fn terms() -> impl Iterator<Item = Field> {
    let all = Field::ALL.iter().copied();
    all.filter(|field| !field.spec().path.is_empty())
}

/// The path and the schema of each value in `schema`.
fn leaves(schemas: &Value, path: &str, schema: &Value) -> Vec<(String, Value)> {
    let mut schema = schema.pointer("/anyOf/0").unwrap_or(schema);
    if let Some(reference) = schema["$ref"].as_str() {
        schema = &schemas[reference.rsplit('/').next().unwrap()];
    }
    let Some(properties) = schema["properties"].as_object() else {
        return vec![(path.trim_start_matches('.').to_owned(), schema.clone())];
    };
    let inner = |(name, schema)| leaves(schemas, &format!("{path}.{name}"), schema);
    properties.iter().flat_map(inner).collect()
}

#[test]
fn the_table_has_the_fields_types_and_ranges_of_the_openapi_document() {
    let schemas = schemas();
    let documented = leaves(&schemas, "", &schemas["NewPromotion"]);
    let paths: BTreeSet<&str> = documented.iter().map(|(path, _)| &**path).collect();
    assert_eq!(paths, terms().map(|field| field.spec().path).collect());
    for spec in terms().map(Field::spec) {
        let path = spec.path;
        let (_, schema) = documented.iter().find(|(own, _)| own == path).unwrap();
        let (expected, number) = match spec.form {
            Form::Id | Form::Title | Form::Time | Form::Zone | Form::Currency => ("string", schema),
            Form::Channels | Form::Ids(_) => ("array", schema),
            Form::YesOrNo => ("boolean", schema),
            Form::KeyLimits => ("object", &schema["additionalProperties"]),
            _ => ("integer", schema),
        };
        let json_type = schema["type"].get(0).unwrap_or(&schema["type"]);
        assert_eq!(json_type, expected, "{path}");
        if let Some(range) = spec.form.range() {
            let bounds = json!([number["minimum"], number["maximum"]]);
            assert_eq!(bounds, json!([range.start(), range.end()]), "{path}");
        }
        if let Form::Ids(max) = spec.form {
            assert_eq!(schema["maxItems"], max, "{path}");
        }
    }
}

#[test]
fn the_openapi_document_lists_every_spreadsheet_column() {
    let documented: BTreeSet<String> =
        serde_json::from_value(schemas()["SheetField"]["x-extensible-enum"].take()).unwrap();
    let names = Field::ALL.iter().map(|field| field.name().to_owned());
    assert_eq!(documented, names.collect());
}

#[test]
fn a_promotion_takes_and_shows_exactly_the_values_that_the_table_allows() {
    for field in terms().filter(|field| *field != Field::Quantity) {
        let shown = |value: Value| {
            let rate = json!({"window_ms": 1, "attempts": 1});
            let mut body = json!({"promotion_id": "A", "quantity": 1, "rate": rate, "waiting_list": {"max": 1}});
            field.set(&mut body, value);
            let offer = read_offer(body.to_string().as_bytes()).ok()?;
            Some(field.get(&json!(TermsJson::from(&*offer.terms))).clone())
        };
        let form = field.spec().form;
        let value = |number: i128| match form {
            Form::KeyLimits => json!({"card": number}),
            _ => json!(number),
        };
        if let Some(range) = form.range() {
            let [min, max] = [*range.start(), *range.end()].map(i128::from);
            let expected = [None, Some(value(min)), Some(value(max)), None];
            let tried = [min - 1, min, max, max + 1].map(|number| shown(value(number)));
            assert_eq!(tried, expected, "{field:?}");
        } else if form == Form::YesOrNo {
            // The default is not shown.
            let both = json!([true, false].map(|value| shown(value.into()).unwrap()));
            assert!([json!([true, null]), json!([null, false])].contains(&both), "{field:?}");
        }
    }
}
