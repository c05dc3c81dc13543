//! The ids of the two Raft groups: sales and meta.

use qiang_engine::routing::SHARDS;
use qiang_storage::GroupId;

/// The meta group, which replicates the desired state and the configuration. It has the highest id.
pub const META_GROUP: GroupId = GroupId(SHARDS);

/// The sales group, whose log all shards share.
pub const SALES_GROUP: GroupId = GroupId(0);

/// All groups.
pub const GROUPS: [GroupId; 2] = [SALES_GROUP, META_GROUP];

/// The group's name in logs and error messages.
pub fn name(group: GroupId) -> String {
    match group {
        META_GROUP => "meta".to_owned(),
        SALES_GROUP => "sales".to_owned(),
        // Other ids occur only in old backups, in which the shards were spread over several logs.
        _ => group.0.to_string(),
    }
}
