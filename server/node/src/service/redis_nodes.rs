//! The nodes that serve Redis clients, and which of them those clients should use.
//!
//! Invariant: there is always a master. Every node forwards commands to the leader, so an outdated
//! choice costs only a round trip. A node that reaches no leader cannot do that. It is *cut off*,
//! and sends its clients to the other nodes.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use qiang_raft::Cause;
use tokio::time::sleep;

use super::Service;

/// How often the other nodes are asked for their addresses.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

/// After this long without a leader that commits, a node is cut off. A failover is much shorter.
const CUT_OFF_AFTER: Duration = Duration::from_secs(5);

/// How often a node checks whether it is cut off.
const CUT_OFF_CHECK_INTERVAL: Duration = Duration::from_millis(250);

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
    /// Whether a majority of the voters is up and serves Redis clients. Otherwise this node may be
    /// the one that is cut off.
    pub(crate) has_majority: bool,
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
    /// Since when this node has reached no leader that commits.
    leaderless_since: Option<Instant>,
    /// When that had lasted for [`CUT_OFF_AFTER`].
    cut_off_at: Option<Instant>,
}

impl KnownNodes {
    /// Records why this node does not sell, if it does not.
    fn observe(&mut self, cause: Option<Cause>, now: Instant) {
        // A full cluster still serves all but new grabs, and no other node would do better.
        if matches!(cause, None | Some(Cause::MemoryFull | Cause::DiskFull)) {
            self.leaderless_since = None;
            self.cut_off_at = None;
            return;
        }

        let since = *self.leaderless_since.get_or_insert(now);
        if self.cut_off_at.is_none() && now - since >= CUT_OFF_AFTER {
            tracing::warn!(
                "this node cannot sell, so it sends its Redis clients to the other nodes"
            );
            self.cut_off_at = Some(now);
        }
    }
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
    /// Announces this node's `address`, and starts to track the other nodes and the leader.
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

        // This has a task of its own, because a cut-off node's queries wait for their timeout.
        let service = self.clone();
        tokio::spawn(async move {
            while !service.draining() {
                let cause = service.node.status().why_not_selling().map(|stop| stop.cause);
                service.shared.redis_nodes.known().observe(cause, Instant::now());
                sleep(CUT_OFF_CHECK_INTERVAL).await;
            }
        });
    }

    /// When this node became cut off, if it still is. Older Redis connections must close.
    pub(crate) fn redis_cut_off_at(&self) -> Option<Instant> {
        self.shared.redis_nodes.known().cut_off_at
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

        let cluster = self.node.cluster();
        let voters = cluster.voters();
        let known = self.shared.redis_nodes.known();
        let all_nodes = known.others.values().chain([local_node]);
        let live_voters = all_nodes.clone().filter(|node| node.is_up && voters.contains(&node.id));

        RedisTopology {
            has_majority: 2 * live_voters.count() > voters.len(),
            replicas: all_nodes.filter(|node| node.id != master.id).cloned().collect(),
            master,
            own_id: local_node.id,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second at which the node became cut off, after observations that are a second apart.
    fn cut_off_at(causes: &[Option<Cause>]) -> Option<u64> {
        let start = Instant::now();
        let mut known = KnownNodes::default();
        for (second, cause) in (0..).zip(causes) {
            known.observe(*cause, start + Duration::from_secs(second));
        }
        known.cut_off_at.map(|at| (at - start).as_secs())
    }

    #[test]
    fn a_node_is_cut_off_once_after_five_seconds_without_a_leader() {
        let lost = [Some(Cause::NoLeader); 5];
        assert_eq!(cut_off_at(&lost), None);
        assert_eq!(cut_off_at(&[lost, [Some(Cause::OutOfCluster); 5]].concat()), Some(5));
    }

    #[test]
    fn a_leader_that_commits_ends_the_cut_off_even_in_a_full_cluster() {
        let lost = [Some(Cause::NoLeader); 5];
        for cause in [None, Some(Cause::MemoryFull), Some(Cause::DiskFull)] {
            assert_eq!(cut_off_at(&[cause; 10]), None);
            assert_eq!(cut_off_at(&[&lost[..], &lost, &[cause], &lost].concat()), None);
        }
    }
}
