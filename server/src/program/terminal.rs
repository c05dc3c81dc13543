//! Text for a terminal: messages on stderr, and JSON values without control characters.

use std::fmt::Display;
use std::io::{self, Write};

use serde_json::Value;

/// What stands for an absent value.
const NONE: &str = "-";

/// Says something on stderr. Where nobody reads that any more, as behind `2>&1 | head`, `eprintln!`
/// would panic, and the exit code would be that of the panic.
pub(crate) fn print_stderr(text: impl Display) {
    let _ = writeln!(io::stderr(), "{text}");
}

/// A value in a table: texts without quotes, nothing as a dash, lists with commas.
pub(crate) fn cell(value: &Value) -> String {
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

/// The members of an object on one line: `name=value`, with spaces between.
pub(crate) fn pairs(object: &Value) -> String {
    let fields = object.as_object().into_iter().flatten();
    let fields = fields.map(|(name, value)| format!("{}={}", printable(name), cell(value)));
    fields.collect::<Vec<_>>().join(" ")
}

/// A text with every control character replaced: titles and ids come from others, and a
/// terminal obeys such characters.
pub(crate) fn printable(text: &str) -> String {
    text.chars()
        .map(|c| if c.is_control() { '\u{fffd}' } else { c })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn nothing_that_a_terminal_obeys_is_printed() {
        assert_eq!(cell(&json!("a\u{1b}[2Jb\nc")), "a\u{fffd}[2Jb\u{fffd}c");
        assert_eq!(cell(&json!("剩余数 ok")), "剩余数 ok");
    }

    #[test]
    fn cells_tell_absent_values_and_lists() {
        assert_eq!(cell(&json!(null)), "-");
        assert_eq!(cell(&json!([])), "-");
        assert_eq!(cell(&json!(["app", "web"])), "app,web");
        assert_eq!(cell(&json!({"a": 5, "b": "c"})), "{a=5 b=c}");
        assert_eq!(cell(&json!(false)), "false");
    }
}
