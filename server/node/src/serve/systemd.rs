//! Reports the result of a start and of a reload to systemd. Without its variables, this does
//! nothing.
//!
//! Invariant: neither result depends on another node.

// A reload uses a Unix socket. `systemctl reload` must fail for an invalid file, but a signal has
// no result. Checking the files in a second process would miss what only the node knows, such as
// the hosts of its current certificate. An HTTP route would need a token on the node.

use std::ffi::OsStr;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{env, io};

use tokio::io::AsyncWriteExt;
use tokio::net::UnixListener;

use super::reload::Reloadable;

/// Pause after a failed `accept`. The usual cause is a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Completes `systemctl start`. `systemctl status` shows `status`.
pub(super) fn notify_started(status: &str) {
    let Some(socket) = env::var_os("NOTIFY_SOCKET") else {
        return;
    };

    let message = format!("READY=1\nSTATUS={status}\n");
    let send = || UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address(&socket)?);
    if let Err(error) = send() {
        tracing::warn!(%error, "cannot notify systemd, so it keeps waiting for this start");
    }
}

fn address(socket: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = socket.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt;
        return SocketAddr::from_abstract_name(name);
    }
    SocketAddr::from_pathname(socket)
}

/// Serves `qiang reload` in the unit's runtime directory, which systemd empties after each exit.
/// A connection causes a reload. The response is a JSON list of the failures.
pub(super) fn serve_reloads(reloadable: Arc<Reloadable>) {
    let Some(dir) = env::var_os("RUNTIME_DIRECTORY") else {
        return;
    };

    let listener = match UnixListener::bind(Path::new(&dir).join("reload.socket")) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::warn!(%error, "cannot listen for `qiang reload`; use SIGHUP instead");
            return;
        }
    };

    tokio::spawn(async move {
        loop {
            let Ok((mut stream, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };

            let failures = serde_json::json!(reloadable.reload()).to_string();
            // The failures are logged too, so a caller that has left loses nothing.
            let _ = stream.write_all(failures.as_bytes()).await;
        }
    });
}
