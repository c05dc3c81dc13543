//! Tests of the conversion from flows to table changes, without a database.

use super::*;
use qiang_api::reply::cursor::Cursor;

const AT: &str = "2026-06-18T00:00:00.000Z";

/// A flow of shard 3 at log index `index`, with its type-specific `fields`.
fn flow(index: u64, kind: &str, fields: &str) -> SinkFlow {
    let cursor = Cursor::start_of_entry(index);
    let line = format!(
        r#"{{"cursor":"{cursor}","shard":3,"index":{index},"at":"{AT}","type":"{kind}",{fields}}}"#
    );
    SinkFlow::read(&line).unwrap()
}

fn created(index: u64) -> SinkFlow {
    let terms = r#""title":"Tea","payment_timeout_ms":1,"price":{"original_cents":9,"promotion_cents":5,"currency":"CNY"}"#;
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

/// Applies flows as one batch. `base` is a promotion that the tables already have.
fn apply(flows: Vec<SinkFlow>, base: Option<&PromotionRow>) -> Changes {
    let mut changes = Changes::default();
    let stocks = base.map(|row| (row.promotion_id.clone(), PromotionStock::from(row)));
    let mut stocks: Stocks = stocks.into_iter().collect();
    for flow in flows {
        changes.apply(flow, true, &mut stocks);
    }
    changes
}

fn stored(counted_from: u64) -> PromotionRow {
    PromotionRow {
        promotion_id: "A".to_owned(),
        remaining: 6,
        counted_from,
        ..PromotionRow::default()
    }
}

#[test]
fn many_flows_of_an_order_are_one_row_with_its_last_state() {
    let changes = apply(vec![created(1), granted(2, "o"), returned(3, "o", "held")], None);
    let order = &changes.orders["o"];
    assert_eq!((order.state.as_str(), order.log_index), ("returned", 3));
    assert_eq!(order.pin.as_deref(), Some("alice"));
    assert_eq!(order.pay_by.as_deref(), Some("2026-06-18 00:01:00.000"));
    let tea = &changes.new_promotions["A"];
    assert_eq!((tea.original, tea.remaining, tea.held), (10, 10, 0));
    assert_eq!((tea.granted, tea.returned), (2, 2));
    assert_eq!((tea.price_cents, tea.title.as_deref()), (Some(5), Some("Tea")));
    assert_eq!(changes.flows.len(), 3);
}

#[test]
fn a_line_has_the_price_and_the_stock_at_its_grant() {
    let terms = r#""payment_timeout_ms":1,"price":{"original_cents":9,"promotion_cents":7,"currency":"EUR"}"#;
    let fields = format!(r#""promotion_id":"A","add_quantity":5,"stopped":false,{terms}"#);
    let changed = flow(3, "promotion_changed", &fields);
    let changes = apply(vec![created(1), granted(2, "o-1"), changed, granted(4, "o-2")], None);
    let facts = |id: &str| {
        let line = &changes.lines[id].granted[0];
        (line.unit_price_cents, line.unit_currency.as_deref(), line.remaining_after)
    };
    assert_eq!(facts("o-1"), (Some(5), Some("CNY"), Some(8)));
    assert_eq!(facts("o-2"), (Some(7), Some("EUR"), Some(11)));
    assert_eq!(changes.new_promotions["A"].version, Some(2));
}

#[test]
fn a_cart_keeps_the_order_of_its_items_whichever_shard_comes_first() {
    let item = |id: &str| format!(r#"{{"promotion_id":"{id}","quantity":1}}"#);
    let part = |id: &str, cart: &str| {
        let fields = format!(r#""order_id":"o","items":[{}],"cart":{{{cart}}}"#, item(id));
        flow(2, "granted", &fields)
    };
    let first = part("Z", &format!(r#""order_items":[{},{}]"#, item("Z"), item("A")));
    let other = part("A", "");
    for flows in [vec![first.clone(), other.clone()], vec![other, first]] {
        let mut lines = apply(flows, None).lines.remove("o").unwrap().granted;
        lines.sort_by_key(|line| line.promotion_id.clone());
        let indexes: Vec<_> = lines.iter().map(|line| line.item_index).collect();
        assert_eq!(indexes, [Some(1), Some(0)]);
    }
}

#[test]
fn a_reused_order_id_has_none_of_its_earlier_lines() {
    let purged = flow(4, "forgotten", r#""order_ids":["o","stored"]"#);
    let mut again = granted(5, "o");
    again.at = "2026-06-18T00:01:00.000Z".to_owned();
    again.items[0].promotion_id = "B".into();
    let mut flows = vec![created(1), granted(2, "o"), returned(3, "o", "held"), purged];
    let changes = apply(flows.clone(), None);
    assert!(changes.orders["o"].order_purged_at.is_some());
    assert_eq!(changes.purged.keys().collect::<Vec<_>>(), ["stored"]);
    flows.push(again);
    let changes = apply(flows, None);
    let lines = changes.lines["o"].granted.iter();
    assert_eq!(lines.map(|line| &line.promotion_id).collect::<Vec<_>>(), ["B"]);
    let order = &changes.orders["o"];
    assert_eq!((&order.order_purged_at, &order.returned_at), (&None, &None));
}

#[test]
fn flows_included_in_stored_counters_are_not_counted_again() {
    let base = stored(Cursor::end_of_entry(5).0);
    let changes = apply(vec![granted(5, "o-1"), granted(6, "o-2")], Some(&base));
    let tea = &changes.promotions["A"];
    assert_eq!((tea.remaining, tea.held, tea.granted), (-2, 2, 2));
}

#[test]
fn types_of_later_versions_are_kept_and_change_nothing() {
    let changes = apply(vec![flow(7, "praised", r#""order_id":"o","stars":5"#)], None);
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
    let whole = apply(vec![created(1), granted(2, "o"), changed(3, 1)], None);
    let order = &whole.orders["o"];
    assert_eq!((order.state.as_str(), order.pin.as_deref()), ("held", Some("bob")));
    assert_eq!(whole.lines["o"].granted[0].quantity, 1);
    assert_eq!(whole.lines["o"].granted[0].granted_quantity, Some(2));
    assert_eq!(order.granted_pin.as_deref(), Some("alice"));
    let tea = &whole.new_promotions["A"];
    assert_eq!((tea.remaining, tea.held, tea.returned), (9, 1, 1));
    let later = apply(vec![created(1), changed(3, 1), changed(4, 1)], None);
    assert_eq!(later.lines["o"].given_back[0].quantity, 2, "the line is there already");
}

fn forgotten(index: u64) -> SinkFlow {
    flow(index, "promotion_forgotten", r#""promotion_id":"A""#)
}

#[test]
fn a_new_promotion_gets_none_of_the_changes_of_a_purged_one_with_its_id() {
    // In the second case, a restarted sink has not seen the old promotion being purged.
    for before in [vec![granted(2, "o-1"), forgotten(3)], Vec::new()] {
        let flows = before.into_iter().chain([created(4), granted(5, "o-2")]);
        let changes = apply(flows.collect(), Some(&stored(Cursor::start_of_entry(1).0)));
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

#[test]
fn an_erasure_on_a_later_shard_keeps_the_keys_of_an_exchange_in_its_entry() {
    let erased = |shard| SinkFlow { shard, ..flow(2, "orders_erased", r#""order_ids":["o"]"#) };
    let lines = r#""lines":[{"promotion_id":"A","quantity":2,"remaining":8}]"#;
    let hash = "ab".repeat(16);
    let keys = format!(r#""key_hashes":[{{"hash":"{hash}","name":"card","promotion_id":"A"}}]"#);
    let fields = format!(r#""order_id":"o","pin":"bob",{lines},{keys}"#);
    let exchanged = flow(2, "order_exchanged", &fields);
    let own = qiang_engine::routing::shard_of(&"A".parse().unwrap()).0;
    let keys_after = |flows| apply(flows, None).lines["o"].granted[0].key_hashes.clone();
    let erased_first = vec![erased(own), exchanged.clone(), erased(own + 1)];
    assert_eq!(keys_after(erased_first), Some(format!("card={hash}")));
    assert_eq!(keys_after(vec![exchanged, erased(own)]), None);
}
