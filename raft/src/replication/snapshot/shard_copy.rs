//! Computes the shards' state at one log index, a few shards at a time. Snapshots, backups and the
//! change feed's snapshot all copy the shards in this way.
//!
//! Invariants:
//! - Each *pass* holds [`SHARDS_AT_ONCE`] shards, which is what the memory budget has room for.
//! - The first pass reads and checks every entry. A later pass replays only the entries with its
//!   shards, which gives those shards the same state.

// Copying all shards at once would nearly halve the orders that fit into a memory budget.

use std::io::{self, Write};
use std::ops::Range;

use qiang_engine::Replica;
use qiang_engine::executor::Executor;
use qiang_engine::replica::Head;
use qiang_engine::routing::SHARDS;
use qiang_storage::{GroupLog, SnapshotReader};

use super::spans::{PASSES, PassSpans};
use super::{BuildError, ReplayState, in_file, read_meta, replay, replay_observed};
use crate::base::memory::SHARDS_AT_ONCE;
use crate::base::runtime::random_u64;
use crate::replication::log::types::StoredMembership;

/// A snapshot, and the log entries to replay on top of it.
pub struct ShardReplay {
    pub log: GroupLog,
    /// `None` if the log holds everything.
    pub snapshot: Option<SnapshotReader>,
    /// The first entry after the snapshot.
    pub from: u64,
    /// The last entry to replay. `None` if the log is empty.
    pub to: Option<u64>,
}

impl ShardReplay {
    /// The result of each pass, in the order of the shards. Drop each before you take the next,
    /// and stop at an error. Only the first has the right membership, audit trail and header.
    pub fn passes(
        &mut self,
        executor: &dyn Executor,
    ) -> io::Result<impl Iterator<Item = io::Result<ReplayState>>> {
        let ShardReplay { log, snapshot, from, to } = self;
        let mut base = match snapshot {
            Some(reader) => BaseState::read(reader)?,
            None => BaseState::empty(),
        };

        let mut spans = PassSpans::default();
        Ok((0..PASSES).map(move |pass| {
            let first = pass * SHARDS_AT_ONCE;
            let mut state = base.shard_range(first..first + SHARDS_AT_ONCE, executor)?;

            if pass > 0 {
                for span in spans.of(pass) {
                    state.replica.last_change_set = span.previous;
                    replay(&mut state, log, span.from, span.to, executor)?;
                }
            } else if let Some(to) = *to {
                replay_observed(&mut state, log, *from, to, executor, |replica, change_sets| {
                    spans.note(replica, change_sets);
                })?;
            }
            Ok(state)
        }))
    }

    /// Writes the same bytes as [`Replica::save`]. `begin` opens the output, once the first pass
    /// has found the membership.
    pub fn save<W: Write>(
        &mut self,
        executor: &dyn Executor,
        begin: impl FnOnce(&StoredMembership) -> Result<W, BuildError>,
    ) -> Result<W, BuildError> {
        let mut passes = self.passes(executor).map_err(BuildError::Replay)?;
        let first = passes.next().expect("there are shards").map_err(BuildError::Replay)?;

        let mut out = begin(&first.membership)?;
        let head = first.replica.head(usize::from(SHARDS));
        head.write(&mut out).map_err(BuildError::Write)?;

        for state in std::iter::once(Ok(first)).chain(passes) {
            let mut replica = state.map_err(BuildError::Replay)?.replica;
            replica.save_shards(&mut out, executor).map_err(BuildError::Write)?;
        }
        Ok(out)
    }
}

/// The state from which a replay starts. It is loaded a few shards at a time.
struct BaseState<'a> {
    /// The snapshot, positioned at the next shard. `None` if the log holds everything.
    reader: Option<&'a mut SnapshotReader>,
    head: Head,
    membership: StoredMembership,
}

impl<'a> BaseState<'a> {
    /// The state before the first entry.
    fn empty() -> Self {
        BaseState {
            reader: None,
            head: Replica::new(0, 0).head(usize::from(SHARDS)),
            membership: StoredMembership::default(),
        }
    }

    fn read(reader: &'a mut SnapshotReader) -> io::Result<Self> {
        reader.rewind()?;
        let head = Head::read(reader).map_err(|error| in_file(reader, &error))?;
        Ok(BaseState { head, membership: read_meta(reader)?.last_membership, reader: Some(reader) })
    }

    /// Loads the shards in this range, which must come next in the file.
    fn shard_range(
        &mut self,
        shard_indexes: Range<usize>,
        executor: &dyn Executor,
    ) -> io::Result<ReplayState> {
        let replica = match self.reader.as_deref_mut() {
            Some(reader) => {
                Replica::load_shard_range(&self.head, shard_indexes, reader, random_u64(), executor)
                    .map_err(|error| in_file(reader, &error))?
            }
            None => Replica::new(self.head.shards, random_u64()).shard_range(shard_indexes),
        };
        Ok(ReplayState { replica, membership: self.membership.clone() })
    }
}
