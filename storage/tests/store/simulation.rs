//! The simulated disk: what survives a power failure, and that a process has no effect after it has
//! ended.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use proptest::prelude::*;
use qiang_storage::{
    Bytes, GroupId, GroupLog, OpenError, Options, SimulatedDisk, Store, WriteCallback, WriteError,
    WrittenBatch,
};

use crate::common::{check, identity, log, small, values};
use crate::model::{GROUPS, LogOp, Model, ModelledStore, snapshot_at, step};

fn open(dir: &Path, disk: &SimulatedDisk) -> Store {
    Store::open_simulated(dir, disk, &identity(), &small()).unwrap()
}

/// Records callbacks in the order in which they run.
#[derive(Clone, Default)]
struct Callbacks(Arc<Mutex<Vec<Callback>>>);

type Callback = (&'static str, Result<(), WriteError>);

impl Callbacks {
    fn named(&self, name: &'static str) -> WriteCallback {
        let callbacks = self.0.clone();
        Box::new(move |result| callbacks.lock().unwrap().push((name, result)))
    }

    /// The callbacks that ran since the last call.
    fn take(&self) -> Vec<Callback> {
        std::mem::take(&mut self.0.lock().unwrap())
    }

    /// Like `take`, but asserts that all of them succeeded.
    fn take_good(&self) -> Vec<&'static str> {
        let callbacks = self.take();
        callbacks.into_iter().map(|(name, result)| result.map(|()| name).unwrap()).collect()
    }
}

fn append(log: &GroupLog, range: std::ops::Range<u64>, done: WriteCallback) {
    log.append(range.start, values(log.group().0, range), done);
}

fn write_and_sync(store: &Store) {
    while let Some(written) = store.simulated_write() {
        store.simulated_sync(&written);
    }
}

#[test]
fn writes_and_callbacks_happen_only_when_the_simulation_drives_them() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), &SimulatedDisk::new());
    let callbacks = Callbacks::default();
    let works = Arc::new(AtomicUsize::new(0));
    let counter = works.clone();
    store.on_simulated_work(Box::new(move || {
        counter.fetch_add(1, Ordering::Relaxed);
    }));
    assert!(store.simulated_write().is_none());
    let (first, second) = (log(&store, 1), log(&store, 2));
    append(&first, 0..3, callbacks.named("a"));
    append(&second, 0..3, callbacks.named("b"));
    first.save_vote(Bytes::from("v"), callbacks.named("vote"));
    assert_eq!(works.load(Ordering::Relaxed), 3);
    let one = store.simulated_write().unwrap();
    assert!(one.awaits_sync() && store.simulated_write().is_none());
    append(&first, 3..4, callbacks.named("c"));
    let two = store.simulated_write().unwrap();
    append(&first, 4..5, callbacks.named("d"));
    let three_stores = store.simulated_write().unwrap();
    assert!(callbacks.take().is_empty());
    store.simulated_sync(&two);
    assert_eq!(callbacks.take_good(), ["a", "b", "vote", "c"]);
    store.simulated_sync(&one);
    assert!(callbacks.take().is_empty(), "already synced");
    store.simulated_sync(&three_stores);
    assert_eq!(callbacks.take_good(), ["d"]);
    assert_eq!(store.stats().entries, 8);

    first.save_committed(3, Bytes::from("c"));
    assert_eq!(works.load(Ordering::Relaxed), 6);
    let lazy = store.simulated_write().unwrap();
    assert!(!lazy.awaits_sync(), "a committed index needs no sync");
    assert!(store.simulated_write().is_none());
    append(&first, 5..5, callbacks.named("nothing"));
    assert!(!store.simulated_write().unwrap().awaits_sync());
    store.close();
    assert_eq!(callbacks.take_good(), ["nothing"]);
    append(&first, 5..6, callbacks.named("late"));
    assert_eq!(callbacks.take(), [("late", Err(WriteError::Closed))]);
}

#[test]
fn a_power_failure_leaves_what_was_synced_and_a_prefix_of_the_rest() {
    for keep in 0..4 {
        let dir = tempfile::tempdir().unwrap();
        let disk = SimulatedDisk::new();
        let store = open(dir.path(), &disk);
        let handle = log(&store, 1);
        append(&handle, 0..10, Box::new(|_| ()));
        store.simulated_sync(&store.simulated_write().unwrap());
        let mut written: Vec<WrittenBatch> = Vec::new();
        for batch in 1..4_u64 {
            append(&handle, batch * 10..batch * 10 + 10, Box::new(|_| ()));
            written.push(store.simulated_write().unwrap());
        }
        append(&handle, 40..50, Box::new(|_| ()));
        disk.crash(|unsynced| {
            assert_eq!(unsynced, 3);
            keep
        });
        let store = open(dir.path(), &disk);
        let end = 10 + 10 * keep as u64;
        assert_eq!(log(&store, 1).runs().last().unwrap().end, end);
        check(&log(&store, 1), 0..end, 100);
        // Opening made the recovered entries durable, so they survive another crash.
        disk.crash(|unsynced| unsynced);
        let store = open(dir.path(), &disk);
        assert_eq!(log(&store, 1).last_index(), Some(end - 1));
    }
}

#[test]
fn a_killed_process_loses_only_what_was_not_written() {
    let dir = tempfile::tempdir().unwrap();
    let disk = SimulatedDisk::new();
    let store = open(dir.path(), &disk);
    append(&log(&store, 1), 0..10, Box::new(|_| ()));
    store.simulated_write().unwrap();
    append(&log(&store, 1), 10..20, Box::new(|_| panic!("it was lost")));
    drop(store);
    let store = open(dir.path(), &disk);
    assert_eq!(log(&store, 1).last_index(), Some(9));
    append(&log(&store, 1), 10..20, Box::new(|_| ()));
    store.close();
    assert_eq!(log(&open(dir.path(), &disk), 1).last_index(), Some(19));
}

#[test]
fn an_ended_process_writes_nothing_and_gets_no_callbacks() {
    let dir = tempfile::tempdir().unwrap();
    let disk = SimulatedDisk::new();
    for by_crash in [true, false] {
        let old = open(dir.path(), &disk);
        let handle = log(&old, 1);
        let begin = handle.last_index().map_or(0, |last| last + 1);
        append(&handle, begin..begin + 5, Box::new(|_| ()));
        write_and_sync(&old);
        let never =
            || -> WriteCallback { Box::new(|_| panic!("a callback of a process that is gone")) };
        append(&handle, begin + 5..begin + 6, never());
        let written = old.simulated_write().unwrap();
        append(&handle, begin + 6..begin + 7, never());
        old.on_simulated_work(Box::new(|| panic!("the old store must get no more work")));
        if by_crash {
            disk.crash(|_| 0);
        }
        // The old handles still exist, but no longer lock the directory.
        let new = open(dir.path(), &disk);
        let end = begin + if by_crash { 5 } else { 6 };
        assert_eq!(log(&new, 1).last_index(), Some(end - 1));

        old.simulated_sync(&written);
        append(&handle, begin + 7..begin + 8, never());
        append(&handle, 1_000..1_001, never());
        handle.save_vote(Bytes::from("old"), never());
        handle.save_committed(begin, Bytes::from("old"));
        handle.truncate_after(begin).unwrap();
        assert_eq!(handle.resume_after_snapshot(5_000, Bytes::new()), Err(WriteError::Closed));
        assert!(old.simulated_write().is_none());
        new.simulated_sync(&written);
        old.close();
        drop(handle);
        drop(new);

        let store = open(dir.path(), &disk);
        let found = log(&store, 1);
        assert_eq!(found.last_index(), Some(end - 1));
        assert_eq!((found.vote(), found.committed()), (None, None));
        check(&found, 0..end, 1000);
    }
}

#[test]
fn a_full_disk_faults_the_store_and_loses_nothing_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let disk = SimulatedDisk::new();
    // The disk is full at the write in one case, and only at the sync in the other.
    for at_write in [true, false] {
        let store = open(dir.path(), &disk);
        let handle = log(&store, 1);
        handle.truncate_after(9).unwrap();
        let begin = handle.last_index().map_or(0, |last| last + 1);
        append(&handle, begin..10, Box::new(|result| result.unwrap()));
        write_and_sync(&store);
        let callbacks = Callbacks::default();
        append(&handle, 10..12, callbacks.named("a"));
        append(&handle, 12..14, callbacks.named("b"));
        disk.set_full(at_write);
        let written = store.simulated_write().unwrap();
        assert_eq!(written.awaits_sync(), !at_write);
        disk.set_full(true);
        assert!(callbacks.take().is_empty());
        assert_eq!(store.disk_free_bytes().unwrap(), 0);
        store.simulated_sync(&written);
        let reason = store.fault().unwrap();
        assert!(reason.contains("No space left on device"), "{reason}");
        let fault = Err(WriteError::Faulted { reason: reason.into(), must_keep_running: false });
        assert_eq!(callbacks.take(), [("a", fault.clone()), ("b", fault.clone())]);
        // Freeing space does not clear the fault.
        disk.set_full(false);
        append(&handle, 14..15, callbacks.named("c"));
        assert_eq!(callbacks.take(), [("c", fault.clone())]);
        assert_eq!(handle.resume_after_snapshot(5_000, Bytes::new()), fault);
        check(&handle, 0..14, 1000);
        drop((store, handle));
        disk.crash(|_| 0);
        let store = open(dir.path(), &disk);
        assert_eq!(log(&store, 1).last_index(), Some(9));
        assert_eq!(store.fault(), None);
    }
}

#[test]
fn calls_that_block_drive_the_simulation_themselves() {
    let dir = tempfile::tempdir().unwrap();
    let disk = SimulatedDisk::new();
    let store = open(dir.path(), &disk);
    let handle = log(&store, 1);
    let callbacks = Callbacks::default();
    append(&handle, 0..300, callbacks.named("a"));
    let written = store.simulated_write().unwrap();
    handle.purge(250, Bytes::from("m")).unwrap();
    append(&handle, 300..310, callbacks.named("b"));
    handle.delete_below(200).unwrap();
    assert_eq!(callbacks.take_good(), ["a", "b"]);
    store.simulated_sync(&written);
    disk.crash(|unsynced| {
        assert_eq!(unsynced, 0, "all of it was synced");
        0
    });
    let store = open(dir.path(), &disk);
    let handle = log(&store, 1);
    assert_eq!(handle.first_index(), Some(200));
    assert!(handle.read(199, 200, 0).unwrap().is_empty());
    check(&handle, 200..310, 1000);
    handle.resume_after_snapshot(400, Bytes::from("m")).unwrap();
    disk.crash(|_| 0);
    let floor = log(&open(dir.path(), &disk), 1).floor();
    assert_eq!(floor, Some((400, Bytes::from("m"))));
}

#[test]
fn a_directory_and_a_disk_that_do_not_belong_together() {
    let dir = tempfile::tempdir().unwrap();
    let disk = SimulatedDisk::new();
    drop(open(dir.path(), &disk));
    let blank = SimulatedDisk::new();
    let refused = Store::open_simulated(dir.path(), &blank, &identity(), &small()).err();
    assert!(matches!(refused, Some(OpenError::NoDatabase { .. })));
    let other = tempfile::tempdir().unwrap();
    let store = open(other.path(), &disk);
    assert!(store.groups().unwrap().is_empty(), "a new directory has a new database");
    let refused = Store::open_simulated(other.path(), &blank, &identity(), &small()).err();
    assert!(matches!(refused, Some(OpenError::InUse { .. })));
}

#[test]
fn a_batch_has_its_limit_and_a_committed_index_waits_for_its_entry() {
    let options = Options { batch_bytes_max: 100, ..small() };
    for batches in [1, 3, 10, usize::MAX] {
        let dir = tempfile::tempdir().unwrap();
        let disk = SimulatedDisk::new();
        let store = Store::open_simulated(dir.path(), &disk, &identity(), &options).unwrap();
        let handle = log(&store, 1);
        for index in 0..100 {
            append(&handle, index..index + 1, Box::new(|_| ()));
        }
        handle.save_committed(99, Bytes::from("c"));
        let written = std::iter::from_fn(|| store.simulated_write());
        for batch in written.take(batches) {
            store.simulated_sync(&batch);
        }
        disk.crash(|_| 0);
        let store = open(dir.path(), &disk);
        let handle = log(&store, 1);
        let last = handle.last_index().unwrap();
        assert_eq!(last == 99, batches == usize::MAX);
        assert_eq!(handle.committed().is_some(), batches == usize::MAX);
        check(&handle, 0..last + 1, 1000);
    }
}

#[test]
fn a_committed_index_waits_for_the_truncation_before_its_entry() {
    let dir = tempfile::tempdir().unwrap();
    let disk = SimulatedDisk::new();
    let options = Options { batch_bytes_max: 100, ..small() };
    let store = Store::open_simulated(dir.path(), &disk, &identity(), &options).unwrap();
    let (handle, other) = (log(&store, 1), log(&store, 2));
    append(&handle, 0..100, Box::new(|_| ()));
    while let Some(batch) = store.simulated_write() {
        store.simulated_sync(&batch);
    }
    // This fills the next batch, so that the following operations are not in it.
    append(&other, 0..100, Box::new(|_| ()));
    handle.truncate_after(49).unwrap();
    append(&handle, 50..70, Box::new(|_| ()));
    handle.save_committed(60, Bytes::from("c"));
    let batch = store.simulated_write().unwrap();
    store.simulated_sync(&batch);
    disk.crash(|_| 0);
    let handle = log(&open(dir.path(), &disk), 1);
    assert_eq!(handle.last_index(), Some(99), "nothing was truncated");
    assert_eq!(handle.committed(), None, "what is there is not committed");
}

#[test]
fn resuming_after_a_snapshot_is_durable_on_return() {
    let dir = tempfile::tempdir().unwrap();
    let disk = SimulatedDisk::new();
    let store = open(dir.path(), &disk);
    let handle = log(&store, 1);
    handle.resume_after_snapshot(9, Bytes::from("snapshot")).unwrap();
    disk.crash(|_| 0);
    let store = open(dir.path(), &disk);
    assert_eq!(store.groups().unwrap(), [GroupId(1)]);
    let floor = log(&store, 1).floor();
    assert_eq!(floor, Some((9, Bytes::from("snapshot"))));
}

#[derive(Debug, Clone)]
enum SimStep {
    /// An operation on the log, or a graceful restart.
    Do(LogOp),
    /// Writes all queued operations.
    Write,
    /// Syncs the chosen unsynced batch and all earlier ones.
    Sync(prop::sample::Index),
    /// A power failure that keeps the chosen number of unsynced batches.
    Crash(prop::sample::Index),
    /// The process is killed.
    Kill,
}

fn sim_steps() -> impl Strategy<Value = Vec<SimStep>> {
    let sim_step = prop_oneof![
        12 => step().prop_map(SimStep::Do),
        6 => Just(SimStep::Write),
        3 => any::<prop::sample::Index>().prop_map(SimStep::Sync),
        1 => any::<prop::sample::Index>().prop_map(SimStep::Crash),
        1 => Just(SimStep::Kill),
    ];
    prop::collection::vec(sim_step, 1..200)
}

/// The expected content of the store if it recovers up to a certain batch.
#[derive(Clone)]
struct ExpectedState {
    models: Vec<Model>,
    /// The number of entries submitted up to that batch.
    written: u64,
}

struct CrashSimulation {
    pair: ModelledStore,
    disk: SimulatedDisk,
    /// The state that survives any failure.
    durable: ExpectedState,
    /// The batches written after that state.
    unsynced: VecDeque<(WrittenBatch, ExpectedState)>,
}

impl CrashSimulation {
    fn new() -> Self {
        let disk = SimulatedDisk::new();
        let mut pair = ModelledStore::new(Some(disk.clone()));
        pair.waits = false;
        let durable = ExpectedState { models: vec![Model::default(); GROUPS.into()], written: 0 };
        Self { pair, disk, durable, unsynced: VecDeque::new() }
    }

    fn now(&self) -> ExpectedState {
        ExpectedState { models: self.pair.models.clone(), written: self.pair.written }
    }

    fn run(&mut self, sim_step: &SimStep) {
        match sim_step {
            SimStep::Do(step) => {
                let before = self.pair.models.clone();
                self.pair.run(step);
                let drives = match step {
                    LogOp::Reopen => true,
                    // These write nothing if there is nothing to delete or to backfill.
                    LogOp::Delete { .. } | LogOp::Fill { .. } => self.pair.models != before,
                    // These write nothing if the log already contains the snapshot's index.
                    LogOp::PrepareForSnapshot { group, ahead } => {
                        let end = before[usize::from(*group)].end;
                        end > 0 && end <= snapshot_at(end, *ahead)
                    }
                    LogOp::ResumeAfterSnapshot { group, ahead } => {
                        let end = before[usize::from(*group)].end;
                        end <= snapshot_at(end, *ahead)
                    }
                    _ => false,
                };
                if drives {
                    self.unsynced.clear();
                    self.durable = self.now();
                }
            }
            SimStep::Write => {
                if let Some(written) = self.pair.store.as_ref().unwrap().simulated_write() {
                    self.unsynced.push_back((written, self.now()));
                }
            }
            SimStep::Sync(which) => self.sync(*which),
            SimStep::Crash(kept) => {
                let kept = kept.index(self.unsynced.len() + 1);
                self.disk.crash(|unsynced| {
                    assert_eq!(unsynced, self.unsynced.len());
                    kept
                });
                self.recover(kept);
            }
            SimStep::Kill => self.recover(self.unsynced.len()),
        }
    }

    fn sync(&mut self, which: prop::sample::Index) {
        if self.unsynced.is_empty() {
            return;
        }
        let which = which.index(self.unsynced.len());
        let store = self.pair.store.as_ref().unwrap();
        store.simulated_sync(&self.unsynced[which].0);
        // A batch that no caller waits for becomes durable only with a later synced batch.
        let synced = self.unsynced.range(..=which);
        let last = synced.map(|(written, _)| written.awaits_sync()).rposition(|awaits| awaits);
        if let Some(last) = last {
            self.durable = self.unsynced[last].1.clone();
            self.unsynced.drain(..=last);
        }
    }

    /// Reopens the store after a failure that kept the first `kept` unsynced batches.
    fn recover(&mut self, kept: usize) {
        if let Some(last) = kept.checked_sub(1) {
            self.durable = self.unsynced[last].1.clone();
        }
        self.unsynced.clear();
        let acknowledged = self.pair.acknowledged.load(Ordering::Relaxed);
        assert!(
            acknowledged <= self.durable.written,
            "entry {acknowledged} was acknowledged, {} are durable",
            self.durable.written
        );
        self.pair.models = self.durable.models.clone();
        self.pair.open();
        self.pair.check_content();
        for (group, model) in (0..).zip(&self.pair.models) {
            let is_held =
                self.pair.store.as_ref().unwrap().groups().unwrap().contains(&GroupId(group));
            assert_eq!(is_held, !self.pair.log(group).is_empty(), "{model:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn after_any_failure_the_store_matches_the_surviving_batches(sim_steps in sim_steps()) {
        let mut simulation = CrashSimulation::new();
        for sim_step in &sim_steps {
            simulation.run(sim_step);
            simulation.pair.check();
        }
        simulation.run(&SimStep::Kill);
        simulation.pair.check();
    }
}
