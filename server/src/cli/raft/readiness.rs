//! `qiang raft wait`: waits until it is safe to restart the next node.
//!
//! Invariant: without `--node` or `--host`, it looks at all members of the cluster, whichever nodes
//! `--server` names.

use std::time::Duration;

use clap::Args;
use qiang_api::reply::restart_safety::obstacle;
use qiang_api::units;
use qiang_programs::client::Client;
use qiang_programs::program::Failure;
use qiang_programs::program::terminal::printable;
use tokio::time::{sleep, timeout};

use super::node_choice::NodeChoice;
use crate::cli::Session;
use crate::init::Host;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(300);

#[derive(Debug, Args)]
pub(crate) struct ReadinessArgs {
    /// Fail after this time: seconds, or a duration such as 30m
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = units::seconds)]
    timeout: u32,
    /// Also wait until the cluster has at least this many nodes, while new ones join
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    nodes: usize,
    /// Wait only until this node has joined and caught up, even if others are down
    #[arg(long, value_name = "ID", conflicts_with = "nodes")]
    node: Option<u64>,
    /// The same as --node, for the node on this machine: its IP address or name
    #[arg(long, value_name = "HOST", conflicts_with_all = ["nodes", "node"])]
    host: Option<Host>,
}

pub(super) async fn run(args: &ReadinessArgs, session: &mut Session) -> Result<(), Failure> {
    if let Some(node) = NodeChoice::of(args.node, args.host.as_ref()) {
        return super::one_node::wait(&node, args.timeout, session).await;
    }
    let Session { client, out, .. } = session;
    let seconds = args.timeout;
    let mut missing = "no node has responded".to_owned();
    let within = Duration::from_secs(seconds.into());
    let Ok(nodes) = timeout(within, poll(client, args.nodes, &mut missing)).await else {
        return Err(Failure::Check(format!(
            "after {seconds} s, it is not safe to restart a node: {}",
            printable(&missing)
        )));
    };
    let nodes = nodes?;
    if out.is_json() {
        return out.json(&serde_json::json!({ "ready": nodes }).to_string());
    }
    out.text(&format!("{nodes} of {nodes} ready"))
}

/// Returns the number of nodes once all are ready. Until then, `missing` says why they are not.
async fn poll(client: &Client, nodes_min: usize, missing: &mut String) -> Result<usize, Failure> {
    let mut earlier = None;
    loop {
        match client.cluster(false).await {
            Ok(view) if view.nodes.len() < nodes_min => {
                *missing = format!("the cluster has {} of {nodes_min} nodes", view.nodes.len());
            }
            Ok(view) => {
                match obstacle(&view, earlier.as_ref().unwrap_or(&view)) {
                    Some(obstacle) => *missing = obstacle,
                    None => return Ok(view.nodes.len()),
                }
                earlier = Some(view);
            }
            Err(failure @ (Failure::Connect(_) | Failure::Server(_))) => {
                *missing = failure.to_string();
                earlier = None;
            }
            Err(failure) => return Err(failure),
        }
        sleep(POLL_INTERVAL).await;
    }
}
