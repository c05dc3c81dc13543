//! The records of any scenario can be reverted, one at a time or all together. Replaying them gives
//! the same state at every prefix, also after encoding, after a snapshot and with another hash
//! seed.

use proptest::prelude::*;

use qiang_engine::change_set::{ChangeSet, ChangeSetId, ShardRecords};
use qiang_engine::executor::SingleThread;
use qiang_engine::replica::Applied;
use qiang_engine::shard::ApplyError;
use qiang_engine::{FlowRecord, Replica, Shard, ShardIndex, UnixMs};

use crate::scenario::{self, Listener};
use crate::support::{DrivenShard, create, grab};

/// Reverts every record right after it was applied and expects the state before it.
struct RevertChecker {
    before: Shard,
}

impl Listener for RevertChecker {
    fn on_record(&mut self, record: &FlowRecord, after: &Shard) {
        let mut reverted = after.clone();
        reverted.revert(record).unwrap_or_else(|error| panic!("{error}: {record:?}"));
        assert_eq!(reverted.digest(), self.before.digest(), "digest without {record:?}");
        assert!(reverted == self.before, "state without {record:?}");
        reverted.apply(record).unwrap();
        assert!(reverted == *after, "state with {record:?} once more");
        // Continue with the reverted state, so that later steps see its changed memory layout.
        self.before = reverted;
    }
}

/// A follower that receives encoded change sets of varying sizes and restarts occasionally.
struct Follower {
    replica: Replica,
    waiting: Vec<FlowRecord>,
    seq: u64,
    restarts: u64,
}

/// A change set part for the only shard.
fn of_one(records: Vec<FlowRecord>) -> ShardRecords {
    let shard_index = ShardIndex(0);
    ShardRecords { shard_index, records }
}

impl Follower {
    fn new() -> Self {
        let (waiting, seq, restarts) = (Vec::new(), 0, 0);
        Follower { replica: Replica::new(1, 99), waiting, seq, restarts }
    }

    fn apply_waiting(&mut self) {
        self.seq += 1;
        let change_set_id = ChangeSetId { write_session: 5, seq: self.seq };
        let change_set = ChangeSet {
            change_set_id,
            prev_id: self.replica.last_change_set,
            sections: vec![of_one(std::mem::take(&mut self.waiting))],
        };
        let bytes = change_set.encode();
        assert_eq!(
            ChangeSet::peek(&bytes).unwrap(),
            (change_set.change_set_id, change_set.prev_id)
        );
        let decoded = ChangeSet::decode(&bytes).unwrap();
        assert_eq!(decoded, change_set);
        assert_eq!(self.replica.apply_change_set(self.seq, &decoded).unwrap(), Applied::Effective);
    }

    fn restart(&mut self) {
        let mut saved = Vec::new();
        self.replica.save(&mut saved, &SingleThread).unwrap();
        self.restarts += 1;
        let loaded = Replica::load(&mut saved.as_slice(), self.restarts, &SingleThread).unwrap();
        assert!(loaded.shards().eq(self.replica.shards()), "a saved state is loaded as it was");
        assert_eq!(
            (loaded.last_change_set, &loaded.skipped_entries),
            (self.replica.last_change_set, &self.replica.skipped_entries)
        );
        self.replica = loaded;
    }
}

impl Listener for Follower {
    fn on_record(&mut self, record: &FlowRecord, after: &Shard) {
        self.waiting.push(record.clone());
        // The digest serves as a pseudo-random change set size of one to three records.
        if self.waiting.len() as u64 > after.digest() % 3 {
            self.apply_waiting();
            assert_eq!(
                self.replica.shard(ShardIndex(0)).digest(),
                after.digest(),
                "digest after {record:?}"
            );
            assert!(self.replica.shard(ShardIndex(0)) == after, "state after {record:?}");
        }
        if after.digest().is_multiple_of(7) {
            self.restart();
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, ..ProptestConfig::default() })]

    #[test]
    fn every_record_is_undone_exactly(steps in scenario::steps()) {
        scenario::run(&steps, None, &mut RevertChecker { before: Shard::new(3) });
    }

    #[test]
    fn all_records_are_undone_newest_first(steps in scenario::steps(), every in 1..20usize) {
        let DrivenShard { mut shard, records } = scenario::run(&steps, None, &mut ());
        // The states at some points of the scenario, oldest first.
        let mut replayed_shard = Shard::new(11);
        let mut marks = vec![(0, replayed_shard.clone())];
        for (position, record) in records.iter().enumerate() {
            replayed_shard.apply(record).unwrap();
            if (position + 1) % every == 0 {
                marks.push((position + 1, replayed_shard.clone()));
            }
        }
        prop_assert!(replayed_shard == shard);
        while let Some((position, expected)) = marks.pop() {
            for record in records[position..].iter().take(every).rev() {
                shard.revert(record).unwrap_or_else(|error| panic!("{error}: {record:?}"));
            }
            prop_assert!(shard == expected, "the state after {} records", position);
        }
        prop_assert_eq!(shard.digest(), 0);
        prop_assert_eq!(shard.order_count(), 0);
    }

    #[test]
    fn replaying_the_flows_gives_the_live_state_at_every_prefix(steps in scenario::steps()) {
        scenario::run(&steps, None, &mut Follower::new());
    }
}

fn two_grabs(first: usize) -> DrivenShard {
    let grabs =
        [grab("o-1", "alice", "1.2.3.4", &[("A", 1)]), grab("o-2", "bob", "1.2.3.4", &[("B", 2)])];
    let mut driven = DrivenShard::new(first as u64);
    driven.at(1_000, &create("A", 5)).unwrap();
    driven.at(1_000, &create("B", 5)).unwrap();
    for position in [first, 1 - first] {
        driven.at(2_000, &qiang_engine::Command::Grab(grabs[position].clone())).unwrap();
    }
    driven
}

#[test]
fn the_digest_depends_neither_on_order_nor_on_seed() {
    let (one, other) = (two_grabs(0), two_grabs(1));
    assert_eq!(one.shard.digest(), other.shard.digest());
    assert!(one.shard == other.shard);
}

#[test]
fn a_checkpoint_of_another_state_stops_the_replica() {
    let mut driven = two_grabs(0);
    let here = driven.shard.digest();
    let at = UnixMs(3_000);
    driven.shard.apply(&FlowRecord::Checkpoint { digest: here, at }).unwrap();
    let recorded = here ^ 1;
    let error = driven.shard.apply(&FlowRecord::Checkpoint { digest: recorded, at }).unwrap_err();
    assert_eq!(error, ApplyError::Diverged { here, recorded });
    assert!(error.to_string().contains("diverged"));
}

#[test]
fn a_change_set_that_does_not_follow_the_last_one_is_skipped() {
    let records = two_grabs(0).records;
    let change_set = |write_session, seq, prev_id, record: &FlowRecord| ChangeSet {
        change_set_id: ChangeSetId { write_session, seq },
        prev_id,
        sections: vec![of_one(vec![record.clone()])],
    };
    let mut replica = Replica::new(1, 0);
    let first = change_set(4, 1, ChangeSetId::default(), &records[0]);
    assert_eq!(replica.apply_change_set(1, &first).unwrap(), Applied::Effective);
    // Its predecessor (4, 2) was refused and never came into the log.
    let orphan = change_set(4, 3, ChangeSetId { write_session: 4, seq: 2 }, &records[1]);
    let before = replica.clone();
    assert_eq!(replica.apply_change_set(2, &orphan).unwrap(), Applied::Skipped);
    assert!(replica.shards().eq(before.shards()));
    let next = change_set(9, 1, first.change_set_id, &records[1]);
    assert_eq!(replica.apply_change_set(3, &next).unwrap(), Applied::Effective);
    assert_eq!((replica.last_change_set, replica.skipped_entries), (next.change_set_id, vec![2]));
}

#[test]
fn a_record_that_cannot_follow_the_state_is_an_error() {
    let DrivenShard { mut shard, records } = two_grabs(0);
    for record in &records {
        assert!(shard.apply(record).is_err(), "twice: {record:?}");
    }
    let mut empty = Shard::new(0);
    let grant = records.last().unwrap();
    assert!(matches!(empty.apply(grant), Err(ApplyError::NoPromotion(_))));
    assert!(matches!(empty.revert(grant), Err(ApplyError::NoOrder(_))));
}

#[test]
fn a_saved_state_that_was_cut_or_changed_does_not_load() {
    let mut driven = two_grabs(0);
    let order_id = crate::support::order_id("o-1");
    driven
        .at(
            2_500,
            &qiang_engine::Command::Confirm { order_id, promotion_hint: None, payment: None },
        )
        .unwrap();
    let mut replica = Replica::from_shards([driven.shard]);
    let mut saved = Vec::new();
    replica.save(&mut saved, &SingleThread).unwrap();
    for length in 0..saved.len() {
        assert!(
            Replica::load(&mut &saved[..length], 0, &SingleThread).is_err(),
            "cut to {length} bytes"
        );
    }
    // The storage crate checks the file's checksum. Here, any state that loads must at least be
    // consistent.
    let at = saved.windows(3).position(|bytes| bytes == b"o-2").unwrap();
    saved[at + 2] = b'9';
    assert!(Replica::load(&mut saved.as_slice(), 0, &SingleThread).is_err());
}

#[test]
fn many_promotions_with_all_their_skus_are_saved_and_loaded() {
    let mut driven = DrivenShard::new(0);
    let sku_ids: Vec<String> = (0..1024).map(|sku| format!("{sku:064}")).collect();
    let terms = qiang_engine::promotion::Terms { sku_ids, ..Default::default() };
    for number in 0..600 {
        let command = qiang_engine::Command::CreatePromotion {
            promotion_id: crate::support::promotion_id(&format!("p-{number}")),
            quantity: 1,
            terms: Box::new(terms.clone()),
        };
        driven.at(1_000, &command).unwrap();
    }
    let mut saved = Vec::new();
    let mut replica = Replica::from_shards([driven.shard]);
    replica.save(&mut saved, &SingleThread).unwrap();
    let loaded = Replica::load(&mut saved.as_slice(), 0, &SingleThread).unwrap();
    assert!(loaded.shards().eq(replica.shards()));
}
