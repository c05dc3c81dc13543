//! `qiang check`: prints the node's checks of whether the cluster is ready for a sale.

use clap::Args;
use qiang_api::reply::checks_view::{CheckStatus, ChecksView};
use qiang_consumers::client::url::with_query;
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::printable;

use super::Session;
use super::raft::with_server;

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  qiang check\n  qiang check --dc a --sink warehouse\n\n\
    Prints one line for each check. Exit code 6 if any has FAILED. A warning is something that may be intended.")]
pub(crate) struct ClusterCheckArgs {
    /// The data centre of your order service, where the leader should be; defaults to the cluster's
    /// preferred one
    #[arg(long, value_name = "NAME")]
    dc: Option<String>,
    /// A sink that must be up to date, by the name that it reports; repeat for each sink
    #[arg(long = "sink", value_name = "NAME")]
    sinks: Vec<String>,
    /// An archive that must be up to date, by its absolute path; repeat for each archive. By
    /// default, any one archive is enough
    #[arg(long = "archive", value_name = "DIR")]
    archives: Vec<String>,
}

pub(crate) async fn run(args: ClusterCheckArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, out, .. } = session;

    let mut parameters = vec![("dc", args.dc)];
    parameters.extend(args.sinks.into_iter().map(|name| ("sink", Some(name))));
    parameters.extend(args.archives.into_iter().map(|dir| ("archive", Some(dir))));
    let path = with_query("/v1/cluster/checks", &parameters);
    let response = client.get(&path).await?;
    let ChecksView { checks } = response.read()?;

    out.outlive_reader();
    if out.is_json() {
        out.json(response.text()?)?;
    } else {
        for check in &checks {
            let status = match check.status {
                CheckStatus::Ok => "ok",
                CheckStatus::Warning => "warning",
                CheckStatus::Failed => "FAILED",
            };
            let remedy = check.remedy.as_ref().map(|remedy| format!(". {remedy}"));
            let text = format!("{}{}", check.detail, remedy.unwrap_or_default());
            let line = format!("{status:<8} {:<13} {text}", check.name);
            out.text(&printable(&with_server(&line, client.server())))?;
        }
    }

    match checks.iter().filter(|check| check.status == CheckStatus::Failed).count() {
        0 => Ok(()),
        count => Err(Failure::Check(format!("{count} of {} checks failed", checks.len()))),
    }
}
