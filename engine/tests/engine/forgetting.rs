//! Purged data also disappears from the read view, followers and Bloom filters, but only once the
//! purge is committed.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use proptest::prelude::*;

use bytes::Bytes;
use qiang_engine::batch::Batch;
use qiang_engine::command::Code;
use qiang_engine::executor::SingleThread;
use qiang_engine::key_filter::KnownKeys;
use qiang_engine::limits::FORGET_BITE;
use qiang_engine::order::ReturnReason;
use qiang_engine::promotion::{Limits, Terms};
use qiang_engine::sequencer::{Effect, Sequencer};
use qiang_engine::shard::{DecisionContext, PublishedPromotion, Retention, Visibility};
use qiang_engine::{Command, PromotionId, Replica, Shard, ShardIndex, UnixMs};

use crate::support::OneByOne;
use crate::support::{Driven, create, grab, order_id, pin, promotion_id};

/// A sequencer for one shard, with its read view and its proposals.
struct Host {
    sequencer: Sequencer<()>,
    known_keys: KnownKeys,
    shown: BTreeMap<PromotionId, Arc<PublishedPromotion>>,
    proposed: VecDeque<Bytes>,
    context: DecisionContext,
}

impl Host {
    fn follower() -> Self {
        let known_keys = KnownKeys::new(1, 1);
        Host {
            sequencer: Sequencer::new(
                Replica::new(1, 1),
                0,
                known_keys.clone(),
                Arc::new(SingleThread),
            ),
            known_keys,
            shown: BTreeMap::new(),
            proposed: VecDeque::new(),
            context: DecisionContext::at(UnixMs(1_000)),
        }
    }

    fn leader() -> Self {
        let mut host = Self::follower();
        host.begin_stint();
        host
    }

    /// Starts a new leader period, which reverts all pending batches.
    fn begin_stint(&mut self) {
        let index = self.sequencer.applied_index() + 1;
        self.sequencer.handle_blank(index, Some(index)).unwrap();
        self.proposed.clear();
    }

    fn shard(&self) -> &Shard {
        self.sequencer.replica().shard(ShardIndex(0))
    }

    /// Runs one turn. Each `None` runs maintenance with a retention of zero. Returns whether there
    /// is more to purge.
    fn turn(&mut self, steps: impl IntoIterator<Item = Option<Command>>) -> bool {
        let mut has_more = false;
        self.sequencer.begin_turn(self.context);
        for step in steps {
            match step {
                Some(command) => self
                    .sequencer
                    .handle_command(ShardIndex(0), &command, ())
                    .unwrap(),
                None => has_more = self.sequencer.run_maintenance(Retention::of(0)).unwrap(),
            }
        }
        self.sequencer.end_turn(true);
        self.act();
        has_more
    }

    fn hear(&mut self, bytes: &[u8]) {
        let index = self.sequencer.applied_index() + 1;
        self.sequencer.handle_batch(index, bytes).unwrap();
        self.act();
    }

    fn commit_all(&mut self) {
        while let Some(bytes) = self.proposed.pop_front() {
            self.hear(&bytes);
        }
    }

    fn act(&mut self) {
        let mut effects = Vec::new();
        self.sequencer.take_effects(&mut effects);
        for effect in effects {
            match effect {
                Effect::Propose { bytes, .. } => self.proposed.push_back(bytes),
                Effect::Publish(changes) => {
                    for change in changes {
                        change.publish(|shown, showing| self.show(shown, showing));
                    }
                }
                Effect::Reply { .. } => {}
            }
        }
    }

    fn show(&mut self, shown: &Arc<PublishedPromotion>, showing: Visibility) {
        match showing {
            Visibility::Begins => drop(self.shown.insert(shown.id().clone(), shown.clone())),
            Visibility::Ends => self.shown.retain(|_, there| !Arc::ptr_eq(there, shown)),
        }
    }

    fn shows(&self, committed: &Shard) {
        assert_eq!(self.shown.len(), committed.promotion_count());
        for (id, shown) in &self.shown {
            assert_eq!(Some(&shown.promotion()), committed.promotion(id));
            if self.shard().promotion(id).is_none() {
                assert!(shown.is_unsettled(), "{id} is about to go");
            }
            assert!(
                self.sequencer.pending() > 0 || !shown.is_unsettled(),
                "{id}"
            );
        }
    }

    /// Grants and cancels `count` orders.
    fn close_orders(&mut self, count: usize) {
        let orders = (0..count).map(|number| format!("o-{number}"));
        self.turn([Some(create("A", 1_000))]);
        self.turn(
            orders
                .flat_map(|order| [buy(&order, "A"), cancel(&order)])
                .map(Some),
        );
        self.commit_all();
    }

    fn may_know_order(&self, order: &str) -> bool {
        let filters = self.known_keys.filters();
        let (orders, buyers) = (filters.orders(), filters.buyers(ShardIndex(0)));
        orders.may_have(orders.order(&order_id(order))) && buyers.may_have(buyers.pin(&pin(order)))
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
        lead: None,
    }
}

fn delete(promotion: &str) -> Command {
    let promotion_id = promotion_id(promotion);
    Command::DeletePromotion { promotion_id }
}

#[derive(Debug, Clone)]
enum Event {
    Turn(Vec<Option<Command>>),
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
        1 => name().prop_map(|name| buy(name, name)),
        2 => name().prop_map(cancel),
    ];
    let steps = prop::collection::vec(prop::option::weighted(0.7, command), 1..6);
    let event = prop_oneof![
        6 => steps.prop_map(Event::Turn),
        5 => Just(Event::Commit),
        1 => Just(Event::TakeBack),
        1 => Just(Event::Snapshot),
    ];
    prop::collection::vec(event, 1..60)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, ..ProptestConfig::default() })]

    #[test]
    fn readers_see_what_is_committed_while_ids_go_and_come_again(events in events()) {
        let (mut leader, mut follower) = (Host::leader(), Host::follower());
        let mut late = Host::follower();
        for event in events {
            match event {
                Event::Turn(steps) => {
                    leader.turn(steps);
                }
                Event::Commit => {
                    if let Some(bytes) = leader.proposed.pop_front() {
                        leader.hear(&bytes);
                        follower.hear(&bytes);
                    }
                }
                Event::TakeBack => leader.begin_stint(),
                Event::Snapshot => {
                    let mut saved = Vec::new();
                    follower.sequencer.replica().clone().save(&mut saved, &SingleThread).unwrap();
                    let loaded = Replica::load(&mut saved.as_slice(), 2, &SingleThread).unwrap();
                    late.sequencer.handle_snapshot(1, loaded).unwrap();
                    late.act();
                    late.shows(follower.shard());
                }
            }
            leader.shows(follower.shard());
            follower.shows(follower.shard());
            prop_assert!(leader.sequencer.pending() > 0 || leader.shard() == follower.shard());
        }
    }
}

#[test]
fn no_promotion_is_forgotten_before_every_node_can_read_that() {
    let mut host = Host::leader();
    host.context.protocol = 12;
    host.turn([Some(create("A", 1)), Some(delete("A")), None]);
    assert_eq!(host.shard().promotion_count(), 1);
    host.context.protocol = 13;
    host.turn([None]);
    assert_eq!(host.shard().promotion_count(), 0);
}

#[test]
fn a_cancelled_order_is_forgotten_amid_the_sale_and_counters_and_its_buyers_limit_stay() {
    let by_alice = |order: &str, units: u32| {
        Command::Grab(grab(order, "alice", "203.0.113.9", &[("A", units)]))
    };
    let limited = Command::CreatePromotion {
        promotion_id: promotion_id("A"),
        quantity: 10,
        terms: Box::new(Terms {
            limits: Limits {
                per_pin: Some(3),
                ..Limits::default()
            },
            ..Terms::default()
        }),
    };
    let pay = Command::Confirm {
        order_id: order_id("paid"),
        lead: None,
    };
    let mut driven = Driven::new(1);
    let (paid, cancelled) = (by_alice("paid", 2), by_alice("cancelled", 1));
    for command in [limited, paid, pay, cancelled, cancel("cancelled")] {
        driven.at(1_000, &command).unwrap();
    }

    let (all, kept) = (driven.alone(), Retention::of(10_000));
    let (records, _) = all.forgettable(ShardIndex(0), 0, UnixMs(11_000), kept, FORGET_BITE);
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
fn chores_ask_to_go_on_until_all_is_forgotten_and_take_it_in_bites() {
    let mut host = Host::leader();
    host.close_orders(5 * FORGET_BITE);
    let names = (0..4_000).map(|number| format!("P-{number}"));
    host.turn(
        names
            .flat_map(|name| [create(&name, 1), delete(&name)])
            .map(Some),
    );
    host.commit_all();
    while host.turn([None]) {}
    assert_eq!(host.shard().order_count(), 0);
    assert_eq!(host.shard().promotion_count(), 1);
    for bytes in &host.proposed {
        assert!(Batch::decode(bytes).unwrap().records().count() <= FORGET_BITE);
    }
}

#[test]
fn filters_lose_forgotten_orders_once_that_is_committed_and_no_others() {
    let mut host = Host::leader();
    host.close_orders(20_000);
    host.turn([Some(buy("held-0", "A"))]);
    while host.turn([None]) {}
    for number in 1..100 {
        host.sequencer.rebuild_filters();
        host.turn([Some(buy(&format!("held-{number}"), "A"))]);
    }
    assert!(host.may_know_order("o-7"), "it may be taken back");
    host.commit_all();
    host.sequencer.rebuild_filters();
    assert!(!host.may_know_order("o-7"));
    host.turn([Some(buy("held-100", "A"))]);
    assert!((0..=100).all(|number| host.may_know_order(&format!("held-{number}"))));
    assert_eq!(host.known_keys.filters().keys(), 2 * 101 + 1);
}
