//! Runs batches against a scripted leader, which reorders and refuses commands.

use qiang_api::request::sale_request::CancelOrder;
use qiang_engine::command::Grab;
use std::cell::RefCell;
use std::future::ready;

use futures::FutureExt;
use qiang_engine::command::Replace;
use qiang_engine::order::{Items, ReturnReason};
use qiang_engine::promotion::Channel;
use qiang_engine::{Answer, Pin, Rejection};

use super::*;

const OK: CommandResult = Ok(Answer::Done);

const TEMPORARY: [Refusal; 3] =
    [Refusal::Overloaded, Refusal::Unavailable, Refusal::OutcomeUnknown];

fn grab(id: &str) -> Command {
    Command::Grab(Grab::new(
        OrderId::new(id).unwrap(),
        Pin::new("alice").unwrap(),
        [203, 0, 113, 9].into(),
        Channel::App,
        Items::new(),
    ))
}

fn confirm(id: &str) -> Command {
    Command::Confirm { order_id: OrderId::new(id).unwrap(), promotion_hint: None, payment: None }
}

fn cancel(id: &str) -> Command {
    CancelOrder {
        order_id: OrderId::new(id).unwrap(),
        reason: ReturnReason::User,
        refund: false,
        promotion_ids: Vec::new(),
        promotion_id: None,
        missing: None,
    }
    .into_command()
}

fn rejected(code: Code) -> CommandResult {
    Err(Refusal::Rejected(Rejection::new(code, None)))
}

/// Executes a batch. `script` has each list that must be sent, as positions in `requests`, with
/// the leader's results.
fn run(requests: &[Command], script: &[(&[usize], &[CommandResult])]) -> Vec<CommandResult> {
    let script = RefCell::new(script.iter());
    let send = |commands: Vec<Command>| {
        let (positions, results) = script.borrow_mut().next().expect("no further list");
        let expected = positions.iter().map(|at| requests[*at].clone());
        assert_eq!(commands, expected.collect::<Vec<_>>());
        ready(results.to_vec())
    };
    let results = execute_in_rounds(requests.to_vec(), send).now_or_never().unwrap();
    assert_eq!(script.borrow().len(), 0, "a list was not sent");
    results
}

#[test]
fn grabs_with_their_confirms_and_cancels_are_sent_as_one_list() {
    let requests = [grab("a"), confirm("a"), grab("b"), grab("b"), cancel("b")];
    let results = run(&requests, &[(&[0, 1, 2, 3, 4], &[OK; 5])]);
    assert_eq!(results, [OK; 5]);
}

#[test]
fn a_confirm_waits_for_a_grab_that_replaces_the_items_of_its_order() {
    let Command::Grab(mut replacing) = grab("a") else { unreachable!() };
    replacing.replace =
        Some(Box::new(Replace { revision: 1.try_into().unwrap(), totals: [None].into() }));
    let requests = [Command::Grab(replacing), confirm("a")];
    assert_eq!(run(&requests, &[(&[0], &[OK]), (&[1], &[OK])]), [OK; 2]);
}

#[test]
fn a_confirm_or_cancel_that_overtook_its_grab_is_sent_again() {
    let requests = [grab("a"), confirm("a"), grab("b"), cancel("b")];
    let missed = || rejected(Code::OrderNotFound);
    let first = [OK, missed(), OK, missed()];
    let results = run(&requests, &[(&[0, 1, 2, 3], &first), (&[1, 3], &[OK; 2])]);
    assert_eq!(results, [OK; 4]);
}

#[test]
fn a_cancel_that_overtook_its_grab_and_failed_in_advance_is_sent_again() {
    for code in [Code::PromotionNotFound, Code::ShardFull] {
        let (requests, first) = ([grab("a"), cancel("a")], [OK, rejected(code)]);
        let results = run(&requests, &[(&[0, 1], &first), (&[1], &[OK])]);
        assert_eq!(results, [OK; 2]);
    }
}

#[test]
fn a_confirm_or_cancel_gets_the_refusal_of_its_unresolved_grab() {
    for refusal in TEMPORARY {
        for closing in [confirm("a"), cancel("a")] {
            let first = [Err(refusal.clone()), rejected(Code::OrderNotFound)];
            let results = run(&[grab("a"), closing], &[(&[0, 1], &first)]);
            assert_eq!(results, [Err(refusal.clone()), Err(refusal.clone())]);
        }
    }
}

#[test]
fn a_cancel_that_took_effect_is_reported_even_if_its_grab_is_unresolved() {
    let first = [Err(Refusal::OutcomeUnknown), OK];
    assert_eq!(run(&[grab("a"), cancel("a")], &[(&[0, 1], &first)]), first);
}

#[test]
fn order_not_found_is_final_without_an_earlier_grant() {
    let requests = [grab("a"), confirm("a"), cancel("b")];
    let missed = || rejected(Code::OrderNotFound);
    let first = [rejected(Code::Ended), missed(), missed()];
    assert_eq!(run(&requests, &[(&[0, 1, 2], &first)]), first);
}

#[test]
fn a_cancel_waits_for_the_resent_confirm_of_its_order() {
    let requests = [grab("a"), confirm("a"), cancel("a"), grab("b")];
    let results = run(
        &requests,
        &[
            (&[0, 1], &[OK, rejected(Code::OrderNotFound)]),
            (&[1], &[OK]),
            (&[2, 3], &[rejected(Code::OrderConfirmed), OK]),
        ],
    );
    assert_eq!(results, [OK, OK, rejected(Code::OrderConfirmed), OK]);
}

#[test]
fn a_request_after_an_unresolved_one_for_its_order_is_not_sent() {
    for refusal in TEMPORARY {
        let requests = [confirm("a"), cancel("a"), cancel("b")];
        let refused = || Err(refusal.clone());
        let results = run(&requests, &[(&[0], &[refused()]), (&[2], &[OK])]);
        assert_eq!(results, [refused(), refused(), OK]);
    }
}

#[test]
fn a_confirm_that_was_shed_with_grabs_is_sent_again_without_them() {
    let requests = [grab("a"), confirm("a"), confirm("b")];
    let shed = || Err(Refusal::Overloaded);
    let first = [shed(), shed(), shed()];
    let results = run(&requests, &[(&[0, 1, 2], &first), (&[2], &[OK])]);
    assert_eq!(results, [shed(), shed(), OK]);
}
