//! Log entries and snapshots that leaders of protocols 13 to 15 wrote. No code writes such data any
//! more, so the files in `engine/tests/golden/old_logs` cannot be generated again.

use bytes::Bytes;
use qiang_engine::executor::SingleThread;
use qiang_engine::routing::SHARDS;
use qiang_engine::{Replica, codec};
use qiang_testkit::{GoldenFolder, golden};

use crate::support::RECORDS;

const OLD_LOGS: GoldenFolder = GoldenFolder::Binary("engine/tests/golden/old_logs");

/// The list of byte strings in a file.
pub fn stored(name: &str) -> Vec<Bytes> {
    decode_list(&golden(OLD_LOGS, name, &[]))
}

pub fn decode_list(bytes: &[u8]) -> Vec<Bytes> {
    let list: Vec<Vec<u8>> = codec::decode(bytes).unwrap();
    list.into_iter().map(Bytes::from).collect()
}

/// A log entry among the golden records.
pub fn stored_entry(name: &str) -> Bytes {
    golden(RECORDS, name, &[]).into()
}

/// The state after a leader's first entry, which has no change, and these entries.
pub fn replayed(entries: impl IntoIterator<Item = Bytes>) -> Replica {
    let log: Vec<(u64, Bytes)> = (2..).zip(entries).collect();
    let mut replica = Replica::new(SHARDS.into(), 1);
    replica.apply_entries(&log, &SingleThread).unwrap();
    replica
}
