//! Percent-encoding of URL paths and query strings.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'.').remove(b'_').remove(b':').remove(b'-').remove(b'~');

/// Percent-encodes a string as one path segment or query value.
pub fn url_encode(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// A path with the query parameters that are present.
pub fn with_query(path: &str, parameters: &[(&str, Option<String>)]) -> String {
    let mut out = path.to_owned();
    let mut mark = '?';
    for (name, value) in parameters {
        if let Some(value) = value {
            out.push(mark);
            out.push_str(name);
            out.push('=');
            out.push_str(&url_encode(value));
            mark = '&';
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_has_only_what_was_given_and_escapes_it() {
        let path = with_query(
            "/v1/x",
            &[("a", None), ("b", Some("1 2&c".into())), ("d", Some("A:1".into()))],
        );
        assert_eq!(path, "/v1/x?b=1%202%26c&d=A:1");
        assert_eq!(with_query("/v1/x", &[("a", None)]), "/v1/x");
    }
}
