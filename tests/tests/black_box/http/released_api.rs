//! A client that was generated from a release's OpenAPI document keeps working with the next one.
//!
//! Invariant: from `tests/data/released-openapi.json` to `server/openapi.json`, nothing disappears,
//! and no closed list in a response gains a value, except for the [`INTENDED_BREAKS`].

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::{Value, json};

/// The breaks since the last release. Each needs an upgrade step in the changelog. A release
/// replaces the stored document, and empties this list.
const INTENDED_BREAKS: &[&str] = &[];

const CLOSED: [&str; 2] = ["enum", "const"];
const CLOSED_OR_OPEN: [&str; 3] = ["enum", "const", "x-extensible-enum"];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Direction {
    Request,
    Response,
}

/// A schema, with the name under which a break in it is reported.
type Named<'a> = (String, &'a Value);

struct Comparison<'a> {
    old: &'a Value,
    new: &'a Value,
    breaks: BTreeSet<String>,
    /// The addresses of the schemas that were compared. Hundreds of responses share `Problem`.
    compared: BTreeSet<([Vec<*const Value>; 2], Direction)>,
}

/// What a client of the `old` document cannot rely on in the `new` one.
fn breaks(old: &Value, new: &Value) -> Vec<String> {
    let mut comparison =
        Comparison { old, new, breaks: BTreeSet::new(), compared: BTreeSet::new() };
    for (path, operations) in members(&old["paths"]) {
        for (method, operation) in members(operations) {
            let route = format!("{} {path}", method.to_uppercase());
            comparison.operation(&route, operation, &new["paths"][path][method]);
        }
    }
    comparison.breaks.into_iter().collect()
}

impl<'a> Comparison<'a> {
    /// Records a break if the new document has no `counterpart` for `place`.
    fn is_gone(&mut self, place: &str, counterpart: &Value) -> bool {
        if counterpart.is_null() {
            self.breaks.insert(format!("{place} is gone"));
        }
        counterpart.is_null()
    }

    fn operation(&mut self, route: &str, old: &'a Value, new: &'a Value) {
        if self.is_gone(route, new) {
            return;
        }
        for parameter in elements(&old["parameters"]) {
            let parameter = resolved(self.old, parameter);
            let same = elements(&new["parameters"])
                .map(|other| resolved(self.new, other))
                .find(|other| other["name"] == parameter["name"] && other["in"] == parameter["in"])
                .unwrap_or(&Value::Null);
            let place = format!("{route}: parameter {}", text(&parameter["name"]));
            self.content(&place, parameter, same, Direction::Request);
        }
        let required = |document: &'a Value, operation: &'a Value| {
            let all = elements(&operation["parameters"]).map(|it| resolved(document, it));
            let required = all.filter(|it| it["required"] == true);
            required.map(|it| text(&it["name"])).collect::<BTreeSet<_>>()
        };
        for name in &required(self.new, new) - &required(self.old, old) {
            self.breaks.insert(format!("{route}: parameter {name} is required"));
        }
        let (old_body, new_body) = (&old["requestBody"], &new["requestBody"]);
        if !old_body.is_null() {
            let place = format!("{route}: body");
            self.message(&place, old_body, new_body, Direction::Request);
        }
        for (status, response) in members(&old["responses"]) {
            let (place, same) = (format!("{route}: {status}"), &new["responses"][status]);
            self.message(&place, response, same, Direction::Response);
        }
    }

    /// Compares a request's body, or a response.
    fn message(&mut self, place: &str, old: &'a Value, new: &'a Value, direction: Direction) {
        if self.is_gone(place, new) {
            return;
        }
        let (old, new) = (resolved(self.old, old), resolved(self.new, new));
        for part in ["content", "headers"] {
            for (name, content) in members(&old[part]) {
                let place = format!("{place} {name}");
                self.content(&place, content, &new[part][name], direction);
            }
        }
    }

    /// Compares a parameter, a header or a media type.
    fn content(&mut self, place: &str, old: &'a Value, new: &'a Value, direction: Direction) {
        if self.is_gone(place, new) {
            return;
        }
        let schemas = |holder: &'a Value| {
            let schemas = ["schema", "x-itemSchema"].map(|key| (place.to_owned(), &holder[key]));
            Vec::from(schemas)
        };
        self.schemas(schemas(old), schemas(new), direction);
    }

    /// Compares what may stand at one place. The variants of a union count as one schema.
    fn schemas(&mut self, old: Vec<Named<'a>>, new: Vec<Named<'a>>, direction: Direction) {
        let (old, new) = (variants(self.old, old), variants(self.new, new));
        let address = |(_, schema): &Named| std::ptr::from_ref::<Value>(schema);
        let addresses = [&old, &new].map(|all| all.iter().map(address).collect());
        if !self.compared.insert((addresses, direction)) {
            return;
        }
        self.lists(&old, &new, direction);
        self.types_and_demands(&old, &new, direction);
        let properties = old.iter().flat_map(|(_, schema)| members(&schema["properties"]));
        for field in properties.map(|(field, _)| field).collect::<BTreeSet<_>>() {
            let (suffix, child) = (format!(".{field}"), |of: &'a Value| &of["properties"][field]);
            self.children(&old, &new, &suffix, child, direction);
        }
        for key in ["items", "additionalProperties"] {
            self.children(&old, &new, "[]", |of| &of[key], direction);
        }
        if direction == Direction::Response {
            let still_required = values(&new, &["required"]);
            for named in &old {
                let required = values(std::slice::from_ref(named), &["required"]);
                for field in required.difference(&still_required) {
                    self.breaks.insert(format!("{}.{field} may be absent", named.0));
                }
            }
        }
    }

    fn children(
        &mut self,
        old: &[Named<'a>],
        new: &[Named<'a>],
        suffix: &str,
        child: impl Fn(&'a Value) -> &'a Value,
        direction: Direction,
    ) {
        let [old, new] = [old, new].map(|parents| {
            let found = parents.iter().filter(|(_, parent)| child(parent).is_object());
            let named = found.map(|(name, parent)| (format!("{name}{suffix}"), child(parent)));
            named.collect::<Vec<_>>()
        });
        let Some((name, _)) = old.last() else { return };
        if !self.is_gone(name, new.first().map_or(&Value::Null, |(_, schema)| schema)) {
            self.schemas(old, new, direction);
        }
    }

    /// A response may gain no type, such as null. A request may lose none, and need no new field.
    fn types_and_demands(&mut self, old: &[Named], new: &[Named], direction: Direction) {
        let Some((name, _)) = old.first() else { return };
        let (before, after) = (values(old, &["type"]), values(new, &["type"]));
        if !before.is_empty() && !after.is_empty() {
            let (verb, types) = match direction {
                Direction::Response => ("may be", &after - &before),
                Direction::Request => ("may no longer be", &before - &after),
            };
            for kind in types {
                self.breaks.insert(format!("{name} {verb} {kind}"));
            }
        }
        if direction == Direction::Request {
            let (before, after) = (values(old, &["required"]), values(new, &["required"]));
            for field in after.difference(&before) {
                self.breaks.insert(format!("{name}.{field} is required"));
            }
        }
    }

    fn lists(&mut self, old: &[Named], new: &[Named], direction: Direction) {
        let is_list =
            |(_, schema): &&Named| CLOSED_OR_OPEN.iter().any(|key| !schema[key].is_null());
        let Some((name, _)) = old.iter().rfind(is_list) else {
            return;
        };
        let (before, after) = (values(old, &CLOSED_OR_OPEN), values(new, &CLOSED_OR_OPEN));
        let must_not_grow = direction == Direction::Response && !values(old, &CLOSED).is_empty();
        let mut report = |verb: &str, values: BTreeSet<String>| {
            if !values.is_empty() {
                let values = values.into_iter().collect::<Vec<_>>().join(", ");
                self.breaks.insert(format!("{name} {verb} {values}"));
            }
        };
        // A warning disappears with its cause, and no client waits for one.
        if !after.is_empty() && name != "Promotion.warnings[]" {
            report("loses", &before - &after);
        }
        if must_not_grow && after.is_empty() {
            report("gains", ["any value".to_owned()].into());
        } else if must_not_grow {
            report("gains", &after - &before);
        }
    }
}

/// The schemas with their references resolved, each followed by the variants of its union.
fn variants<'a>(document: &'a Value, schemas: Vec<Named<'a>>) -> Vec<Named<'a>> {
    let mut found = Vec::new();
    for (name, schema) in schemas {
        let target = schema["$ref"].as_str().and_then(|path| path.rsplit('/').next());
        let (name, schema) = (target.map_or(name, str::to_owned), resolved(document, schema));
        let unions = ["anyOf", "oneOf", "allOf", "x-anyOf"].map(|key| &schema[key]);
        let inner = unions.into_iter().flat_map(elements);
        let inner = variants(document, inner.map(|inner| (name.clone(), inner)).collect());
        found.push((name, schema));
        found.extend(inner);
    }
    found
}

/// The values that the schemas have under these keywords.
fn values(schemas: &[Named], keywords: &[&str]) -> BTreeSet<String> {
    let rules =
        schemas.iter().flat_map(|(_, schema)| keywords.iter().filter_map(|key| schema.get(key)));
    let values =
        rules.flat_map(|rule| rule.as_array().map_or(std::slice::from_ref(rule), Vec::as_slice));
    values.map(text).collect()
}

fn resolved<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    match value["$ref"].as_str() {
        Some(path) => resolved(document, document.pointer(&path[1..]).expect("a target")),
        None => value,
    }
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn elements(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn read(path: &str) -> Value {
    let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path));
    serde_json::from_str(&text.unwrap_or_else(|error| panic!("{path}: {error}"))).expect("JSON")
}

fn released() -> Value {
    read("data/released-openapi.json")
}

#[test]
fn the_document_has_only_the_intended_breaks_of_the_last_release() {
    let found = breaks(&released(), &read("../server/openapi.json"));
    assert_eq!(found, INTENDED_BREAKS, "see \"Change the API\" in CONTRIBUTING.md");
}

/// The released document with other values at these JSON pointers. `null` removes a value.
fn planted(changes: &[(&str, Value)]) -> Value {
    let mut document = released();
    for (pointer, value) in changes {
        let pointer = pointer.replace('#', "/components/schemas/");
        let (parent, key) = pointer.rsplit_once('/').expect("a pointer");
        match document.pointer_mut(parent).expect("the parent exists") {
            Value::Array(all) => drop(all.remove(key.parse().expect("an index"))),
            Value::Object(all) if value.is_null() => drop(all.remove(key).expect("the member")),
            parent => parent[key] = value.clone(),
        }
    }
    document
}

#[test]
fn each_planted_break_is_found() {
    let (old, gone) = (released(), Value::Null);
    for (pointer, value, expected) in [
        ("/paths/~1v1~1grabs/post", gone.clone(), "POST /v1/grabs is gone"),
        ("/paths/~1v1~1grabs/post/responses/409", gone.clone(), "POST /v1/grabs: 409 is gone"),
        (
            "/paths/~1v1~1audit/get/parameters/0",
            gone.clone(),
            "GET /v1/audit: parameter promotion_id is gone",
        ),
        (
            "/paths/~1v1~1audit/get/parameters/0/required",
            json!(true),
            "GET /v1/audit: parameter promotion_id is required",
        ),
        ("#Grab/properties/pin", gone.clone(), "Grab.pin is gone"),
        ("#Refund/properties/currency", gone.clone(), "Refund.currency is gone"),
        ("#ImportResult/properties/outcome", gone.clone(), "ImportResult.outcome is gone"),
        ("#ExpiryHold/required", json!(["until"]), "ExpiryHold.reason may be absent"),
        (
            "#Refund/properties/currency/type",
            json!(["string", "null"]),
            "Refund.currency may be null",
        ),
        ("#Cancel/required", json!(["reason", "refund"]), "Cancel.refund is required"),
        (
            "#Cancel/properties/reason/enum",
            json!(["user", "stock"]),
            "Cancel.reason loses downstream",
        ),
        (
            "#Check/properties/status/enum",
            json!(["ok", "warning", "failed", "odd"]),
            "Check.status gains odd",
        ),
        ("#Check/properties/status/enum", gone.clone(), "Check.status gains any value"),
    ] {
        assert_eq!(breaks(&old, &planted(&[(pointer, value)])), [expected]);
    }
}

#[test]
fn a_list_may_grow_in_a_request_or_one_release_after_it_was_opened() {
    let open = |values: Value| {
        let schema = json!({"type": "string", "x-extensible-enum": values});
        planted(&[("#Check/properties/status", schema)])
    };
    let (closed, opened) = (released(), open(json!(["ok", "warning", "failed"])));
    let grown = open(json!(["ok", "warning", "failed", "odd"]));
    assert_eq!(breaks(&closed, &grown), ["Check.status gains odd"]);
    assert_eq!(breaks(&closed, &opened), [""; 0]);
    assert_eq!(breaks(&opened, &grown), [""; 0]);
    let reasons = json!(["user", "stock", "downstream", "odd"]);
    let request = planted(&[("#Cancel/properties/reason/enum", reasons)]);
    assert_eq!(breaks(&closed, &request), [""; 0]);
}
