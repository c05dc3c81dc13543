//! Tombstones. Older versions deleted a group's log when the group left a node, and kept its last
//! position in a tombstone.

use bytes::Bytes;

use crate::GroupLog;

impl GroupLog {
    /// The last position of a deleted log. Older versions saved it when a group left this node.
    pub fn tombstone(&self) -> Option<Bytes> {
        self.group.state().tombstone.clone()
    }
}
