//! Copies an archive's log entries into a restored cluster, so that its change feed still has the
//! changes that a sink awaits. They keep their indexes, so they keep their cursors, and the list of
//! erased accounts still covers them.
//!
//! Invariant: the copied entries lead to the restored state without a gap. The state does not
//! depend on them, so a missing or foreign segment, or a lack of disk space, only makes the feed
//! start later.

// Rejected alternatives:
// - A sink that read the archive would need its own erasure and its own restore target.
// - A snapshot of the orders would lose their events.
// - Accepting the old history id would hide the restore from shops.
// - If a partly kept entry had its old index, its last change would take the cursor of a lost one.

use std::collections::VecDeque;
use std::io;

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::impls::leader_id_adv::LeaderId;
use qiang_engine::{ChangeSet, ChangeSetId};
use qiang_storage::{GroupLog, Store};

use super::segment::{Segment, SegmentEntry};
use crate::base::disk::room_bytes;
use crate::replication::flows::compactor::DiskNeed;
use crate::replication::log::group_id::SALES_GROUP;
use crate::replication::log::types::{Entry, LogId, Payload, encode_entry};

/// Bytes of entries that are written at once. Each write is synced twice, and most segments are
/// small.
const WRITE_BYTES: usize = 8 << 20;

/// Fills `log` backwards from the entry `last_index`, whose state has applied `last_change_set`.
/// `segments` are sorted newest first. Their entries after `last_index` are ignored.
///
/// Before each write, `has_room` is asked about its size in bytes. If it refuses, the copy ends,
/// and returns the index of the newest entry that the log lacks.
pub(super) fn copy(
    log: &GroupLog,
    last_index: u64,
    last_change_set: ChangeSetId,
    segments: impl Iterator<Item = Segment>,
    mut has_room: impl FnMut(u64) -> io::Result<bool>,
) -> io::Result<Option<u64>> {
    let mut write = |first: u64, entries: VecDeque<Bytes>| {
        let bytes = entries.iter().map(|entry| entry.len() as u64).sum();
        if !entries.is_empty() && !has_room(bytes)? {
            return Ok(Some(first + entries.len() as u64 - 1));
        }
        log.fill(first, entries.into()).map(|()| None).map_err(io::Error::other)
    };

    let mut first = last_index + 1;
    let mut expected = last_change_set;
    let mut unwritten: VecDeque<Bytes> = VecDeque::new();
    let mut unwritten_bytes = 0;

    for (index, entry) in segments.flat_map(entries_backwards) {
        if index >= first {
            continue;
        }
        if index + 1 < first {
            break;
        }
        let Some(previous) = predecessor(&entry, expected) else {
            break;
        };
        expected = previous;
        first = index;

        let stored = encode(index, entry);
        unwritten_bytes += stored.len();
        unwritten.push_front(stored);
        if unwritten_bytes >= WRITE_BYTES {
            if let Some(omitted_index) = write(first, std::mem::take(&mut unwritten))? {
                return Ok(Some(omitted_index));
            }
            unwritten_bytes = 0;
        }
    }

    write(first, unwritten)
}

/// Whether a node that starts on `store` still gets its disk reserve, and may sell, after `bytes`
/// more of log entries.
pub(super) fn has_room(store: &Store, bytes: u64) -> io::Result<bool> {
    let snapshots = store.snapshots(SALES_GROUP).list().map_err(io::Error::other)?;
    let state_bytes = snapshots.last().map_or(0, |newest| newest.bytes);
    let need = DiskNeed::of(store, state_bytes);

    // The entries go to the write-ahead log and then to a table. The node's start flushes them.
    let written_bytes = 2 * bytes + need.flush_bytes;
    Ok(store.disk_free_bytes()? >= written_bytes + room_bytes(need.total_bytes()))
}

fn entries_backwards(segment: Segment) -> impl Iterator<Item = (u64, SegmentEntry)> {
    let indexes = (0..=segment.end().index).rev();
    indexes.zip(segment.entries.into_iter().rev())
}

/// The last change set before `entry`, if the last one up to it is `expected`.
fn predecessor(entry: &SegmentEntry, expected: ChangeSetId) -> Option<ChangeSetId> {
    let Some(change_set) = &entry.change_set else {
        return Some(expected);
    };
    let (id, previous) = ChangeSet::peek(change_set).ok()?;
    (id == expected).then_some(previous)
}

fn encode(index: u64, entry: SegmentEntry) -> Bytes {
    let leader_id = LeaderId { term: entry.term, node_id: entry.leader };
    let payload =
        entry.change_set.map_or(EntryPayload::Blank, |bytes| EntryPayload::Normal(Payload(bytes)));
    encode_entry(&Entry { log_id: LogId { leader_id, index }, payload })
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;

    use super::*;
    use crate::operation::backup::segment::LogPosition;
    use crate::operation::backup::segment::tests::example;
    use crate::replication::log::log_store::encode_log_id;
    use crate::testing::{groups, log_id};

    fn id(write_session: u64, seq: u64) -> ChangeSetId {
        ChangeSetId { write_session, seq }
    }

    /// Each entry has a change set whose number is its index.
    fn segment(session: u64, indexes: RangeInclusive<u64>) -> Segment {
        let entry = |seq| SegmentEntry {
            term: 1,
            leader: 1,
            change_set: Some(ChangeSet::of(id(session, seq), id(session, seq - 1), &[]).encode()),
        };
        let after = LogPosition { index: indexes.start() - 1, config_version: 0 };
        Segment { after, entries: indexes.map(entry).collect(), ..example() }
    }

    #[tokio::test]
    async fn the_copy_ends_at_a_gap_or_at_another_log() {
        for (older, first) in
            [(segment(7, 3..=5), 3), (segment(7, 3..=4), 6), (segment(8, 3..=5), 6)]
        {
            let (_dir, groups) = groups();
            let log = groups.store.log(SALES_GROUP).unwrap();
            log.purge(8, encode_log_id(&log_id(8))).unwrap();

            let segments = [segment(7, 6..=10), older].into_iter();
            assert_eq!(copy(&log, 8, id(7, 8), segments, |_| Ok(true)).unwrap(), None);
            assert_eq!(log.first_index(), Some(first));
            assert_eq!(log.read(first, 20, usize::MAX).unwrap().len() as u64, 9 - first);
        }
    }

    #[tokio::test]
    async fn a_copy_without_room_for_all_entries_keeps_the_newest() {
        let (_dir, groups) = groups();
        let log = groups.store.log(SALES_GROUP).unwrap();
        log.purge(8, encode_log_id(&log_id(8))).unwrap();

        // Only the header of a change set is read, so padding makes two entries fill one write.
        let mut large = segment(7, 3..=8);
        for entry in &mut large.entries {
            let mut bytes = entry.change_set.take().unwrap().to_vec();
            bytes.resize(WRITE_BYTES / 2, 0);
            entry.change_set = Some(bytes.into());
        }

        let mut free_bytes = 3 * WRITE_BYTES as u64 / 2;
        let has_room = |bytes| {
            let fits = bytes <= free_bytes;
            free_bytes = free_bytes.saturating_sub(bytes);
            Ok(fits)
        };
        assert_eq!(copy(&log, 8, id(7, 8), [large].into_iter(), has_room).unwrap(), Some(6));
        assert_eq!(log.first_index(), Some(7));
    }
}
