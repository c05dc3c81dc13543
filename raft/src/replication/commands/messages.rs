//! The messages that forward commands to the leader and return its results.

use qiang_engine::routing::SHARDS;
use qiang_engine::{ShardId, ShardIndex};
use serde::{Deserialize, Serialize};

use crate::replication::mailbox::command_list::{CommandResult, PerCommand};

/// A sender that cannot reach the leader adds this flag to the shard number. It asks the receiver
/// to relay the commands.
pub const RELAY_FLAG: u16 = 1 << 15;

/// A special shard number: the leader routes each command in the request to its own shard.
const ANY_SHARD: u16 = 1 << 14;

/// Like [`ANY_SHARD`], for a [`ListKind::Batch`].
const BATCH: u16 = ANY_SHARD | 1 << 13;

/// How the leader executes a list of commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListKind {
    /// All commands are for this shard.
    Shard(ShardId),
    /// Commands for any shards, in order, with no other client's change between them.
    Transaction,
    /// Commands for any shards, in order. They may take effect at different times, so grabs can be
    /// refused early.
    Batch,
}

impl ListKind {
    /// The shard of all commands. `None` if each command goes to its own shard.
    pub fn shard_index(self) -> Option<ShardIndex> {
        match self {
            ListKind::Shard(shard) => Some(shard.shard_index()),
            ListKind::Transaction | ListKind::Batch => None,
        }
    }

    /// The value of `Forwarded::shard`.
    pub fn encode(self) -> u16 {
        match self {
            ListKind::Shard(shard) => shard.0,
            ListKind::Batch => BATCH,
            ListKind::Transaction => ANY_SHARD,
        }
    }

    /// Reads `Forwarded::shard`, without `RELAY_FLAG`. `None` for an unknown shard.
    pub fn decode(shard: u16) -> Option<Self> {
        match shard {
            ANY_SHARD => Some(ListKind::Transaction),
            BATCH => Some(ListKind::Batch),
            _ => (shard < SHARDS).then_some(ListKind::Shard(ShardId(shard))),
        }
    }
}

/// Client commands that are forwarded to the leader. `C` is a list of commands, or a reference to
/// one on the sending side.
#[derive(Debug, Serialize, Deserialize)]
pub struct Forwarded<C> {
    /// The encoded [`ListKind`]. With [`RELAY_FLAG`], the receiver may relay the commands to the
    /// leader.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_is_decoded_as_it_was_sent() {
        for kind in [ListKind::Shard(ShardId(15)), ListKind::Transaction, ListKind::Batch] {
            assert_eq!(ListKind::decode(kind.encode()), Some(kind));
        }
        assert_eq!(ListKind::decode(SHARDS), None);
    }
}
