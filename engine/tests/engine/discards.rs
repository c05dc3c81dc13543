//! A promotion that never had an order can move its start, or be discarded.

use qiang_engine::change::{change_set_until, events_in};
use qiang_engine::codec;
use qiang_engine::command::{Code, PromotionChange};
use qiang_engine::promotion::PromotionState;
use qiang_engine::{Answer, Command, Refusal};
use qiang_testkit::golden;

use crate::changes::{Leader, grab_of};
use crate::sale_script::SaleScript;
use crate::script::ScriptLine;
use crate::support::{RECORDS, create, promotion_id, shard_index_of};

fn discard(promotion: &str) -> Command {
    let promotion_id = promotion_id(promotion);
    Command::DiscardPromotion { promotion_id }
}

fn change(change: PromotionChange) -> Command {
    Command::ChangePromotion { promotion_id: promotion_id("A"), change: Box::new(change) }
}

fn sale_after(lines: &str) -> SaleScript {
    let mut sale = SaleScript::new();
    let commands = lines.split(';').map(|line| ScriptLine::of(line).command());
    assert!(sale.batch(commands.collect()).0.iter().all(Result::is_ok));
    sale
}

/// The promotion's state after the command, or the code that rejects the command.
fn outcome(sale: &mut SaleScript, command: Command) -> Result<PromotionState, Code> {
    match sale.batch(vec![command]).0.remove(0) {
        Ok(Answer::Promotion { view, .. }) => Ok(view.state(sale.now)),
        Err(Refusal::Rejected(rejection)) => Err(rejection.code),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_discard_frees_the_id_but_a_delete_does_not() {
    let mut sale = sale_after("create A quantity=1; create B quantity=1; delete B");
    assert_eq!(outcome(&mut sale, create("B", 2)), Err(Code::Deleted));
    for id in ["A", "B"] {
        assert_eq!(outcome(&mut sale, discard(id)), Ok(PromotionState::Deleted));
        assert_eq!(outcome(&mut sale, discard(id)), Err(Code::PromotionNotFound));
        assert_eq!(outcome(&mut sale, create(id, 2)), Ok(PromotionState::Active));
    }
}

#[test]
fn any_order_fixes_the_start_and_prevents_a_discard() {
    let postpone = |sale: &SaleScript| {
        change(PromotionChange {
            starts_at: Some(Some(sale.now.plus_ms(1_000))),
            ..PromotionChange::default()
        })
    };
    let mut unused = sale_after("create A quantity=1");
    let command = postpone(&unused);
    assert_eq!(outcome(&mut unused, command), Ok(PromotionState::Scheduled));
    for lines in [
        "create A quantity=1; grab o ann 10.0.0.1 A:1; cancel o user",
        "create A quantity=0 list=9; grab o ann 10.0.0.1 A:1 wait",
    ] {
        let mut sale = sale_after(lines);
        let command = postpone(&sale);
        assert_eq!(outcome(&mut sale, command), Err(Code::AlreadyStarted));
        assert_eq!(outcome(&mut sale, discard("A")), Err(Code::PromotionInUse));
    }
}

#[test]
fn a_pool_is_discarded_only_after_its_members() {
    let mut sale = sale_after("create A quantity=1; create C quantity=1 pools=A");
    assert_eq!(outcome(&mut sale, discard("A")), Err(Code::PromotionInUse));
    for id in ["C", "A"] {
        assert_eq!(outcome(&mut sale, discard(id)), Ok(PromotionState::Deleted));
    }
}

#[test]
fn a_restore_to_any_cursor_keeps_a_discard_whole() {
    let mut leader = Leader::with_promotions();
    let before = leader.driver.replica().clone();
    let commands = [discard("A"), create("A", 7), grab_of("x", &[("A", 1)])];
    let entry = leader.decide(&commands).unwrap();
    assert_eq!(events_in(&entry).unwrap().len(), 3);
    let id = promotion_id("A");
    for (position, remaining) in [(0, None), (1, Some(7)), (2, Some(6))] {
        let mut replica = before.clone();
        let cut = change_set_until(&entry, position).unwrap();
        replica.apply_change_set(3, &cut).unwrap();
        let promotion = replica.shard(shard_index_of(&id)).promotion(&id);
        assert_eq!(promotion.map(|own| own.counters.remaining), remaining);
    }
}

#[test]
fn the_planning_commands_keep_their_bytes() {
    let cap = change(PromotionChange {
        imported_quantity: Some(25),
        caps_remaining: true,
        ..PromotionChange::default()
    });
    for (name, command) in [("command_discard", discard("A")), ("command_cap", cap)] {
        assert!(!command.is_idempotent());
        let stored = golden(RECORDS, name, &codec::encode(&command));
        assert_eq!(codec::decode::<Command>(&stored).unwrap(), command);
    }
}
