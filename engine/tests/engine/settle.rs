//! Settles, and the keys that a cart or a payment states: examples, the stored forms, and a
//! comparison with the client libraries' loop. `fair_sales` has the model.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use qiang_engine::change::{ChangeEvent, events_in, request_starts};
use qiang_engine::command::{
    Basis, Code, CommandResult, Settle, SettledLine, Settlement, UnsoldReason,
};
use qiang_engine::money::Currency;
use qiang_engine::{Answer, Command, PromotionId, Refusal, Rejection, codec};
use qiang_testkit::golden;

use crate::checkout::{commands, expired};
use crate::fair_sale_records::check_entry;
use crate::sale_script::SaleScript;
use crate::settle_loop::{Wanted, settlement};
use crate::support::RECORDS;

impl SaleScript {
    fn of(lines: &str) -> Self {
        let mut sale = SaleScript::new();
        sale.accepts(lines);
        sale
    }

    /// Settles the order `o`. Returns its state, the sold lines and the unsold lines.
    #[track_caller]
    fn settle(&mut self, payment: &str) -> String {
        let result = self.result(&format!("settle o {payment}"));
        let Ok(Answer::Settled(settled)) = result else { panic!("{result:?}") };
        assert!(!settled.order.is_reusable());
        let line = |line: &SettledLine| {
            let total = line.total.map(|total| format!("={}", total.cents));
            let total = total.unwrap_or_default();
            format!("{}:{}{total}", line.promotion_id, line.quantity)
        };
        let [sold, unsold] = [&settled.sold, &settled.unsold]
            .map(|lines| lines.iter().map(line).collect::<Vec<_>>().join(" "));
        format!("{} [{sold}] [{unsold}]", settled.order.state.as_str())
    }

    /// Settles the order `o`, and returns the reasons of its unsold lines.
    #[track_caller]
    fn reasons(&mut self, payment: &str) -> String {
        reasons_in(self.result(&format!("settle o {payment}")))
    }

    /// Settles like a client library, with confirms and a cancel.
    fn settle_in_a_loop(&mut self, settle: &Settle, shares_totals: bool) -> Option<Settlement> {
        let mut wanted = Wanted::of(&settle.payment, shares_totals);
        loop {
            let command = match wanted.payment() {
                Some(payment) => Command::Confirm {
                    order_id: settle.order_id.clone(),
                    promotion_hint: None,
                    payment: Some(Box::new(payment)),
                },
                None => commands(&format!("cancel {} downstream", settle.order_id)).remove(0),
            };
            let refusal = match self.batch(vec![command]).0.remove(0) {
                Ok(Answer::Order(order)) => return Some(wanted.settlement(&settle.payment, order)),
                Err(Refusal::Rejected(refusal)) => refusal,
                other => panic!("{other:?}"),
            };
            let Basis::WithOrder(basis, order) = refusal.basis else {
                assert_eq!(refusal.code, Code::OrderNotFound);
                return None;
            };
            if refusal.code == Code::OrderConfirmed {
                return Some(settlement(&settle.payment, order));
            }
            let has_pool = |member: &PromotionId, pool: &PromotionId| {
                let mut links = order.extras().pools.iter();
                links.any(|link| link.member == *member && link.pool == *pool)
            };
            let basis = *basis;
            wanted.reduce(&Rejection { basis, ..refusal }, &order, has_pool);
        }
    }
}

#[track_caller]
fn reasons_in(result: CommandResult) -> String {
    let Ok(Answer::Settled(settled)) = result else { panic!("{result:?}") };
    let reasons = settled.unsold_reasons.into_iter().flatten();
    let reasons = reasons.map(|(id, reason)| format!("{id}:{}", reason.as_str()));
    reasons.collect::<Vec<_>>().join(" ")
}

#[test]
fn held_units_are_sold_after_a_price_cut_or_rise() {
    for (first, second, expected) in
        [(150, 100, "confirmed [A:2=300] [A:1=100]"), (100, 150, "confirmed [A:2=200] [A:1=150]")]
    {
        let mut sale = SaleScript::of(&format!(
            "create A quantity=9 price={first}; grab o ann ::1 A:2 revision=1; \
             change A price={second}; grab o ann ::1 A:3 revision=2; grab o ann ::1 A:2 revision=3"
        ));
        let payment = format!("paid=A:3 totals={}", 2 * first + second);
        assert_eq!(sale.settle(&payment), expected);
        assert_eq!(sale.settle(&payment), expected, "a retry");
    }
}

#[test]
fn a_line_is_sold_only_if_it_is_paid_in_full() {
    for (payment, expected) in [
        ("paid=A:2,B:1", "confirmed [A:2 B:1] []"),
        ("paid=A:2,B:1 totals=25,6", "confirmed [A:2=20] [A:0=5 B:1=6]"),
        ("paid=X:1,B:1 totals=3,7", "confirmed [B:1=7] [X:1=3]"),
        ("paid=A:2 totals=19", "returned [] [A:2=19]"),
    ] {
        let mut sale = SaleScript::of(
            "create A quantity=9 price=10; create B quantity=9 price=7; grab o ann ::1 A:2 B:1",
        );
        assert_eq!(sale.settle(payment), expected);
    }
}

#[test]
fn a_settle_of_an_unknown_order_stores_nothing() {
    let mut sale = SaleScript::of("create A quantity=9");
    sale.refuses("settle o paid=A:1", Code::OrderNotFound);
    sale.accepts("grab o ann ::1 A:1");
}

#[test]
fn a_settle_with_two_steps_is_one_request_in_one_entry() {
    let mut sale = SaleScript::of("create A quantity=9 per_card=2; grab o ann ::1 A:2 card=x");
    let entry = sale.accepts("settle o paid=A:1 card=y");
    let events = events_in(&entry).unwrap();
    let types: Vec<_> = events.iter().map(ChangeEvent::type_name).collect();
    assert_eq!(types, ["order.changed", "order.confirmed"]);
    assert_eq!(request_starts(&entry).unwrap(), [0, 0]);
}

/// The order `o` holds two units of `A` with the card `x`. The card `y` has one unit of the pool.
fn two_cards() -> SaleScript {
    SaleScript::of(
        "create P quantity=99 per_card=2; create A quantity=99 pools=P; create B quantity=99; \
         grab o ann ::1 A:2 B:1 revision=2 card=x; grab other bob ::2 P:1 card=y",
    )
}

#[test]
fn a_cart_moves_all_its_units_to_another_key_or_changes_nothing() {
    let mut sale = two_cards();
    sale.refuses("grab o ann ::1 A:2 revision=3 card=y", Code::KeyLimit);
    sale.refuses("grab next cy ::3 A:1 card=x", Code::KeyLimit);
    sale.accepts("grab o ann ::1 A:1 revision=3 card=y");
    sale.refuses("grab next cy ::3 A:1 card=y", Code::KeyLimit);
    sale.accepts("grab next cy ::3 A:2 card=x");
}

#[test]
fn a_line_whose_key_is_over_its_limit_is_unsold() {
    let mut sale = two_cards();
    assert_eq!(sale.settle("paid=A:2,B:1 card=y"), "confirmed [B:1] [A:2]");
    sale.accepts("grab next cy ::3 A:2 card=x; grab last dan ::4 A:1 card=y");
}

#[test]
fn keys_stay_if_they_are_omitted_replayed_paid_or_erased() {
    for steps in [
        "grab o ann ::1 A:2 revision=3",
        "grab o ann ::1 revision=3; grab o ann ::1 A:2 revision=4",
        "grab o ann ::1 A:2 B:1 revision=2 card=z",
        "settle o paid=A:2; settle o paid=A:2 card=z",
    ] {
        let mut sale = two_cards();
        sale.accepts(steps);
        sale.refuses("grab next cy ::3 A:1 card=x", Code::KeyLimit);
        sale.accepts("grab next cy ::3 A:2 card=z");
    }
    let mut sale = two_cards();
    sale.accepts("patch o pin=dan");
    sale.batch(vec![Command::ErasePin {
        pin: crate::support::pin("ann"),
        is_resumed: false,
        may_complete: true,
    }]);
    sale.accepts("grab o dan ::1 A:1 revision=3; grab o dan ::1 A:2 revision=4 card=x");
    sale.accepts("settle o paid=A:2 card=z");
    sale.refuses("grab next cy ::3 A:1 card=x", Code::KeyLimit);
}

#[test]
fn a_late_payment_checks_the_key_that_paid() {
    // Without terms, the order was granted before its promotion had the limit.
    for (terms, card, expected) in [
        ("per_card=2", "c", "returned [] [A:1]"),
        ("per_card=2", "d", "confirmed [A:1] []"),
        ("", "c", "returned [] [A:1]"),
        ("", "d", "confirmed [A:1] []"),
    ] {
        let mut sale = expired(terms);
        sale.accepts("change A per_card=1 add=9; grab other bob ::2 A:1 card=c");
        assert_eq!(sale.settle(&format!("paid=A:1 card={card}")), expected);
        sale.refuses(&format!("grab next cy ::3 A:1 card={card}"), Code::KeyLimit);
    }
}

#[test]
fn each_unsold_line_has_its_reason_and_a_retry_has_none() {
    for (payment, expected) in [
        ("paid=A:2,B:1 totals=20", ""),
        ("paid=A:2 totals=19", "A:payment_too_low"),
        ("paid=A:2,B:1 totals=21,5", "A:payment_too_high B:no_price"),
        ("paid=X:1,A:3 totals=5,30", "X:not_held A:not_held"),
        // The two held units would be sold, but the total does not cover them.
        ("paid=A:3 totals=19", "A:payment_too_low"),
        ("paid=A:2 card=y", "A:key_limit"),
    ] {
        let mut sale = two_cards();
        sale.accepts("change A price=10; grab o ann ::1 B:1 revision=3");
        sale.accepts("grab o ann ::1 A:2 B:1 revision=4 card=x");
        assert_eq!(sale.reasons(payment), expected);
        assert_eq!(sale.reasons(payment), "", "a retry of {payment}");
    }
}

#[test]
fn a_total_in_another_currency_is_not_reported_as_too_low() {
    let mut sale = SaleScript::of("create A quantity=9 price=10; grab o ann ::1 A:1");
    let mut sent = commands("settle o paid=A:1 totals=9");
    let Command::Settle(settle) = &mut sent[0] else { panic!("{sent:?}") };
    let total = &mut std::sync::Arc::make_mut(settle).payment.totals[0];
    total.as_mut().unwrap().currency = Currency::new("EUR").unwrap();
    assert_eq!(reasons_in(sale.batch(sent).0.remove(0)), "A:currency_mismatch");
}

#[test]
fn a_late_payment_names_its_cause_and_a_retry_has_none() {
    for (terms, cause, expected) in [
        ("", "grab rival bob ::2 A:1", "A:sold_out"),
        ("", "grab rival bob ::2 A:2", "A:sold_out"),
        ("", "change A per_order=1", "A:order_limit"),
        ("per_pin=2", "grab rival ann ::2 A:1", "A:pin_limit"),
        ("per_ip=2", "grab rival bob 10.0.0.1 A:1", "A:ip_limit"),
        ("per_card=2", "grab rival bob ::2 A:1 card=c", "A:key_limit"),
        ("", "stop A", "A:stopped"),
        ("", "call-off A recorded", "A:ended"),
        ("", "delete A", "A:deleted"),
        ("", "grab o ann ::1 revision=2", "A:payment_too_late"),
    ] {
        let mut sale = expired(terms);
        sale.accepts(cause);
        assert_eq!(sale.reasons("paid=A:2"), expected);
        assert_eq!(sale.reasons("paid=A:2"), "", "a retry after {cause}");
    }
    let mut sale = expired("");
    sale.pass(qiang_engine::limits::LATE_PAYMENT_WINDOW_MS);
    assert_eq!(sale.reasons("paid=A:2"), "A:payment_too_late");
}

#[test]
fn a_served_order_that_was_reserved_and_has_expired_is_paid_too_late() {
    let mut sale = SaleScript::of("create A quantity=1 pay_ms=100 list=9");
    sale.accepts("grab rival bob ::2 A:1; grab o ann ::1 A:1 wait; cancel rival user");
    sale.pass(1);
    sale.accepts("grab o ann ::1 A:1 revision=1");
    sale.pass(200);
    assert_eq!(sale.reasons("paid=A:1"), "A:payment_too_late");
}

#[test]
fn a_closed_order_is_a_reason_unless_a_settle_may_have_closed_it() {
    let (cancelled, late) = ("A:order_cancelled", "A:payment_too_late");
    for (steps, first, retry) in [
        ("grab o ann ::1 A:1; cancel o user", cancelled, cancelled),
        ("grab o ann ::1 A:1; cancel o stock", cancelled, cancelled),
        ("grab o ann ::1 A:1; cancel o downstream", "", ""),
        ("cancel o downstream of=A", cancelled, cancelled),
        ("grab o ann ::1 A:1; confirm o; cancel o downstream refund", cancelled, cancelled),
        ("grab o ann ::1 A:1 revision=1; grab o ann ::1 revision=2", cancelled, cancelled),
        ("grab o ann ::1 A:1", late, late),
        ("grab rival bob ::2 A:1; confirm rival; grab o ann ::1 A:1 wait", "A:order_waiting", ""),
    ] {
        let mut sale = SaleScript::of("create A quantity=1 pay_ms=100 list=9");
        sale.accepts(steps);
        sale.pass(200);
        assert_eq!([(); 2].map(|()| sale.reasons("paid=A:1")), [first, retry], "{steps}");
    }
}

#[test]
fn reasons_are_encoded_as_they_were_written() {
    let result = expired("").result("settle o paid=A:3,B:1 totals=19");
    assert_eq!(reasons_in(result.clone()), "A:payment_too_low B:not_held");
    let messages = (result, UnsoldReason::ALL[..16].to_vec());
    let stored = golden(RECORDS, "unsold_reasons", &codec::encode(&messages));
    assert_eq!(codec::encode(&messages), stored);
    assert_eq!(codec::decode(&stored).ok(), Some(messages));
}

#[test]
fn records_and_messages_are_encoded_as_they_were_written() {
    let batch = "create A quantity=9 price=10 per_card=2; grab o ann ::1 A:2 revision=1 card=x; \
        grab o ann ::1 A:2 revision=2 card=y; settle o paid=A:2 card=z";
    check_entry("change_set_of_key_changes", batch);
    let sent = commands("settle o paid=A:3,B:1 totals=35 card=d");
    let mut sale = expired("per_card=2");
    let (mut results, _) = sale.batch(sent.clone());
    // The reasons have a golden file of their own.
    if let Ok(Answer::Settled(settlement)) = &mut results[0] {
        settlement.unsold_reasons = None;
    }
    let messages = (sent, results);
    let stored = golden(RECORDS, "settle_messages", &codec::encode(&messages));
    assert_eq!(codec::encode(&messages), stored);
    assert_eq!(codec::decode(&stored).ok(), Some(messages));
}

/// `A` and `B` share the pool `P`.
const PROMOTIONS: [&str; 4] = ["A", "B", "C", "P"];

/// Up to three lines, each with its quantity and a unit price.
fn cart() -> impl Strategy<Value = Vec<(&'static str, u64, u64)>> {
    let ids = prop_oneof![Just(vec!["A"]), subsequence(&PROMOTIONS[..], 1..=3)];
    let line = || (1..=3u64, select(&[7u64, 10, 10, 10, 15][..]));
    (ids.prop_shuffle(), [line(), line(), line()]).prop_map(|(ids, lines)| {
        let lines = ids.into_iter().zip(lines);
        lines.map(|(id, (units, cents))| (id, units, cents)).collect()
    })
}

/// A line of a script, in which `#` stands for its number.
fn step() -> impl Strategy<Value = String> {
    let id = || select(&PROMOTIONS[..]);
    let items = |cart: &[(&str, u64, u64)], separator| {
        let items = cart.iter().map(|(id, units, _)| format!("{id}:{units}"));
        items.collect::<Vec<_>>().join(separator)
    };
    prop_oneof![
        8 => cart().prop_map(move |cart| format!("grab o ann ::1 {} revision=# card=c", items(&cart, " "))),
        5 => (cart(), prop::bool::weighted(0.8)).prop_map(move |(cart, has_totals)| {
            let totals = cart.iter().filter(|_| has_totals).map(|(_, units, cents)| (units * cents).to_string());
            format!("settle o paid={} totals={}", items(&cart, ","), totals.collect::<Vec<_>>().join(","))
        }),
        4 => (id(), select(&[7, 10, 15][..])).prop_map(|(id, cents)| format!("change {id} price={cents}")),
        4 => (id(), 1..=3, select(&["ann", "bob"][..]))
            .prop_map(|(id, units, pin)| format!("grab rival-# {pin} ::2 {id}:{units} card=c wait")),
        3 => Just("expire".to_owned()),
        2 => (id(), 0..=2).prop_map(|(id, units)| format!("patch o keep={id}:{units} refund")),
        2 => (id(), 1..=3).prop_map(|(id, units)| format!("patch o take={id}:{units} refund")),
        2 => select(&["stop A", "stop P", "grab o ann ::1 revision=#", "grab o ann ::1 B:3 card=c wait", "change C per_pin=1"][..])
            .prop_map(str::to_owned),
    ]
}

/// Plays a script on three sales: with the request, with the loop, and with the released loop.
fn compare_with_loops(steps: &[String], reached: &mut BTreeMap<String, u32>) {
    let start = "create P quantity=5 price=10 pay_ms=100; create C quantity=4 price=10 pay_ms=100; \
        create A quantity=4 price=10 pay_ms=100 pools=P per_pin=4 per_card=4; \
        create B quantity=2 price=10 pay_ms=100 pools=P list=9";
    let mut sales = [start; 3].map(SaleScript::of);
    for (number, step) in (1u32..).zip(steps) {
        if step == "expire" {
            for sale in &mut sales {
                sale.pass(200);
            }
            continue;
        }
        let sent = commands(&step.replace('#', &number.to_string()));
        let Command::Settle(settle) = &sent[0] else {
            for sale in &mut sales {
                sale.batch(sent.clone());
            }
            continue;
        };
        let [sale, looping, released] = &mut sales;
        let (expected, before) = (looping.settle_in_a_loop(settle, false), sale.result("order o"));
        let (found, before) = match (sale.batch(sent.clone()).0.remove(0), before) {
            (Ok(Answer::Settled(found)), Ok(Answer::Order(before))) => (*found, before),
            (refused, read) => {
                assert_eq!((refused, expected), (read, None), "{steps:?}");
                continue;
            }
        };
        assert_eq!(Some(&found), expected.as_ref(), "{step} in {steps:?}");
        let [own, of_loop] = [&*sale, &*looping].map(|sale| sale.driver.replica().shards());
        assert!(own.eq(of_loop), "{step} in {steps:?}");
        let retry = reasons_in(sale.batch(sent.clone()).0.remove(0));
        let reasons = reasons_in(Ok(Answer::Settled(Box::new(found.clone()))));
        assert!(retry.is_empty() || retry == reasons, "{step} in {steps:?}");
        if before.state.live() && before.confirmed_at().is_none() {
            let explained = found.unsold_reasons.as_ref().map_or(0, Vec::len);
            assert_eq!(explained, found.unsold.len(), "{step} in {steps:?}");
        }
        let outcome = match (found.sold.is_empty(), found.unsold.is_empty()) {
            (true, _) => "nothing",
            (false, false) => "a part",
            (false, true) => "all",
        };
        let mut note = |what: String| *reached.entry(what).or_default() += 1;
        note(format!("{outcome} of {}", before.state.as_str()));
        let of_released = released
            .settle_in_a_loop(settle, true)
            .map(|settled| Settlement { unsold_reasons: found.unsold_reasons.clone(), ..settled });
        if of_released.as_ref() != Some(&found) {
            assert!(sells_above_its_share(&found), "{step} in {steps:?}");
            return note("the corrected result".to_owned());
        }
    }
}

/// Whether the sold units of a line cost more than their share of its payment.
fn sells_above_its_share(settled: &Settlement) -> bool {
    let cents = |line: &SettledLine| line.total.map_or(0, |total| total.cents);
    settled.sold.iter().any(|sold| {
        let mut rest = settled.unsold.iter();
        rest.any(|rest| {
            rest.promotion_id == sold.promotion_id
                && cents(sold) * u64::from(rest.quantity) > cents(rest) * u64::from(sold.quantity)
        })
    })
}

#[test]
fn a_settle_has_the_results_of_the_client_libraries() {
    let (mut runner, mut reached) = (TestRunner::deterministic(), BTreeMap::new());
    let steps = proptest::collection::vec(step(), 4..14);
    for _ in 0..600 {
        compare_with_loops(&steps.new_tree(&mut runner).unwrap().current(), &mut reached);
    }
    let situations = ["held", "returned", "confirmed"]
        .iter()
        .flat_map(|state| ["nothing", "a part", "all"].map(|sold| format!("{sold} of {state}")));
    for situation in
        situations.chain(["nothing of waiting", "the corrected result"].map(str::to_owned))
    {
        assert!(reached.contains_key(&situation), "{situation}: {reached:?}");
    }
}

#[test]
fn a_hold_that_is_older_than_the_period_keeps_to_the_limit_of_its_new_key() {
    let mut sale = SaleScript::of(
        "create A quantity=9 per_card=1 period_ms=1000; grab first bob ::2 A:1 card=x; \
         grab o ann ::1 A:1 card=y",
    );
    sale.now = sale.now.plus_ms(2000);
    sale.accepts("settle first paid=A:1 card=z");
    assert_eq!(sale.settle("paid=A:1 card=z"), "returned [] [A:1]");
}
