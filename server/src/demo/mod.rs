//! `qiang demo`: a cluster with each node a process of its own and sample
//! promotions, for trying things.
//!
//! Invariant: whatever becomes of the demo, no node that it started outlives it. In order it stops
//! them itself; killed, the system does.

mod formation;
mod home;
mod instructions;
mod process;
mod samples;

use std::path::PathBuf;
use std::time::Duration;

use serde::Serialize;

use self::formation::{begin, form};
use self::home::DemoDir;
use self::process::{DemoNodeJson, NodeProcess};
use self::samples::create_samples;
use crate::program::terminal::print_stderr;
use crate::program::{Failure, StopSignals};

/// Nodes of a demo at most: each is a process with threads and memory
/// of its own on this one machine.
const NODES_MAX: u16 = 16;

/// A node's peer port is its public port and this.
const PEER_PORT_OFFSET: u16 = 100;

const _: () = assert!(
    NODES_MAX < PEER_PORT_OFFSET,
    "public ports end before the peers' begin"
);

/// Pause between two looks at the nodes of a demo that runs.
const WATCH_INTERVAL: Duration = Duration::from_millis(100);

/// What to start, and where.
#[derive(Debug)]
pub(crate) struct DemoOptions {
    pub(crate) nodes: u16,
    /// Where the data is kept; a temporary directory if `None`.
    pub(crate) data_dir: Option<PathBuf>,
    /// HTTP port of the first node.
    pub(crate) base_port: u16,
}

/// What `-o json` prints when everything is ready.
#[derive(Serialize)]
pub(crate) struct Ready {
    nodes: Vec<DemoNodeJson>,
    /// What is printed without `-o json`.
    #[serde(skip)]
    pub(crate) instructions: String,
}

/// Runs the demo until it is told to stop, or no node is left.
pub(crate) async fn run(
    options: &DemoOptions,
    on_ready: impl FnOnce(Ready) -> Result<(), Failure>,
) -> Result<(), Failure> {
    check(options)?;
    // Before the first child, so that no signal finds the demo without its hands free.
    let mut stop = StopSignals::listen()?;
    let home = DemoDir::open(
        options.data_dir.as_deref(),
        options.nodes,
        options.base_port,
    )?;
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
    // Port 0 would be any port, and the peer port counts from it.
    if options.base_port == 0
        || options
            .base_port
            .checked_add(PEER_PORT_OFFSET + options.nodes)
            .is_none()
    {
        return Err(Failure::Usage(format!(
            "--base-port {}: there is no room for the ports after it",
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
    create_samples(&nodes[serving].client).await?;
    on_ready(Ready {
        nodes: nodes.iter().map(NodeProcess::to_json).collect(),
        instructions: instructions::render(nodes, home, &instructions::Shell::here()),
    })?;
    watch(nodes).await
}

/// Ends when no node is left; says so of each that goes.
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
                print_stderr(instructions::exit_notice(
                    node,
                    status,
                    &instructions::Shell::here(),
                ));
            }
        }
        if gone.iter().all(|gone| *gone) {
            return Err(Failure::Server(
                "no node that the demo started is left".to_owned(),
            ));
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_and_ports_that_cannot_be_are_refused() {
        let options = |nodes, base_port| DemoOptions {
            nodes,
            data_dir: None,
            base_port,
        };
        for right in [options(1, 7400), options(4, 7400), options(16, 65_000)] {
            assert!(check(&right).is_ok(), "{right:?}");
        }
        for wrong in [
            options(0, 7400),
            options(17, 7400),
            options(1, 0),
            options(4, 65_432),
        ] {
            assert_eq!(check(&wrong).unwrap_err().exit_code(), 2, "{wrong:?}");
        }
    }
}
