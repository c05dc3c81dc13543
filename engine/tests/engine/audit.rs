//! The audit trail: it holds exactly the committed audited changes, on every replica.

use qiang_engine::audit::{
    AuditEntry, AuditTrail, AuditedChange, CallOffProgress, Direction, PromotionAction,
};
use qiang_engine::change::{attributed_events_in, change_set_until};
use qiang_engine::command::PromotionChange;
use qiang_engine::executor::SingleThread;
use qiang_engine::promotion::{Price, Terms};
use qiang_engine::replica::Head;
use qiang_engine::{ChangeSet, Command, Replica, codec};
use qiang_testkit::golden;

use crate::changes::{Leader, change, confirm, grab_of, refund};
use crate::driver::Driver;
use crate::old_logs::{replayed, stored, stored_entry};
use crate::short_encoding::LONG_PROTOCOL;
use crate::support::{RECORDS, promotion_id};

const BY: Option<&str> = Some("li.lei");

fn entries(trail: &AuditTrail) -> Vec<AuditEntry<AuditedChange>> {
    let entries = trail.entries(0, Direction::OldestFirst);
    entries.map(Result::unwrap).collect()
}

fn restock(promotion: &str, units: i64) -> Command {
    let change = PromotionChange {
        add_quantity: Some(units),
        title: Some("more".to_owned()),
        ..PromotionChange::default()
    };
    Command::ChangePromotion { promotion_id: promotion_id(promotion), change: Box::new(change) }
}

/// Audited commands between others. The cart is on three shards.
fn commands() -> Vec<Command> {
    vec![
        grab_of("cart", &[("D", 2), ("A", 2), ("E", 1)]),
        grab_of("one", &[("C", 1)]),
        confirm("cart"),
        change("cart", &[("A", 1)], false, Some("bob")).audited(BY),
        change("one", &[], true, Some("bob")),
        refund("cart").audited(Some("han.mei")),
        refund("cart").audited(Some("a retry")),
        refund("none").audited(Some("refused")),
        restock("C", 5).audited(None),
    ]
}

#[test]
fn an_entry_has_the_old_and_new_values_and_no_buyer() {
    let mut leader = Leader::with_promotions();
    leader.decide(&commands()).unwrap();
    let trail = &leader.driver.replica().audit;
    let summary = |entry: AuditEntry<AuditedChange>| match entry.change {
        AuditedChange::Order(order) => {
            let items = order.items.iter().map(|item| {
                let cents = item.price.map_or(0, |price| price.cents);
                format!("{}:{}-{}@{cents}", item.promotion_id, item.after, item.before - item.after)
            });
            let items = items.collect::<Vec<_>>().join(" ");
            let flags = (order.is_refund(), order.restocked, order.is_handed_over);
            format!("{:?} {items} {flags:?} {:?}", entry.by, order.returned)
        }
        AuditedChange::Promotion(promotion) => {
            assert_eq!(promotion.action, PromotionAction::Changed);
            let [before, after] = [promotion.before.unwrap(), promotion.after]
                .map(|values| (values.stock, values.terms.unwrap().title.clone()));
            format!("{:?} {before:?} {after:?}", entry.by)
        }
        other => panic!("{other:?}"),
    };
    let mut found: Vec<String> = entries(trail).into_iter().map(summary).collect();
    found.sort();
    let expected = [
        r#"None (100, "") (105, "more")"#,
        r#"Some("han.mei") D:0-2@104 A:0-1@101 E:0-1@0 (true, true, false) Some(User)"#,
        r#"Some("li.lei") D:2-0@104 A:1-1@101 E:1-0@0 (true, false, true) None"#,
    ];
    assert_eq!(found, expected);
    let bytes = codec::encode(trail);
    for secret in [&b"alice"[..], b"bob", &[1, 2, 3, 4]] {
        assert!(!bytes.windows(secret.len()).any(|part| part == secret));
    }
}

#[test]
fn units_that_a_member_takes_from_a_pool_are_not_listed_as_an_item() {
    let mut leader = Leader::with_promotions();
    let member = Command::CreatePromotion {
        promotion_id: promotion_id("M"),
        quantity: 10,
        terms: Box::new(Terms { pools: vec![promotion_id("D")], ..Terms::default() }),
    };
    leader.decide(&[member]);
    leader.decide(&[grab_of("cart", &[("M", 3), ("D", 2)])]);
    for kept in [&[("M", 2)][..], &[("M", 1), ("D", 0)], &[("M", 0)]] {
        leader.decide(&[change("cart", kept, true, None).audited(BY)]);
    }
    let items = |entry: AuditEntry<AuditedChange>| {
        assert!(entry.change.concerns_promotion(&promotion_id("D")));
        let AuditedChange::Order(order) = entry.change else {
            panic!("{entry:?}");
        };
        let items = order.items.iter();
        let items =
            items.map(|item| format!("{}:{}>{}", item.promotion_id, item.before, item.after));
        items.collect::<Vec<_>>().join(" ")
    };
    let found = entries(&leader.driver.replica().audit).into_iter();
    let found: Vec<String> = found.map(items).collect();
    assert_eq!(found, ["M:3>2 D:2>2", "M:2>1 D:2>0", "M:1>0"]);
}

#[test]
fn exactly_the_events_of_audited_commands_have_a_name() {
    let mut leader = Leader::with_promotions();
    let change_set = leader.decide(&commands()).unwrap();
    let events = attributed_events_in(&change_set).unwrap().into_iter();
    let named =
        events.filter_map(|(event, cause)| Some(format!("{} {}", event.type_name(), cause.by?)));
    let mut named: Vec<String> = named.collect();
    named.sort();
    let expected = ["order.changed li.lei", "order.returned han.mei", "promotion.changed li.lei"];
    assert_eq!(named, expected);
}

#[test]
fn a_follower_and_a_snapshot_have_the_trail_of_the_leader() {
    let mut leader = Leader::with_promotions();
    let mut follower = leader.driver.replica().clone();
    leader.context.protocol_version = LONG_PROTOCOL;
    let change_set = leader.decide(&commands()).unwrap();
    assert_eq!(golden(RECORDS, "change_set_with_audit_and_bookings", &change_set), change_set);
    // The second copy does not follow the last change set, so it is skipped.
    let log = [(3, change_set.clone()), (4, change_set)];
    follower.apply_entries(&log, &SingleThread).unwrap();
    let trail = &leader.driver.replica().audit;
    assert_eq!((&follower.audit, trail.last_seq()), (trail, 3));

    let mut saved = Vec::new();
    follower.save(&mut saved, &SingleThread).unwrap();
    let loaded = Replica::load(&mut saved.as_slice(), 2, &SingleThread).unwrap();
    assert_eq!(&loaded.audit, trail);
}

#[test]
fn an_entry_without_postings_gives_the_trail_of_its_stored_snapshot() {
    let change_set = stored_entry("change_set_with_audit");
    let replica = replayed([stored("promotions"), vec![change_set; 2]].concat());
    assert_eq!(replica.audit.last_seq(), 3);

    let mut head = Vec::new();
    replica.head(16).write(&mut head).unwrap();
    let stored_head = golden(RECORDS, "snapshot_head_with_audit", &head);
    assert_eq!(stored_head, head);
    let stored_head = Head::read(&mut stored_head.as_slice()).unwrap();
    assert_eq!(entries(&stored_head.audit), entries(&replica.audit));
}

#[test]
fn a_change_that_is_never_committed_leaves_no_entry() {
    let mut leader = Leader::with_promotions();
    let driver = &mut leader.driver;
    let pending_and_audited =
        |driver: &Driver| (driver.sequencer.pending(), driver.replica().audit.last_seq());
    driver.begin_batch(leader.context);
    driver.decide(&[restock("C", 5).audited(BY)]);
    driver.end_batch();
    assert_eq!(pending_and_audited(driver), (1, 0));
    driver.append_blank(None);
    assert_eq!(pending_and_audited(driver), (0, 0));
}

#[test]
fn a_name_changes_no_record() {
    let plain: Vec<Command> = commands().iter().map(Command::inner).cloned().collect();
    let records_of = |commands: &[Command]| {
        let entry = Leader::with_promotions().decide(commands).unwrap();
        ChangeSet::decode(&entry).unwrap().encode()
    };
    assert_eq!(records_of(&commands()), records_of(&plain));
}

#[test]
fn a_change_set_that_is_cut_keeps_the_entries_of_its_events() {
    let mut leader = Leader::with_promotions();
    leader.decide(&["x", "y", "z"].map(|order| grab_of(order, &[("D", 1), ("A", 1)])));
    let before = leader.driver.replica().clone();
    let whole = leader.decide(&["x", "y", "z"].map(|order| refund(order).audited(BY)));
    let whole = whole.unwrap();
    for position in 0..3 {
        let part = change_set_until(&whole, position).unwrap();
        let log = [(4, part.encode_as_part_of(&whole).unwrap())];
        let mut replica = before.clone();
        replica.apply_entries(&log, &SingleThread).unwrap();
        let all = entries(&leader.driver.replica().audit);
        assert_eq!(entries(&replica.audit), all[..=usize::from(position)]);
    }
}

#[test]
fn a_call_off_has_one_entry_for_all_orders_of_a_log_entry() {
    let mut leader = Leader::with_promotions();
    leader.decide(&[
        grab_of("held", &[("A", 2)]),
        grab_of("cart", &[("D", 1), ("A", 3)]),
        grab_of("paid", &[("A", 4)]),
        confirm("paid"),
    ]);
    let release =
        |order| change(order, &[("A", 0)], true, None).audited_as_call_off(&promotion_id("A"), BY);
    leader.decide(&["held", "cart", "paid"].map(release));
    let changes = entries(&leader.driver.replica().audit).into_iter();
    let expected = AuditedChange::CallOff(CallOffProgress {
        promotion_id: promotion_id("A"),
        held_orders: 2,
        paid_orders: 1,
        units: 9,
    });
    let changes: Vec<_> = changes.map(|entry| entry.change).collect();
    assert_eq!(changes, [expected]);
}

/// The manual states how many audit records fit into each list.
#[test]
fn typical_entries_are_small_enough_for_the_documented_counts() {
    let [id, order, name] = ["p", "o", "n"].map(|letter| letter.repeat(20));
    let price = |promotion_cents| Price {
        original_cents: 599_900,
        promotion_cents,
        currency: "CNY".to_owned(),
    };
    let mut leader = Leader::with_promotions();
    let now = leader.context.now;
    let terms = Terms {
        title: name.clone(),
        sku_ids: vec![id.clone(); 100],
        starts_at: Some(now),
        ends_at: Some(now.plus_ms(1000)),
        price: Some(price(499_900)),
        ..Terms::default()
    };
    let create = Command::CreatePromotion {
        promotion_id: promotion_id(&id),
        quantity: 1000,
        terms: Box::new(terms),
    };
    let reprice = Command::ChangePromotion {
        promotion_id: promotion_id(&id),
        change: Box::new(PromotionChange {
            price: Some(Some(price(399_900))),
            ..PromotionChange::default()
        }),
    };
    let mut extend = change(&order, &[], true, None);
    if let Command::ChangeOrder(change) = &mut extend {
        change.pay_by = Some(now.plus_ms(5000));
    }
    leader.decide(&[
        create,
        grab_of(&order, &[(&id, 1)]),
        reprice.audited(Some(&name)),
        extend.audited(Some(&name)),
        confirm(&order),
        refund(&order).audited(Some(&name)),
    ]);
    let found = entries(&leader.driver.replica().audit);
    // A large sequence number takes four more bytes.
    let bytes = found.iter().map(|entry| codec::encode(entry).len() + 4);
    let limits = [16 << 20, 4 << 20, 16 << 20];
    let counts: Vec<usize> = bytes.zip(limits).map(|(bytes, limit)| limit / bytes).collect();
    let is_enough = counts[0] >= 70_000 && counts[1] >= 35_000 && counts[2] >= 150_000;
    assert!(is_enough, "{counts:?}");
}
