//! The states of the promotions that are open or were closed last, for whoever tells others when
//! they change.
//!
//! Invariant: they are what replicas show. No actor is asked for them, so
//! nobody who grabs waits for it.

use std::time::Duration;

use qiang_engine::PromotionId;
use qiang_engine::promotion::{Promotion, PromotionState};

use crate::node::Node;
use crate::node::messages::ShardRequest;
use crate::peer::rpc::MessageKind;
use crate::runtime::blocking;

/// How long another node may take to tell them.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(700);

/// Promotions, each with its state.
pub type States = Vec<(PromotionId, PromotionState)>;

impl Node {
    /// Their states, as a replica shows them: this node's, or, where it has none,
    /// another's. `None` where nobody tells.
    pub async fn promotion_states(&self) -> Option<States> {
        if let Some(states) = self.local_states().await {
            return Some(states);
        }
        for node in self.cluster().voters().to_vec() {
            let response = self.call_node(
                node,
                MessageKind::Shard,
                &ShardRequest::States,
                REQUEST_TIMEOUT,
            );
            if let Ok(Some(states)) = response.await {
                return Some(states);
            }
        }
        None
    }

    /// Their states, as this node's replica shows them; `None` where it has none.
    pub(crate) async fn local_states(&self) -> Option<States> {
        if !self.groups().shards.is_alive() {
            return None;
        }
        let (read_view, now) = (self.read_view().clone(), self.now());
        let inspect = move || {
            let mut states = States::new();
            let mut note = |promotion: &Promotion| {
                states.push((promotion.id.clone(), promotion.state(now)));
            };
            read_view.for_each_open(&mut note);
            read_view.for_each_closed_last(note);
            states
        };
        // There may be many, and this thread may have grabs to decide.
        blocking(inspect).await.ok()
    }
}
