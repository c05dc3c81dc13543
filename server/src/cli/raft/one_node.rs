//! `qiang raft wait --node`: waits until one node has joined and caught up.
//!
//! Invariant: the other nodes do not count, so success does not mean that a restart is safe.

use std::time::Duration;

use qiang_api::reply::cluster_view::ClusterView;
use qiang_programs::client::Client;
use qiang_programs::program::Failure;
use qiang_programs::program::terminal::printable;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::readiness::POLL_INTERVAL;
use crate::cli::Session;

pub(super) async fn wait(id: u64, seconds: u32, session: &mut Session) -> Result<(), Failure> {
    let Session { client, out, .. } = session;
    let mut missing = "no node has responded".to_owned();
    let within = Duration::from_secs(seconds.into());
    let Ok(result) = timeout(within, poll(client, id, &mut missing)).await else {
        return Err(Failure::Check(format!(
            "after {seconds} s, node {id} is not ready: {}",
            printable(&missing)
        )));
    };
    result?;
    if out.is_json() {
        return out.json(&json!({"ready": 1, "node": id}).to_string());
    }
    out.text(&format!("node {id} is ready"))
}

/// Returns once the node is ready. Until then, `missing` says why it is not.
async fn poll(client: &Client, id: u64, missing: &mut String) -> Result<(), Failure> {
    loop {
        match client.cluster(false).await.map(|view| obstacle(&view, id)) {
            Ok(None) => return Ok(()),
            Ok(Some(obstacle)) => *missing = obstacle,
            Err(failure @ (Failure::Connect(_) | Failure::Server(_))) => {
                *missing = failure.to_string();
            }
            Err(failure) => return Err(failure),
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn obstacle(view: &ClusterView, id: u64) -> Option<String> {
    let Some(node) = view.nodes.iter().find(|node| node.id == id) else {
        return Some("it has not joined the cluster. Its log says why".to_owned());
    };
    (node.state != "ready").then(|| format!("it is {} ({})", node.state, node.http_address))
}
