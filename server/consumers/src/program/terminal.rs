//! Text for a terminal: messages on stderr, and JSON values without control characters.

use std::borrow::Cow;
use std::fmt::{Display, Write as _};
use std::io::{self, Write};

use qiang_api::journal::Priority;
use serde_json::Value;

/// The placeholder for an absent value.
const NONE: &str = "-";

/// Prints a line on stderr, ignoring errors. `eprintln!` would panic if the pipe is closed, for
/// example by `2>&1 | head`. The panic would change the exit code.
pub fn print_stderr(text: impl Display) {
    let _ = writeln!(io::stderr(), "{text}");
}

/// Like [`print_stderr`], with the priority of a warning in systemd's journal.
pub(crate) fn print_warning(text: impl Display) {
    let line = format!("{text}\n");
    let _ = io::stderr().write_all(&Priority::Warning.apply(line.as_bytes()));
}

/// Quotes an argument for a POSIX shell, if necessary.
pub fn shell_quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._:-+=@%".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

/// Formats a table cell: strings without quotes, empty values as a dash, lists with commas.
pub fn cell(value: &Value) -> String {
    match value {
        Value::Null => NONE.to_owned(),
        Value::String(text) if text.is_empty() => NONE.to_owned(),
        Value::String(text) => printable(text),
        Value::Array(items) if items.is_empty() => NONE.to_owned(),
        Value::Array(items) => items.iter().map(cell).collect::<Vec<_>>().join(","),
        Value::Object(_) => format!("{{{}}}", pairs(value)),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

/// Formats an object's fields on one line, as space-separated `name=value` pairs.
pub fn pairs(object: &Value) -> String {
    object
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, value)| format!("{}={}", printable(name), cell(value)))
        .collect::<Vec<_>>()
        .join(" ")
}

/// Replaces every control character. Titles and ids are untrusted input and could contain terminal
/// escape sequences.
pub fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect()
}

/// Equivalent JSON in which DEL and the C1 control characters are escaped. JSON allows them inside
/// strings, but a terminal interprets them.
pub fn escape_controls(json: &str) -> Cow<'_, str> {
    let is_unescaped_control = |c: char| matches!(c, '\u{7f}'..='\u{9f}');
    if !json.contains(is_unescaped_control) {
        return Cow::Borrowed(json);
    }

    let mut escaped = String::with_capacity(json.len());
    for c in json.chars() {
        if is_unescaped_control(c) {
            let _ = write!(escaped, "\\u{:04x}", u32::from(c));
        } else {
            escaped.push(c);
        }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn control_characters_are_replaced() {
        assert_eq!(cell(&json!("a\u{1b}[2Jb\nc")), "a\u{fffd}[2Jb\u{fffd}c");
        assert_eq!(cell(&json!("剩余数 ok")), "剩余数 ok");
    }

    #[test]
    fn cells_format_absent_values_and_lists() {
        assert_eq!(cell(&json!(null)), "-");
        assert_eq!(cell(&json!([])), "-");
        assert_eq!(cell(&json!(["app", "web"])), "app,web");
        assert_eq!(cell(&json!({"a": 5, "b": "c"})), "{a=5 b=c}");
        assert_eq!(cell(&json!(false)), "false");
    }

    #[test]
    fn words_are_quoted_where_a_shell_would_split_or_expand_them() {
        assert_eq!(shell_quoted("/a/b-1.log"), "/a/b-1.log");
        assert_eq!(shell_quoted("a b"), "'a b'");
        assert_eq!(shell_quoted("it's $x"), r"'it'\''s $x'");
        assert_eq!(shell_quoted(""), "''");
    }
}
