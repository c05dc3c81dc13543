//! Discovery on a running node: it responds to greetings, and looks for members that it cannot
//! reach at their registered addresses.
//!
//! Invariant: when this node finds a member at a new address, it changes only its local address
//! book. The member updates the desired state itself, once the meta group has a leader again.
//!
//! While a node cannot reach another node, it queries the addresses in `--peers` and `--join` about
//! once a second. It then queries every address that the responding nodes know.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use qiang_storage::{FIRST_INCARNATION, node_number};
use tokio::time::sleep;

use super::founding::Founding;
use super::messages::{Greeting, Standing};
use super::survey::Survey;
use super::transport::DiscoveryTransport;
use crate::base::options::{NodeOptions, StartMode};
use crate::base::peer::{Dial, within};
use crate::replication::group::groups::Groups;

/// The pause between two checks for failed connections. It is longer than the reconnect backoff. So
/// while a member stays unreachable, every check finds a new failure and starts a survey.
const SEARCH_PAUSE: Duration = Duration::from_secs(1);

/// The discovery state of a running node.
pub struct MemberDiscovery {
    groups: Arc<Groups>,
    pub transport: DiscoveryTransport,
    /// The addresses that the node was given to find its cluster.
    listed_peers: Vec<String>,
    /// The cluster's founding, if this node was one of its first voters.
    founding: Option<Founding>,
}

impl MemberDiscovery {
    pub fn new(
        groups: Arc<Groups>,
        options: &NodeOptions,
        dial: Arc<dyn Dial>,
        founding: Option<Founding>,
    ) -> Self {
        let mut listed_peers = options.discovery.peers.clone();
        if let StartMode::Join(addresses) = &options.start_mode {
            listed_peers.extend_from_slice(addresses);
        }
        MemberDiscovery {
            groups,
            transport: DiscoveryTransport::new(options, dial),
            listed_peers,
            founding,
        }
    }

    /// The addresses to which the listed peers resolve within `time_limit`.
    pub(crate) async fn listed_addresses(&self, time_limit: Duration) -> Vec<String> {
        let dial = &self.transport.dial;
        let lookups = self.listed_peers.iter().map(|peer| within(time_limit, dial.resolve(peer)));
        join_all(lookups).await.into_iter().flatten().flatten().collect()
    }

    /// Whether a node without data has this address. Such a node rejects the calls of members.
    pub(crate) async fn is_waiting_node_at(&self, address: &str) -> bool {
        self.transport
            .connect(address)
            .await
            .is_ok_and(|probe| probe.identity.cluster_id.is_empty())
    }

    /// This node's response to a greeting.
    pub fn greeting(&self) -> Greeting {
        let book = self.groups.peers.addresses();
        let members = self.groups.other_nodes().into_iter().filter_map(|id| book.address(id));
        // After a recovery, do not report the founding. A founder that has never started would
        // otherwise start as an original voter. It must join as a new node instead.
        let is_recovered = self.groups.store.identity().incarnation > FIRST_INCARNATION;

        Greeting {
            address: self.transport.address.clone(),
            standing: Standing::Member { leads: self.groups.is_confirmed_meta_leader() },
            chosen: if is_recovered { None } else { self.founding.clone() },
            addresses: members.chain(self.transport.callers()).collect(),
        }
    }

    /// Surveys the peers while connections to members fail, and records where the members are. Runs
    /// until the task is dropped.
    pub async fn run_address_finder(self: Arc<Self>) {
        let book = self.groups.peers.addresses();
        let cluster_id = self.groups.store.identity().cluster_id;

        loop {
            sleep(SEARCH_PAUSE).await;
            if !book.take_failure() {
                continue;
            }

            let survey = Survey::take(&self.transport, &self.listed_peers).await;
            for (address, contact) in survey.contacts {
                let Some(identity) =
                    contact.identity.filter(|identity| identity.cluster_id == cluster_id)
                else {
                    continue;
                };

                let address = contact.greeting.map_or(address, |greeting| greeting.address);
                let id = identity.node_id;
                if id != self.groups.node_id && book.record_discovered(id, &address) {
                    tracing::info!(
                        node = node_number(id),
                        address,
                        "found a member at a new address"
                    );
                }
            }
        }
    }
}
