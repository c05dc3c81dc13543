//! Accepts Redis connections. They share the connection limit, the certificate and the fast path
//! with HTTP.

use std::net::TcpStream;
use std::sync::Arc;

use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConnection;

use super::session::Session;
use crate::api::accept::{accept, bind_to_thread};
use crate::api::connection::client::ClientInfo;
use crate::api::{Phase, ServerContext, wait_past_phase};
use crate::auth::tls;

/// The reply to a client that connects to a TLS port without TLS.
const TLS_REQUIRED: &[u8] =
    b"-ERR this port requires TLS: connect with TLS, for example with rediss://\r\n";

/// A connection that has sent no command yet.
pub(crate) struct Accepted {
    pub(crate) socket: TcpStream,
    /// The TLS session, after its handshake.
    pub(crate) tls: Option<Box<ServerConnection>>,
    pub(crate) client: ClientInfo,
    pub(crate) session: Session,
}

/// Accepts connections and passes them to `fast_path`, until the node stops.
pub(crate) async fn serve(
    listener: TcpListener,
    context: Arc<ServerContext>,
    fast_path: impl Fn(Accepted) + Clone + Send + 'static,
) {
    let mut phase = context.phase.clone();
    for number in 1.. {
        let (socket, client) = tokio::select! {
            accepted = accept(&listener, &context) => accepted,
            () = wait_past_phase(&mut phase, Phase::Serving) => return,
        };
        let accepted = Accepted {
            socket,
            tls: None,
            client,
            session: Session::new(number),
        };
        let Some(tls) = context.auth.tls() else {
            fast_path(accepted);
            continue;
        };
        let (fast_path, timeout_duration) = (fast_path.clone(), context.settings.header_timeout);
        context.workers.spawn(async move {
            if let Ok(Some(secured)) = timeout(timeout_duration, secure(accepted, tls)).await {
                fast_path(secured);
            }
        });
    }
}

/// Performs the TLS handshake. Returns `None` if it fails.
async fn secure(accepted: Accepted, tls: TlsAcceptor) -> Option<Accepted> {
    let stream = bind_to_thread(accepted.socket)?;
    let secured = tls::accept(&tls, stream, || TLS_REQUIRED.to_vec()).await?;
    let (stream, tls) = secured.into_inner();
    let socket = stream.into_std();
    let warn = |error: &_| tracing::warn!(%error, "cannot serve a connection; closing it");
    Some(Accepted {
        socket: socket.inspect_err(warn).ok()?,
        tls: Some(Box::new(tls)),
        ..accepted
    })
}
