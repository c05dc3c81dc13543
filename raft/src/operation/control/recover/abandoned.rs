//! The file of the nodes that a recovery has abandoned. Those nodes may still be running, or may
//! return, and would then sell the same stock. So every survivor keeps contacting their addresses.
//!
//! Invariant: a survivor records the abandoned nodes on disk before its groups resume.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use qiang_engine::codec;

use crate::base::cluster::desired_state::Cluster;
use crate::base::runtime::blocking;
use crate::replication::group::groups::Groups;

/// The file in the data directory that lists the abandoned nodes and their addresses.
const ABANDONED_FILE: &str = "given-up";

/// Records all nodes that a recovery may abandon, including those of this data centre.
pub(super) async fn record_abandoned(groups: &Groups, cluster: &Cluster) -> io::Result<()> {
    let dir = groups.store.dir().to_owned();
    let others = others(groups.node_id, cluster);
    blocking(move || append_abandoned(&dir, others)).await?
}

/// All nodes but this one, with their addresses.
fn others(own_id: u64, cluster: &Cluster) -> Vec<(u64, String)> {
    cluster
        .nodes
        .iter()
        .filter(|(id, _)| **id != own_id)
        .map(|(id, member)| (*id, member.info.peer_address.clone()))
        .collect()
}

/// Adds nodes to the file of abandoned nodes. The update is atomic and durable.
fn append_abandoned(dir: &Path, others: Vec<(u64, String)>) -> io::Result<()> {
    let mut abandoned = read(dir).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read the file `given-up`; this node no longer looks for nodes that earlier recoveries have abandoned");
        BTreeMap::new()
    });
    abandoned.extend(others);

    let new_path = dir.join(format!("{ABANDONED_FILE}.new"));
    let mut file = File::create(&new_path)?;
    file.write_all(&codec::encode(&abandoned))?;
    file.sync_all()?;
    fs::rename(new_path, dir.join(ABANDONED_FILE))?;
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

/// The peer addresses of the abandoned nodes. An unreadable file lists none.
pub async fn abandoned_addresses(dir: &Path) -> Vec<String> {
    let dir = dir.to_owned();
    let abandoned = blocking(move || read(&dir)).await.flatten();
    abandoned.unwrap_or_default().into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::super::tests::document;
    use super::*;

    #[test]
    fn every_other_node_may_be_abandoned() {
        let together = document(5, &[3, 4], &[], &[]);
        assert_eq!(others(3, &together), [(4, "node-4-5".to_owned())]);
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
