//! The receiver's URL.
//!
//! Invariant: its user, its path and its query appear in no message, because they may be secrets.

use std::fmt;
use std::str::FromStr;

use clap::builder::ValueParserFactory;
use hyper::Uri;

use super::login::PASSWORD;
use crate::program::url_secrets::{UrlParser, UrlParts};

/// A validated URL, with its user split off.
#[derive(Clone)]
pub struct WebhookUrl {
    /// The URL without a user.
    pub(super) uri: Uri,
    /// The user for basic authentication, percent-encoded.
    pub(super) user: Option<String>,
}

impl WebhookUrl {
    pub(in crate::sink) fn host(&self) -> &str {
        self.uri.host().unwrap_or_default()
    }
}

impl FromStr for WebhookUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || "write https://HOST/PATH or https://USER@HOST/PATH".to_owned();

        let (scheme, rest) = text.split_once("://").unwrap_or_default();
        let scheme = scheme.to_ascii_lowercase();
        if scheme != "http" && scheme != "https" {
            return Err("it must start with https:// or http://".to_owned());
        }

        let UrlParts { user, hosts, tail } = UrlParts::split(rest, PASSWORD)?;
        let uri: Uri = format!("{scheme}://{hosts}{tail}").parse().map_err(|_| invalid())?;

        // `Uri` accepts any text as a port.
        let host = uri.host().unwrap_or_default();
        if host.is_empty() || host != hosts && uri.port().is_none() {
            return Err(invalid());
        }

        let user = user.filter(|user| !user.is_empty()).map(str::to_owned);
        Ok(WebhookUrl { uri, user })
    }
}

impl fmt::Display for WebhookUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = self.uri.scheme_str().unwrap_or_default();
        let address = self.uri.authority().map_or("", |authority| authority.as_str());
        write!(f, "{scheme}://{address}")
    }
}

impl fmt::Debug for WebhookUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl ValueParserFactory for WebhookUrl {
    type Parser = UrlParser<Self>;

    fn value_parser() -> Self::Parser {
        UrlParser::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_scheme_and_the_address_are_shown() {
        for (text, user, shown) in [
            ("https://shop@host/qiang?key=k", Some("shop"), "https://host"),
            ("HTTP://token@[::1]:8080", Some("token"), "http://[::1]:8080"),
            ("http://[::1]/@shop", None, "http://[::1]"),
        ] {
            let url: WebhookUrl = text.parse().unwrap();
            assert_eq!(url.user.as_deref(), user);
            assert_eq!(url.to_string(), shown);
        }
    }

    #[test]
    fn a_url_needs_a_scheme_a_host_and_a_numeric_port() {
        for text in ["host/qiang", "host:80", "ftp://host", "http://", "http://:80", "http://u:p/w"]
        {
            assert!(text.parse::<WebhookUrl>().is_err(), "{text}");
        }
    }
}
