//! Model-based tests. Random operations run against the store and against a simple in-memory model.
//! The two must agree after every operation and every reopening.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use proptest::prelude::*;
use qiang_storage::{Bytes, GroupLog, SimulatedDisk, Store};

use crate::common::{DEADLINE, completion_channel, identity, log, open, small};

pub const GROUPS: u16 = 3;

#[derive(Debug, Clone)]
pub enum LogOp {
    Append {
        group: u16,
        lengths: Vec<u16>,
    },
    Truncate {
        group: u16,
        back: u64,
    },
    Purge {
        group: u16,
        back: u64,
    },
    PurgeBeyond {
        group: u16,
        ahead: u64,
    },
    PrepareForSnapshot {
        group: u16,
        ahead: u64,
    },
    ResumeAfterSnapshot {
        group: u16,
        ahead: u64,
    },
    /// Backfills part of a gap.
    Fill {
        group: u16,
        at: prop::sample::Index,
        length: u64,
    },
    Delete {
        group: u16,
        back: u64,
    },
    Vote {
        group: u16,
        vote: u32,
    },
    Commit {
        group: u16,
        back: u64,
    },
    Read {
        group: u16,
        from: u64,
        length: u64,
        bytes_max: usize,
    },
    Reopen,
}

pub fn step() -> impl Strategy<Value = LogOp> {
    let group = 0..GROUPS;
    prop_oneof![
        8 => (group.clone(), prop::collection::vec(0..3000_u16, 1..8)).prop_map(|(group, lengths)| LogOp::Append { group, lengths }),
        2 => (group.clone(), 0..12_u64).prop_map(|(group, back)| LogOp::Truncate { group, back }),
        2 => (group.clone(), 0..20_u64).prop_map(|(group, back)| LogOp::Purge { group, back }),
        1 => (group.clone(), 1..20_u64).prop_map(|(group, ahead)| LogOp::PurgeBeyond { group, ahead }),
        1 => (group.clone(), 0..8_u64).prop_map(|(group, ahead)| LogOp::PrepareForSnapshot { group, ahead }),
        1 => (group.clone(), 0..8_u64).prop_map(|(group, ahead)| LogOp::ResumeAfterSnapshot { group, ahead }),
        2 => (group.clone(), any::<prop::sample::Index>(), 1..12_u64)
            .prop_map(|(group, at, length)| LogOp::Fill { group, at, length }),
        2 => (group.clone(), 0..20_u64).prop_map(|(group, back)| LogOp::Delete { group, back }),
        1 => (group.clone(), any::<u32>()).prop_map(|(group, vote)| LogOp::Vote { group, vote }),
        2 => (group.clone(), 0..6_u64).prop_map(|(group, back)| LogOp::Commit { group, back }),
        4 => (group, 0..150_u64, 0..100_u64, 0..20_000_usize)
            .prop_map(|(group, from, length, bytes_max)| LogOp::Read { group, from, length, bytes_max }),
        1 => Just(LogOp::Reopen),
    ]
}

/// Picks the last index of a snapshot for a log that ends at `end`. About half of the time, the log
/// already contains that index.
pub fn snapshot_at(end: u64, ahead: u64) -> u64 {
    (end + ahead).saturating_sub(4)
}

fn marker(through: u64) -> Bytes {
    Bytes::from(format!("m{through}"))
}

fn steps() -> impl Strategy<Value = Vec<LogOp>> {
    prop::collection::vec(step(), 1..120)
}

/// A naive model of one group's log.
#[derive(Debug, Default, Clone, PartialEq)]
pub struct Model {
    entries: BTreeMap<u64, Bytes>,
    /// The indexes in gaps: skipped by a snapshot, and neither backfilled nor passed by retention.
    missing: BTreeSet<u64>,
    floor: Option<u64>,
    pub end: u64,
    vote: Option<Bytes>,
    pub committed: Option<u64>,
}

impl Model {
    fn raft_first(&self) -> u64 {
        self.floor.map_or(0, |floor| floor + 1)
    }

    fn last(&self) -> Option<u64> {
        self.entries.range(self.raft_first()..).next_back().map(|(index, _)| *index)
    }

    fn runs(&self) -> Vec<Range<u64>> {
        runs_of(self.entries.keys())
    }

    /// Picks a range to backfill. It starts at a missing index and has up to `length` entries
    /// within that gap.
    pub fn fillable(&self, at: prop::sample::Index, length: u64) -> Range<u64> {
        let Some(first) = self.missing.iter().nth(at.index(self.missing.len().max(1))) else {
            return 0..0;
        };
        let gaps = runs_of(&self.missing);
        let gap = gaps.iter().find(|gap| gap.contains(first)).unwrap();
        *first..(first + length).min(gap.end)
    }
}

/// Groups ascending indexes into contiguous ranges.
fn runs_of<'a>(indexes: impl IntoIterator<Item = &'a u64>) -> Vec<Range<u64>> {
    let mut runs: Vec<Range<u64>> = Vec::new();
    for index in indexes {
        match runs.last_mut().filter(|run| run.end == *index) {
            Some(run) => run.end += 1,
            None => runs.push(*index..index + 1),
        }
    }
    runs
}

/// A store and the model of its expected content.
pub struct ModelledStore {
    pub store: Option<Store>,
    dir: tempfile::TempDir,
    /// The disk, if it is a simulated one.
    disk: Option<SimulatedDisk>,
    pub models: Vec<Model>,
    /// The number of entries submitted. It makes every entry's content unique.
    pub written: u64,
    /// The number of the last entry whose callback ran.
    pub acknowledged: Arc<AtomicU64>,
    /// Whether to wait for about half of the appends. The others stay in flight during the next
    /// steps.
    pub waits: bool,
}

impl ModelledStore {
    pub fn new(disk: Option<SimulatedDisk>) -> Self {
        // Other tests cover power failures, so a tmpfs is good enough here, if there is one.
        let memory = std::path::Path::new("/dev/shm");
        let dir = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() }
            .unwrap();
        let mut pair = Self {
            store: None,
            dir,
            disk,
            models: vec![Model::default(); GROUPS.into()],
            written: 0,
            acknowledged: Arc::default(),
            waits: true,
        };
        pair.open();
        pair
    }

    /// Opens or reopens the store.
    pub fn open(&mut self) {
        self.store = None;
        self.store = Some(match &self.disk {
            None => open(self.dir.path()),
            Some(disk) => {
                Store::open_simulated(self.dir.path(), disk, &identity(), &small()).unwrap()
            }
        });
    }

    pub fn log(&self, group: u16) -> GroupLog {
        log(self.store.as_ref().unwrap(), group)
    }

    /// Models installing a snapshot beyond the end of the log. Uncommitted entries are removed.
    fn resume_after(&mut self, group: u16, through: u64) {
        let model = &mut self.models[usize::from(group)];
        let kept_end = model.raft_first().max(model.committed.map_or(0, |committed| committed + 1));
        model.entries.retain(|index, _| *index < kept_end);
        model.missing.extend(kept_end.min(model.end)..=through);
        model.floor = Some(through);
        model.end = through + 1;
    }

    pub fn run(&mut self, step: &LogOp) {
        match *step {
            LogOp::Append { group, ref lengths } => self.append(group, lengths),
            LogOp::Truncate { group, back } => {
                let model = &mut self.models[usize::from(group)];
                // Raft never truncates committed entries.
                let lowest =
                    model.raft_first().max(model.committed.map_or(0, |committed| committed + 1));
                let kept_end = model.end.saturating_sub(back).max(lowest).min(model.end);
                model.entries.retain(|index, _| *index < kept_end);
                model.end = kept_end;
                self.log(group).truncate_after(kept_end.checked_sub(1)).unwrap();
            }
            LogOp::Purge { group, back } => {
                let model = &mut self.models[usize::from(group)];
                let Some(through) = model.end.checked_sub(back + 1) else {
                    return;
                };
                if model.floor.is_none_or(|floor| floor < through) {
                    model.floor = Some(through);
                }
                self.log(group).purge(through, marker(through)).unwrap();
            }
            LogOp::PurgeBeyond { group, ahead } => {
                let through = self.models[usize::from(group)].end + ahead;
                let log = self.log(group);
                log.purge(through, marker(through)).unwrap();
                self.resume_after(group, through);
                self.models[usize::from(group)].committed = Some(through);
                log.save_committed(through, Bytes::from("c"));
            }
            LogOp::ResumeAfterSnapshot { group, ahead } => {
                let end = self.models[usize::from(group)].end;
                let through = snapshot_at(end, ahead);
                let log = self.log(group);
                log.resume_after_snapshot(through, marker(through)).unwrap();
                if end <= through {
                    self.resume_after(group, through);
                }
            }
            LogOp::PrepareForSnapshot { group, ahead } => {
                let model = &mut self.models[usize::from(group)];
                let through = snapshot_at(model.end, ahead);
                if model.end <= through {
                    let kept_end = model
                        .raft_first()
                        .max(model.committed.map_or(0, |committed| committed + 1))
                        .min(model.end);
                    model.entries.retain(|index, _| *index < kept_end);
                    model.end = kept_end;
                }
                self.log(group).prepare_for_snapshot(through).unwrap();
            }
            LogOp::Delete { group, back } => {
                let model = &mut self.models[usize::from(group)];
                let below = model.raft_first().saturating_sub(back);
                // A gap before the first entry is kept unless retention also deletes that entry.
                if model.entries.keys().next().is_some_and(|first| *first < below) {
                    model.missing.retain(|index| *index >= below);
                }
                model.entries.retain(|index, _| *index >= below);
                self.log(group).delete_below(below).unwrap();
            }
            LogOp::Fill { group, at, length } => {
                let filled = self.models[usize::from(group)].fillable(at, length);
                let values: Vec<Bytes> = filled.clone().map(|_| self.value(20)).collect();
                let model = &mut self.models[usize::from(group)];
                model.missing.retain(|index| !filled.contains(index));
                let entries = filled.clone().zip(values.iter().cloned());
                model.entries.extend(entries);
                self.log(group).fill(filled.start, values).unwrap();
            }
            LogOp::Vote { group, vote } => {
                let vote = Bytes::from(vote.to_string());
                self.models[usize::from(group)].vote = Some(vote.clone());
                self.log(group).save_vote(vote, Box::new(|result| result.unwrap()));
            }
            LogOp::Commit { group, back } => {
                let model = &mut self.models[usize::from(group)];
                let Some(index) = model.end.checked_sub(back + 1) else {
                    return;
                };
                if model.committed.is_none_or(|committed| committed < index) {
                    model.committed = Some(index);
                    self.log(group).save_committed(index, Bytes::from("c"));
                }
            }
            LogOp::Read { group, from, length, bytes_max } => {
                self.read(group, from, from + length, bytes_max);
            }
            LogOp::Reopen => {
                self.store.take().unwrap().close();
                self.open();
            }
        }
    }

    /// A unique value that is slightly longer than `length`.
    fn value(&mut self, length: u16) -> Bytes {
        self.written += 1;
        let mut value = self.written.to_string().into_bytes();
        value.resize(value.len() + usize::from(length), b'.');
        Bytes::from(value)
    }

    fn append(&mut self, group: u16, lengths: &[u16]) {
        let values = lengths.iter().map(|length| self.value(*length));
        let values: Vec<Bytes> = values.collect();
        let model = &mut self.models[usize::from(group)];
        let first = model.end;
        model.entries.extend((first..).zip(values.iter().cloned()));
        model.end += values.len() as u64;
        let (done, completion) = completion_channel();
        let is_awaited = self.waits && self.written.is_multiple_of(2);
        let done = if is_awaited {
            done
        } else {
            let (acknowledged, number) = (self.acknowledged.clone(), self.written);
            Box::new(move |result: Result<(), _>| {
                result.unwrap();
                acknowledged.store(number, Ordering::Relaxed);
            })
        };
        self.log(group).append(first, values, done);
        if is_awaited {
            if self.disk.is_some() {
                let store = self.store.as_ref().unwrap();
                while let Some(batch) = store.simulated_write() {
                    store.simulated_sync(&batch);
                }
            }
            completion.recv_timeout(DEADLINE).unwrap().unwrap();
        }
    }

    fn read(&self, group: u16, from: u64, to: u64, bytes_max: usize) {
        let found = self.log(group).read(from, to, bytes_max).unwrap();
        let model = &self.models[usize::from(group)];
        let run: Vec<_> =
            (from..to).map_while(|index| model.entries.get(&index).cloned()).collect();
        assert!(run.starts_with(&found), "{found:?} is not a prefix of {run:?}");
        assert_eq!(found.is_empty(), run.is_empty());
        assert!(found.len() <= 1 || found.iter().map(Bytes::len).sum::<usize>() <= bytes_max);
    }

    pub fn check(&self) {
        for (group, model) in (0..).zip(&self.models) {
            let log = self.log(group);
            assert_eq!(log.first_index(), model.entries.keys().next().copied(), "first of {group}");
            assert_eq!(log.last_index(), model.last(), "last of {group}");
            assert_eq!(log.floor().map(|floor| floor.0), model.floor, "floor of {group}");
            assert_eq!(log.runs(), model.runs(), "runs of {group}");
            assert_eq!(log.gaps(), runs_of(&model.missing), "gaps of {group}");
            assert_eq!(log.vote(), model.vote, "vote of {group}");
            assert_eq!(
                log.committed().map(|committed| committed.0),
                model.committed,
                "committed of {group}"
            );
        }
    }

    pub fn check_content(&self) {
        for (group, model) in (0..).zip(&self.models) {
            for run in model.runs() {
                let mut at = run.start;
                while at < run.end {
                    for entry in self.log(group).read(at, run.end, 7000).unwrap() {
                        assert_eq!(entry, model.entries[&at], "group {group} index {at}");
                        at += 1;
                    }
                }
            }
        }
    }
}

fn run_and_compare(mut pair: ModelledStore, steps: &[LogOp]) {
    for step in steps {
        pair.run(step);
        pair.check();
    }
    pair.check_content();
    pair.run(&LogOp::Reopen);
    pair.check();
    pair.check_content();
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_store_does_what_the_model_does(steps in steps()) {
        run_and_compare(ModelledStore::new(None), &steps);
    }

    #[test]
    fn the_simulated_store_does_what_the_model_does(steps in steps()) {
        run_and_compare(ModelledStore::new(Some(SimulatedDisk::new())), &steps);
    }
}
