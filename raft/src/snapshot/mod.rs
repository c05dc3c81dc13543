//! Snapshots by replay: load the last one, fold the committed entries after it, write the next.
//!
//! The actor is not involved and never pauses, and the recovery path runs with every snapshot. A
//! few shards are folded at a time, so that only theirs are in memory twice. A snapshot file's
//! header holds the log id and the membership it reaches up to.
//!
//! The keeper has them written, and Raft only takes them over: a snapshot is the largest thing that
//! a node writes, and Raft would stop the group for good where all that lacks is room on the disk.

mod meta_on_disk;

use std::io::{self, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use openraft::Snapshot;
use openraft::storage::{RaftSnapshotBuilder, SnapshotMeta};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use qiang_engine::executor::Executor;
use qiang_engine::replica::{Head, LoadError};
use qiang_engine::routing::SHARDS;
use qiang_engine::{Replica, codec};
use qiang_storage::{
    GroupLog, SnapshotDir, SnapshotError, SnapshotInfo, SnapshotReader, SnapshotWriter,
};

use crate::cluster::state::MetaState;
use crate::log::group_id::META_GROUP;
use crate::log::log_store::{LogStore, encode_log_id};
use crate::log::types::{LogId, StoredMembership, TypeConfig, batch_in, membership_in};
use crate::runtime::{blocking, capacity, random_u64};

/// Bytes of entries read at once while folding.
const REPLAY_READ_BYTES: usize = 4 << 20;

/// Shards whose state is in memory a second time while a snapshot is built.
/// The log is read once for so many.
const SHARDS_AT_ONCE: usize = 4;

const _: () = assert!((SHARDS as usize).is_multiple_of(SHARDS_AT_ONCE));

/// Snapshots kept per group: the newest, and one to fall back to if its file goes bad.
pub const SNAPSHOTS_KEPT: usize = 2;

/// A snapshot file: in this node's snapshot directory, or received and to be moved there.
#[derive(Debug, Clone)]
pub struct SnapshotFile {
    /// Last log index it contains.
    pub index: u64,
    /// Where it is.
    pub path: PathBuf,
}

/// Takes a snapshot file into the snapshot directory, unless it is there already, and reads it.
/// What it may contradict leaves the log first: neither a reader of flows nor a start after a crash
/// finds both. When it returns, the log goes on from there also after a crash: whoever sent it may
/// have this node vote from then on, and it must not come back without the group.
pub fn import<T>(
    log: &GroupLog,
    snapshots: &SnapshotDir,
    file: &SnapshotFile,
    read: impl FnOnce(SnapshotReader) -> io::Result<T>,
) -> io::Result<T> {
    log.prepare_for_snapshot(file.index)
        .map_err(io::Error::other)?;
    let here = snapshots.list().map_err(io::Error::other)?;
    if here.iter().all(|known| known.path != file.path) {
        snapshots.import(&file.path).map_err(io::Error::other)?;
    }
    let reader = snapshots.open(file.index).map_err(io::Error::other)?;
    let last = read_meta(&reader)?.last_log_id;
    let state = read(reader)?;
    if let Some(last) = last {
        let goes_on = log.resume_after_snapshot(last.index, encode_log_id(&last));
        goes_on.map_err(io::Error::other)?;
    }
    Ok(state)
}

/// The state of the shards that share a log, and the membership of
/// their group, at some place in it.
pub struct ReplayState {
    pub replica: Replica,
    pub membership: StoredMembership,
}

impl ReplayState {
    /// Of so many shards before the first entry.
    pub fn new(shards: usize) -> Self {
        ReplayState {
            replica: Replica::new(shards, random_u64()),
            membership: StoredMembership::default(),
        }
    }
}

/// The first entry to fold after a snapshot of this index, or, without one, into nothing.
/// Where what came before it is gone, the rest must not be folded: nothing would follow
/// the tail, and all of it be void.
pub fn replay_start(log: &GroupLog, snapshot: Option<u64>) -> io::Result<u64> {
    if let Some(joined) = log.joined_up_to()
        && snapshot < Some(joined)
    {
        return Err(io::Error::other(format!(
            "no good snapshot reaches log index {joined}, up to which several logs were joined: \
             restore a snapshot file of that index or above into the snapshot directory"
        )));
    }
    let after = snapshot.map(|index| index + 1);
    let Some(first) = log.first_index() else {
        return Ok(after.unwrap_or(0));
    };
    // The entry at 0 says who is in the group, and nothing of the shards.
    if first > after.unwrap_or(1) {
        let lacking = first - 1;
        return Err(io::Error::other(format!(
            "no good snapshot reaches log index {lacking}, and the flows up to there are not here any more: \
             replace this node, or restore a backup"
        )));
    }
    Ok(after.unwrap_or(first))
}

/// Folds the committed entries of `log` from `from` to `to` inclusive into `folding`.
pub fn replay(
    state: &mut ReplayState,
    log: &GroupLog,
    from: u64,
    to: u64,
    executor: &dyn Executor,
) -> io::Result<u64> {
    let read_bytes = capacity(REPLAY_READ_BYTES);
    let mut next = from;
    while next <= to {
        let values = log
            .read(next, to + 1, read_bytes)
            .map_err(io::Error::other)?;
        if values.is_empty() {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                format!("log entry {next} is missing"),
            ));
        }
        let mut batches = Vec::with_capacity(values.len());
        for value in &values {
            if let Some(bytes) = batch_in(next, value)? {
                batches.push((next, bytes));
            } else if let Some(membership) = membership_in(next, value)? {
                state.membership = membership;
            }
            next += 1;
        }
        let applied = state.replica.apply_entries(&batches, executor);
        applied.map_err(|error| io::Error::other(format!("log {error}")))?;
        state.replica.forget_touched();
    }
    Ok(next - from)
}

/// The header of a snapshot file.
pub fn read_meta(reader: &SnapshotReader) -> io::Result<SnapshotMetaOf<TypeConfig>> {
    let to_error = |error| {
        io::Error::other(format!(
            "the header of {}: {error}",
            reader.path().display()
        ))
    };
    let (last_log_id, last_membership): (Option<LogId>, StoredMembership) =
        codec::decode(reader.meta()).map_err(to_error)?;
    Ok(SnapshotMeta {
        last_log_id,
        last_membership,
    })
}

/// Loads the state in a snapshot.
pub fn load(reader: &mut SnapshotReader, executor: &dyn Executor) -> io::Result<Replica> {
    let loaded = Replica::load(reader, random_u64(), executor);
    loaded.map_err(|error| in_file(reader, &error))
}

pub fn in_file(reader: &SnapshotReader, error: &LoadError) -> io::Error {
    io::Error::other(format!("{}: {error}", reader.path().display()))
}

/// Why a snapshot was not built.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// It could not be written, as where the disk is full.
    #[error(transparent)]
    Write(io::Error),
    /// What it is made from cannot be read, or contradicts itself: a start would fail, too.
    #[error(transparent)]
    Replay(io::Error),
}

impl From<BuildError> for io::Error {
    fn from(error: BuildError) -> Self {
        let (BuildError::Write(error) | BuildError::Replay(error)) = error;
        error
    }
}

/// Builds a group's next snapshot.
#[derive(Clone)]
pub struct SnapshotBuilder {
    pub log: GroupLog,
    pub snapshots: SnapshotDir,
    /// Runs the actors that replay the log and encode their shards.
    pub executor: Arc<dyn Executor>,
    pub last_log_id: Option<LogId>,
    /// Whether the keeper has written it already.
    pub is_written: bool,
}

impl SnapshotBuilder {
    /// One that builds nothing, but hands Raft what the keeper has written.
    pub fn already_written(self) -> Self {
        SnapshotBuilder {
            is_written: true,
            ..self
        }
    }

    /// The newest good snapshot. Where damage has left none, though Raft's log goes on after one,
    /// one is made from the flows: Raft would stop the group for want of it.
    pub fn current(&self) -> io::Result<Option<SnapshotOf<TypeConfig, SnapshotFile>>> {
        let found = current(&self.snapshots)?;
        let floor = LogStore::new(self.log.clone()).floor()?;
        let Some(floor) = floor.filter(|_| found.is_none()) else {
            return Ok(found);
        };
        repair(&self.log, &self.snapshots, floor, self.executor.clone())?;
        current(&self.snapshots)
    }

    /// Writes the file, unless there is one that reaches as far.
    pub fn build(&self) -> Result<(), BuildError> {
        let write = |error| BuildError::Write(io::Error::other(error));
        let newest = self.snapshots.newest_good().map_err(write)?;
        if let Some(newest) = &newest
            && read_meta(newest).map_err(BuildError::Replay)?.last_log_id >= self.last_log_id
        {
            return Ok(());
        }
        let reached = newest.as_ref().map(SnapshotReader::index);
        let from = replay_start(&self.log, reached).map_err(BuildError::Replay)?;
        quarantine_damaged(&self.snapshots, reached).map_err(BuildError::Write)?;
        let writer = if self.log.group() == META_GROUP {
            self.write_meta(newest, from)?
        } else {
            self.write_shards(newest, from)?
        };
        let info = writer.finish().map_err(write)?;
        self.snapshots.keep_newest(SNAPSHOTS_KEPT).map_err(write)?;
        let (group, index, bytes) = (self.log.group().0, info.index, info.bytes);
        tracing::info!(group, index, bytes, "snapshot written");
        Ok(())
    }

    /// All of a snapshot of the cluster's own state but the file's end. `newest` is the one before
    /// it, `from` the first entry behind that.
    fn write_meta(
        &self,
        newest: Option<SnapshotReader>,
        from: u64,
    ) -> Result<SnapshotWriter, BuildError> {
        let to = self.last_log_id.map_or(from, |last| last.index + 1);
        let replayed = MetaState::replay(newest, &self.log, from..to);
        let (state, membership) = replayed.map_err(BuildError::Replay)?;
        let mut writer = self.begin(&membership)?;
        let written = writer.write_all(&state.encode());
        written.map_err(BuildError::Write)?;
        Ok(writer)
    }

    /// The same of the shards' states.
    fn write_shards(
        &self,
        newest: Option<SnapshotReader>,
        from: u64,
    ) -> Result<SnapshotWriter, BuildError> {
        let mut last = match newest {
            Some(reader) => BaseState::read(reader).map_err(BuildError::Replay)?,
            None => BaseState::empty(),
        };
        let mut writer = None;
        for first in (0..usize::from(SHARDS)).step_by(SHARDS_AT_ONCE) {
            let mut state = last
                .part(first..first + SHARDS_AT_ONCE, &*self.executor)
                .map_err(BuildError::Replay)?;
            if let Some(to) = self.last_log_id {
                let folded = replay(&mut state, &self.log, from, to.index, &*self.executor);
                folded.map_err(BuildError::Replay)?;
            }
            // How the log ends, the first part says as well as any.
            let writer = match &mut writer {
                Some(writer) => writer,
                none => {
                    let writer = none.insert(self.begin(&state.membership)?);
                    let head = state.replica.head(usize::from(SHARDS));
                    head.write(writer).map_err(BuildError::Write)?;
                    writer
                }
            };
            let saved = state.replica.save_shards(writer, &*self.executor);
            saved.map_err(BuildError::Write)?;
        }
        Ok(writer.expect("there are shards"))
    }

    /// Begins the file of a state with this membership.
    fn begin(&self, membership: &StoredMembership) -> Result<SnapshotWriter, BuildError> {
        let index = self.last_log_id.map_or(0, |last| last.index);
        let meta = codec::encode(&(self.last_log_id, membership));
        let created = self.snapshots.create(index, &meta);
        created.map_err(|error| BuildError::Write(io::Error::other(error)))
    }
}

/// The state that the next snapshot begins with, handed out part by part.
struct BaseState {
    /// The last snapshot after its head; without one everything is in the log.
    reader: Option<SnapshotReader>,
    head: Head,
    membership: StoredMembership,
}

impl BaseState {
    /// Before the first entry.
    fn empty() -> Self {
        BaseState {
            reader: None,
            head: Replica::new(0, 0).head(usize::from(SHARDS)),
            membership: StoredMembership::default(),
        }
    }

    fn read(mut reader: SnapshotReader) -> io::Result<Self> {
        let head = Head::read(&mut reader).map_err(|error| in_file(&reader, &error))?;
        Ok(BaseState {
            head,
            membership: read_meta(&reader)?.last_membership,
            reader: Some(reader),
        })
    }

    /// The state of the shards at these places, which come next.
    fn part(&mut self, places: Range<usize>, executor: &dyn Executor) -> io::Result<ReplayState> {
        let replica = match &mut self.reader {
            Some(reader) => Replica::load_part(&self.head, places, reader, random_u64(), executor)
                .map_err(|error| in_file(reader, &error))?,
            None => Replica::new(self.head.shards, random_u64()).part(places),
        };
        Ok(ReplayState {
            replica,
            membership: self.membership.clone(),
        })
    }
}

/// Renames the snapshots above the newest good one: they are bad, and must not count among those
/// kept. But one may have come in since, or only have been unreadable for a moment.
fn quarantine_damaged(snapshots: &SnapshotDir, newest_good: Option<u64>) -> io::Result<()> {
    let known = snapshots.list().map_err(io::Error::other)?;
    for SnapshotInfo { index, path, .. } in known {
        if Some(index) > newest_good {
            SnapshotFile { index, path }.quarantine_if_damaged()?;
        }
    }
    Ok(())
}

impl SnapshotFile {
    /// Reads the file to its end, and gives it another name if it is damaged.
    pub fn quarantine_if_damaged(&self) -> io::Result<()> {
        let verified = SnapshotReader::open(&self.path).and_then(|reader| reader.verify());
        // One that cannot be read just now may be good.
        if !matches!(verified, Err(SnapshotError::Corrupt { .. })) {
            return Ok(());
        }
        let aside = self.path.with_extension("bad");
        tracing::warn!(from = %self.path.display(), to = %aside.display(), "setting a damaged snapshot aside");
        match std::fs::rename(&self.path, &aside) {
            // Deleted, as older ones are.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            renamed => renamed,
        }
    }
}

/// Raft can replay only what is above the floor of its log. If no good snapshot reaches
/// up to there, because files went bad or were deleted, the flows below it, which are
/// kept for much longer, make one.
pub fn repair(
    log: &GroupLog,
    snapshots: &SnapshotDir,
    floor: LogId,
    executor: Arc<dyn Executor>,
) -> io::Result<()> {
    let newest = snapshots.newest_good().map_err(io::Error::other)?;
    let reached = newest.as_ref().map(SnapshotReader::index);
    if reached >= Some(floor.index) {
        return Ok(());
    }
    tracing::warn!(
        group = log.group().0,
        floor = floor.index,
        "no good snapshot reaches Raft's floor: making one from the flows"
    );
    SnapshotBuilder {
        log: log.clone(),
        snapshots: snapshots.clone(),
        executor,
        last_log_id: Some(floor),
        is_written: false,
    }
    .build()
    .map_err(io::Error::from)
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, SnapshotFile>, io::Error> {
        if !self.is_written {
            let work = self.clone();
            blocking(move || work.build()).await??;
        }
        let snapshots = self.snapshots.clone();
        let written = blocking(move || current(&snapshots)).await??;
        written.ok_or_else(|| io::Error::other("the snapshot just written is not there"))
    }
}

/// The newest good snapshot of a group, as openraft wants it.
fn current(snapshots: &SnapshotDir) -> io::Result<Option<SnapshotOf<TypeConfig, SnapshotFile>>> {
    let Some(reader) = snapshots.newest().map_err(io::Error::other)? else {
        return Ok(None);
    };
    let meta = read_meta(&reader)?;
    Ok(Some(Snapshot {
        meta,
        snapshot: SnapshotFile {
            index: reader.index(),
            path: reader.path().to_owned(),
        },
    }))
}

#[cfg(test)]
#[path = "snapshot_tests.rs"]
mod tests;
