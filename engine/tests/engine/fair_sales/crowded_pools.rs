//! Scenarios with many members of a few pools, and with orders of many sizes. Several lists then
//! share a queue of candidates, and one list has several candidates.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use qiang_engine::command::PromotionChange;
use qiang_engine::order::ReturnReason;
use qiang_engine::promotion::Terms;
use qiang_engine::routing::shard_of;
use qiang_engine::waiting_list::{Draw, WaitingList};
use qiang_engine::{Command, PromotionId, UnixMs};

use super::coverage::Coverage;
use super::steps::{Batch, Ending, Pick, Step};
use crate::limits::sale::with_options;
use crate::support::{grab, promotion_id};

fn pools() -> Vec<PromotionId> {
    ["A", "C", "D"].map(promotion_id).into()
}

/// Twelve promotions on two shards.
fn members() -> Vec<PromotionId> {
    let ids = (0..999).map(|number| promotion_id(&format!("m-{number}")));
    ids.filter(|id| shard_of(id).0 < 2).take(12).collect()
}

prop_compose! {
    fn create(id: PromotionId)(
        quantity in select(&[0, 1, 2, 5, 20, 60][..]),
        strict in prop::bool::weighted(0.25),
        seed in prop::option::weighted(0.1, any::<u8>()),
        of in prop_oneof![Just(pools()[..1].to_vec()), subsequence(pools(), 1..=3).prop_shuffle()],
    ) -> Step {
        let terms = Box::new(Terms {
            waiting_list: Some(WaitingList { strict, ..WaitingList::of(99) }),
            draw: seed.map(|seed| Draw::new(UnixMs(100), [seed; 32])),
            pools: if pools().contains(&id) { Vec::new() } else { of },
            ..Terms::default()
        });
        Step::Promotion(Command::CreatePromotion { promotion_id: id.clone(), quantity, terms })
    }
}

fn grab_step(id: &PromotionId, units: u32, wait: bool) -> Step {
    let grab = grab("new", "alice", "1.2.3.4", &[(id.as_str(), units)]);
    Step::Grab(with_options(grab, wait, Vec::new()))
}

fn step() -> impl Strategy<Value = Step> {
    let any_id = || prop_oneof![select(pools()), select(members())];
    let grabbed = prop_oneof![1 => select(pools()), 6 => select(members())];
    let command = prop_oneof![
        30 => (any_id(), -2..7_i64).prop_map(|(promotion_id, units)| {
            let change = PromotionChange { add_quantity: Some(units), ..Default::default() };
            Command::ChangePromotion { promotion_id, change: Box::new(change) }
        }),
        8 => (any_id(), prop::bool::weighted(0.3))
            .prop_map(|(promotion_id, stopped)| Command::StopPromotion { promotion_id, stopped }),
        1 => any_id().prop_map(|promotion_id| Command::EndPromotion { promotion_id }),
    ];
    let waiting = || (0..60_usize).prop_map(Pick::Waiting);
    let order = prop_oneof![waiting(), (0..60_usize).prop_map(Pick::Holding)];
    prop_oneof![
        8 => (grabbed, 1..5_u32, prop::bool::weighted(0.8))
            .prop_map(|(id, units, wait)| grab_step(&id, units, wait)),
        3 => command.prop_map(Step::Promotion),
        2 => order.prop_map(|pick| Step::Cancel(pick, ReturnReason::User, true)),
        1 => (waiting(), prop::option::of(1..3_u32), any::<bool>())
            .prop_map(|(pick, keep, to_front)| Step::ChangeWaiting(pick, keep, to_front)),
    ]
    .boxed()
}

prop_compose! {
    fn batch()(
        steps in vec(step(), 1..4),
        ending in prop_oneof![
            12 => Just(Ending::Commit),
            1 => select(&[Ending::Refuse, Ending::Restart][..]),
        ],
    ) -> Batch {
        Batch { after_ms: 50, steps, ending }
    }
}

/// Pool D is sold out, and its total quantity decides which of the list's orders is the head. Grabs
/// of every size then find out how many units of pool C are kept.
#[test]
fn a_strict_list_keeps_units_for_a_head_behind_many_orders_that_exceed_a_pool() {
    let (member, pools) = (&members()[0], &pools()[1..]);
    let create = |id: &PromotionId, quantity: u32, terms: Terms| {
        Step::Promotion(Command::CreatePromotion {
            promotion_id: id.clone(),
            quantity: quantity.into(),
            terms: Box::new(terms),
        })
    };
    let strict = Terms {
        waiting_list: Some(WaitingList { strict: true, ..WaitingList::of(99) }),
        pools: pools.to_vec(),
        ..Terms::default()
    };
    for total in 1..=11 {
        let set_up = vec![
            create(&pools[0], 12, Terms::default()),
            create(&pools[1], total, Terms::default()),
            create(member, 20, strict.clone()),
            grab_step(&pools[1], total, false),
        ];
        let waiting = (1..=11).rev().map(|units| grab_step(member, units, true));
        let grabs = (1..=12).rev().map(|units| grab_step(&pools[0], units, false));
        let batches = [set_up, waiting.collect(), grabs.collect()].map(|steps| Batch {
            after_ms: 50,
            steps,
            ending: Ending::Commit,
        });
        super::run(&batches, 1, &mut Coverage::default());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn every_batch_matches_the_reference_model(
        creates in pools().into_iter().chain(members()).map(create).collect::<Vec<_>>(),
        rush in vec(step(), 40),
        mut batches in vec(batch(), 25),
        seed in any::<u64>(),
    ) {
        // These orders are more than a list can have as candidates.
        let ever_smaller = (1..=11).rev().map(|units| grab_step(&members()[0], units, true));
        batches[0].steps = creates.into_iter().chain(ever_smaller).chain(rush).collect();
        batches[0].ending = Ending::Commit;
        super::run(&batches, seed, &mut Coverage::default());
    }
}
