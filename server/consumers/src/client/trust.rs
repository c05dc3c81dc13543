//! The CLI's TLS trust configuration.
//!
//! Invariant: over https, no request is sent unless the node presents a certificate for its host
//! that a trusted certificate authority (CA) has signed.

use std::error::Error;
use std::io;
use std::path::Path;

use hyper_rustls::ConfigBuilderExt;
use qiang_raft::peer;
use qiang_raft::peer::crypto_provider;
use tokio_rustls::rustls::{
    self, ClientConfig, ConfigBuilder, InvalidMessage, RootCertStore, WantsVerifier,
};

use crate::program::Failure;

/// The message for a server that responds in plain HTTP or closes the connection.
const NOT_TLS: &str = "the server does not use TLS; try http:// instead of https://";

/// The certificate authorities that a client trusts.
#[derive(Debug, Clone, Copy)]
pub enum Trust<'a> {
    /// Those of the system's trust store.
    System,
    /// Only those in this PEM file.
    Only(&'a Path),
    /// Those of the system, and those in this PEM file if it is readable.
    SystemAnd(&'a Path),
}

impl Trust<'_> {
    pub(super) fn config(self) -> Result<ClientConfig, Failure> {
        match self {
            Trust::System => with_roots(None),
            Trust::Only(file) => with_roots(Some(file)),
            Trust::SystemAnd(file) => {
                let mut roots = peer::authorities(file).unwrap_or_else(|_| RootCertStore::empty());
                roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
                Ok(builder().with_root_certificates(roots).with_no_client_auth())
            }
        }
    }
}

/// The configuration for a client that never uses TLS.
pub(crate) fn no_roots() -> ClientConfig {
    builder().with_root_certificates(RootCertStore::empty()).with_no_client_auth()
}

/// A configuration that trusts the CA certificates in a PEM file, or else the system's trust store.
///
/// # Errors
/// There are no certificates, or they cannot be read.
pub(crate) fn with_roots(file: Option<&Path>) -> Result<ClientConfig, Failure> {
    let config = match file {
        Some(file) => {
            let roots = peer::authorities(file).map_err(|error| Failure::Usage(error.to_string()))?;
            builder().with_root_certificates(roots)
        }
        None => builder().with_native_roots().map_err(|error| {
            Failure::Usage(format!(
                "cannot load the system's CA certificates: {error}; give a CA file with --ca or QIANG_CA"
            ))
        })?,
    };
    Ok(config.with_no_client_auth())
}

fn builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default TLS versions")
}

/// Describes the TLS handshake failure behind a connection error, if there is one.
pub(super) fn handshake_failure(error: &(dyn Error + 'static)) -> Option<String> {
    if let Some(explanation) = peer::explain_refused_certificate(error, "--ca or QIANG_CA") {
        return Some(explanation);
    }

    match peer::tls_error_in(error) {
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            Some(NOT_TLS.to_owned())
        }
        Some(tls_error) => Some(tls_error.to_string()),
        None => has_hung_up(error).then(|| NOT_TLS.to_owned()),
    }
}

fn has_hung_up(error: &(dyn Error + 'static)) -> bool {
    let Some(io) = error.downcast_ref::<io::Error>() else {
        return error.source().is_some_and(has_hung_up);
    };
    io.kind() == io::ErrorKind::UnexpectedEof
        || io.get_ref().is_some_and(|inner| has_hung_up(inner))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::CertificateError;

    #[test]
    fn a_wrapped_tls_error_is_found() {
        let refused_by =
            |error: rustls::Error| handshake_failure(&io::Error::other(io::Error::other(error)));
        let unknown = rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer);
        assert!(refused_by(unknown).unwrap().contains("--ca"));
        let plain = rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType);
        assert!(refused_by(plain).unwrap().contains("http://"));
        let hung_up = io::Error::from(io::ErrorKind::UnexpectedEof);
        assert!(handshake_failure(&hung_up).unwrap().contains("http://"));
        assert_eq!(handshake_failure(&io::Error::other("no route")), None);
    }

    #[test]
    fn a_file_without_certificates_is_named_in_the_error() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let failure = with_roots(Some(file.path())).unwrap_err();
        assert_eq!(failure.exit_code(), 2);
        let named = file.path().display().to_string();
        assert!(failure.to_string().contains(&named));
    }
}
