//! Compares this node's committed entries with those of another node. In a healthy cluster they
//! never differ, whichever node is ahead.

use std::time::Duration;

use qiang_storage::GroupId;

use crate::node::Node;
use crate::node::messages::{LastCommitted, ShardRequest};
use crate::peer::rpc::MessageKind;

/// The first protocol in which nodes compare their logs and can start a new history.
pub(super) const LOG_COMPARISON_PROTOCOL: u16 = 14;

/// Timeout of the comparison before a snapshot. It is half the sender's timeout of a chunk.
const SNAPSHOT_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    /// Responds to [`ShardRequest::LastCommitted`].
    pub(crate) fn last_committed(&self, group: GroupId, index_max: u64) -> LastCommitted {
        LastCommitted {
            log_id: self.groups().last_committed(group, index_max),
            history: self.history(),
        }
    }

    /// Requests the last entry up to `index_max` that `node` has committed. Returns the response if
    /// that entry contradicts the entries committed on this node.
    pub(super) async fn find_contradiction(
        &self,
        node: u64,
        group: GroupId,
        index_max: u64,
        timeout: Duration,
    ) -> Option<LastCommitted> {
        if self.protocol_version() < LOG_COMPARISON_PROTOCOL {
            return None;
        }
        let own = self.groups().last_committed(group, u64::MAX)?;
        let request = ShardRequest::LastCommitted {
            group: group.0,
            index_max: index_max.min(own.index),
        };
        let response = self.call_node(node, MessageKind::Shard, &request, timeout);
        let theirs: LastCommitted = response.await.ok()?;
        let differs = self.groups().contradicts(group, &theirs.log_id?);
        differs.then_some(theirs)
    }

    /// Rejects a snapshot from `sender` if its log lacks entries that are committed here. The
    /// snapshot itself does not show that, and installing it would hide the loss.
    pub(crate) async fn check_snapshot_sender(
        &self,
        group: GroupId,
        sender: u64,
    ) -> Result<(), String> {
        let found = self.find_contradiction(sender, group, u64::MAX, SNAPSHOT_CHECK_TIMEOUT);
        match found.await {
            Some(_) => Err(self.groups().reject_snapshot_sender(group, sender)),
            None => Ok(()),
        }
    }
}
