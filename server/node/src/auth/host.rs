//! Validates the `Host` header and compares it with `Origin`.
//!
//! Invariant: an accepted request has exactly one `Host`, in the form of RFC 9112, section 3.2.
//! Only HTTP/1.0 requests and probes (`/livez`, `/readyz`, `/metrics`) may omit it.

use std::net::{Ipv4Addr, Ipv6Addr};

use hyper::header::HOST;
use hyper::{HeaderMap, Version};

/// The last valid `Host` of a connection. Clients repeat it, so it is parsed only once.
#[derive(Debug, Default)]
pub(crate) struct HostCache {
    /// Initially empty. An empty `Host` is valid, and is not a public name.
    host: Vec<u8>,
    is_public_name: bool,
}

impl HostCache {
    /// Whether `host` is a [public name](is_public_name), or `None` if it is not valid.
    pub(crate) fn is_public_name(&mut self, host: &[u8]) -> Option<bool> {
        if self.host != host {
            if !is_valid(host) {
                return None;
            }
            host.clone_into(&mut self.host);
            self.is_public_name = is_public_name(host);
        }
        Some(self.is_public_name)
    }
}

/// Checks that a request has exactly one well-formed `Host`. Any name is accepted, because gateways
/// may use their own names for a node.
///
/// # Errors
/// A description of what is wrong with the header.
pub(crate) fn check(
    version: Version,
    headers: &HeaderMap,
    is_probe: bool,
) -> Result<(), &'static str> {
    let mut hosts = headers.get_all(HOST).iter();
    let detail = match (hosts.next(), hosts.next()) {
        (None, _) if is_probe || version == Version::HTTP_10 => return Ok(()),
        (Some(host), None) if is_valid(host.as_bytes()) => return Ok(()),
        (None, _) => "this header is missing: HTTP/1.1 needs it",
        (Some(_), None) => "this header is not a name or an address, with or without a port",
        (Some(_), Some(_)) => "this header is given twice",
    };
    Err(detail)
}

/// Whether this is a valid URI host (RFC 3986, section 3.2.2), with an optional port.
fn is_valid(host: &[u8]) -> bool {
    let (name, port) = split(host);
    let is_name = match name {
        [b'[', address @ .., b']'] => is_ipv6(address),
        _ => is_plain_name(name),
    };
    is_name && port.iter().all(u8::is_ascii_digit)
}

/// Whether a `Host` is a domain name, which the domain's owner could point at any address.
pub(super) fn is_public_name(host: &[u8]) -> bool {
    let mut name = split(host).0;
    while let Some(rest) = name.strip_suffix(b".") {
        name = rest;
    }

    let Some(last_dot) = name.iter().rposition(|byte| *byte == b'.') else {
        return false;
    };

    let is_localhost = name[last_dot + 1..].eq_ignore_ascii_case(b"localhost");
    let is_ipv4 = || str::from_utf8(name).is_ok_and(|name| name.parse::<Ipv4Addr>().is_ok());
    !is_localhost && !name.starts_with(b"[") && !is_ipv4()
}

/// Whether `Origin` matches `Host`. Both schemes are accepted, because a gateway may terminate TLS
/// in front of the node.
pub(super) fn is_origin_of(host: &[u8], origin: &[u8]) -> bool {
    let schemes: [(&[u8], &[u8]); 2] = [(b"http://", b"80"), (b"https://", b"443")];
    schemes.into_iter().any(|(scheme, usual_port)| {
        origin.strip_prefix(scheme).is_some_and(|origin| {
            let [host, origin] = [host, origin].map(|host| match split(host) {
                (name, []) => (name, usual_port),
                both => both,
            });
            host.0.eq_ignore_ascii_case(origin.0) && host.1 == origin.1
        })
    })
}

/// Splits a host into name and port. The port is empty if absent.
fn split(host: &[u8]) -> (&[u8], &[u8]) {
    match host.iter().rposition(|byte| matches!(byte, b':' | b']')) {
        Some(at) if host[at] == b':' => (&host[..at], &host[at + 1..]),
        _ => (host, &[]),
    }
}

fn is_plain_name(mut name: &[u8]) -> bool {
    loop {
        name = match name {
            [] => return true,
            [b'0'..=b'9' | b'a'..=b'z' | b'.', rest @ ..] => rest,
            [b'%', high, low, rest @ ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => {
                rest
            }
            [byte, rest @ ..] if byte.is_ascii_uppercase() || b"-_~!$&'()*+,;=".contains(byte) => {
                rest
            }
            _ => return false,
        };
    }
}

/// Also accepts a zone id (`%eth0`), because some clients send it with link-local addresses.
fn is_ipv6(address: &[u8]) -> bool {
    let address = String::from_utf8_lossy(address);
    let (address, zone) = address.split_once('%').unwrap_or((&address, ""));
    address.parse::<Ipv6Addr>().is_ok() && is_plain_name(zone.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_a_name_or_an_address_with_or_without_a_port() {
        for host in [
            "",
            "qiang_backend",
            "Node-1.example.:7400",
            "10.0.0.1:",
            "[::1]",
            "[::1]:7400",
            "[fe80::1%25eth0]:7400",
            "%2Frun%2Fqiang",
        ] {
            assert!(is_valid(host.as_bytes()), "{host}");
        }
        for host in [
            "a b",
            "a, b",
            "a/b",
            "user@a",
            "a:b",
            "a:1:2",
            "a:-1",
            "a%2",
            "::1",
            "[::1",
            "[::1]7400",
            "[a]",
            "[",
            "http://a",
            "节点",
        ] {
            assert!(!is_valid(host.as_bytes()), "{host}");
        }
    }

    #[test]
    fn the_cache_follows_every_change_of_the_host() {
        let mut cache = HostCache::default();
        for (host, expected) in [
            ("", Some(false)),
            ("127.0.0.1:7400", Some(false)),
            ("evil.example", Some(true)),
            ("a b", None),
            ("evil.example", Some(true)),
            ("", Some(false)),
        ] {
            for _ in 0..2 {
                assert_eq!(cache.is_public_name(host.as_bytes()), expected, "{host}");
            }
        }
    }

    #[test]
    fn an_origin_matches_a_host_with_the_same_name_and_port() {
        for (host, origin, is_same) in [
            ("127.0.0.1:7400", "http://127.0.0.1:7400", true),
            ("[::1]:7400", "http://[::1]:7400", true),
            ("Node:80", "http://node", true),
            ("node", "https://node", true),
            ("node:443", "http://node", false),
            ("127.0.0.1:7400", "http://127.0.0.1:8080", false),
            ("127.0.0.1:7400", "http://127.0.0.1", false),
            ("node:7400", "http://node.example:7400", false),
            ("null", "null", false),
            ("", "", false),
        ] {
            let found = is_origin_of(host.as_bytes(), origin.as_bytes());
            assert_eq!(found, is_same, "{origin} at {host}");
        }
    }
}
