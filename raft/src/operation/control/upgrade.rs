//! The switch to a newer protocol, which is the point of no return of an upgrade.
//!
//! Invariant: the cluster switches only if every node supports the protocol. An automatic switch
//! has two more conditions: every node has been ready for [`UPGRADE_DELAY`], and no node has the
//! setting `upgrade.hold`. An operator can skip both by finalizing the upgrade.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::join_all;
use qiang_engine::protocol;
use qiang_storage::node_number;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::base::cluster::state::MetaCommand;
use crate::base::peer::rpc::{MessageKind, decode_response};
use crate::operation::control::meta_log::{meta_redirect, propose_meta};
use crate::operation::messages::MetaResponse;
use crate::operation::status::Reporter;
use crate::operation::status::survey::REPORT_TIMEOUT;
use crate::replication::group::groups::Groups;
use crate::replication::group::status::GroupStatus;

/// How long the last upgraded node must be ready before the cluster switches by itself.
pub const UPGRADE_DELAY: Duration = Duration::from_secs(10);

/// A node's response to [`MessageKind::Upgrade`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UpgradeReadiness {
    /// Whether the node has the setting `upgrade.hold`.
    pub holds: bool,
    /// The time since this process first became ready. `None` while it is not ready.
    pub ready_for: Option<Duration>,
}

/// A node's part in the switch to a newer protocol.
pub struct Upgrade {
    pub(super) groups: Arc<Groups>,
    pub(super) status: Arc<Reporter>,
    /// Whether this node has the setting `upgrade.hold`.
    pub(super) holds: bool,
    /// When this process first became ready during an upgrade. The upgrade delay starts then.
    pub(super) ready_since: OnceLock<Instant>,
}

impl Upgrade {
    /// The newest protocol that this binary supports.
    pub fn newest_protocol(&self) -> u16 {
        self.groups.peers.credentials().newest_protocol()
    }

    /// Whether the cluster still uses the protocol of an older release, to which it could be rolled
    /// back. A node without history has no cluster's protocol yet.
    pub fn is_rollback_possible(&self) -> bool {
        (protocol::PREVIOUS..self.newest_protocol()).contains(&self.groups.protocol_version())
    }

    /// On the meta leader: proposes `switch` now, if every node supports the newest protocol.
    pub(super) async fn handle_finalize(&self, switch: &MetaCommand) -> MetaResponse {
        if let Some(redirect) = meta_redirect(&self.groups) {
            return redirect;
        }
        match self.survey().await {
            Ok(_) => self.propose_switch(self.newest_protocol(), switch).await,
            Err(why) => MetaResponse::Refused(why),
        }
    }

    /// On the meta leader: switches if that is due. Returns the time until the next check.
    pub(super) async fn switch_if_due(&self) -> Duration {
        self.record_active_protocol().await;
        if self.groups.protocol_version() == self.newest_protocol() {
            return UPGRADE_DELAY;
        }

        // Each survey logs a line on the nodes that are too old, so it is not repeated often.
        let nodes = self.survey().await;
        let wait = nodes.map_or(UPGRADE_DELAY, |nodes| time_until_switch(&nodes));
        if wait.is_zero() {
            self.record_protocol(self.newest_protocol()).await;
        }
        wait
    }

    /// On the meta leader: records this node's active protocol in the replicated state. The record
    /// can be behind, because a node also adopts a protocol at the founding or in a handshake.
    pub(super) async fn record_active_protocol(&self) {
        let recorded = self.groups.meta_state.borrow().protocol;
        if self.groups.protocol_version() > recorded.max(protocol::OLDEST) {
            self.record_protocol(self.groups.protocol_version()).await;
        }
    }

    async fn record_protocol(&self, protocol: u16) -> MetaResponse {
        let switch = MetaCommand::SetProtocol { protocol };
        self.propose_switch(protocol, &switch).await
    }

    async fn propose_switch(&self, protocol: u16, switch: &MetaCommand) -> MetaResponse {
        let response = propose_meta(&self.groups, switch).await;
        tracing::info!(protocol, ?response, "all nodes support a newer protocol");
        response
    }

    /// The readiness of every node. Fails unless all of them support this node's newest protocol.
    pub(super) async fn survey(&self) -> Result<Vec<UpgradeReadiness>, String> {
        // Only a node that supports the protocol accepts these connections.
        let peers = &self.groups.peers.with_newest_protocol();
        let cluster = self.groups.cluster();

        let calls = cluster.nodes.iter().map(|(id, member)| async move {
            if *id == self.groups.node_id {
                return Ok(self.readiness());
            }

            let address = &member.info.peer_address;
            let kind = MessageKind::Upgrade as u8;
            let why = match peers.call_address(address, kind, &[], REPORT_TIMEOUT).await {
                Ok((peer, response)) if peer.node_id == *id => match decode_response(Ok(response)) {
                    Ok(readiness) => return Ok(readiness),
                    Err(error) => error.to_string(),
                },
                Ok(_) => "another node has its address".to_owned(),
                Err(error) => error.to_string(),
            };

            Err(format!(
                "node {} is not known to support protocol {} ({why}): start it with the new binary, or remove it",
                node_number(*id),
                self.newest_protocol()
            ))
        });

        join_all(calls).await.into_iter().collect()
    }

    /// This node's readiness for the switch. The upgrade delay starts with the first call that
    /// finds the node ready.
    pub(crate) fn readiness(&self) -> UpgradeReadiness {
        let report = self.status.report();
        let serves = |group: &GroupStatus| group.has_quorum && (group.deciding || !group.leads);
        let is_ready = report.can_commit()
            && report.catching_up.is_none()
            && !report.draining
            && self.status.readiness_statuses().iter().all(serves);

        let ready_for = if is_ready {
            Some(self.ready_since.get_or_init(Instant::now).elapsed())
        } else {
            None
        };
        UpgradeReadiness { holds: self.holds, ready_for }
    }

    /// Starts the delay when this node has become ready during an upgrade.
    pub(super) fn observe_readiness(&self) {
        let is_upgrading = self.groups.protocol_version() < self.newest_protocol();
        if is_upgrading && self.ready_since.get().is_none() {
            self.readiness();
        }
    }
}

/// The minimum time until these nodes may switch protocols automatically.
fn time_until_switch(nodes: &[UpgradeReadiness]) -> Duration {
    let wait = |node: &UpgradeReadiness| match node.ready_for {
        Some(ready_for) if !node.holds => UPGRADE_DELAY.saturating_sub(ready_for),
        _ => UPGRADE_DELAY,
    };
    nodes.iter().map(wait).max().unwrap_or(UPGRADE_DELAY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_counts_from_the_last_node_that_became_ready() {
        let wait = |last: (bool, Option<u64>)| {
            let nodes = [(false, Some(900)), last].map(|(holds, ready_s)| UpgradeReadiness {
                holds,
                ready_for: ready_s.map(Duration::from_secs),
            });
            time_until_switch(&nodes).as_secs()
        };
        assert_eq!(wait((false, None)), 10, "it only responds");
        assert_eq!(wait((false, Some(3))), 7);
        assert_eq!(wait((false, Some(10))), 0);
        assert_eq!(wait((true, Some(900))), 10, "it holds the upgrade");
    }
}
