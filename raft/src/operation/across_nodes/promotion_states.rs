//! The states of open and recently closed promotions, for the event feed.
//!
//! Invariant: the states come from a replica's read view. The sequencer is not involved, so these
//! reads never delay a grab.

use std::time::Duration;

use qiang_engine::PromotionId;
use qiang_engine::promotion::{Promotion, PromotionState};

use super::stale_reads::ReplicaReads;
use crate::base::peer::rpc::MessageKind;
use crate::base::runtime::blocking;
use crate::operation::messages::ShardRequest;

/// Timeout of a request to another node.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(700);

/// The most open promotions in a response to another node. They take at most 130 KiB.
const PAGE_PROMOTIONS: usize = 1_024;

/// Promotions, each with its state.
pub type States = Vec<(PromotionId, PromotionState)>;

/// Some states, and the id after which the next page starts. The last page has no such id, and also
/// lists the recently closed promotions.
pub type Page = (States, Option<PromotionId>);

impl ReplicaReads {
    /// The promotion states from the local replica, or from another node if there is no local
    /// replica. `None` if no node responds.
    pub async fn promotion_states(&self) -> Option<States> {
        if let Some(states) = self.local_states().await {
            return Some(states);
        }
        for node in self.groups.cluster().voters().to_vec() {
            if let Some(states) = self.remote_states(node).await {
                return Some(states);
            }
        }
        None
    }

    /// The promotion states from the replica of another node, which sends them in pages.
    pub async fn remote_states(&self, node: u64) -> Option<States> {
        let mut states = States::new();
        let mut after = None;
        loop {
            let (page, next) = self.remote_states_page(node, after).await?;
            states.extend(page);
            if next.is_none() {
                return Some(states);
            }
            after = next;
        }
    }

    /// One page of [`ReplicaReads::remote_states`]. `None` if the node does not respond, or has no
    /// replica.
    pub async fn remote_states_page(&self, node: u64, after: Option<PromotionId>) -> Option<Page> {
        let request = ShardRequest::StatesPage { after };
        self.groups.peers.request(node, MessageKind::Shard, &request, REQUEST_TIMEOUT).await.ok()?
    }

    /// The promotion states from the local replica. `None` if there is no local replica.
    async fn local_states(&self) -> Option<States> {
        Some(self.read_states(None, usize::MAX).await?.0)
    }

    /// One page of the local replica's promotion states.
    pub(crate) async fn local_states_page(&self, after: Option<PromotionId>) -> Option<Page> {
        self.read_states(after, PAGE_PROMOTIONS).await
    }

    async fn read_states(&self, after: Option<PromotionId>, open_max: usize) -> Option<Page> {
        let shards = &self.groups.shards;
        if !shards.is_alive() || shards.permit.is_refused() {
            return None;
        }

        let read_view = self.read_view.clone();
        let now = self.clock.now();
        let read = move || {
            let state_of = |promotion: Promotion| {
                let state = promotion.state_with_pools(read_view.pool_remaining(&promotion), now);
                (promotion.id, state)
            };
            let mut states: States =
                read_view.open_after(after).take(open_max).map(state_of).collect();

            let next = states.get(open_max - 1).map(|(id, _)| id.clone());
            if next.is_none() {
                states.extend(read_view.closed_last().map(state_of));
            }
            (states, next)
        };

        // Use a blocking thread: a scan of many promotions would delay the sequencer, which may
        // share the current thread.
        blocking(read).await.ok()
    }
}
