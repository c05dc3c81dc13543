//! TLS for clients: the node shows a certificate, callers show a token.
//!
//! Invariant: whoever speaks no TLS is answered nothing but that it is spoken here.

use std::path::Path;
use std::sync::Arc;

use qiang_raft::peer::{TlsError, private_key};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::server::TlsStream;

/// The first byte of a client that begins TLS: that of a handshake record.
const HANDSHAKE: u8 = 22;

/// Bytes that are read of a request which is refused anyway: closing on them would reset the
/// connection, and the reset would overtake the answer.
const DISCARD_BYTES: usize = 16 << 10;

/// TLS with a certificate, followed by those between it and the authority, as they were read from
/// `path`, and its key.
///
/// # Errors
/// The key cannot be read, or the two do not go together.
pub(crate) fn acceptor(
    chain: Vec<CertificateDer<'static>>,
    path: &Path,
    key: &Path,
) -> Result<TlsAcceptor, TlsError> {
    let wrong = |error| TlsError::Certificate {
        path: path.to_owned(),
        why: format!("{error}"),
    };
    let mut config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(wrong)?
        .with_no_client_auth()
        .with_single_cert(chain, private_key(key)?)
        .map_err(wrong)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config).into())
}

/// Begins TLS on a new connection; `None` where the client does not. It is then told `refusal`.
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
    let accepted = acceptor.accept(stream).await;
    accepted
        .inspect_err(|error| tracing::debug!(%error, "a client's TLS handshake failed"))
        .ok()
}

/// Closes a connection with a last word. Whether the client hears it is its own affair.
async fn refuse(mut stream: TcpStream, refusal: &[u8]) {
    let mut sent = vec![0; DISCARD_BYTES];
    let _ = stream.read(&mut sent).await;
    let _ = stream.write_all(refusal).await;
    let _ = stream.shutdown().await;
}
