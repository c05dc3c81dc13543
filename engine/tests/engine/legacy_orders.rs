//! Orders left by the former two-phase commit, in every state that it could produce. The first
//! leader of the merged log settles them before it decides anything else.

use std::sync::Arc;

use std::collections::BTreeMap;

use proptest::prelude::*;

use bytes::Bytes;
use qiang_engine::change_set::ChangeSet;
use qiang_engine::codec::Since;
use qiang_engine::command::OrderChange;
use qiang_engine::executor::SingleThread;
use qiang_engine::key_filter::KnownKeys;
use qiang_engine::order::legacy::{Told, TwoPhaseCommit};
use qiang_engine::order::{
    CartRole, GrantedItem, GrantedItems, Item, Items, OrderState, ReturnReason, SubOrderLink,
};
use qiang_engine::promotion::Channel;
use qiang_engine::record::{GrantRecord, ReturnedFrom};
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::sequencer::{Sequencer, SequencerAction};
use qiang_engine::shard::{Decision, DecisionContext, ShardSet};
use qiang_engine::{
    ChangeSetId, Command, FlowRecord, OrderId, Replica, Shard, ShardIndex, TryId, UnixMs,
};

use crate::support::SingleStep;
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

const STAGES: [Stage; 5] = [
    Stage::Absent,
    Stage::Tentative,
    Stage::Held,
    Stage::Confirmed,
    Stage::Refunded,
];

/// The first shard's progress on one order, and how far each other shard lags.
#[derive(Debug, Clone)]
struct LegacyOrder {
    first_shard: usize,
    other_shards: [usize; 2],
}

fn left() -> impl Strategy<Value = Vec<LegacyOrder>> {
    let one = (0..STAGES.len(), [0..STAGES.len(), 0..STAGES.len()]);
    let one = one.prop_map(|(first_shard, other_shards)| LegacyOrder {
        first_shard,
        other_shards,
    });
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
        CartRole::First {
            items: items_of(order),
        }
    } else {
        CartRole::Other {
            first_promotion: promotion_id(PROMOTIONS[CARTS[order][0]]),
        }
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
            items: if is_home {
                items_of(order)
            } else {
                GrantedItems::new()
            },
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
        let Ok(Decision::Records(records)) = decided else {
            panic!("it is new: {decided:?}")
        };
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

/// Ends a batch, and returns the change set that it proposes, if anything was decided.
fn end_batch(sequencer: &mut Sequencer<()>) -> Option<(ChangeSetId, Bytes)> {
    sequencer.end_batch(true);
    let mut actions = Vec::new();
    sequencer.take_actions(&mut actions);
    actions.into_iter().find_map(|action| match action {
        SequencerAction::Propose {
            change_set_id,
            bytes,
        } => Some((change_set_id, bytes)),
        _ => None,
    })
}

#[test]
fn later_leaders_do_not_settle_an_order_again() {
    let held = LegacyOrder {
        first_shard: Stage::Held as usize,
        other_shards: [Stage::Tentative as usize; 2],
    };
    let left: Vec<LegacyOrder> = std::iter::repeat_n(held, CARTS.len()).collect();
    let before = Replica::from_shards(shards(&left));
    let known_keys = KnownKeys::new(usize::from(SHARDS), 1);
    let mut sequencer: Sequencer<()> =
        Sequencer::new(before, 0, known_keys, Arc::new(SingleThread));
    let mut index = 0;
    // The first leader settles the orders, the second confirms them, and the third has nothing to
    // do.
    for (confirms, decides) in [(false, true), (true, true), (false, false)] {
        index += 1;
        sequencer.handle_blank(index, Some(index)).unwrap();
        sequencer.begin_batch(DecisionContext::at(AT.plus_ms(index)));
        assert!(sequencer.resolve_legacy_orders().unwrap());
        for order in (0..CARTS.len()).filter(|_| confirms) {
            let (order_id, promotion_hint) = (id(order), None);
            let confirm = Command::Confirm {
                order_id,
                promotion_hint,
                payment: Since(None),
            };
            sequencer
                .handle_command(ShardIndex(0), &confirm, ())
                .unwrap();
        }
        let proposed = end_batch(&mut sequencer);
        assert_eq!(proposed.is_some(), decides);
        if let Some((_, bytes)) = proposed {
            index += 1;
            sequencer.handle_change_set(index, &bytes).unwrap();
        }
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
    let mut follower = before.clone();
    let known_keys = KnownKeys::new(usize::from(SHARDS), 1);
    let mut sequencer: Sequencer<()> =
        Sequencer::new(before.clone(), 0, known_keys, Arc::new(SingleThread));
    for write_session in 1..=2 {
        sequencer
            .handle_blank(write_session, Some(write_session))
            .unwrap();
        sequencer.begin_batch(DecisionContext::at(AT.plus_ms(10)));
        assert!(sequencer.resolve_legacy_orders().unwrap());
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
                    exchange: Since::default(),
                    options: Since(None),
                }));
                sequencer
                    .handle_command(ShardIndex(0), &change, ())
                    .unwrap();
            }
        }
        let (change_set_id, bytes) = end_batch(&mut sequencer).unwrap();
        if write_session == 1 {
            sequencer.handle_refused(change_set_id).unwrap();
            assert!(sequencer.replica().shards().eq(before.shards()));
        } else {
            let change_set = ChangeSet::decode(&bytes).unwrap();
            follower
                .apply_change_set(write_session, &change_set)
                .unwrap();
        }
    }
    assert!(sequencer.replica().shards().eq(follower.shards()));
    for order in follower.shards().flat_map(Shard::orders) {
        assert!(!order.state.live());
        assert_eq!(order.buyer.unwrap().pin, pin("bob"));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, ..ProptestConfig::default() })]

    #[test]
    fn in_doubt_orders_are_settled_before_any_command(left in left()) {
        let before = Replica::from_shards(shards(&left));
        // Save and load the state, as a restart does.
        let mut saved = Vec::new();
        before.clone().save(&mut saved, &SingleThread).unwrap();
        let mut follower = Replica::load(&mut saved.as_slice(), 2, &SingleThread).unwrap();
        let known_keys = KnownKeys::new(usize::from(SHARDS), 1);
        let mut sequencer: Sequencer<()> = Sequencer::new(before.clone(), 0, known_keys, Arc::new(SingleThread));
        for write_session in 1..=2 {
            sequencer.handle_blank(write_session, Some(write_session)).unwrap();
            sequencer.begin_batch(DecisionContext::at(AT.plus_ms(10)));
            prop_assert!(sequencer.resolve_legacy_orders().unwrap());
            let Some((change_set_id, bytes)) = end_batch(&mut sequencer) else { continue };
            if write_session == 1 {
                // A refused change set is reverted exactly, and then decided again.
                sequencer.handle_refused(change_set_id).unwrap();
                prop_assert!(sequencer.replica().shards().eq(before.shards()));
            } else {
                follower.apply_change_set(write_session, &ChangeSet::decode(&bytes).unwrap()).unwrap();
            }
        }
        prop_assert!(sequencer.replica().shards().eq(follower.shards()));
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
