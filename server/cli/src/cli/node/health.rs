//! `qiang health`: reports a node's readiness as an exit code, for supervisors that cannot make
//! HTTP requests.

use clap::Args;
use qiang_consumers::program::Failure;

use crate::cli::Session;

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  qiang health\n  qiang health --live\n\n\
    Exit code 0: healthy. 6: unhealthy, and the message says why. 3: cannot connect.")]
pub(crate) struct HealthArgs {
    /// Check only liveness: whether the process responds
    #[arg(long)]
    live: bool,
}

pub(crate) async fn run(args: &HealthArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, out, .. } = session;
    client.require_one_node("qiang health")?;

    let (path, state) = if args.live { ("/livez", "live") } else { ("/readyz", "ready") };
    match client.get(path).await {
        Ok(_) if out.is_json() => out.json(&serde_json::json!({ "state": state }).to_string()),
        Ok(_) => out.text(state),
        // An error response or a timeout means that the check failed.
        Err(Failure::Server(why)) => Err(Failure::Check(why)),
        Err(failure) => Err(failure),
    }
}
