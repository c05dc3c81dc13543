//! What the certificate for clients says of its time and its hosts, and whether another one may
//! take its place.
//!
//! The TLS library shows a certificate without reading it, and has no way to list what it names. So
//! these two things are read here, by RFC 5280, section 4.1.
//!
//! Invariant: nothing is vouched for here. That is for clients, who know the authority.

use std::net::IpAddr;

use jiff::civil::DateTime;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};

/// How far the clock of whoever has just issued a certificate may be ahead.
const ISSUED_AHEAD: SignedDuration = SignedDuration::from_mins(1);

/// Tags of DER.
const UTC_TIME: u8 = 0x17;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
const DNS_NAME: u8 = 0x82;
const IP_ADDRESS: u8 = 0x87;

/// The id of the extension `subjectAltName`: 2.5.29.17.
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1d, 0x11];

/// What a certificate says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Certificate {
    not_before: Timestamp,
    not_after: Timestamp,
    /// Names in small letters, and addresses.
    hosts: Vec<String>,
}

impl Certificate {
    /// Reads one in DER; `None` if it is none.
    pub(super) fn read(der: &[u8]) -> Option<Self> {
        let (_, whole) = values(der).next()?;
        let (_, signed) = values(whole).next()?;
        let mut fields = values(signed).skip_while(|(tag, _)| *tag == VERSION);
        // After the serial number, the signature's kind and the issuer.
        let mut validity = values(fields.nth(3)?.1).map(time);
        let extensions = fields.find(|(tag, _)| *tag == EXTENSIONS);
        let hosts = extensions.and_then(|(_, extensions)| hosts_in(extensions));
        Some(Certificate {
            not_before: validity.next()??,
            not_after: validity.next()??,
            hosts: hosts.unwrap_or_default(),
        })
    }

    /// Whether it is valid at this time.
    ///
    /// # Errors
    /// Why not.
    pub(super) fn check_time(&self, now: Timestamp) -> Result<(), String> {
        if now > self.not_after {
            return Err(format!("it expired at {}", self.not_after));
        }
        if self.not_before.duration_since(now) > ISSUED_AHEAD {
            return Err(format!("it is not valid before {}", self.not_before));
        }
        Ok(())
    }

    /// Whether it may take the place of `present` at a node that tells clients to ask for `host`.
    /// Clients may ask by any name that `present` has, and one that was dropped on purpose is no
    /// fault. So it is another host's if it drops `host`, or else all of them.
    ///
    /// # Errors
    /// Why not.
    pub(super) fn check_replacement(
        &self,
        present: &Certificate,
        host: &str,
        now: Timestamp,
    ) -> Result<(), String> {
        // Whatever is wrong with the one that is there must not keep tokens from being changed.
        if self == present {
            return Ok(());
        }
        self.check_time(now)?;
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
            "it is for [{}] and not for {needed}, as the present one is; if that is meant, restart the node",
            self.hosts.join(", ")
        ))
    }

    fn names(&self, host: &str) -> bool {
        let domain = host.split_once('.').map(|(_, domain)| domain);
        let is_below = |name: &str| domain.is_some() && name.strip_prefix("*.") == domain;
        self.hosts.iter().any(|name| name == host || is_below(name))
    }
}

/// What `subjectAltName` names, if it is among these.
fn hosts_in(extensions: &[u8]) -> Option<Vec<String>> {
    let (_, list) = values(extensions).next()?;
    let is_wanted =
        |extension| values(extension).next().map(|(_, id)| id) == Some(SUBJECT_ALT_NAME);
    let (_, extension) = values(list).find(|(_, extension)| is_wanted(extension))?;
    let (_, content) = values(extension).last()?;
    let (_, names) = values(content).next()?;
    let host = |(tag, name): (u8, &[u8])| match tag {
        DNS_NAME => Some(String::from_utf8_lossy(name).to_ascii_lowercase()),
        IP_ADDRESS => {
            let address = <[u8; 4]>::try_from(name).map(IpAddr::from);
            let address = address.or_else(|_| <[u8; 16]>::try_from(name).map(IpAddr::from));
            Some(address.ok()?.to_string())
        }
        _ => None,
    };
    Some(values(names).filter_map(host).collect())
}

fn time((tag, text): (u8, &[u8])) -> Option<Timestamp> {
    let text = std::str::from_utf8(text).ok()?;
    let century = match tag {
        UTC_TIME if text < "50" => "20",
        UTC_TIME => "19",
        _ => "",
    };
    let civil = DateTime::strptime("%Y%m%d%H%M%SZ", format!("{century}{text}")).ok()?;
    // The end of the year 9999, which stands for "never", is later than any timestamp.
    Some(Offset::UTC.to_timestamp(civil).unwrap_or(Timestamp::MAX))
}

/// Tag and content of the values that follow each other in DER, as far as they are whole.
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
#[path = "certificate_tests.rs"]
mod tests;
