//! `qiang init`: its arguments and its output.

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use qiang_programs::program::Failure;
use qiang_programs::program::terminal::print_stderr;
use qiang_programs::sink::DatabaseUrl;
use serde_json::json;

use super::output::Output;
use crate::init::{self, Host, Machine};

#[derive(Debug, Args)]
#[command(
    group(ArgGroup::new("action").required(true)),
    after_help = "Example:\n  qiang init cluster --node a=10.0.0.1 --node a=10.0.0.2 --node b=10.1.0.1 --node b=10.1.0.2\n  \
    qiang init cluster --add-node b=10.1.0.3\n  qiang init cluster --remove-node 10.1.0.1\n  qiang init cluster --renew\n\n\
    Offline. The directory gets one folder for each machine, whose files belong into /etc/qiang there. Keep\n\
    the directory secret: it holds the key of the certificate authority, and the admin token."
)]
pub(crate) struct InitArgs {
    /// The directory for the cluster's files
    #[arg(value_name = "DIRECTORY")]
    dir: PathBuf,
    /// A node of a new cluster: its data centre, and the IP address or name by which nodes and
    /// clients reach it. Repeat it for each node. The first node's data centre leads
    #[arg(long, value_name = "DC=HOST", group = "action")]
    node: Vec<Machine>,
    /// The machine that runs the archiver and the sink; defaults to that of the last node
    #[arg(long, value_name = "HOST", conflicts_with_all = ["add_node", "remove_node", "renew"])]
    archiver: Option<Host>,
    /// Also write the settings of a sink that copies the orders to this database
    #[arg(long, value_name = "DATABASE", value_parser = database, conflicts_with_all = ["add_node", "remove_node", "renew"])]
    sink: Option<String>,
    /// Write the folder of one more node, which joins the running cluster
    #[arg(long, value_name = "DC=HOST", group = "action")]
    add_node: Option<Machine>,
    /// Remove a machine from the directory's files; the old ones move to the folder `replaced`.
    /// The running cluster is not changed
    #[arg(long, value_name = "HOST", group = "action")]
    remove_node: Option<Host>,
    /// Issue a new certificate for every node; the old ones move to the folder `replaced`
    #[arg(long, group = "action")]
    renew: bool,
}

/// Validates the address, and keeps it as it was written.
fn database(text: &str) -> Result<String, String> {
    text.parse::<DatabaseUrl>().map(|_| text.to_owned())
}

pub(crate) fn run(args: &InitArgs, out: &mut Output) -> Result<(), Failure> {
    let (written, next) = if let Some(last) = args.node.last() {
        let readers = args.archiver.as_ref().unwrap_or(&last.host);
        let written = init::create(&args.dir, &args.node, readers, args.sink.as_deref())?;
        let sink = if args.sink.is_some() {
            " and qiang-sink"
        } else {
            ""
        };
        let next = format!(
            "Install each machine's files in its /etc/qiang, and start the unit qiang there. On {readers}, start qiang-archive{sink}."
        );
        (written, next)
    } else if let Some(node) = &args.add_node {
        let next = format!(
            "Install the files of {} in its /etc/qiang, and start the unit qiang there. Give Prometheus its new target file.",
            node.host
        );
        (init::add_node(&args.dir, node)?, next)
    } else if let Some(host) = &args.remove_node {
        let next = format!(
            "Install the changed files on their machines, and delete Prometheus' file qiang-node-{host}.yml. If `qiang raft status` still lists the node, run `qiang raft remove-node`."
        );
        (init::remove_node(&args.dir, host)?, next)
    } else {
        let next =
            "Install each node.pem in its machine's /etc/qiang. The nodes reload it by themselves.";
        (init::renew(&args.dir)?, next.to_owned())
    };
    let paths: Vec<_> = written.iter().map(|path| path.to_string_lossy()).collect();
    if out.is_json() {
        return out.json(&json!({"files": paths}).to_string());
    }
    out.text(&paths.join("\n"))?;
    print_stderr(next);
    Ok(())
}
