//! Compares the `OpenAPI` document with the code. The tests scan the source text, so new routes and
//! fields are found without a hand-written list.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use qiang_api::Route;
use qiang_engine::command::UnsoldReason;
use serde_json::Value;

use super::*;

mod generators;

/// Error codes that belong to no particular operation.
const OF_NO_OPERATION: [(u16, &str); 5] = [
    (400, "tls_required"),
    (403, "proxied_request"),
    (403, "foreign_page"),
    (404, "not_found"),
    (405, "method_not_allowed"),
];

/// Each request struct and its schema. A struct with `deny_unknown_fields` that is missing here
/// fails the test.
const BODIES: [(&str, &str); 32] = [
    ("GrabBody", "Grab"),
    ("ItemBody", "GrabItem"),
    ("RequestsBody", "Batch"),
    ("ElementBody", "BatchRequest"),
    ("BatchConfirmBody", "BatchConfirm"),
    ("BatchCancelBody", "BatchCancel"),
    ("BatchSettleBody", "BatchSettle"),
    ("SettleBody", "SettleRequest"),
    ("PaidOrdersBody", "PaidOrders"),
    ("PaidOrderBody", "PaidOrder"),
    ("ConfirmBody", "Confirm"),
    ("CancelBody", "Cancel"),
    ("ChangeOrderBody", "OrderChange"),
    ("KeptBody", "KeptItem"),
    ("CreateBody", "NewPromotion"),
    ("ChangeBody", "PromotionChange"),
    ("CallOffBody", "CallOff"),
    ("ActionBody", "PlanAction"),
    ("LimitsBody", "Limits"),
    ("RateBody", "Rate"),
    ("PriceBody", "NewPrice"),
    ("WaitingListBody", "WaitingList"),
    ("DrawBody", "DrawTime"),
    ("ClusterConfig", "ConfigPut"),
    ("RollbackBody", "ConfigRollback"),
    ("AddBody", "NewNode"),
    ("DrainBody", "Drain"),
    ("DcBody", "PreferredDc"),
    ("LeaderBody", "Leader"),
    ("RecoverBody", "Recovery"),
    ("SinkBody", "SinkReport"),
    ("PrimaryBody", "PrimaryChoice"),
];

fn document() -> Value {
    serde_json::from_str(DOCUMENT).expect("the document is JSON")
}

/// The source text of the interface, without tests.
fn sources() -> Vec<String> {
    fn gather(folder: &Path, found: &mut Vec<PathBuf>) {
        for entry in fs::read_dir(folder).expect("the sources are there") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                gather(&path, found);
            } else {
                found.push(path);
            }
        }
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut files = vec![root.join("sale/mod.rs")];
    files.push(root.join("../../sheets/src/error.rs"));
    gather(&root.join("../../api/src"), &mut files);
    gather(&root.join("serving"), &mut files);
    gather(&root.join("http"), &mut files);
    let is_test = |path: &PathBuf| {
        path.to_string_lossy().ends_with("tests.rs")
            || path.parent().is_some_and(|folder| folder.ends_with("tests"))
    };
    let text = |path: PathBuf| fs::read_to_string(path).expect("a source is text");
    let texts = files.into_iter().filter(|path| !is_test(path)).map(text);
    let product = |text: String| text.split("#[cfg(test)]\nmod tests").next().map(str::to_owned);
    texts.filter_map(product).collect()
}

/// The path, method and definition of each operation in the document.
fn operations(document: &Value) -> impl Iterator<Item = (&String, &String, &Value)> {
    let paths = document["paths"].as_object().expect("paths");
    paths.iter().flat_map(|(path, item)| {
        let methods = item.as_object().expect("operations");
        methods.iter().map(move |(method, operation)| (path, method, operation))
    })
}

/// Resolves a `$ref`. Other values are returned unchanged.
fn resolved<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    match value["$ref"].as_str() {
        Some(path) => document.pointer(&path[1..]).expect("the reference leads somewhere"),
        None => value,
    }
}

#[test]
fn every_route_is_in_the_document_with_its_methods_and_no_other_is() {
    let document = document();
    let matches = |template: &str, path: &str| {
        let (template, path) = (template.split('/'), path.split('/'));
        template.clone().count() == path.clone().count()
            && template.zip(path).all(|(named, given)| named.starts_with('{') || named == given)
    };
    let mut reached = BTreeSet::new();
    for (template, ..) in operations(&document) {
        let segment = |part: &str| {
            if part.starts_with('{') { "1".to_owned() } else { part.to_owned() }
        };
        let path = template.split('/').map(segment).collect::<Vec<_>>().join("/");
        let route = Route::of(&path);
        // Route names look like `Promotion("1")` or `Cluster(Nodes)`.
        let name = format!("{route:?}").replace("(\"1\")", "").replace("(\"import\")", "");
        reached.insert(name.trim_end_matches(')').replace('(', "::"));
        let methods = operations(&document).filter(|(other, ..)| matches(other, &path));
        let mut methods: BTreeSet<String> =
            methods.map(|(_, method, _)| method.to_uppercase()).collect();
        if methods.contains("GET") {
            methods.insert("HEAD".to_owned());
        }
        let allowed: BTreeSet<String> = route.allow().split(", ").map(str::to_owned).collect();
        assert_eq!(methods, allowed, "{template}");
    }
    let sources = sources();
    let variants = |start: &str, prefix: &str| -> BTreeSet<String> {
        let found = sources.iter().find_map(|text| text.split_once(start));
        let (body, _) = found.expect("the routes").1.split_once("\n}").expect("their end");
        let names = body.lines().filter_map(|line| line.trim().split(['(', ',']).next());
        let names = names.filter(|name| name.starts_with(char::is_uppercase));
        names.map(|name| format!("{prefix}{name}")).collect()
    };
    let mut routes = variants("enum Route<'a> {", "");
    assert!(
        ["Unknown", "Cluster", "Console"].iter().all(|no_operation| routes.remove(*no_operation)),
        "{routes:?}"
    );
    routes.extend(variants("enum ClusterRoute<'a> {", "Cluster::"));
    assert_eq!(reached, routes);
}

#[test]
fn every_problem_code_is_in_the_document_with_its_status_and_no_other_is() {
    let mut known: BTreeSet<(u16, String)> = BTreeSet::new();
    for text in sources() {
        let is_own = text.contains("struct Problem(");
        let own = text.split("Self::new(").skip(1).filter(|_| is_own);
        for call in own.chain(text.split("Problem::new(").skip(1)) {
            let mut arguments = call.split(',').map(str::trim);
            let status = arguments.next().and_then(|status| status.parse().ok());
            let code = arguments.next().expect("a code");
            let text_of = |name: &str| {
                let constant = format!("const {name}: &str = ");
                let (_, value) =
                    text.split_once(&constant).expect("a code is a text or a constant beside");
                value.split(';').next().map(str::to_owned)
            };
            let code = if code.starts_with('"') {
                code.to_owned()
            } else {
                text_of(code).expect("a value")
            };
            known.insert((status.expect("a status in digits"), code.trim_matches('"').to_owned()));
        }
    }
    let document = document();
    let codes = |list: &Value| -> Vec<String> {
        let codes = list.as_array().expect("an error response has x-codes");
        codes.iter().map(|code| code.as_str().expect("a text").to_owned()).collect()
    };
    let mut documented: BTreeSet<(u16, String)> =
        OF_NO_OPERATION.map(|(status, code)| (status, code.to_owned())).into();
    for (path, method, operation) in operations(&document) {
        for (status, response) in operation["responses"].as_object().expect("responses") {
            let problem = &resolved(&document, response)["content"]["application/problem+json"];
            let status: u16 = status.parse().expect("a status");
            assert_eq!(status >= 400, !problem.is_null(), "{method} {path} {status}");
            if status >= 400 {
                documented
                    .extend(codes(&problem["x-codes"]).into_iter().map(|code| (status, code)));
            }
        }
    }
    assert_eq!(documented, known);
    let problem = &document["components"]["schemas"]["Problem"];
    let all: BTreeSet<String> =
        codes(&problem["properties"]["code"]["x-extensible-enum"]).into_iter().collect();
    assert_eq!(all, known.into_iter().map(|(_, code)| code).collect());
}

/// The fields of each struct with `deny_unknown_fields`, and whether each field is required.
fn bodies() -> BTreeMap<String, BTreeMap<String, bool>> {
    let mut found = BTreeMap::new();
    for text in sources() {
        for part in text.split("\n#[serde(deny_unknown_fields").skip(1) {
            let (attributes, rest) = part.split_once("struct ").expect("a structure");
            let by_default = attributes.lines().next().is_some_and(|line| line.contains("default"));
            let name: String = rest.chars().take_while(|c| c.is_alphanumeric()).collect();
            let (_, body) = rest.split_once('{').expect("its members");
            let mut fields = BTreeMap::new();
            let mut is_optional = by_default;
            // With its own deserializer, an `Option` may be null, but has no implicit default.
            let mut has_deserializer = false;
            for line in body.lines().map(str::trim).take_while(|line| *line != "}") {
                if line.starts_with("#[serde(") {
                    is_optional |= line.contains("default");
                    has_deserializer |= line.contains("deserialize_with");
                } else if let Some((name, kind)) =
                    line.split_once(": ").filter(|_| !line.starts_with("//"))
                {
                    let name = name.rsplit(' ').next().expect("a name").to_owned();
                    is_optional |= kind.starts_with("Option<") && !has_deserializer;
                    fields.insert(name, !is_optional);
                    has_deserializer = false;
                    is_optional = by_default;
                }
            }
            found.insert(name, fields);
        }
    }
    found
}

#[test]
fn every_request_field_is_in_the_document_and_no_other_is() {
    let document = document();
    let schemas = document["components"]["schemas"].as_object().expect("schemas");
    let mut documented = BTreeMap::new();
    for (name, schema) in
        schemas.iter().filter(|(_, schema)| schema["additionalProperties"] == false)
    {
        let required = |field: &String| {
            let required = schema["required"].as_array();
            required.is_some_and(|required| required.iter().any(|name| name == field))
        };
        let fields = schema["properties"].as_object().expect("members").keys();
        let fields: BTreeMap<String, bool> =
            fields.map(|field| (field.clone(), required(field))).collect();
        documented.insert(name.as_str(), fields);
    }
    let schema_of: BTreeMap<&str, &str> = BODIES.into();
    let mut known = BTreeMap::new();
    // A route that takes only an empty body has no `requestBody`.
    for (name, fields) in bodies().into_iter().filter(|(name, _)| name != "EmptyBody") {
        let schema = schema_of.get(name.as_str());
        known.insert(*schema.unwrap_or_else(|| panic!("{name} has no schema")), fields);
    }
    // `version` is parsed separately from the configuration struct.
    let config = known.get_mut("ConfigPut").expect("the configuration");
    config.insert("version".to_owned(), true);
    assert_eq!(documented, known);
}

#[test]
fn every_parameter_is_in_the_document_and_no_other_is() {
    let takes = [
        "query.take(\"",
        "query.take_all(\"",
        "query.take_id(\"",
        "query.take_ids(\"",
        "query.take_number(\"",
        "query.take_flag(\"",
        "take_parsed(&mutquery,\"",
        "take_currency(&mutquery,\"",
    ];
    let mut known = BTreeSet::new();
    for text in sources() {
        // rustfmt may break a call anywhere, so the patterns have no white space.
        let text: String = text.split_whitespace().collect();
        if text.contains("query.take_period(") {
            known.extend(["from", "to"].map(str::to_owned));
        }
        for take in takes {
            let names = text.split(take).skip(1).filter_map(|rest| rest.split('"').next());
            known.extend(names.map(str::to_owned));
        }
    }
    let document = document();
    let parameters =
        operations(&document).filter_map(|(_, _, operation)| operation["parameters"].as_array());
    let in_query = parameters.flatten().filter(|parameter| parameter["in"] == "query");
    let documented =
        in_query.map(|parameter| parameter["name"].as_str().expect("a name").to_owned());
    assert_eq!(documented.collect::<BTreeSet<_>>(), known);
}

#[test]
fn every_unsold_reason_is_in_the_document_and_no_other_is() {
    let listed = &document()["components"]["schemas"]["UnsoldReason"]["x-extensible-enum"];
    let known = UnsoldReason::ALL.map(UnsoldReason::as_str);
    assert_eq!(*listed, Value::from(known.to_vec()));
}

#[test]
fn the_document_has_the_crate_version() {
    assert_eq!(document()["info"]["version"], env!("CARGO_PKG_VERSION"));
}
