//! `qiang reload`: reloads a node under systemd. Unlike SIGHUP, it has a result.

use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use qiang_consumers::program::Failure;

use crate::cli::output::Output;

/// A reload reads a few small files. The unit itself has no timeout, because of long starts.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  qiang reload\n\n\
    Exit code 2 if a file is invalid. The node then keeps serving with that file's previous content.")]
pub(crate) struct ReloadArgs {
    /// The node's socket, in the runtime directory of its systemd unit
    #[arg(long, value_name = "FILE", default_value = "/run/qiang/reload.socket")]
    socket: PathBuf,
}

pub(crate) fn run(args: &ReloadArgs, out: &mut Output) -> Result<(), Failure> {
    let stream = UnixStream::connect(&args.socket).map_err(|error| {
        Failure::Connect(format!(
            "cannot connect to {}: {error}. Run this as root; without systemd, send SIGHUP instead",
            args.socket.display()
        ))
    })?;

    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    let failures: Vec<String> = serde_json::from_reader(stream)
        .map_err(|error| Failure::Server(format!("the node has sent no result: {error}")))?;
    if !failures.is_empty() {
        return Err(Failure::Usage(failures.join("; ")));
    }

    if out.is_json() {
        return out.json(r#"{"reloaded":true}"#);
    }
    out.text("reloaded")
}
