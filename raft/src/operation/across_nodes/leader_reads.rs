//! What a node that serves reads from its replica needs from the leader: whether there is one, its
//! commit index, and the promotions of SKUs according to its index.
//!
//! Invariant: the leader finds promotions by SKU only under its lease, and only in a read view that
//! has every entry that a client may have seen. So the result is linearizable.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use qiang_engine::PromotionId;
use tokio::time::{Instant, sleep};

use crate::base::peer::rpc::MessageKind;
use crate::operation::messages::{ShardRequest, SkuLookup};
use crate::operation::status::Reporter;
use crate::operation::status::survey::{REPORT_TIMEOUT, fetch_report};
use crate::replication::commands::read_view::ReadView;
use crate::replication::commands::router::Router;
use crate::replication::group::groups::Groups;
use crate::replication::log::group_id::SALES_GROUP;

/// How often the leader checks whether its read view has reached a committed entry.
const READ_VIEW_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The promotions of each SKU of a [`SkuLookup`], in the same order.
pub type SkuMatches = Vec<Vec<PromotionId>>;

/// Whether a request to the leader can succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaderContact {
    /// This node leads, or receives the leader's messages.
    Direct,
    /// An election may be running, or the leader may be reachable through another node.
    Uncertain,
    /// This node exchanges no heartbeats with a majority of the voters.
    Lost,
}

/// Reads from the leader of the sales log.
pub struct LeaderReads {
    pub(crate) groups: Arc<Groups>,
    pub(crate) router: Arc<Router>,
    pub(crate) read_view: ReadView,
    pub(crate) status: Arc<Reporter>,
}

impl LeaderReads {
    /// Whether the leader is reachable, judged by the latest heartbeats.
    pub fn contact(&self) -> LeaderContact {
        let groups = &self.groups;
        let voters = groups
            .shards
            .with_metrics(|metrics| {
                metrics.membership_config.membership().voter_ids().collect::<Vec<u64>>()
            })
            .filter(|voters| !voters.is_empty());

        let since_contact = groups.since_leader_contact(SALES_GROUP);
        let follows = since_contact.is_some_and(|elapsed| elapsed < groups.timing.quorum_timeout());

        if voters.is_some_and(|voters| !groups.reaches_majority_of(&voters)) {
            LeaderContact::Lost
        } else if follows || groups.shards.leader() == Some(groups.node_id) {
            LeaderContact::Direct
        } else {
            LeaderContact::Uncertain
        }
    }

    /// Whether this node leads under a lease. Its read view then has every acknowledged change.
    pub fn is_local(&self) -> bool {
        self.groups.shards.leader_term().is_some_and(|term| self.router.is_confirmed_leader(term))
    }

    /// The commit index, if a leader with a quorum responds.
    pub async fn commit_index(&self) -> Option<u64> {
        let leader = self.groups.shards.leader()?;
        let report = if leader == self.groups.node_id {
            self.status.report()
        } else {
            fetch_report(&self.groups.peers, leader).await?
        };
        if report.fenced.is_some() {
            return None;
        }

        // All shards share one log, so the first shard stands for all.
        let sales = report.groups.first()?;
        let serves = sales.leads && sales.has_quorum && sales.deciding;
        serves.then_some(sales.committed_index.max(sales.applied_index))
    }

    /// Looks up SKUs in the leader's index. `None` if no leader responds.
    pub async fn find_by_sku(&self, lookup: SkuLookup) -> Option<SkuMatches> {
        let leader = self.groups.shards.leader()?;
        if leader == self.groups.node_id {
            return self.find_as_leader(&lookup).await;
        }

        let request = ShardRequest::SkuLookup(lookup);
        self.groups
            .peers
            .request(leader, MessageKind::Shard, &request, REPORT_TIMEOUT)
            .await
            .ok()?
    }

    /// Looks up SKUs in this node's index. `None` unless this node is the leader.
    pub(crate) async fn find_as_leader(&self, lookup: &SkuLookup) -> Option<SkuMatches> {
        let group = &self.groups.shards;
        let term = group.leader_term()?;

        // Wait until the read view has every entry that a client may have seen.
        let revealed_index = group.revealed_index.load(Ordering::Acquire);
        let deadline = Instant::now() + REPORT_TIMEOUT;
        while group.read_view_index.load(Ordering::Acquire) < revealed_index {
            if Instant::now() >= deadline {
                return None;
            }
            sleep(READ_VIEW_POLL_INTERVAL).await;
        }

        let find = |sku_id: &String| {
            let mut ids = Vec::new();
            self.read_view.find_by_sku(sku_id, &lookup.selection, |id| ids.push(id.clone()));
            ids
        };
        let matches = lookup.sku_ids.iter().map(find).collect();

        // The lease is checked last, to prove that no other node was the leader during the read.
        self.router.is_confirmed_leader(term).then_some(matches)
    }
}
