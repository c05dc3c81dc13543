//! Commands on their way to the leader, and its answers.

use qiang_engine::ShardId;
use serde::{Deserialize, Serialize};

use crate::mailbox::command_batch::{CommandResult, PerCommand};

/// Added to a shard's number by nodes that do not reach the leader. Nodes of before know no such
/// shard, and say that it is elsewhere.
pub const RELAY_FLAG: u16 = 1 << 15;

/// Stands for the shard of grabs that each go to their own. Nodes of before know no such shard
/// either, and are then asked shard by shard.
pub const ANY_SHARD: ShardId = ShardId(1 << 14);

/// Clients' commands on their way to a leader. `C` is a list of commands, or on the
/// asking side a reference to one.
#[derive(Debug, Serialize, Deserialize)]
pub struct Forwarded<C> {
    /// The shard; with [`RELAY_FLAG`] whoever is asked may ask the leader in turn.
    pub shard: u16,
    /// What is asked.
    pub commands: C,
}

/// What became of forwarded commands.
#[derive(Debug, Serialize, Deserialize)]
pub enum ForwardResponse {
    /// The shard's answers, in the order of the commands.
    Decided(PerCommand<CommandResult>),
    /// This node does not lead; nothing was done.
    NotLeader {
        /// The node that does, if known.
        leader: Option<u64>,
    },
}
