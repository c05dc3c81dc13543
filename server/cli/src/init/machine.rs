//! The machines that `qiang init` is given.
//!
//! Invariant: a host is safe to use as a folder's name, and in settings without escaping.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use qiang_engine::ids::check_name;
use qiang_node::auth::SHARED_NAME;

/// An IP address, or a DNS name in lower case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Host(String);

impl Host {
    pub(super) fn with_port(&self, port: u16) -> String {
        if self.is_ipv6() { format!("[{self}]:{port}") } else { format!("{self}:{port}") }
    }

    /// The address that listens on all interfaces, in this host's address family.
    pub(super) fn wildcard(&self, port: u16) -> String {
        let any = if self.is_ipv6() { "[::]" } else { "0.0.0.0" };
        format!("{any}:{port}")
    }

    /// Whether this is the host of `address`, which has a port.
    pub(crate) fn is_in(&self, address: &str) -> bool {
        address.rsplit_once(':').is_some_and(|(host, _)| host.parse::<Host>().as_ref() == Ok(self))
    }

    fn is_ipv6(&self) -> bool {
        self.0.contains(':')
    }
}

impl FromStr for Host {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_label = |label: &str| {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
            !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_allowed)
        };
        let is_numeric = text.chars().all(|c| c.is_ascii_digit() || c == '.');

        match text.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(address) if !address.is_unspecified() => Ok(Host(address.to_string())),
            Err(_) if text.eq_ignore_ascii_case(SHARED_NAME) => {
                Err("all nodes share this name: give the machine's own".to_owned())
            }
            Err(_) if !is_numeric && text.split('.').all(is_label) => {
                Ok(Host(text.to_ascii_lowercase()))
            }
            _ => Err("give a machine's IP address or host name, without a port".to_owned()),
        }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The machine of a node, written as `DC=HOST`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Machine {
    pub dc: String,
    pub host: Host,
}

impl FromStr for Machine {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (dc, host) =
            text.split_once('=').ok_or("write the data centre and the host, such as a=10.0.0.1")?;
        check_name(dc).map_err(|error| format!("the data centre's name: {error}"))?;
        Ok(Machine { dc: dc.to_owned(), host: host.parse()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_an_address_or_a_name() {
        let with_port = |text: &str| text.parse::<Host>().unwrap().with_port(7);
        assert_eq!(with_port("10.0.0.1"), "10.0.0.1:7");
        assert_eq!(with_port("[FD00:0::1]"), "[fd00::1]:7");
        assert_eq!(with_port("Node-1.example"), "node-1.example:7");
        for wrong in ["", "..", "a/b", "10.0.0.1:7400", "10.0.0.256", "0.0.0.0"] {
            assert!(wrong.parse::<Host>().is_err(), "{wrong:?} was accepted");
        }
    }
}
