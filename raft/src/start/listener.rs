//! Accepts peer connections, and serves each until it ends or the node stops.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::{WatchReceiver, WatchSender};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use crate::node::Node;
use crate::peer::{Handler, Stream, log_dropped, serve};
use crate::peer_handler::PeerHandler;
use crate::runtime::spawn;

/// Maximum concurrent peer connections: four traffic classes for every other node, plus spare
/// capacity for reconnects.
const PEER_CONNECTIONS_MAX: usize = 1024;

/// Delay after a failed accept, which may mean that there are too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

impl Node {
    /// Serves peers that connect to `listener` until the node stops.
    pub fn serve_peers(&self, listener: TcpListener) {
        let node = self.clone();
        let permits = Arc::new(Semaphore::new(PEER_CONNECTIONS_MAX));
        self.add_task(spawn(async move {
            let handler = node.peer_handler();
            loop {
                let Ok(permit) = permits.clone().acquire_owned().await else {
                    return;
                };
                match listener.accept().await {
                    Ok((stream, _)) => {
                        if let Err(error) = stream.set_nodelay(true) {
                            tracing::debug!(%error, "a peer's connection ended");
                            continue;
                        }
                        let (node, handler) = (node.clone(), handler.clone());
                        spawn(async move {
                            match node.accept_tls(stream).await {
                                Ok(stream) => node.serve_peer(stream, handler).await,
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
        }));
    }

    /// Performs the TLS handshake, if TLS is configured.
    async fn accept_tls(&self, stream: TcpStream) -> io::Result<Box<dyn Stream>> {
        match &self.inner.tls {
            Some(tls) => tls.accept(stream).await,
            None => Ok(Box::new(stream)),
        }
    }

    /// The handler for this node's peer requests.
    pub fn peer_handler(&self) -> Arc<dyn Handler> {
        Arc::new(PeerHandler::new(self.clone()))
    }

    /// Serves one peer connection until it ends or the node stops.
    pub fn serve_peer(
        &self,
        stream: Box<dyn Stream>,
        handler: Arc<dyn Handler>,
    ) -> impl Future<Output = ()> + Send + use<> {
        let credentials = self.inner.groups.peers.credentials().clone();
        let mut stopped = self.inner.stopped.subscribe();
        async move {
            tokio::select! {
                biased;
                () = serve(stream, credentials, handler) => {}
                // This also completes when the sender is dropped.
                _ = stopped.wait_until(|stopped| *stopped) => {}
            }
        }
    }
}
