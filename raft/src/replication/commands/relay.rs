//! Routes around a partial network partition. If this node cannot reach the leader, another node
//! that can reach it relays the commands.
//!
//! Invariant: probing for a relay node delays no command, and only one task probes at a time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use qiang_engine::{Command, codec};
use tokio::time::Instant;

use crate::base::peer::TrafficClass;
use crate::base::peer::rpc::{self, MessageKind};
use crate::base::runtime::spawn;
use crate::replication::commands::messages::{ForwardResponse, Forwarded, RELAY_FLAG};
use crate::replication::group::groups::Groups;

/// How long the result of a probe is cached, whether or not it found a node.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// The timeout for a node's response to a probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);

/// Tracks which other node can reach the leader. Clones share the state.
#[derive(Clone, Default)]
pub struct Relay(Arc<RelayState>);

#[derive(Default)]
struct RelayState {
    /// The relay node, or 0 for none.
    node: AtomicU64,
    probed_at: Mutex<Option<Instant>>,
}

impl Relay {
    /// A node that reaches the leader, if one was needed and found.
    pub fn current(&self) -> Option<u64> {
        let node = self.0.node.load(Ordering::Relaxed);
        (node != 0).then_some(node)
    }

    /// Stops using the relay node.
    pub fn clear(&self) {
        self.0.node.store(0, Ordering::Relaxed);
    }

    /// The last known relay node. Starts a new probe in the background if the last one is too old.
    pub fn find(&self, groups: &Arc<Groups>) -> Option<u64> {
        let mut probed_at = self.0.probed_at.lock().unwrap_or_else(PoisonError::into_inner);
        if probed_at.is_none_or(|at| at.elapsed() >= PROBE_INTERVAL) {
            *probed_at = Some(Instant::now());
            let state = self.0.clone();
            let groups = groups.clone();
            spawn(async move {
                let relay_node = probe(&groups).await.unwrap_or(0);
                state.node.store(relay_node, Ordering::Relaxed);
            });
        }

        self.current()
    }
}

/// Sends an empty relay request to all other nodes. Returns the first that knows a leader.
async fn probe(groups: &Groups) -> Option<u64> {
    let cluster = groups.meta_state.borrow().cluster.clone();
    let others = cluster.nodes.keys().copied().filter(|id| *id != groups.node_id);

    let empty_request: Forwarded<&[Command]> = Forwarded { shard: RELAY_FLAG, commands: &[] };
    let payload = codec::encode_message(&empty_request);

    let mut probes: FuturesUnordered<_> = others
        .map(|id| {
            let kind = MessageKind::Forward as u8;
            let call = groups.peers.call(id, TrafficClass::Forward, kind, &payload);
            async move {
                match rpc::decode_response(call.with_timeout(PROBE_TIMEOUT).await).ok()? {
                    ForwardResponse::NotLeader { leader: Some(_) } => Some(id),
                    _ => None,
                }
            }
        })
        .collect();

    while let Some(answer) = probes.next().await {
        if answer.is_some() {
            return answer;
        }
    }
    None
}
