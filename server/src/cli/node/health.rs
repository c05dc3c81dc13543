//! `qiang health`: whether a node should get traffic, as an exit code, for whatever watches it and
//! does not speak HTTP itself.

use clap::Args;

use crate::cli::output::Output;
use crate::client::Client;
use crate::program::Failure;

/// What to ask the node.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  qiang health\n  qiang health --live\n\n\
    Exit code 0: yes. 6: no, and the message says why. 3: nobody listens there.")]
pub(crate) struct HealthArgs {
    /// Ask only whether the process answers
    #[arg(long)]
    live: bool,
}

/// Asks the node.
pub(crate) async fn run(
    args: &HealthArgs,
    client: &Client,
    out: &mut Output,
) -> Result<(), Failure> {
    let (path, good) = if args.live {
        ("/livez", "live")
    } else {
        ("/readyz", "ready")
    };
    match client.get(path).await {
        Ok(_) if out.is_json() => out.json(&serde_json::json!({ "state": good }).to_string()),
        Ok(_) => out.text(good),
        // The node answered, or should have: both are what was asked.
        Err(Failure::Server(why)) => Err(Failure::Check(why)),
        Err(failure) => Err(failure),
    }
}
