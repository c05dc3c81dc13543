//! Tests of the conversion from flows to table changes, without a database.

use super::*;
use crate::sink::end_of_entry;

const AT: &str = "2026-06-18T00:00:00.000Z";

/// A flow of shard 3 at log index `index`, with its type-specific `fields`.
fn flow(index: u64, kind: &str, fields: &str) -> SinkFlow {
    let cursor = index << 16;
    let line = format!(
        r#"{{"cursor":"{cursor:020}","shard":3,"index":{index},"at":"{AT}","type":"{kind}",{fields}}}"#
    );
    SinkFlow::read(&line).unwrap()
}

fn created(index: u64) -> SinkFlow {
    let terms =
        r#""title":"Tea","payment_timeout_ms":1,"price":{"promotion_cents":5,"currency":"CNY"}"#;
    let fields = format!(r#""promotion_id":"A","quantity":10,{terms}"#);
    flow(index, "promotion_created", &fields)
}

fn granted(index: u64, order: &str) -> SinkFlow {
    let items = r#""items":[{"promotion_id":"A","quantity":2}]"#;
    let fields = format!(
        r#""order_id":"{order}","pin":"alice","ip":"::1","channel":"app","pay_within_ms":60000,{items}"#
    );
    flow(index, "granted", &fields)
}

fn returned(index: u64, order: &str, from: &str) -> SinkFlow {
    let items = r#""items":[{"promotion_id":"A","quantity":2}]"#;
    let fields = format!(r#""order_id":"{order}","reason":"user","from":"{from}",{items}"#);
    flow(index, "returned", &fields)
}

/// Applies flows as one batch. `base` is what the cluster returns for a promotion created earlier.
fn apply(flows: Vec<SinkFlow>, base: Option<&PromotionRow>) -> Changes {
    let mut changes = Changes::default();
    let mut counted = CountedCursors::new();
    let mut fetch_promotion = |_: &str, _| Ok(base.cloned());
    for flow in flows {
        changes
            .apply(flow, true, &mut counted, &mut fetch_promotion)
            .unwrap();
    }
    changes
}

#[test]
fn many_flows_of_an_order_are_one_row_with_its_last_state() {
    let changes = apply(
        vec![created(1), granted(2, "o"), returned(3, "o", "held")],
        None,
    );
    let order = &changes.orders["o"];
    assert_eq!((order.state, order.log_index), ("returned", 3));
    assert_eq!(order.pin.as_deref(), Some("alice"));
    assert_eq!(order.pay_by.as_deref(), Some("2026-06-18 00:01:00.000"));
    let tea = &changes.new_promotions["A"];
    assert_eq!((tea.original, tea.remaining, tea.held), (10, 10, 0));
    assert_eq!((tea.granted, tea.returned), (2, 2));
    assert_eq!(
        (tea.price_cents, tea.title.as_deref()),
        (Some(5), Some("Tea"))
    );
    assert_eq!(changes.flows.len(), 3);
}

#[test]
fn a_late_flow_of_another_shard_does_not_revert_the_order() {
    let mut late = granted(2, "o");
    late.shard = 4;
    let flows = vec![created(1), granted(2, "o"), returned(3, "o", "held"), late];
    assert_eq!(apply(flows, None).orders["o"].state, "returned");
}

#[test]
fn flows_included_in_fetched_counters_are_not_counted_again() {
    let base = PromotionRow {
        promotion_id: "A".to_owned(),
        remaining: 6,
        held: 4,
        granted: 4,
        counted_from: end_of_entry(5),
        ..PromotionRow::default()
    };
    let changes = apply(vec![granted(5, "o-1"), granted(6, "o-2")], Some(&base));
    let tea = &changes.new_promotions["A"];
    assert_eq!((tea.remaining, tea.held, tea.granted), (4, 6, 6));
}

#[test]
fn types_of_later_versions_are_kept_and_change_nothing() {
    let changes = apply(
        vec![flow(7, "praised", r#""order_id":"o","stars":5"#)],
        None,
    );
    assert!(changes.orders.is_empty());
    assert_eq!(changes.flows.len(), 1);
}

#[test]
fn an_order_change_updates_units_and_buyer() {
    let changed = |index, units| {
        let items = format!(r#""items":[{{"promotion_id":"A","quantity":{units}}}]"#);
        let fields = format!(r#""order_id":"o","from":"held","pin":"bob",{items}"#);
        flow(index, "order_changed", &fields)
    };
    let key = ("o".to_owned(), "A".to_owned());
    let whole = apply(vec![created(1), granted(2, "o"), changed(3, 1)], None);
    let order = &whole.orders["o"];
    assert_eq!((order.state, order.pin.as_deref()), ("held", Some("bob")));
    assert_eq!(whole.lines[&key].quantity, 1);
    let tea = &whole.new_promotions["A"];
    assert_eq!((tea.remaining, tea.held, tea.returned), (9, 1, 1));
    let later = apply(vec![created(1), changed(3, 1), changed(4, 1)], None);
    assert_eq!(
        later.given_back[&key].quantity, 2,
        "the line is there already"
    );
}

fn forgotten(index: u64) -> SinkFlow {
    flow(index, "promotion_forgotten", r#""promotion_id":"A""#)
}

#[test]
fn a_new_promotion_replaces_the_row_of_a_purged_one_with_its_id() {
    // In the second case, a restarted sink has not seen the old promotion being purged.
    for before in [vec![granted(2, "o-1"), forgotten(3)], Vec::new()] {
        let mut changes = Changes::default();
        let mut counted = CountedCursors::from([("A".to_owned(), 1 << 16)]);
        let mut fetch_promotion = |_: &str, _| panic!("it is known from the flows");
        for flow in before.into_iter().chain([created(4), granted(5, "o-2")]) {
            changes
                .apply(flow, true, &mut counted, &mut fetch_promotion)
                .unwrap();
        }
        let tea = &changes.new_promotions["A"];
        assert_eq!((tea.original, tea.remaining, tea.granted), (10, 8, 2));
        assert!(changes.promotions.is_empty(), "{changes:?}");
    }
}

#[test]
fn orders_of_a_purged_promotion_are_kept_but_not_counted() {
    let mut flows = vec![granted(2, "o"), returned(3, "o", "held"), forgotten(4)];
    let changes = apply(flows.clone(), None);
    assert_eq!(changes.orders["o"].state, "returned");
    assert!(changes.new_promotions.is_empty() && changes.promotions.is_empty());
    flows.push(created(5));
    assert_eq!(apply(flows, None).new_promotions["A"].remaining, 10);
}
