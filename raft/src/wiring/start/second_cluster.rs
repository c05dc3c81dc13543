//! Halts a node if its cluster could sell the same stock as another cluster.
//!
//! A member that loses its volume and restarts with `--bootstrap` founds a new cluster at its old
//! address. The node detects this because the old cluster's members keep calling that address.
//!
//! Invariant: after a halt, the data directory serves nothing until an operator intervenes.

// Larger clusters have no such check, because a reused IP address would stop them.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use openraft::async_runtime::watch::{WatchReceiver, WatchSender};
use qiang_storage::node_number;
use tokio::time::Instant;

use crate::base::cluster::desired_state::Cluster;
use crate::base::options::StartError;
use crate::base::peer::ForeignCall;
use crate::base::runtime::{blocking, watch};
use crate::operation::node::Node;

/// The file in the data directory that records why the node was halted.
const MARKER_FILE: &str = "second-cluster";

/// Precedes the evidence in that file, if an older binary has halted a restored node.
const RESTORED: &str = "restored: ";

/// For this long after a node has founded its cluster, any call from another cluster halts the
/// node. The call may name any node number, because the node may have been restarted without its
/// old number. After this time, only a call for the node's own number halts it. Members call an
/// unreachable node every second.
const NEW_FOR: Duration = Duration::from_mins(1);

/// Fails if an earlier process found that this directory holds a second cluster.
pub(super) fn check_not_marked(dir: &Path) -> Result<(), StartError> {
    let doing = "read the data directory";
    match fs::read(dir.join(MARKER_FILE)) {
        Ok(line) => Err(second_cluster(dir, String::from_utf8_lossy(&line).trim())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(source) => Err(StartError::System { doing, source }),
    }
}

fn write_marker(dir: &Path, line: &str) -> io::Result<()> {
    let mut file = File::create(dir.join(MARKER_FILE))?;
    writeln!(file, "{line}")?;
    file.sync_all()?;
    File::open(dir)?.sync_all()
}

/// Whether the cluster has never had a second node.
pub(super) fn has_one_node(cluster: &Cluster) -> bool {
    cluster.nodes.len() <= 1 && cluster.removed.is_empty()
}

/// Halts the node if another cluster calls it as one of that cluster's members. This applies only
/// to a node that has founded its cluster alone, and only until a second node joins. `is_new` is
/// true if this process founded the cluster.
pub(super) async fn run_second_cluster_detector(node: Node, is_new: bool) {
    let new_since = is_new.then(Instant::now);
    let exposes =
        |call: &ForeignCall| is_meant_for(&node, call, new_since) && has_one_node(&node.cluster());
    let call = ForeignCalls::of(&node).next(exposes).await;
    node.halt(call.to_string()).await;
}

/// Whether the call is probably meant for this machine, rather than sent to an outdated address.
fn is_meant_for(node: &Node, call: &ForeignCall, new_since: Option<Instant>) -> bool {
    node_number(call.to) == node_number(node.node_id())
        || new_since.is_some_and(|since| since.elapsed() < NEW_FOR)
}

/// The calls that members of other clusters make to this node's address.
struct ForeignCalls(watch::Receiver<Option<ForeignCall>>);

impl ForeignCalls {
    fn of(node: &Node) -> Self {
        ForeignCalls(node.groups().peers.credentials().foreign_calls())
    }

    /// Waits for a call for which `matters` returns true. If several calls arrive between two
    /// checks, only the latest is seen.
    async fn next(&mut self, matters: impl Fn(&ForeignCall) -> bool) -> ForeignCall {
        while self.0.changed().await.is_ok() {
            let call = self.0.borrow_and_update().clone();
            if let Some(call) = call.filter(&matters) {
                return call;
            }
        }

        // The node has been dropped.
        std::future::pending().await
    }
}

impl Node {
    /// Stops the groups, and marks the data directory so that no node starts on it again.
    async fn halt(&self, evidence: String) {
        self.groups().stop_all().await;

        let dir = self.store().dir().to_owned();
        let line = evidence.clone();
        let marked = blocking(move || write_marker(&dir, &line)).await;
        if let Err(error) = marked.and_then(|marked| marked) {
            tracing::error!(%error, "cannot write the file `{MARKER_FILE}`; do not start this node again on this data directory");
        }

        self.inner.second_cluster.send_if_modified(|known| {
            *known = Some(evidence);
            true
        });
    }

    /// Completes when the node has halted because another cluster may have the same stock. The
    /// caller should shut the node down and report the error.
    pub async fn halted(&self) -> StartError {
        let mut found = self.inner.second_cluster.subscribe();
        // This cannot fail, because the node owns the sender.
        let _ = found.wait_until(Option::is_some).await;
        let evidence = found.borrow().clone().unwrap_or_default();
        second_cluster(self.store().dir(), &evidence)
    }
}

fn second_cluster(dir: &Path, line: &str) -> StartError {
    let marker = dir.join(MARKER_FILE);
    let dir = dir.to_owned();
    match line.strip_prefix(RESTORED) {
        Some(evidence) => StartError::SourceCluster { evidence: evidence.to_owned(), dir, marker },
        None => StartError::SecondCluster { evidence: line.to_owned(), dir, marker },
    }
}
