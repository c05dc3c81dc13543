//! The comparison. It collects all differences of a stretch, because one fault often shows in
//! several readers, and that pattern points to its cause.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use serde_json::{Value, json};

use super::state::ById;

/// How many differences of one reader are printed.
const SHOWN_PER_READER: usize = 8;

/// The differences, by reader.
#[derive(Debug, Default)]
pub struct Report(BTreeMap<String, Vec<String>>);

impl Report {
    /// Compares two JSON values. A field that is absent equals one that is null.
    pub fn compare(&mut self, reader: &str, path: &str, expected: &Value, found: &Value) {
        match (expected, found) {
            _ if expected == found => {}
            (Value::Object(left), Value::Object(right)) => {
                for name in left.keys().chain(right.keys()).collect::<BTreeSet<_>>() {
                    let path = format!("{path}/{name}");
                    self.compare(reader, &path, &expected[name], &found[name]);
                }
            }
            (Value::Array(left), Value::Array(right)) if left.len() == right.len() => {
                for (at, (expected, found)) in left.iter().zip(right).enumerate() {
                    self.compare(reader, &format!("{path}/{at}"), expected, found);
                }
            }
            _ => self.add(reader, format!("{path}: {found} instead of {expected}")),
        }
    }

    /// Compares two collections of promotions or orders.
    pub fn compare_all(&mut self, reader: &str, path: &str, expected: &ById, found: &ById) {
        self.compare(reader, path, &json!(expected), &json!(found));
    }

    /// Like [`Self::compare_all`], for a reader that shows only some fields of each element.
    pub fn compare_shown(&mut self, reader: &str, path: &str, expected: &ById, found: &ById) {
        let mut expected = expected.clone();
        for (id, element) in &mut expected {
            if let (Some(fields), Some(shown)) = (element.as_object_mut(), found.get(id)) {
                fields.retain(|name, _| shown.get(name).is_some());
            }
        }
        self.compare_all(reader, path, &expected, found);
    }

    pub fn add(&mut self, reader: &str, difference: String) {
        let differences = self.0.entry(reader.to_owned()).or_default();
        differences.push(difference);
    }

    #[track_caller]
    pub fn assert_is_empty(&self, when: &str) {
        let mut text = String::new();
        for (reader, differences) in &self.0 {
            let shown = &differences[..differences.len().min(SHOWN_PER_READER)];
            let (count, lines) = (differences.len(), shown.join("\n  "));
            write!(text, "\n{reader}: {count} differences\n  {lines}").expect("it is in memory");
        }
        assert!(text.is_empty(), "the readers disagree {when}:{text}");
    }
}

#[test]
fn a_report_names_each_difference_by_its_path() {
    let mut report = Report::default();
    let expected = json!({"same": 1, "absent": null, "items": [{"quantity": 1}], "lost": 3});
    let found = json!({"same": 1, "items": [{"quantity": 2}]});
    report.compare("reader", "o-1", &expected, &found);
    let differences = ["o-1/items/0/quantity: 2 instead of 1", "o-1/lost: null instead of 3"];
    assert_eq!(report.0["reader"], differences);
}
