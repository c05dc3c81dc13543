//! Writes the first revision of a new cluster's desired state.
//!
//! Invariant: the first revision lists exactly the voters of the meta group.

use crate::cluster::desired_state::{Cluster, ClusterChange};
use crate::cluster::state::MetaCommand;
use crate::log::group_id::{GROUPS, META_GROUP};
use crate::node::Node;

impl Node {
    /// On the meta leader: writes the first revision, unless there is one.
    pub(super) async fn write_first_revision(&self) {
        if self.meta_redirect().is_some() || self.cluster().revision > 0 {
            return;
        }
        if self.groups().is_sole_voter(META_GROUP) {
            return self.bootstrap_alone().await;
        }
        let Some(raft) = self.groups().raft(META_GROUP) else {
            return;
        };
        let founders = raft.with_metrics(|metrics| {
            let nodes = metrics.membership_config.nodes();
            nodes.map(|(id, info)| (*id, info.clone())).collect()
        });
        let next = Cluster::founded_by(&founders);
        let response = self.propose_meta(&MetaCommand::PutCluster { next }).await;
        tracing::debug!(?response, "proposed the cluster's first revision");
    }

    /// On the only node of a new cluster: starts all groups and writes the first revision.
    async fn bootstrap_alone(&self) {
        let own = self.node_id();
        for group in GROUPS {
            let begun = match self.groups().start(group).await {
                Ok(_) => self.groups().lead_as_sole_voter(group, true).await,
                Err(error) => Err(error),
            };
            if let Err(error) = begun {
                tracing::error!(%error, "cannot start a group of the new cluster");
                return;
            }
        }
        // A new cluster has no older nodes, so it has started with the newest protocol.
        self.record_active_protocol().await;
        let info = self.groups().info.clone();
        if let Err(answer) = self
            .change_cluster(ClusterChange::Found { node_id: own, info })
            .await
        {
            tracing::debug!(?answer, "the cluster's first revision is not written yet");
        }
    }
}
