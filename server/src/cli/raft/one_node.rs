//! `qiang raft wait --node` or `--host`: waits until one node has joined and caught up.
//!
//! Invariant: the other nodes do not count, so success does not mean that a restart is safe.

use std::time::Duration;

use qiang_api::reply::cluster_view::ClusterView;
use qiang_programs::client::Client;
use qiang_programs::program::Failure;
use qiang_programs::program::terminal::printable;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::node_choice::NodeChoice;
use super::readiness::POLL_INTERVAL;
use crate::cli::Session;

pub(super) async fn wait(
    node: &NodeChoice,
    seconds: u32,
    session: &mut Session,
) -> Result<(), Failure> {
    let Session { client, out, .. } = session;
    let mut missing = "no node has responded".to_owned();
    let within = Duration::from_secs(seconds.into());
    let Ok(result) = timeout(within, poll(client, node, &mut missing)).await else {
        return Err(Failure::Check(format!(
            "after {seconds} s, {node} is not ready: {}",
            printable(&missing)
        )));
    };
    let id = result?;
    if out.is_json() {
        return out.json(&json!({"ready": 1, "node": id}).to_string());
    }
    out.text(&format!("node {id} is ready"))
}

/// Returns the node's id once it is ready. Until then, `missing` says why it is not.
async fn poll(client: &Client, node: &NodeChoice, missing: &mut String) -> Result<u64, Failure> {
    loop {
        match client
            .cluster(false)
            .await
            .map(|view| id_if_ready(&view, node))
        {
            Ok(Ok(id)) => return Ok(id),
            Ok(Err(obstacle)) => *missing = obstacle,
            Err(failure @ (Failure::Connect(_) | Failure::Server(_))) => {
                *missing = failure.to_string();
            }
            Err(failure) => return Err(failure),
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn id_if_ready(view: &ClusterView, node: &NodeChoice) -> Result<u64, String> {
    let Some(node) = node.find(view)? else {
        return Err("it has not joined the cluster. Its log says why".to_owned());
    };
    if node.state != "ready" {
        return Err(format!("it is {} ({})", node.state, node.http_address));
    }
    Ok(node.id)
}
