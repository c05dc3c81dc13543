//! Changes of the configuration and of the desired state. Any node accepts a request for a change,
//! and forwards it to the meta leader.

use crate::cluster::desired_state::ClusterChange;
use crate::cluster::placement::Move;
use crate::cluster::state::{ConfigRefusal, ConfigVersion};
use crate::node::Node;
use crate::node::messages::{MetaRequest, MetaResponse};

impl Node {
    /// Replaces the configuration with `document` if its current version is `expected`.
    pub async fn put_config(
        &self,
        expected: u64,
        document: String,
    ) -> Result<ConfigVersion, ConfigRefusal> {
        let next = ConfigVersion {
            version: 0,
            at: self.now(),
            document,
        };
        let request = MetaRequest::PutConfig {
            expected,
            next: next.clone(),
        };
        match self.call_meta_leader(request).await {
            MetaResponse::Done(version) => Ok(ConfigVersion { version, ..next }),
            MetaResponse::Conflict(current) => Err(ConfigRefusal::Conflict { current }),
            MetaResponse::Refused(_) | MetaResponse::NotLeader { .. } => {
                Err(ConfigRefusal::Unavailable)
            }
            MetaResponse::Unknown => Err(ConfigRefusal::OutcomeUnknown),
        }
    }

    /// Changes the desired state and returns the new revision.
    pub async fn change_cluster(&self, change: ClusterChange) -> Result<u64, MetaResponse> {
        self.change_cluster_in(self.incarnation(), change).await
    }

    /// Like [`Node::change_cluster`], but only while the cluster is in `incarnation`.
    pub(super) async fn change_cluster_in(
        &self,
        incarnation: u64,
        change: ClusterChange,
    ) -> Result<u64, MetaResponse> {
        let request = MetaRequest::Change(change);
        match self.call_meta_leader_in(incarnation, request).await {
            MetaResponse::Done(revision) => Ok(revision),
            answer => Err(answer),
        }
    }

    /// The revision of the desired state, and what a rebalance would move in it.
    pub async fn planned_move(&self) -> (u64, Option<Move>) {
        let (alive, cluster) = (self.alive().await, self.cluster());
        (cluster.revision, cluster.planned_move(&alive))
    }
}
