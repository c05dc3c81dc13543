//! Tombstones. Older versions deleted a group's log when the group left a node, and kept its last
//! position in a tombstone.

use bytes::Bytes;

use crate::GroupLog;

impl GroupLog {
    /// The log's last position, if an older version deleted the log when its group left this node.
    pub fn tombstone(&self) -> Option<Bytes> {
        self.group.state().tombstone.clone()
    }

    /// Writes a tombstone as older versions did. For tests only.
    #[cfg(feature = "simulation")]
    pub fn save_tombstone(&self, tombstone: Bytes) {
        use crate::database::encoding::{MetaKind, meta_key};
        use crate::operation::LogEdit;

        let _order = self.group.ordered();
        let edit = LogEdit::Put {
            key: meta_key(self.group.id, MetaKind::Tombstone).to_vec(),
            payload: tombstone.to_vec(),
        };
        self.group.state().tombstone = Some(tombstone);
        self.submit_change(vec![edit], None, None);
    }
}
