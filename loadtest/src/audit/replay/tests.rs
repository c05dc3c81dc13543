//! Feeds the audit forged flows and counters, as a faulty server would report them. The audit must
//! detect and describe each fault.

use std::fmt::Write;

use super::*;
use crate::ledger::WorkerLedger;
use crate::workload::WorkloadKind;

/// A run in which the test controls both the client's ledger and the server's flows.
struct Scenario {
    run: RunId,
    workload: Workload,
    stripe: WorkerLedger,
    flows: Vec<String>,
    cursor: u64,
}

impl Scenario {
    /// Creates two promotions with `quantity` units each.
    fn new(name: WorkloadKind, quantity: u32) -> Self {
        let mut workload = Workload::new(name, 1);
        (workload.promotions, workload.quantity) = (2, quantity);
        let mut scenario = Self {
            run: RunId::now(),
            workload,
            stripe: WorkerLedger::new(0, 1),
            flows: Vec::new(),
            cursor: 0,
        };
        for promotion in 0..2 {
            let id = scenario.run.promotion(promotion);
            let body = format!(r#""promotion_id":"{id}","quantity":{quantity}"#);
            scenario.flow(3, "promotion_created", &body);
        }
        scenario
    }

    fn flow(&mut self, shard: u16, kind: &str, body: &str) {
        self.cursor += 1;
        let cursor = self.cursor;
        let line = format!(r#"{{"cursor":"{cursor:020}","shard":{shard},"type":"{kind}",{body}}}"#);
        self.flows.push(line);
    }

    /// The client sends a new order and receives `result`.
    fn send(&mut self, result: GrabResult) -> u64 {
        let order = self.stripe.begin();
        self.stripe.entry(order).on_grab(result);
        order
    }

    fn items(&self, order: u64) -> String {
        let mut text = String::new();
        for item in self.workload.items(order) {
            let (id, quantity) = (self.run.promotion(item.promotion), item.quantity);
            let comma = if text.is_empty() { "" } else { "," };
            write!(text, r#"{comma}{{"promotion_id":"{id}","quantity":{quantity}}}"#).unwrap();
        }
        format!("[{text}]")
    }

    /// Adds a flow for an order, with its items and the extra JSON fields in `more`.
    fn order_flow(&mut self, order: u64, kind: &str, more: &str) {
        let (id, items) = (self.run.order(order), self.items(order));
        let body = format!(r#""order_id":"{id}","items":{items}{more}"#);
        self.flow(3, kind, &body);
    }

    /// Adds an order that both the ledger and the flows show as granted.
    fn granted(&mut self) -> u64 {
        let order = self.send(GrabResult::Granted);
        self.order_flow(order, "granted", "");
        order
    }

    /// Returns the audit's differences. The server's counters equal the replayed ones, unless
    /// `reported` changes them.
    fn audit_with(self, reported: impl FnOnce(&mut Vec<PromotionCounters>)) -> Vec<String> {
        let ledger = RunLedger::new(vec![self.stripe]);
        let client = ClientView { run: &self.run, workload: &self.workload, ledger: &ledger };
        let mut replay = FlowReplay::new(client);
        for line in &self.flows {
            replay.line(line.as_bytes()).unwrap();
        }
        let mut counters: Vec<PromotionCounters> =
            replay.promotions.iter().map(|c| c.unwrap_or_default()).collect();
        reported(&mut counters);
        let found = replay.check(&counters);
        assert_eq!(found.count(), found.first().len() as u64);
        found.first().iter().map(ToString::to_string).collect()
    }

    fn found(self) -> Vec<String> {
        self.audit_with(|_| {})
    }
}

#[track_caller]
fn assert_found(found: &[String], expected: &[&str]) {
    let fits = found.len() == expected.len()
        && found.iter().zip(expected).all(|(found, part)| found.contains(part));
    assert!(fits, "expected {expected:?}, found {found:#?}");
}

#[test]
fn a_clean_run_has_no_differences() {
    let mut scenario = Scenario::new(WorkloadKind::Spread, 100);
    let (paid, cancelled) = (scenario.granted(), scenario.granted());
    scenario.stripe.entry(paid).on_confirm(RequestResult::Done);
    scenario.order_flow(paid, "confirmed", r#","from":"held""#);
    scenario.stripe.entry(cancelled).on_cancel(RequestResult::Done);
    scenario.order_flow(cancelled, "returned", r#","reason":"user","from":"held""#);
    let expired = scenario.granted();
    scenario.order_flow(expired, "returned", r#","reason":"expired","from":"held""#);
    scenario.send(GrabResult::Refused);
    // An order with an unknown outcome may or may not be granted.
    scenario.send(GrabResult::Unknown);
    let unknown = scenario.send(GrabResult::Unknown);
    scenario.order_flow(unknown, "granted", "");
    scenario.flow(3, "told", r#""order_id":"x","before":"nothing","after":"sealed""#);
    let found = scenario.audit_with(|counters| {
        let all: i64 = counters.iter().map(|c| c.granted).sum();
        let held: i64 = counters.iter().map(|c| c.held).sum();
        let back: i64 = counters.iter().map(|c| c.returned).sum();
        let paid: i64 = counters.iter().map(|c| c.confirmed).sum();
        assert_eq!((all, held, back, paid), (4, 1, 2, 1));
        let balanced =
            |c: &PromotionCounters| c.original + c.added == c.remaining + c.held + c.confirmed;
        assert!(counters.iter().all(balanced));
    });
    assert_found(&found, &[]);
}

#[test]
fn a_dropped_flow_is_a_loss() {
    let mut scenario = Scenario::new(WorkloadKind::Spread, 100);
    scenario.granted();
    let lost = scenario.send(GrabResult::Granted);
    let name = scenario.run.order(lost);
    assert_found(
        &scenario.found(),
        &[&format!("order {name} was granted to the client, but has no grant flow")],
    );
}

#[test]
fn a_repeated_flow_is_a_double_grant() {
    let mut scenario = Scenario::new(WorkloadKind::Spread, 100);
    let order = scenario.granted();
    scenario.order_flow(order, "granted", "");
    let name = scenario.run.order(order);
    assert_found(&scenario.found(), &[&format!("order {name} is granted a second time")]);
}

#[test]
fn one_unit_too_many_is_an_oversell() {
    let mut scenario = Scenario::new(WorkloadKind::Hot, 2);
    scenario.workload.promotions = 1;
    for _ in 0..3 {
        scenario.granted();
    }
    let name = scenario.run.promotion(0);
    assert_found(&scenario.found(), &[&format!("promotion {name} has -1 units after flow")]);
}

#[test]
fn a_counter_that_is_off_by_one_is_found() {
    let mut scenario = Scenario::new(WorkloadKind::Spread, 100);
    scenario.granted();
    let found = scenario.audit_with(|counters| counters[1].remaining -= 1);
    assert_found(&found, &["-p1: remaining is "]);
}

#[test]
fn a_refused_order_must_not_be_granted() {
    let mut scenario = Scenario::new(WorkloadKind::Spread, 100);
    let order = scenario.send(GrabResult::Refused);
    scenario.order_flow(order, "granted", "");
    assert_found(&scenario.found(), &["was refused to the client, but a flow grants it"]);
}

#[test]
fn a_denied_grant_is_found() {
    let mut scenario = Scenario::new(WorkloadKind::Spread, 100);
    let order = scenario.granted();
    scenario.stripe.entry(order).on_grab(GrabResult::Contradicted);
    assert_found(&scenario.found(), &["was granted to the client and then denied"]);
}

#[test]
fn a_grant_of_an_unsent_order_is_found() {
    let mut scenario = Scenario::new(WorkloadKind::Spread, 100);
    scenario.order_flow(77, "granted", "");
    assert_found(&scenario.found(), &["-77 was never sent, but flow"]);
}

#[test]
fn a_grant_of_something_else_is_found() {
    let mut scenario = Scenario::new(WorkloadKind::Spread, 100);
    let order = scenario.send(GrabResult::Granted);
    let (id, promotion) = (scenario.run.order(order), scenario.run.promotion(0));
    let body =
        format!(r#""order_id":"{id}","items":[{{"promotion_id":"{promotion}","quantity":2}}]"#);
    scenario.flow(3, "granted", &body);
    assert_found(&scenario.found(), &["-p0:2"]);
}

#[test]
fn a_cancel_that_was_acknowledged_must_have_happened() {
    let mut scenario = Scenario::new(WorkloadKind::Spread, 100);
    let order = scenario.granted();
    scenario.stripe.entry(order).on_cancel(RequestResult::Done);
    assert_found(&scenario.found(), &["was acknowledged, but no flow returns it"]);
}

#[test]
fn a_confirm_that_was_acknowledged_must_have_happened() {
    let mut scenario = Scenario::new(WorkloadKind::Spread, 100);
    let order = scenario.granted();
    scenario.stripe.entry(order).on_confirm(RequestResult::Done);
    assert_found(&scenario.found(), &["was acknowledged, but no flow confirms it"]);
}

#[test]
fn an_order_is_closed_only_by_its_buyer_or_by_time() {
    let mut scenario = Scenario::new(WorkloadKind::Spread, 100);
    let (one, two) = (scenario.granted(), scenario.granted());
    scenario.order_flow(one, "returned", r#","reason":"user","from":"held""#);
    scenario.order_flow(two, "confirmed", r#","from":"held""#);
    assert_found(
        &scenario.found(),
        &["the client did not cancel it", "the client did not confirm it"],
    );
}

#[test]
fn an_order_is_returned_once() {
    let mut scenario = Scenario::new(WorkloadKind::Spread, 100);
    let order = scenario.granted();
    for _ in 0..2 {
        scenario.order_flow(order, "returned", r#","reason":"expired","from":"held""#);
    }
    assert_found(&scenario.found(), &["is returned by flow"]);
}

#[test]
fn an_order_cancelled_in_advance_is_never_granted() {
    let mut scenario = Scenario::new(WorkloadKind::Spread, 100);
    let order = scenario.send(GrabResult::Unsent);
    scenario.stripe.entry(order).on_cancel(RequestResult::Done);
    let id = scenario.run.order(order);
    let body = format!(r#""order_id":"{id}","reason":"user","from":"unknown","items":[]"#);
    scenario.flow(3, "returned", &body);
    scenario.stripe.entry(order).on_grab(GrabResult::Refused);
    scenario.order_flow(order, "granted", "");
    assert_found(&scenario.found(), &["is granted a second time"]);
}

#[test]
fn an_invalid_flow_is_an_error() {
    let scenario = Scenario::new(WorkloadKind::Spread, 1);
    let ledger = RunLedger::new(vec![scenario.stripe]);
    let client = ClientView { run: &scenario.run, workload: &scenario.workload, ledger: &ledger };
    let mut replay = FlowReplay::new(client);
    let line = format!("{{\"order_id\":\"{}\"}}", scenario.run.order(1));
    assert!(replay.line(line.as_bytes()).unwrap_err().contains("an invalid flow"));
    // Flows of other runs are skipped without being parsed.
    assert_eq!(replay.line(b"no flow of this run"), Ok(()));
}

/// Adds the flow of one shard for one item of a multi-shard order.
fn cart(scenario: &mut Scenario, order: u64, shard: u16, kind: &str, item: usize, more: &str) {
    let id = scenario.run.order(order);
    let item = scenario.workload.items(order)[item];
    let (promotion, quantity) = (scenario.run.promotion(item.promotion), item.quantity);
    let body = format!(
        r#""order_id":"{id}","items":[{{"promotion_id":"{promotion}","quantity":{quantity}}}]{more}"#
    );
    scenario.flow(shard, kind, &body);
}

fn granted_cart(scenario: &mut Scenario, result: GrabResult) -> u64 {
    let order = scenario.send(result);
    cart(scenario, order, 1, "granted", 0, r#","cart":{"role":"home"}"#);
    cart(scenario, order, 2, "granted", 1, r#","cart":{"role":"guest"}"#);
    order
}

fn sealed(scenario: &mut Scenario, order: u64, shards: &[u16]) {
    for shard in shards {
        let complete = format!(r#","order_items":{}"#, scenario.items(order));
        let more = if *shard == 1 { &complete[..] } else { "" };
        cart(scenario, order, *shard, "sealed", usize::from(*shard) - 1, more);
    }
}

#[test]
fn a_cart_is_granted_by_its_sealing() {
    let mut scenario = Scenario::new(WorkloadKind::Cart, 100);
    let order = granted_cart(&mut scenario, GrabResult::Granted);
    sealed(&mut scenario, order, &[1, 2]);
    // This order is aborted, retried twice, and finally refused.
    let order = granted_cart(&mut scenario, GrabResult::Refused);
    for _ in 0..2 {
        cart(&mut scenario, order, 1, "undone", 0, "");
        cart(&mut scenario, order, 2, "undone", 1, "");
        cart(&mut scenario, order, 1, "granted", 0, r#","cart":{"role":"home"}"#);
        cart(&mut scenario, order, 2, "granted", 1, r#","cart":{"role":"guest"}"#);
    }
    cart(&mut scenario, order, 1, "undone", 0, "");
    cart(&mut scenario, order, 2, "undone", 1, "");
    assert_found(&scenario.found(), &[]);
}

#[test]
fn a_cart_that_stays_tentative_is_lost() {
    let mut scenario = Scenario::new(WorkloadKind::Cart, 100);
    granted_cart(&mut scenario, GrabResult::Granted);
    let found = scenario.found();
    assert_found(&found, &["a lost grant", "shard 1 tentative, shard 2 tentative"]);
}

#[test]
fn a_cart_of_which_one_shard_knows_nothing_is_found() {
    let mut scenario = Scenario::new(WorkloadKind::Cart, 100);
    let order = granted_cart(&mut scenario, GrabResult::Granted);
    sealed(&mut scenario, order, &[1]);
    assert_found(&scenario.found(), &["shard 1 held, shard 2 tentative"]);
}

#[test]
fn a_cart_sealed_twice_is_a_double_grant() {
    let mut scenario = Scenario::new(WorkloadKind::Cart, 100);
    let order = granted_cart(&mut scenario, GrabResult::Granted);
    sealed(&mut scenario, order, &[1, 2, 1]);
    assert_found(&scenario.found(), &["is granted a second time"]);
}

#[test]
fn a_cart_without_one_of_its_parts_is_found() {
    let mut scenario = Scenario::new(WorkloadKind::Cart, 100);
    let order = scenario.send(GrabResult::Granted);
    cart(&mut scenario, order, 1, "granted", 0, r#","cart":{"role":"home"}"#);
    sealed(&mut scenario, order, &[1]);
    assert_found(&scenario.found(), &["do not agree about order"]);
}
