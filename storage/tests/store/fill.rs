//! Backfilling the gaps that snapshots leave: from either side, in any order, and only where
//! retention still needs the entries.

use qiang_storage::{Bytes, GroupLog};

use crate::common::{append, check, log, open, values};

/// Formats a log's stored ranges and gaps.
fn parts(log: &GroupLog) -> String {
    format!("{:?} without {:?}", log.runs(), log.gaps())
}

fn fill(log: &GroupLog, range: std::ops::Range<u64>) {
    log.fill(range.start, values(log.group().0, range)).unwrap();
}

#[test]
fn a_gap_can_be_filled_in_any_order_until_it_disappears() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let handle = log(&store, 1);
    append(&handle, 0..10).unwrap();
    handle.save_committed(9, Bytes::from("c"));
    handle.purge(99, Bytes::from("snapshot")).unwrap();
    append(&handle, 100..110).unwrap();
    assert_eq!(parts(&handle), "[0..10, 100..110] without [10..100]");
    fill(&handle, 40..50);
    assert_eq!(parts(&handle), "[0..10, 40..50, 100..110] without [10..40, 50..100]");
    fill(&handle, 10..20);
    fill(&handle, 90..100);
    fill(&handle, 20..40);
    assert_eq!(parts(&handle), "[0..50, 90..110] without [50..90]");
    check(&handle, 0..50, 1000);
    check(&handle, 90..110, 1000);
    assert_eq!(format!("{:?}", handle.durable_gaps().unwrap()), "[50..90]");
    drop((handle, store));

    let store = open(dir.path());
    let handle = log(&store, 1);
    assert_eq!(parts(&handle), "[0..50, 90..110] without [50..90]");
    fill(&handle, 50..90);
    assert_eq!(parts(&handle), "[0..110] without []");
    check(&handle, 0..110, 1000);
    assert_eq!(handle.floor(), Some((99, Bytes::from("snapshot"))));
}

#[test]
fn a_replica_that_started_from_a_snapshot_can_backfill_earlier_entries() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let handle = log(&store, 1);
    handle.purge(499, Bytes::from("snapshot")).unwrap();
    assert_eq!(parts(&handle), "[] without [0..500]");
    // The other nodes have deleted the entries before 100.
    fill(&handle, 100..200);
    assert_eq!((handle.first_index(), handle.last_index()), (Some(100), None));
    append(&handle, 500..510).unwrap();
    fill(&handle, 200..500);
    assert_eq!(parts(&handle), "[100..510] without [0..100]");
    drop((handle, store));
    let store = open(dir.path());
    let handle = log(&store, 1);
    assert_eq!(parts(&handle), "[100..510] without [0..100]");
    check(&handle, 100..510, 1000);
}

#[test]
fn a_fill_outside_a_gap_is_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let handle = log(&store, 1);
    handle.purge(99, Bytes::from("snapshot")).unwrap();
    append(&handle, 100..110).unwrap();
    for range in [90..101, 105..106, 110..120] {
        let other = vec![Bytes::from("other"); (range.end - range.start) as usize];
        handle.fill(range.start, other).unwrap();
    }
    handle.fill(50, Vec::new()).unwrap();
    assert_eq!(parts(&handle), "[100..110] without [0..100]");
    check(&handle, 100..110, 1000);
}

#[test]
fn retention_drops_only_gaps_before_deleted_entries() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let handle = log(&store, 1);
    handle.purge(99, Bytes::from("snapshot")).unwrap();
    append(&handle, 100..200).unwrap();
    handle.save_committed(199, Bytes::from("c"));
    handle.purge(299, Bytes::from("snapshot")).unwrap();
    append(&handle, 300..310).unwrap();
    // Retention deletes no stored entry, so the gap before them may still be within retention.
    handle.delete_below(100).unwrap();
    assert_eq!(parts(&handle), "[100..200, 300..310] without [0..100, 200..300]");
    handle.delete_below(150).unwrap();
    assert_eq!(parts(&handle), "[150..200, 300..310] without [200..300]");
    handle.delete_below(200).unwrap();
    assert_eq!(parts(&handle), "[300..310] without [200..300]");
    fill(&handle, 250..300);
    assert_eq!(parts(&handle), "[250..310] without [200..250]");
    drop((handle, store));
    assert_eq!(parts(&log(&open(dir.path()), 1)), "[250..310] without [200..250]");
}
