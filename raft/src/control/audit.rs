//! The node's interface to the audit trail: it attaches a token's name to the changes of the meta
//! group, and reads the trails of both groups.
//!
//! Invariant: a read that is not marked as stale includes every change that was acknowledged before
//! it started.

use std::sync::Arc;
use std::time::Duration;

use qiang_engine::audit::{AuditTrail, EntryList};
use qiang_engine::protocol;
use qiang_storage::GroupId;
use tokio::time::{Instant, sleep, timeout_at};

use crate::cluster::audit::{AuditedMetaCommand, MetaChange, Requester};
use crate::cluster::desired_state::ClusterChange;
use crate::cluster::state::MetaCommand;
use crate::log::group_id::{META_GROUP, SALES_GROUP};
use crate::node::Node;
use crate::node::messages::MetaRequest;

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

impl Node {
    /// Returns a handle to this node for one client. Configuration and cluster changes made through
    /// the handle are recorded in the audit trail. `by` is the name of the client's token.
    #[must_use]
    pub fn acting_for(&self, by: Option<&str>) -> Node {
        let by = by.map(str::to_owned);
        Node {
            inner: self.inner.clone(),
            requester: Some(Arc::new(Requester { by })),
        }
    }

    /// Reads the audit trails. `None` if this node has no running replica.
    pub async fn audit_trails(&self) -> Option<AuditTrails> {
        let groups = self.groups();
        let both = async {
            tokio::join!(
                self.catch_up_with_leader(SALES_GROUP),
                self.catch_up_with_leader(META_GROUP)
            )
        };
        let caught_up = timeout_at(Instant::now() + CATCH_UP_TIMEOUT, both).await;
        let has_state = groups.shards.is_alive() && *groups.shards.applied.borrow() > 0;
        has_state.then(|| AuditTrails {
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
        let raft = self.groups().raft(group)?;
        let leader = raft.with_metrics(|metrics| metrics.current_leader)?;
        let statuses = if leader == self.node_id() {
            self.group_statuses()
        } else {
            self.fetch_report(leader).await?.groups
        };
        let status = if group == META_GROUP {
            statuses.last()?
        } else {
            statuses.first()?
        };
        (status.leads && status.has_quorum).then_some(status.last_index)
    }

    fn applied_index(&self, group: GroupId) -> Option<u64> {
        if group == SALES_GROUP {
            return Some(*self.groups().shards.applied.borrow());
        }
        let raft = self.groups().raft(group)?;
        Some(raft.with_metrics(|metrics| metrics.last_applied)?.index)
    }

    /// Adds this handle's requester, if any, to a request. Does nothing until all nodes support the
    /// audit trail.
    pub(super) fn with_requester(&self, request: MetaRequest) -> MetaRequest {
        match &self.requester {
            Some(requester) if self.protocol_version() >= protocol::AUDIT => {
                MetaRequest::Audited(Requester::clone(requester), Box::new(request))
            }
            _ => request,
        }
    }

    /// On the meta leader: adds the requester, if any, to a command. Does nothing until all nodes
    /// support the audit trail. `request` is the change of the desired state that led to the
    /// command.
    pub(super) fn audited(
        &self,
        command: MetaCommand,
        requester: Option<&Requester>,
        request: Option<&ClusterChange>,
    ) -> MetaCommand {
        match requester {
            Some(requester) if self.protocol_version() >= protocol::AUDIT => {
                MetaCommand::Audited(Box::new(AuditedMetaCommand {
                    requester: requester.clone(),
                    at: self.now(),
                    request: request.cloned(),
                    command,
                }))
            }
            _ => command,
        }
    }
}
