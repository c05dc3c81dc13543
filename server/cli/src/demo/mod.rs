//! `qiang demo`: a local cluster with one process per node and sample promotions.
//!
//! Invariant: no node outlives the demo. On a graceful shutdown the demo stops its nodes; if the
//! demo is killed, Linux signals them. On other systems they then keep running.

mod formation;
mod home;
mod instructions;
mod layout;
mod ports;
mod process;
mod retry;
mod samples;
mod traffic;

use std::path::PathBuf;
use std::time::Duration;

use qiang_consumers::client::address::ServerAddress;
use qiang_consumers::client::{Client, Trust};
use qiang_consumers::program::terminal::print_stderr;
use qiang_consumers::program::{Failure, StopSignals};
use serde::Serialize;

use self::formation::{begin, form};
use self::home::DemoDir;
use self::layout::Layout;
use self::process::{DemoNodeJson, NodeProcess};
use self::retry::retry;
use self::samples::create_samples;

/// The maximum number of nodes. Each is a process with its own threads and memory on this machine.
const NODES_MAX: u16 = 16;

/// A node's peer port is its HTTP port plus this offset.
const PEER_PORT_OFFSET: u16 = 100;

const _: () = assert!(NODES_MAX < PEER_PORT_OFFSET, "HTTP ports must not overlap peer ports");

/// The delay between checks for exited nodes.
const WATCH_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  qiang demo\n  qiang demo --traffic\n  qiang demo --three-zones\n  qiang demo --nodes 1\n  qiang demo --base-port 8400 --data-dir demo-data -o json\n\n\
    The first half of the nodes is in data centre a, the rest in b. With --three-zones, the last node is in a third, \
    named witness. If a node exits or is killed, the demo keeps running while other nodes remain. Ctrl-C stops \
    everything. Without --data-dir the data is temporary and removed at the end.\n\n\
    Every node also serves Redis clients, on a free port of 127.0.0.1 that the system chooses at each start, whatever \
    --base-port is. The demo prints the first in a redis-cli command, and with -o json each as the node's \"redis\"."
)]
pub(crate) struct DemoOptions {
    /// Number of nodes
    #[arg(
        long,
        value_name = "COUNT",
        default_value_t = 4,
        default_value_if("three_zones", "true", "3")
    )]
    nodes: u16,
    /// Run the recommended layout, which keeps selling when any one zone fails: 3 nodes, or 5 with
    /// --nodes 5
    #[arg(long)]
    three_zones: bool,
    /// Keep the data in this directory and reuse it on the next start; by default it is temporary
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
    /// HTTP port of the first node; further nodes use the next ports, and peer ports are 100 higher
    #[arg(long, value_name = "PORT", default_value_t = 7400)]
    base_port: u16,
    /// Run simulated buyers on the promotion "live": they grab, pay, cancel or let orders expire
    #[arg(long)]
    traffic: bool,
}

impl DemoOptions {
    fn layout(&self) -> Layout {
        Layout { nodes: self.nodes, has_three_zones: self.three_zones }
    }
}

/// What `-o json` prints when everything is ready.
#[derive(Serialize)]
pub(crate) struct Ready {
    nodes: Vec<DemoNodeJson>,
    /// What is printed without `-o json`.
    #[serde(skip)]
    pub(crate) instructions: String,
}

/// Runs the demo until it receives a stop signal or no node is left.
pub(crate) async fn run(
    options: &DemoOptions,
    on_ready: impl FnOnce(Ready) -> Result<(), Failure>,
) -> Result<(), Failure> {
    check(options)?;

    // Install the signal handlers before starting any child, so that a signal always stops the
    // nodes gracefully.
    let mut stop = StopSignals::listen()?;
    let home = DemoDir::open(options.data_dir.as_deref(), options.layout(), options.base_port)?;

    let mut nodes = Vec::new();
    let outcome = tokio::select! {
        outcome = show_and_watch(options, &mut nodes, &home, on_ready) => outcome,
        () = stop.received() => Ok(()),
    };

    if outcome.is_ok() {
        print_stderr("stopping");
    }
    NodeProcess::stop_all(&mut nodes).await;
    outcome
}

fn check(options: &DemoOptions) -> Result<(), Failure> {
    if options.nodes == 0 || options.nodes > NODES_MAX {
        return Err(Failure::Usage(format!(
            "--nodes {}: a demo has 1 to {NODES_MAX}",
            options.nodes
        )));
    }

    // With an even number, one zone would have half of the voters, and its loss would stop sales.
    if options.three_zones && !matches!(options.nodes, 3 | 5) {
        return Err(Failure::Usage(format!(
            "--nodes {}: a demo with --three-zones has 3 or 5",
            options.nodes
        )));
    }

    // Port 0 means any free port, so peer ports could not be derived from it.
    if options.base_port == 0
        || options.base_port.checked_add(PEER_PORT_OFFSET + options.nodes).is_none()
    {
        return Err(Failure::Usage(format!(
            "--base-port {}: it must be above 0, and the nodes' ports must not exceed 65535",
            options.base_port
        )));
    }
    Ok(())
}

async fn show_and_watch(
    options: &DemoOptions,
    nodes: &mut Vec<NodeProcess>,
    home: &DemoDir,
    on_ready: impl FnOnce(Ready) -> Result<(), Failure>,
) -> Result<(), Failure> {
    begin(options, nodes, home).await?;
    let serving = form(nodes).await?;

    let client = &nodes[serving].client;
    retry(async || create_samples(client).await).await?;
    if options.traffic {
        retry(async || traffic::create_promotion(client).await).await?;
    }

    on_ready(Ready {
        nodes: nodes.iter().map(NodeProcess::to_json).collect(),
        instructions: instructions::render(
            nodes,
            home,
            options.traffic,
            &instructions::Shell::here(),
        ),
    })?;

    if !options.traffic {
        return watch(nodes).await;
    }

    // The buyers know all nodes, so that the sale continues when the user kills one.
    let addresses: Vec<ServerAddress> = nodes.iter().map(|node| node.spec.http.into()).collect();
    tokio::select! {
        outcome = watch(nodes) => outcome,
        never = traffic::run(Client::new(&addresses, None, Trust::System)?) => match never {},
    }
}

/// Reports each node that exits, and fails when none is left.
async fn watch(nodes: &mut [NodeProcess]) -> Result<(), Failure> {
    if let [only] = nodes {
        loop {
            only.check_alive()?;
            tokio::time::sleep(WATCH_INTERVAL).await;
        }
    }

    let mut gone = vec![false; nodes.len()];
    loop {
        for (node, gone) in nodes.iter_mut().zip(&mut gone) {
            if *gone {
                continue;
            }
            if let Some(status) = node.exited()? {
                *gone = true;
                print_stderr(instructions::exit_notice(node, status, &instructions::Shell::here()));
            }
        }

        if gone.iter().all(|gone| *gone) {
            return Err(Failure::Server("no node that the demo started is left".to_owned()));
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_counts_and_ports_are_refused() {
        let options = |nodes, base_port| DemoOptions {
            nodes,
            three_zones: false,
            data_dir: None,
            base_port,
            traffic: false,
        };
        for right in [options(1, 7400), options(4, 7400), options(16, 65_000)] {
            assert!(check(&right).is_ok(), "{right:?}");
        }
        for wrong in [options(0, 7400), options(17, 7400), options(1, 0), options(4, 65_432)] {
            assert_eq!(check(&wrong).unwrap_err().exit_code(), 2, "{wrong:?}");
        }
    }
}
