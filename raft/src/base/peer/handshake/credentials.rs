//! A node's state for handshakes: its identity, its protocol, which peers it accepts, and whether
//! it is excluded from the cluster.
//!
//! Invariant: the data directory records a newer protocol before the node uses it.

use std::io;
use std::ops::RangeInclusive;
use std::sync::{Arc, PoisonError, RwLock};

use openraft::async_runtime::watch::WatchSender;
use qiang_engine::protocol;
use qiang_storage::{Store, new_node_id, node_number};

use super::{Exclusion, ForeignCall, HandshakeRequest, HandshakeResponse, PROTOCOLS, PeerIdentity};
use crate::base::peer::TrafficClass;
use crate::base::peer::rejection_log::RejectionLog;
use crate::base::runtime::{blocking, random_u64, watch};

/// A node's identity and its rules for accepting peers. Clones share the state.
#[derive(Clone)]
pub struct Credentials(Arc<SharedCredentials>);

struct SharedCredentials {
    state: RwLock<CredentialsState>,
    /// Persists the incarnation that has superseded this node's.
    persist: Box<dyn Fn(u64) + Send + Sync>,
    /// The store that records the active protocol.
    store: Option<Store>,
    /// The latest call from another cluster.
    foreign_call: watch::Sender<Option<ForeignCall>>,
    rejection_log: RejectionLog,
}

struct CredentialsState {
    identity: PeerIdentity,
    /// The protocols that the node supports.
    protocols: RangeInclusive<u16>,
    /// The protocol that it currently uses.
    active: u16,
    /// The nodes of the cluster.
    members: Vec<u64>,
    /// Removed nodes, which are rejected for ever.
    removed: Vec<u64>,
    /// The nodes in the desired state on disk when this process started. This includes uncommitted
    /// additions, and removed nodes.
    known: Vec<u64>,
    /// Why this node is excluded, if it is, with the message from the peer.
    exclusion: Option<(Exclusion, String)>,
    /// The peer that has last reported this node's removal.
    removed_by: Option<u64>,
    /// Incarnations up to this one exclude nobody, because they have lost a verdict.
    overruled: u64,
}

impl Credentials {
    /// Credentials that persist nothing.
    pub fn new(cluster_id: &str, incarnation: u64, node_id: u64) -> Self {
        Self::with_persistence(cluster_id, incarnation, node_id, Box::new(|_| {}), None)
    }

    /// Credentials without a cluster id. The node id is random, because a fixed id might belong to
    /// a removed node, and peers reject removed nodes.
    pub(crate) fn of_non_member(protocols: RangeInclusive<u16>) -> Self {
        let node_id = new_node_id(0, random_u64()).expect("0 is a small number");
        let credentials = Self::new("", 0, node_id);
        credentials.write(|state| state.active = protocol::OLDEST);
        credentials.set_protocols(protocols);
        credentials
    }

    /// The credentials of the node that owns `store`. They persist two things in that store: the
    /// active protocol, and any incarnation that supersedes the node's own.
    pub fn of(store: &Store) -> Self {
        let identity = store.identity();
        let store_handle = store.clone();
        let persist = move |by| {
            if let Err(error) = store_handle.set_outlived_by(by) {
                tracing::error!(%error, "cannot record that a newer incarnation has superseded this node");
            }
        };

        Self::with_persistence(
            &identity.cluster_id,
            identity.incarnation,
            identity.node_id,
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
        let identity = PeerIdentity { cluster_id: cluster_id.to_owned(), incarnation, node_id };
        let state = RwLock::new(CredentialsState {
            identity,
            protocols: PROTOCOLS,
            active: store.as_ref().map_or(protocol::PREVIOUS, protocol_of),
            members: Vec::new(),
            removed: Vec::new(),
            known: Vec::new(),
            exclusion: None,
            removed_by: None,
            overruled: 0,
        });

        Credentials(Arc::new(SharedCredentials {
            state,
            persist,
            store,
            foreign_call: watch::Sender::new(None),
            rejection_log: RejectionLog::default(),
        }))
    }

    fn read<T>(&self, inspect: impl FnOnce(&CredentialsState) -> T) -> T {
        let state = self.0.state.read().unwrap_or_else(PoisonError::into_inner);
        inspect(&state)
    }

    fn write<T>(&self, change: impl FnOnce(&mut CredentialsState) -> T) -> T {
        let mut state = self.0.state.write().unwrap_or_else(PoisonError::into_inner);
        change(&mut state)
    }

    pub fn identity(&self) -> PeerIdentity {
        self.read(|state| state.identity.clone())
    }

    /// Sets the supported protocols, and raises the active one to at least the oldest of them.
    pub fn set_protocols(&self, protocols: RangeInclusive<u16>) {
        self.write(|state| {
            state.active = state.active.max(*protocols.start());
            state.protocols = protocols;
        });
    }

    /// The newest protocol that the node supports.
    pub fn newest_protocol(&self) -> u16 {
        self.read(|state| *state.protocols.end())
    }

    /// The protocol that the node currently uses.
    pub fn active_protocol(&self) -> u16 {
        self.read(|state| state.active)
    }

    /// Switches to `protocol`, or to the newest supported protocol if that is lower. It never
    /// switches to an older protocol. The switch is recorded in the data directory first. If
    /// recording fails, the store stops accepting writes.
    pub async fn upgrade_protocol(&self, protocol: u16) -> io::Result<()> {
        let protocol = protocol.min(self.newest_protocol());
        if protocol <= self.active_protocol() {
            return Ok(());
        }

        if let Some(store) = self.0.store.clone() {
            let raise = move || {
                store
                    .raise_format(protocol.into())
                    .inspect_err(|error| store.stop_writing(&error.to_string()))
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

    /// A copy that uses only the newest supported protocol.
    #[must_use]
    pub fn with_newest_protocol(&self) -> Self {
        let protocol = self.newest_protocol();
        let identity = self.identity();
        let credentials = Self::new(&identity.cluster_id, identity.incarnation, identity.node_id);
        credentials.set_protocols(protocol..=protocol);
        credentials
    }

    /// Switches to a new incarnation and clears any exclusion.
    pub fn set_incarnation(&self, incarnation: u64) {
        self.write(|state| {
            state.identity.incarnation = incarnation;
            state.exclusion = None;
        });
    }

    /// Ignores exclusions by incarnations up to `incarnation`, which have lost a verdict to this
    /// node's generation.
    pub fn overrule(&self, incarnation: u64) {
        self.write(|state| {
            state.overruled = incarnation;
            let overruled = Exclusion::SupersededBy(incarnation);
            state.exclusion.take_if(|(current, _)| *current <= overruled);
        });
    }

    /// Sets the members and the removed nodes.
    pub fn set_nodes(&self, members: Vec<u64>, removed: Vec<u64>) {
        self.write(|state| {
            // After a recovery in each data centre, both sides have removed each other. A node that
            // restarts calls the other side until it has applied that. Only a verdict may stop it.
            if state.removed_by.take_if(|peer| removed.contains(peer)).is_some() {
                state.exclusion.take_if(|(current, _)| *current == Exclusion::Removed);
            }

            state.members = members;
            state.removed = removed;
        });
    }

    /// Sets the nodes that the data directory lists. Call it before accepting peers. It is needed
    /// because, just after a start, the meta group may not have applied its newest members yet.
    pub fn set_known(&self, known: Vec<u64>) {
        self.write(|state| state.known = known);
    }

    /// Whether this node knows `node` as a member. An unknown node may still be a real member: this
    /// node may be running on a copy of its data that was made before `node` joined.
    pub fn is_member(&self, node: u64) -> bool {
        self.read(|state| {
            let is_listed = state.members.iter().chain(&state.known).any(|id| *id == node);
            is_listed && !state.removed.contains(&node)
        })
    }

    /// If this node is excluded, the explanation that a peer gave.
    pub fn fenced(&self) -> Option<String> {
        self.read(|state| Some(state.exclusion.as_ref()?.1.clone()))
    }

    /// Why this node is excluded from the cluster, if it is.
    pub fn exclusion(&self) -> Option<Exclusion> {
        self.read(|state| Some(state.exclusion.as_ref()?.0))
    }

    /// Subscribes to the latest misdirected call. In such a call, a member of another cluster
    /// expected one of that cluster's nodes at this address.
    pub(crate) fn foreign_calls(&self) -> watch::Receiver<Option<ForeignCall>> {
        self.0.foreign_call.subscribe()
    }

    /// The rejections that this node has logged recently.
    pub(in crate::base::peer) fn rejection_log(&self) -> &RejectionLog {
        &self.0.rejection_log
    }

    pub(super) fn record_foreign_call(&self, call: ForeignCall) {
        self.0.foreign_call.send_if_modified(|latest| {
            *latest = Some(call);
            true
        });
    }

    /// Records that `peer` has excluded this node.
    pub(super) fn set_exclusion(&self, exclusion: Exclusion, peer: Option<u64>, reason: &str) {
        let is_news = self.write(|state| {
            if exclusion == Exclusion::Removed {
                state.removed_by = peer;
            }

            // This node may have entered the superseding incarnation meanwhile, or defeated it.
            let void_up_to = state.identity.incarnation.max(state.overruled);
            let is_void = exclusion <= Exclusion::SupersededBy(void_up_to);
            let current = state.exclusion.as_ref().map(|(current, _)| *current);
            let is_news = !is_void && Some(exclusion) > current;
            if is_news {
                state.exclusion = Some((exclusion, reason.to_owned()));
            }
            is_news
        });

        if is_news {
            tracing::error!(reason, "this node is fenced: the cluster continues without it");
            if let Exclusion::SupersededBy(by) = exclusion {
                (self.0.persist)(by);
            }
        }
    }

    /// The response to a handshake from a node whose newest protocol is `peer_protocol_max`.
    pub(super) fn respond_to(
        &self,
        request: &HandshakeRequest,
        peer_protocol_max: u16,
    ) -> HandshakeResponse {
        self.read(|state| {
            let local = &state.identity;
            let number = node_number(local.node_id);
            let reject = |reason: String, exclusion: Option<Exclusion>| HandshakeResponse::Rejected { reason, exclusion };

            if !state.protocols.contains(&request.protocol) {
                let newest = state.protocols.end();
                return reject(
                    format!(
                        "node {number} speaks protocol {newest}, not {}",
                        request.protocol
                    ),
                    None,
                );
            }

            if local.cluster_id.is_empty() && !request.identity.cluster_id.is_empty() {
                return reject("the node at this address has no data, and waits for its cluster".to_owned(), None);
            }

            if let Some(to) = request.to.filter(|to| *to != local.node_id) {
                return reject(
                    if node_number(to) == number {
                        format!("this is another node {number}, with a different data directory")
                    } else {
                        format!("this is node {number}")
                    },
                    None,
                );
            }

            // A caller without a cluster is not a member, so the checks below do not apply to it.
            if request.identity.cluster_id.is_empty() {
                return HandshakeResponse::Accepted(local.clone());
            }
            if request.identity.cluster_id != local.cluster_id {
                return reject(
                    format!(
                        "node {number} belongs to cluster {}, not {}",
                        local.cluster_id, request.identity.cluster_id
                    ),
                    None,
                );
            }

            let accept_if_compatible = || {
                if !request.is_member_connection() {
                    return HandshakeResponse::Accepted(local.clone());
                }

                // A node without history must not get its first entries in such a protocol. It
                // still calls itself, for example when an operator starts a recovery on it.
                let is_own_call = request.identity.node_id == local.node_id;
                if request.protocol.max(state.active) < protocol::PREVIOUS && !is_own_call {
                    let reason = format!(
                        "node {number} cannot run in protocol {}: upgrade the cluster before you add it",
                        request.protocol
                    );
                    return reject(reason, None);
                }

                if peer_protocol_max >= state.active {
                    return HandshakeResponse::Accepted(local.clone());
                }
                let active = state.active;
                let peer_number = node_number(request.identity.node_id);
                let reason = format!(
                    "the cluster speaks protocol {active}, but node {peer_number} supports only protocols up to {peer_protocol_max}: run a newer binary there"
                );
                reject(reason, None)
            };

            if request.class == TrafficClass::Recovery {
                return accept_if_compatible();
            }

            if request.identity.incarnation != local.incarnation {
                return reject(
                    format!(
                        "node {number} is in incarnation {} of the cluster, not {}",
                        local.incarnation, request.identity.incarnation
                    ),
                    (request.identity.incarnation < local.incarnation)
                        .then_some(Exclusion::SupersededBy(local.incarnation)),
                );
            }

            if state.removed.contains(&request.identity.node_id) {
                let reason = removal_message(request.identity.node_id, &state.members);
                return reject(reason, Some(Exclusion::Removed));
            }

            accept_if_compatible()
        })
    }
}

/// The message for a removed node. If one of `members` has taken over the node's number, the
/// message says that the node was replaced.
pub(crate) fn removal_message<'a>(node: u64, members: impl IntoIterator<Item = &'a u64>) -> String {
    let number = node_number(node);
    let succeeds = |other: &u64| *other != node && node_number(*other) == number;
    if members.into_iter().any(succeeds) {
        format!("this node {number} was replaced by another, and removed from the cluster")
    } else {
        format!("node {number} was removed from the cluster")
    }
}

/// The active protocol according to a node's data directory.
pub(crate) fn protocol_of(store: &Store) -> u16 {
    let format = u16::try_from(store.format()).unwrap_or(u16::MAX);
    format.max(protocol::OLDEST)
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::super::MAGIC;
    use super::*;

    #[test]
    fn a_superseding_incarnation_is_persisted_once_and_only_if_it_is_newer() {
        let written = Arc::new(Mutex::new(Vec::new()));
        let write = written.clone();
        let persist = move |by| write.lock().expect("one thread").push(by);
        let node = Credentials::with_persistence("sale", 2, 1, Box::new(persist), None);
        node.set_exclusion(Exclusion::SupersededBy(2), None, "its own incarnation");
        assert_eq!(node.exclusion(), None);
        for by in [4, 4, 3] {
            node.set_exclusion(Exclusion::SupersededBy(by), None, "a later incarnation");
        }
        assert_eq!(node.exclusion(), Some(Exclusion::SupersededBy(4)));
        node.set_exclusion(Exclusion::Removed, None, "removed");
        node.set_exclusion(Exclusion::SupersededBy(9), None, "removed all the same");
        assert_eq!(node.fenced().as_deref(), Some("removed"));
        node.set_incarnation(4);
        node.set_exclusion(
            Exclusion::SupersededBy(4),
            None,
            "a late notice of its current incarnation",
        );
        assert_eq!(node.fenced(), None);
        assert_eq!(*written.lock().expect("one thread"), [4]);
    }

    #[test]
    fn a_node_without_history_accepts_members_only_in_the_protocols_that_it_speaks() {
        let (_dir, store) = crate::testing::empty_store();
        let node = Credentials::of(&store);
        let accepts = |protocol, to| {
            let identity = Credentials::new("tested", 1, 2).identity();
            let class = TrafficClass::Log;
            let request = HandshakeRequest { magic: MAGIC, protocol, identity, to, class };
            matches!(node.respond_to(&request, protocol::NEWEST), HandshakeResponse::Accepted(_))
        };

        assert!(accepts(protocol::PREVIOUS, Some(1)));
        assert!(!accepts(protocol::PREVIOUS - 1, Some(1)));
        assert!(accepts(protocol::OLDEST, None), "a probe");
    }

    #[test]
    fn a_node_without_a_cluster_states_the_oldest_protocol_and_is_accepted() {
        let caller = Credentials::of_non_member(PROTOCOLS);
        assert_eq!(caller.active_protocol(), 12);

        let request = HandshakeRequest {
            magic: MAGIC,
            protocol: caller.active_protocol(),
            identity: caller.identity(),
            to: None,
            class: TrafficClass::Control,
        };
        let member = Credentials::new("sale", 1, 1);
        let response = member.respond_to(&request, protocol::NEWEST);
        assert_eq!(response, HandshakeResponse::Accepted(member.identity()));
    }

    #[test]
    fn a_handshake_for_another_id_with_the_same_number_is_rejected() {
        let node = Credentials::new("sale", 1, new_node_id(2, 1).unwrap());
        let calls = |to| HandshakeRequest {
            magic: MAGIC,
            protocol: *PROTOCOLS.end(),
            identity: Credentials::new("sale", 1, 1).identity(),
            to: Some(to),
            class: TrafficClass::Control,
        };
        for former in [2, 3, new_node_id(2, 2).unwrap()] {
            let answer = node.respond_to(&calls(former), protocol::NEWEST);
            std::assert_matches!(answer, HandshakeResponse::Rejected { exclusion: None, .. });
        }
        let answer = node.respond_to(&calls(node.identity().node_id), protocol::NEWEST);
        assert_eq!(answer, HandshakeResponse::Accepted(node.identity()));
    }

    #[test]
    fn a_removal_is_void_if_its_reporter_is_removed() {
        let node = Credentials::new("c", 2, 1);
        node.set_exclusion(Exclusion::Removed, Some(3), "removed");

        node.set_nodes(vec![1, 2, 3], vec![4]);
        assert_eq!(node.exclusion(), Some(Exclusion::Removed));
        node.set_nodes(vec![1, 2], vec![3, 4]);
        assert_eq!(node.exclusion(), None);
    }
}
