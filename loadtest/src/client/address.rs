//! The address of a target node. It is validated (host and port) before any request is sent.

use std::fmt;
use std::net::{SocketAddr, ToSocketAddrs};
use std::str::FromStr;

use hyper::http::uri::Authority;

use crate::error::LoadTestError;

/// `host:port`, and the protocol that is spoken there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TargetAddress {
    authority: Authority,
    is_redis: bool,
    is_tls: bool,
}

impl TargetAddress {
    /// Parses the address of a Redis port: `host:port`, with or without `redis://` or `rediss://`.
    ///
    /// # Errors
    /// The text is not such an address.
    pub fn parse_redis(text: &str) -> Result<Self, String> {
        Self::parse(text, true)
    }

    fn parse(text: &str, is_redis: bool) -> Result<Self, String> {
        // This check comes first, because the other errors quote the text.
        if text.contains('@') {
            return Err("an address cannot contain a password: use --token".to_owned());
        }

        let plain = if is_redis { "redis" } else { "http" };
        let (scheme, bare) = text.split_once("://").unwrap_or((plain, text));
        let is_tls = scheme.strip_suffix('s') == Some(plain);
        if scheme != plain && !is_tls {
            return Err(format!(
                "expected {plain}:// or {plain}s://; --target takes the HTTP address, and --redis the Redis address"
            ));
        }

        let bare = bare.trim_suffix('/');
        let authority: Authority =
            bare.parse().map_err(|_| format!("{text:?} is not host:port"))?;
        if authority.port_u16().is_none() || authority.host().is_empty() {
            return Err(format!("{text:?} has no port: use host:port, such as 127.0.0.1:7400"));
        }

        Ok(Self { authority, is_redis, is_tls })
    }

    /// The same address, for the Redis protocol.
    #[must_use]
    pub fn for_redis(self) -> Self {
        Self { is_redis: true, ..self }
    }

    /// The same address, with or without TLS.
    #[must_use]
    pub fn with_tls(self, is_tls: bool) -> Self {
        Self { is_tls, ..self }
    }

    /// Whether the port speaks the Redis protocol.
    pub fn is_redis(&self) -> bool {
        self.is_redis
    }

    /// Whether the port uses TLS.
    pub fn is_tls(&self) -> bool {
        self.is_tls
    }

    /// The address as sent in the `Host` header.
    pub fn as_str(&self) -> &str {
        self.authority.as_str()
    }

    /// The host name or IP address that the server's certificate must name.
    pub(super) fn host(&self) -> &str {
        self.authority.host().trim_matches(['[', ']'])
    }

    /// The address with its scheme.
    pub(super) fn url(&self) -> String {
        let plain = if self.is_redis { "redis" } else { "http" };
        let secure = if self.is_tls { "s" } else { "" };
        format!("{plain}{secure}://{}", self.authority)
    }

    /// Resolves the address.
    ///
    /// # Errors
    /// [`LoadTestError::Connect`] if the host name cannot be resolved.
    pub fn resolve(&self) -> Result<SocketAddr, LoadTestError> {
        match self.as_str().to_socket_addrs().map(|mut addresses| addresses.next()) {
            Ok(Some(address)) => Ok(address),
            Ok(None) => Err(LoadTestError::Connect(format!(
                "cannot resolve {self}: the host name has no address"
            ))),
            Err(error) => Err(LoadTestError::Connect(format!("cannot resolve {self}: {error}"))),
        }
    }
}

impl From<SocketAddr> for TargetAddress {
    fn from(address: SocketAddr) -> Self {
        let authority = address.to_string().parse();
        Self {
            authority: authority.expect("a socket address is host:port"),
            is_redis: false,
            is_tls: false,
        }
    }
}

impl fmt::Display for TargetAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_redis || self.is_tls {
            f.write_str(&self.url())
        } else {
            f.write_str(self.as_str())
        }
    }
}

impl FromStr for TargetAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text, false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_host_and_port_with_or_without_a_scheme() {
        let address = |text: &str| text.parse::<TargetAddress>().map(|at| at.to_string());
        assert_eq!(address("http://node:1/"), Ok("node:1".to_owned()));
        assert_eq!(address("[::1]:7400"), Ok("[::1]:7400".to_owned()));
        for wrong in [
            "",
            "node",
            "redis://node:1",
            "user:secret@node:1",
            "node:x",
            "a b:1",
            ":7400",
            "n:1/v1",
        ] {
            assert!(address(wrong).is_err(), "{wrong:?} was accepted");
        }
    }

    #[test]
    fn the_scheme_selects_tls() {
        let https: TargetAddress = "https://[::1]:1".parse().unwrap();
        assert_eq!((https.is_tls(), https.host()), (true, "::1"));
        let redis = |text| TargetAddress::parse_redis(text).map(|at| (at.is_tls(), at.url()));
        assert_eq!(redis("n:1"), Ok((false, "redis://n:1".to_owned())));
        assert_eq!(redis("redis://n:1"), redis("n:1"));
        assert_eq!(redis("rediss://n:1"), Ok((true, "rediss://n:1".to_owned())));
        assert!(redis("https://n:1").is_err());
    }

    #[test]
    fn the_error_names_an_unresolvable_host() {
        let address: TargetAddress = "nowhere.invalid:7400".parse().unwrap();
        let error = address.resolve().unwrap_err();
        assert!(error.to_string().contains("nowhere.invalid:7400"));
        assert_eq!(error.exit_code(), 3);
    }
}
