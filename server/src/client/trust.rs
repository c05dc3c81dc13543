//! Whom the command line trusts over https.
//!
//! Invariant: a node shows a certificate that a trusted authority has signed for
//! its host, or it is asked nothing.

use std::error::Error;
use std::io;
use std::path::Path;
use std::sync::Arc;

use hyper_rustls::ConfigBuilderExt;
use qiang_raft::peer;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::{
    self, ClientConfig, ConfigBuilder, InvalidMessage, RootCertStore, WantsVerifier,
};

use crate::program::Failure;

/// Said of a server that answers in plain HTTP, or hangs up.
const NOT_TLS: &str = "it does not answer in TLS; perhaps it speaks http:// and not https://";

/// For a client that never speaks TLS.
pub(crate) fn no_roots() -> ClientConfig {
    let trusted = builder().with_root_certificates(RootCertStore::empty());
    trusted.with_no_client_auth()
}

/// For one that trusts the authorities whose certificates are in a PEM file, or
/// those that this machine trusts.
///
/// # Errors
/// There are none, or they cannot be read.
pub(crate) fn with_roots(file: Option<&Path>) -> Result<ClientConfig, Failure> {
    let trusted = match file {
        Some(file) => {
            let trusted = peer::authorities(file);
            let trusted = trusted.map_err(|error| Failure::Usage(error.to_string()))?;
            builder().with_root_certificates(trusted)
        }
        None => builder().with_native_roots().map_err(|error| {
            Failure::Usage(format!(
                "this machine trusts no authority: {error}; name a file with one in --ca or QIANG_CA"
            ))
        })?,
    };
    Ok(trusted.with_no_client_auth())
}

fn builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider speaks all versions that are safe")
}

/// Why TLS did not come about, if that is why nothing could be connected.
pub(super) fn handshake_failure(error: &(dyn Error + 'static)) -> Option<String> {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if let Some(refused) = error.downcast_ref() {
            return Some(describe(refused));
        }
        let io = error.downcast_ref::<io::Error>();
        if io.is_some_and(|error| error.kind() == io::ErrorKind::UnexpectedEof) {
            return Some(NOT_TLS.to_owned());
        }
        // An error of IO does not call what it holds its source.
        cause = match io.and_then(io::Error::get_ref) {
            Some(held) => Some(held),
            None => error.source(),
        };
    }
    None
}

fn describe(refused: &rustls::Error) -> String {
    match refused {
        rustls::Error::InvalidCertificate(_) => format!(
            "{refused}; name a file with the authority that signed its certificate in --ca or QIANG_CA"
        ),
        rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => NOT_TLS.to_owned(),
        _ => refused.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::CertificateError;

    #[test]
    fn an_error_of_tls_is_found_in_whatever_it_is_wrapped() {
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
    fn a_file_without_an_authority_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let failure = with_roots(Some(file.path())).unwrap_err();
        assert_eq!(failure.exit_code(), 2);
        let named = file.path().display().to_string();
        assert!(failure.to_string().contains(&named));
    }
}
