//! Reads the validity period, the host names and the purpose of a certificate, and checks whether a
//! new certificate may replace it.
//!
//! The TLS library serves a certificate without parsing it and cannot list its names. So this
//! module parses these parts, following RFC 5280, section 4.1.
//!
//! Invariant: this module does not verify signatures. Clients do, with their certificate authority.

use std::net::IpAddr;

use jiff::civil::DateTime;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};

/// The name in every certificate of `qiang init`, with which a proxy can verify any node. No name
/// under `.invalid` resolves, so it is nobody's address, and it never counts as a node's host.
pub const SHARED_NAME: &str = "nodes.qiang.invalid";

/// Tolerated clock skew of the issuer of a new certificate.
const ISSUED_AHEAD: SignedDuration = SignedDuration::from_mins(1);

/// DER tags.
const UTC_TIME: u8 = 0x17;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
const DNS_NAME: u8 = 0x82;
const IP_ADDRESS: u8 = 0x87;

/// The object id of the `subjectAltName` extension: 2.5.29.17.
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1d, 0x11];

/// The object id of the `extKeyUsage` extension: 2.5.29.37.
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 0x25];

/// The object id of the key purpose `serverAuth`: 1.3.6.1.5.5.7.3.1.
const SERVER_AUTH: &[u8] = &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x01];

/// The validity period, hosts and purpose of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Certificate {
    not_before: Timestamp,
    not_after: Timestamp,
    /// Lower-case DNS names, and IP addresses.
    hosts: Vec<String>,
    /// False if the certificate lists its purposes, and server authentication is not among them.
    is_for_servers: bool,
}

impl Certificate {
    /// Parses a certificate and its intermediates. A peer checks all of them, so the result is
    /// valid only while all are. Returns `None` if the first is malformed.
    pub(crate) fn read_chain(chain: &[impl AsRef<[u8]>]) -> Option<Self> {
        let (leaf, issuers) = chain.split_first()?;
        let mut certificate = Self::read(leaf.as_ref())?;

        for issuer in issuers.iter().filter_map(|der| Self::read(der.as_ref())) {
            certificate.not_before = certificate.not_before.max(issuer.not_before);
            certificate.not_after = certificate.not_after.min(issuer.not_after);
        }
        Some(certificate)
    }

    /// Parses a DER certificate. Returns `None` if it is malformed.
    pub(crate) fn read(der: &[u8]) -> Option<Self> {
        let (_, certificate) = values(der).next()?;
        let (_, signed) = values(certificate).next()?;
        let mut fields = values(signed).skip_while(|(tag, _)| *tag == VERSION);

        // Skip the serial number, the signature algorithm and the issuer.
        let mut validity = values(fields.nth(3)?.1).map(time);

        let extensions = fields.find(|(tag, _)| *tag == EXTENSIONS);
        let list = |id| extension_list(extensions?.1, id);
        let has_server_auth = |purposes| values(purposes).any(|(_, id)| id == SERVER_AUTH);

        Some(Certificate {
            not_before: validity.next()??,
            not_after: validity.next()??,
            hosts: list(SUBJECT_ALT_NAME).map(hosts_in).unwrap_or_default(),
            is_for_servers: list(EXTENDED_KEY_USAGE).is_none_or(has_server_auth),
        })
    }

    /// The end of the validity period.
    pub(crate) fn not_after(&self) -> Timestamp {
        self.not_after
    }

    /// Checks that the certificate is valid at `now`.
    ///
    /// # Errors
    /// The certificate has expired or is not yet valid.
    pub(super) fn check_time(&self, now: Timestamp) -> Result<(), String> {
        if now > self.not_after {
            return Err(format!("it expired at {}", self.not_after));
        }
        if self.not_before.duration_since(now) > ISSUED_AHEAD {
            return Err(format!("it is not valid before {}", self.not_before));
        }
        Ok(())
    }

    /// Checks that this certificate may replace the current one, `present`, on a node that
    /// advertises `host`.
    ///
    /// Clients may connect with any name in `present`. But an operator may remove a name on
    /// purpose, so the new certificate need not cover them all. If `present` covers `host`, the new
    /// certificate must cover `host` too. Otherwise, it must cover `host` or a name in `present`.
    ///
    /// # Errors
    /// The reason why the replacement is rejected.
    pub(crate) fn check_replacement(
        &self,
        present: &Certificate,
        host: &str,
        now: Timestamp,
    ) -> Result<(), String> {
        // An unchanged certificate always passes, even if it has expired. Otherwise a reload that
        // only changes the tokens would report a certificate error.
        if self == present {
            return Ok(());
        }

        self.check_time(now)?;
        if !self.is_for_servers {
            return Err("its extended key usage lacks serverAuth".to_owned());
        }

        let host = host.to_ascii_lowercase();
        let shares = |one: &Self, other: &Self| one.hosts.iter().any(|host| other.names(host));

        let needed = if self.names(&host) || present.hosts.is_empty() {
            return Ok(());
        } else if present.names(&host) {
            host
        } else if shares(self, present) || shares(present, self) {
            return Ok(());
        } else {
            present.hosts.join(" or ")
        };
        Err(format!(
            "it is for [{}] and not for {needed}, which the current certificate covers; if this is intended, restart the node",
            self.hosts.join(", ")
        ))
    }

    fn names(&self, host: &str) -> bool {
        let domain = host.split_once('.').map(|(_, domain)| domain);
        let is_below = |name: &str| domain.is_some() && name.strip_prefix("*.") == domain;
        self.hosts.iter().any(|name| name == host || is_below(name))
    }
}

/// The elements of the extension with this object id, if there is one.
fn extension_list<'a>(extensions: &'a [u8], wanted: &[u8]) -> Option<&'a [u8]> {
    let (_, list) = values(extensions).next()?;
    let is_wanted = |extension| values(extension).next().map(|(_, id)| id) == Some(wanted);
    let (_, extension) = values(list).find(|(_, extension)| is_wanted(extension))?;
    let (_, content) = values(extension).last()?;
    Some(values(content).next()?.1)
}

/// The hosts among the names of a `subjectAltName` extension.
fn hosts_in(names: &[u8]) -> Vec<String> {
    let host = |(tag, name): (u8, &[u8])| match tag {
        DNS_NAME => Some(String::from_utf8_lossy(name).to_ascii_lowercase()),
        IP_ADDRESS => {
            let address = <[u8; 4]>::try_from(name)
                .map(IpAddr::from)
                .or_else(|_| <[u8; 16]>::try_from(name).map(IpAddr::from));
            Some(address.ok()?.to_string())
        }
        _ => None,
    };
    values(names).filter_map(host).filter(|host| host != SHARED_NAME).collect()
}

fn time((tag, text): (u8, &[u8])) -> Option<Timestamp> {
    let text = std::str::from_utf8(text).ok()?;
    let century = match tag {
        UTC_TIME if text < "50" => "20",
        UTC_TIME => "19",
        _ => "",
    };
    let civil = DateTime::strptime("%Y%m%d%H%M%SZ", format!("{century}{text}")).ok()?;
    // The end of the year 9999 means "never expires" and is beyond the range of `Timestamp`.
    Some(Offset::UTC.to_timestamp(civil).unwrap_or(Timestamp::MAX))
}

/// Iterates over the tag and content of consecutive DER values, up to the first incomplete one.
fn values(mut der: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (&[tag, first], rest) = der.split_first_chunk()?;
        let (length, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            0x81..=0x83 => {
                let (digits, rest) = rest.split_at_checked(usize::from(first - 0x80))?;
                let digits = digits.iter().copied().map(usize::from);
                (digits.fold(0, |length, digit| length << 8 | digit), rest)
            }
            _ => return None,
        };

        let (content, rest) = rest.split_at_checked(length)?;
        der = rest;
        Some((tag, content))
    })
}

#[cfg(test)]
mod tests;
