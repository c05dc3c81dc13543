//! A number for a node that joins without one. The leader of the meta group gives them out, so that
//! nodes which join at once get different ones, whomever they ask.

use std::sync::PoisonError;
use std::time::Duration;

use tokio::time::timeout;

use crate::node::Node;
use crate::node::messages::{MetaAnswer, MetaRequest};

/// How long the leader is waited for: several elections, and less than the newcomer waits.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// The protocol from which on the leader knows the question.
const SINCE_PROTOCOL: u16 = 13;

impl Node {
    /// The number for the node at this peer address. Without a leader it is chosen by what is known
    /// here: a node may join a cluster that has no quorum.
    pub(crate) async fn number_for(&self, address: String) -> u64 {
        if self.protocol() >= SINCE_PROTOCOL {
            let asked = self.ask_meta(MetaRequest::Number(address.clone()));
            if let Ok(MetaAnswer::Done(number)) = timeout(LEADER_TIMEOUT, asked).await {
                return number;
            }
        }
        self.number_here(&address)
    }

    /// The same by what this node knows.
    pub(super) fn number_here(&self, address: &str) -> u64 {
        let cluster = self.cluster();
        let newcomers = self.inner.newcomers.lock();
        let mut newcomers = newcomers.unwrap_or_else(PoisonError::into_inner);
        newcomers.number_for(address, &cluster, self.node_id())
    }
}
