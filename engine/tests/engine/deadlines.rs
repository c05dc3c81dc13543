//! The deadline of an unpaid order that gains units.

use qiang_engine::Answer;

use crate::sale_script::SaleScript;
use crate::script::BEGINNING;

const MOVED_MS: u64 = 604_800_000;

/// When the change happens.
const NOW_MS: u64 = 10;

/// The deadline of an order of `items`, after staff have moved it and `change` has followed.
fn deadline_after(items: &str, change: &str) -> u64 {
    let mut sale = SaleScript::new();
    sale.accepts("create pool quantity=9 pay_ms=50");
    sale.accepts("create short quantity=9 pay_ms=100; create long quantity=9 pay_ms=5000");
    sale.accepts("create M quantity=9 pay_ms=1000 pools=pool; create L quantity=9 pay_ms=1000");
    sale.accepts(&format!("grab o ann ::1 {items} revision=1; patch o pay_by=+{MOVED_MS}"));

    sale.pass(NOW_MS);
    sale.accepts(change);
    let Ok(Answer::Order(order)) = sale.result("order o") else { panic!("o is missing") };
    order.pay_by.ms_since(BEGINNING)
}

#[test]
fn a_moved_deadline_stays_unless_the_new_units_have_the_shortest_timeout() {
    for (items, change) in [
        ("M:1", "patch o take=M:2"),
        ("M:1", "change M pay_ms=20; patch o take=M:2"),
        ("M:1", "patch o keep=M:0 take=L:1"),
        ("L:1", "patch o keep=L:0 take=M:1"),
        ("M:1", "patch o take=long:1"),
        ("long:1 short:1", "patch o keep=short:0 take=L:1"),
        ("M:1", "grab o ann ::1 M:2 revision=2"),
        ("M:1", "grab o ann ::1 L:1 revision=2"),
    ] {
        assert_eq!(deadline_after(items, change), MOVED_MS, "{items}, then {change}");
    }
}

#[test]
fn new_units_with_the_shortest_timeout_must_be_paid_within_it() {
    for (items, change, timeout_ms) in [
        ("M:1", "patch o take=short:1", 100),
        ("M:1", "grab o ann ::1 short:1 revision=2", 100),
        ("long:1", "patch o take=L:1,short:1", 100),
        ("long:1 short:1", "patch o keep=short:0; patch o take=L:1", 1_000),
    ] {
        assert_eq!(deadline_after(items, change), NOW_MS + timeout_ms, "{items}, then {change}");
    }
}

#[test]
fn an_exchange_that_states_the_deadline_keeps_it() {
    assert_eq!(
        deadline_after("M:1", &format!("patch o take=short:1 pay_by=+{MOVED_MS}")),
        MOVED_MS
    );
}

#[test]
fn a_served_order_keeps_the_time_that_its_list_gave_it_until_it_gains_units() {
    let mut sale = SaleScript::new();
    sale.accepts("create A quantity=0 pay_ms=100 list=9 offer_ms=5000; grab o ann ::1 A:1 wait");
    sale.accepts("change A add=2");
    sale.pass(0);

    for (change, deadline_ms) in [("patch o take=A:1", 5_000), ("patch o take=A:2", 100)] {
        let Ok(Answer::Order(order)) = sale.result(change) else { panic!("refused") };
        assert_eq!(order.pay_by.ms_since(BEGINNING), deadline_ms, "{change}");
    }
}
