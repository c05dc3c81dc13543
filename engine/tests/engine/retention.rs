//! Purged data also disappears from the read view, followers and Bloom filters, but only once the
//! purge is committed.

use proptest::prelude::*;

use qiang_engine::change_set::ChangeSet;
use qiang_engine::codec;
use qiang_engine::command::{Basis, Code, CommandResult, Refusal};
use qiang_engine::limits::{KEPT_POOLS_SCAN_BUDGET, PURGE_BUDGET, PURGE_SCAN_BUDGET};
use qiang_engine::order::ReturnReason;
use qiang_engine::promotion::{Limits, Terms};
use qiang_engine::routing::shard_of;
use qiang_engine::shard::{DecisionContext, Retention, ShardSet};
use qiang_engine::{Command, FlowRecord, Replica, Shard, ShardIndex, UnixMs, protocol};
use qiang_testkit::golden;

use crate::driver::{Driver, Schedule, reloaded};
use crate::plans::{stated_version, statement, write};
use crate::support::{DrivenShard, RECORDS, create, grab, order_id, pin, promotion_id};

/// A node with one shard.
struct Host {
    driver: Driver,
    context: DecisionContext,
}

impl Host {
    fn follower() -> Self {
        Host {
            driver: Driver::new(Replica::new(1, 1), Schedule::Serial),
            context: DecisionContext::at(UnixMs(1_000)),
        }
    }

    fn leader() -> Self {
        let mut host = Self::follower();
        host.driver.begin_write_session();
        host
    }

    fn shard(&self) -> &Shard {
        self.driver.replica().shard(ShardIndex(0))
    }

    /// Runs one batch. Each `None` runs maintenance with a retention of zero. Returns whether there
    /// is more to purge.
    fn batch(&mut self, steps: impl IntoIterator<Item = Option<Command>>) -> bool {
        let (driver, mut has_more) = (&mut self.driver, false);
        driver.begin_batch(self.context);
        for step in steps {
            match step {
                Some(command) => driver.decide_on(ShardIndex(0), vec![command]),
                None => has_more = driver.sequencer.run_maintenance(Retention::of(0)).unwrap(),
            }
        }
        driver.end_batch();
        has_more
    }

    fn shows(&self, committed: &Shard) {
        assert_eq!(self.driver.published.len(), committed.promotion_count());
        for (id, published) in &self.driver.published {
            assert_eq!(Some(&published.promotion()), committed.promotion(id));
            if self.shard().promotion(id).is_none() {
                assert!(published.has_uncommitted_change(), "{id} is about to go");
            }
            assert!(
                self.driver.sequencer.pending() > 0 || !published.has_uncommitted_change(),
                "{id}"
            );
        }
    }

    /// Grants and cancels `count` orders.
    fn close_orders(&mut self, count: usize) {
        let orders = (0..count).map(|number| format!("o-{number}"));
        self.batch([Some(create("A", 1_000))]);
        self.batch(orders.flat_map(|order| [buy(&order, "A"), cancel(&order)]).map(Some));
        self.driver.commit();
    }

    fn may_know_order(&self, order: &str) -> bool {
        let filters = self.driver.known_keys.filters();
        let (orders, buyers) = (filters.orders(), filters.buyers(ShardIndex(0)));
        let buyer = buyers.pin(&promotion_id("A"), pin(order).as_str().as_bytes());
        orders.may_have(orders.order(&order_id(order))) && buyers.may_have(buyer)
    }
}

fn buy(order: &str, promotion: &str) -> Command {
    Command::Grab(grab(order, order, "203.0.113.9", &[(promotion, 1)]))
}

fn cancel(order: &str) -> Command {
    Command::Cancel {
        order_id: order_id(order),
        reason: ReturnReason::User,
        refund: false,
        promotion_ids: Vec::new(),
        promotion_hint: None,
        scope: None,
    }
}

fn delete(promotion: &str) -> Command {
    let promotion_id = promotion_id(promotion);
    Command::DeletePromotion { promotion_id }
}

fn discard(promotion: &str) -> Command {
    let promotion_id = promotion_id(promotion);
    Command::DiscardPromotion { promotion_id }
}

#[derive(Debug, Clone)]
enum Event {
    Batch(Vec<Option<Command>>),
    Commit,
    TakeBack,
    /// A new replica loads a snapshot of the committed state.
    Snapshot,
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let name = || prop::sample::select(vec!["A", "B", "C"]);
    let command = prop_oneof![
        3 => (name(), 1..9u64).prop_map(|(name, units)| create(name, units)),
        3 => name().prop_map(delete),
        2 => name().prop_map(discard),
        1 => name().prop_map(|name| buy(name, name)),
        2 => name().prop_map(cancel),
    ];
    let steps = prop::collection::vec(prop::option::weighted(0.7, command), 1..6);
    let event = prop_oneof![
        6 => steps.prop_map(Event::Batch),
        5 => Just(Event::Commit),
        1 => Just(Event::TakeBack),
        1 => Just(Event::Snapshot),
    ];
    prop::collection::vec(event, 1..60)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 250, ..ProptestConfig::default() })]

    #[test]
    fn readers_see_committed_state_while_ids_are_purged_and_reused(events in events()) {
        let (mut leader, mut follower) = (Host::leader(), Host::follower());
        let mut late = Host::follower();
        for event in events {
            match event {
                Event::Batch(steps) => {
                    leader.batch(steps);
                }
                Event::Commit => {
                    if let Some(entry) = leader.driver.commit_oldest() {
                        follower.driver.append(&entry);
                    }
                }
                Event::TakeBack => leader.driver.begin_write_session(),
                Event::Snapshot => {
                    late.driver.install(1, reloaded(follower.driver.replica(), 2));
                    late.shows(follower.shard());
                }
            }
            leader.shows(follower.shard());
            follower.shows(follower.shard());
            prop_assert!(leader.driver.sequencer.pending() > 0 || leader.shard() == follower.shard());
        }
    }
}

#[test]
fn purging_a_cancelled_order_during_a_sale_keeps_counters_and_limits() {
    let by_alice = |order: &str, units: u32| {
        Command::Grab(grab(order, "alice", "203.0.113.9", &[("A", units)]))
    };
    let limited = Command::CreatePromotion {
        promotion_id: promotion_id("A"),
        quantity: 10,
        terms: Box::new(Terms {
            limits: Limits { per_pin: Some(3), ..Limits::default() },
            ..Terms::default()
        }),
    };
    let pay = Command::Confirm { order_id: order_id("paid"), promotion_hint: None, payment: None };
    let mut driven = DrivenShard::new(1);
    let (paid, cancelled) = (by_alice("paid", 2), by_alice("cancelled", 1));
    for command in [limited, paid, pay, cancelled, cancel("cancelled")] {
        driven.at(1_000, &command).unwrap();
    }

    let (all, kept) = (driven.alone(), Retention::of(10_000));
    let (records, _) = all.purge_records(ShardIndex(0), 0, UnixMs(11_000), kept, PURGE_BUDGET);
    driven.apply_all(records);
    assert!(driven.shard.order(&order_id("cancelled")).is_none());
    assert!(driven.shard.order(&order_id("paid")).is_some());

    let counters = driven.shard.promotion(&promotion_id("A")).unwrap().counters;
    assert_eq!((counters.granted, counters.returned), (3, 1));
    assert_eq!((counters.confirmed, counters.remaining), (2, 8));
    let refused = driven.at(11_000, &by_alice("too-many", 2)).unwrap_err();
    assert_eq!(refused.code, Code::PinLimit);
    driven.at(11_000, &by_alice("last", 1)).unwrap();
}

#[test]
fn maintenance_purges_everything_in_bounded_steps() {
    let mut host = Host::leader();
    host.close_orders(5 * PURGE_BUDGET);
    let names = (0..4_000).map(|number| format!("P-{number}"));
    host.batch(names.flat_map(|name| [create(&name, 1), delete(&name)]).map(Some));
    host.driver.commit();
    while host.batch([None]) {}
    assert_eq!(host.shard().order_count(), 0);
    assert_eq!(host.shard().promotion_count(), 1);
    for bytes in &host.driver.proposed {
        assert!(ChangeSet::decode(bytes).unwrap().records().count() <= PURGE_BUDGET);
    }
}

#[test]
fn filters_drop_only_orders_whose_purge_is_committed() {
    let mut host = Host::leader();
    host.close_orders(20_000);
    host.batch([Some(buy("held-0", "A"))]);
    while host.batch([None]) {}
    for number in 1..100 {
        host.driver.sequencer.rebuild_filters();
        host.batch([Some(buy(&format!("held-{number}"), "A"))]);
    }
    assert!(host.may_know_order("o-7"), "it may be taken back");
    host.driver.commit();
    host.driver.sequencer.take_discarded();
    host.driver.sequencer.rebuild_filters();
    assert!(!host.may_know_order("o-7"));
    let discarded = host.driver.sequencer.take_discarded();
    assert_eq!(discarded.len(), 1, "another thread frees the old filters");
    host.batch([Some(buy("held-100", "A"))]);
    assert!((0..=100).all(|number| host.may_know_order(&format!("held-{number}"))));
    assert_eq!(host.driver.known_keys.filters().keys(), 2 * 101 + 1);
}

#[test]
fn the_purge_scans_no_slots_while_nothing_is_due() {
    // A scan of every slot would end after `PURGE_SCAN_BUDGET` of them.
    let slots = 2 * PURGE_SCAN_BUDGET;
    let reaches = |host: &Host, now| {
        let (all, kept) = (ShardSet::new([host.shard()]), Retention::of(10_000));
        let (_, next) = all.purge_records(ShardIndex(0), 0, UnixMs(now), kept, usize::MAX);
        next as usize
    };
    let mut host = Host::leader();
    host.close_orders(slots);
    assert_eq!(reaches(&host, 10_999), slots);
    assert_eq!(reaches(&host, 11_000), PURGE_SCAN_BUDGET);
    while host.batch([None]) {}
    assert_eq!(reaches(&host, 11_000), slots, "the due orders are purged");
}

#[test]
fn growing_filters_are_rebuilt_with_one_level_and_keep_every_order() {
    let mut host = Host::leader();
    host.batch([Some(create("A", 1_000_000))]);
    let (mut orders, mut levels_max) = (0, 1);
    while host.driver.known_keys.filters().levels() >= levels_max {
        levels_max = host.driver.known_keys.filters().levels();
        assert!(orders < 200_000, "{levels_max} levels");
        let grabs = (orders..orders + 100).map(|number| buy(&format!("o-{number}"), "A"));
        host.driver.begin_batch(host.context);
        host.driver.decide_on(ShardIndex(0), grabs.collect());
        host.driver.end_batch();
        host.driver.commit();
        host.driver.sequencer.rebuild_filters();
        orders += 100;
    }
    assert_eq!((levels_max, host.driver.known_keys.filters().levels()), (4, 1));
    assert!((0..orders).all(|number| host.may_know_order(&format!("o-{number}"))));
}

#[test]
fn a_statement_is_purged_with_its_promotion_only_if_its_end_has_passed() {
    for (end, stays) in [(1_000, false), (1_001, true)] {
        let mut leader = Host::leader();
        let promotion_id = promotion_id("N");
        let delete = Command::DeletePromotion { promotion_id };
        let plan = write(None, Some(statement(1, end)), Some(create("N", 1)));
        leader.batch([Some(plan), Some(delete), None]);
        assert_eq!(leader.shard().promotion_count(), 0);
        assert_eq!(stated_version(leader.shard()).is_some(), stays);
        leader.driver.begin_write_session();
        assert!(*leader.shard() == Shard::new(1));
    }
}

fn create_member(member: &str, pool: &str) -> Command {
    let mut command = create(member, 5);
    if let Command::CreatePromotion { terms, .. } = &mut command {
        terms.pools = vec![promotion_id(pool)];
    }
    command
}

/// Runs and commits one batch that ends with a purge.
fn decide_and_purge(leader: &mut Driver, commands: &[Command]) -> Vec<CommandResult> {
    leader.propose(commands, DecisionContext::at(UnixMs(1_000)), Retention::of(0));
    leader.commit()
}

#[test]
fn a_pool_is_kept_until_its_last_member_is_purged() {
    assert_ne!(shard_of(&promotion_id("hall")), shard_of(&promotion_id("adult")));
    let mut leader = Driver::leader(Schedule::Serial);
    let sale = [create("hall", 5), create_member("adult", "hall"), create_member("child", "hall")];
    decide_and_purge(&mut leader, &sale);
    decide_and_purge(&mut leader, &[delete("hall"), delete("child")]);

    // The member must not sell the stock of another promotion with the pool's id.
    let results = decide_and_purge(&mut leader, &[create("hall", 9), buy("o-1", "adult")]);
    let code_of = |result| match result {
        Err(Refusal::Rejected(rejection)) => rejection.code,
        other => panic!("{other:?}"),
    };
    let codes: Vec<_> = results.into_iter().map(code_of).collect();
    assert_eq!(codes, [Code::Deleted, Code::Deleted]);

    decide_and_purge(&mut leader, &[delete("adult")]);
    decide_and_purge(&mut leader, &[]);
    assert!(leader.published.is_empty());
}

/// A leader whose promotions `adult` and `child` name the pool `hall`, which an older release has
/// purged.
fn leader_with_purged_pool() -> Driver {
    let mut leader = Driver::leader(Schedule::Serial);
    let sale = [create("hall", 5), create_member("adult", "hall"), create_member("child", "hall")];
    decide_and_purge(&mut leader, &sale);

    let hall = promotion_id("hall");
    let mut replica = reloaded(leader.replica(), 1);
    let shard = replica.shard_mut(shard_of(&hall).shard_index());
    let promotion = Box::new(shard.promotion(&hall).unwrap().clone());
    shard.apply(&FlowRecord::PromotionForgotten { promotion, at: UnixMs(1_000) }).unwrap();
    Driver::leader_from(1, reloaded(&replica, 1), Schedule::Serial)
}

#[test]
fn the_id_of_a_purged_pool_is_refused_until_its_members_are_deleted() {
    let mut leader = leader_with_purged_pool();
    let mut create_hall_after = |others: &[Command], protocol_version| {
        let context = DecisionContext { protocol_version, ..DecisionContext::at(UnixMs(1_000)) };
        let commands = [others, &[create("hall", 9)]].concat();
        leader.propose(&commands, context, Retention::of(60_000));
        match leader.commit().pop().unwrap() {
            Ok(_) => None,
            Err(Refusal::Rejected(rejection)) => Some((rejection.code, rejection.basis)),
            Err(other) => panic!("{other:?}"),
        }
    };
    let refused = |basis| Some((Code::PromotionInUse, basis));
    let naming =
        |ids: &[&str]| refused(Basis::Members(ids.iter().map(|id| promotion_id(id)).collect()));

    assert_eq!(create_hall_after(&[], protocol::POOL_DETAILS - 1), refused(Basis::NoOrder));
    assert_eq!(create_hall_after(&[], protocol::NEWEST), naming(&["adult", "child"]));
    assert_eq!(create_hall_after(&[delete("child")], protocol::NEWEST), naming(&["adult"]));
    assert_eq!(create_hall_after(&[delete("adult")], protocol::NEWEST), None);
}

#[test]
fn the_details_of_pools_are_encoded_as_they_were_written() {
    let mut leader = leader_with_purged_pool();
    let read = Command::GetPromotion { promotion_id: promotion_id("adult") };
    let commands = [read, create("hall", 9), create("tent", 3), create_member("seat", "tent")];
    leader.propose(&commands, DecisionContext::at(UnixMs(1_000)), Retention::of(60_000));
    let results = leader.commit();

    let stored = golden(RECORDS, "pool_details", &codec::encode(&results));
    assert_eq!(u16::from(stored[0]), protocol::POOL_DETAILS);
    assert_eq!(codec::encode(&results), stored);
    assert_eq!(codec::decode(&stored).ok(), Some(results));
}

#[test]
fn the_purge_passes_many_kept_pools_in_several_batches() {
    let mut host = Host::leader();
    for number in 0..2 * KEPT_POOLS_SCAN_BUDGET {
        let pool = format!("pool-{number}");
        let member = create_member(&format!("member-{number}"), &pool);
        host.batch([create(&pool, 5), member, delete(&pool)].map(Some));
        assert!(host.driver.commit().iter().all(Result::is_ok));
    }
    host.batch([Some(create("A", 5)), Some(delete("A"))]);

    let has_a_after_purge = |_| {
        host.batch([None]);
        host.driver.commit();
        host.shard().promotion(&promotion_id("A")).is_some()
    };
    assert_eq!([1, 2, 3].map(has_a_after_purge), [true, true, false]);
    assert_eq!(host.shard().promotion_count(), 4 * KEPT_POOLS_SCAN_BUDGET);
}
