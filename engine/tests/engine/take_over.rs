//! What the leader decides while its cluster waits for the take-over.

use qiang_engine::command::CommandResult;
use qiang_engine::shard::{DecisionContext, Retention};
use qiang_engine::{Command, Refusal, protocol};

use crate::checkout::commands;
use crate::sale_script::SaleScript;
use crate::support::promotion_id;

/// Each changes an order, if they run one after the other.
const ORDER_CHANGES: &str = "grab new bob ::1 A:1; patch o pin=cai; confirm o; settle new paid=A:1;\
    cancel o user refund";

fn sale() -> SaleScript {
    let mut sale = SaleScript::new();
    sale.accepts("create A quantity=9; grab o ann ::1 A:1");
    sale
}

fn while_waiting(sale: &mut SaleScript, commands: &[Command]) -> Vec<CommandResult> {
    let context = DecisionContext {
        awaits_take_over: true,
        protocol_version: sale.protocol_version,
        ..DecisionContext::at(sale.now)
    };
    sale.driver.propose(commands, context, Retention::of(1 << 40));
    sale.driver.commit()
}

#[test]
fn no_buyer_changes_an_order() {
    let results = while_waiting(&mut sale(), &commands(ORDER_CHANGES));
    assert_eq!(results, vec![Err(Refusal::Unavailable); 5]);
}

#[test]
fn an_operator_changes_anything_and_nothing_counts_in_a_verdict() {
    let mut sale = sale();
    let counted = |sale: &SaleScript| sale.driver.replica().last_change_set.client_changes();
    let before = counted(&sale);

    let recovery = commands(ORDER_CHANGES).into_iter().map(|it| it.as_recovery(None));
    let release = commands("cancel new user refund").remove(0);
    let sent: Vec<Command> = recovery
        .chain(commands("change A add=1; order o"))
        .chain([release.audited_as_call_off(&promotion_id("A"), None)])
        .collect();
    let results = while_waiting(&mut sale, &sent);
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    assert_eq!(counted(&sale), before);

    assert!(sale.result("change A add=1").is_ok());
    assert_eq!(counted(&sale), before + 1);
}

#[test]
fn the_previous_protocol_admits_a_recovery_although_it_cannot_mark_it() {
    let mut sale = sale();
    sale.protocol_version = protocol::RECOVERY_WAITS - 1;
    let results = while_waiting(&mut sale, &commands(ORDER_CHANGES));
    assert!(results.iter().all(Result::is_ok), "{results:?}");
}
