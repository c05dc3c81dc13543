//! Orders left by the former two-phase commit, in every state that it could produce. The first
//! leader of the merged log resolves them before it decides anything else.

use std::collections::BTreeMap;

use proptest::prelude::*;

use qiang_engine::command::OrderChange;
use qiang_engine::order::legacy::{Told, TwoPhaseCommit};
use qiang_engine::order::{
    CartRole, GrantedItem, GrantedItems, Item, Items, OrderState, ReturnReason, SubOrderLink,
};
use qiang_engine::promotion::Channel;
use qiang_engine::record::{GrantRecord, ReturnedFrom};
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::shard::{Decision, DecisionContext, ShardSet};
use qiang_engine::{Command, FlowRecord, OrderId, Replica, Shard, ShardIndex, TryId, UnixMs};

use crate::driver::{Driver, Schedule, reloaded};
use crate::support::{create, ip, order_id, pin, promotion_id};

/// Each on a shard of its own.
const PROMOTIONS: [&str; 3] = ["A", "C", "D"];

const OFFERED: u64 = 100;

const AT: UnixMs = UnixMs(1_750_000_000_000);

/// The promotions of each order. The first is on the first shard.
const CARTS: [&[usize]; 5] = [&[0, 1], &[1, 0, 2], &[2, 0], &[0, 2], &[2, 1, 0]];

/// An order's progress on one shard. Another shard is never ahead of the first shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Absent,
    Tentative,
    Held,
    Confirmed,
    Refunded,
}

const STAGES: [Stage; 5] =
    [Stage::Absent, Stage::Tentative, Stage::Held, Stage::Confirmed, Stage::Refunded];

/// The first shard's progress on one order, and how far each other shard lags.
#[derive(Debug, Clone)]
struct LegacyOrder {
    first_shard: usize,
    other_shards: [usize; 2],
}

fn left() -> impl Strategy<Value = Vec<LegacyOrder>> {
    let one = (0..STAGES.len(), [0..STAGES.len(), 0..STAGES.len()]);
    let one = one.prop_map(|(first_shard, other_shards)| LegacyOrder { first_shard, other_shards });
    proptest::collection::vec(one, CARTS.len())
}

impl LegacyOrder {
    fn first_shard(&self) -> Stage {
        STAGES[self.first_shard]
    }

    /// Another shard's stage. The first shard commits only after every other shard has reserved its
    /// units.
    fn other_shard(&self, number: usize) -> Stage {
        let drawn = STAGES[self.other_shards[number]];
        match self.first_shard() {
            Stage::Absent | Stage::Tentative => drawn.min(Stage::Tentative),
            first_shard => drawn.clamp(Stage::Tentative, first_shard),
        }
    }
}

fn shard_index_of(promotion: usize) -> ShardIndex {
    let shard = shard_of(&promotion_id(PROMOTIONS[promotion]));
    ShardIndex(u8::try_from(shard.0).unwrap())
}

fn id(order: usize) -> OrderId {
    order_id(&format!("o-{order}"))
}

fn items_of(order: usize) -> GrantedItems {
    let item = |promotion: &usize| GrantedItem {
        promotion_id: promotion_id(PROMOTIONS[*promotion]),
        quantity: 1,
        remaining: 0,
    };
    CARTS[order].iter().map(item).collect()
}

/// The records that bring the part of `order` for its promotion number `at` to `stage`. Each part's
/// payment time is when its shard was notified.
fn records(order: usize, at: usize, stage: Stage) -> Vec<FlowRecord> {
    let paid_at = AT.plus_ms(at as u64);
    let (order_id, is_home) = (id(order), at == 0);
    let lines = Items::from_iter([Item {
        promotion_id: promotion_id(PROMOTIONS[CARTS[order][at]]),
        quantity: 1,
    }]);
    let role = if is_home {
        CartRole::First { items: items_of(order) }
    } else {
        CartRole::Other { first_promotion: promotion_id(PROMOTIONS[CARTS[order][0]]) }
    };
    let cart = SubOrderLink {
        legacy: Some(Box::new(TwoPhaseCommit {
            try_id: TryId(1 + order as u64),
            tentative_until: AT.plus_ms(2_000),
            told: Told::Nothing,
        })),
        role,
    };
    let all = [
        FlowRecord::Granted(GrantRecord {
            order_id: order_id.clone(),
            pin: pin("alice"),
            ip: ip("1.2.3.4"),
            channel: Channel::App,
            items: lines.clone(),
            at: AT,
            pay_within_ms: 60_000,
            cart: Some(Box::new(cart)),
            revision: None,
        }),
        FlowRecord::Sealed {
            order_id: order_id.clone(),
            lines: lines.clone(),
            pay_by: AT.plus_ms(50_000),
            pay_by_before: AT.plus_ms(60_000),
            items: if is_home { items_of(order) } else { GrantedItems::new() },
            at: AT,
        },
        FlowRecord::Confirmed {
            order_id: order_id.clone(),
            lines: lines.clone(),
            from: OrderState::Held,
            at: paid_at,
        },
        FlowRecord::Returned {
            order_id,
            lines,
            reason: ReturnReason::Stock,
            missing: Vec::new(),
            from: ReturnedFrom::Confirmed { at: paid_at },
            at: paid_at,
        },
    ];
    all.into_iter().take(stage as usize).collect()
}

/// All shards, loaded with the legacy orders.
fn shards(left: &[LegacyOrder]) -> Vec<Shard> {
    let mut shards = vec![Shard::new(1); usize::from(SHARDS)];
    for (number, name) in PROMOTIONS.iter().enumerate() {
        let created = create(name, OFFERED);
        let all = ShardSet::new(&shards);
        let decided = all.decide(shard_index_of(number), &created, &DecisionContext::at(AT));
        let Ok(Decision::Records(records)) = decided else { panic!("it is new: {decided:?}") };
        for (shard_index, record) in records {
            shards[shard_index.index()].apply(&record).unwrap();
        }
    }
    for (order, left) in left.iter().enumerate() {
        let other_shards =
            (1..CARTS[order].len()).map(|other_shard| left.other_shard(other_shard - 1));
        let stages = std::iter::once(left.first_shard()).chain(other_shards);
        for (at, stage) in stages.enumerate() {
            let shard = &mut shards[shard_index_of(CARTS[order][at]).index()];
            for record in records(order, at, stage) {
                shard.apply(&record).unwrap();
            }
        }
    }
    shards
}

/// Starts a write session and its first batch, which resolves the orders.
fn settle_at(driver: &mut Driver, now: UnixMs) {
    driver.begin_write_session();
    driver.begin_batch(DecisionContext::at(now));
    assert!(driver.sequencer.resolve_two_phase_orders().unwrap());
}

#[test]
fn later_leaders_do_not_settle_an_order_again() {
    let held = LegacyOrder {
        first_shard: Stage::Held as usize,
        other_shards: [Stage::Tentative as usize; 2],
    };
    let left: Vec<LegacyOrder> = std::iter::repeat_n(held, CARTS.len()).collect();
    let mut driver = Driver::new(Replica::from_shards(shards(&left)), Schedule::Serial);
    // The first leader resolves the orders, the second confirms them, and the third has nothing to
    // do.
    for (confirms, decides) in [(false, true), (true, true), (false, false)] {
        let now = AT.plus_ms(driver.index + 1);
        settle_at(&mut driver, now);
        for order in (0..CARTS.len()).filter(|_| confirms) {
            let (order_id, promotion_hint) = (id(order), None);
            let confirm = Command::Confirm { order_id, promotion_hint, payment: None };
            driver.decide(&[confirm]);
        }
        assert_eq!(driver.end_batch().is_some(), decides);
        driver.commit();
    }
}

#[test]
fn an_order_that_was_paid_at_different_times_on_its_shards_can_be_changed() {
    let paid = LegacyOrder {
        first_shard: Stage::Confirmed as usize,
        other_shards: [Stage::Confirmed as usize; 2],
    };
    let left: Vec<LegacyOrder> = std::iter::repeat_n(paid, CARTS.len()).collect();
    let before = Replica::from_shards(shards(&left));
    let mut driver = Driver::new(before.clone(), Schedule::Serial);
    driver.follower = Some(before.clone());
    for is_refused in [true, false] {
        settle_at(&mut driver, AT.plus_ms(10));
        for (order, promotions) in CARTS.iter().enumerate() {
            let nothing = |promotion: &usize| Item {
                promotion_id: promotion_id(PROMOTIONS[*promotion]),
                quantity: 0,
            };
            // Transfer the order, refund a part, then refund the rest without restocking.
            for (back, restock, to) in [(0, true, Some("bob")), (1, true, None), (3, false, None)] {
                let change = Command::ChangeOrder(Box::new(OrderChange {
                    order_id: id(order),
                    promotion_hint: None,
                    items: promotions.iter().take(back).map(nothing).collect(),
                    reason: ReturnReason::User,
                    refund: true,
                    restock,
                    pay_by: None,
                    pin: to.map(pin),
                    exchange: None,
                    keep_price: false,
                    to_front: false,
                }));
                driver.decide(&[change]);
            }
        }
        driver.end_batch().unwrap();
        if is_refused {
            driver.refuse_newest();
            assert!(driver.replica().shards().eq(before.shards()));
        }
    }
    driver.commit();
    driver.check_follower();
    for order in driver.follower().shards().flat_map(Shard::orders) {
        assert!(!order.state.live());
        assert_eq!(order.buyer.unwrap().pin, pin("bob"));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 250, ..ProptestConfig::default() })]

    #[test]
    fn in_doubt_orders_are_settled_before_any_command(left in left()) {
        let before = Replica::from_shards(shards(&left));
        let mut driver = Driver::new(before.clone(), Schedule::Serial);
        driver.follower = Some(reloaded(&before, 2));
        // A refused change set is reverted exactly, and then decided again.
        settle_at(&mut driver, AT.plus_ms(10));
        driver.end_batch();
        driver.refuse_newest();
        prop_assert!(driver.replica().shards().eq(before.shards()));
        settle_at(&mut driver, AT.plus_ms(10));
        driver.end_batch();
        driver.commit();
        let follower = driver.follower();
        prop_assert!(driver.replica().shards().eq(follower.shards()));
        let mut live = BTreeMap::new();
        for (order, left) in left.iter().enumerate() {
            let expected = match left.first_shard() {
                Stage::Absent | Stage::Tentative => None,
                Stage::Held => Some("held"),
                Stage::Confirmed => Some("confirmed"),
                Stage::Refunded => Some("returned"),
            };
            for promotion in CARTS[order] {
                let shard = follower.shard(shard_index_of(*promotion));
                let found = shard.order(&id(order));
                prop_assert_eq!(found.as_ref().map(|order| order.state.as_str()), expected);
                let is_live = found.is_some_and(|order| order.state.live());
                *live.entry(*promotion).or_insert(0) += u64::from(is_live);
            }
        }
        for (promotion, live) in live {
            let shard = follower.shard(shard_index_of(promotion));
            let counters = shard.promotions().next().unwrap().counters;
            prop_assert!(counters.balanced());
            prop_assert_eq!(counters.remaining, OFFERED - live);
        }
    }
}
