//! Serves each peer connection until it ends or the node stops.

use std::sync::Arc;

use openraft::async_runtime::watch::{WatchReceiver, WatchSender};
use tokio::net::TcpListener;

use crate::base::peer::{Handler, Stream, accept_peers, serve};
use crate::base::runtime::spawn;
use crate::operation::node::Node;
use crate::wiring::peer_handler::PeerHandler;

impl Node {
    /// Serves peers that connect to `listener` until the node stops.
    pub fn serve_peers(&self, listener: TcpListener) {
        let node = self.clone();
        let handler = self.peer_handler();
        let serve = move |stream| node.serve_peer(stream, handler.clone());
        self.add_task(spawn(accept_peers(listener, self.inner.tls.clone(), serve)));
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
