//! Writes the first revision of a new cluster's desired state.
//!
//! Invariant: the first revision lists exactly the voters of the meta group.

use std::sync::Arc;

use crate::base::cluster::desired_state::{Cluster, ClusterChange};
use crate::base::cluster::state::MetaCommand;
use crate::operation::control::meta_leader::MetaLeader;
use crate::operation::control::meta_log::{meta_redirect, propose_meta};
use crate::operation::control::upgrade::Upgrade;
use crate::replication::group::groups::Groups;
use crate::replication::log::group_id::{GROUPS, META_GROUP};

/// On the meta leader: writes the first revision, unless there is one.
pub(super) async fn write_first_revision(
    groups: &Arc<Groups>,
    meta: &MetaLeader,
    upgrade: &Upgrade,
) {
    if meta_redirect(groups).is_some() || groups.cluster().revision > 0 {
        return;
    }
    if groups.is_sole_voter(META_GROUP) {
        return bootstrap_alone(groups, meta, upgrade).await;
    }

    let Some(raft) = groups.raft(META_GROUP) else {
        return;
    };
    let founders = raft.with_metrics(|metrics| {
        metrics.membership_config.nodes().map(|(id, info)| (*id, info.as_ref().clone())).collect()
    });

    let next = Cluster::founded_by(&founders);
    let response = propose_meta(groups, &MetaCommand::PutCluster { next }).await;
    tracing::debug!(?response, "proposed the cluster's first revision");
}

/// On the only node of a new cluster: starts all groups and writes the first revision.
async fn bootstrap_alone(groups: &Arc<Groups>, meta: &MetaLeader, upgrade: &Upgrade) {
    let node_id = groups.node_id;
    for group in GROUPS {
        let result = match groups.start(group).await {
            Ok(_) => groups.lead_as_sole_voter(group, true).await,
            Err(error) => Err(error),
        };
        if let Err(error) = result {
            tracing::error!(%error, "cannot start a group of the new cluster");
            return;
        }
    }

    // A new cluster has no older nodes, so it has started with the newest protocol.
    upgrade.record_active_protocol().await;

    let info = groups.info.clone();
    if let Err(answer) = meta.change_cluster(ClusterChange::Found { node_id, info }).await {
        tracing::debug!(?answer, "the cluster's first revision is not written yet");
    }
}
