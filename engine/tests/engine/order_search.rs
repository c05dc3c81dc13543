//! Order searches terminate, even from a position that does not exist, and stop as soon as no later
//! order can match.

use qiang_engine::command::{NewestPosition, OrderFilter, OrderSearch, OrderStage, Position};
use qiang_engine::limits::SEARCH_SCAN_BUDGET;
use qiang_engine::{Answer, Command, ShardIndex, UnixMs};

use crate::sale_script::SaleScript;
use crate::support::{DrivenShard, create, grab};
use crate::transcripts::Script;

/// The order ids on one page, and the position at which to continue.
fn find(
    driven: &mut DrivenShard,
    from: Option<Position>,
    pay_before: Option<UnixMs>,
) -> (Vec<String>, Option<Position>) {
    let search = OrderSearch {
        filter: OrderFilter { pay_before, ..OrderFilter::default() },
        after: None,
        from,
        wanted: usize::MAX,
    };
    let found = driven.at(2_000_000, &Command::FindOrders(Box::new(search)));
    match found.unwrap() {
        Answer::FoundOrders { orders, next, .. } => {
            let ids = orders.iter().map(|order| order.order_id.to_string());
            (ids.collect(), next)
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_search_from_an_invalid_position_ends_without_results() {
    let mut driven = DrivenShard::new(1);
    driven.at(1_000, &create("A", 10)).unwrap();
    let held = Command::Grab(grab("held", "alice", "1.2.3.4", &[("A", 1)]));
    driven.at(1_000, &held).unwrap();
    for shard_index in [0, 1, 16, 255].map(ShardIndex) {
        for (bucket, slot) in [(u64::MAX, None), (u64::MAX, Some(u32::MAX))] {
            let due = Position::Due { bucket, shard_index, slot };
            assert_eq!(find(&mut driven, Some(due), None), (vec![], None));
        }
        let slot = u32::MAX;
        let last = Position::Slot { shard_index, slot };
        assert_eq!(find(&mut driven, Some(last), None), (vec![], None));
    }
}

#[test]
fn a_search_for_near_deadlines_does_not_scan_later_ones() {
    let mut driven = DrivenShard::new(1);
    driven.at(1_000, &create("A", 100_000)).unwrap();
    let mut grab_at = |now: u64, order: &str| {
        let grab = Command::Grab(grab(order, "alice", "1.2.3.4", &[("A", 1)]));
        match driven.at(now, &grab).unwrap() {
            Answer::Granted(granted) => granted.pay_by,
            other => panic!("{other:?}"),
        }
    };
    let soon = grab_at(1_000, "soon");
    for number in 0..=SEARCH_SCAN_BUDGET {
        grab_at(1_000_000, &format!("later-{number}"));
    }
    let found = find(&mut driven, None, Some(soon.plus_ms(1)));
    assert_eq!(found, (vec!["soon".to_owned()], None));
}

#[test]
fn an_order_is_found_although_a_new_one_lifts_its_run_between_two_steps() {
    let mut driven = DrivenShard::new(1);
    driven.at(1_000, &create("A", 100_000)).unwrap();
    let grab_at = |driven: &mut DrivenShard, now: u64, order: &str| {
        let grab = Command::Grab(grab(order, order, "1.2.3.4", &[("A", 1)]));
        driven.at(now, &grab).unwrap();
    };
    for number in 0..2 * SEARCH_SCAN_BUDGET {
        grab_at(&mut driven, 1_900_000, &format!("o-{number}"));
    }
    // It has the last group of slots, but the lowest time.
    grab_at(&mut driven, 1_800_000, "quiet");
    let start = Position::Newest(NewestPosition::START);
    let (first, next) = find(&mut driven, Some(start), None);
    assert!(next.is_some() && !first.contains(&"quiet".to_owned()));
    grab_at(&mut driven, 2_000_000, "new");
    let Some(Position::Newest(next)) = next else {
        panic!("{next:?}");
    };
    let search = OrderSearch {
        filter: OrderFilter { pin: "quiet".parse().ok(), ..OrderFilter::default() },
        after: None,
        from: Some(Position::Newest(next)),
        wanted: 1,
    };
    let search = Command::FindOrders(Box::new(search));
    let found = driven.at(2_000_000, &search).unwrap();
    assert!(matches!(found, Answer::FoundOrders { orders, .. } if orders.len() == 1));
}

/// The positions that are found in one step of a search for the waiting orders of `A`.
fn find_waiting(
    sale: &mut SaleScript,
    from: Option<Position>,
) -> (Vec<Option<u32>>, Option<Position>) {
    let filter = OrderFilter {
        promotion_id: "A".parse().ok(),
        state: Some(OrderStage::Waiting),
        ..OrderFilter::default()
    };
    let search = OrderSearch { filter, after: None, from, wanted: 40 };
    match sale.batch(vec![Command::FindOrders(Box::new(search))]).0.remove(0) {
        Ok(Answer::FoundOrders { orders, next, .. }) => {
            (orders.iter().map(|order| order.extras().position).collect(), next)
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_orders_of_a_list_are_found_by_position_but_only_after_the_draw() {
    let mut sale = SaleScript::new();
    let joins = (0..70).map(|n| format!("; grab w{n} p{n} 10.0.0.1 A:1 wait"));
    sale.play(&format!("create A quantity=0 list=99 draw=+5{}", joins.collect::<String>()));
    let by_rank = Some(Position::Waiting { rank: [0; 2] });
    assert_eq!(find_waiting(&mut sale, by_rank), (vec![], None));
    assert!(matches!(find_waiting(&mut sale, None).1, Some(Position::Slot { .. })));
    sale.play("wait 5");
    sale.play("grab late ann 10.0.0.1 A:1 wait; patch w33 front");
    let (first, next) = find_waiting(&mut sale, None);
    assert_eq!(first, (1..=40).map(Some).collect::<Vec<_>>());
    // Serving ten orders changes the positions, but the next page skips no order.
    sale.play("change A add=10");
    assert_eq!(find_waiting(&mut sale, next), ((31..=61).map(Some).collect(), None));
}
