//! TLS for PostgreSQL connections: libpq's `sslmode` and `sslrootcert`, implemented with rustls.
//!
//! Invariant: a URL that names a certificate authority (CA) never falls back to plain text.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

use percent_encoding::percent_decode_str;
use qiang_raft::peer::{self, AnyNameVerifier};
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::client::trust;
use crate::program::terminal::print_warning;

/// How the server's certificate is checked.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CertificateCheck {
    Nothing,
    /// A CA in this file must have signed the certificate.
    Authority(PathBuf),
    /// The certificate must match the server's host, and a trusted CA must have signed it. The CAs
    /// come from this file, or else from the system's trust store.
    Full(Option<PathBuf>),
}

/// The TLS parameters of a URL.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TlsPolicy {
    pub(super) mode: SslMode,
    /// The mode of a second attempt, if the first fails.
    pub(super) fallback: Option<SslMode>,
    pub(super) check: CertificateCheck,
    /// What `sslmode=require` leaves unchecked. The sink warns about it, because the mode's name
    /// suggests more.
    unverified: Option<&'static str>,
}

impl TlsPolicy {
    /// Removes the TLS parameters from a URL, because the driver supports only some of them.
    pub(super) fn split_from(url: &str) -> Result<(String, Self), String> {
        let (address, parameters) = url.split_once('?').unwrap_or((url, ""));
        let mut mode = "prefer";
        let mut authority = None;
        let mut rest = Vec::new();
        for parameter in parameters.split('&') {
            match parameter.split_once('=') {
                Some(("sslmode", value)) => mode = value,
                Some(("sslrootcert", value)) => {
                    authority = Some(percent_decode_str(value).decode_utf8_lossy().into_owned());
                }
                _ => rest.push(parameter),
            }
        }

        let has_authority = authority.is_some();
        let file = authority.filter(|file| file != "system").map(PathBuf::from);
        let unverified = match (mode, &file) {
            ("require", Some(_)) => Some("the host name in the database's certificate"),
            ("require", None) if !has_authority => Some("the database's certificate"),
            _ => None,
        };

        let policy = |mode, fallback, check| TlsPolicy { mode, fallback, check, unverified };
        let required = |check| policy(SslMode::Require, None, check);
        let unchecked = |mode, fallback| policy(mode, fallback, CertificateCheck::Nothing);
        let policy = match (mode, file) {
            ("disable", _) => unchecked(SslMode::Disable, None),
            ("allow", _) if !has_authority => unchecked(SslMode::Disable, Some(SslMode::Require)),
            ("prefer", _) if !has_authority => unchecked(SslMode::Prefer, Some(SslMode::Disable)),
            ("require", _) if !has_authority => unchecked(SslMode::Require, None),
            ("require" | "verify-ca", Some(file)) => required(CertificateCheck::Authority(file)),

            ("verify-ca", None) => {
                let advice =
                    "add sslrootcert=FILE, or use sslmode=verify-full with the system's CAs";
                return Err(format!("sslmode=verify-ca needs a CA file: {advice}"));
            }

            ("allow" | "prefer" | "require" | "verify-full", file) => {
                required(CertificateCheck::Full(file))
            }

            _ => {
                return Err(format!(
                    "sslmode={mode} is invalid: use disable, allow, prefer, require, verify-ca or verify-full"
                ));
            }
        };

        Ok((format!("{address}?{}", rest.join("&")), policy))
    }

    /// Warns about what `sslmode=require` does not verify.
    pub(super) fn warn_once(&self) {
        static WARNED: Once = Once::new();
        if let Some(what) = self.unverified {
            WARNED.call_once(|| {
                print_warning(format_args!(
                    "sslmode=require does not verify {what}: use sslmode=verify-full"
                ));
            });
        }
    }
}

impl CertificateCheck {
    /// The driver's TLS connector that makes this check. It binds the password login to the
    /// connection, unless the certificate is signed with RSA-PSS, or with ECDSA and SHA-512.
    pub(super) fn connector(&self) -> Result<MakeRustlsConnect, String> {
        let any_name = |file: Option<&Path>| {
            let mut config = trust::no_roots();
            let roots = file.map(peer::authorities).transpose();
            let verifier = AnyNameVerifier {
                roots: roots.map_err(|error| error.to_string())?.map(Into::into),
                algorithms: config.crypto_provider().signature_verification_algorithms,
            };
            config.dangerous().set_certificate_verifier(Arc::new(verifier));
            Ok::<_, String>(config)
        };

        let config = match self {
            CertificateCheck::Nothing => any_name(None)?,
            CertificateCheck::Authority(file) => any_name(Some(file))?,
            CertificateCheck::Full(file) => {
                trust::with_roots(file.as_deref()).map_err(|error| error.to_string())?
            }
        };
        Ok(MakeRustlsConnect::new(config))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(parameters: &str) -> Result<TlsPolicy, String> {
        let url = format!("postgres://shop@db/shop?{parameters}");
        TlsPolicy::split_from(&url).map(|(_, policy)| policy)
    }

    #[test]
    fn the_tls_parameters_are_removed_from_the_url() {
        let url = "postgres://shop@db/shop?sslmode=require&port=5&sslrootcert=/etc/ca.pem";
        let (url, policy) = TlsPolicy::split_from(url).unwrap();
        assert_eq!(url, "postgres://shop@db/shop?port=5");
        assert_eq!(policy.check, CertificateCheck::Authority("/etc/ca.pem".into()));
    }

    #[test]
    fn the_path_of_a_ca_is_percent_decoded() {
        let policy = policy("sslmode=verify-ca&sslrootcert=%2fetc%2Fmy%20ca.pem").unwrap();
        assert_eq!(policy.check, CertificateCheck::Authority("/etc/my ca.pem".into()));
    }

    #[test]
    fn a_url_with_a_ca_never_falls_back_to_plain_text() {
        for mode in ["", "sslmode=allow&", "sslmode=prefer&", "sslmode=verify-full&"] {
            for (name, file) in [("ca.pem", Some("ca.pem".into())), ("system", None)] {
                let expected = TlsPolicy {
                    mode: SslMode::Require,
                    fallback: None,
                    check: CertificateCheck::Full(file),
                    unverified: None,
                };
                assert_eq!(policy(&format!("{mode}sslrootcert={name}")), Ok(expected));
            }
        }
    }

    #[test]
    fn require_with_a_ca_warns_that_the_host_name_is_not_checked() {
        let unverified = |parameters| policy(parameters).unwrap().unverified;
        let warning = unverified("sslmode=require&sslrootcert=ca.pem");
        assert!(warning.is_some_and(|what| what.contains("host name")));
        assert_eq!(unverified("sslmode=require&sslrootcert=system"), None);
        assert_eq!(unverified("sslmode=verify-ca&sslrootcert=ca.pem"), None);
    }

    #[test]
    fn an_unusable_mode_is_named() {
        assert!(policy("sslmode=yes").unwrap_err().contains("sslmode=yes"));
        assert!(policy("sslmode=verify-ca").unwrap_err().contains("sslrootcert"));
    }
}
