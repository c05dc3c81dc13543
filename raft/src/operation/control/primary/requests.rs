//! The operator's commands for a primary data centre.

use crate::base::cluster::audit::Requester;
use crate::base::cluster::desired_state::ClusterChange;
use crate::base::peer::rpc::MessageKind;
use crate::operation::control::admin::Admin;
use crate::operation::messages::{MetaResponse, ShardRequest};
use crate::operation::status::survey::REPORT_TIMEOUT;

impl Admin {
    /// Makes `dc` the primary data centre, or with `None` returns to the layout without one.
    /// Returns the new revision of the desired state.
    pub async fn set_primary(
        &self,
        dc: Option<String>,
        timeout_ms: Option<u64>,
    ) -> Result<u64, MetaResponse> {
        let change = match dc {
            Some(dc) => ClusterChange::SetPrimary { dc, timeout_ms },
            None => ClusterChange::ClearPrimary,
        };
        self.change_cluster(change).await
    }

    /// Confirms that the other data centre has not been recovered, so that a primary that waits for
    /// it continues alone. The switch follows within a moment.
    pub async fn continue_alone(&self) -> Result<(), MetaResponse> {
        if self.groups.shards.permit.is_refused() {
            let why = self
                .status
                .superseded()
                .unwrap_or_else(|| "the cluster has excluded this node".to_owned());
            return Err(MetaResponse::Refused(format!(
                "split brain: this side cannot continue alone, because {why}. See docs/operations/split-brain.md"
            )));
        }

        let by = self.meta.requester.as_ref().and_then(|requester| requester.by.clone());
        let requester = Requester { by };
        let was_needed = match self.groups.shards.leader() {
            None => return Err(MetaResponse::NotLeader { leader: None }),
            Some(leader) if leader == self.groups.node_id => self.confirmation.give(requester),
            Some(leader) => {
                let request = ShardRequest::ContinueAlone(requester);
                self.groups
                    .peers
                    .request(leader, MessageKind::Shard, &request, REPORT_TIMEOUT)
                    .await
                    .map_err(|_| MetaResponse::Unknown)?
            }
        };

        if !was_needed {
            let why = "no primary data centre is waiting for a confirmation: see `qiang status`";
            return Err(MetaResponse::Refused(why.to_owned()));
        }
        Ok(())
    }
}
