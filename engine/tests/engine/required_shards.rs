//! An actor decides a command over the shards that it requires. The result must be that of deciding
//! it over all sixteen shards, also for orders that only old data or a forced recovery can contain.

use proptest::prelude::*;
use qiang_engine::command::{CommandResult, OrderChange, sum_items};
use qiang_engine::order::ReturnReason;
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::shard::{Decision, DecisionContext, ShardSet};
use qiang_engine::{Command, Refusal, Replica, Shard, ShardIndex, UnixMs};

use crate::driver::{Driver, Schedule};
use crate::support::{create, grab, order_id, pin, promotion_id};

/// Each is on a different shard.
const PROMOTIONS: [&str; 4] = ["A", "E", "C", "D"];

fn context() -> DecisionContext {
    DecisionContext::at(UnixMs(1_000))
}

fn shard_of_promotion(name: &str) -> ShardIndex {
    shard_of(&promotion_id(name)).shard_index()
}

fn grab_of(order: &str, promotions: &[&str]) -> Command {
    let items: Vec<_> = promotions.iter().map(|name| (*name, 1)).collect();
    Command::Grab(grab(order, "alice", "203.0.113.9", &items))
}

fn cancel(order: &str, promotions: &[&str], hint: Option<&str>) -> Command {
    Command::Cancel {
        order_id: order_id(order),
        reason: ReturnReason::User,
        refund: true,
        promotion_ids: promotions.iter().map(|name| promotion_id(name)).collect(),
        promotion_hint: hint.map(promotion_id),
        scope: None,
    }
}

/// The reference: decides a command over all shards and applies its records.
fn execute(shards: &mut [Shard], shard: ShardIndex, command: &Command) -> CommandResult {
    let decision = ShardSet::new(&*shards).decide(shard, command, &context());
    match decision.map_err(Refusal::Rejected)? {
        Decision::Answer(answer) => Ok(answer),
        Decision::Records(records) | Decision::Paid(records, _) => {
            for (shard, record) in &records {
                shards[shard.index()].apply(record).unwrap();
            }
            Ok(ShardSet::new(&*shards).answer_to(&records, &context()))
        }
    }
}

fn first_shard_of(command: &Command) -> ShardIndex {
    match command {
        Command::Grab(grab) => shard_of(&grab.items[0].promotion_id).shard_index(),
        _ => ShardIndex(0),
    }
}

/// Shards with two orders of one id, an order beside a cancel in advance of its id, a complete
/// cart, and carts that have lost their first or another sub-order.
fn unusual_shards() -> Vec<Shard> {
    let mut empty = vec![Shard::new(1); usize::from(SHARDS)];
    for name in PROMOTIONS {
        execute(&mut empty, shard_of_promotion(name), &create(name, 100)).unwrap();
    }
    let mut shards = empty.clone();
    for (command, lost_part) in [
        (grab_of("twice", &["A"]), None),
        (grab_of("twice", &["E"]), None),
        (grab_of("shadowed", &["C"]), None),
        (cancel("shadowed", &["D"], None), None),
        (grab_of("cart", &["A", "E", "C"]), None),
        (grab_of("no-primary", &["A", "E", "C"]), Some(0)),
        (grab_of("no-secondary", &["A", "E", "C"]), Some(1)),
    ] {
        // Each is decided on empty shards, so it does not see the other orders of its id.
        let decision = ShardSet::new(&empty).decide(first_shard_of(&command), &command, &context());
        let Ok(Decision::Records(records)) = decision else {
            panic!("not accepted: {command:?}");
        };
        for (part, (shard, record)) in records.iter().enumerate() {
            if Some(part) != lost_part {
                shards[shard.index()].apply(record).unwrap();
            }
        }
    }
    shards
}

fn commands() -> impl Strategy<Value = Command> {
    let orders = &["twice", "shadowed", "cart", "no-primary", "no-secondary", "new"];
    let promotion = || prop::sample::select(&PROMOTIONS);
    let parts = (
        0..5_u8,
        prop::sample::select(orders),
        prop::collection::vec(promotion(), 1..4),
        prop::option::of(promotion()),
    );
    parts.prop_map(|(kind, order, promotions, hint)| {
        let (order_id, promotion_hint) = (order_id(order), hint.map(promotion_id));
        match kind {
            0 => grab_of(order, &promotions),
            1 => cancel(order, &promotions[1..], hint),
            2 => Command::Confirm { order_id, promotion_hint, payment: None },
            3 => Command::GetOrder { order_id, promotion_hint },
            _ => Command::ChangeOrder(Box::new(OrderChange {
                order_id,
                promotion_hint,
                items: sum_items(promotions[1..].iter().map(|name| (promotion_id(name), 0)))
                    .unwrap(),
                reason: ReturnReason::User,
                refund: true,
                restock: true,
                pay_by: None,
                pin: Some(pin("bob")),
                exchange: None,
                keep_price: false,
                to_front: false,
            })),
        }
    })
}

#[test]
fn the_unusual_shards_have_an_ambiguous_order() {
    let command = Command::GetOrder { order_id: order_id("twice"), promotion_hint: None };
    let Err(Refusal::Rejected(rejection)) = execute(&mut unusual_shards(), ShardIndex(0), &command)
    else {
        panic!("the order is not rejected");
    };
    assert_eq!(rejection.code, qiang_engine::command::Code::AmbiguousOrder);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn a_run_gives_the_results_of_deciding_over_all_shards(
        commands in prop::collection::vec(commands(), 1..24),
    ) {
        let mut reference = unusual_shards();
        let mut driver = Driver::new(Replica::from_shards(reference.clone()), Schedule::Together);
        driver.begin_write_session();
        driver.begin_batch(context());
        driver.decide_on(None, commands.clone());
        driver.end_batch();
        let results = driver.commit();
        let expected = |command| execute(&mut reference, first_shard_of(command), command);
        prop_assert_eq!(results, commands.iter().map(expected).collect::<Vec<_>>());
        prop_assert!(driver.replica().shards().eq(&reference));
    }
}
