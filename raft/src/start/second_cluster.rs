//! Stops a node that has founded a second cluster by mistake. A member that loses its volume and
//! restarts with `--bootstrap` founds a new cluster at its old address, and could sell the same
//! stock again. The other members expose it, because they keep calling that address.
//!
//! Invariant: after such a call, the data directory serves nothing until an operator intervenes.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use openraft::async_runtime::watch::{WatchReceiver, WatchSender};
use qiang_storage::node_number;
use tokio::time::Instant;

use crate::cluster::desired_state::Cluster;
use crate::node::Node;
use crate::options::StartError;
use crate::peer::ForeignCall;
use crate::runtime::blocking;

/// The file in the data directory that records why the node was stopped.
const MARKER_FILE: &str = "second-cluster";

/// For this long after the founding, a call for any node number stops the node, because it may have
/// been started without its number. Later, only a call for its own number does. Members call an
/// unreachable node every second.
const NEW_FOR: Duration = Duration::from_mins(1);

/// Fails if an earlier process found that this directory holds a second cluster.
pub(super) fn check_not_marked(dir: &Path) -> Result<(), StartError> {
    match fs::read(dir.join(MARKER_FILE)) {
        Ok(evidence) => Err(second_cluster(dir, &String::from_utf8_lossy(&evidence))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(source) => Err(StartError::System {
            doing: "read the data directory",
            source,
        }),
    }
}

/// Whether the cluster has never had a second node.
pub(super) fn has_one_node(cluster: &Cluster) -> bool {
    cluster.nodes.len() <= 1 && cluster.removed.is_empty()
}

/// Stops a node that has founded its cluster alone, if another cluster calls it as a member while
/// it still has no other node. `is_new` says whether this process has founded the cluster.
pub(super) async fn run_second_cluster_detector(node: Node, is_new: bool) {
    let started_at = Instant::now();
    let is_for_this_node = |call: &ForeignCall| {
        let is_own_number = node_number(call.to) == node_number(node.node_id());
        (is_own_number || is_new && started_at.elapsed() < NEW_FOR) && has_one_node(&node.cluster())
    };
    let mut calls = node.groups().peers.credentials().foreign_calls();
    let call = loop {
        let call = calls.borrow_and_update().clone();
        if let Some(call) = call.filter(is_for_this_node) {
            break call;
        }
        if calls.changed().await.is_err() {
            return;
        }
    };
    node.groups().stop_all().await;
    let evidence = format!(
        "node {} of cluster {} calls this node as its node {}",
        node_number(call.from),
        call.cluster_id,
        node_number(call.to)
    );
    let (dir, line) = (node.store().dir().to_owned(), format!("{evidence}\n"));
    let marked = blocking(move || mark(&dir, &line)).await;
    if let Err(error) = marked.and_then(|marked| marked) {
        tracing::error!(%error, "cannot write the file `{MARKER_FILE}`; do not start this node again on this data directory");
    }
    node.inner.second_cluster.send_if_modified(|known| {
        *known = Some(evidence);
        true
    });
}

impl Node {
    /// Completes if the node has stopped its groups because it must not serve. The caller should
    /// shut the node down and report the error.
    pub async fn halted(&self) -> StartError {
        let mut found = self.inner.second_cluster.subscribe();
        // This cannot fail, because the node owns the sender.
        let _ = found.wait_until(Option::is_some).await;
        let evidence = found.borrow().clone().unwrap_or_default();
        second_cluster(self.store().dir(), &evidence)
    }
}

fn second_cluster(dir: &Path, evidence: &str) -> StartError {
    StartError::SecondCluster {
        evidence: evidence.trim().to_owned(),
        dir: dir.to_owned(),
        marker: dir.join(MARKER_FILE),
    }
}

fn mark(dir: &Path, line: &str) -> io::Result<()> {
    let mut file = File::create(dir.join(MARKER_FILE))?;
    file.write_all(line.as_bytes())?;
    file.sync_all()?;
    File::open(dir)?.sync_all()
}
