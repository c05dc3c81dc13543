//! The reference shows a request and its response for every route of `openapi.json`.
//!
//! `manual.rs` runs most of these examples. Those that need several nodes or a disaster cannot run
//! there, so every response that is printed in full is also validated against its schema.

use super::manual::{Example, examples, root};
use qiang_tests::{operation_id, operation_ids, validate_example};
use std::fs;

/// A request of the reference, and the response that the page prints below it.
struct Exchange {
    method: String,
    path: String,
    response: String,
}

impl Exchange {
    /// The last request of an example. Earlier requests only prepare it.
    fn of(example: Example) -> Option<Self> {
        let (_, request) = example.commands.rsplit_once("curl ")?;
        let words: Vec<&str> = request.split_whitespace().collect();
        let is_method_flag = |word: &str| word.starts_with('-') && word.ends_with('X');
        let has_body = words.contains(&"-d") || words.contains(&"--data-binary");
        let named = words.windows(2).find(|pair| is_method_flag(pair[0]));
        let default = if has_body { "POST" } else { "GET" };
        let (_, url) = words.iter().find_map(|word| word.split_once("://"))?;
        let path = url[url.find('/')?..].split(['?', '\'', '"']).next()?;
        Some(Self {
            method: named.map_or(default, |pair| pair[1]).to_owned(),
            path: path.to_owned(),
            response: example.printed?.join("\n"),
        })
    }
}

fn exchanges() -> Vec<Exchange> {
    let pages = fs::read_dir(root().join("docs/reference")).expect("the reference");
    pages
        .map(|page| fs::read_to_string(page.expect("a page").path()).expect("its text"))
        .flat_map(|text| examples(&text))
        .filter_map(Exchange::of)
        .collect()
}

#[test]
fn every_route_has_an_example_with_its_response() {
    let mut missing = operation_ids();
    assert!(missing.len() > 50, "{missing:?}");
    for Exchange { method, path, .. } in exchanges() {
        let id = operation_id(&method, &path);
        missing.remove(id.unwrap_or_else(|| panic!("{method} {path} is not a route")));
    }
    assert!(missing.is_empty(), "no example in docs/reference: {missing:?}");
}

#[test]
fn every_response_that_is_printed_in_full_matches_its_schema() {
    let mut validated = 0;
    for exchange in exchanges() {
        let is_in_full = !exchange.response.contains('…');
        if let (true, Ok(body)) = (is_in_full, serde_json::from_str(&exchange.response)) {
            let result = validate_example(&exchange.method, &exchange.path, &body);
            assert_eq!(result, Ok(()), "{} {}", exchange.method, exchange.path);
            validated += 1;
        }
    }
    assert!(validated >= 10, "only {validated} responses were found");
}
