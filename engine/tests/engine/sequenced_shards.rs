//! Shards that share a log: one sequencer orders their commands, and each shard reaches the same
//! state as it would with its own log.

use std::collections::BTreeMap;

use proptest::prelude::*;

use bytes::Bytes;
use qiang_engine::change_set::ChangeSet;
use qiang_engine::command::Code;
use qiang_engine::executor::SingleThread;
use qiang_engine::key_filter::KnownKeys;
use qiang_engine::limits::BATCH_TERMS_BYTES;
use qiang_engine::promotion::{Promotion, Terms};
use qiang_engine::replica::Head;
use qiang_engine::routing::{LogLayout, SHARDS};
use qiang_engine::shard::{ApplyError, DecisionContext, Retention};
use qiang_engine::{
    Command, FlowRecord, PromotionId, Replica, ShardId, ShardIndex, UnixMs, early_refusal,
};

use crate::driver::{Driver, reloaded};
use crate::support::{DrivenShard, create, grab, promotion_id};

const SHARED_BY: usize = 4;

/// The next event for the sequencer.
#[derive(Debug, Clone)]
enum Event {
    /// A batch of grabs, each as shard, buyer and quantity.
    Batch(Vec<(u8, u8, u32)>),
    /// A batch that stops or resumes a shard's promotion.
    Stop(u8, bool),
    /// The oldest proposal is committed.
    Commit,
    /// The newest proposal is refused. Only it is reverted, and a new write session starts.
    Refuse,
    /// Time passes, and orders may expire.
    Wait(u64),
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let shard_index = 0..u8::try_from(SHARED_BY).unwrap();
    let batch = proptest::collection::vec((shard_index.clone(), 0..6u8, 1..4u32), 1..8);
    let stop = (shard_index, any::<bool>());
    let event = prop_oneof![
        4 => batch.prop_map(Event::Batch),
        1 => stop.prop_map(|(shard_index, stopped)| Event::Stop(shard_index, stopped)),
        4 => Just(Event::Commit),
        1 => Just(Event::Refuse),
        1 => (1..900_000u64).prop_map(Event::Wait),
    ];
    proptest::collection::vec(event, 1..40)
}

/// The sequencer, its log, and a separate copy of each shard that applies the committed records.
struct Shared {
    driver: Driver,
    now: u64,
    orders: u64,
    committed: Vec<(u64, Bytes)>,
    apart: Vec<DrivenShard>,
    /// For each pending proposal, the resulting version and remaining units of every promotion.
    refusal_bases: Vec<BTreeMap<PromotionId, (u64, u64)>>,
}

impl Shared {
    fn new() -> Self {
        let mut shared = Shared {
            driver: Driver::with_follower(SHARED_BY),
            now: 1_000,
            orders: 0,
            committed: Vec::new(),
            apart: (3..).take(SHARED_BY).map(DrivenShard::new).collect(),
            refusal_bases: Vec::new(),
        };
        let sales = (0..SHARED_BY).map(|shard_index| (shard_index, create(&name(shard_index), 20)));
        shared.batch(sales.collect());
        shared.commit();
        shared
    }

    fn batch(&mut self, commands: Vec<(usize, Command)>) {
        self.driver.begin_batch(DecisionContext::at(UnixMs(self.now)));
        for (shard_index, command) in commands {
            let shard_index = ShardIndex(u8::try_from(shard_index).unwrap());
            self.driver.decide_on(shard_index, vec![command]);
        }
        self.driver.maintain(Retention::of(1_000));
        if self.driver.end_batch().is_some() {
            let shards = self.driver.replica().shards();
            let promotions = shards.flat_map(qiang_engine::Shard::promotions);
            let refusal_bases =
                promotions.map(|promotion| (promotion.id.clone(), refusal_basis(promotion)));
            self.refusal_bases.push(refusal_bases.collect());
        }
    }

    /// A promotion is settled exactly when no pending change set makes it differ from the read
    /// view.
    fn check_settled(&self) {
        for (id, published) in &self.driver.published {
            let mut before = refusal_basis(&published.promotion());
            let mut changes = self.refusal_bases.iter().filter_map(|refusal_bases| {
                let after = refusal_bases[id];
                (std::mem::replace(&mut before, after) != after).then_some(after)
            });
            let change = changes.next();
            assert_eq!(published.has_uncommitted_change(), change.is_some(), "{id}: {change:?}");
        }
    }

    fn commit(&mut self) {
        let Some(bytes) = self.driver.commit_oldest() else {
            return;
        };
        self.refusal_bases.remove(0);
        for (shard_index, apart) in self.apart.iter_mut().enumerate() {
            let shard_index = ShardIndex(u8::try_from(shard_index).unwrap());
            for record in ChangeSet::records_of(shard_index, &bytes).unwrap() {
                apart.apply(record);
            }
        }
        self.committed.push((self.driver.index, bytes));
    }

    fn refuse(&mut self) {
        if self.driver.refuse_newest().is_none() {
            return;
        }
        self.refusal_bases.pop();
        self.check_settled();
        while !self.driver.proposed.is_empty() {
            self.commit();
        }
        self.driver.begin_write_session();
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Batch(grabs) if self.driver.sequencer.ready() => {
                let commands = grabs.into_iter().map(|(shard_index, buyer, units)| {
                    self.orders += 1;
                    let (order, buyer) = (format!("o-{}", self.orders), format!("b-{buyer}"));
                    let items = [(&*name(usize::from(shard_index)), units)];
                    let command = Command::Grab(grab(&order, &buyer, "203.0.113.9", &items));
                    (usize::from(shard_index), command)
                });
                let commands = commands.collect();
                self.batch(commands);
            }
            Event::Stop(shard_index, stopped) if self.driver.sequencer.ready() => {
                let shard_index = usize::from(shard_index);
                let promotion_id = promotion_id(&name(shard_index));
                let command = Command::StopPromotion { promotion_id, stopped };
                self.batch(vec![(shard_index, command)]);
            }
            Event::Batch(_) | Event::Stop(..) | Event::Commit => self.commit(),
            Event::Refuse => self.refuse(),
            Event::Wait(ms) => {
                self.now += ms;
                if self.driver.sequencer.ready() {
                    self.batch(Vec::new());
                }
            }
        }
        self.driver.check_follower();
        let committed = self.apart.iter().flat_map(|apart| apart.shard.promotions());
        for promotion in committed {
            assert_eq!(self.driver.published[&promotion.id].promotion(), *promotion);
        }
        self.check_settled();
    }
}

fn refusal_basis(promotion: &Promotion) -> (u64, u64) {
    (promotion.version, promotion.counters.remaining)
}

fn name(shard_index: usize) -> String {
    format!("P-{shard_index}")
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn each_shard_equals_a_replay_of_its_own_records(events in events()) {
        let mut shared = Shared::new();
        for event in events {
            shared.happen(event);
        }
        while !shared.driver.proposed.is_empty() {
            shared.commit();
        }
        let live = shared.driver.replica();
        prop_assert!(live.shards().eq(shared.driver.follower().shards()));
        for (live, apart) in live.shards().zip(&shared.apart) {
            prop_assert!(*live == apart.shard);
        }
        let loaded = reloaded(shared.driver.follower(), 9);
        prop_assert_eq!(loaded.last_change_set, shared.driver.follower().last_change_set);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    /// Mirrors how a snapshot is built: a few shards at a time, each set with all entries since the
    /// last snapshot.
    #[test]
    fn replaying_a_few_shards_at_a_time_equals_replaying_all(
        events in events(),
        share in 0..=100_usize,
        at_once in 1..=SHARED_BY,
    ) {
        let mut shared = Shared::new();
        for event in events {
            shared.happen(event);
        }
        let (before, since) = shared.committed.split_at(shared.committed.len() * share / 100);
        let mut last = Replica::new(SHARED_BY, 4);
        for (index, bytes) in before {
            let change_set = last.decode(bytes).unwrap();
            last.apply_change_set(*index, &change_set).unwrap();
        }
        let mut saved = Vec::new();
        last.save(&mut saved, &SingleThread).unwrap();

        let mut input = saved.as_slice();
        let head = Head::read(&mut input).unwrap();
        let mut next = Vec::new();
        for first in (0..SHARED_BY).step_by(at_once) {
            let shard_indexes = first..SHARED_BY.min(first + at_once);
            let mut part = Replica::load_shard_range(&head, shard_indexes, &mut input, 5, &SingleThread).unwrap();
            for (index, bytes) in since {
                let change_set = part.decode(bytes).unwrap();
                part.apply_change_set(*index, &change_set).unwrap();
            }
            if first == 0 {
                part.head(SHARED_BY).write(&mut next).unwrap();
            }
            part.save_shards(&mut next, &SingleThread).unwrap();
        }
        prop_assert!(input.is_empty());
        let next = Replica::load(&mut next.as_slice(), 6, &SingleThread).unwrap();
        prop_assert!(next.shards().eq(shared.driver.follower().shards()));
        prop_assert_eq!(next.last_change_set, shared.driver.follower().last_change_set);
        prop_assert_eq!(&next.skipped_entries, &shared.driver.follower().skipped_entries);
    }
}

#[test]
fn every_shard_gets_a_checkpoint_of_its_own() {
    let mut shared = Shared::new();
    let checkpoints = |bytes: &[u8], shard_index| {
        let records = ChangeSet::records_of(ShardIndex(shard_index), bytes).unwrap();
        let is_checkpoint = |record: &&FlowRecord| matches!(record, FlowRecord::Checkpoint { .. });
        records.iter().filter(is_checkpoint).count()
    };
    let grabs = |first: u64| {
        let grab = |number| grab(&format!("c-{number}"), "b", "203.0.113.9", &[("many", 1)]);
        (first..first + 8_000).map(|number| (2, Command::Grab(grab(number)))).collect()
    };
    shared.batch(vec![(2, create("many", 100_000))]);
    shared.commit();
    shared.batch(grabs(0));
    assert_eq!(checkpoints(&shared.driver.proposed[0], 2), 0);
    shared.commit();
    shared.batch(grabs(8_000));
    assert_eq!(checkpoints(&shared.driver.proposed[0], 2), 1);
    assert_eq!(checkpoints(&shared.driver.proposed[0], 1), 0);
    shared.commit();
}

#[test]
fn an_unsettled_promotion_is_not_refused_early() {
    let mut shared = Shared::new();
    let stop = |stopped| Command::StopPromotion { promotion_id: promotion_id(&name(0)), stopped };
    shared.batch(vec![(0, stop(true))]);
    shared.commit();
    let refuse = |shared: &Shared| {
        let published = &shared.driver.published[&promotion_id(&name(0))];
        let grab = grab("o", "b", "203.0.113.9", &[(&*name(0), 1)]);
        let refused = early_refusal::refuse(
            published,
            &grab,
            (&KnownKeys::new(1, 1), ShardIndex(0)),
            &DecisionContext::at(UnixMs(shared.now)),
        );
        refused.map(|refused| refused.rejection.code)
    };
    assert_eq!(refuse(&shared), Some(Code::Stopped));
    // Once decided, it may be committed and visible on another node before it is published here.
    shared.batch(vec![(0, stop(false))]);
    assert_eq!(refuse(&shared), None);
    shared.batch(vec![(0, stop(true))]);
    assert_eq!(refuse(&shared), None);
    shared.commit();
    assert_eq!(refuse(&shared), None, "it is on sale, and is to be stopped");
    shared.commit();
    assert_eq!(refuse(&shared), Some(Code::Stopped));
    shared.batch(vec![(0, stop(false))]);
    shared.refuse();
    assert_eq!(refuse(&shared), Some(Code::Stopped), "it was taken back");
}

#[test]
fn records_for_an_unknown_shard_stop_the_replica() {
    let mut replica = Replica::new(1, 0);
    let decided = [(ShardIndex(1), crate::records::examples().remove(0).1)];
    let bytes = ChangeSet::of(
        qiang_engine::ChangeSetId { write_session: 1, seq: 1 },
        replica.last_change_set,
        &decided,
    )
    .encode();
    let change_set = ChangeSet::decode(&bytes).unwrap();
    let error = replica.apply_change_set(1, &change_set).unwrap_err();
    assert_eq!(error, ApplyError::NoShard(ShardIndex(1)));
}

#[test]
fn every_shard_has_one_index_in_one_log() {
    let even = |logs: &u16| LogLayout::over(*logs).is_some();
    let all: Vec<u16> = (0..=SHARDS + 1).filter(even).collect();
    assert_eq!(all, [1, 2, 4, 8, 16]);
    for log_layout in all.into_iter().filter_map(LogLayout::over) {
        let mut found = Vec::new();
        for log in 0..log_layout.logs() {
            let shards: Vec<ShardId> = log_layout.shards_of(log).collect();
            assert_eq!(shards.len(), log_layout.shards_per_log());
            for (shard_index, shard) in shards.iter().enumerate() {
                let shard_index = ShardIndex(u8::try_from(shard_index).unwrap());
                assert_eq!(
                    (log_layout.log_of(*shard), log_layout.shard_index_of(*shard)),
                    (log, shard_index)
                );
                assert_eq!(log_layout.shard_at(log, shard_index), *shard);
            }
            assert_eq!(shards[0], ShardId(log), "the first has the log's number");
            found.extend(shards);
        }
        found.sort_unstable();
        assert_eq!(found, (0..SHARDS).map(ShardId).collect::<Vec<_>>());
    }
}

#[test]
fn a_batch_is_full_early_where_its_records_hold_terms() {
    let mut driver = Driver::with_follower(1);
    driver.begin_batch(DecisionContext::at(UnixMs(1_000)));
    let sku_ids: Vec<String> = (0..1_000).map(|sku| format!("{sku:060}")).collect();
    let terms = Terms { sku_ids, ..Terms::default() };
    let mut created = 0;
    while !driver.sequencer.batch_full() {
        created += 1;
        let create = Command::CreatePromotion {
            promotion_id: promotion_id(&format!("P-{created}")),
            quantity: 1,
            terms: Box::new(terms.clone()),
        };
        driver.decide_on(ShardIndex(0), vec![create]);
    }
    // Each record holds the terms twice.
    assert_eq!(created, BATCH_TERMS_BYTES.div_ceil(2 * terms.bytes()));
    driver.end_batch();
    driver.begin_batch(DecisionContext::at(UnixMs(1_001)));
    assert!(!driver.sequencer.batch_full(), "the next one begins from nothing");
}

#[test]
fn a_replay_reports_the_first_damaged_entry_of_any_shard() {
    let wrong = FlowRecord::Checkpoint { digest: 1, at: UnixMs(0) };
    let change_set_id = |seq| qiang_engine::ChangeSetId { write_session: u64::from(seq > 0), seq };
    let entries = [(1, 3), (2, 0)].map(|(index, shard)| {
        let change_set = ChangeSet::of(
            change_set_id(index),
            change_set_id(index - 1),
            &[(ShardIndex(shard), wrong.clone())],
        );
        (index, change_set.encode())
    });
    let error = Replica::new(4, 0).apply_entries(&entries, &SingleThread).unwrap_err();
    assert!(matches!(error, qiang_engine::Fatal::Apply { index: 1, .. }), "{error}");
}
