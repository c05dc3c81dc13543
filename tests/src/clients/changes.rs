//! Reads the change feed (`GET /v1/changes`) page by page.
//!
//! Invariant: every read checks that the cursors strictly increase, and lie within their page.

use crate::Client;
use serde_json::Value;

/// The cursor in this field of a page or of a change.
#[track_caller]
pub fn cursor_in(json: &Value, field: &str) -> u64 {
    let cursor = json[field].as_str().and_then(|text| text.parse().ok());
    cursor.unwrap_or_else(|| panic!("no cursor in {field}: {json}"))
}

impl Client {
    /// Reads the changes after a cursor, to the end of the feed. `more` holds extra query
    /// parameters, such as `&order_id=o-1`.
    #[track_caller]
    pub fn changes_after(&self, mut after: u64, more: &str) -> Vec<Value> {
        let mut all = Vec::new();
        let mut history = String::new();
        loop {
            let page = self.get(&format!("/v1/changes?after={after}{history}{more}"));
            let page = page.expect(200);
            history = format!("&history={}", page["history"].as_str().expect("a history"));
            for change in page["changes"].as_array().expect("changes") {
                assert!(cursor_in(change, "cursor") > after, "{change} repeats");
                after = cursor_in(change, "cursor");
                all.push(change.clone());
            }
            assert!(cursor_in(&page, "next") >= after, "{page}");
            after = cursor_in(&page, "next");
            if after >= cursor_in(&page, "end") {
                return all;
            }
        }
    }

    /// Reads all changes that this node has applied. `more` holds extra query parameters.
    #[track_caller]
    pub fn changes(&self, more: &str) -> Vec<Value> {
        self.changes_after(0, more)
    }
}
