//! A list of peer addresses in a setting or a flag.
//!
//! Invariant: every entry has the form `host:port`, so a node never waits forever for a malformed
//! address to resolve.

use std::str::FromStr;

use qiang_api::address::check_no_password;
use serde::{Deserialize, Serialize};

/// The longest host name in bytes (RFC 1035), plus brackets and a port.
const ADDRESS_BYTES_MAX: usize = 255 + 8;

/// Peer addresses. They are written as a list, or as one comma-separated string.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "UnparsedPeers", into = "String")]
pub struct PeerList(pub Vec<String>);

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected an address or a list of addresses")]
enum UnparsedPeers {
    String(String),
    List(Vec<String>),
}

impl FromStr for PeerList {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        check_no_password(text)?;

        text.split(',')
            .map(str::trim)
            .filter(|entry| !entry.is_empty())
            .map(|entry| {
                if is_peer_address(entry) {
                    return Ok(entry.to_owned());
                }
                Err(format!(
                    "{entry:?} is not a peer address: write HOST:PORT, such as 10.0.0.1:7500"
                ))
            })
            .collect::<Result<_, _>>()
            .map(PeerList)
    }
}

impl TryFrom<UnparsedPeers> for PeerList {
    type Error = String;

    fn try_from(given: UnparsedPeers) -> Result<Self, String> {
        match given {
            UnparsedPeers::String(text) => text.parse(),
            UnparsedPeers::List(list) => list.join(",").parse(),
        }
    }
}

impl From<PeerList> for String {
    fn from(PeerList(entries): PeerList) -> String {
        entries.join(",")
    }
}

/// Whether `address` has the form `host:port`. An IPv6 host must be in brackets.
pub(crate) fn is_peer_address(address: &str) -> bool {
    let well_formed = address.rsplit_once(':').is_some_and(|(host, port)| {
        let host_fits =
            !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || c.is_control());
        let bracketed = !host.contains(':') || (host.starts_with('[') && host.ends_with(']'));
        host_fits && bracketed && port.parse::<u16>().is_ok_and(|port| port != 0)
    });
    well_formed && address.len() <= ADDRESS_BYTES_MAX
}
