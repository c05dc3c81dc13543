//! The work of a batch does not grow with the waiting lists and pool members that it leaves alone.

use std::sync::Arc;

use super::Sequencer;
use crate::execution::executor::SingleThread;
use crate::execution::replica::Replica;
use crate::ids::{PromotionId, UnixMs};
use crate::limits::LISTS_SCAN_BUDGET;
use crate::log::record::{FlowRecord, PromotionChanged};
use crate::model::command::{Command, CommandChunk, Grab, OrderChange, PromotionChange, sum_items};
use crate::model::order::ReturnReason;
use crate::model::promotion::{Channel, Terms};
use crate::model::waiting_list::{Draw, WaitingList};
use crate::routing::{SHARDS, shard_of};
use crate::shard::key_filter::KnownKeys;
use crate::shard::{DecisionContext, PROMOTION_READS};

fn leader() -> Sequencer<()> {
    let shards = usize::from(SHARDS);
    let (replica, keys) = (Replica::new(shards, 1), KnownKeys::new(shards, 1));
    let mut sequencer = Sequencer::new(replica, 0, keys, Arc::new(SingleThread));
    sequencer.handle_blank(1, Some(1)).unwrap();
    sequencer.begin_batch(DecisionContext::at(UnixMs(1_000)));
    sequencer
}

/// Decides a command about a promotion in a batch of its own. Returns how often that read one.
fn reads_of(
    sequencer: &mut Sequencer<()>,
    id: PromotionId,
    command: impl FnOnce(PromotionId) -> Command,
) -> u64 {
    let (before, shard) = (PROMOTION_READS.get(), shard_of(&id).shard_index());
    sequencer.begin_batch(*sequencer.context());
    assert!(sequencer.resolve_two_phase_orders().unwrap());
    let mut chunks = CommandChunk::split(Arc::new([command(id)]), Some(shard));
    sequencer.submit(chunks.next().unwrap(), ());
    sequencer.decide().unwrap();
    assert!(!sequencer.batch.is_empty(), "the command was refused");
    sequencer.serve_waiting_lists().unwrap();
    sequencer.end_batch(true);
    PROMOTION_READS.get() - before
}

fn create(sequencer: &mut Sequencer<()>, id: &str, quantity: u64, terms: Terms) -> u64 {
    reads_of(sequencer, id.parse().unwrap(), |promotion_id| Command::CreatePromotion {
        promotion_id,
        quantity,
        terms: Box::new(terms),
    })
}

fn grab(sequencer: &mut Sequencer<()>, id: &str, buyer: &str, wait: bool) -> u64 {
    grab_units(sequencer, id, buyer, 1, wait)
}

fn grab_units(sequencer: &mut Sequencer<()>, id: &str, buyer: &str, units: u32, wait: bool) -> u64 {
    reads_of(sequencer, id.parse().unwrap(), |id| {
        Command::Grab(Grab {
            wait,
            ..Grab::new(
                buyer.parse().unwrap(),
                buyer.parse().unwrap(),
                [10, 0, 0, 1].into(),
                Channel::App,
                sum_items([(id, units)]).unwrap(),
            )
        })
    })
}

#[test]
fn idle_waiting_lists_add_no_work_to_an_unrelated_grab() {
    let mut sequencer = leader();
    create(&mut sequencer, "plain", 9, Terms::default());
    let alone = grab(&mut sequencer, "plain", "ann", false);
    for number in 0..5_000 {
        let (id, waiting_list) = (format!("list-{number}"), Some(WaitingList::of(9)));
        create(&mut sequencer, &id, 0, Terms { waiting_list, ..Terms::default() });
        grab(&mut sequencer, &id, &id, true);
    }
    let beside_lists = grab(&mut sequencer, "plain", "bob", false);
    assert!(beside_lists <= alone + 1, "{beside_lists} reads against {alone}");
}

#[test]
fn the_last_member_of_a_pool_takes_as_much_work_as_the_first() {
    let mut sequencer = leader();
    create(&mut sequencer, "hall", 9, Terms::default());
    let member = |number| {
        let pools = vec!["hall".parse().unwrap()];
        create(&mut sequencer, &format!("seat-{number}"), 1, Terms { pools, ..Terms::default() })
    };
    let reads: Vec<u64> = (0..8_000).map(member).collect();
    assert_eq!(reads.iter().max(), Some(&reads[0]));
}

fn add_units(sequencer: &mut Sequencer<()>, id: &str, units: i64) -> u64 {
    let change = PromotionChange { add_quantity: Some(units), ..PromotionChange::default() };
    change_promotion(sequencer, id, change)
}

fn change_promotion(sequencer: &mut Sequencer<()>, id: &str, change: PromotionChange) -> u64 {
    let change = Box::new(change);
    reads_of(sequencer, id.parse().unwrap(), |promotion_id| Command::ChangePromotion {
        promotion_id,
        change,
    })
}

fn idle_batch_at(sequencer: &mut Sequencer<()>, now: u64) {
    sequencer.begin_batch(DecisionContext::at(UnixMs(now)));
    sequencer.serve_waiting_lists().unwrap();
    sequencer.end_batch(true);
}

fn with_list(pools: &[&str]) -> Terms {
    Terms {
        waiting_list: Some(WaitingList::of(9)),
        pools: pools.iter().map(|id| id.parse().unwrap()).collect(),
        ..Terms::default()
    }
}

fn is_served(sequencer: &Sequencer<()>, order: &str) -> bool {
    let mut shards = sequencer.replica.shards();
    let order = shards.find_map(|shard| shard.order(&order.parse().unwrap()));
    order.unwrap().state.holds_units()
}

#[test]
fn sold_out_members_with_orders_add_no_work_to_their_pool() {
    let reads_with = |members: usize| {
        let sequencer = &mut leader();
        create(sequencer, "hall", 9, Terms::default());
        create(sequencer, "free", 9, with_list(&["hall"]));
        for id in (0..members).map(|number| format!("seat-{number}")) {
            create(sequencer, &id, 0, with_list(&["hall"]));
            grab(sequencer, &id, &id, true);
        }
        let reads = [
            grab(sequencer, "free", "ann", false),
            grab(sequencer, "seat-1", "bob", true),
            add_units(sequencer, "hall", 1),
            add_units(sequencer, "seat-2", 1),
        ];
        assert!(is_served(sequencer, "seat-2"));
        reads
    };
    assert_eq!(reads_with(200), reads_with(2_000));
}

#[test]
fn a_release_finds_the_oldest_fitting_order_without_visiting_all_lists_of_the_pool() {
    let reads_with = |members: usize| {
        let sequencer = &mut leader();
        create(sequencer, "hall", 9, Terms::default());
        create(sequencer, "stalls", 0, Terms::default());
        let ids = (0..members).map(|number| format!("seat-{number}"));
        for id in ids.clone() {
            create(sequencer, &id, 9, with_list(&["hall", "stalls"]));
            grab_units(sequencer, &id, &format!("pair-{id}"), 2, true);
        }
        for id in ids {
            grab(sequencer, &id, &id, true);
        }
        let reads = [
            grab(sequencer, "hall", "ann", false),
            grab(sequencer, "seat-1", "bob", true),
            add_units(sequencer, "hall", 1),
            add_units(sequencer, "stalls", 1),
        ];
        assert!(is_served(sequencer, "seat-0") && !is_served(sequencer, "seat-1"));
        reads
    };
    assert_eq!(reads_with(200), reads_with(2_000));
}

#[test]
fn a_new_leader_scans_the_lists_in_steps_and_serves_all_of_them() {
    let old = &mut leader();
    let ids: Vec<_> = (0..8 * LISTS_SCAN_BUDGET).map(|number| format!("list-{number}")).collect();
    for id in &ids {
        create(old, id, 0, with_list(&[]));
        grab(old, id, id, true);
    }
    // The old leader has released units, but has not served the orders.
    let (mut replica, released) = (old.replica.clone(), ids.iter().step_by(100));
    for id in released.clone().map(|id| id.parse().unwrap()) {
        let shard = replica.shard_mut(shard_of(&id).shard_index());
        let added = Box::new(PromotionChanged {
            promotion_id: id,
            terms_before: None,
            terms_after: None,
            add_quantity: 1,
            stopped_before: false,
            stopped_after: false,
            at: UnixMs(1_000),
        });
        shard.apply(&FlowRecord::PromotionChanged(added)).unwrap();
    }
    let new = &mut leader();
    new.handle_snapshot(2, replica).unwrap();
    new.handle_blank(3, Some(2)).unwrap();
    for batch in 0..8 {
        let reads = create(new, &format!("new-{batch}"), 1, Terms::default());
        assert!(reads < 8 * LISTS_SCAN_BUDGET as u64, "{reads}");
    }
    assert!(released.into_iter().all(|id| is_served(new, id)));
}

#[test]
fn after_a_clock_is_set_back_orders_are_served_once_their_pool_starts_again() {
    let sequencer = &mut leader();
    idle_batch_at(sequencer, 60_000);
    let starts_at = Some(UnixMs(50_000));
    create(sequencer, "hall", 9, Terms { starts_at, ..Terms::default() });
    create(sequencer, "seat", 0, with_list(&["hall"]));
    grab(sequencer, "seat", "ann", true);
    idle_batch_at(sequencer, 10_000);
    add_units(sequencer, "seat", 1);
    idle_batch_at(sequencer, 49_999);
    assert!(!is_served(sequencer, "ann"));
    idle_batch_at(sequencer, 50_000);
    assert!(is_served(sequencer, "ann"));
}

#[test]
fn strict_lists_that_keep_units_of_the_same_pools_are_not_visited_by_a_grab() {
    let reads_with = |members: usize| {
        let sequencer = &mut leader();
        create(sequencer, "hall", 2 * members as u64 + 8, Terms::default());
        create(sequencer, "stalls", 9, Terms::default());
        grab_units(sequencer, "stalls", "ann", 8, false);
        for number in 0..members {
            let (id, mut terms) = (format!("seat-{number}"), with_list(&["hall", "stalls"]));
            terms.pools.rotate_left(number % 2);
            terms.waiting_list.as_mut().unwrap().strict = true;
            create(sequencer, &id, 9, terms);
            grab_units(sequencer, &id, &id, 2, true);
        }
        grab_units(sequencer, "hall", "bob", 8, false)
    };
    assert_eq!(reads_with(200), reads_with(600));
}

#[test]
fn an_order_moved_to_the_front_precedes_a_draw_that_is_dated_at_the_epoch() {
    let sequencer = &mut leader();
    create(sequencer, "hall", 0, Terms::default());
    let draw = Some(Draw::new(UnixMs(9_000), [7; 32]));
    create(sequencer, "drawn", 9, Terms { draw, ..with_list(&["hall"]) });
    create(sequencer, "seat", 9, with_list(&["hall"]));
    for buyer in ["ann", "bob", "cai", "dan"] {
        grab(sequencer, "drawn", buyer, true);
    }
    grab(sequencer, "seat", "eve", true);
    let draw_at = Some(UnixMs(0));
    change_promotion(sequencer, "drawn", PromotionChange { draw_at, ..PromotionChange::default() });
    reads_of(sequencer, "seat".parse().unwrap(), |id| {
        Command::ChangeOrder(Box::new(OrderChange {
            promotion_hint: Some(id),
            to_front: true,
            ..OrderChange::of(&"eve".parse().unwrap())
        }))
    });
    add_units(sequencer, "hall", 1);
    assert!(is_served(sequencer, "eve"));
}

fn cancel(sequencer: &mut Sequencer<()>, id: &str, order: &str) -> u64 {
    reads_of(sequencer, id.parse().unwrap(), |id| Command::Cancel {
        order_id: order.parse().unwrap(),
        reason: ReturnReason::User,
        refund: false,
        promotion_ids: Vec::new(),
        promotion_hint: Some(id),
        scope: None,
    })
}

#[test]
fn a_release_does_not_visit_the_other_lists_of_an_ample_pool() {
    let reads_with = |members: usize| {
        let sequencer = &mut leader();
        create(sequencer, "day", 1_000_000, Terms::default());
        for number in 0..members {
            let (size, id) = (format!("size-{number}"), format!("shirt-{number}"));
            let mut terms = with_list(&["day", &size]);
            let is_strict = number % 2 == 1;
            terms.waiting_list.as_mut().unwrap().strict = is_strict;
            create(sequencer, &size, 2, Terms::default());
            create(sequencer, &id, 1_000_000, terms);
            grab(sequencer, &id, &format!("first-{id}"), false);
            grab_units(sequencer, &id, &id, 2, true);
        }
        ["shirt-0", "shirt-1"].map(|id| {
            assert!(!is_served(sequencer, id));
            let reads = cancel(sequencer, id, &format!("first-{id}"));
            assert!(is_served(sequencer, id));
            reads
        })
    };
    assert_eq!(reads_with(20), reads_with(200));
}

#[test]
fn a_pool_that_becomes_ample_when_a_strict_order_leaves_serves_the_blocked_order() {
    let sequencer = &mut leader();
    create(sequencer, "hall", 4, Terms::default());
    let mut strict = with_list(&["hall"]);
    strict.waiting_list.as_mut().unwrap().strict = true;
    create(sequencer, "box", 4, strict);
    create(sequencer, "seat", 9, with_list(&["hall"]));
    grab(sequencer, "box", "ann", false);
    grab_units(sequencer, "box", "bob", 4, true);
    grab(sequencer, "seat", "cai", true);
    assert!(!is_served(sequencer, "cai"));
    cancel(sequencer, "box", "bob");
    assert!(is_served(sequencer, "cai"));
}

#[test]
fn a_resumed_ample_pool_serves_more_lists_than_fit_in_one_batch() {
    let sequencer = &mut leader();
    let set_stopped = |sequencer: &mut Sequencer<()>, stopped| {
        reads_of(sequencer, "day".parse().unwrap(), |promotion_id| Command::StopPromotion {
            promotion_id,
            stopped,
        })
    };
    create(sequencer, "day", 1_000_000, Terms::default());
    let ids: Vec<_> = (0..1_200).map(|number| format!("seat-{number}")).collect();
    for id in &ids {
        create(sequencer, id, 0, with_list(&["day"]));
        grab(sequencer, id, id, true);
    }
    set_stopped(sequencer, true);
    for id in &ids {
        add_units(sequencer, id, 1);
    }
    set_stopped(sequencer, false);
    assert!(!ids.iter().all(|id| is_served(sequencer, id)));
    for _ in 0..3 {
        idle_batch_at(sequencer, 1_000);
    }
    assert!(ids.iter().all(|id| is_served(sequencer, id)));
}

#[test]
fn orders_are_served_at_the_start_of_a_pool_that_became_ample_before_it() {
    let sequencer = &mut leader();
    idle_batch_at(sequencer, 60_000);
    let starts_at = Some(UnixMs(50_000));
    create(sequencer, "hall", 1, Terms { starts_at, ..Terms::default() });
    create(sequencer, "seat", 0, with_list(&["hall"]));
    grab(sequencer, "hall", "ann", false);
    grab(sequencer, "seat", "bob", true);
    idle_batch_at(sequencer, 10_000);
    cancel(sequencer, "hall", "ann");
    add_units(sequencer, "seat", 1);
    assert!(!is_served(sequencer, "bob"));
    idle_batch_at(sequencer, 50_000);
    assert!(is_served(sequencer, "bob"));
}

#[test]
fn paused_lists_are_neither_drawn_nor_served_until_the_pause_ends() {
    let sequencer = &mut leader();
    let draw = Some(Draw::new(UnixMs(2_000), [7; 32]));
    create(sequencer, "drawn", 1, Terms { draw, ..with_list(&[]) });
    create(sequencer, "seat", 0, with_list(&[]));
    grab(sequencer, "drawn", "ann", true);
    grab(sequencer, "seat", "bob", true);

    let paused = DecisionContext { awaits_take_over: true, ..DecisionContext::at(UnixMs(3_000)) };
    sequencer.begin_batch(paused);
    add_units(sequencer, "seat", 1);
    assert!(!is_served(sequencer, "ann") && !is_served(sequencer, "bob"));

    idle_batch_at(sequencer, 4_000);
    assert!(is_served(sequencer, "ann") && is_served(sequencer, "bob"));
}
