//! TLS for clients. The node authenticates with a certificate, and clients with a token.
//!
//! Invariant: a client that does not use TLS only gets an error saying that TLS is required.

use std::path::Path;
use std::sync::Arc;

use qiang_raft::peer::crypto_provider;
use qiang_raft::peer::{TlsError, private_key};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::server::TlsStream;

/// The first byte that a TLS client sends: the type of a handshake record.
const HANDSHAKE: u8 = 22;

/// How many bytes of a rejected request are read. Closing with unread bytes would reset the
/// connection, and the client could lose the response.
const DISCARD_BYTES: usize = 16 << 10;

/// Builds a TLS acceptor from a private key and the certificate chain that was read from `path`.
///
/// # Errors
/// The key cannot be read or does not match the certificate.
pub(crate) fn acceptor(
    chain: Vec<CertificateDer<'static>>,
    path: &Path,
    key: &Path,
) -> Result<TlsAcceptor, TlsError> {
    let certificate_error = |error| TlsError::of_own_certificate(path, &error);
    let mut config = ServerConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .map_err(certificate_error)?
        .with_no_client_auth()
        .with_single_cert(chain, private_key(key)?)
        .map_err(certificate_error)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];

    // Clients store their own sessions as encrypted tickets, so the node needs no session cache. A
    // reload creates new ticket keys. Old tickets then stop working, and every client verifies the
    // certificate again.
    config.ticketer = ring::Ticketer::new().map_err(certificate_error)?;
    Ok(Arc::new(config).into())
}

/// Performs the TLS handshake on a new connection, and returns `None` if it fails. A client that
/// does not start TLS is sent `refusal`.
pub(crate) async fn accept(
    acceptor: &TlsAcceptor,
    stream: TcpStream,
    refusal: impl FnOnce() -> Vec<u8>,
) -> Option<TlsStream<TcpStream>> {
    let mut first = [0];
    if stream.peek(&mut first).await.ok()? == 0 {
        return None;
    }

    if first != [HANDSHAKE] {
        refuse(stream, &refusal()).await;
        return None;
    }

    acceptor
        .accept(stream)
        .await
        .inspect_err(|error| tracing::debug!(%error, "a client's TLS handshake failed"))
        .ok()
}

/// Sends `refusal` and closes the connection, ignoring errors.
async fn refuse(mut stream: TcpStream, refusal: &[u8]) {
    let mut discarded = vec![0; DISCARD_BYTES];
    let _ = stream.read(&mut discarded).await;
    let _ = stream.write_all(refusal).await;
    let _ = stream.shutdown().await;
}

#[cfg(test)]
mod tests {
    use tokio_rustls::TlsConnector;
    use tokio_rustls::rustls::{ClientConfig, HandshakeKind, RootCertStore};

    use super::*;

    /// Connects, and reads until the client has its tickets. Returns whether it resumed a session.
    async fn resumes(client: &TlsConnector, server: &TlsAcceptor) -> bool {
        let (near, far) = tokio::io::duplex(16 << 10);
        let connect = client.connect("localhost".try_into().unwrap(), near);
        let (mut near, mut far) = tokio::try_join!(connect, server.accept(far)).unwrap();
        far.write_u8(1).await.unwrap();
        far.flush().await.unwrap();
        near.read_u8().await.unwrap();
        near.get_ref().1.handshake_kind() == Some(HandshakeKind::Resumed)
    }

    #[tokio::test]
    async fn a_session_is_resumed_after_many_others_but_not_after_a_reload() {
        let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let key = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&key, issued.signing_key.serialize_pem()).unwrap();
        let load = || acceptor(vec![issued.cert.der().clone()], key.path(), key.path()).unwrap();
        let client = || {
            let mut roots = RootCertStore::empty();
            roots.add(issued.cert.der().clone()).unwrap();
            let config = ClientConfig::builder_with_provider(crypto_provider());
            let config = config.with_safe_default_protocol_versions().unwrap();
            let config = config.with_root_certificates(roots).with_no_client_auth();
            TlsConnector::from(Arc::new(config))
        };
        let (server, first) = (load(), client());
        assert!(!resumes(&first, &server).await);
        // A cache on the server would hold 256 tickets, and each client gets two.
        for _ in 0..150 {
            assert!(!resumes(&client(), &server).await);
        }
        assert!(resumes(&first, &server).await);
        assert!(!resumes(&first, &load()).await);
    }
}
