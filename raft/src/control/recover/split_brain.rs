//! Split-brain detection. A recovery abandons unreachable nodes. Those nodes may still be running,
//! and may have been recovered too. The two sides then sell the same stock and never contact each
//! other. To detect this, every survivor keeps probing its former peers.
//!
//! Invariant: a survivor records the abandoned nodes on disk before its groups resume.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use qiang_engine::codec;
use qiang_storage::node_number;
use tokio::time::sleep;

use super::ALIVE_TIMEOUT;
use crate::cluster::desired_state::Cluster;
use crate::lease::liveness::SourceMember;
use crate::node::Node;
use crate::node::messages::{RecoverRequest, SplitBrain, SurvivorState};
use crate::peer::rpc::{self, MessageKind};
use crate::runtime::blocking;

/// The file in the data directory that lists the abandoned nodes and their addresses.
const ABANDONED_FILE: &str = "given-up";

/// How often the abandoned nodes are probed.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

impl Node {
    /// The detected split brain, if any: a node of another cluster that has the same stock.
    pub fn split_brain(&self) -> Option<SplitBrain> {
        let source = || {
            let SourceMember { identity, address } = self.source_member()?;
            Some(SplitBrain {
                node_id: identity.node_id,
                address,
                incarnation: identity.incarnation,
                source_cluster_id: Some(identity.cluster_id),
            })
        };
        let abandoned = self.split_brain_state().clone();
        abandoned.or_else(source)
    }

    fn split_brain_state(&self) -> MutexGuard<'_, Option<SplitBrain>> {
        let state = self.inner.split_brain.lock();
        state.unwrap_or_else(PoisonError::into_inner)
    }

    fn set_split_brain(&self, detected: Option<SplitBrain>) {
        let mut state = self.split_brain_state();
        if let Some(other) = &detected
            && *state != detected
        {
            tracing::error!(
                node = node_number(other.node_id),
                address = other.address,
                incarnation = other.incarnation,
                "split brain: this cluster was recovered on both sides, and both sell the same stock. Stop one of them"
            );
        }
        *state = detected;
    }

    /// Records all nodes that a recovery may abandon, including those of this data centre.
    pub(super) async fn record_abandoned(&self, cluster: &Cluster) -> io::Result<()> {
        let dir = self.store().dir().to_owned();
        let others = others(self.node_id(), cluster);
        blocking(move || append_abandoned(&dir, others)).await?
    }
}

/// All nodes but this one, with their addresses.
fn others(own: u64, cluster: &Cluster) -> Vec<(u64, String)> {
    let others = cluster.nodes.iter().filter(|(id, _)| **id != own);
    let others = others.map(|(id, member)| (*id, member.info.peer_address.clone()));
    others.collect()
}

/// Adds nodes to the file of abandoned nodes. The update is atomic and durable.
fn append_abandoned(dir: &Path, others: Vec<(u64, String)>) -> io::Result<()> {
    let mut abandoned = read(dir).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read the file `given-up`; split-brain detection no longer covers nodes abandoned by earlier recoveries");
        BTreeMap::new()
    });
    abandoned.extend(others);
    let new = dir.join(format!("{ABANDONED_FILE}.new"));
    let mut file = File::create(&new)?;
    file.write_all(&codec::encode(&abandoned))?;
    file.sync_all()?;
    fs::rename(new, dir.join(ABANDONED_FILE))?;
    File::open(dir)?.sync_all()
}

/// Reads the abandoned nodes and their addresses.
fn read(dir: &Path) -> io::Result<BTreeMap<u64, String>> {
    match fs::read(dir.join(ABANDONED_FILE)) {
        Ok(bytes) => codec::decode(&bytes).map_err(io::Error::other),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
        Err(error) => Err(error),
    }
}

/// Probes the abandoned nodes for a split brain until the task is dropped.
pub async fn run_split_brain_detector(node: Node) {
    loop {
        sleep(PROBE_INTERVAL).await;
        let dir = node.store().dir().to_owned();
        let abandoned = match blocking(move || read(&dir)).await {
            Ok(Ok(abandoned)) => abandoned,
            Ok(Err(error)) | Err(error) => {
                tracing::warn!(%error, "cannot read the file `given-up`; skipping this split-brain check");
                continue;
            }
        };
        let (own, cluster) = (node.node_id(), node.cluster());
        // Skip current members: their recorded addresses may be outdated.
        let is_gone = |(id, _): &(u64, String)| !cluster.nodes.contains_key(id);
        let mut detected = None;
        for (node_id, address) in abandoned.into_iter().filter(is_gone) {
            if let Some(state) = state_of(&node, node_id, &address).await
                && state.exclusion.is_none()
                && abandoned_each_other((own, &cluster), (node_id, &state.cluster))
            {
                let incarnation = state.report.incarnation;
                detected = Some(SplitBrain {
                    node_id,
                    address,
                    incarnation,
                    source_cluster_id: None,
                });
                break;
            }
        }
        node.set_split_brain(detected);
    }
}

/// Fetches an abandoned node's state. Either side may have upgraded its protocol since the
/// recovery. So the request uses the oldest protocol, on a one-off connection. Such a connection
/// never makes a node upgrade its protocol.
async fn state_of(node: &Node, id: u64, address: &str) -> Option<SurvivorState> {
    let (peers, request) = (
        node.groups().peers.with_oldest_protocol(),
        codec::encode(&RecoverRequest::State),
    );
    let response = peers.call_address(address, MessageKind::Recover as u8, &request, ALIVE_TIMEOUT);
    let (_, answer) = response.await.ok().filter(|(who, _)| who.node_id == id)?;
    rpc::decode_response(Ok(answer)).ok()
}

/// Whether each node's desired state lists the other node as removed. This does not hold for a node
/// that was only offline or was removed normally, because it still lists its peers as members.
/// Comparing incarnations would not work, because each side increments its own number.
fn abandoned_each_other(own: (u64, &Cluster), other: (u64, &Cluster)) -> bool {
    own.1.removed.contains(&other.0) && other.1.removed.contains(&own.0)
}

#[cfg(test)]
mod tests {
    use super::super::tests::document;
    use super::*;

    #[test]
    fn a_split_brain_is_detected_if_each_side_abandoned_the_other() {
        let together = document(5, &[3, 4], &[], &[]);
        assert_eq!(others(3, &together), [(4, "node-4-5".to_owned())]);
        let (three, four) = (document(6, &[3], &[], &[4]), document(9, &[4], &[], &[3]));
        assert!(abandoned_each_other((3, &three), (4, &four)));
        assert!(abandoned_each_other((4, &four), (3, &three)));
        assert!(
            !abandoned_each_other((3, &three), (4, &together)),
            "it was away"
        );
        assert!(
            !abandoned_each_other((4, &together), (3, &three)),
            "it was removed"
        );
    }

    #[test]
    fn abandoned_nodes_are_appended_and_an_unreadable_file_is_replaced() {
        let dir = tempfile::tempdir().expect("a directory");
        let record = |id: u64| append_abandoned(dir.path(), vec![(id, format!("node-{id}"))]);
        let noted = || -> Vec<u64> {
            let abandoned = read(dir.path()).expect("what was noted");
            abandoned.into_keys().collect()
        };
        record(1).expect("a first note");
        record(2).expect("a second");
        assert_eq!(noted(), [1, 2]);
        fs::write(dir.path().join(ABANDONED_FILE), "").expect("as a power cut leaves it");
        record(3).expect("the recovery continues");
        assert_eq!(noted(), [3]);
    }
}
