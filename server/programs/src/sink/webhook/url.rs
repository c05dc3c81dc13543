//! The receiver's URL.
//!
//! Invariant: its user, password and query appear in no message, because they may be secrets.

use std::ffi::OsStr;
use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use clap::builder::{TypedValueParser, ValueParserFactory};
use clap::error::ErrorKind;
use hyper::Uri;
use hyper::header::HeaderValue;
use percent_encoding::percent_decode_str;

/// A validated URL, with its credentials split off.
#[derive(Clone)]
pub struct WebhookUrl {
    /// The URL without a user and a password.
    pub(super) uri: Uri,
    /// The value of `Authorization`, if the URL has a user or a password.
    pub(super) authorization: Option<HeaderValue>,
}

impl WebhookUrl {
    pub(in crate::sink) fn host(&self) -> &str {
        self.uri.host().unwrap_or_default()
    }
}

impl FromStr for WebhookUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const INVALID: &str = "write https://HOST/PATH or https://USER:PASSWORD@HOST/PATH, and \
            percent-encode any /, ? or # in the password, and any @ after the host";

        let (scheme, rest) = text.split_once("://").unwrap_or_default();
        let scheme = scheme.to_ascii_lowercase();
        if scheme != "http" && scheme != "https" {
            return Err("it must start with https:// or http://");
        }

        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let (credentials, address) = authority.rsplit_once('@').unwrap_or(("", authority));
        let uri: Uri = format!("{scheme}://{address}{path}").parse().map_err(|_| INVALID)?;

        // `Uri` accepts any text as a port, such as the start of a password with a `/`.
        let host = uri.host().unwrap_or_default();
        if host.is_empty() || host != address && uri.port().is_none() {
            return Err(INVALID);
        }

        // The start of such a password can also be a valid port, and that of a token a valid host.
        let has_cut_credentials = match uri.port() {
            Some(_) => path.contains('@'),
            None => uri.path().replace("/@", "").contains('@'),
        };
        if has_cut_credentials {
            return Err(INVALID);
        }

        let authorization = (!credentials.is_empty()).then(|| basic_authorization(credentials));
        Ok(WebhookUrl { uri, authorization })
    }
}

/// The header for `USER:PASSWORD` or `USER`, which are percent-encoded.
fn basic_authorization(credentials: &str) -> HeaderValue {
    let mut decoded: Vec<u8> = percent_decode_str(credentials).collect();
    if !credentials.contains(':') {
        decoded.push(b':');
    }

    let text = format!("Basic {}", BASE64_STANDARD.encode(decoded));
    let mut value = HeaderValue::from_str(&text).expect("base64 is valid in a header");
    value.set_sensitive(true);
    value
}

impl fmt::Display for WebhookUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = self.uri.scheme_str().unwrap_or_default();
        let address = self.uri.authority().map_or("", |authority| authority.as_str());
        write!(f, "{scheme}://{address}{}", self.uri.path())
    }
}

impl fmt::Debug for WebhookUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Parses a [`WebhookUrl`] for clap. clap's own errors would quote the URL with its password.
#[derive(Debug, Clone)]
pub struct WebhookUrlParser;

impl TypedValueParser for WebhookUrlParser {
    type Value = WebhookUrl;

    fn parse_ref(
        &self,
        command: &clap::Command,
        _: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<WebhookUrl, clap::Error> {
        value.to_string_lossy().parse().map_err(|why| {
            let message = format!("invalid URL of the webhook: {why}");
            command.clone().error(ErrorKind::ValueValidation, message)
        })
    }
}

impl ValueParserFactory for WebhookUrl {
    type Parser = WebhookUrlParser;

    fn value_parser() -> WebhookUrlParser {
        WebhookUrlParser
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_decoded_and_only_the_address_and_the_path_are_shown() {
        for (text, credentials, shown) in [
            ("https://shop:a%2Fb@c@host/qiang?key=k", Some("shop:a/b@c"), "https://host/qiang"),
            ("HTTP://token@[::1]:8080", Some("token:"), "http://[::1]:8080/"),
            ("http://[::1]/@shop", None, "http://[::1]/@shop"),
        ] {
            let url: WebhookUrl = text.parse().unwrap();
            let header = credentials.map(|text| format!("Basic {}", BASE64_STANDARD.encode(text)));
            let sent = url.authorization.as_ref().map(|value| value.to_str().unwrap());
            assert_eq!(sent, header.as_deref());
            assert_eq!(url.to_string(), shown);
        }
    }

    #[test]
    fn a_url_needs_a_scheme_a_host_and_a_numeric_port() {
        for text in
            ["host/qiang", "host:80", "ftp://host", "http://", "http://:80", "http://u:p/w@host"]
        {
            assert!(text.parse::<WebhookUrl>().is_err(), "{text}");
        }
    }

    #[test]
    fn credentials_are_not_mistaken_for_a_host_and_a_path() {
        for text in ["http://u:12/pw@host/", "http://u:12?pw@host/", "http://to/ken@host/"] {
            assert!(text.parse::<WebhookUrl>().is_err(), "{text}");
        }
        assert!("http://host/a%40b?to=a@b".parse::<WebhookUrl>().is_ok());
    }
}
