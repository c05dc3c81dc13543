//! What a node knows for its handshakes: who it is, which protocol it speaks, whom it lets in, and
//! whether it is out of the cluster.
//!
//! Invariant: the data directory has the number of a newer protocol before the node speaks it.

use std::io;
use std::ops::RangeInclusive;
use std::sync::{Arc, PoisonError, RwLock};

use qiang_engine::protocol;
use qiang_storage::{Store, node_number};

use super::{Exclusion, HandshakeRequest, HandshakeResponse, PROTOCOLS, PeerIdentity};
use crate::peer::Lane;
use crate::runtime::blocking;

/// What a node shows in handshakes, and whom it lets in. Clones share it.
#[derive(Clone)]
pub struct Credentials(Arc<Shared>);

struct Shared {
    state: RwLock<CredentialsState>,
    /// Has it written down which incarnation outlives this node.
    persist: Box<dyn Fn(u64) + Send + Sync>,
    /// Where it is written down which protocol the node speaks.
    store: Option<Store>,
}

struct CredentialsState {
    identity: PeerIdentity,
    /// The protocols that the node knows.
    protocols: RangeInclusive<u16>,
    /// The one that it speaks to others.
    active: u16,
    /// The nodes of the cluster.
    members: Vec<u64>,
    /// Nodes that were removed: never spoken with again.
    removed: Vec<u64>,
    /// Nodes that were in the cluster, or about to be, when this process began.
    known: Vec<u64>,
    /// Why this node is fenced, if it is, and in a peer's words.
    exclusion: Option<(Exclusion, String)>,
}

impl Credentials {
    /// The credentials of a node.
    pub fn new(cluster_id: &str, incarnation: u64, node_id: u64) -> Self {
        Self::with_persistence(cluster_id, incarnation, node_id, Box::new(|_| {}), None)
    }

    /// Those of the node that a store belongs to; there it is written down which incarnation
    /// outlives it, and which protocol it speaks.
    pub fn of(store: &Store) -> Self {
        let (identity, written) = (store.identity(), store.clone());
        let persist = move |by| {
            if let Err(error) = written.set_outlived_by(by) {
                tracing::error!(%error, "cannot record that a newer incarnation has superseded this node");
            }
        };
        let (incarnation, node_id) = (identity.incarnation, identity.node_id);
        Self::with_persistence(
            &identity.cluster_id,
            incarnation,
            node_id,
            Box::new(persist),
            Some(store.clone()),
        )
    }

    fn with_persistence(
        cluster_id: &str,
        incarnation: u64,
        node_id: u64,
        persist: Box<dyn Fn(u64) + Send + Sync>,
        store: Option<Store>,
    ) -> Self {
        let identity = PeerIdentity {
            cluster_id: cluster_id.to_owned(),
            incarnation,
            node_id,
        };
        let state = RwLock::new(CredentialsState {
            identity,
            protocols: PROTOCOLS,
            active: store.as_ref().map_or(protocol::OLDEST, protocol_of),
            members: Vec::new(),
            removed: Vec::new(),
            known: Vec::new(),
            exclusion: None,
        });
        Credentials(Arc::new(Shared {
            state,
            persist,
            store,
        }))
    }

    fn read<T>(&self, inspect: impl FnOnce(&CredentialsState) -> T) -> T {
        let state = self.0.state.read();
        inspect(&state.unwrap_or_else(PoisonError::into_inner))
    }

    fn write<T>(&self, change: impl FnOnce(&mut CredentialsState) -> T) -> T {
        let state = self.0.state.write();
        change(&mut state.unwrap_or_else(PoisonError::into_inner))
    }

    /// Who the node is.
    pub fn identity(&self) -> PeerIdentity {
        self.read(|state| state.identity.clone())
    }

    /// Says which protocols the node knows; it speaks none before them.
    pub fn set_protocols(&self, protocols: RangeInclusive<u16>) {
        self.write(|state| {
            state.active = state.active.max(*protocols.start());
            state.protocols = protocols;
        });
    }

    /// The newest protocol that the node knows.
    pub fn newest_protocol(&self) -> u16 {
        self.read(|state| *state.protocols.end())
    }

    /// The protocol that it speaks to others.
    pub fn active_protocol(&self) -> u16 {
        self.read(|state| state.active)
    }

    /// From now on this is spoken to others, if it is a newer one and known. The data directory
    /// says so first; where that cannot be written, the store takes no more writes.
    pub async fn upgrade_protocol(&self, protocol: u16) -> io::Result<()> {
        let protocol = protocol.min(self.newest_protocol());
        if protocol <= self.active_protocol() {
            return Ok(());
        }
        if let Some(store) = self.0.store.clone() {
            let raise = move || {
                let raised = store.raise_format(protocol.into());
                raised.inspect_err(|error| store.stop_writing(&error.to_string()))
            };
            blocking(raise).await?.map_err(io::Error::other)?;
        }
        let raise = |state: &mut CredentialsState| {
            let before = state.active;
            state.active = before.max(protocol);
            before < protocol
        };
        if self.write(raise) {
            tracing::info!(
                protocol,
                "this node has switched to a newer protocol; older binaries can no longer open its data"
            );
        }
        Ok(())
    }

    /// The same node, speaking the newest protocol that it knows.
    #[must_use]
    pub fn with_newest_protocol(&self) -> Self {
        self.with_only_protocol(self.newest_protocol())
    }

    /// The same node, speaking the oldest protocol that it knows.
    #[must_use]
    pub fn with_oldest_protocol(&self) -> Self {
        self.with_only_protocol(self.read(|state| *state.protocols.start()))
    }

    fn with_only_protocol(&self, protocol: u16) -> Self {
        let identity = self.identity();
        let same = Self::new(&identity.cluster_id, identity.incarnation, identity.node_id);
        same.set_protocols(protocol..=protocol);
        same
    }

    /// Begins the cluster's next life here.
    pub fn set_incarnation(&self, incarnation: u64) {
        self.write(|state| {
            state.identity.incarnation = incarnation;
            state.exclusion = None;
        });
    }

    /// Says which nodes are in the cluster, and which were removed.
    pub fn set_nodes(&self, members: Vec<u64>, removed: Vec<u64>) {
        self.write(|state| {
            state.members = members;
            state.removed = removed;
        });
    }

    /// Says which nodes this node's disk knows, before anybody is let in. What the group of the
    /// cluster's state has applied may lack the newest for a while.
    pub fn set_known(&self, known: Vec<u64>) {
        self.write(|state| state.known = known);
    }

    /// Whether a node is in the cluster, as far as is known here. Whoever is not has learned of the
    /// cluster from others: this node may be on a copy from before it had them.
    pub fn is_member(&self, node: u64) -> bool {
        self.read(|state| {
            let known = state.members.iter().chain(&state.known);
            known.into_iter().any(|known| *known == node) && !state.removed.contains(&node)
        })
    }

    /// Why this node is out of the cluster, if it is, in a peer's words.
    pub fn fenced(&self) -> Option<String> {
        self.read(|state| Some(state.exclusion.as_ref()?.1.clone()))
    }

    /// Why this node is out of the cluster, if it is.
    pub fn exclusion(&self) -> Option<Exclusion> {
        self.read(|state| Some(state.exclusion.as_ref()?.0))
    }

    pub(super) fn set_exclusion(&self, exclusion: Exclusion, reason: &str) {
        let is_news = self.write(|state| {
            // It may have begun that life meanwhile.
            let is_own = matches!(exclusion, Exclusion::SupersededBy(by) if by <= state.identity.incarnation);
            let known = state.exclusion.as_ref().map(|(known, _)| *known);
            let is_news = !is_own && Some(exclusion) > known;
            if is_news {
                state.exclusion = Some((exclusion, reason.to_owned()));
            }
            is_news
        });
        if is_news {
            tracing::error!(
                reason,
                "this node is fenced: the cluster continues without it"
            );
            if let Exclusion::SupersededBy(by) = exclusion {
                (self.0.persist)(by);
            }
        }
    }

    /// The answer to a hello of a node that `knows` this protocol at most.
    pub(super) fn respond_to(&self, request: &HandshakeRequest, knows: u16) -> HandshakeResponse {
        self.read(|state| {
            let own = &state.identity;
            let number = node_number(own.node_id);
            let no = |reason: String, exclusion: Option<Exclusion>| HandshakeResponse::Rejected { reason, exclusion };
            if !state.protocols.contains(&request.protocol) {
                let newest = state.protocols.end();
                return no(
                    format!(
                        "node {number} speaks protocol {newest}, not {}",
                        request.protocol
                    ),
                    None,
                );
            }
            if let Some(to) = request.to.filter(|to| *to != own.node_id) {
                return no(
                    if node_number(to) == number {
                        format!("this is another node {number}, with a different data directory")
                    } else {
                        format!("this is node {number}")
                    },
                    None,
                );
            }
            if request.identity.cluster_id.is_empty() {
                return HandshakeResponse::Accepted(own.clone());
            }
            if request.identity.cluster_id != own.cluster_id {
                return no(
                    format!(
                        "node {number} belongs to cluster {}, not {}",
                        own.cluster_id, request.identity.cluster_id
                    ),
                    None,
                );
            }
            let if_understood = || {
                if !request.is_member_connection() || knows >= state.active {
                    return HandshakeResponse::Accepted(own.clone());
                }
                let (active, other) = (state.active, node_number(request.identity.node_id));
                let reason = format!(
                    "the cluster speaks protocol {active}, but node {other} supports only protocols up to {knows}: run a newer binary there"
                );
                no(reason, None)
            };
            if request.lane == Lane::Recovery {
                return if_understood();
            }
            if request.identity.incarnation != own.incarnation {
                return no(
                    format!(
                        "node {number} is in incarnation {} of the cluster, not {}",
                        own.incarnation, request.identity.incarnation
                    ),
                    (request.identity.incarnation < own.incarnation)
                        .then_some(Exclusion::SupersededBy(own.incarnation)),
                );
            }
            if state.removed.contains(&request.identity.node_id) {
                let reason = removal_message(request.identity.node_id, &state.members);
                return no(reason, Some(Exclusion::Removed));
            }
            if_understood()
        })
    }
}

/// That a node was removed, in words that hold where one of the `members` has its number.
pub(crate) fn removal_message<'a>(node: u64, members: impl IntoIterator<Item = &'a u64>) -> String {
    let number = node_number(node);
    let succeeds = |other: &u64| *other != node && node_number(*other) == number;
    if members.into_iter().any(succeeds) {
        format!("this node {number} was replaced by another, and removed from the cluster")
    } else {
        format!("node {number} was removed from the cluster")
    }
}

/// The protocol that a node had come to speak, by its data directory.
pub(crate) fn protocol_of(store: &Store) -> u16 {
    let format = u16::try_from(store.format()).unwrap_or(u16::MAX);
    format.max(protocol::OLDEST)
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use qiang_storage::new_node_id;

    use super::super::MAGIC;
    use super::*;

    #[test]
    fn what_outlives_a_node_is_written_down_once_and_only_if_it_is_not_its_own_life() {
        let written = Arc::new(Mutex::new(Vec::new()));
        let write = written.clone();
        let persist = move |by| write.lock().expect("one thread").push(by);
        let node = Credentials::with_persistence("sale", 2, 1, Box::new(persist), None);
        node.set_exclusion(Exclusion::SupersededBy(2), "its own life");
        assert_eq!(node.exclusion(), None);
        for by in [4, 4, 3] {
            node.set_exclusion(Exclusion::SupersededBy(by), "a later life");
        }
        assert_eq!(node.exclusion(), Some(Exclusion::SupersededBy(4)));
        node.set_exclusion(Exclusion::Removed, "removed");
        node.set_exclusion(Exclusion::SupersededBy(9), "removed all the same");
        assert_eq!(node.fenced().as_deref(), Some("removed"));
        node.set_incarnation(4);
        node.set_exclusion(
            Exclusion::SupersededBy(4),
            "late word of the life it has begun",
        );
        assert_eq!(node.fenced(), None);
        assert_eq!(*written.lock().expect("one thread"), [4]);
    }

    #[test]
    fn who_has_another_data_directory_is_not_the_node_that_is_called() {
        let node = Credentials::new("sale", 1, new_node_id(2, 1).unwrap());
        let calls = |to| HandshakeRequest {
            magic: MAGIC,
            protocol: *PROTOCOLS.end(),
            identity: Credentials::new("sale", 1, 1).identity(),
            to: Some(to),
            lane: Lane::Control,
        };
        for former in [2, 3, new_node_id(2, 2).unwrap()] {
            let answer = node.respond_to(&calls(former), protocol::NEWEST);
            assert!(
                matches!(
                    answer,
                    HandshakeResponse::Rejected {
                        exclusion: None,
                        ..
                    }
                ),
                "{answer:?}"
            );
        }
        let answer = node.respond_to(&calls(node.identity().node_id), protocol::NEWEST);
        assert_eq!(answer, HandshakeResponse::Accepted(node.identity()));
    }
}
