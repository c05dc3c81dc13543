//! The way around a cut link: where this node does not reach the leader, another that does passes
//! its commands on.
//!
//! Invariant: looking for such a node holds up no command, and is done by one task at a time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use qiang_engine::{Command, codec};
use tokio::time::Instant;

use crate::commands::forward::{ForwardResponse, Forwarded, RELAY_FLAG};
use crate::group::groups::Groups;
use crate::peer::Lane;
use crate::peer::rpc::{self, MessageKind};
use crate::runtime::spawn;

/// How long it is believed that a node reaches the leader, or that none does.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// How long a node may take to say whom it follows.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);

/// Who else reaches the leader. Clones share it.
#[derive(Clone, Default)]
pub struct Relay(Arc<RelayState>);

#[derive(Default)]
struct RelayState {
    /// A node that does; 0 for none.
    node: AtomicU64,
    probed_at: Mutex<Option<Instant>>,
}

impl Relay {
    /// A node that reaches the leader, if one was needed and found.
    pub fn current(&self) -> Option<u64> {
        let node = self.0.node.load(Ordering::Relaxed);
        (node != 0).then_some(node)
    }

    /// None is needed any more.
    pub fn clear(&self) {
        self.0.node.store(0, Ordering::Relaxed);
    }

    /// A node that reaches the leader, as far as is known. What is known is soon looked for anew.
    pub fn find(&self, groups: &Arc<Groups>) -> Option<u64> {
        let probed_at = self.0.probed_at.lock();
        let mut probed_at = probed_at.unwrap_or_else(PoisonError::into_inner);
        if probed_at.is_none_or(|at| at.elapsed() >= PROBE_INTERVAL) {
            *probed_at = Some(Instant::now());
            let (known, groups) = (self.0.clone(), groups.clone());
            spawn(async move {
                let found = probe(&groups).await.unwrap_or(0);
                known.node.store(found, Ordering::Relaxed);
            });
        }
        self.current()
    }
}

/// The first of the other nodes that says who leads. It is asked to pass on nothing.
async fn probe(groups: &Groups) -> Option<u64> {
    let cluster = groups.meta_state.borrow().cluster.clone();
    let others = cluster.nodes.keys().copied();
    let others = others.filter(|id| *id != groups.node_id);
    let nothing: Forwarded<&[Command]> = Forwarded {
        shard: RELAY_FLAG,
        commands: &[],
    };
    let nothing = codec::encode(&nothing);
    let probes = others.map(|id| {
        let kind = MessageKind::Forward as u8;
        let call = groups.peers.call(id, Lane::Forward, kind, &nothing);
        async move {
            match rpc::decode_response(call.with_timeout(PROBE_TIMEOUT).await).ok()? {
                ForwardResponse::NotLeader { leader: Some(_) } => Some(id),
                _ => None,
            }
        }
    });
    let mut probes: FuturesUnordered<_> = probes.collect();
    while let Some(answer) = probes.next().await {
        if answer.is_some() {
            return answer;
        }
    }
    None
}
