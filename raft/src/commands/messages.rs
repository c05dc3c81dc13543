//! The messages that forward commands to the leader and return its results.

use qiang_engine::ShardId;
use serde::{Deserialize, Serialize};

use crate::mailbox::command_list::{CommandResult, PerCommand};

/// A sender that cannot reach the leader adds this flag to the shard number. It asks the receiver
/// to relay the commands. An older node sees an unknown shard number and responds with `NotLeader`.
pub const RELAY_FLAG: u16 = 1 << 15;

/// A special shard number: the leader routes each command in the request to its own shard.
pub const ANY_SHARD: ShardId = ShardId(1 << 14);

/// Client commands that are forwarded to the leader. `C` is a list of commands, or a reference to
/// one on the sending side.
#[derive(Debug, Serialize, Deserialize)]
pub struct Forwarded<C> {
    /// The shard. With [`RELAY_FLAG`], the receiver may relay the commands to the leader.
    pub shard: u16,
    pub commands: C,
}

/// The response to forwarded commands.
#[derive(Debug, Serialize, Deserialize)]
pub enum ForwardResponse {
    /// The results, in the order of the commands.
    Decided(PerCommand<CommandResult>),
    /// This node is not the leader. Nothing was executed.
    NotLeader { leader: Option<u64> },
}
