//! `qiang raft wait`: waits until it is safe to restart the next node, or until one node is ready.
//!
//! Invariant: without `--node` or `--host`, it looks at all members of the cluster, whichever nodes
//! `--server` names.

use std::time::Duration;

use clap::Args;
use qiang_api::reply::cluster_view::ClusterView;
use qiang_api::units;
use qiang_consumers::client::Client;
use qiang_consumers::client::health::health_of;
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::{print_stderr, printable};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout_at};

use super::node_choice::NodeChoice;
use crate::cli::Session;
use crate::init::Host;

const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The time before the first line about a risk, and the least time between two such lines.
const NOTICE_INTERVAL: Duration = Duration::from_secs(2);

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
    let Session { client, out, .. } = session;
    let (json, text) = if let Some(node) = NodeChoice::of(args.node, args.host.as_ref()) {
        let failed = format!("{node} is not ready");
        let id = poll(client, args.timeout, &failed, |view, _| ready_id(view, &node)).await?;
        (json!({"ready": 1, "node": id}), format!("node {id} is ready"))
    } else {
        let failed = "it is not safe to restart a node";
        let count = |view: &_, earlier: &_| ready_count(view, earlier, args.nodes);
        let nodes = poll(client, args.timeout, failed, count).await?;
        (json!({"ready": nodes}), format!("{nodes} of {nodes} ready"))
    };

    if out.is_json() {
        return out.json(&json.to_string());
    }
    out.text(&text)
}

/// Reads the status until `check` accepts it, or for `seconds`. `check` also gets the previous one.
/// Meanwhile, it prints what it waits for.
async fn poll<T>(
    client: &Client,
    seconds: u32,
    failed: &str,
    check: impl Fn(&ClusterView, &ClusterView) -> Result<T, String>,
) -> Result<T, Failure> {
    let deadline = Instant::now() + Duration::from_secs(seconds.into());

    let mut missing = "no node has responded".to_owned();
    let mut earlier = None;
    let mut printed = String::new();
    let mut next_notice_at = Instant::now() + NOTICE_INTERVAL;
    while let Ok(response) = timeout_at(deadline, client.cluster(false)).await {
        (missing, earlier) = match response {
            Ok(view) => match check(&view, earlier.as_ref().unwrap_or(&view)) {
                Ok(result) => return Ok(result),
                Err(risk) => (risk, Some(view)),
            },
            Err(failure @ (Failure::Connect(_) | Failure::Server(_))) => {
                (failure.to_string(), None)
            }
            Err(failure) => return Err(failure),
        };

        if missing != printed && Instant::now() >= next_notice_at {
            print_stderr(format_args!("waiting for up to {seconds} s: {}", printable(&missing)));
            printed.clone_from(&missing);
            next_notice_at = Instant::now() + NOTICE_INTERVAL;
        }

        if timeout_at(deadline, sleep(POLL_INTERVAL)).await.is_err() {
            break;
        }
    }

    let why = printable(&missing);
    Err(Failure::Check(format!("after {seconds} s, {failed}: {why}")))
}

/// The number of nodes, if any one of them may be restarted.
fn ready_count(view: &ClusterView, earlier: &ClusterView, wanted: usize) -> Result<usize, String> {
    let count = view.nodes.len();
    if count < wanted {
        return Err(format!("the cluster has {count} of {wanted} nodes"));
    }
    health_of(view, earlier).restart_risk().map_or(Ok(count), Err)
}

/// The node's id, if it is ready. The others do not count, so a restart may still be unsafe.
fn ready_id(view: &ClusterView, node: &NodeChoice) -> Result<u64, String> {
    let Some(node) = node.find(view)? else {
        return Err("it has not joined the cluster. Its log says why".to_owned());
    };
    if node.state != "ready" {
        let state = format!("it is {} ({})", node.state, node.http_address);
        return Err(match &node.problem {
            Some(problem) => format!("{state}: {problem}"),
            None => state,
        });
    }
    Ok(node.id)
}
