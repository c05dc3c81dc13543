//! `qiang init`: its arguments and its output.

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::print_stderr;
use qiang_consumers::sink::DatabaseUrl;
use qiang_raft::WITNESS_DC;
use serde_json::json;

use super::output::Output;
use crate::init::{self, Host, Machine, Sink};

const OTHER_CHANGES: [&str; 4] = ["add_node", "remove_node", "renew", "refresh"];

#[derive(Debug, Args)]
#[command(
    group(ArgGroup::new("action")),
    group(ArgGroup::new("change").required(true).multiple(true)
        .args(["node", "archiver", "sink", "add_node", "remove_node", "renew", "refresh"])),
    after_help = "Example:\n  qiang init cluster --node a=10.0.0.1 --node a=10.0.0.2 --node b=10.1.0.1 --node b=10.1.0.2\n  \
    qiang init cluster --node a=10.0.0.1 --node b=10.1.0.1 --node witness=10.2.0.1\n  \
    qiang init cluster --add-node b=10.1.0.3 --copy-settings\n  qiang init cluster --remove-node 10.1.0.1\n  \
    qiang init cluster --sink mysql://qiang@db.example/qiang --sink webhook\n  \
    qiang init cluster --archiver 10.0.0.1\n  qiang init cluster --renew\n  qiang init cluster --refresh\n\n\
    Offline. The directory gets one folder for each machine, and the script install.sh, which installs them. \
    A change keeps the old files in the folder `replaced`. Keep the directory secret: it holds the key of the \
    certificate authority, and the admin token."
)]
pub(crate) struct InitArgs {
    /// The directory for the cluster's files
    #[arg(value_name = "DIRECTORY")]
    dir: PathBuf,
    /// A node of a new cluster: its data centre, and the IP address or name by which nodes and
    /// clients reach it. Repeat it for each node. The first node's data centre leads. The data
    /// centre of a third site is `witness`
    #[arg(long, value_name = "DC=HOST", group = "action")]
    node: Vec<Machine>,
    /// The machine that runs the archiver and the sinks; defaults to that of the last node that is
    /// not a witness. Without --node, move them there
    #[arg(long, value_name = "HOST", conflicts_with_all = OTHER_CHANGES)]
    archiver: Option<Host>,
    /// Also write the settings of a sink that copies the orders to this database, or of a sink for
    /// a `webhook`. Repeat it to have both. Without --node, add it to the existing cluster
    #[arg(long, value_name = "DATABASE|webhook", value_parser = destination, conflicts_with_all = OTHER_CHANGES)]
    sink: Vec<String>,
    /// Write the folder of one more node, which joins the running cluster
    #[arg(long, value_name = "DC=HOST", group = "action")]
    add_node: Option<Machine>,
    /// Give the added node the settings that all other nodes have in common, instead of the
    /// defaults
    #[arg(long, requires = "add_node",
        conflicts_with_all = ["node", "archiver", "sink", "remove_node", "renew", "refresh"])]
    copy_settings: bool,
    /// Remove a node from the directory's files. The running cluster is not changed
    #[arg(long, value_name = "HOST", group = "action")]
    remove_node: Option<Host>,
    /// Issue a new certificate for every node
    #[arg(long, group = "action")]
    renew: bool,
    /// After an upgrade, write this version's alerts and install.sh
    #[arg(long, group = "action")]
    refresh: bool,
}

/// Validates the address, and keeps it as it was written.
fn destination(text: &str) -> Result<String, String> {
    if text != init::WEBHOOK {
        text.parse::<DatabaseUrl>()?;
    }
    Ok(text.to_owned())
}

/// Changes the directory. Returns the changed files, and what to do next.
fn change(args: &InitArgs) -> Result<(Vec<PathBuf>, String), Failure> {
    let dir = &args.dir;
    let install = dir.join(init::INSTALL).display().to_string();
    let with_package = format!("{install} --package qiang_*.deb");
    let advice_for = |sinks: &[Sink]| sinks.iter().map(Sink::advice).collect::<String>();

    if let Some(last) = args.node.last() {
        // A witness cannot restore an archive.
        let last_data_node = args.node.iter().rfind(|node| node.dc != WITNESS_DC).unwrap_or(last);
        let readers = args.archiver.as_ref().unwrap_or(&last_data_node.host);
        let (written, sinks) = init::create(dir, &args.node, readers, &args.sink)?;
        let next = format!("{}Run `{with_package}` to start the cluster.", advice_for(&sinks));
        return Ok((written, next));
    }

    if let Some(node) = &args.add_node {
        let (written, id) = init::add_node(dir, node, args.copy_settings)?;
        let wait = id.map(|id| format!(", and then `qiang raft wait --node {id}`"));
        let next = format!("Run `{with_package} {}`{}.", node.host, wait.unwrap_or_default());
        return Ok((written, next));
    }

    if let Some(host) = &args.remove_node {
        let next = format!(
            "If `qiang status` still lists the node, run `qiang raft remove-node --host {host}`. Then run `{install}`."
        );
        return Ok((init::remove_node(dir, host)?, next));
    }

    let mut written = Vec::new();
    let mut advice = String::new();
    if let Some(host) = &args.archiver {
        written.extend(init::move_readers(dir, host)?);
    }
    if !args.sink.is_empty() {
        let (files, sinks) = init::add_sinks(dir, &args.sink)?;
        written.extend(files);
        advice = advice_for(&sinks);
    }
    if args.renew {
        written.extend(init::renew(dir)?);
    }
    if args.refresh {
        written.extend(init::refresh(dir)?);
    }
    Ok((written, format!("{advice}Run `{install}`.")))
}

pub(crate) fn run(args: &InitArgs, out: &mut Output) -> Result<(), Failure> {
    let (written, mut next) = change(args)?;
    if !args.dir.join(init::INSTALL).exists() {
        let dir = args.dir.display();
        next = format!("First run `qiang init {dir} --refresh`, which writes the script. {next}");
    }

    for warning in init::warnings(&args.dir) {
        print_stderr(format_args!("warning: {warning}"));
    }

    let paths: Vec<_> = written.iter().map(|path| path.to_string_lossy()).collect();
    if out.is_json() {
        return out.json(&json!({"files": paths}).to_string());
    }
    if !paths.is_empty() {
        out.text(&paths.join("\n"))?;
    }
    print_stderr(next);
    Ok(())
}
