//! The addresses at which the nodes serve Redis clients. They are not part of the cluster's state,
//! so a node asks the others for theirs.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::join_all;

use crate::base::peer::rpc::MessageKind;
use crate::operation::messages::ShardRequest;
use crate::replication::group::groups::Groups;

/// Timeout of a request to another node.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(700);

/// Where this node serves Redis clients, and the way to ask the others.
pub struct RedisAddresses {
    groups: Arc<Groups>,
    own_address: OnceLock<String>,
}

impl RedisAddresses {
    pub(crate) fn new(groups: Arc<Groups>) -> Self {
        RedisAddresses { groups, own_address: OnceLock::new() }
    }

    /// This node's address, if it serves Redis clients.
    pub(crate) fn own(&self) -> Option<&String> {
        self.own_address.get()
    }

    /// Sets the address that this node reports to the others. Later calls have no effect.
    pub fn set_own(&self, address: String) {
        self.own_address.get_or_init(|| address);
    }

    /// Asks all other nodes concurrently. Returns each node's id, with its address if it responded
    /// in time and serves Redis clients.
    pub async fn query(&self) -> Vec<(u64, Option<String>)> {
        let ask = |node| async move {
            let request = &ShardRequest::RedisAddress;
            let response =
                self.groups.peers.request(node, MessageKind::Shard, request, REQUEST_TIMEOUT).await;
            (node, response.unwrap_or(None))
        };

        join_all(self.groups.other_nodes().into_iter().map(ask)).await
    }
}
