//! Assigns a number to a node that joins without one. The meta leader assigns the numbers, so nodes
//! that join concurrently get different ones, whichever node they contact.

use std::sync::PoisonError;
use std::time::Duration;

use openraft::async_runtime::watch::{WatchReceiver, WatchSender};
use tokio::time::timeout;

use crate::operation::control::meta_leader::MetaLeader;
use crate::operation::messages::{MetaRequest, MetaResponse};

/// Time to wait for the meta leader: several elections, but less than the joining node's timeout.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// Time for a node that has just started to learn that it is a member.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_millis(1500);

impl MetaLeader {
    /// The number for the node at this peer address. If there is no meta leader, this node chooses
    /// the number itself, because joining must also work in a cluster without a quorum.
    pub(crate) async fn number_for(&self, address: String) -> Result<u64, String> {
        // Wait until this node is a member. Before that, it may not know all members, and could
        // assign a number that is in use.
        let mut state = self.groups.meta_state.subscribe();
        let membership =
            state.wait_until(|state| state.cluster.nodes.contains_key(&self.groups.node_id));
        let is_member = timeout(MEMBERSHIP_TIMEOUT, membership).await.is_ok();
        if !is_member || self.groups.peers.credentials().exclusion().is_some() {
            return Err(
                "it is not a member of its cluster: join through a member, or give --node-id"
                    .to_owned(),
            );
        }

        let response = self.call(MetaRequest::Number(address.clone()));
        if let Ok(MetaResponse::Done(number)) = timeout(LEADER_TIMEOUT, response).await {
            return Ok(number);
        }

        Ok(self.assign_number_locally(&address))
    }

    /// Assigns a number from this node's own view of the cluster.
    pub(crate) fn assign_number_locally(&self, address: &str) -> u64 {
        let cluster = self.groups.cluster();
        let mut number_reservations =
            self.number_reservations.lock().unwrap_or_else(PoisonError::into_inner);
        number_reservations.number_for(address, &cluster, self.groups.node_id)
    }
}
