//! Accepts peer connections, with TLS or without.
//!
//! Invariant: the number of open connections is bounded.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use super::serve::log_dropped;
use super::{Stream, Tls};
use crate::base::runtime::spawn;

/// Maximum concurrent peer connections: four traffic classes for every other node, plus spare
/// capacity for reconnects.
const PEER_CONNECTIONS_MAX: usize = 1024;

/// Delay after a failed accept, which may mean that there are too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Runs `serve` in a separate task for each connection, until the future is dropped.
pub(crate) async fn accept_peers<F: Future<Output = ()> + Send>(
    listener: TcpListener,
    tls: Option<Tls>,
    serve: impl Fn(Box<dyn Stream>) -> F + Clone + Send + 'static,
) {
    let permits = Arc::new(Semaphore::new(PEER_CONNECTIONS_MAX));

    while let Ok(permit) = permits.clone().acquire_owned().await {
        match listener.accept().await {
            Ok((stream, _)) => {
                if let Err(error) = stream.set_nodelay(true) {
                    tracing::debug!(%error, "a peer's connection ended");
                    continue;
                }

                let tls = tls.clone();
                let serve = serve.clone();
                spawn(async move {
                    match secure(stream, tls).await {
                        Ok(stream) => serve(stream).await,
                        Err(error) => log_dropped(&error),
                    }
                    drop(permit);
                });
            }

            Err(error) => {
                tracing::warn!(%error, "cannot accept a peer's connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Performs the TLS handshake, if TLS is configured.
async fn secure(stream: TcpStream, tls: Option<Tls>) -> io::Result<Box<dyn Stream>> {
    match tls {
        Some(tls) => tls.accept(stream).await,
        None => Ok(Box::new(stream)),
    }
}
