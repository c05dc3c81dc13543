//! Accepts TCP connections for both protocols, up to the connection limit that they share.

use std::io;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

use super::ServerContext;
use super::connection::client::ClientInfo;

/// Pause after a failed `accept`. The usual cause is a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Accepts the next connection, closing those that exceed the connection limit. The stream is not
/// yet bound to a thread.
pub(crate) async fn accept(
    listener: &TcpListener,
    context: &ServerContext,
) -> (std::net::TcpStream, ClientInfo) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => match context.connection_permits.clone().try_acquire_owned() {
                Ok(permit) => match stream.into_std() {
                    Ok(stream) => {
                        return (stream, ClientInfo::new(context.connections.open(), permit));
                    }
                    Err(error) => tracing::warn!(%error, "cannot serve a connection; closing it"),
                },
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
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset
    )
}

/// Registers a new connection with the runtime of the current thread.
pub(crate) fn bind_to_thread(stream: std::net::TcpStream) -> Option<TcpStream> {
    let stream = match TcpStream::from_std(stream) {
        Ok(stream) => stream,
        Err(error) => {
            tracing::warn!(%error, "cannot serve a connection; closing it");
            return None;
        }
    };
    // Disable Nagle's algorithm, so a response does not wait for the previous one to be
    // acknowledged.
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "cannot set TCP_NODELAY");
    }
    Some(stream)
}
