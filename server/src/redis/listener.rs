//! Connections of Redis clients, taken as those of HTTP are: under the same bound, with the same
//! certificate, and for the same front.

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

/// What a client is told that speaks no TLS where it is spoken.
const TLS_REQUIRED: &[u8] =
    b"-ERR TLS is spoken on this port: connect with it, as by rediss://\r\n";

/// A connection that has sent no command yet.
pub(crate) struct Accepted {
    pub(crate) socket: TcpStream,
    /// Its TLS, whose handshake is done.
    pub(crate) tls: Option<Box<ServerConnection>>,
    pub(crate) client: ClientInfo,
    pub(crate) session: Session,
}

/// Takes connections until the node stops, and gives them to `fast_path`.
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

/// Begins TLS; `None` where the client does not.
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
