//! Reads a promotion from a replica, which may lag behind the leader.
//!
//! Invariant: a replica that has diverged from the leader's log serves no reads.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use qiang_engine::codec::SentSince;
use qiang_engine::promotion::{Promotion, PromotionView};
use qiang_engine::waiting_list::Kept;
use qiang_engine::{PromotionId, protocol};
use serde::{Deserialize, Serialize};

use crate::base::peer::rpc::MessageKind;
use crate::operation::messages::ShardRequest;
use crate::operation::status::survey::REPORT_TIMEOUT;
use crate::replication::clock::agreed_time::AgreedTime;
use crate::replication::commands::read_view::ReadView;
use crate::replication::group::groups::Groups;
use crate::replication::log::group_id::SALES_GROUP;

/// A promotion read from a replica, and how far that replica may lag.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StaleRead {
    /// The promotion as of the last applied entry. `None` if the replica does not know it.
    pub promotion: Option<Promotion>,
    /// Index of the last entry that is applied to the read view.
    pub applied_index: u64,
    /// Entries that the replica knows to be committed but has not applied.
    pub lag_entries: u64,
    /// Milliseconds since the replica's last contact with its leader. `None` if there was no
    /// contact, or if it is the leader.
    pub leader_heard_ms: Option<u64>,
    /// As in [`qiang_engine::promotion::PromotionView`].
    #[serde(with = "SentSince::<{ protocol::FAIR_SALES }>")]
    pub waiting: Option<u32>,
    /// As in [`qiang_engine::promotion::PromotionView`].
    #[serde(with = "SentSince::<{ protocol::FAIR_SALES }>")]
    pub pool_remaining: Option<u64>,
    /// The units that are kept for waiting entries, if any are.
    #[serde(with = "SentSince::<{ protocol::STOCK_DETAILS }>")]
    pub kept: Option<Kept>,
}

impl StaleRead {
    /// The view of the promotion, without its attempts, which only the leader counts.
    pub fn view(&self) -> Option<PromotionView> {
        Some(PromotionView {
            promotion: self.promotion.clone()?,
            attempts: 0,
            waiting: self.waiting,
            pool_remaining: self.pool_remaining,
            kept: self.kept.clone(),
            pools: None,
        })
    }
}

/// Reads promotions from the read view of a replica. The sequencer is not involved.
pub struct ReplicaReads {
    pub(crate) groups: Arc<Groups>,
    pub(crate) read_view: ReadView,
    pub(crate) clock: AgreedTime,
}

impl ReplicaReads {
    /// Reads a promotion from the local replica, or from another node if there is no local replica.
    pub async fn stale_promotion(&self, promotion_id: &PromotionId) -> Option<StaleRead> {
        if self.has_usable_replica() {
            return self.local_stale_read(promotion_id);
        }

        let voters = self.groups.cluster().voters().to_vec();
        let peers = &self.groups.peers;
        for node in voters {
            let request = ShardRequest::StaleRead { promotion_id: promotion_id.clone() };
            if let Ok(Some(stale)) =
                peers.request(node, MessageKind::Shard, &request, REPORT_TIMEOUT).await
            {
                return Some(stale);
            }
        }
        None
    }

    /// Calls `read` with the local read view, and never contacts another node. Also returns a log
    /// index. The read has seen at least all changes up to that index. `None` if there is no local
    /// replica.
    pub fn read<T>(&self, read: impl FnOnce(&ReadView) -> T) -> Option<(T, u64)> {
        let group = &self.groups.shards;
        let before = group.read_view_index.load(Ordering::Acquire);
        let result = read(&self.read_view);
        // The index decreases if the group is reset during the read.
        let after = group.read_view_index.load(Ordering::Acquire);
        self.has_usable_replica().then_some((result, before.min(after)))
    }

    /// Like [`ReplicaReads::read`], but only if the replica has caught up with a leader at some
    /// time since the node started. It may have fallen behind since.
    pub fn read_complete<T>(&self, read: impl FnOnce(&ReadView) -> T) -> Option<T> {
        let caught_up_index = self.groups.caught_up_index(SALES_GROUP)?;
        let (result, index) = self.read(read)?;
        (index >= caught_up_index && self.groups.is_log_readable()).then_some(result)
    }

    /// Reads a promotion from the local replica. `None` if there is no local replica.
    pub(crate) fn local_stale_read(&self, promotion_id: &PromotionId) -> Option<StaleRead> {
        let group = &self.groups.shards;
        let raft = group.raft()?;
        if !self.has_usable_replica() {
            return None;
        }

        let applied_index = group.read_view_index.load(Ordering::Acquire);
        let committed = raft
            .with_metrics(|metrics| metrics.local_committed.map_or(0, |committed| committed.index));
        let leader_heard_ms = match self.groups.since_leader_contact(SALES_GROUP) {
            Some(elapsed) if !raft.is_leader() => {
                Some(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
            }
            _ => None,
        };

        let view = self.read_view.view(promotion_id);
        Some(StaleRead {
            waiting: view.as_ref().and_then(|view| view.waiting),
            pool_remaining: view.as_ref().and_then(|view| view.pool_remaining),
            kept: view.as_ref().and_then(|view| view.kept.clone()),
            promotion: view.map(|view| view.promotion),
            applied_index,
            lag_entries: committed.saturating_sub(applied_index),
            leader_heard_ms,
        })
    }

    fn has_usable_replica(&self) -> bool {
        let groups = &self.groups;
        let is_current = groups.shards.is_alive() && !groups.shards.permit.is_refused();
        is_current && !groups.divergence(SALES_GROUP).is_diverged()
    }
}
