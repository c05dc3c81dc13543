//! The certificate and the tokens of one measurement.
//!
//! Invariant: qiang, Redis and Valkey get the same kind of certificate, and tokens of the same
//! length. All are created for the measurement and deleted with its directory.

use std::error::Error;
use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tokio_rustls::rustls::crypto::ring;

use crate::client::Credentials;
use crate::error::LoadTestError;

/// How the connections of the load are protected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protection {
    /// Plaintext without a token.
    None,
    /// TLS with a token. Redis and Valkey take the token as their password.
    TlsAndToken,
}

/// The PEM files of a server.
#[derive(Debug)]
pub struct ServerCertificate {
    pub authority: PathBuf,
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// The secrets of one contender.
#[derive(Debug, Default)]
pub struct ServerSecrets {
    pub tls: Option<ServerCertificate>,
    /// The token of the load. In qiang, it has the role `checkout`, as in a shop.
    pub client_token: Option<String>,
    /// qiang's token for the setup and the audit.
    pub admin_token: Option<String>,
    /// qiang's token file, with both tokens.
    pub token_file: Option<PathBuf>,
}

impl ServerSecrets {
    /// Creates the secrets that `protection` needs, with their files in `directory`.
    pub fn create(protection: Protection, directory: &Path) -> Result<Self, LoadTestError> {
        let create = || -> Result<Self, Box<dyn Error>> {
            let mut secrets = Self::default();
            if protection == Protection::TlsAndToken {
                let client = token()?;
                let admin = token()?;
                let file = directory.join("tokens");
                std::fs::write(&file, format!("load checkout {client}\naudit admin {admin}\n"))?;

                secrets.tls = Some(certificate(directory)?);
                secrets.client_token = Some(client);
                secrets.admin_token = Some(admin);
                secrets.token_file = Some(file);
            }
            Ok(secrets)
        };

        create().map_err(|error| {
            LoadTestError::Server(format!("cannot create a certificate or a token: {error}"))
        })
    }

    /// Credentials that trust the certificate and send `token`.
    pub fn credentials(&self, token: Option<&str>) -> Result<Credentials, LoadTestError> {
        let mut credentials = Credentials::default();
        if let Some(tls) = &self.tls {
            credentials = credentials.trusting(Some(&tls.authority))?;
        }

        match token {
            Some(token) => credentials.with_token(token),
            None => Ok(credentials),
        }
    }
}

/// Creates a CA, and a certificate for 127.0.0.1.
fn certificate(directory: &Path) -> Result<ServerCertificate, Box<dyn Error>> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    // OpenSSL treats a certificate as self-signed if its issuer has the same name.
    params.distinguished_name.push(DnType::CommonName, "qiang-load CA");
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;

    let key = KeyPair::generate()?;
    let params = CertificateParams::new(["127.0.0.1".to_owned()])?;

    let write = |name: &str, pem: String| {
        let path = directory.join(name);
        std::fs::write(&path, pem).map(|()| path)
    };
    Ok(ServerCertificate {
        authority: write("authority.pem", authority.pem())?,
        certificate: write("server.pem", params.signed_by(&key, &authority)?.pem())?,
        key: write("server.key", key.serialize_pem())?,
    })
}

/// 64 hexadecimal digits, like the output of `openssl rand -hex 32`.
#[expect(deprecated, reason = "the post-quantum provider, aws-lc, takes minutes to compile")]
fn token() -> Result<String, Box<dyn Error>> {
    let mut halves = [[0; 16]; 2];
    ring::default_provider()
        .secure_random
        .fill(halves.as_flattened_mut())
        .map_err(|_| "the system's random number generator failed")?;

    let [high, low] = halves.map(u128::from_le_bytes);
    Ok(format!("{high:032x}{low:032x}"))
}
