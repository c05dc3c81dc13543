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

use crate::commands::forward::{ForwardAnswer, Forwarded, PASS_ON};
use crate::group::groups::Groups;
use crate::peer::Lane;
use crate::peer::rpc::{self, Kind};
use crate::world::spawn;

/// How long it is believed that a node reaches the leader, or that none does.
const BELIEVED_FOR: Duration = Duration::from_millis(500);

/// How long a node may take to say whom it follows.
const ANSWERS_WITHIN: Duration = Duration::from_millis(300);

/// Who else reaches the leader. Clones share it.
#[derive(Clone, Default)]
pub struct Detour(Arc<Search>);

#[derive(Default)]
struct Search {
    /// A node that does; 0 for none.
    through: AtomicU64,
    looked_at: Mutex<Option<Instant>>,
}

impl Detour {
    /// A node that reaches the leader, if one was needed and found.
    pub fn known(&self) -> Option<u64> {
        let node = self.0.through.load(Ordering::Relaxed);
        (node != 0).then_some(node)
    }

    /// None is needed any more.
    pub fn forget(&self) {
        self.0.through.store(0, Ordering::Relaxed);
    }

    /// A node that reaches the leader, as far as is known. What is known is soon looked for anew.
    pub fn through(&self, groups: &Arc<Groups>) -> Option<u64> {
        let looked_at = self.0.looked_at.lock();
        let mut looked_at = looked_at.unwrap_or_else(PoisonError::into_inner);
        if looked_at.is_none_or(|at| at.elapsed() >= BELIEVED_FOR) {
            *looked_at = Some(Instant::now());
            let (known, groups) = (self.0.clone(), groups.clone());
            spawn(async move {
                let found = look(&groups).await.unwrap_or(0);
                known.through.store(found, Ordering::Relaxed);
            });
        }
        self.known()
    }
}

/// The first of the other nodes that says who leads. It is asked to pass on nothing.
async fn look(groups: &Groups) -> Option<u64> {
    let cluster = groups.meta_state.borrow().cluster.clone();
    let others = cluster.nodes.keys().copied();
    let others = others.filter(|id| *id != groups.node_id);
    let nothing: Forwarded<&[Command]> = Forwarded {
        shard: PASS_ON,
        commands: &[],
    };
    let nothing = codec::encode(&nothing);
    let asked = others.map(|id| {
        let kind = Kind::Forward as u8;
        let call = groups.peers.call(id, Lane::Forward, kind, &nothing);
        async move {
            match rpc::answer(call.within(ANSWERS_WITHIN).await).ok()? {
                ForwardAnswer::Elsewhere { leader: Some(_) } => Some(id),
                _ => None,
            }
        }
    });
    let mut asked: FuturesUnordered<_> = asked.collect();
    while let Some(answer) = asked.next().await {
        if answer.is_some() {
            return answer;
        }
    }
    None
}
