//! The address of a target node. It is validated (host and port) before any request is sent.

use std::fmt;
use std::net::{SocketAddr, ToSocketAddrs};
use std::str::FromStr;

use crate::error::LoadTestError;

/// `host:port`, with or without `http://`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TargetAddress(String);

impl TargetAddress {
    /// The address as sent in the `Host` header.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Resolves the address.
    ///
    /// # Errors
    /// [`LoadTestError::Connect`] if the host name cannot be resolved.
    pub fn resolve(&self) -> Result<SocketAddr, LoadTestError> {
        let found = self.0.to_socket_addrs().map(|mut found| found.next());
        match found {
            Ok(Some(address)) => Ok(address),
            Ok(None) => Err(LoadTestError::Connect(format!(
                "cannot resolve {self}: the host name has no address"
            ))),
            Err(error) => Err(LoadTestError::Connect(format!(
                "cannot resolve {self}: {error}"
            ))),
        }
    }
}

impl From<SocketAddr> for TargetAddress {
    fn from(address: SocketAddr) -> Self {
        Self(address.to_string())
    }
}

impl fmt::Display for TargetAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for TargetAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bare = text.strip_prefix("http://").unwrap_or(text);
        let bare = bare.strip_suffix('/').unwrap_or(bare);
        if bare.starts_with("https://") {
            return Err("https is not supported; use host:port".to_owned());
        }
        let authority: hyper::http::uri::Authority = bare
            .parse()
            .map_err(|_| format!("{text:?} is not host:port"))?;
        if authority.port_u16().is_none() || authority.host().is_empty() {
            return Err(format!(
                "{text:?} has no port: use host:port, such as 127.0.0.1:7400"
            ));
        }
        Ok(Self(bare.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_host_and_port_with_or_without_a_scheme() {
        let address = |text: &str| text.parse::<TargetAddress>().map(|address| address.0);
        assert_eq!(address("http://node:1/"), Ok("node:1".to_owned()));
        assert_eq!(address("[::1]:7400"), Ok("[::1]:7400".to_owned()));
        for wrong in [
            "",
            "node",
            "https://node:1",
            "node:x",
            "a b:1",
            ":7400",
            "n:1/v1",
        ] {
            assert!(address(wrong).is_err(), "{wrong:?} was accepted");
        }
    }

    #[test]
    fn the_error_names_an_unresolvable_host() {
        let address: TargetAddress = "nowhere.invalid:7400".parse().unwrap();
        let error = address.resolve().unwrap_err();
        assert!(error.to_string().contains("nowhere.invalid:7400"));
        assert_eq!(error.exit_code(), 3);
    }
}
