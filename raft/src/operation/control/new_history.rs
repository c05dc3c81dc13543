//! Starts a new history (change feed id) when the cluster has lost committed entries. Readers then
//! get an error, instead of continuing from a cursor that now names another flow.
//!
//! If a follower does not catch up, the sales leader compares its own log with the follower's. If
//! the logs contradict each other, the leader records a new history id in the desired state. Every
//! node reads the id from there.
//!
//! Invariant: the history changes only on proof of a loss: two committed entries that cannot both
//! be in the same log, or a verdict against another generation with the same history.

use std::sync::Arc;

use openraft::impls::leader_id_adv::LeaderId;
use qiang_storage::node_number;

use crate::base::cluster::desired_state::ClusterChange;
use crate::base::cluster::generation::id_in_lineage;
use crate::base::cluster::history::HistoryChange;
use crate::base::runtime::{blocking, random_u64};
use crate::operation::control::log_comparison::find_contradiction;
use crate::operation::control::meta_leader::MetaLeader;
use crate::operation::lineage::{Lineage, Standing};
use crate::operation::status::survey::REPORT_TIMEOUT;
use crate::replication::group::groups::Groups;
use crate::replication::lease::leadership::Leadership;
use crate::replication::log::group_id::SALES_GROUP;
use crate::replication::log::types::LogId;

/// Starts and adopts new histories.
pub(super) struct HistoryKeeper {
    pub groups: Arc<Groups>,
    pub lineage: Arc<Lineage>,
    pub meta: MetaLeader,
}

impl HistoryKeeper {
    /// On the sales leader: starts a new history if this log lacks entries that a follower has
    /// committed in the current history, or that a defeated generation has.
    pub(super) async fn start_history_if_entries_are_lost(&self) {
        let groups = &self.groups;
        let committed = groups.shards.with_metrics(|metrics| {
            let leadership = Leadership(metrics);
            let leads =
                leadership.is_caught_up() && leadership.has_recent_quorum(groups.timing.lease());
            if leads { metrics.local_committed } else { None }
        });
        let Some(committed) = committed.flatten() else {
            return;
        };

        let history = groups.history();
        // After a recovery in both data centres, the readers of the side that has lost move here.
        let twin =
            self.lineage.status().into_iter().flat_map(|status| status.others).find(|other| {
                other.standing == Standing::Lost
                    && other.round.is_some()
                    && other.side.history == history
            });
        if let Some(twin) = twin {
            return self.start_history(history, committed, twin.side.node_id).await;
        }

        for node in groups.liveness.alive() {
            if groups.is_follower_current(SALES_GROUP, node) {
                continue;
            }
            let contradiction =
                find_contradiction(groups, node, SALES_GROUP, committed.index, REPORT_TIMEOUT)
                    .await;
            if matches!(contradiction, Ok(Some(response)) if response.history == history) {
                return self.start_history(history, committed, node).await;
            }
        }
    }

    async fn start_history(&self, replaced: String, committed: LogId, diverged: u64) {
        let LeaderId { term, node_id } = committed.leader_id;
        let history = new_history_id(&self.groups);
        let change = HistoryChange {
            id: history.clone(),
            replaces: vec![replaced],
            entry: (term, node_id, committed.index),
        };

        // After a failure, the next round tries again.
        let change = ClusterChange::NewHistory(change);
        if self.meta.change_cluster(change).await.is_ok() {
            tracing::error!(
                node = node_number(diverged),
                history,
                "acknowledged writes are lost: that node has committed entries that the cluster's log lacks. \
                 The change feed has a new history, and its readers must start again. Run `qiang status`"
            );
        }
    }

    /// Takes the history id from the desired state, if it applies to this node's log.
    pub(super) async fn adopt_history(&self) {
        let change = self.groups.meta_state.borrow().cluster.history.0.clone();
        let Some(change) = change else {
            return;
        };

        let identity = self.groups.store.identity();
        let (term, node_id, index) = change.entry;
        let entry = LogId::new(LeaderId { term, node_id }, index);
        let is_replaced = change.replaces.iter().any(|id| id == identity.history());
        if !is_replaced || !self.groups.has_committed(SALES_GROUP, &entry) {
            return;
        }

        let store = self.groups.store.clone();
        let history = change.id.clone();
        // This write fails if a recovery has started a later incarnation meanwhile. So it cannot
        // overwrite that incarnation's history id.
        let write = move || store.set_incarnation(identity.incarnation, Some(history), None);
        if let Ok(Err(error)) = blocking(write).await {
            tracing::warn!(%error, "cannot record the change feed's new history; it will be retried");
        }
    }
}

pub(super) fn new_history_id(groups: &Groups) -> String {
    id_in_lineage(&groups.store.identity().cluster_id, random_u64())
}
