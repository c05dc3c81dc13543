//! The web origins that a setting allows for cross-origin requests (CORS).
//!
//! Invariant: every entry is `*` or has the format of a browser's `Origin` header. Any other entry
//! could never match, and is rejected.

use qiang_api::address::check_no_password;
use serde::{Deserialize, Serialize};

/// The entry that allows every origin.
const ANY: &str = "*";

/// A list of origins. It is written as a list, or as one comma-separated string.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "UnparsedOrigins", into = "String")]
pub struct Origins(Vec<String>);

impl Origins {
    /// The value of `Access-Control-Allow-Origin` for a request from `origin`, if it is allowed.
    pub(crate) fn allow(&self, origin: Option<&[u8]>) -> Option<&str> {
        if self.has_any() {
            return Some(ANY);
        }
        self.0.iter().map(String::as_str).find(|entry| Some(entry.as_bytes()) == origin)
    }

    /// Whether the result of [`Self::allow`] depends on the origin.
    pub(crate) fn varies(&self) -> bool {
        !self.0.is_empty() && !self.has_any()
    }

    fn has_any(&self) -> bool {
        self.0.iter().any(|entry| entry == ANY)
    }
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected an origin or a list of origins")]
enum UnparsedOrigins {
    String(String),
    List(Vec<String>),
}

impl TryFrom<UnparsedOrigins> for Origins {
    type Error = String;

    fn try_from(given: UnparsedOrigins) -> Result<Self, String> {
        let text = match given {
            UnparsedOrigins::String(text) => text,
            UnparsedOrigins::List(list) => list.join(","),
        };
        check_no_password(&text)?;

        text.split(',')
            .map(str::trim)
            .filter(|entry| !entry.is_empty())
            .map(parse)
            .collect::<Result<_, _>>()
            .map(Origins)
    }
}

impl From<Origins> for String {
    fn from(Origins(entries): Origins) -> String {
        entries.join(",")
    }
}

/// Validates an entry and normalizes it as browsers do: lower case, and no default port.
fn parse(entry: &str) -> Result<String, String> {
    let origin = entry.to_ascii_lowercase();
    let is_scheme = |byte: u8| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte);
    let is_host = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
    let consists_of = |text: &str, is: fn(u8) -> bool| !text.is_empty() && text.bytes().all(is);

    match origin.split_once("://") {
        None if origin == ANY => Ok(origin),
        Some((scheme, host)) if consists_of(scheme, is_scheme) && consists_of(host, is_host) => {
            let without_port = match scheme {
                "http" => origin.strip_suffix(":80"),
                "https" => origin.strip_suffix(":443"),
                _ => None,
            };
            Ok(without_port.unwrap_or(&origin).to_owned())
        }
        _ => Err(format!(
            "{entry:?} is not an origin: write a scheme and a host without a path, such as \
             https://shop.example, or * for all origins"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_normalized_as_browsers_send_them() {
        for (entry, origin) in [
            ("HTTPS://Shop.Example:443", "https://shop.example"),
            ("http://localhost:8080", "http://localhost:8080"),
            ("http://[::1]:80", "http://[::1]"),
        ] {
            assert_eq!(parse(entry).unwrap(), origin);
        }
    }

    #[test]
    fn entries_that_are_not_origins_are_refused() {
        for entry in ["null", "a.b", "https://", "https://a.b/", "https://*.b"] {
            assert!(parse(entry).unwrap_err().contains(entry), "{entry}");
        }
    }
}
