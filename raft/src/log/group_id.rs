//! The two groups: the log of all sales, and the cluster's own state.

use qiang_engine::routing::SHARDS;
use qiang_storage::GroupId;

/// The group of the cluster's own state, whose number is above all others'.
pub const META_GROUP: GroupId = GroupId(SHARDS);

/// The group of the log that all shards share.
pub const SALES: GroupId = GroupId(0);

/// All groups.
pub const GROUPS: [GroupId; 2] = [SALES, META_GROUP];

/// What operators call a group.
pub fn name(group: GroupId) -> String {
    match group {
        META_GROUP => "meta".to_owned(),
        SALES => "sales".to_owned(),
        // One of the several logs of an old backup.
        _ => group.0.to_string(),
    }
}
