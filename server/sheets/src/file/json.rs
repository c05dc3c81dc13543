//! Reads promotions as JSON: one per line, indented, or in an array.
//!
//! Invariant: each promotion keeps its original text, apart from line breaks. In the output, it
//! stays on the line where it starts in the input. If an earlier promotion already occupies that
//! line, it goes on the next free line.

use serde::de::{Error as _, IgnoredAny};
use serde_json::value::RawValue;
use serde_json::{Deserializer, Error};

/// Whether the file has one promotion per line. Some of its lines may be invalid.
pub fn has_lines(bytes: &[u8]) -> bool {
    let mut lines = bytes.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let is_json = |line: &[u8]| serde_json::from_slice::<IgnoredAny>(line).is_ok();

    // Rule out a multi-line array. Its last element has no trailing comma, so that line is valid
    // JSON by itself. Reading the file line by line would import only that element.
    let opens_array = |line: &[u8]| line.starts_with(b"[") && !is_json(line);
    let first = lines.clone().find(|line| !line.is_empty());
    !first.is_some_and(opens_array) && lines.any(|line| line.starts_with(b"{") && is_json(line))
}

/// Converts JSON text to one object per line. The whole text must be JSON.
pub(super) fn to_lines(text: &str) -> Result<Vec<u8>, Error> {
    let mut lines = Vec::new();
    // `breaks` counts the line breaks in `text[..seen]`, and `written` counts those in `lines`.
    let mut seen = 0;
    let mut breaks = 0;
    let mut written = 0;
    for value in Deserializer::from_str(text).into_iter::<&RawValue>() {
        let value = value?;
        let objects: Vec<&RawValue> = serde_json::from_str(value.get()).unwrap_or(vec![value]);
        for object in objects.into_iter().map(RawValue::get) {
            if !object.starts_with('{') {
                return Err(Error::custom("each promotion must be an object"));
            }

            let start = object.as_ptr().addr() - text.as_ptr().addr();
            breaks += text[seen..start].matches('\n').count();
            seen = start;

            lines.extend((written..breaks).map(|_| b'\n'));
            lines.extend(object.bytes().filter(|byte| *byte != b'\n'));
            lines.push(b'\n');
            written = written.max(breaks) + 1;
        }
    }
    Ok(lines)
}
