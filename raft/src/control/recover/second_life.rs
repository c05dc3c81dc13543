//! Notices a cluster that lives twice. Recovery gives nodes up that nobody reaches. If those live
//! and were recovered, too, both sides sell the same units, and neither calls the other any more.
//! So every survivor goes on asking whoever was in the cluster with it.
//!
//! Invariant: whom recovery gave up is noted on a survivor's disk before its groups go on.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::sync::PoisonError;
use std::time::Duration;

use qiang_engine::codec;
use qiang_storage::node_number;
use tokio::time::sleep;

use super::ALIVE_TIMEOUT;
use crate::cluster::document::Cluster;
use crate::node::Node;
use crate::node::messages::{RecoverRequest, SecondLife, SurvivorState};
use crate::peer::rpc::{self, Kind};
use crate::world::blocking;

/// The file under the data directory that says whom recovery gave up, and where they listened.
const GIVEN_UP: &str = "given-up";

/// How often they are asked.
const ASK_INTERVAL: Duration = Duration::from_secs(5);

impl Node {
    /// A node of another life of this cluster, which sells the same units, if one was met.
    pub fn second_life(&self) -> Option<SecondLife> {
        let met = self.inner.second_life.lock();
        met.unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn show_second_life(&self, met: Option<SecondLife>) {
        let shown = self.inner.second_life.lock();
        let mut shown = shown.unwrap_or_else(PoisonError::into_inner);
        if let Some(SecondLife {
            node_id,
            address,
            incarnation,
        }) = &met
            && *shown != met
        {
            tracing::error!(
                node = node_number(*node_id),
                address,
                incarnation,
                "this cluster lives twice: it was recovered on both sides, which sell the same units. Stop one of them"
            );
        }
        *shown = met;
    }

    /// Notes whom a recovery may give up: also nodes of this data centre.
    pub(super) async fn note_given_up(&self, cluster: &Cluster) -> io::Result<()> {
        let dir = self.store().dir().to_owned();
        let others = others(self.node_id(), cluster);
        blocking(move || note(&dir, others)).await?
    }
}

/// All nodes but this one, with their addresses.
fn others(own: u64, cluster: &Cluster) -> Vec<(u64, String)> {
    let others = cluster.nodes.iter().filter(|(id, _)| **id != own);
    let others = others.map(|(id, member)| (*id, member.info.peer_address.clone()));
    others.collect()
}

/// Adds these to whom recoveries gave up: whole or not at all, whatever ends the process or the
/// machine.
fn note(dir: &Path, others: Vec<(u64, String)>) -> io::Result<()> {
    let mut given_up = read(dir).unwrap_or_else(|error| {
        tracing::warn!(%error, "whom earlier recoveries gave up cannot be read, and is forgotten");
        BTreeMap::new()
    });
    given_up.extend(others);
    let new = dir.join(format!("{GIVEN_UP}.new"));
    let mut file = File::create(&new)?;
    file.write_all(&codec::encode(&given_up))?;
    file.sync_all()?;
    fs::rename(new, dir.join(GIVEN_UP))?;
    File::open(dir)?.sync_all()
}

/// Whom recoveries gave up, with their addresses.
fn read(dir: &Path) -> io::Result<BTreeMap<u64, String>> {
    match fs::read(dir.join(GIVEN_UP)) {
        Ok(bytes) => codec::decode(&bytes).map_err(io::Error::other),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
        Err(error) => Err(error),
    }
}

/// Asks whom recoveries gave up whether they sell, until the task is dropped.
pub async fn run_search(node: Node) {
    loop {
        sleep(ASK_INTERVAL).await;
        let dir = node.store().dir().to_owned();
        let given_up = match blocking(move || read(&dir)).await {
            Ok(Ok(given_up)) => given_up,
            Ok(Err(error)) | Err(error) => {
                tracing::warn!(%error, "whom recovery gave up cannot be read");
                continue;
            }
        };
        let (own, cluster) = (node.node_id(), node.cluster());
        // Members may have other addresses since.
        let is_gone = |(id, _): &(u64, String)| !cluster.nodes.contains_key(id);
        let mut met = None;
        for (node_id, address) in given_up.into_iter().filter(is_gone) {
            if let Some(state) = state_of(&node, node_id, &address).await
                && state.out.is_none()
                && have_parted((own, &cluster), (node_id, &state.cluster))
            {
                let incarnation = state.report.incarnation;
                met = Some(SecondLife {
                    node_id,
                    address,
                    incarnation,
                });
                break;
            }
        }
        node.show_second_life(met);
    }
}

/// What a node that was given up says of itself. Either side may have gone on to a newer protocol
/// since, so it is asked in the oldest, and as a stranger is: that raises nobody's protocol.
async fn state_of(node: &Node, id: u64, address: &str) -> Option<SurvivorState> {
    let (peers, question) = (
        node.groups().peers.behind(),
        codec::encode(&RecoverRequest::State),
    );
    let asked = peers.ask_stranger(address, Kind::Recover as u8, &question, ALIVE_TIMEOUT);
    let (_, answer) = asked.await.ok().filter(|(who, _)| who.node_id == id)?;
    rpc::answer(Ok(answer)).ok()
}

/// Whether each of two nodes, by its document, has given up the other. Who was only away, or was
/// removed, still counts on the others. Their incarnations say nothing: each side counts its own.
fn have_parted(own: (u64, &Cluster), other: (u64, &Cluster)) -> bool {
    own.1.removed.contains(&other.0) && other.1.removed.contains(&own.0)
}

#[cfg(test)]
mod tests {
    use super::super::tests::document;
    use super::*;

    #[test]
    fn a_cluster_lives_twice_where_each_side_gave_up_the_other_in_whatever_data_centre() {
        let together = document(5, &[3, 4], &[], &[]);
        assert_eq!(others(3, &together), [(4, "node-4-5".to_owned())]);
        let (three, four) = (document(6, &[3], &[], &[4]), document(9, &[4], &[], &[3]));
        assert!(have_parted((3, &three), (4, &four)));
        assert!(have_parted((4, &four), (3, &three)));
        assert!(!have_parted((3, &three), (4, &together)), "it was away");
        assert!(!have_parted((4, &together), (3, &three)), "it was removed");
    }

    #[test]
    fn a_recovery_notes_whom_it_gives_up_beside_those_before_or_a_file_that_cannot_be_read() {
        let dir = tempfile::tempdir().expect("a directory");
        let note = |id: u64| note(dir.path(), vec![(id, format!("node-{id}"))]);
        let noted = || -> Vec<u64> {
            let given_up = read(dir.path()).expect("what was noted");
            given_up.into_keys().collect()
        };
        note(1).expect("a first note");
        note(2).expect("a second");
        assert_eq!(noted(), [1, 2]);
        fs::write(dir.path().join(GIVEN_UP), "").expect("as a power cut leaves it");
        note(3).expect("recovery goes on");
        assert_eq!(noted(), [3]);
    }
}
