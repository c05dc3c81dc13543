//! Reads the audit trails of both groups.
//!
//! Invariant: a read that is not marked as stale includes every change that was acknowledged before
//! it started.

use std::sync::Arc;
use std::time::Duration;

use qiang_engine::audit::{AuditTrail, EntryList};
use qiang_storage::GroupId;
use tokio::time::{Instant, sleep, timeout_at};

use crate::base::cluster::audit::MetaChange;
use crate::operation::status::Reporter;
use crate::operation::status::survey::fetch_report;
use crate::replication::group::groups::Groups;
use crate::replication::log::group_id::{META_GROUP, SALES_GROUP};

/// How long a read waits for this node to catch up with the leaders. It covers an election.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// The delay before asking again for a leader that accepts writes.
const LEADER_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// How often a read checks whether this node has caught up.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The audit trails of both groups, as this node has them.
#[derive(Debug)]
pub struct AuditTrails {
    /// The changes of promotions and orders.
    pub sales: Arc<AuditTrail>,
    /// The changes of the configuration and the cluster.
    pub meta: EntryList<MetaChange>,
    /// Whether the newest changes may be missing, because this node could not catch up.
    pub is_stale: bool,
}

/// Reads the trails after this node has caught up with the leaders.
pub struct AuditReader<'a> {
    pub groups: &'a Groups,
    pub status: &'a Reporter,
}

impl AuditReader<'_> {
    /// Reads the audit trails. `None` if this node has no running replica.
    pub async fn read(&self) -> Option<AuditTrails> {
        let groups = self.groups;
        let catch_up = async {
            tokio::join!(
                self.catch_up_with_leader(SALES_GROUP),
                self.catch_up_with_leader(META_GROUP)
            )
        };
        let caught_up = timeout_at(Instant::now() + CATCH_UP_TIMEOUT, catch_up).await;

        let has_state = groups.shards.is_alive() && *groups.shards.applied.borrow() > 0;
        if !has_state {
            return None;
        }
        Some(AuditTrails {
            sales: groups.shards.audit_trail(),
            meta: groups.meta_state.borrow().audit.clone(),
            is_stale: caught_up.is_err(),
        })
    }

    /// Waits until this node has applied all entries that the group's leader has now.
    async fn catch_up_with_leader(&self, group: GroupId) {
        let end = loop {
            match self.leader_last_index(group).await {
                Some(end) => break end,
                None => sleep(LEADER_RETRY_INTERVAL).await,
            }
        };

        while self.applied_index(group) < Some(end) {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The end of the leader's log. `None` if no leader with a quorum responds.
    async fn leader_last_index(&self, group: GroupId) -> Option<u64> {
        let raft = self.groups.raft(group)?;
        let leader = raft.with_metrics(|metrics| metrics.current_leader)?;
        let statuses = if leader == self.groups.node_id {
            self.status.group_statuses()
        } else {
            fetch_report(&self.groups.peers, leader).await?.groups
        };

        let status = if group == META_GROUP { statuses.last()? } else { statuses.first()? };
        (status.leads && status.has_quorum).then_some(status.last_index)
    }

    fn applied_index(&self, group: GroupId) -> Option<u64> {
        if group == SALES_GROUP {
            return Some(*self.groups.shards.applied.borrow());
        }
        let raft = self.groups.raft(group)?;
        Some(raft.with_metrics(|metrics| metrics.last_applied)?.index)
    }
}
