//! A chunk: a few consecutive commands of one caller. The sequencer never splits a chunk.
//!
//! Invariant: a log entry always has room for one more chunk, even if its batch is nearly full. So
//! a chunk's commands are committed together or not at all, and a chunk gets one reply.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use smallvec::SmallVec;

use super::{Answer, ChangeSetSize, Command, Refusal};
use crate::ids::ShardIndex;
use crate::limits::{
    AUDIT_BYTES_PER_ITEM, CHUNK_COMMANDS_MAX, CHUNK_ITEMS_MAX, COMMAND_ITEMS_MAX,
    COMMAND_RECORDS_MAX, ERASURE_ITEMS_MAX, ITEMS_MAX, KEYS_MAX, ORDER_LINES_MAX, POOLS_MAX,
    SHARDS, TERMS_BYTES_MAX,
};

pub type CommandResult = Result<Answer, Refusal>;

/// The outcomes of a chunk, in the order of its commands. One outcome needs no allocation.
pub type CommandResults = SmallVec<CommandResult, 1>;

/// A caller's commands. The actors' threads read them without copying.
pub type SharedCommands = Arc<dyn AsRef<[Command]> + Send + Sync>;

/// Consecutive commands of one caller.
#[derive(Clone)]
pub struct CommandChunk {
    all: SharedCommands,
    positions: Range<usize>,
    shard: Option<ShardIndex>,
    size_max: ChangeSetSize,
}

impl CommandChunk {
    /// Splits a caller's commands into chunks. `shard` is the shard that they were sent to. If it
    /// is `None`, each command goes to the shard of its first promotion.
    pub fn split(
        all: SharedCommands,
        shard: Option<ShardIndex>,
    ) -> impl Iterator<Item = CommandChunk> {
        Self::split_by(all, shard, |_, _| true)
    }

    /// Like [`CommandChunk::split`], but adjacent commands share a chunk only if `may_share` holds.
    pub fn split_by(
        all: SharedCommands,
        shard: Option<ShardIndex>,
        may_share: impl Fn(&Command, &Command) -> bool,
    ) -> impl Iterator<Item = CommandChunk> {
        let mut next = 0;
        std::iter::from_fn(move || {
            let first = next;
            let mut size_max = ChangeSetSize::default();
            let commands = (*all).as_ref();
            for command in commands[first..].iter().take(CHUNK_COMMANDS_MAX) {
                // An erasure is as large as several other commands, so it gets its own chunk.
                let is_erasure = matches!(command.inner(), Command::ErasePin { .. });
                let size = size_max_of(command);
                let is_too_large = is_erasure || size_max.items + size.items > CHUNK_ITEMS_MAX;
                if next > first && (is_too_large || !may_share(&commands[next - 1], command)) {
                    break;
                }

                next += 1;
                size_max += size;
                // End the chunk after an erasure, a promotion's terms or a search. The first two
                // can be large, and a search is slow.
                if is_erasure
                    || size_max.terms_bytes > 0
                    || matches!(command, Command::FindOrders(_))
                {
                    break;
                }
            }

            (next > first).then(|| CommandChunk {
                all: all.clone(),
                positions: first..next,
                shard,
                size_max,
            })
        })
    }

    pub fn commands(&self) -> &[Command] {
        &(*self.all).as_ref()[self.positions.clone()]
    }

    /// The positions of its commands among all commands of the caller.
    pub fn positions(&self) -> Range<usize> {
        self.positions.clone()
    }

    /// The shard that it was sent to, if any.
    pub(crate) fn shard(&self) -> Option<ShardIndex> {
        self.shard
    }

    /// The most that its commands can add to a log entry.
    pub(crate) fn size_max(&self) -> ChangeSetSize {
        self.size_max
    }
}

impl fmt::Debug for CommandChunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.commands()).finish()
    }
}

/// The most that a command can add to a log entry.
fn size_max_of(command: &Command) -> ChangeSetSize {
    let (records, items, terms_bytes) = match command {
        // Each record may get an audit mark. One of the marks also copies the items or the terms.
        Command::Audited(audited) => {
            let size = size_max_of(&audited.command);
            let repeated = size.items.div_ceil(3) + size.terms_bytes / AUDIT_BYTES_PER_ITEM;
            (size.records, size.items + size.records + repeated, size.terms_bytes)
        }

        // The sequencer adds the size of a grab that may change an existing order.
        // Each item may have pools. For the size limit, pool links and keys also count as items.
        Command::Grab(grab) => {
            let lines = ITEMS_MAX.min(grab.items.len() * (1 + POOLS_MAX));
            let items_per_line = if grab.keys.is_empty() { 2 } else { 2 + KEYS_MAX / 2 };
            (lines.min(SHARDS.into()), lines * items_per_line, 0)
        }

        Command::Cancel { scope: Some(_), .. }
        | Command::Confirm { payment: Some(_), .. }
        | Command::Settle(_)
        | Command::Recover(_)
        | Command::ChangeOrder(_) => (COMMAND_RECORDS_MAX, COMMAND_ITEMS_MAX, 0),

        // A record and a posting for each shard, plus a record for a legacy two-phase commit order.
        // The order's pools, additions and amounts count as further items. A confirm or a cancel
        // may also replace the sub-orders. Those records list each item once, while an entry has
        // room for three copies.
        Command::Confirm { .. } | Command::Cancel { .. } => {
            let items = 2 * ORDER_LINES_MAX + 3 * ITEMS_MAX + 1;
            (3 * usize::from(SHARDS) + 1, items, 0)
        }

        Command::ErasePin { .. } => {
            let items = ERASURE_ITEMS_MAX + COMMAND_ITEMS_MAX;
            (usize::from(SHARDS), items, 0)
        }

        Command::CreatePromotion { .. }
        | Command::ChangePromotion { .. }
        | Command::StopPromotion { .. }
        | Command::DeletePromotion { .. }
        | Command::CallOff { .. }
        | Command::EndPromotion { .. } => (1, 1, TERMS_BYTES_MAX),
        Command::DiscardPromotion { .. } => (2, 2, TERMS_BYTES_MAX),
        Command::Plan(plan) if plan.is_write() => (3, 3, 2 * TERMS_BYTES_MAX),

        Command::GetOrder { .. }
        | Command::GetPromotion { .. }
        | Command::ListPromotions { .. }
        | Command::Plan(_)
        | Command::FindHolders { .. }
        | Command::FindOrders(_) => (0, 0, 0),
    };

    ChangeSetSize { records, items, terms_bytes }
}
