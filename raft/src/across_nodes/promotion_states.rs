//! The states of open and recently closed promotions, for the event feed.
//!
//! Invariant: the states come from a replica's read view. The sequencer is not involved, so these
//! reads never delay a grab.

use std::time::Duration;

use qiang_engine::PromotionId;
use qiang_engine::promotion::{Promotion, PromotionState};

use crate::node::Node;
use crate::node::messages::ShardRequest;
use crate::peer::rpc::MessageKind;
use crate::runtime::blocking;

/// Timeout of a request to another node.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(700);

/// Promotions, each with its state.
pub type States = Vec<(PromotionId, PromotionState)>;

impl Node {
    /// The promotion states from the local replica, or from another node if there is no local
    /// replica. `None` if no node responds.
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

    /// The promotion states from the local replica. `None` if there is no local replica.
    pub(crate) async fn local_states(&self) -> Option<States> {
        if !self.groups().shards.is_alive() {
            return None;
        }
        let (read_view, now) = (self.read_view().clone(), self.now());
        let inspect = move || {
            let mut states = States::new();
            let mut note = |promotion: &Promotion| {
                let state = promotion.state_with_pools(read_view.pool_remaining(promotion), now);
                states.push((promotion.id.clone(), state));
            };
            read_view.for_each_open(&mut note);
            read_view.for_each_closed_last(note);
            states
        };
        // Use a blocking thread: a scan of many promotions would delay the sequencer, which may
        // share the current thread.
        blocking(inspect).await.ok()
    }
}
