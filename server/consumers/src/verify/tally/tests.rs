//! Tests of the tally, one flow type at a time.

use super::*;
use serde_json::{Value, json};

fn apply(flows: &[Value]) -> Result<FlowTally, Contradiction> {
    let mut tally = FlowTally::default();
    for flow in flows {
        tally.apply(CounterChange::from_line(&flow.to_string())?)?;
    }
    Ok(tally)
}

fn created(promotion: &str, quantity: i64) -> Value {
    json!({"type": "promotion_created", "promotion_id": promotion, "quantity": quantity})
}

fn granted(order: &str, promotion: &str, quantity: i64) -> Value {
    json!({"type": "granted", "order_id": order, "items": [{"promotion_id": promotion, "quantity": quantity}]})
}

fn about(kind: &str, order: &str) -> Value {
    json!({"type": kind, "order_id": order})
}

fn counters(tally: &FlowTally, promotion: &str) -> [i64; 5] {
    tally.promotion(promotion).unwrap().values()
}

#[test]
fn every_kind_of_flow_moves_its_units() {
    let flows = [
        created("A", 10),
        granted("o-1", "A", 2),
        granted("o-2", "A", 3),
        granted("o-3", "A", 1),
        about("confirmed", "o-1"),
        about("returned", "o-2"),
        about("undone", "o-3"),
        json!({"type": "promotion_changed", "promotion_id": "A", "add_quantity": 5}),
        json!({"type": "promotion_changed", "promotion_id": "A"}),
        json!({"type": "checkpoint", "digest": 1}),
        about("returned", "o-1"),
    ];
    let tally = apply(&flows).unwrap();
    // original, remaining, granted, returned, confirmed
    assert_eq!(counters(&tally, "A"), [10, 15, 5, 5, 0]);
    assert_eq!(tally.flows(), flows.len() as u64);
    let before = apply(&flows[..6]).unwrap();
    assert_eq!(counters(&before, "A"), [10, 7, 6, 3, 2]);
}

#[test]
fn an_order_change_releases_some_units() {
    let changed = |units: i64| {
        let items = json!([{"promotion_id": "A", "quantity": units}]);
        json!({"type": "order_changed", "order_id": "o-1", "items": items})
    };
    let mut flows = vec![created("A", 10), granted("o-1", "A", 4), changed(1)];
    assert_eq!(counters(&apply(&flows).unwrap(), "A"), [10, 7, 4, 1, 0]);
    flows.extend([about("confirmed", "o-1"), changed(2), changed(0)]);
    assert_eq!(counters(&apply(&flows).unwrap(), "A"), [10, 9, 4, 3, 1]);
    flows.push(about("returned", "o-1"));
    assert_eq!(counters(&apply(&flows).unwrap(), "A"), [10, 10, 4, 4, 0]);
    flows.push(changed(1));
    let late = apply(&flows).unwrap_err();
    assert!(matches!(late, Contradiction::OutOfOrder { .. }));
}

#[test]
fn a_cancel_before_its_grab_moves_nothing() {
    let tally = apply(&[created("A", 10), about("returned", "o-1")]).unwrap();
    assert_eq!(counters(&tally, "A"), [10, 10, 0, 0, 0]);
    let again = apply(&[created("A", 10), about("returned", "o-1"), granted("o-1", "A", 1)]);
    assert_eq!(again.unwrap_err(), Contradiction::GrantedTwice("o-1".into()));
}

#[test]
fn a_purged_order_id_may_be_reused() {
    let flows = [
        created("A", 10),
        granted("o-1", "A", 1),
        about("confirmed", "o-1"),
        json!({"type": "forgotten", "order_ids": ["o-1"]}),
        granted("o-1", "A", 2),
    ];
    assert_eq!(counters(&apply(&flows).unwrap(), "A"), [10, 7, 3, 0, 1]);
}

#[test]
fn flows_that_contradict_themselves_are_found() {
    let twice = apply(&[created("A", 1), created("A", 1)]).unwrap_err();
    assert_eq!(twice, Contradiction::Twice("A".into()));
    let granted_twice =
        apply(&[created("A", 9), granted("o-1", "A", 1), granted("o-1", "A", 1)]).unwrap_err();
    assert_eq!(granted_twice, Contradiction::GrantedTwice("o-1".into()));
    let returned_twice = [
        created("A", 9),
        granted("o-1", "A", 1),
        about("returned", "o-1"),
        about("returned", "o-1"),
    ];
    assert!(matches!(apply(&returned_twice), Err(Contradiction::OutOfOrder { .. })));
    assert_eq!(
        apply(&[granted("o-1", "A", 1)]).unwrap_err(),
        Contradiction::NoPromotion("A".into())
    );
    assert_eq!(
        apply(&[about("confirmed", "o-1")]).unwrap_err(),
        Contradiction::NoOrder("o-1".into())
    );
    assert!(matches!(apply(&[json!({"type": "granted"})]), Err(Contradiction::Incomplete { .. })));
    assert!(matches!(apply(&[json!({})]), Err(Contradiction::Unreadable(_))));
}

#[test]
fn a_partial_tally_counts_only_later_promotions() {
    let mut tally = FlowTally::partial();
    let both = json!({"type": "granted", "order_id": "o-2", "items": [
        {"promotion_id": "old", "quantity": 1}, {"promotion_id": "new", "quantity": 2}]});
    for flow in [
        granted("o-1", "old", 1),
        about("confirmed", "o-0"),
        created("new", 5),
        both,
        about("confirmed", "o-2"),
    ] {
        tally.apply(CounterChange::from_line(&flow.to_string()).unwrap()).unwrap();
    }
    assert_eq!(tally.promotion("old"), None);
    assert_eq!(counters(&tally, "new"), [5, 3, 2, 0, 2]);
}

#[test]
fn a_purged_promotion_id_may_be_reused() {
    let flows = [
        created("A", 10),
        granted("o-1", "A", 2),
        about("confirmed", "o-1"),
        json!({"type": "forgotten", "order_ids": ["o-1"]}),
        json!({"type": "promotion_forgotten", "promotion_id": "A"}),
        created("A", 3),
    ];
    assert_eq!(apply(&flows[..5]).unwrap().promotion("A"), None);
    assert_eq!(counters(&apply(&flows).unwrap(), "A"), [3, 3, 0, 0, 0]);
}

#[test]
fn a_revenue_that_differs_from_the_amounts_of_the_flows_is_drift() {
    let total = |paid: i64| json!({"currency": "CNY", "paid_cents": paid, "refunded_cents": 0});
    let (mut confirmed, mut amount) = (about("confirmed", "o-1"), total(500));
    amount["promotion_id"] = json!("A");
    confirmed["amounts"] = json!([amount]);
    let counted = json!({"type": "revenue_counted", "promotion_id": "A", "revenue": [total(70)]});
    let tally = apply(&[created("A", 10), counted, granted("o-1", "A", 1), confirmed]).unwrap();
    assert_eq!(tally.flows(), 4);
    let drift = |paid| {
        let mut view = qiang_api::reply::promotion_view::PromotionJson::default();
        (view.original, view.remaining, view.granted, view.confirmed) = (10, 9, 1, 1);
        view.revenue.revenue = vec![serde_json::from_value(total(paid)).unwrap()];
        let shown = TalliedCounters::from_view(view);
        let found = crate::verify::drift::drift(0, "A", Some(&shown), tally.promotion("A"));
        let found = found.into_iter();
        found.map(|one| (one.counter, one.counted, one.flows)).collect::<Vec<_>>()
    };
    assert_eq!(drift(570), []);
    assert_eq!(drift(500), [("paid_cents CNY".to_owned(), Some(500), Some(570))]);
}
