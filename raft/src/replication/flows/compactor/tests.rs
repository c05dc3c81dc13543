//! When a snapshot is due. The sizes are only counted, so no test writes that much.

use std::io::Write;

use openraft::entry::RaftEntry;
use qiang_engine::command::{Grab, sum_items};
use qiang_engine::promotion::Channel;
use qiang_engine::routing::shard_of;
use qiang_engine::{ChangeSet, Command, PromotionId, protocol};

use super::*;
use crate::replication::commands::messages::ListKind;
use crate::replication::log::types::{Entry, change_set_in, encode_entry};
use crate::testing::{groups, log_id, start_node};

const MIB: u64 = 1 << 20;

/// Counts log and shards of these sizes. Returns the size of the snapshot that is then due.
fn due_after(groups: &Groups, log_bytes: u64, shards_bytes: u64) -> Option<u64> {
    groups.shards.growth.on_applied(log_bytes);
    groups.shards.memory.set_shard_bytes(&[shards_bytes]);
    due_snapshot_bytes(groups, SALES_GROUP, 10, 0, 1_000)
}

/// Whether the disk of the tests is not tight with a few hundred megabytes of uncovered log.
fn has_room(groups: &Groups) -> bool {
    let has_room = groups.store.disk_free_bytes().unwrap() > 4096 * MIB;
    if !has_room {
        qiang_testkit::skip("this needs 4 GiB of free disk space");
    }
    has_room
}

#[test]
fn the_next_snapshot_is_due_when_the_log_has_grown_by_as_much_as_the_last_one_has() {
    let due = |bytes, entries| SnapshotThreshold { bytes, tight_disk_bytes: bytes, entries };
    assert_eq!(SnapshotThreshold::after(0, 0, 1_000), due(256 * MIB, 1_000));
    assert_eq!(SnapshotThreshold::after(300 * MIB, 0, 1_000), due(300 * MIB, 300 * MIB / 512));
    assert_eq!(
        SnapshotThreshold::after(MIB, 0, 1_000_000),
        due(256 * MIB, 1_000_000),
        "a small state does not make them come sooner"
    );
}

#[tokio::test]
async fn new_orders_make_no_snapshot_due_until_they_are_purged() {
    let (_dir, groups) = groups();
    if !has_room(&groups) {
        return;
    }

    assert_eq!(due_after(&groups, 434 * MIB, 388 * MIB), None);
    assert!(due_after(&groups, MIB, 100 * MIB).is_some());
}

#[tokio::test]
async fn new_orders_in_many_small_entries_still_make_a_snapshot_due() {
    let (_dir, groups) = groups();
    assert_eq!(due_after(&groups, MIB, MIB), None);
    assert!(due_snapshot_bytes(&groups, SALES_GROUP, 1_000, 0, 1_000).is_some());
}

#[tokio::test]
async fn the_orders_of_a_loaded_snapshot_do_not_postpone_the_next() {
    let (_dir, groups) = groups();
    if !has_room(&groups) {
        return;
    }
    groups.shards.growth.on_loaded(0, 200 * MIB);

    assert_eq!(due_after(&groups, 255 * MIB, 200 * MIB), None);
    assert!(due_after(&groups, MIB, 200 * MIB).is_some());
}

#[tokio::test]
async fn a_tight_disk_makes_a_snapshot_of_new_orders_due_and_claims_room_for_all_of_them() {
    let (_dir, groups) = groups();

    // The need is three times the log, so it still fits on a large disk, but not twice.
    let log_bytes = (groups.store.disk_free_bytes().unwrap() / 4).max(512 * MIB);

    assert_eq!(due_after(&groups, log_bytes, log_bytes), Some(log_bytes + log_bytes / 2));
}

#[tokio::test]
async fn the_log_that_a_new_snapshot_covers_leaves_the_need_before_raft_adopts_that_snapshot() {
    let (_dir, groups) = groups();
    let entries = (0..=10).map(|index| encode_entry(&Entry::new_blank(log_id(index))));
    let log = groups.store.log(SALES_GROUP).unwrap();
    log.append(0, entries.collect(), Box::new(|written: Result<(), _>| written.unwrap()));
    groups.shards.growth.on_applied(300 * MIB);
    assert_eq!(next_snapshot_bytes(&groups), 450 * MIB);

    write_snapshot(&groups, SALES_GROUP, Some(log_id(10)), MIB).await.unwrap();
    groups.shards.growth.on_applied(2 * MIB);

    let file = newest(&groups.store.snapshots(SALES_GROUP)).unwrap();
    assert_eq!(next_snapshot_bytes(&groups), file.bytes + 3 * MIB);
}

#[tokio::test]
async fn a_third_snapshot_file_does_not_change_the_need() {
    let (_dir, groups) = groups();
    let snapshots = groups.store.snapshots(SALES_GROUP);
    for (index, bytes) in [(1, 1_000), (2, 2_000), (3, 4_000)] {
        let mut writer = snapshots.create(index, &[]).unwrap();
        writer.write_all(&vec![7; bytes]).unwrap();
        writer.finish().unwrap();
    }
    let with_three_bytes = disk_need(&groups).snapshots_bytes;

    snapshots.keep_newest(SNAPSHOTS_KEPT).unwrap();

    assert_eq!(with_three_bytes, disk_need(&groups).snapshots_bytes);
}

/// A node's sizes after grabs.
#[derive(Debug)]
struct SizesAfterGrabs {
    /// The records in the log, which a restart would replay.
    records: usize,
    stored_bytes: u64,
    /// The growth that counts towards the next snapshot.
    counted_bytes: u64,
    estimated_bytes: u64,
    snapshot_bytes: u64,
}

/// Grants 1,000 orders whose promotion has a long id. The short encoding saves most on those.
async fn sizes_after_grabs(protocol: u16) -> SizesAfterGrabs {
    let dir = tempfile::tempdir().unwrap();
    let node = start_node(&dir, protocol).await;
    let deadline = Instant::now() + Duration::from_mins(1);

    let promotion_id = PromotionId::new(&"p".repeat(64)).unwrap();
    let create = Command::CreatePromotion {
        promotion_id: promotion_id.clone(),
        quantity: 1_000,
        terms: Box::default(),
    };
    let created = node.execute(ListKind::Shard(shard_of(&promotion_id)), [create], deadline).await;
    assert!(created[0].is_ok(), "{created:?}");

    let grab = |number: u32| {
        Command::Grab(Grab::new(
            number.to_string().parse().unwrap(),
            number.to_string().parse().unwrap(),
            [192, 0, 2, 1].into(),
            Channel::App,
            sum_items([(promotion_id.clone(), 1)]).unwrap(),
        ))
    };
    let grabs: Vec<_> = (0..1_000).map(grab).collect();
    assert!(node.execute(ListKind::Batch, grabs, deadline).await.iter().all(Result::is_ok));

    let groups = node.groups();
    let log = groups.store.log(SALES_GROUP).unwrap();
    let indexes: Vec<u64> = log.runs().into_iter().flatten().collect();
    let mut records = 0;
    let mut stored_bytes = 0;
    for &index in &indexes {
        let entry = log.read(index, index + 1, usize::MAX).unwrap().remove(0);
        stored_bytes += entry.len() as u64;
        if let Some(change_set) = change_set_in(index, &entry).unwrap() {
            records += ChangeSet::decode(&change_set).unwrap().records().count();
        }
    }

    let counted_bytes = bytes_since_snapshot(groups, SALES_GROUP);
    let estimated_bytes = next_snapshot_bytes(groups);

    let last = LogStore::new(log).id_at(indexes[indexes.len() - 1]);
    write_snapshot(groups, SALES_GROUP, last.unwrap(), 0).await.unwrap();
    let snapshot_bytes = newest(&groups.store.snapshots(SALES_GROUP)).unwrap().bytes;

    node.stop().await;
    SizesAfterGrabs { records, stored_bytes, counted_bytes, estimated_bytes, snapshot_bytes }
}

#[tokio::test(flavor = "multi_thread")]
async fn short_grabs_count_like_long_ones_towards_the_next_snapshot_and_its_reserve() {
    let long = sizes_after_grabs(protocol::SHORT_PURCHASES - 1).await;
    let short = sizes_after_grabs(protocol::SHORT_PURCHASES).await;

    assert!(short.snapshot_bytes > 3 * short.stored_bytes, "{short:?}");
    for sizes in [&long, &short] {
        assert!(sizes.estimated_bytes >= sizes.snapshot_bytes, "{sizes:?}");
    }

    // The grabs may be divided into other entries, whose headers count too.
    let difference = long.counted_bytes.abs_diff(short.counted_bytes);
    assert!(difference < long.counted_bytes / 20, "{long:?}, {short:?}");
}

/// Repeats a sale until a snapshot is due. Returns the records that a restart would then replay.
fn records_until_snapshot(sale: &SizesAfterGrabs) -> usize {
    let (_dir, groups) = groups();

    // The orders are purged as fast as they arrive, so they do not postpone the snapshot.
    let mut records = sale.records;
    while due_after(&groups, sale.counted_bytes, 0).is_none() {
        records += sale.records;
    }
    records
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_replays_no_more_short_records_than_long_ones() {
    let long = sizes_after_grabs(protocol::SHORT_PURCHASES - 1).await;
    let short = sizes_after_grabs(protocol::SHORT_PURCHASES).await;
    assert_eq!(short.records, long.records);
    assert!(short.stored_bytes < long.stored_bytes / 3, "{long:?}, {short:?}");

    // The margin is for the headers of entries, whose number varies.
    let [long, short] = [&long, &short].map(records_until_snapshot);
    assert!(short <= long + long / 20, "{short} short records, and {long} long ones");
}
