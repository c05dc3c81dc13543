//! The cursors of flows and changes.
//!
//! A cursor is `index << 16 | position`. Cursors are unique and increase in commit order, so a
//! reader that remembers its last cursor neither misses nor repeats a flow.
//!
//! Invariant: the last record of an entry always gets the highest possible position, 65535. So a
//! cursor shows whether an entry was read completely, even after the entry has been deleted.

use std::ops::RangeInclusive;

use qiang_engine::limits::{BATCH_RECORDS_MAX, CHUNK_COMMANDS_MAX, ENTRY_RECORDS_MAX};
use qiang_engine::money::Posting;
use qiang_engine::record::with_postings;
use qiang_engine::{Flow, FlowRecord, ShardId};

/// Bits of a cursor that number a record within its entry.
pub(super) const POSITION_BITS: u32 = 16;

/// The position of the last record of an entry.
pub(super) const LAST: u64 = (1 << POSITION_BITS) - 1;

// One stored record may be published as two flows, or as three if a command wrote it.
const _: () =
    assert!((2 * ENTRY_RECORDS_MAX + BATCH_RECORDS_MAX + CHUNK_COMMANDS_MAX) as u64 <= LAST);

/// The last cursor before entry `index`, which must not be 0.
pub(crate) fn before(index: u64) -> u64 {
    (index << POSITION_BITS) - 1
}

/// The range of cursors in entry `index`.
pub(crate) fn cursors_of(index: u64) -> RangeInclusive<u64> {
    index << POSITION_BITS..=index << POSITION_BITS | LAST
}

/// The first entry that may hold flows. Entry 0 is the initial membership.
pub(crate) const FIRST_ENTRY: u64 = 1;

/// The entry at which a reader at `cursor` continues. This is the cursor's own entry, unless the
/// reader has read all of it. Then it is the next entry.
pub(crate) fn next_entry(cursor: u64) -> u64 {
    (cursor.saturating_add(1) >> POSITION_BITS).max(FIRST_ENTRY)
}

/// Whether a reader at the cursor `after` has read `flow`. `position` is the flow's actual position
/// in its entry.
///
/// An entry's last record has the cursor position [`LAST`], but older versions used its actual
/// position. So a cursor at or after the actual position also counts as having read the record. The
/// exception is the cursor `flow.cursor - 1`, which always means that the flow is unread.
pub(super) fn is_read(flow: &Flow, position: u64, after: u64) -> bool {
    let older_cursor = flow.index << POSITION_BITS | position;
    flow.cursor <= after || (older_cursor <= after && after + 1 != flow.cursor)
}

/// Converts one shard's records of the entry at `index` to flows.
pub fn flows_of(
    shard: ShardId,
    index: u64,
    records: Vec<FlowRecord>,
) -> impl Iterator<Item = Flow> {
    let flows = |(record, mut posting): (FlowRecord, Option<Box<Posting>>)| {
        record.into_flows().into_iter().map(move |record| (record, posting.take()))
    };
    let records: Vec<_> = with_postings(records).flat_map(flows).collect();

    let last = records.len().saturating_sub(1) as u64;
    records.into_iter().zip(0..).map(move |((record, posting), position)| {
        let position = if position == last { LAST } else { position };
        Flow { cursor: index << POSITION_BITS | position, shard, index, record, posting }
    })
}
