//! Mutual TLS between nodes. Each side presents a certificate signed by the cluster's certificate
//! authority (CA), and verifies the other's.
//!
//! Invariant: a node with TLS exchanges no messages with a peer that lacks such a certificate.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{self, ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::any_name::AnyNameVerifier;
use super::refused_certificate::{explain_refused_certificate, tls_error_in};
use super::{BoxFuture, Dial, Stream, Tcp, TrafficClass};

/// The cryptography of all TLS connections, of peers and of clients.
#[expect(deprecated, reason = "the post-quantum provider, aws-lc, takes minutes to compile")]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Timeout of an incoming TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The setting with the CAs that a node trusts.
const CA_SETTING: &str = "peer.tls_authority";

/// The PEM files of a node's TLS configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The node's certificate and any intermediates. It must be valid for the host of the node's
    /// peer address, for both server and client authentication.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The CA certificates that peers are verified against.
    pub authority: PathBuf,
}

/// Why the TLS configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read or lacks the expected content.
    #[error("cannot use {}: {why}", .path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The reason.
        why: String,
    },
    /// The files do not match each other.
    #[error("cannot use the certificate in {}: {why}", .path.display())]
    Certificate {
        /// The certificate.
        path: PathBuf,
        /// The reason.
        why: String,
    },
}

impl TlsError {
    /// TLS has refused to present the certificate in `path`.
    pub fn of_own_certificate(path: &Path, error: &rustls::Error) -> Self {
        let why = explain_refused_certificate(error, CA_SETTING);
        Self::Certificate { path: path.to_owned(), why: why.unwrap_or_else(|| error.to_string()) }
    }
}

/// A node's TLS configuration. Clones share it.
#[derive(Clone)]
pub struct Tls {
    tcp: Tcp,
    current: Arc<RwLock<Arc<LoadedFiles>>>,
}

/// The configuration built from the PEM files. A reload replaces it as a whole.
struct LoadedFiles {
    /// The node's certificate, then any intermediates.
    chain: Vec<CertificateDer<'static>>,
    /// See [`Tls::own_authorities`].
    own_authorities: Vec<CertificateDer<'static>>,
    client_verifier: Arc<dyn ClientCertVerifier>,
    server_verifier: Arc<AnyNameVerifier>,
    connector: TlsConnector,
    /// The connector for discovery, which does not check host names.
    unnamed_connector: TlsConnector,
    acceptor: TlsAcceptor,
}

impl Tls {
    /// Loads the certificate, the key and the CA certificates.
    pub fn load(files: &TlsFiles) -> Result<Self, TlsError> {
        let chain = certificates(&files.certificate)?;
        let key = private_key(&files.key)?;
        let roots = Arc::new(authorities(&files.authority)?);
        let provider = crypto_provider();
        let to_error = |error| TlsError::of_own_certificate(&files.certificate, &error);

        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
            .build()
            .map_err(|error| unusable(&files.authority, &error))?;
        let client = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])
            .map_err(to_error)?
            .with_root_certificates(roots.clone())
            .with_client_auth_cert(chain.clone(), key.clone_key())
            .map_err(to_error)?;

        let mut unnamed_client = client.clone();
        // A session without a name check must not be resumed by a connection that needs one.
        unnamed_client.resumption = Resumption::disabled();
        let algorithms = provider.signature_verification_algorithms;
        let any_name = Arc::new(AnyNameVerifier { roots: Some(roots), algorithms });
        unnamed_client.dangerous().set_certificate_verifier(any_name.clone());

        let server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(to_error)?
            .with_client_cert_verifier(verifier.clone())
            .with_single_cert(chain.clone(), key)
            .map_err(to_error)?;

        let loaded = LoadedFiles {
            own_authorities: issuers_of(&chain, certificates(&files.authority)?),
            chain,
            client_verifier: verifier,
            server_verifier: any_name,
            connector: Arc::new(client).into(),
            unnamed_connector: Arc::new(unnamed_client).into(),
            acceptor: Arc::new(server).into(),
        };
        Ok(Tls { tcp: Tcp::default(), current: Arc::new(RwLock::new(Arc::new(loaded))) })
    }

    /// Uses the files of `next` for new connections, in all clones. Fails, and changes nothing, if
    /// a peer with the same CA certificates would reject the new certificate, as that of a client
    /// or as that of a server.
    pub fn replace_with(&self, next: &Tls) -> Result<(), String> {
        let next = next.current();
        let (certificate, intermediates) = (&next.chain[0], &next.chain[1..]);
        let as_client =
            next.client_verifier.verify_client_cert(certificate, intermediates, UnixTime::now());
        let as_server = next.server_verifier.verify(certificate, intermediates, UnixTime::now());
        as_client.and(as_server).map_err(|error| {
            let why = explain_refused_certificate(&error, CA_SETTING);
            format!("the other nodes would reject it: {}", why.unwrap_or_else(|| error.to_string()))
        })?;

        *self.current.write().unwrap_or_else(PoisonError::into_inner) = next;
        Ok(())
    }

    /// The node's certificate, then any intermediates.
    pub fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.current().chain.clone()
    }

    /// The trusted CA certificates on which the node's own certificate depends. During a CA
    /// rotation, the node trusts others too.
    pub fn own_authorities(&self) -> Vec<CertificateDer<'static>> {
        self.current().own_authorities.clone()
    }

    fn current(&self) -> Arc<LoadedFiles> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Performs the server side of the TLS handshake, which verifies the client's certificate.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<Box<dyn Stream>> {
        let accepting = timeout(HANDSHAKE_TIMEOUT, self.current().acceptor.accept(stream));
        let timeout_error = |_| {
            io::Error::new(
                io::ErrorKind::TimedOut,
                "the client did not complete the TLS handshake in time",
            )
        };
        Ok(Box::new(accepting.await.map_err(timeout_error)?.map_err(explain_certificate)?))
    }

    fn connect(
        &self,
        connector: &TlsConnector,
        address: &str,
        class: TrafficClass,
    ) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        let connector = connector.clone();
        let address = address.to_owned();
        let connecting = self.tcp.dial(&address, class);
        Box::pin(async move {
            let stream = connecting.await?;

            let host = address.rsplit_once(':').map_or(&*address, |(host, _)| host);
            let host = host.trim_matches(['[', ']']).to_owned();
            let name = ServerName::try_from(host).map_err(io::Error::other)?;

            let tls_stream = connector.connect(name, stream).await.map_err(explain_handshake)?;
            Ok(Box::new(tls_stream) as Box<dyn Stream>)
        })
    }
}

impl Dial for Tls {
    fn dial(&self, address: &str, class: TrafficClass) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        self.connect(&self.current().connector, address, class)
    }

    fn dial_unnamed(&self, address: &str) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        self.connect(&self.current().unnamed_connector, address, TrafficClass::Control)
    }

    fn resolve(&self, address: &str) -> BoxFuture<io::Result<Vec<String>>> {
        self.tcp.resolve(address)
    }
}

/// Gives the refusal of a peer's certificate its cause and a remedy.
fn explain_certificate(error: io::Error) -> io::Error {
    match explain_refused_certificate(&error, CA_SETTING) {
        Some(text) => io::Error::new(error.kind(), text),
        None => error,
    }
}

/// Adds the likely mistake to the error of a handshake that this node has begun.
fn explain_handshake(error: io::Error) -> io::Error {
    if !matches!(tls_error_in(&error), Some(rustls::Error::InvalidMessage(_))) {
        return explain_certificate(error);
    }

    let text = format!(
        "its response is not TLS ({error}), so this is probably an HTTP address: use the node's peer address, whose default port is 7500"
    );
    io::Error::new(error.kind(), text)
}

/// The `authorities` under which `chain` is valid, or all of them if it is valid under none.
fn issuers_of(
    chain: &[CertificateDer<'static>],
    mut authorities: Vec<CertificateDer<'static>>,
) -> Vec<CertificateDer<'static>> {
    let has_issued = |authority: &CertificateDer<'static>| {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates([authority.clone()]);
        let verifier = AnyNameVerifier {
            roots: Some(Arc::new(roots)),
            algorithms: crypto_provider().signature_verification_algorithms,
        };
        verifier.verify(&chain[0], &chain[1..], UnixTime::now()).is_ok()
    };

    if authorities.iter().any(has_issued) {
        authorities.retain(has_issued);
    }
    authorities
}

/// Reads the certificates of a PEM file. Fails if there is none.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let certificates: Vec<_> = CertificateDer::pem_file_iter(path)
        .and_then(Iterator::collect)
        .map_err(|error| unusable(path, &error))?;
    if certificates.is_empty() {
        return Err(unusable(path, &"it holds no certificate in PEM form"));
    }
    Ok(certificates)
}

/// Reads the trusted CA certificates of a PEM file.
pub fn authorities(path: &Path) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for authority in certificates(path)? {
        roots.add(authority).map_err(|error| unusable(path, &error))?;
    }
    Ok(roots)
}

/// Reads the private key of a PEM file. Fails if TLS cannot sign with it.
pub fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let key = PrivateKeyDer::from_pem_file(path).map_err(|error| unusable(path, &error))?;

    if crypto_provider().key_provider.load_private_key(key.clone_key()).is_err() {
        let why = "the key is damaged, or its type or size is not supported; issue the certificate \
                   again with an RSA key of 2048 to 4096 bits, or with a key on the curve P-256";
        return Err(unusable(path, &why));
    }
    Ok(key)
}

fn unusable(path: &Path, why: &dyn std::fmt::Display) -> TlsError {
    TlsError::File { path: path.to_owned(), why: why.to_string() }
}
