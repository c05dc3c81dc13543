//! Builds snapshots by replay: load the last snapshot, apply the committed entries after it, and
//! write the result.
//!
//! The live shards are not involved and never pause, and every snapshot exercises the recovery
//! path. Only a few shards are replayed at a time, so only those are in memory twice. A snapshot
//! file's header holds its last log id and the membership at that point.
//!
//! The compactor writes snapshots, and Raft only adopts them. A snapshot is the largest file that a
//! node writes, so it may fill the disk. If Raft wrote the file itself, that error would stop the
//! group permanently.

mod growth;
mod meta_on_disk;
mod shard_copy;
mod spans;

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use openraft::Snapshot;
use openraft::storage::{RaftSnapshotBuilder, SnapshotMeta};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use qiang_engine::executor::Executor;
use qiang_engine::replica::LoadError;
use qiang_engine::{Replica, codec};
use qiang_storage::{
    GroupLog, SnapshotDir, SnapshotError, SnapshotInfo, SnapshotReader, SnapshotWriter,
};

use crate::base::cluster::state::MetaState;
use crate::base::runtime::{blocking, capacity, random_u64};
use crate::replication::log::group_id::META_GROUP;
use crate::replication::log::log_store::{LogStore, encode_log_id};
use crate::replication::log::types::{
    LogId, StoredMembership, TypeConfig, change_set_in, membership_in, switch_in,
};

pub use growth::{SizeMark, SnapshotGrowth};
pub use shard_copy::ShardReplay;

/// Bytes of entries read at once during a replay.
const REPLAY_READ_BYTES: usize = 4 << 20;

/// Snapshots kept per group: the newest, and a fallback in case its file is damaged.
pub const SNAPSHOTS_KEPT: usize = 2;

/// A file in this node's snapshot directory, or a received snapshot that will be moved there.
#[derive(Debug, Clone)]
pub struct SnapshotFile {
    /// Last log index it contains.
    pub index: u64,
    /// The file's path.
    pub path: PathBuf,
}

/// Moves a snapshot file into the snapshot directory, unless it is already there, and reads it.
///
/// Log entries that may conflict with the snapshot are removed first. So a flow reader or a
/// restarted node never sees such entries together with the snapshot. Before this function returns,
/// it durably records that the log continues after the snapshot. The sender may then make this node
/// a voter, and a voter must not lose its state in a crash.
pub fn import<T>(
    log: &GroupLog,
    snapshots: &SnapshotDir,
    file: &SnapshotFile,
    read: impl FnOnce(SnapshotReader) -> io::Result<T>,
) -> io::Result<T> {
    log.prepare_for_snapshot(file.index).map_err(io::Error::other)?;

    let local_snapshots = snapshots.list().map_err(io::Error::other)?;
    if local_snapshots.iter().all(|snapshot| snapshot.path != file.path) {
        snapshots.import(&file.path).map_err(io::Error::other)?;
    }

    let reader = snapshots.open(file.index).map_err(io::Error::other)?;
    let last = read_meta(&reader)?.last_log_id;
    let state = read(reader)?;

    if let Some(last) = last {
        log.resume_after_snapshot(last.index, encode_log_id(&last)).map_err(io::Error::other)?;
    }
    Ok(state)
}

/// The state of a log's shards and the group's membership at some log position.
pub struct ReplayState {
    pub replica: Replica,
    pub membership: StoredMembership,
}

impl ReplayState {
    /// The state of `shards` shards before the first entry.
    pub fn new(shards: usize) -> Self {
        ReplayState {
            replica: Replica::new(shards, random_u64()),
            membership: StoredMembership::default(),
        }
    }
}

/// The first entry to replay after the snapshot with this index, or from an empty state.
///
/// Fails if entries are missing between the snapshot and the log. A replay skips every change set
/// whose predecessor was not applied. So after a gap, it would silently skip all of them.
pub fn replay_start(log: &GroupLog, snapshot: Option<u64>) -> io::Result<u64> {
    if let Some(joined) = log.joined_up_to()
        && snapshot < Some(joined)
    {
        return Err(io::Error::other(format!(
            "no intact snapshot covers log index {joined}, where the per-shard logs were merged: \
             restore a snapshot file of that index or above into the snapshot directory"
        )));
    }

    let after = snapshot.map(|index| index + 1);
    let Some(first) = log.first_index() else {
        return Ok(after.unwrap_or(0));
    };

    // Entry 0 holds only the membership, so the shards do not need it.
    if first > after.unwrap_or(1) {
        let lacking = first - 1;
        return Err(io::Error::other(format!(
            "no intact snapshot covers log index {lacking}, and the flows up to that index were deleted: \
             replace this node, or restore a backup"
        )));
    }
    Ok(after.unwrap_or(first))
}

/// Applies the committed entries of `log` from `from` to `to` inclusive to `state`.
///
/// Fails once the store is closed, so that a stopping node does not finish a snapshot or a backup.
pub fn replay(
    state: &mut ReplayState,
    log: &GroupLog,
    from: u64,
    to: u64,
    executor: &dyn Executor,
) -> io::Result<u64> {
    replay_observed(state, log, from, to, executor, |_, _| ())
}

/// Like [`replay`], and passes all change sets to `on_applied`, a few at a time.
fn replay_observed(
    state: &mut ReplayState,
    log: &GroupLog,
    from: u64,
    to: u64,
    executor: &dyn Executor,
    mut on_applied: impl FnMut(&Replica, &[(u64, Bytes)]),
) -> io::Result<u64> {
    let read_bytes = capacity(REPLAY_READ_BYTES);
    let mut apply = |replica: &mut Replica, change_sets: &[(u64, Bytes)]| -> io::Result<()> {
        replica
            .apply_entries(change_sets, executor)
            .map_err(|error| io::Error::other(format!("log {error}")))?;
        on_applied(replica, change_sets);
        Ok(())
    };

    let mut next = from;
    while next <= to {
        if log.is_closed() {
            return Err(io::Error::other("the node is stopping"));
        }

        let values = log.read(next, to + 1, read_bytes).map_err(io::Error::other)?;
        if values.is_empty() {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                format!("log entry {next} is missing"),
            ));
        }

        let mut change_sets = Vec::with_capacity(values.len());
        for value in &values {
            if let Some(bytes) = change_set_in(next, value)? {
                change_sets.push((next, bytes));
            } else if let Some(switch) = switch_in(next, value)? {
                // Apply the earlier change sets first, to keep the log's order.
                apply(&mut state.replica, &std::mem::take(&mut change_sets))?;
                state.replica.apply_site_switch(switch);
            } else if let Some(membership) = membership_in(next, value)? {
                state.membership = membership;
            }
            next += 1;
        }

        apply(&mut state.replica, &change_sets)?;
        state.replica.clear_dirty();
    }
    Ok(next - from)
}

/// The header of a snapshot file.
pub fn read_meta(reader: &SnapshotReader) -> io::Result<SnapshotMetaOf<TypeConfig>> {
    let to_error = |error| {
        io::Error::other(format!(
            "cannot decode the header of {}: {error}",
            reader.path().display()
        ))
    };
    let (last_log_id, last_membership): (Option<LogId>, StoredMembership) =
        codec::decode(reader.meta()).map_err(to_error)?;
    Ok(SnapshotMeta { last_log_id, last_membership })
}

/// Loads the state in a snapshot.
pub fn load(reader: &mut SnapshotReader, executor: &dyn Executor) -> io::Result<Replica> {
    Replica::load(reader, random_u64(), executor).map_err(|error| in_file(reader, &error))
}

pub fn in_file(reader: &SnapshotReader, error: &LoadError) -> io::Error {
    io::Error::other(format!("{}: {error}", reader.path().display()))
}

/// Why a snapshot was not built.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// Writing failed, for example because the disk is full.
    #[error(transparent)]
    Write(io::Error),
    /// The previous snapshot or the log is unreadable or inconsistent. A restart would fail too.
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
    /// Whether the compactor has already written the file.
    pub is_written: bool,
}

impl SnapshotBuilder {
    /// A builder that writes nothing and only hands Raft the compactor's snapshot.
    pub fn already_written(self) -> Self {
        SnapshotBuilder { is_written: true, ..self }
    }

    /// The newest intact snapshot. If there is none and Raft has purged log entries, a snapshot is
    /// rebuilt from the retained flows. Raft would otherwise stop the group.
    pub fn current(&self) -> io::Result<Option<SnapshotOf<TypeConfig, SnapshotFile>>> {
        let newest = current(&self.snapshots)?;
        let floor = LogStore::new(self.log.clone()).floor()?;
        if newest.is_some() {
            return Ok(newest);
        }
        let Some(floor) = floor else {
            return Ok(None);
        };

        repair(&self.log, &self.snapshots, floor, self.executor.clone())?;
        current(&self.snapshots)
    }

    /// Writes the snapshot file, unless an existing one is at least as new.
    pub fn build(&self) -> Result<(), BuildError> {
        let write = |error| BuildError::Write(io::Error::other(error));
        let newest = self.snapshots.newest_good().map_err(write)?;
        if let Some(newest) = &newest
            && read_meta(newest).map_err(BuildError::Replay)?.last_log_id >= self.last_log_id
        {
            return Ok(());
        }

        let snapshot_index = newest.as_ref().map(SnapshotReader::index);
        let from = replay_start(&self.log, snapshot_index).map_err(BuildError::Replay)?;
        quarantine_damaged(&self.snapshots, snapshot_index).map_err(BuildError::Write)?;

        let writer = if self.log.group() == META_GROUP {
            self.write_meta(newest, from)?
        } else {
            self.write_shards(newest, from)?
        };
        let info = self.snapshots.finish_and_keep_newest(writer, SNAPSHOTS_KEPT).map_err(write)?;

        let group = self.log.group().0;
        tracing::info!(group, index = info.index, bytes = info.bytes, "snapshot written");
        Ok(())
    }

    /// Writes a snapshot of the meta group, except for the file's trailer. `newest` is the previous
    /// snapshot, and `from` is the first entry after it.
    fn write_meta(
        &self,
        newest: Option<SnapshotReader>,
        from: u64,
    ) -> Result<SnapshotWriter, BuildError> {
        let to = self.last_log_id.map_or(from, |last| last.index + 1);
        let (state, membership) =
            MetaState::replay(newest, &self.log, from..to).map_err(BuildError::Replay)?;

        let mut writer = self.begin(&membership)?;
        writer.write_all(&state.encode()).map_err(BuildError::Write)?;
        Ok(writer)
    }

    /// Like [`SnapshotBuilder::write_meta`], for the shards.
    fn write_shards(
        &self,
        newest: Option<SnapshotReader>,
        from: u64,
    ) -> Result<SnapshotWriter, BuildError> {
        let mut shards = ShardReplay {
            log: self.log.clone(),
            snapshot: newest,
            from,
            to: self.last_log_id.map(|last| last.index),
        };
        shards.save(&*self.executor, |membership| self.begin(membership))
    }

    /// Creates the snapshot file and writes its header.
    fn begin(&self, membership: &StoredMembership) -> Result<SnapshotWriter, BuildError> {
        let index = self.last_log_id.map_or(0, |last| last.index);
        let meta = codec::encode(&(self.last_log_id, membership));
        self.snapshots
            .create(index, &meta)
            .map_err(|error| BuildError::Write(io::Error::other(error)))
    }
}

/// Renames damaged snapshots, so that they do not count towards `SNAPSHOTS_KEPT`. Only files newer
/// than `newest_good` are considered. Each is verified again first, because it may have just
/// arrived, or may have been unreadable only briefly.
fn quarantine_damaged(snapshots: &SnapshotDir, newest_good: Option<u64>) -> io::Result<()> {
    for SnapshotInfo { index, path, .. } in snapshots.list().map_err(io::Error::other)? {
        if Some(index) > newest_good {
            SnapshotFile { index, path }.quarantine_if_damaged()?;
        }
    }
    Ok(())
}

impl SnapshotFile {
    /// Verifies the whole file, and renames it if it is damaged.
    pub fn quarantine_if_damaged(&self) -> io::Result<()> {
        let verified = SnapshotReader::open(&self.path).and_then(|reader| reader.verify());
        // A file that is temporarily unreadable may still be intact.
        if !matches!(verified, Err(SnapshotError::Corrupt { .. })) {
            return Ok(());
        }

        let aside = self.path.with_extension("bad");
        tracing::warn!(from = %self.path.display(), to = %aside.display(), "setting a damaged snapshot aside");
        match std::fs::rename(&self.path, &aside) {
            // The file was deleted meanwhile, which is normal for an old snapshot.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            renamed => renamed,
        }
    }
}

/// Rebuilds a missing snapshot. Raft can replay only the entries above its log's floor (the purge
/// point), so a snapshot must cover the rest. If no intact snapshot does, one is built from the
/// entries below the floor. Those entries stay on disk as flows long after Raft has purged them.
pub fn repair(
    log: &GroupLog,
    snapshots: &SnapshotDir,
    floor: LogId,
    executor: Arc<dyn Executor>,
) -> io::Result<()> {
    let newest = snapshots.newest_good().map_err(io::Error::other)?;
    let snapshot_index = newest.as_ref().map(SnapshotReader::index);
    if snapshot_index >= Some(floor.index) {
        return Ok(());
    }

    tracing::warn!(
        group = log.group().0,
        floor = floor.index,
        "no intact snapshot covers the purged part of the Raft log; rebuilding one from the flows"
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
        written.ok_or_else(|| io::Error::other("the snapshot that was just written is missing"))
    }
}

/// The newest intact snapshot of a group, in openraft's format.
pub fn current(
    snapshots: &SnapshotDir,
) -> io::Result<Option<SnapshotOf<TypeConfig, SnapshotFile>>> {
    let Some(reader) = snapshots.newest().map_err(io::Error::other)? else {
        return Ok(None);
    };
    let meta = read_meta(&reader)?;
    Ok(Some(Snapshot {
        meta,
        snapshot: SnapshotFile { index: reader.index(), path: reader.path().to_owned() },
    }))
}

#[cfg(test)]
mod tests;
