//! The inputs from which a backup's shard state is computed: a snapshot, and the log entries from
//! that snapshot to the cut. The cut is the last log entry that the backup includes. The newest
//! snapshot at or before the cut is used.
//!
//! Invariant: an open source stays readable, even if snapshots are created and deleted meanwhile.

use std::io;

use qiang_engine::Replica;
use qiang_engine::executor::SingleThread;
use qiang_engine::routing::SHARDS;
use qiang_storage::{GroupLog, SnapshotDir, SnapshotReader, Store};

use crate::log::group_id::SALES_GROUP;
use crate::log::log_store::LogStore;
use crate::log::types::{LogId, decode_log_id};
use crate::snapshot::{self, ReplayState};

/// The snapshot and log from which the shard state is computed.
pub(super) struct ShardSource {
    log: GroupLog,
    /// The newest snapshot at or before the cut.
    snapshot: Option<SnapshotReader>,
    /// The first entry to replay after the snapshot.
    from: u64,
    pub(super) cut: LogId,
}

impl ShardSource {
    /// Opens the inputs for the shard state at the log index `cut`.
    pub(super) fn open(store: &Store, cut: u64) -> io::Result<Self> {
        let log = store.log(SALES_GROUP).map_err(io::Error::other)?;
        let snapshot = newest_up_to(&store.snapshots(SALES_GROUP), cut)?;
        let from = snapshot::replay_start(&log, snapshot.as_ref().map(SnapshotReader::index))?;
        let cut = log_id_at(&log, cut, snapshot.as_ref())?;
        Ok(ShardSource {
            log,
            snapshot,
            from,
            cut,
        })
    }

    /// Computes the shards' state at the cut.
    pub(super) fn replay(self) -> io::Result<Replica> {
        let mut state = ReplayState::new(usize::from(SHARDS));
        if let Some(mut reader) = self.snapshot {
            state.replica = snapshot::load(&mut reader, &SingleThread)?;
        }
        if self.from <= self.cut.index {
            snapshot::replay(
                &mut state,
                &self.log,
                self.from,
                self.cut.index,
                &SingleThread,
            )?;
        }
        Ok(state.replica)
    }
}

/// The newest intact snapshot at or before `index`.
fn newest_up_to(snapshots: &SnapshotDir, index: u64) -> io::Result<Option<SnapshotReader>> {
    for known in snapshots.list().map_err(io::Error::other)?.iter().rev() {
        if known.index > index {
            continue;
        }
        let opened = snapshots.open(known.index);
        match opened.and_then(|reader| reader.verify().map(|()| reader)) {
            Ok(reader) => return Ok(Some(reader)),
            Err(error) => tracing::warn!(%error, "cannot read a snapshot; the backup skips it"),
        }
    }
    Ok(None)
}

/// The log id of the entry at `index`, from the log, the snapshot or the purge marker.
fn log_id_at(log: &GroupLog, index: u64, snapshot: Option<&SnapshotReader>) -> io::Result<LogId> {
    let values = log.read(index, index + 1, 1).map_err(io::Error::other)?;
    if let Some(value) = values.first() {
        return decode_log_id(index, value);
    }
    let of_snapshot = match snapshot {
        Some(reader) => snapshot::read_meta(reader)?.last_log_id,
        None => None,
    };
    let known = [of_snapshot, LogStore::new(log.clone()).floor()?];
    let mut known = known.into_iter().flatten();
    let found = known.find(|log_id| log_id.index == index);
    found.ok_or_else(|| missing(index))
}

fn missing(index: u64) -> io::Error {
    let message = format!("log entry {index} is not on this node: try again, or use another node");
    io::Error::new(io::ErrorKind::UnexpectedEof, message)
}
