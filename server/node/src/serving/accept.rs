//! Accepts TCP connections for both protocols, up to the connection limit that they share, and
//! performs their TLS handshake.

use std::io;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;
use tokio_rustls::server::TlsStream;

use super::ServerContext;
use super::connection::client::ClientInfo;
use super::connection::stream::ClientStream;
use crate::auth::tls;

/// Pause after a failed `accept`. The usual cause is a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Accepts the next connection, closing those that exceed the connection limit. The stream is not
/// yet bound to a thread.
pub(crate) async fn accept(
    listener: &TcpListener,
    context: &ServerContext,
) -> (ClientStream, ClientInfo) {
    loop {
        match listener.accept().await {
            Ok((socket, _)) => match context.connection_permits.clone().try_acquire_owned() {
                Ok(permit) => {
                    // Disable Nagle's algorithm, so a response does not wait for the previous one
                    // to be acknowledged.
                    if let Err(error) = socket.set_nodelay(true) {
                        tracing::debug!(%error, "cannot set TCP_NODELAY");
                    }

                    let stream = ClientStream { socket, tls: None };
                    if let Some(stream) = stream.try_map_socket(TcpStream::into_std) {
                        return (stream, ClientInfo::new(context.connections.open(), permit));
                    }
                }
                Err(_) => context.metrics.on_connection_refused(),
            },
            Err(error) if is_connection_error(&error) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection; trying again");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Whether the error affects only the incoming connection, not the listener.
fn is_connection_error(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset)
}

/// Passes a new connection to `serve`. If the node uses TLS, a worker performs the handshake first,
/// and a client that does not start TLS is sent `refusal`.
pub(crate) fn after_handshake(
    context: &ServerContext,
    (stream, client): (ClientStream, ClientInfo),
    refusal: fn() -> Vec<u8>,
    serve: impl FnOnce(ClientStream, ClientInfo) + Send + 'static,
) {
    let Some(acceptor) = context.auth.tls() else {
        return serve(stream, client);
    };

    context.workers.spawn(async move {
        let Some(stream) = stream.try_map_socket(TcpStream::from_std) else {
            return;
        };

        let mut secured = None;
        // The handshake has the same timeout as the first request.
        let handshake = async { secured = tls::accept(&acceptor, stream.socket, refusal).await };
        client.tracker.drive(handshake).await;
        let Some((socket, session)) = secured.map(TlsStream::into_inner) else {
            return;
        };

        let tls = Some(Box::new(session));
        if let Some(stream) = (ClientStream { socket, tls }).try_map_socket(TcpStream::into_std) {
            serve(stream, client);
        }
    });
}
