//! Closing a waiting list that is too long to return in one log entry. If the list is reopened
//! meanwhile, the remaining orders must still be returned.

use qiang_engine::command::{CommandResult, PromotionChange};
use qiang_engine::promotion::Terms;
use qiang_engine::shard::{DecisionContext, Retention};
use qiang_engine::waiting_list::WaitingList;
use qiang_engine::{Command, Refusal, UnixMs};

use super::{BEGINS_AT, NO_PURGE_MS};
use crate::driver::{Driver, Schedule};
use crate::support::{create, grab, promotion_id};

const WAITING: u32 = 5_000;
const LIST: WaitingList = WaitingList::of(WAITING);
const DAY_MS: u64 = 86_400_000;

fn batch_at(leader: &mut Driver, now: u64, commands: &[Command]) -> Vec<CommandResult> {
    let context = DecisionContext::at(UnixMs(now));
    leader.propose(commands, context, Retention::of(NO_PURGE_MS));
    leader.commit()
}

/// A leader with a full list on the promotion D, which is a member of the pool A.
fn with_full_list() -> Driver {
    let mut leader = Driver::leader(Schedule::Parallel(1));
    let member = Command::CreatePromotion {
        promotion_id: promotion_id("D"),
        quantity: 0,
        terms: Box::new(Terms {
            waiting_list: Some(LIST),
            pools: vec![promotion_id("A")],
            ends_at: Some(UnixMs(BEGINS_AT + DAY_MS)),
            ..Terms::default()
        }),
    };
    batch_at(&mut leader, BEGINS_AT, &[create("A", 0), member]);
    let join = |number: u32| {
        let mut grab = grab(&format!("o-{number}"), "alice", "1.2.3.4", &[("D", 1)]);
        grab.wait = true;
        Command::Grab(grab)
    };
    for joins in (0..WAITING).map(join).collect::<Vec<_>>().chunks(500) {
        batch_at(&mut leader, BEGINS_AT, joins);
    }
    assert_eq!(waiting(&leader), Some(WAITING));
    leader
}

fn waiting(leader: &Driver) -> Option<u32> {
    leader.published[&promotion_id("D")].waiting()
}

fn change(name: &str, change: PromotionChange) -> Command {
    let (promotion_id, change) = (promotion_id(name), Box::new(change));
    Command::ChangePromotion { promotion_id, change }
}

fn set_list(list: Option<WaitingList>) -> Command {
    change("D", PromotionChange { waiting_list: Some(list), ..PromotionChange::default() })
}

fn end_and_reopen(name: &str) -> [Command; 2] {
    let (promotion_id, ends_at) = (promotion_id(name), Some(None));
    let nothing = PromotionChange::default();
    let reopen = change(name, PromotionChange { ends_at, ..nothing });
    [Command::EndPromotion { promotion_id }, reopen]
}

#[test]
fn a_list_is_restored_only_after_all_its_orders_were_returned() {
    let remove_and_restore = [set_list(None), set_list(Some(LIST))];
    for [cause, undo] in [remove_and_restore, end_and_reopen("D"), end_and_reopen("A")] {
        let mut leader = with_full_list();
        assert!(batch_at(&mut leader, BEGINS_AT, &[cause])[0].is_ok());
        // The router retries in the same way.
        let attempts =
            (0..20).map(|_| batch_at(&mut leader, BEGINS_AT, std::slice::from_ref(&undo)));
        let results: Vec<CommandResult> = attempts.flatten().collect();
        assert_eq!(results[0], Err(Refusal::Unavailable), "{undo:?}");
        assert!(results[19].is_ok(), "{undo:?}");
        assert_eq!(waiting(&leader), Some(0), "{undo:?}");
    }
}

#[test]
fn a_sale_that_a_wrong_clock_ended_is_reopened_after_all_its_orders_were_returned() {
    let mut leader = with_full_list();
    batch_at(&mut leader, BEGINS_AT + DAY_MS, &[]);
    assert!((1..WAITING).contains(&waiting(&leader).unwrap()));
    for _ in 0..20 {
        leader.begin_batch(DecisionContext::at(UnixMs(BEGINS_AT)));
        leader.sequencer.undo_early_ends(UnixMs(BEGINS_AT)).unwrap();
        leader.sequencer.serve_waiting_lists().unwrap();
        leader.end_batch();
        leader.commit();
    }
    assert_eq!(leader.published[&promotion_id("D")].closed(), None);
    assert_eq!(waiting(&leader), Some(0));
}
