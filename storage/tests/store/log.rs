//! The API of a group's log, and what survives closing and reopening the store.

use std::time::{Duration, Instant};

use crate::common::{
    append, check, completion_channel, identity, log, open, save_vote, small, value, values,
    wait_until_durable,
};
use qiang_storage::{Bytes, GroupId, GroupLog, Options, ReadError, Store, WriteError};

/// Formats a log's stored ranges.
fn runs(log: &GroupLog) -> String {
    format!("{:?}", log.runs())
}

#[test]
fn reopening_finds_entries_votes_floors_and_committed_indexes_of_every_group() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    for group in [0, 3, 16] {
        let log = log(&store, group);
        append(&log, 0..50).unwrap();
        save_vote(&log, &format!("vote of {group}")).unwrap();
        log.save_committed(40, Bytes::from("forty"));
        log.purge(10, Bytes::from("ten")).unwrap();
        append(&log, 50..60).unwrap();
    }
    assert_eq!(store.stats().entries, 180);
    store.close();

    let store = open(dir.path());
    assert_eq!(store.identity(), identity());
    assert_eq!(store.groups().unwrap(), [GroupId(0), GroupId(3), GroupId(16)]);
    for group in [0, 3, 16] {
        let log = log(&store, group);
        assert_eq!((log.first_index(), log.last_index()), (Some(0), Some(59)));
        assert_eq!(log.floor(), Some((10, Bytes::from("ten"))));
        assert_eq!(log.vote(), Some(Bytes::from(format!("vote of {group}"))));
        assert_eq!(log.committed(), Some((40, Bytes::from("forty"))));
        check(&log, 0..60, 100);
        check(&log, 0..60, usize::MAX);
    }
    let empty = log(&store, 5);
    assert_eq!(
        (empty.first_index(), empty.last_index(), empty.floor(), empty.vote()),
        (None, None, None, None)
    );
    assert!(matches!(store.log(GroupId(64)), Err(ReadError::NoSuchGroup { .. })));
}

#[test]
fn entries_are_readable_on_return_and_called_back_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let log = log(&store, 1);
    let (sender, receiver) = std::sync::mpsc::channel();
    for index in 0..500 {
        let sender = sender.clone();
        log.append(
            index,
            values(1, index..index + 1),
            Box::new(move |result| sender.send((index, result)).unwrap()),
        );
        assert_eq!(log.read(index, index + 1, 1).unwrap(), [value(1, index)]);
        assert_eq!(log.last_index(), Some(index));
    }
    for index in 0..500 {
        assert_eq!(receiver.recv_timeout(crate::common::DEADLINE).unwrap(), (index, Ok(())));
    }
    check(&log, 0..500, 1000);
    let stats = store.stats();
    assert_eq!((stats.entries, stats.entries_per_sync.sum), (500, 500));
    assert_eq!(stats.syncs, stats.sync_latency_us.counts.iter().sum::<u64>());
}

#[test]
fn a_read_gives_at_least_one_entry_and_stops_at_its_bounds() {
    let dir = tempfile::tempdir().unwrap();
    let store =
        Store::open(dir.path(), &identity(), &Options { tail_bytes_per_group: 0, ..small() })
            .unwrap();
    let log = log(&store, 2);
    append(&log, 0..30).unwrap();
    append(&log, 30..31).unwrap();
    for index in 0..31 {
        assert_eq!(log.read(index, 31, 0).unwrap(), [value(2, index)]);
    }
    assert_eq!(log.read(4, 9, usize::MAX).unwrap(), values(2, 4..9));
    assert!(log.read(31, 40, usize::MAX).unwrap().is_empty());
    assert!(log.read(9, 9, usize::MAX).unwrap().is_empty());
}

#[test]
fn an_append_that_does_not_follow_is_refused_and_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let log = log(&store, 1);
    append(&log, 5..8).unwrap();
    for wrong in [0, 7, 9] {
        let error = append(&log, wrong..wrong + 2).unwrap_err();
        assert_eq!(
            error,
            WriteError::NotConsecutive { group: GroupId(1), expected: 8, given: wrong }
        );
    }
    append(&log, 8..9).unwrap();
    check(&log, 5..9, 1);
}

#[test]
fn a_truncated_log_continues_with_new_entries_across_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let handle = log(&store, 1);
    append(&handle, 0..100).unwrap();
    handle.truncate_after(59).unwrap();
    assert_eq!(handle.last_index(), Some(59));
    assert!(handle.read(60, 100, usize::MAX).unwrap().is_empty());
    drop(handle);
    store.close();

    let store = open(dir.path());
    let handle = log(&store, 1);
    assert_eq!(handle.last_index(), Some(59));
    // Append different entries, and fewer than were truncated.
    let (done, completion) = completion_channel();
    handle.append(60, vec![Bytes::from("new 60"), Bytes::from("new 61")], done);
    completion.recv_timeout(crate::common::DEADLINE).unwrap().unwrap();
    drop(handle);
    store.close();

    let store = open(dir.path());
    let handle = log(&store, 1);
    assert_eq!(handle.last_index(), Some(61));
    check(&handle, 0..60, 1000);
    assert_eq!(handle.read(60, 100, usize::MAX).unwrap(), ["new 60", "new 61"]);

    handle.truncate_after(None).unwrap();
    assert_eq!((handle.first_index(), handle.last_index()), (None, None));
    append(&handle, 0..3).unwrap();
    check(&handle, 0..3, 1000);
}

#[test]
fn entries_truncated_while_in_flight_never_reappear() {
    let dir = tempfile::tempdir().unwrap();
    let store =
        Store::open(dir.path(), &identity(), &Options { tail_bytes_per_group: 0, ..small() })
            .unwrap();
    let log = log(&store, 1);
    append(&log, 0..10).unwrap();
    for round in 0_u64..200 {
        log.append(10, vec![Bytes::from(format!("old {round}"))], Box::new(|_| ()));
        log.truncate_after(9).unwrap();
        let new = Bytes::from(format!("new {round}"));
        let (done, completion) = completion_channel();
        log.append(10, vec![new.clone(), new.clone()], done);
        assert_eq!(log.read(10, 12, usize::MAX).unwrap(), [&new, &new]);
        completion.recv_timeout(crate::common::DEADLINE).unwrap().unwrap();
        assert_eq!(log.read(10, 12, usize::MAX).unwrap(), [&new, &new]);
        log.truncate_after(9).unwrap();
    }
}

#[test]
fn a_purge_moves_only_what_raft_sees() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let handle = log(&store, 1);
    append(&handle, 0..20).unwrap();
    handle.purge(19, Bytes::from("a")).unwrap();
    assert_eq!((handle.first_index(), handle.last_index()), (Some(0), None));
    check(&handle, 0..20, 1000);
    handle.purge(12, Bytes::from("lower")).unwrap();
    assert_eq!(handle.floor(), Some((19, Bytes::from("a"))), "a lower floor changes nothing");
    assert!(matches!(handle.truncate_after(18), Err(WriteError::AcrossFloor { .. })));
    append(&handle, 20..25).unwrap();
    assert_eq!(handle.last_index(), Some(24));
    assert_eq!(runs(&handle), "[0..25]");
}

#[test]
fn uncommitted_entries_are_durably_removed_before_a_snapshot_is_installed() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let handle = log(&store, 1);
    append(&handle, 0..20).unwrap();
    handle.save_committed(14, Bytes::from("c"));
    handle.prepare_for_snapshot(19).unwrap();
    assert_eq!(runs(&handle), "[0..20]", "it reaches as far as the snapshot");
    handle.prepare_for_snapshot(20).unwrap();
    assert_eq!(runs(&handle), "[0..15]");
    // The removal survives a restart, although nothing was written after it.
    drop((handle, store));
    let store = open(dir.path());
    let handle = log(&store, 1);
    assert_eq!(runs(&handle), "[0..15]");
    handle.purge(99, Bytes::from("snapshot")).unwrap();
    append(&handle, 100..101).unwrap();
    assert_eq!(runs(&handle), "[0..15, 100..101]");
}

#[test]
fn a_shorter_log_continues_after_an_installed_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let (empty, longer) = (log(&store, 1), log(&store, 2));
    append(&longer, 0..20).unwrap();
    for handle in [&empty, &longer] {
        handle.resume_after_snapshot(9, Bytes::from("snapshot")).unwrap();
    }
    assert_eq!(longer.floor(), None);
    drop((empty, longer, store));
    let store = open(dir.path());
    assert_eq!(store.groups().unwrap(), [GroupId(1), GroupId(2)]);
    let handle = log(&store, 1);
    assert_eq!(handle.floor(), Some((9, Bytes::from("snapshot"))));
    append(&handle, 10..12).unwrap();
    assert_eq!(runs(&handle), "[10..12]");
}

#[test]
fn a_floor_beyond_the_log_keeps_committed_flows_and_drops_the_rest() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let handle = log(&store, 1);
    append(&handle, 0..20).unwrap();
    handle.save_committed(14, Bytes::from("c"));
    handle.purge(99, Bytes::from("snapshot")).unwrap();
    assert_eq!((handle.first_index(), handle.last_index()), (Some(0), None));
    assert_eq!(runs(&handle), "[0..15]", "15 to 19 were never saved as committed");
    let error = append(&handle, 20..21).unwrap_err();
    assert_eq!(error, WriteError::NotConsecutive { group: GroupId(1), expected: 100, given: 20 });
    append(&handle, 100..110).unwrap();
    handle.save_committed(105, Bytes::from("c"));
    handle.purge(199, Bytes::from("snapshot 2")).unwrap();
    append(&handle, 200..201).unwrap();
    drop(handle);
    store.close();

    let store = open(dir.path());
    let handle = log(&store, 1);
    assert_eq!(runs(&handle), "[0..15, 100..106, 200..201]");
    assert_eq!(
        (handle.floor(), handle.last_index()),
        (Some((199, Bytes::from("snapshot 2"))), Some(200))
    );
    for run in handle.runs() {
        check(&handle, run.clone(), 50);
        assert!(handle.read(run.end, run.end + 1, 1000).unwrap().is_empty());
        let found = handle.read(run.start, 1000, usize::MAX).unwrap();
        assert_eq!(found.len() as u64, run.end - run.start, "a read stops at a gap");
    }
    handle.delete_below(103).unwrap();
    assert_eq!(runs(&handle), "[103..106, 200..201]");
    handle.delete_below(150).unwrap();
    assert_eq!((runs(&handle), handle.first_index()), ("[200..201]".into(), Some(200)));
    drop(handle);
    store.close();
    assert_eq!(runs(&log(&open(dir.path()), 1)), "[200..201]");
}

#[test]
fn a_new_replica_may_begin_at_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let handle = log(&store, 1);
    handle.save_committed(500, Bytes::from("c"));
    handle.purge(500, Bytes::from("m")).unwrap();
    assert_eq!((handle.first_index(), handle.last_index()), (None, None));
    drop(handle);
    store.close();
    let store = open(dir.path());
    let handle = log(&store, 1);
    assert_eq!(handle.floor(), Some((500, Bytes::from("m"))));
    append(&handle, 501..503).unwrap();
    assert_eq!(
        (handle.first_index(), handle.last_index(), runs(&handle)),
        (Some(501), Some(502), "[501..503]".into())
    );
}

#[test]
fn the_meta_log_does_not_keep_a_file_for_each_flush() {
    const RESTARTS: u64 = 30;
    let dir = tempfile::tempdir().unwrap();
    // Each start flushes the entries of the previous run.
    for index in 0..RESTARTS {
        let store = open(dir.path());
        append(&log(&store, 16), index..index + 1).unwrap();
        store.close();
    }
    let store = open(dir.path());
    let tables = || {
        let files = std::fs::read_dir(dir.path().join("db")).unwrap();
        let paths = files.map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|it| it == "sst")).count()
    };
    let deadline = Instant::now() + crate::common::DEADLINE;
    while tables() > RESTARTS as usize / 2 {
        assert!(Instant::now() < deadline, "{} table files", tables());
        std::thread::sleep(Duration::from_millis(10));
    }
    let entries = log(&store, 16).read(0, RESTARTS, usize::MAX).unwrap();
    assert_eq!(entries, values(16, 0..RESTARTS));
}

#[test]
fn retention_deletes_flows_and_gives_their_space_back() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let logs = [log(&store, 0), log(&store, 1)];
    let big = |index: u64| Bytes::from(vec![index as u8; 1000]);
    for chunk in 0..80 {
        for log in &logs {
            let (done, completion) = completion_channel();
            log.append(chunk * 100, (chunk * 100..chunk * 100 + 100).map(big).collect(), done);
            completion.recv_timeout(crate::common::DEADLINE).unwrap().unwrap();
        }
    }
    let refused = logs[0].delete_below(10).unwrap_err();
    assert!(matches!(refused, WriteError::AcrossFloor { .. }), "{refused}");
    let tables = |dir: &std::path::Path| -> u64 {
        let files = std::fs::read_dir(dir.join("db")).unwrap();
        let paths = files.map(|entry| entry.unwrap().path());
        let tables = paths.filter(|path| path.extension().is_some_and(|found| found == "sst"));
        // A compaction may delete a file at any moment.
        tables.filter_map(|path| path.metadata().ok()).map(|found| found.len()).sum()
    };
    let before = tables(dir.path());
    for log in &logs {
        log.purge(7_899, Bytes::from("m")).unwrap();
        log.delete_below(7_800).unwrap();
        assert_eq!((log.first_index(), log.last_index()), (Some(7_800), Some(7_999)));
        assert!(log.read(7_799, 7_801, usize::MAX).unwrap().is_empty());
        assert_eq!(log.read(7_800, 7_850, usize::MAX).unwrap().len(), 50);
        assert!(matches!(log.delete_below(7_901), Err(WriteError::AcrossFloor { .. })));
    }
    // Background compactions may still be running, so poll until the space is freed.
    let deadline = Instant::now() + crate::common::DEADLINE;
    while tables(dir.path()) > before / 2 {
        assert!(Instant::now() < deadline, "tables hold {} of {before} bytes", tables(dir.path()));
        std::thread::sleep(Duration::from_millis(20));
    }
    logs[0].delete_below(7_900).unwrap();
    drop(logs);
    store.close();
    let store = open(dir.path());
    assert_eq!(
        (log(&store, 0).first_index(), log(&store, 1).first_index()),
        (Some(7_900), Some(7_800))
    );
    assert_eq!(log(&store, 0).read(7_950, 7_951, 1).unwrap(), [big(7_950)]);
}

#[test]
fn the_log_continues_after_retention_deleted_all_entries() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let handle = log(&store, 1);
    append(&handle, 0..10).unwrap();
    handle.purge(9, Bytes::from("m")).unwrap();
    handle.delete_below(10).unwrap();
    assert_eq!(
        (handle.first_index(), handle.last_index(), runs(&handle)),
        (None, None, "[]".into())
    );
    drop(handle);
    store.close();
    let store = open(dir.path());
    let handle = log(&store, 1);
    append(&handle, 10..12).unwrap();
    assert_eq!(runs(&handle), "[10..12]");
    handle.truncate_after(9).unwrap();
    drop(handle);
    store.close();
    let store = open(dir.path());
    let handle = log(&store, 1);
    assert_eq!((handle.first_index(), runs(&handle)), (None, "[]".into()));
    append(&handle, 10..13).unwrap();
    assert_eq!(runs(&handle), "[10..13]");
}

#[test]
fn an_idle_writer_writes_the_committed_index_by_itself() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let handle = log(&store, 1);
    append(&handle, 0..5).unwrap();
    for (index, pause_ms) in [(2, 0), (3, 300), (4, 300)] {
        // After the longer pauses the writer is asleep and must be woken.
        std::thread::sleep(Duration::from_millis(pause_ms));
        handle.save_committed(index, Bytes::from("c"));
        let deadline = Instant::now() + crate::common::DEADLINE;
        loop {
            let copy = tempfile::tempdir().unwrap();
            crate::common::copy_dir(dir.path(), copy.path());
            if log(&open(copy.path()), 1).committed() == Some((index, Bytes::from("c"))) {
                break;
            }
            assert!(Instant::now() < deadline, "committed index {index} is not written");
        }
    }
    assert_eq!(store.stats().syncs, 1, "it costs no sync");
}

#[test]
fn a_committed_index_ahead_of_the_log_is_not_written() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let handle = log(&store, 1);
    append(&handle, 0..5).unwrap();
    handle.save_committed(5, Bytes::from("ahead"));
    assert_eq!(handle.committed(), Some((5, Bytes::from("ahead"))));
    wait_until_durable(&handle);
    drop(handle);
    store.close();
    assert_eq!(log(&open(dir.path()), 1).committed(), None);
}

#[test]
fn a_closed_store_refuses_writes_but_serves_reads() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let log = log(&store, 1);
    let completions: Vec<_> = (0..200)
        .map(|index| {
            let (done, completion) = completion_channel();
            log.append(index, values(1, index..index + 1), done);
            completion
        })
        .collect();
    store.close();
    assert!(
        completions.iter().all(|completion| completion.try_recv() == Ok(Ok(()))),
        "closing waits for what was handed over"
    );
    assert_eq!(append(&log, 200..201), Err(WriteError::Closed));
    check(&log, 0..200, 100);
}

#[test]
fn a_stopped_nodes_directory_can_be_read_but_not_written() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let handle = log(&store, 4);
    append(&handle, 0..300).unwrap();
    save_vote(&handle, "v").unwrap();
    drop(handle);
    store.close();

    let before = crate::common::content(dir.path());
    let store = Store::open_offline(dir.path()).unwrap();
    assert_eq!(store.identity(), identity());
    assert_eq!(store.groups().unwrap(), [GroupId(4)]);
    let handle = log(&store, 4);
    check(&handle, 0..300, 500);
    assert_eq!(append(&handle, 300..301), Err(WriteError::ReadOnly));
    assert_eq!(save_vote(&handle, "w"), Err(WriteError::ReadOnly));
    assert_eq!(handle.truncate_after(3), Err(WriteError::ReadOnly));
    assert_eq!(handle.purge(3, Bytes::new()), Err(WriteError::ReadOnly));
    assert_eq!(handle.delete_below(3), Err(WriteError::ReadOnly));
    drop((handle, store));
    assert_eq!(crate::common::content(dir.path()), before);
    check(&log(&open(dir.path()), 4), 0..300, 500);
}

#[test]
fn warmed_write_ahead_files_are_overwritten_in_place() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options { wal_warm_bytes: 1 << 20, ..small() };
    let store = Store::open(dir.path(), &identity(), &options).unwrap();
    let wal = crate::common::newest_wal(dir.path());
    assert!(std::fs::metadata(&wal).unwrap().len() >= 1 << 20);
    append(&log(&store, 0), 0..1000).unwrap();
    assert!(store.disk_free_bytes().unwrap() > 0);
    store.close();
    let store = Store::open(dir.path(), &identity(), &options).unwrap();
    check(&log(&store, 0), 0..1000, 5000);
}

#[test]
fn deleting_below_an_entry_keeps_that_entry() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let log = log(&store, 1);
    for chunk in 0..300 {
        append(&log, chunk * 100..chunk * 100 + 100).unwrap();
    }
    log.purge(29_999, Bytes::from("m")).unwrap();
    // Some of these indexes may fall on the last entry of a table file.
    for below in (1..29_999).step_by(97) {
        log.delete_below(below).unwrap();
        check(&log, below..below + 1, 1);
        check(&log, 29_990..30_000, 1000);
    }
    check(&log, log.first_index().unwrap()..30_000, 100_000);
}

#[test]
fn a_callback_that_panics_stops_the_store_loudly() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let handle = log(&store, 1);
    handle.append(0, values(1, 0..1), Box::new(|_| panic!("a bug in a callback")));
    let deadline = Instant::now() + crate::common::DEADLINE;
    while store.fault().is_none() {
        assert!(Instant::now() < deadline, "the writer's end was not noticed");
        std::thread::yield_now();
    }
    assert!(matches!(append(&handle, 1..2), Err(WriteError::Faulted { .. })));
    check(&handle, 0..1, 1);
    drop(handle);
    store.close();
    check(&log(&open(dir.path()), 1), 0..1, 1);
}

#[test]
fn committed_entries_in_flight_stay_readable_when_a_snapshot_is_installed() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options { tail_bytes_per_group: 0, ..small() };
    let store = Store::open(dir.path(), &identity(), &options).unwrap();
    let log = log(&store, 1);
    let mut end = 0;
    for _ in 0..200 {
        log.append(end, values(1, end..end + 4), Box::new(|result| result.unwrap()));
        log.save_committed(end + 2, Bytes::from("c"));
        log.purge(end + 9, Bytes::from("m")).unwrap();
        check(&log, end..end + 3, 1);
        assert!(log.read(end + 3, end + 10, 1).unwrap().is_empty());
        end += 10;
    }
    wait_until_durable(&log);
    for start in (0..end).step_by(10) {
        check(&log, start..start + 3, 1);
    }
}

#[test]
fn groups_are_those_with_entries_a_floor_or_a_committed_index() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    for group in [1, 2, 4, 16] {
        save_vote(&log(&store, group), "vote").unwrap();
    }
    log(&store, 4).save_tombstone(Bytes::from("left"));
    append(&log(&store, 2), 0..1).unwrap();
    log(&store, 3).purge(7, Bytes::new()).unwrap();
    append(&log(&store, 16), 0..1).unwrap();
    append(&log(&store, 5), 0..1).unwrap();
    log(&store, 5).truncate_after(None).unwrap();
    wait_until_durable(&log(&store, 5));
    let held = [2, 3, 16];
    assert_eq!(store.groups().unwrap(), held.map(GroupId));
    for group in 0..17 {
        assert_eq!(log(&store, group).is_empty(), !held.contains(&group));
    }
    store.close();
    let store = open(dir.path());
    assert_eq!(store.groups().unwrap(), held.map(GroupId));
    assert_eq!(log(&store, 4).tombstone(), Some(Bytes::from("left")));
}

#[test]
fn a_test_of_the_disk_changes_nothing_and_fails_on_a_closed_store() {
    let passes = |store: &Store| {
        let (sender, result) = std::sync::mpsc::channel();
        store.test_disk(Box::new(move |passed| sender.send(passed).unwrap()));
        result.recv_timeout(Duration::from_secs(30)).unwrap()
    };
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    append(&log(&store, 0), 0..5).unwrap();
    store.close();

    let store = open(dir.path());
    let before = crate::common::content(dir.path());
    // The watermark has two slots, and each test writes one.
    assert!(passes(&store) && passes(&store));
    let watermark = |files: Vec<(std::path::PathBuf, Vec<u8>)>| {
        let found = files.into_iter().find(|(path, _)| path.ends_with("synced"));
        found.unwrap().1
    };
    assert_eq!(watermark(crate::common::content(dir.path())), watermark(before));
    assert_eq!((store.stats().syncs, log(&store, 0).last_index()), (0, Some(4)));
    store.clone().close();
    assert!(!passes(&store));
}
