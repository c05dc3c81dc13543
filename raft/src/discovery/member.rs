//! Discovery on a running node: it responds to greetings, and looks for members that it cannot
//! reach at their registered addresses.
//!
//! Invariant: when this node finds a member at a new address, it changes only its local address
//! book. The member updates the desired state itself, once the meta group has a leader again.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use qiang_engine::protocol;
use qiang_storage::{FIRST_INCARNATION, node_number};
use tokio::time::sleep;

use super::founding::Founding;
use super::messages::{DiscoveryRequest, Greeting, Standing};
use super::survey::Survey;
use super::transport::{DiscoveryTransport, response_body};
use crate::node::Node;
use crate::options::{NodeOptions, StartMode};
use crate::peer::{Dial, within};

/// The pause between two checks for failed connections. It is longer than the reconnect backoff. So
/// while a member stays unreachable, every check finds a new failure and starts a survey.
const SEARCH_PAUSE: Duration = Duration::from_secs(1);

/// The discovery state of a running node.
pub struct MemberDiscovery {
    pub(crate) transport: DiscoveryTransport,
    /// The cluster's founding, if this node was one of its first voters.
    founding: Option<Founding>,
    /// Held while a node is admitted.
    pub(super) admission: tokio::sync::Mutex<()>,
}

impl MemberDiscovery {
    pub fn new(options: &NodeOptions, dial: Arc<dyn Dial>, founding: Option<Founding>) -> Self {
        MemberDiscovery {
            transport: DiscoveryTransport::new(options, dial),
            founding,
            admission: tokio::sync::Mutex::default(),
        }
    }
}

impl Node {
    /// Responds to a discovery request.
    pub(crate) async fn handle_discovery(&self, payload: &[u8]) -> Bytes {
        let execute = |request| async {
            match request {
                DiscoveryRequest::Hello { .. } => response_body(&Ok(self.greeting())),
                DiscoveryRequest::Admit(candidate) => response_body(&self.admit(candidate).await),
                DiscoveryRequest::Meet(card) => {
                    response_body(&Ok(self.respond_to_card(&card).await))
                }
                DiscoveryRequest::Prepare { .. } | DiscoveryRequest::Accept { .. } => {
                    response_body::<()>(&Err("it has a cluster now".to_owned()))
                }
            }
        };
        let transport = &self.inner.discovery.transport;
        transport.respond(payload, execute).await
    }

    /// The addresses that the node was given to find its cluster.
    fn listed_peers(&self) -> Vec<String> {
        let mut peers = self.options().discovery.peers.clone();
        if let StartMode::Join(addresses) = &self.options().start_mode {
            peers.extend_from_slice(addresses);
        }
        peers
    }

    /// The addresses to which the listed peers resolve within `time_limit`.
    pub(crate) async fn listed_addresses(&self, time_limit: Duration) -> Vec<String> {
        let dial = &self.inner.discovery.transport.dial;
        let peers = self.listed_peers();
        let resolved = peers
            .iter()
            .map(|peer| within(time_limit, dial.resolve(peer)));
        let resolved = join_all(resolved).await.into_iter();
        resolved.flatten().flatten().collect()
    }

    /// Whether a node without data has this address. Such a node rejects the calls of members.
    pub(crate) async fn is_waiting_node_at(&self, address: &str) -> bool {
        let probe = self.inner.discovery.transport.connect(address).await;
        probe.is_ok_and(|probe| probe.identity.cluster_id.is_empty())
    }

    fn greeting(&self) -> Greeting {
        let discovery = &self.inner.discovery;
        let book = self.groups().peers.addresses();
        let members = self
            .other_nodes()
            .into_iter()
            .filter_map(|id| book.address(id));
        // After a recovery, do not report the founding. A founder that has never started would
        // otherwise start as an original voter. It must join as a new node instead.
        let is_recovered = self.store().identity().incarnation > FIRST_INCARNATION;
        Greeting {
            address: discovery.transport.address.clone(),
            standing: Standing::Member {
                leads: self.is_confirmed_meta_leader(),
            },
            chosen: discovery.founding.clone().filter(|_| !is_recovered),
            addresses: members.chain(discovery.transport.callers()).collect(),
        }
    }
}

/// Surveys the peers while connections to members fail, and records where the members are. Runs
/// until the task is dropped.
pub async fn run_address_finder(node: Node) {
    let peers = node.listed_peers();
    let (transport, book) = (
        &node.inner.discovery.transport,
        node.groups().peers.addresses(),
    );
    let cluster_id = node.store().identity().cluster_id;
    loop {
        sleep(SEARCH_PAUSE).await;
        if !book.take_failure() {
            continue;
        }
        let greets = node.protocol_version() >= protocol::DISCOVERY;
        for (address, contact) in Survey::take(transport, &peers, greets).await.contacts {
            let Some(identity) = contact.identity.filter(|it| it.cluster_id == cluster_id) else {
                continue;
            };
            let address = contact
                .greeting
                .map_or(address, |greeting| greeting.address);
            let id = identity.node_id;
            if id != node.node_id() && book.record_discovered(id, &address) {
                tracing::info!(
                    node = node_number(id),
                    address,
                    "found a member at a new address"
                );
            }
        }
    }
}
