//! The web console's static files.
//!
//! Invariant: the page uses only routes that the node has, and contacts no other host.

use qiang_tests::{Node, RawConnection, Response};
use std::collections::BTreeMap;
use std::time::Duration;

/// Long enough for a busy machine.
const RESPONSE_WITHIN: Duration = Duration::from_secs(20);

#[test]
fn the_console_is_served_with_every_file_that_it_references() {
    let node = Node::start();
    let files = files(&node);
    assert!(files.len() > 10, "{:?}", files.keys());
    for (path, file) in &files {
        let expected = match path.rsplit_once('.') {
            Some((_, "js")) => "text/javascript; charset=utf-8",
            Some((_, "css")) => "text/css; charset=utf-8",
            Some((_, "svg")) => "image/svg+xml",
            _ => "text/html; charset=utf-8",
        };
        assert_eq!(file.header("content-type"), Some(expected), "{path}");
        assert_eq!(file.header("x-content-type-options"), Some("nosniff"));
        let policy = file.header("content-security-policy").unwrap_or_default();
        assert!(policy.starts_with("default-src 'none';"), "{path}: {policy}");
        assert!(!policy.contains("unsafe"), "{path}: {policy}");
    }
}

#[test]
fn the_root_and_a_last_slash_redirect_to_the_console() {
    let node = Node::start();
    for (path, location) in [("/", "console"), ("/console/", "../console")] {
        let response = raw(&node, "GET", path);
        assert_eq!(response.status, 302, "{response}");
        assert_eq!(response.header("location"), Some(location));
        let page = node.get(path);
        assert_eq!((page.status, page.text), (200, node.get("/console").text));
    }
}

#[test]
fn the_console_files_are_read_only() {
    let node = Node::start();
    for path in ["/", "/console", "/console/main.js"] {
        let refused = node.post_text(path, "");
        refused.refused(405, "method_not_allowed");
        assert_eq!(refused.header("allow"), Some("GET, HEAD"), "{path}");
    }
    node.get("/console/none.js").refused(404, "not_found");
}

#[test]
fn the_console_refers_to_no_other_host() {
    let node = Node::start();
    for (path, file) in files(&node) {
        // These two are harmless: an XML namespace, and a URL built from an address that the node
        // reports.
        let own = ["\"http://www.w3.org/2000/svg\"", "${location.protocol}//"];
        let text = own.iter().fold(file.text, |text, own| text.replace(own, ""));
        for foreign in ["://", "\"//", "'//", "`//", "(//"] {
            assert!(!text.contains(foreign), "{path} has {foreign}");
        }
    }
}

#[test]
fn every_request_of_the_console_has_its_route() {
    let node = Node::start();
    let files = files(&node);
    let elsewhere = files.iter().filter(|(path, _)| !path.ends_with("/api.js"));
    for (path, file) in elsewhere {
        assert!(!file.text.contains("fetch("), "{path} calls fetch directly");
    }
    let requests = requests(&files["/console/base/api.js"].text);
    assert!(requests.len() > 15, "{requests:?}");
    for (method, path) in requests {
        // A route lists its allowed methods when it gets any other method.
        let response = raw(&node, "OPTIONS", &path);
        response.refused(405, "method_not_allowed");
        let allowed = response.header("allow").unwrap_or_default();
        assert!(allowed.split(", ").any(|allowed| allowed == method), "{method} {path}: {allowed}");
    }
}

/// Fetches the page and every file that it references, directly or indirectly, keyed by path.
pub(super) fn files(node: &Node) -> BTreeMap<String, Response> {
    let mut files = BTreeMap::new();
    let mut wanted = vec!["/console".to_owned()];
    while let Some(path) = wanted.pop() {
        if files.contains_key(&path) {
            continue;
        }
        let file = node.get(&path);
        assert_eq!(file.status, 200, "{file}");
        wanted.extend(file.text.split('"').filter_map(|text| referred(&path, text)));
        files.insert(path, file);
    }
    files
}

/// Resolves a string literal in the file at `path` to a file path, if it is one.
fn referred(path: &str, text: &str) -> Option<String> {
    let (folder, _) = path.rsplit_once('/')?;
    match text.split_once('/')? {
        ("console", _) => Some(format!("/{text}")),
        (".", name) => Some(format!("{folder}/{name}")),
        ("..", name) => referred(folder, &format!("./{name}")),
        _ => None,
    }
}

/// Extracts the method and path of every `ask(…)` call in a script. Interpolated values become `1`,
/// and query strings are dropped.
fn requests(script: &str) -> Vec<(String, String)> {
    let call = script.split("ask(\"").skip(1);
    let request = |call: &str| {
        let (method, rest) = call.split_once("\", `").expect("a method and a path");
        let (path, _) = rest.split_once('`').expect("the end of a path");
        let (path, _) = path.split_once('?').unwrap_or((path, ""));
        let mut parts = path.split("${");
        let first = parts.next().unwrap_or_default().to_owned();
        let filled =
            parts.map(|part| part.split_once('}').expect("the end of what is filled in").1);
        (method.to_owned(), filled.fold(first, |path, part| path + "1" + part))
    };
    call.map(request).collect()
}

fn raw(node: &Node, method: &str, path: &str) -> Response {
    let mut connection = RawConnection::connect(&node.http_address());
    connection.request(method, path, "").read(RESPONSE_WITHIN).response()
}
