//! Reads the validity period, the host names and the purpose of a certificate, and checks whether a
//! new certificate may replace it.
//!
//! Invariant: this module does not verify signatures. Clients do, with their certificate authority.

mod fields;

use jiff::{SignedDuration, Timestamp};

/// The name in every certificate of `qiang init`, with which a proxy can verify any node. No name
/// under `.invalid` resolves, so it is nobody's address, and it never counts as a node's host.
pub const SHARED_NAME: &str = "nodes.qiang.invalid";

/// Tolerated clock skew of the issuer of a new certificate.
const ISSUED_AHEAD: SignedDuration = SignedDuration::from_mins(1);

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
        let mut certificate = fields::read(der)?;
        certificate.hosts.retain(|host| host != SHARED_NAME);
        Some(certificate)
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

#[cfg(test)]
mod tests;
