//! Compares this node's committed entries with those of another node. In a healthy cluster they
//! never differ, whichever node is ahead.

use std::time::Duration;

use futures::future::try_join;
use qiang_storage::GroupId;

use crate::base::peer::CallError;
use crate::base::peer::rpc::{MessageKind, RpcError};
use crate::operation::across_nodes::backfill::fetch_entry;
use crate::operation::messages::{LastCommitted, ShardRequest};
use crate::replication::group::groups::Groups;
use crate::replication::log::group_id::META_GROUP;
use crate::replication::log::types::decode_entry;

/// Timeout of the comparison that precedes a snapshot. It is half of the sender's timeout for one
/// snapshot chunk.
const SNAPSHOT_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// Responds to [`ShardRequest::LastCommitted`].
pub(crate) fn last_committed(groups: &Groups, group: GroupId, index_max: u64) -> LastCommitted {
    LastCommitted { log_id: groups.last_committed(group, index_max), history: groups.history() }
}

/// Sends [`ShardRequest::LastCommitted`] to `node`.
pub(super) async fn fetch_last_committed(
    groups: &Groups,
    node: u64,
    group: GroupId,
    index_max: u64,
    timeout: Duration,
) -> Result<LastCommitted, RpcError> {
    let request = ShardRequest::LastCommitted { group: group.0, index_max };
    groups.peers.request(node, MessageKind::Shard, &request, timeout).await
}

/// Asks `node` for its last committed entry up to `index_max`. Returns the response if that
/// entry contradicts the entries committed on this node.
pub(super) async fn find_contradiction(
    groups: &Groups,
    node: u64,
    group: GroupId,
    index_max: u64,
    timeout: Duration,
) -> Result<Option<LastCommitted>, RpcError> {
    let Some(own_last) = groups.last_committed(group, u64::MAX) else {
        return Ok(None);
    };

    let index_max = index_max.min(own_last.index);
    let response = fetch_last_committed(groups, node, group, index_max, timeout).await?;

    let differs = response.log_id.is_some_and(|log_id| groups.contradicts(group, &log_id));
    Ok(differs.then_some(response))
}

/// Whether `node` has a different entry under the id of this node's last committed entry.
async fn has_collision(groups: &Groups, node: u64, group: GroupId) -> Result<bool, RpcError> {
    let Some(own_last) = groups.last_committed(group, u64::MAX) else {
        return Ok(false);
    };

    let stored = match fetch_entry(groups, node, group, own_last.index).await {
        // An entry that the node cannot read is not a conflict.
        Ok(None) | Err(RpcError::Refused(_)) => return Ok(false),
        Ok(Some(stored)) => stored,
        Err(error) => return Err(error),
    };
    Ok(decode_entry(own_last.index, &stored).is_ok_and(|entry| groups.collides(group, &entry)))
}

/// Rejects a snapshot if the log of `sender` lacks entries that are committed on this node. The
/// snapshot alone does not reveal such a loss, and installing it would hide the loss. If the
/// logs cannot be compared, the snapshot is rejected too, and the sender retries.
pub(crate) async fn check_snapshot_sender(
    groups: &Groups,
    group: GroupId,
    sender: u64,
) -> Result<(), String> {
    let by_id = find_contradiction(groups, sender, group, u64::MAX, SNAPSHOT_CHECK_TIMEOUT);
    let by_contents = has_collision(groups, sender, group);

    match try_join(by_id, by_contents).await {
        Ok((None, false)) => Ok(()),
        Ok(_) => Err(groups.reject_snapshot_sender(group, sender)),
        Err(error) if may_skip_comparison(group, &error) => Ok(()),
        Err(error) => Err(format!("cannot compare the logs before the snapshot: {error}")),
    }
}

/// Whether to accept a snapshot although the comparison failed. The sender may have joined or
/// changed its address while this node was down. This node then learns the address only from the
/// meta snapshot. So it must accept that snapshot even if it cannot connect to the sender.
fn may_skip_comparison(group: GroupId, error: &RpcError) -> bool {
    group == META_GROUP && matches!(error, RpcError::Call(CallError::NotSent(_)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::log::group_id::SALES_GROUP;

    #[test]
    fn only_a_meta_snapshot_from_an_unreachable_sender_skips_the_comparison() {
        let unreachable = RpcError::Call(CallError::NotSent("no address".into()));
        assert!(may_skip_comparison(META_GROUP, &unreachable));
        assert!(!may_skip_comparison(SALES_GROUP, &unreachable));
        for error in [
            RpcError::Call(CallError::TimedOut),
            RpcError::Call(CallError::Broken),
            RpcError::Refused("busy".to_owned()),
            RpcError::Malformed("truncated".to_owned()),
        ] {
            assert!(!may_skip_comparison(META_GROUP, &error), "{error}");
            assert!(!may_skip_comparison(SALES_GROUP, &error), "{error}");
        }
    }
}
