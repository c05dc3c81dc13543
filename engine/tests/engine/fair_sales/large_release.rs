//! A release that takes several log entries. Random scenarios are too small for that.

use qiang_engine::change::{ChangeEvent, OrderEventKind, events_in};
use qiang_engine::command::{Code, CommandResult, PromotionChange};
use qiang_engine::promotion::Terms;
use qiang_engine::shard::{DecisionContext, Retention};
use qiang_engine::waiting_list::WaitingList;
use qiang_engine::{Command, OrderId, Refusal, UnixMs};

use super::{BEGINS_AT, NO_PURGE_MS};
use crate::driver::{Driver, Schedule};
use crate::support::{create, grab, promotion_id};

const WAITING: u32 = 2_000;

/// Commits one batch. Returns its results, and the orders that it granted.
fn batch(leader: &mut Driver, commands: &[Command]) -> (Vec<CommandResult>, Vec<OrderId>) {
    let context = DecisionContext::at(UnixMs(BEGINS_AT));
    let entry = leader.propose(commands, context, Retention::of(NO_PURGE_MS));
    let events = entry.iter().flat_map(|entry| events_in(entry).unwrap());
    let granted = events.filter_map(|event| match event {
        ChangeEvent::Order(order) if matches!(order.kind, OrderEventKind::Granted { .. }) => {
            Some(order.order_id)
        }
        _ => None,
    });
    let granted = granted.collect();
    (leader.commit(), granted)
}

#[test]
fn a_large_release_is_served_in_steps_oldest_first_and_no_grab_gets_between() {
    let mut leader = Driver::leader(Schedule::Parallel(1));
    let member = |name| Command::CreatePromotion {
        promotion_id: promotion_id(name),
        quantity: WAITING.into(),
        terms: Box::new(Terms {
            waiting_list: Some(WaitingList::of(WAITING)),
            pools: vec![promotion_id("A")],
            ..Terms::default()
        }),
    };
    batch(&mut leader, &[create("A", 0), member("D"), member("E")]);
    // One list has most orders, so it uses up its share of a step before the other.
    let join = |number: u32| {
        let list = if number.is_multiple_of(10) { "E" } else { "D" };
        let mut grab = grab(&format!("o-{number}"), "alice", "1.2.3.4", &[(list, 1)]);
        grab.wait = true;
        Command::Grab(grab)
    };
    let joins: Vec<Command> = (0..WAITING).map(join).collect();
    for joins in joins.chunks(500) {
        batch(&mut leader, joins);
    }

    let winners = &joins[..joins.len() - 10];
    let release = Command::ChangePromotion {
        promotion_id: promotion_id("A"),
        change: Box::new(PromotionChange {
            add_quantity: i64::try_from(winners.len()).ok(),
            ..PromotionChange::default()
        }),
    };
    let (_, mut served) = batch(&mut leader, &[release]);
    assert!((1..winners.len()).contains(&served.len()), "{}", served.len());
    let late = ["A", "D", "E"].map(|name| grab(name, "bob", "1.2.3.4", &[(name, 1)]));
    while served.len() < winners.len() {
        let (results, granted) = batch(&mut leader, &late.clone().map(Command::Grab));
        for result in results {
            let Err(Refusal::Rejected(rejection)) = result else {
                panic!("{result:?}");
            };
            assert_eq!(rejection.code, Code::SoldOut { remaining: 0 });
        }
        assert!(!granted.is_empty(), "stalled after {}", served.len());
        served.extend(granted);
    }
    assert!(served.iter().eq(winners.iter().filter_map(Command::order_id)));
}
