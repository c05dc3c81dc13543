//! Reads the meta group's state from disk: a snapshot and the log entries after it.

use std::io;
use std::ops::Range;

use openraft::EntryPayload;
use qiang_storage::{GroupLog, SnapshotDir, SnapshotReader, Store};

use crate::base::cluster::state::{MetaCommand, MetaState};
use crate::base::runtime::blocking;
use crate::replication::log::group_id::META_GROUP;
use crate::replication::log::types::{StoredMembership, decode_entry};
use crate::replication::snapshot;

/// Bytes of entries read at once.
const READ_BYTES: usize = 1 << 20;

impl MetaState {
    /// The state on a store's disk, as [`MetaState::on_disk`] reads it.
    pub async fn in_store(store: &Store) -> io::Result<Self> {
        let log = store.log(META_GROUP).map_err(io::Error::other)?;
        let snapshots = store.snapshots(META_GROUP);
        blocking(move || Self::on_disk(&log, &snapshots)).await?
    }

    /// The state if every entry on disk were committed. The group need not be running.
    pub fn on_disk(log: &GroupLog, snapshots: &SnapshotDir) -> io::Result<Self> {
        let newest = snapshots.newest_good().map_err(io::Error::other)?;
        let snapshot_index = newest.as_ref().map(SnapshotReader::index);
        let from = snapshot::replay_start(log, snapshot_index)?;
        let to = log.last_index().map_or(from, |last| last + 1);
        Ok(Self::replay(newest, log, from..to)?.0)
    }

    /// Replays `entries` on top of the snapshot, if there is one. Returns the resulting state and
    /// membership.
    pub fn replay(
        snapshot: Option<SnapshotReader>,
        log: &GroupLog,
        entries: Range<u64>,
    ) -> io::Result<(Self, StoredMembership)> {
        let (mut state, mut membership) = match snapshot {
            Some(reader) => {
                let membership = snapshot::read_meta(&reader)?.last_membership;
                (Self::read(reader)?, membership)
            }
            None => Default::default(),
        };

        let mut next = entries.start;
        while next < entries.end {
            let values = log.read(next, entries.end, READ_BYTES).map_err(io::Error::other)?;
            if values.is_empty() {
                return Err(io::Error::other(format!("log entry {next} is missing")));
            }

            for value in &values {
                let entry = decode_entry(next, value)?;
                match entry.payload {
                    EntryPayload::Blank => {}
                    EntryPayload::Normal(payload) => {
                        state.execute(MetaCommand::decode(next, &payload.0)?);
                    }
                    EntryPayload::Membership(members) => {
                        membership = StoredMembership::new(Some(entry.log_id), members);
                    }
                }
                next += 1;
            }
        }

        Ok((state, membership))
    }

    /// The state in a snapshot.
    pub fn read(mut snapshot: impl io::Read) -> io::Result<Self> {
        let mut bytes = Vec::new();
        snapshot.read_to_end(&mut bytes)?;
        MetaState::decode(&bytes).map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::Arc;

    use bytes::Bytes;
    use qiang_engine::codec;

    use super::*;
    use crate::base::cluster::desired_state::Cluster;
    use crate::replication::log::types::{Entry, Payload, encode_entry};
    use crate::testing::{empty_store, log_id};

    /// A command that writes a desired state with this revision.
    fn put(revision: u64) -> MetaCommand {
        let next = Cluster { revision, ..Cluster::default() };
        MetaCommand::PutCluster { next }
    }

    fn entry(index: u64, command: &MetaCommand) -> Bytes {
        encode_entry(&Entry {
            log_id: log_id(index),
            payload: EntryPayload::Normal(Payload(command.encode())),
        })
    }

    #[test]
    fn the_state_on_disk_includes_uncommitted_entries_after_the_snapshot() {
        let (_dir, store) = empty_store();
        let log = store.log(META_GROUP).expect("a log");
        let snapshots = store.snapshots(META_GROUP);
        let revision = || MetaState::on_disk(&log, &snapshots).map(|state| state.cluster.revision);
        assert_eq!(revision().expect("nothing is there"), 0);
        let blank = encode_entry(&Entry { log_id: log_id(0), payload: EntryPayload::Blank });
        // The third command loses the compare-and-set, because its revision is already taken.
        let entries = vec![blank, entry(1, &put(1)), entry(2, &put(2)), entry(3, &put(2))];
        log.append(0, entries, Box::new(|_| {}));
        assert_eq!(revision().expect("a log"), 2);
        let state = MetaState {
            cluster: Arc::new(Cluster { revision: 7, ..Cluster::default() }),
            ..MetaState::default()
        };
        let meta = codec::encode(&(Some(log_id(3)), StoredMembership::default()));
        let mut writer = snapshots.create(3, &meta).expect("a snapshot");
        writer.write_all(&state.encode()).expect("its state");
        writer.finish().expect("its end");
        assert_eq!(revision().expect("a snapshot of the whole log"), 7);
        log.append(4, vec![entry(4, &put(8))], Box::new(|_| {}));
        assert_eq!(revision().expect("a snapshot and a log"), 8);
    }
}
