//! The operator's commands for a primary data centre, and the wait of a configuration change for
//! both data centres.

use std::time::Duration;

use qiang_engine::protocol;
use tokio::time::{Instant, sleep};

use crate::cluster::audit::Requester;
use crate::cluster::desired_state::ClusterChange;
use crate::group::site_gate::stored_index;
use crate::log::group_id::META_GROUP;
use crate::node::Node;
use crate::node::messages::{MetaResponse, ShardRequest};
use crate::node::survey::REPORT_TIMEOUT;
use crate::peer::rpc::MessageKind;

/// How often a configuration change checks whether both data centres have it.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Node {
    /// Makes `dc` the primary data centre, or with `None` returns to the layout without one.
    /// Returns the new revision of the desired state.
    pub async fn set_primary(
        &self,
        dc: Option<String>,
        timeout_ms: Option<u64>,
    ) -> Result<u64, MetaResponse> {
        self.check_primary_is_supported()?;
        let change = match dc {
            Some(dc) => ClusterChange::SetPrimary { dc, timeout_ms },
            None => ClusterChange::ClearPrimary,
        };
        self.change_cluster(change).await
    }

    /// Confirms that the other data centre has not been recovered, so that a primary that waits for
    /// it continues alone. The switch follows within a moment.
    pub async fn continue_alone(&self) -> Result<(), MetaResponse> {
        self.check_primary_is_supported()?;
        if self.groups().shards.permit.is_refused() {
            let why = self.superseded();
            let why = why.unwrap_or_else(|| "the cluster has excluded this node".to_owned());
            return Err(MetaResponse::Refused(format!(
                "split brain: this side cannot continue alone, because {why}. See docs/operations/split-brain.md"
            )));
        }
        let by = self.requester.as_ref().and_then(|it| it.by.clone());
        let requester = Requester { by };
        let was_needed = match self.leader() {
            None => return Err(MetaResponse::NotLeader { leader: None }),
            Some(leader) if leader == self.node_id() => self.inner.confirmation.give(requester),
            Some(leader) => {
                let request = ShardRequest::ContinueAlone(requester);
                let response = self.call_node(leader, MessageKind::Shard, &request, REPORT_TIMEOUT);
                response.await.map_err(|_| MetaResponse::Unknown)?
            }
        };
        let why = "no primary data centre is waiting for a confirmation: see `qiang raft status`";
        let refused = || MetaResponse::Refused(why.to_owned());
        was_needed.then_some(()).ok_or_else(refused)
    }

    fn check_primary_is_supported(&self) -> Result<(), MetaResponse> {
        if self.protocol_version() >= protocol::PRIMARY_DC {
            return Ok(());
        }
        Err(MetaResponse::Refused(format!(
            "a primary data centre needs protocol {}, and the cluster uses {}: first finish the upgrade of all nodes",
            protocol::PRIMARY_DC,
            self.protocol_version()
        )))
    }

    /// On the meta leader: waits until the log of `meta` is in both data centres, if grabs must be.
    /// Returns false if that takes longer than `timeout`.
    pub(in crate::control) async fn wait_for_both_sites(&self, timeout: Duration) -> bool {
        let Some(raft) = self.groups().raft(META_GROUP) else {
            return !self.groups().shards.sites.mode().requires_both();
        };
        let last = raft.with_metrics(|metrics| metrics.last_log_index);
        let until = Instant::now() + timeout;
        loop {
            let mode = self.groups().shards.sites.mode();
            let stored = || raft.with_metrics(|metrics| stored_index(metrics, &mode));
            if !mode.requires_both() || stored() >= last {
                return true;
            }
            if Instant::now() >= until {
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
