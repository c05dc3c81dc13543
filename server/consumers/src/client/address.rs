//! A node's address. Invariant: it has a host, a port and no password, and is validated before any
//! request.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use qiang_api::address::check_no_password;

/// Where a node listens: `host:port`, with or without `http://`, or `https://host:port`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerAddress {
    authority: String,
    uses_tls: bool,
}

impl FromStr for ServerAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        check_no_password(text)?;

        // A list may have a space after each comma.
        let text = text.trim();
        let after_https = text.strip_prefix("https://");
        let bare = after_https.unwrap_or_else(|| text.trim_prefix("http://"));
        let bare = bare.trim_suffix('/');

        let authority: hyper::http::uri::Authority =
            bare.parse().map_err(|_| format!("{text:?} is not host:port"))?;
        if authority.port_u16().is_none() || authority.host().is_empty() {
            return Err(format!("{text:?} has no port: give host:port, such as 127.0.0.1:7400"));
        }

        Ok(Self { authority: bare.to_owned(), uses_tls: after_https.is_some() })
    }
}

/// Addresses with commas between them.
#[derive(Debug, Clone)]
pub struct ServerList(pub Vec<ServerAddress>);

impl FromStr for ServerList {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // A password may have a comma, so this check precedes the split.
        check_no_password(text)
            .map_err(|why| format!("{why}: give a token with --token or QIANG_TOKEN"))?;

        text.split(',').map(str::parse).collect::<Result<_, _>>().map(ServerList)
    }
}

impl ServerAddress {
    pub(crate) fn uses_tls(&self) -> bool {
        self.uses_tls
    }

    /// The base URL, without a trailing slash.
    pub fn url(&self) -> String {
        let scheme = if self.uses_tls { "https" } else { "http" };
        format!("{scheme}://{}", self.authority)
    }
}

impl From<SocketAddr> for ServerAddress {
    fn from(address: SocketAddr) -> Self {
        Self { authority: address.to_string(), uses_tls: false }
    }
}

impl fmt::Display for ServerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.uses_tls { "https://" } else { "" };
        write!(f, "{scheme}{}", self.authority)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_host_and_port_with_or_without_a_scheme() {
        let address = |text: &str| {
            let address = text.parse::<ServerAddress>();
            address.map(|address| (address.to_string(), address.uses_tls))
        };
        let plain = |text: &str| Ok((text.to_owned(), false));
        assert_eq!(address("127.0.0.1:7400"), plain("127.0.0.1:7400"));
        assert_eq!(address("http://node:1/"), plain("node:1"));
        assert_eq!(address(" node:1"), plain("node:1"));
        assert_eq!(address("[::1]:7400"), plain("[::1]:7400"));
        let secured = Ok(("https://node:1".to_owned(), true));
        assert_eq!(address("https://node:1/"), secured);
        for wrong in [
            "",
            "node",
            "https://node",
            "node:x",
            "a b:1",
            "http://",
            "http://https://n:1",
            ":7400",
            "n:1/v1",
        ] {
            assert!(address(wrong).is_err(), "{wrong:?} was accepted");
        }
    }
}
