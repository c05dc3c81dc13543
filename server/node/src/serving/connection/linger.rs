//! How long a connection stays open after its last response. Closing a socket while the client is
//! still sending resets the connection, and the client then loses the responses that it has not
//! read yet. So the node first shuts down its sending side, and discards further input.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::timeout;

/// How long to wait for input from a client that seems idle. The wait is short, because an idle
/// connection in a client's pool does not react to EOF. A long wait for it would delay the node's
/// shutdown.
pub(crate) const LINGER_IDLE: Duration = Duration::from_millis(100);

/// How long to wait for a client that is still sending.
pub(crate) const LINGER_AFTER_INPUT: Duration = Duration::from_secs(1);

/// Discards input until the client closes the connection or stops sending.
pub(crate) async fn linger(mut stream: impl AsyncRead + Unpin) {
    let mut discarded = vec![0; 16 << 10];
    let mut wait = LINGER_IDLE;
    while let Ok(Ok(1..)) = timeout(wait, stream.read(&mut discarded)).await {
        wait = LINGER_AFTER_INPUT;
    }
}
