//! Tests of building and repairing snapshots, and of the log truncation when one is installed.

use std::io::Read;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use openraft::entry::RaftEntry;
use openraft::storage::RaftStateMachine;
use qiang_engine::executor::SingleThread;
use qiang_engine::money::Revenue;
use qiang_engine::promotion::{Counters, Promotion, Terms};
use qiang_engine::{ChangeSet, ChangeSetId, FlowRecord, PromotionId, ShardIndex, UnixMs};
use qiang_storage::{GroupId, Store};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;

use super::*;
use crate::replication::group::groups::AliveGuard;
use crate::replication::group::site_gate::SiteGate;
use crate::replication::group::state_machine::{Machine, StateMachine, ToSequencer};
use crate::replication::log::log_store::encode_log_id;
use crate::replication::log::types::{Entry, Payload, encode_entry};
use crate::replication::mailbox::{LogEvent, Mailbox};
use crate::testing::{empty_store, log_id};

const GROUP: GroupId = GroupId(0);

/// A log of shards, and its snapshots.
struct LogWithSnapshots {
    log: GroupLog,
    snapshots: SnapshotDir,
    store: Store,
    _dir: TempDir,
}

impl LogWithSnapshots {
    fn new() -> Self {
        let (dir, store) = empty_store();
        LogWithSnapshots {
            log: store.log(GROUP).expect("a new log"),
            snapshots: store.snapshots(GROUP),
            store,
            _dir: dir,
        }
    }

    fn append(&self, range: Range<u64>) {
        let written = Box::new(|written: Result<(), _>| written.expect("it is taken"));
        self.log.append(range.start, range.map(entry).collect(), written);
    }

    fn committed(&self, index: u64) {
        self.log.save_committed(index, encode_log_id(&log_id(index)));
    }

    fn builder(&self, index: u64) -> SnapshotBuilder {
        SnapshotBuilder {
            executor: std::sync::Arc::new(SingleThread),
            log: self.log.clone(),
            snapshots: self.snapshots.clone(),
            last_log_id: Some(log_id(index)),
            is_written: false,
        }
    }

    fn build(&self, index: u64) -> Result<(), String> {
        let built = self.builder(index).build();
        built.map_err(|error| error.to_string())
    }

    /// How many promotions the snapshot of this index has.
    fn promotions(&self, index: u64) -> usize {
        let mut reader = self.snapshots.open(index).expect("a snapshot");
        let state = load(&mut reader, &SingleThread).expect("a state");
        state.shard(ShardIndex(0)).promotion_count()
    }
}

fn change_set_id(index: u64) -> ChangeSetId {
    ChangeSetId { write_session: 1, seq: index }
}

/// An entry that creates the promotion `P<index>`.
fn entry(index: u64) -> Bytes {
    entry_on(ShardIndex(0), index, index.checked_sub(1))
}

/// The same on any shard, with the change set of the entry `previous` as its predecessor.
fn entry_on(shard: ShardIndex, index: u64, previous: Option<u64>) -> Bytes {
    let terms = Arc::new(Terms::default());
    let promotion = Promotion {
        id: PromotionId::new(&format!("P{index}")).expect("an id"),
        terms: terms.clone(),
        created_terms: terms,
        counters: Counters::default(),
        stopped: false,
        closed: None,
        version: 1,
        created_at: UnixMs(index),
        revenue: Revenue::default(),
        called_off_at: None,
    };
    let record = FlowRecord::PromotionCreated { promotion: Box::new(promotion) };
    let before = previous.map_or(ChangeSetId::default(), change_set_id);
    let change_set = ChangeSet::of(change_set_id(index), before, &[(shard, record)]).encode();
    encode_entry(&Entry::new_normal(log_id(index), Payload(change_set)))
}

/// A log with one entry for each shard index. Replicas skip an entry if its flag is set.
fn log_on(shards: &[(u8, bool)]) -> LogWithSnapshots {
    let mut previous = None;
    let mut entries = Vec::new();
    for (index, &(shard, is_skipped)) in (0..).zip(shards) {
        let predecessor = if is_skipped { Some(u64::MAX) } else { previous.replace(index) };
        entries.push(entry_on(ShardIndex(shard), index, predecessor));
    }

    let test_log = LogWithSnapshots::new();
    let written = Box::new(|written: Result<(), _>| written.expect("it is taken"));
    test_log.log.append(0, entries, written);
    test_log
}

#[test]
fn passes_that_skip_entries_write_the_bytes_of_one_replay_of_all_shards() {
    for seed in 0..8 {
        let mut random = SmallRng::seed_from_u64(seed);
        let shards: Vec<_> =
            (0..80).map(|_| (random.random_range(0..16), random.random_bool(0.2))).collect();
        let test_log = log_on(&shards);

        let mut whole = ReplayState::new(16);
        replay(&mut whole, &test_log.log, 0, 79, &SingleThread).expect("all is there");
        let mut expected = Vec::new();
        whole.replica.save(&mut expected, &SingleThread).expect("it is in memory");

        // The second snapshot starts from the first.
        test_log.build(20).expect("all is there");
        test_log.build(79).expect("all is there");
        let mut written = Vec::new();
        let mut reader = test_log.snapshots.open(79).expect("a snapshot");
        reader.read_to_end(&mut written).expect("it is intact");
        assert!(written == expected, "seed {seed}");
    }
}

#[test]
fn a_later_pass_reads_only_the_entries_with_its_shards() {
    let mut shards = [(0, false); 40];
    shards[10] = (5, false);
    shards[12] = (6, false);
    shards[20] = (9, true);
    shards[30] = (5, false);
    let test_log = log_on(&shards);

    let mut spans = spans::PassSpans::default();
    let note = |replica: &Replica, change_sets: &[(u64, Bytes)]| spans.note(replica, change_sets);
    replay_observed(&mut ReplayState::new(16), &test_log.log, 0, 39, &SingleThread, note)
        .expect("all is there");

    let entries_of = |pass| spans.of(pass).iter().map(|span| (span.from, span.to)).collect();
    let entries: [Vec<_>; 3] = [1, 2, 3].map(entries_of);
    assert_eq!(entries, [vec![(10, 12), (30, 30)], vec![], vec![]]);
}

#[test]
fn a_log_with_deleted_flows_is_replayed_only_on_top_of_a_snapshot() {
    let test_log = LogWithSnapshots::new();
    test_log.append(0..10);
    test_log.committed(9);
    test_log.build(6).expect("all is there");
    let floor = test_log.log.purge(6, encode_log_id(&log_id(6)));
    floor.expect("it is taken");
    test_log.log.delete_below(5).expect("it is below the floor");
    test_log.build(8).expect("the snapshot has what is gone");
    assert_eq!(test_log.promotions(8), 9);

    for known in test_log.snapshots.list().expect("snapshots") {
        std::fs::remove_file(known.path).expect("a file");
    }
    let why = test_log.build(9).expect_err("half a log is no state");
    let told = "no intact snapshot covers log index 4";
    assert!(why.contains(told), "{why}");
    assert!(test_log.snapshots.list().expect("none").is_empty());
}

#[test]
fn a_stopping_node_abandons_its_snapshot_and_keeps_the_previous_one() {
    let test_log = LogWithSnapshots::new();
    test_log.append(0..10);
    test_log.committed(9);
    test_log.build(6).expect("all is there");
    test_log.store.clone().close();
    assert_eq!(test_log.build(9), Err("the node is stopping".to_owned()));
    assert_eq!(test_log.snapshots.list().expect("snapshots").len(), 1);
    assert_eq!(test_log.promotions(6), 7);
}

#[test]
fn a_damaged_snapshot_is_rebuilt_from_the_flows() {
    let test_log = LogWithSnapshots::new();
    test_log.append(0..10);
    test_log.committed(9);
    let none = test_log.builder(9).current().expect("it can be asked for");
    assert!(none.is_none(), "a log that lacks nothing needs none");

    test_log.build(6).expect("all is there");
    let floor = test_log.log.purge(6, encode_log_id(&log_id(6)));
    floor.expect("it is taken");
    for known in test_log.snapshots.list().expect("snapshots") {
        std::fs::rename(&known.path, known.path.with_extension("bad")).expect("a file");
    }
    let made = test_log.builder(9).current().expect("the flows are there");
    assert_eq!(made.expect("another").snapshot.index, 6);
    assert_eq!(test_log.promotions(6), 7);
}

#[tokio::test]
async fn installing_a_snapshot_first_removes_conflicting_entries() {
    let theirs = LogWithSnapshots::new();
    theirs.append(0..10);
    theirs.build(9).expect("all is there");
    let sent = theirs.snapshots.open(9).expect("a snapshot");
    let meta = read_meta(&sent).expect("a header");
    let file = SnapshotFile { index: 9, path: sent.path().to_owned() };
    // The last of these entries comes from a deposed leader and was never committed.
    let mine = LogWithSnapshots::new();
    mine.append(0..5);
    mine.committed(3);
    let mailbox = Mailbox::new();
    let growth = Arc::new(SnapshotGrowth::default());
    growth.on_applied(100);
    let to_sequencer = ToSequencer {
        node_id: 1,
        mailbox: mailbox.clone(),
        inherited_term: 0,
        growth: growth.clone(),
        sites: SiteGate::new(mailbox.clone(), Arc::default()).into(),
        memory: Arc::default(),
    };
    let mut machine = StateMachine {
        executor: std::sync::Arc::new(SingleThread),
        state: Machine::Sales(to_sequencer),
        log: mine.log.clone(),
        snapshots: mine.snapshots.clone(),
        applied: Some(log_id(3)),
        membership: StoredMembership::default(),
        alive_guard: AliveGuard::new().0,
    };
    let sequencer = async {
        while !matches!(mailbox.take_log(), Some(LogEvent::Unload { .. })) {
            assert!(mine.snapshots.list().expect("snapshots").is_empty());
            tokio::task::yield_now().await;
        }
    };
    let (installed, ()) = tokio::join!(machine.install_snapshot(&meta, file), sequencer);
    installed.expect("it is taken in");
    let log_event = mailbox.take_log();
    let Some(LogEvent::Snapshot { index: 9, replica }) = log_event else {
        panic!("the snapshot was not delivered");
    };
    let shards_bytes: u64 = replica.shards().map(|shard| shard.heap_bytes() as u64).sum();
    assert!(shards_bytes > 0);
    assert_eq!((growth.log_bytes(), growth.shards_bytes(shards_bytes + 7)), (0, 7));
    let left: Vec<u64> = mine.log.runs().into_iter().flatten().collect();
    assert_eq!(left, [0, 1, 2, 3]);
    let floor = mine.log.floor().map(|(floor, _)| floor);
    assert_eq!(floor, Some(9), "the log resumes here after a crash");
    assert_eq!(mine.promotions(9), 10);
}
