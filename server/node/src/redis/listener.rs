//! Accepts Redis connections. They share the connection limit, the certificate and the fast path
//! with HTTP.

use std::sync::Arc;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpListener;

use super::session::Session;
use crate::serving::accept::{accept, after_handshake};
use crate::serving::connection::client::ClientInfo;
use crate::serving::connection::stream::ClientStream;
use crate::serving::{Phase, ServerContext, wait_past_phase};

/// The reply to a client that connects to a TLS port without TLS.
const TLS_REQUIRED: &[u8] =
    b"-ERR this port requires TLS: connect with TLS, for example with rediss://\r\n";

/// Redis connections have no idle timeout. These probes close the connection of a vanished machine
/// after two minutes.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_mins(1))
    .with_interval(Duration::from_secs(20))
    .with_retries(3);

/// Accepts connections and passes them to `fast_path`, until the node stops.
pub(crate) async fn serve(
    listener: TcpListener,
    context: Arc<ServerContext>,
    reports_replica_role: bool,
    fast_path: impl FnOnce(ClientStream, ClientInfo, Session) + Clone + Send + 'static,
) {
    let mut phase = context.phase.clone();
    for number in 1.. {
        let accepted = tokio::select! {
            accepted = accept(&listener, &context) => accepted,
            () = wait_past_phase(&mut phase, Phase::Serving) => return,
        };

        if let Err(error) = SockRef::from(&accepted.0.socket).set_tcp_keepalive(&KEEPALIVE) {
            tracing::debug!(%error, "cannot enable TCP keepalive");
        }

        let fast_path = fast_path.clone();
        let session = Session::new(number, reports_replica_role);
        let serve = move |stream, client| fast_path(stream, client, session);
        after_handshake(&context, accepted, || TLS_REQUIRED.to_vec(), serve);
    }
}
