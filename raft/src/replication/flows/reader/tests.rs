//! Tests of reading one log: where a read continues and ends, and how gaps are reported.

use openraft::async_runtime::watch::WatchSender;
use openraft::entry::RaftEntry;
use qiang_engine::{ChangeSetId, TryId, UnixMs};
use qiang_storage::{GroupId, Store};
use tempfile::TempDir;

use super::*;
use crate::replication::clock::steady_time::EARLIEST;
use crate::replication::flows::cursor::{LAST, POSITION_BITS};
use crate::replication::flows::expiry_scan::ExpiryScan;
use crate::replication::log::log_store::encode_log_id;
use crate::replication::log::types::{Entry, Payload, encode_entry};
use crate::testing::{empty_store, log_id};

/// A log, and a reader of its only shard.
struct LogWithReader {
    reader: FlowReader,
    store: Store,
    _dir: TempDir,
}

impl LogWithReader {
    fn new() -> Self {
        let (dir, store) = empty_store();
        let log = store.log(GroupId(0)).expect("a new log");
        let group = crate::testing::shard_group();
        LogWithReader {
            reader: FlowReader { group: Arc::new(group), shard: ShardId(0), log, old: None },
            store,
            _dir: dir,
        }
    }

    /// Appends and applies an entry with `records` records of `nonces` nonces each.
    fn append(&self, index: u64, records: usize, nonces: usize) {
        self.append_at(index, UnixMs(1), records, nonces);
    }

    /// Like `append`, with the decision time `at`.
    fn append_at(&self, index: u64, at: UnixMs, records: usize, nonces: usize) {
        let record = FlowRecord::Forgotten {
            orders: Vec::new(),
            tries: vec![(TryId(u64::MAX), UnixMs(u64::MAX)); nonces],
            at,
        };
        let records = vec![(ShardIndex(0), record); records];
        let change_set_id = ChangeSetId { write_session: 1, seq: index };
        let change_set = ChangeSet::of(change_set_id, ChangeSetId::default(), &records).encode();
        let entry = Entry::new_normal(log_id(index), Payload(change_set));
        let written = Box::new(|written: Result<(), _>| written.expect("the write succeeds"));
        self.reader.log.append(index, vec![encode_entry(&entry)], written);
        self.reader.log.save_committed(index, encode_log_id(&log_id(index)));
        self.applied(index);
    }

    fn applied(&self, index: u64) {
        let applied = &self.reader.group.applied;
        applied.send_if_modified(|shown| std::mem::replace(shown, index) != index);
    }

    /// Simulates a snapshot that replaces all entries up to `index`.
    fn skip_to(&self, index: u64) {
        let purged = self.reader.log.purge(index, encode_log_id(&log_id(index)));
        purged.expect("the write succeeds");
        self.applied(index);
    }

    /// Returns the cursors as (entry, position), and the gap.
    fn read(&self, after: u64, limit: usize) -> (Vec<(u64, u64)>, Option<u64>) {
        let page = self.reader.scan(Page::default(), after, limit, |_| true);
        let page = page.expect("flows");
        let place = |flow: &Flow| (flow.index, flow.cursor & LAST);
        (page.flows.iter().map(place).collect(), page.gap)
    }
}

fn cursor(index: u64, position: u64) -> u64 {
    index << POSITION_BITS | position
}

#[test]
fn a_read_resumes_within_an_entry_and_after_it() {
    let test_log = LogWithReader::new();
    test_log.append(1, 2, 0);
    test_log.append(2, 1, 0);
    let all = vec![(1, 0), (1, LAST), (2, LAST)];
    assert_eq!(test_log.read(before(1), 10), (all.clone(), None));
    assert_eq!(test_log.read(before(1), 1), (all[..1].to_vec(), None));
    assert_eq!(test_log.read(cursor(1, 0), 10), (all[1..].to_vec(), None));
    assert_eq!(test_log.read(cursor(1, LAST), 10), (all[2..].to_vec(), None));
    assert_eq!(test_log.read(cursor(2, LAST), 10), (vec![], None));
    let just_below = cursor(1, LAST - 1);
    assert_eq!(test_log.read(just_below, 10), (all[1..].to_vec(), None));
    // Older cursors used the last record's actual position.
    assert_eq!(test_log.read(cursor(1, 1), 10), (all[2..].to_vec(), None));
    assert_eq!(test_log.read(cursor(2, 0), 10), (vec![], None));
    assert_eq!(test_log.read(u64::MAX, 10), (vec![], None));
    assert_eq!(test_log.read(cursor(0, 7), 10), (all, None));
}

#[test]
fn a_read_reports_a_gap_that_it_ends_at_or_starts_in() {
    let test_log = LogWithReader::new();
    test_log.append(1, 1, 0);
    test_log.append(2, 1, 0);
    test_log.skip_to(4);
    let both = vec![(1, LAST), (2, LAST)];
    assert_eq!(test_log.read(before(1), 10), (both.clone(), Some(3)));
    test_log.append(5, 1, 0);
    assert_eq!(test_log.read(before(1), 10), (both.clone(), Some(3)));
    assert_eq!(test_log.read(before(1), 2), (both.clone(), None));
    assert_eq!(test_log.read(cursor(2, 0), 10), (vec![], Some(3)));
    assert_eq!(test_log.read(cursor(3, 7), 10), (vec![], Some(3)));
    assert_eq!(test_log.read(before(5), 10), (vec![(5, LAST)], None));
    let goes_on = |after| test_log.reader.has_entry_after(after).expect("known");
    assert!(goes_on(before(1)) && goes_on(cursor(2, 0)) && goes_on(before(5)));
    assert!(goes_on(cursor(5, 0)), "what comes next will be here");
    assert!(!goes_on(before(3)) && !goes_on(cursor(4, 0)));
    assert!(!goes_on(before(6)), "others may be further");
}

#[test]
fn entries_that_are_not_applied_yet_count_as_possibly_available() {
    let test_log = LogWithReader::new();
    test_log.append(1, 1, 0);
    test_log.append(2, 1, 0);
    test_log.skip_to(4);
    test_log.append(5, 1, 0);
    test_log.applied(0);
    for (after, is_here) in [
        (before(1), true),
        (cursor(1, 0), true),
        (cursor(2, 0), true),
        (before(3), false),
        (before(5), true),
        (before(6), false),
    ] {
        let goes_on = test_log.reader.has_entry_after(after);
        assert_eq!(goes_on, Ok(false), "nothing is applied: {after}");
        assert_eq!(test_log.reader.may_have_after(after), is_here, "{after}");
    }
}

#[test]
fn a_read_before_the_start_of_the_log_reports_the_oldest_cursor() {
    let test_log = LogWithReader::new();
    test_log.skip_to(7);
    let forgotten = |after| test_log.reader.scan(Page::default(), after, 10, |_| true);
    let oldest = before(8);
    assert_eq!(forgotten(before(1)), Err(FlowError::Forgotten { oldest }));
    assert_eq!(test_log.read(oldest, 10), (vec![], None), "at its end");
    let part_of_an_entry = forgotten(cursor(7, 3));
    assert_eq!(part_of_an_entry, Err(FlowError::Forgotten { oldest }));
    assert_eq!(test_log.reader.has_entry_after(oldest), Ok(true));
    assert_eq!(test_log.reader.has_entry_after(cursor(8, 0)), Ok(true));
    assert_eq!(test_log.reader.has_entry_after(cursor(9, 0)), Ok(false));
    test_log.append(8, 1, 0);
    assert_eq!(forgotten(before(1)), Err(FlowError::Forgotten { oldest }));
    let whole_entry = forgotten(before(7));
    assert_eq!(whole_entry, Err(FlowError::Forgotten { oldest }));
    let part_of_an_entry = forgotten(cursor(7, 3));
    assert_eq!(part_of_an_entry, Err(FlowError::Forgotten { oldest }));
    assert_eq!(test_log.read(oldest, 10), (vec![(8, LAST)], None));
}

#[test]
fn the_oldest_cursor_is_reported_after_retention_has_passed_the_legacy_logs() {
    let mut test_log = LogWithReader::new();
    let log = test_log.store.log(GroupId(1)).expect("a new log");
    // No-op entries have no timestamp, so retention never deletes them.
    let blanks = [1, 2].map(|index| encode_entry(&Entry::new_blank(log_id(index))));
    let written = Box::new(|written: Result<(), _>| written.expect("the write succeeds"));
    log.append(1, blanks.to_vec(), written);
    test_log.reader.old = Some(LegacyShardLog {
        log,
        shards: 1,
        shard_index: ShardIndex(0),
        last_index: 2,
        next_index: 6,
        skipped_entries: Vec::new(),
    });
    test_log.skip_to(7);
    test_log.append(8, 1, 0);
    assert_eq!(test_log.read(before(1), 10), (vec![], Some(6)));
    let oldest = before(8);
    let forgotten = Err(FlowError::Forgotten { oldest });
    assert_eq!(test_log.reader.start(before(6)), forgotten);
    assert_eq!(test_log.reader.start(cursor(2, LAST)), forgotten);
    assert_eq!(test_log.read(oldest, 10), (vec![(8, LAST)], None));
}

#[test]
fn large_records_are_returned_in_pages_that_fit_a_message() {
    let test_log = LogWithReader::new();
    // Each entry is slightly more than 1/8 MiB.
    for index in 1..=12 {
        test_log.append(index, 1, 7_500);
    }
    let (first, gap) = test_log.read(before(1), 10_000);
    assert_eq!((first.len(), gap), (8, None));
    let (rest, gap) = test_log.read(cursor(8, 0), 10_000);
    assert_eq!((rest.len(), gap), (4, None));
}

#[test]
fn a_scan_that_matches_nothing_ends_at_its_limit_and_is_resumed_without_a_loss() {
    let test_log = LogWithReader::new();
    // Each entry is slightly less than 4 MiB.
    for index in 1..=18 {
        test_log.append(index, 1, 220_000);
    }
    test_log.append_at(19, UnixMs(2), 1, 0);
    let examined = std::cell::Cell::new(0);
    let scan = |after| {
        let wanted = |record: &FlowRecord| {
            examined.set(examined.get() + 1);
            record.at() == UnixMs(2)
        };
        let page = test_log.reader.scan(Page::default(), after, 10, wanted);
        page.expect("flows")
    };
    let first = scan(before(1));
    assert_eq!((first.flows.len(), examined.get()), (0, 17));
    assert_eq!(first.scanned_to, Some(before(18)));
    let rest = scan(before(18));
    assert_eq!((rest.flows[0].index, rest.scanned_to), (19, None));
    assert_eq!(examined.get(), 19);
}

#[test]
fn combining_two_errors_keeps_the_more_informative_one() {
    let forgotten = |oldest| FlowError::Forgotten { oldest };
    let damaged = || FlowError::Storage("damaged".to_owned());
    assert_eq!(forgotten(2).or(forgotten(1)), forgotten(1));
    assert_eq!(FlowError::Unavailable.or(forgotten(1)), forgotten(1));
    assert_eq!(forgotten(1).or(FlowError::Unavailable), forgotten(1));
    assert_eq!(FlowError::Unavailable.or(damaged()), damaged());
    assert_eq!(damaged().or(FlowError::Unavailable), damaged());
    assert_eq!(damaged().or(forgotten(1)), damaged());
    assert_eq!(forgotten(1).or(damaged()), damaged());

    let unasked = |oldest| FlowError::NodeUnreachable { node: 3, oldest };
    assert_eq!(FlowError::Unavailable.or(unasked(None)), unasked(None));
    assert_eq!(unasked(None).or(FlowError::Unavailable), unasked(None));
    assert_eq!(forgotten(2).or(unasked(None)), unasked(Some(2)));
    assert_eq!(unasked(Some(2)).or(forgotten(1)), unasked(Some(1)));
    assert_eq!(unasked(Some(1)).or(forgotten(2)), unasked(Some(1)));
}

/// A timestamp after `EARLIEST`.
fn later(ms: u64) -> UnixMs {
    EARLIEST.plus_ms(ms)
}

#[test]
fn no_entry_expires_after_an_unexpired_one_despite_wrong_clocks() {
    let end_of = |times: &[u64]| {
        let test_log = LogWithReader::new();
        for (index, at) in (1..).zip(times) {
            let at = if *at == 0 { UnixMs(0) } else { later(*at) };
            test_log.append_at(index, at, 1, 0);
        }
        let (time, now) = (later(100), later(200));
        ExpiryScan::default().scan(&test_log.reader.log, time, now, times.len() as u64 + 1)
    };
    assert_eq!(end_of(&[50, 60, 150, 160]), Some(3));
    assert_eq!(end_of(&[150, 160, 50, 170]), None, "a clock was behind");
    assert_eq!(end_of(&[50, 900, 60, 150]), Some(4), "a clock was ahead");
    assert_eq!(end_of(&[900, 900, 900]), None, "nothing is known to be old");
    assert_eq!(end_of(&[50, 60]), Some(3));
    assert_eq!(end_of(&[0, 0, 150]), None, "a clock was not set yet");
    assert_eq!(end_of(&[0, 50, 150]), Some(3));
}

#[test]
fn entries_dated_in_the_future_are_scanned_only_once() {
    let test_log = LogWithReader::new();
    let (ahead, entries) = (later(900), 12);
    for index in 1..=entries {
        // Each entry is 4 MB.
        test_log.append_at(index, ahead, 1, 220_000);
    }
    test_log.append_at(entries + 1, later(50), 1, 0);
    let (mut old, mut scans) = (ExpiryScan::default(), 0);
    let mut scan = || old.scan(&test_log.reader.log, later(100), later(200), entries + 2);
    while scan().is_none() {
        scans += 1;
        assert!(scans < 10, "the scan makes progress");
    }
    assert!(scans > 0, "it takes more than one scan");
}

#[test]
fn an_entry_dated_slightly_in_the_future_expires_eventually() {
    let test_log = LogWithReader::new();
    test_log.append_at(1, later(201), 1, 0);
    let (mut old, log) = (ExpiryScan::default(), &test_log.reader.log);
    assert_eq!(old.scan(log, later(100), later(200), 2), None);
    assert_eq!(old.scan(log, later(150), later(250), 2), None);
    assert_eq!(old.scan(log, later(202), later(302), 2), Some(2));
}

#[test]
fn a_scan_that_stops_before_a_gap_resumes_where_it_stopped() {
    let test_log = LogWithReader::new();
    test_log.append_at(1, later(50), 1, 0);
    test_log.append_at(2, later(50), 1, 0);
    test_log.skip_to(4);
    test_log.append_at(5, later(150), 1, 0);
    let mut old = ExpiryScan::default();
    let mut scan = |to| old.scan(&test_log.reader.log, later(100), later(200), to);
    assert_eq!((scan(2), scan(6)), (Some(2), Some(3)));
}
