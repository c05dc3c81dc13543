//! The nodes that serve Redis clients, and which of them those clients should use.
//!
//! Invariant: there is always a master. Every node accepts every command, so a wrong or outdated
//! choice costs only a forwarded request.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tokio::time::sleep;

use super::Service;

/// How often the other nodes are asked for their addresses.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

/// A node that serves Redis clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RedisNode {
    pub(crate) id: u64,
    /// A name or an IP address, without brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// Whether the node responded to the last query.
    pub(crate) is_up: bool,
}

/// The cluster as Redis clients see it.
#[derive(Debug, Clone)]
pub(crate) struct RedisTopology {
    /// The leader, or this node if the leader's address is unknown.
    pub(crate) master: RedisNode,
    pub(crate) replicas: Vec<RedisNode>,
    pub(crate) own_id: u64,
}

/// What this node knows about the Redis listeners of the cluster.
#[derive(Default)]
pub(super) struct RedisNodes {
    own: OnceLock<RedisNode>,
    known: Mutex<KnownNodes>,
}

#[derive(Default)]
struct KnownNodes {
    others: BTreeMap<u64, RedisNode>,
    /// The last known leader. It is still reported as the master during an election, so that
    /// clients switch only once, to the new leader.
    leader: Option<u64>,
}

impl RedisNode {
    pub(crate) fn address(&self) -> (&str, u16) {
        (&self.host, self.port)
    }

    fn at(id: u64, address: &str) -> Option<Self> {
        let (host, port) = address.rsplit_once(':')?;
        Some(RedisNode {
            id,
            host: host.trim_matches(['[', ']']).to_owned(),
            port: port.parse().ok()?,
            is_up: true,
        })
    }
}

impl RedisNodes {
    fn known(&self) -> MutexGuard<'_, KnownNodes> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Service {
    /// Announces this node's `address`, and spawns a task that tracks the other nodes' addresses.
    pub(crate) fn track_redis_nodes(&self, address: String) {
        let local_node =
            RedisNode::at(self.node.node_id(), &address).expect("the settings were checked");
        self.shared.redis_nodes.own.get_or_init(|| local_node);
        self.node.redis_addresses().set_own(address);

        let service = self.clone();
        tokio::spawn(async move {
            while !service.draining() {
                service.refresh_redis_nodes().await;
                sleep(REFRESH_INTERVAL).await;
            }
        });
    }

    async fn refresh_redis_nodes(&self) {
        let responses = self.node.redis_addresses().query().await;

        let mut known = self.shared.redis_nodes.known();
        let mut before = std::mem::take(&mut known.others);
        for (id, address) in responses {
            let silent = before.remove(&id).map(|node| RedisNode { is_up: false, ..node });
            let node = address.and_then(|address| RedisNode::at(id, &address));
            known.others.extend(node.or(silent).map(|node| (id, node)));
        }

        known.leader = self.node.leader().or(known.leader);
    }

    /// The current master, or `None` if this node has no Redis listener.
    pub(crate) fn redis_master(&self) -> Option<RedisNode> {
        let local_node = self.shared.redis_nodes.own.get()?;
        let mut known = self.shared.redis_nodes.known();
        known.leader = self.node.leader().or(known.leader);
        let leader = known.leader.and_then(|id| known.others.get(&id));
        Some(leader.unwrap_or(local_node).clone())
    }

    /// The current topology. Call [`Service::track_redis_nodes`] first.
    pub(crate) fn redis_topology(&self) -> RedisTopology {
        let nodes = self.shared.redis_nodes.own.get().zip(self.redis_master());
        let (local_node, master) = nodes.expect("a Redis listener has announced its address");

        let known = self.shared.redis_nodes.known();
        let all_nodes = known.others.values().chain([local_node]);
        RedisTopology {
            replicas: all_nodes.filter(|node| node.id != master.id).cloned().collect(),
            master,
            own_id: local_node.id,
        }
    }
}
