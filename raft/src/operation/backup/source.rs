//! The inputs from which a backup's shard state is computed: a snapshot, and the log entries from
//! that snapshot to the cut. The cut is the last log entry that the backup includes. The newest
//! snapshot at or before the cut is used.
//!
//! Invariant: an open source stays readable, even if snapshots are created and deleted meanwhile.

use std::io;

use qiang_storage::{GroupLog, SnapshotDir, SnapshotReader, Store};

use crate::replication::log::group_id::SALES_GROUP;
use crate::replication::log::log_store::LogStore;
use crate::replication::log::types::{LogId, decode_log_id};
use crate::replication::snapshot::{self, ShardReplay};

/// Opens the inputs for the shard state at the log index `cut`. Also returns the cut's log id.
pub(super) fn open(store: &Store, cut: u64) -> io::Result<(ShardReplay, LogId)> {
    let log = store.log(SALES_GROUP).map_err(io::Error::other)?;
    let snapshot = newest_up_to(&store.snapshots(SALES_GROUP), cut)?;
    let from = snapshot::replay_start(&log, snapshot.as_ref().map(SnapshotReader::index))?;
    let log_id = log_id_at(&log, cut, snapshot.as_ref())?;
    let shards = ShardReplay { log, snapshot, from, to: Some(cut) };
    Ok((shards, log_id))
}

/// The newest intact snapshot at or before `index`.
fn newest_up_to(snapshots: &SnapshotDir, index: u64) -> io::Result<Option<SnapshotReader>> {
    for snapshot in snapshots.list().map_err(io::Error::other)?.iter().rev() {
        if snapshot.index > index {
            continue;
        }
        let opened = snapshots.open(snapshot.index);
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
    [of_snapshot, LogStore::new(log.clone()).floor()?]
        .into_iter()
        .flatten()
        .find(|log_id| log_id.index == index)
        .ok_or_else(|| missing(index))
}

fn missing(index: u64) -> io::Error {
    let message = format!("log entry {index} is not on this node: try again, or use another node");
    io::Error::new(io::ErrorKind::UnexpectedEof, message)
}
