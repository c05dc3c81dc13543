//! The token that a client sends, and the certificate authorities (CAs) that it trusts.
//!
//! Invariant: a server's certificate is always verified, and a token is never printed.

use std::path::Path;
use std::sync::Arc;

use hyper::header::HeaderValue;
use hyper_rustls::ConfigBuilderExt;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{ClientConfig, ConfigBuilder, RootCertStore, WantsVerifier};

use crate::error::LoadTestError;

/// The text before the token in the `Authorization` header.
const BEARER: &str = "Bearer ";

/// A client's token and trusted CAs. The default has no token and trusts no CA.
#[derive(Debug, Clone)]
pub struct Credentials {
    authorization: Option<HeaderValue>,
    tls: Arc<ClientConfig>,
}

impl Default for Credentials {
    fn default() -> Self {
        let tls = builder().with_root_certificates(RootCertStore::empty());
        Self { authorization: None, tls: Arc::new(tls.with_no_client_auth()) }
    }
}

impl Credentials {
    /// Sets the token. `@FILE` reads the first token in a file.
    ///
    /// # Errors
    /// The file cannot be read, or the token is not a valid header value.
    pub fn with_token(mut self, token: &str) -> Result<Self, LoadTestError> {
        let text = match token.strip_prefix('@') {
            None => token.to_owned(),
            Some(path) => std::fs::read_to_string(path).map_err(|error| {
                LoadTestError::Usage(format!("cannot read a token from {path}: {error}"))
            })?,
        };

        // Windows editors put an invisible byte-order mark at the start of a file.
        let token = text
            .trim_start_matches('\u{feff}')
            .lines()
            .map(str::trim)
            .find(|line| !line.is_empty() && !line.starts_with('#'));

        let mut value = HeaderValue::from_str(&format!("{BEARER}{}", token.unwrap_or_default()))
            .map_err(|_| {
                LoadTestError::Usage("the token contains invalid characters".to_owned())
            })?;
        value.set_sensitive(true);
        self.authorization = Some(value);
        Ok(self)
    }

    /// Trusts the CAs in a PEM file, or the system's CAs if there is no file.
    ///
    /// # Errors
    /// The certificates cannot be read, or there are none.
    pub fn trusting(mut self, file: Option<&Path>) -> Result<Self, LoadTestError> {
        let trusted = match file {
            Some(file) => builder().with_root_certificates(read_roots(file).map_err(|cause| {
                let file = file.display();
                LoadTestError::Usage(format!("cannot read CA certificates from {file}: {cause}"))
            })?),
            None => builder().with_native_roots().map_err(|error| {
                LoadTestError::Usage(format!(
                    "cannot load the system's CA certificates: {error}; give a CA file with --ca"
                ))
            })?,
        };
        self.tls = Arc::new(trusted.with_no_client_auth());
        Ok(self)
    }

    /// The value of the `Authorization` header, if there is a token.
    pub fn authorization(&self) -> Option<&HeaderValue> {
        self.authorization.as_ref()
    }

    /// The token, which the Redis protocol sends as a password.
    pub(super) fn token(&self) -> Option<&[u8]> {
        Some(&self.authorization()?.as_bytes()[BEARER.len()..])
    }

    pub(super) fn tls(&self) -> &Arc<ClientConfig> {
        &self.tls
    }
}

#[expect(deprecated, reason = "the post-quantum provider, aws-lc, takes minutes to compile")]
fn builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default TLS versions")
}

fn read_roots(file: &Path) -> Result<RootCertStore, Box<dyn std::error::Error>> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(file)? {
        roots.add(certificate?)?;
    }

    if roots.is_empty() {
        return Err("the file has no certificate in PEM format".into());
    }
    Ok(roots)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_is_not_part_of_a_token() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\u{feff}secret\r\n").unwrap();
        let token = format!("@{}", file.path().display());
        let credentials = Credentials::default().with_token(&token).unwrap();
        assert_eq!(credentials.authorization().unwrap(), "Bearer secret");
        assert_eq!(credentials.token(), Some(&b"secret"[..]));
    }

    #[test]
    fn the_error_names_a_ca_file_without_certificates() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let refused = Credentials::default().trusting(Some(file.path()));
        let error = refused.unwrap_err();
        assert_eq!(error.exit_code(), 2);
        assert!(error.to_string().contains(file.path().to_str().unwrap()));
    }
}
