//! Bookings of paid orders in random sales, their audit marks and their stored forms. The
//! transcript `recover.txt` has the rules.

use std::collections::BTreeMap;

use proptest::prelude::*;
use qiang_engine::change::attributed_events_in;
use qiang_engine::command::{Code, Recover};
use qiang_engine::order::Order;
use qiang_engine::routing::shard_of;
use qiang_engine::shard::ShardSet;
use qiang_engine::{Answer, Refusal, codec};
use qiang_testkit::golden;

use crate::checkout::commands;
use crate::sale_script::SaleScript;
use crate::support::{RECORDS, promotion_id};
use crate::transcripts::Script;

/// `A` and `B` are members of the pool `P`, which is also sold by itself.
const PROMOTIONS: [&str; 4] = ["A", "B", "C", "P"];

const SALE: &str = "create P quantity=7 price=50 pay_ms=900;\
    create A quantity=5 price=10 pools=P per_card=2 period_ms=500 list=9 pay_ms=900;\
    create B quantity=4 price=20 pools=P per_pin=2 unpaid_per_pin=2 counts_cancels=true pay_ms=900;\
    create C quantity=3 price=30 list=9 pay_ms=900";

/// Each promotion's paid units and their total.
type Lines = BTreeMap<&'static str, (u32, u64)>;

#[derive(Debug, Clone)]
enum Step {
    /// A line of a script, which may be refused.
    Sell(String),
    Book {
        order: u8,
        lines: Lines,
    },
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let promotion = || prop::sample::select(&PROMOTIONS[..]);
    let sell = (0..12, 0..6_u8, promotion(), 1..4).prop_map(|(kind, order, id, units)| {
        Step::Sell(match kind {
            0 | 1 => format!("grab o{order} p{order} ::1 {id}:{units} card=c wait"),
            2 | 3 => format!("grab o{order} p{order} ::1 {id}:{units} card=d revision={units}"),
            4 => format!("cancel o{order} user of={id}"),
            5 => format!("patch o{order} take={id}:{units} refund"),
            6 => format!("patch o{order} pin=other"),
            7 => format!("cancel o{order} user refund"),
            8 => format!("change {id} price={units} add=1"),
            9 => format!("erase p{order}; erase p{order}"),
            _ => "wait 500".to_owned(),
        })
    });
    let lines = prop::collection::btree_map(promotion(), (1..4_u32, 0..99_u64), 1..4);
    let book = (0..6_u8, lines).prop_map(|(order, lines)| Step::Book { order, lines });
    prop::collection::vec(prop_oneof![4 => sell, 1 => book], 1..30)
}

fn stored(sale: &SaleScript, id: &str) -> Option<Order> {
    let shards = ShardSet::new(sale.driver.replica().shards());
    shards.all_orders().find(|order| order.order_id.as_str() == id)
}

/// Each promotion's remaining units, its revenue and its version.
fn figures(sale: &SaleScript) -> [(i64, u128, u64); 4] {
    PROMOTIONS.map(|id| {
        let id = promotion_id(id);
        let shard = sale.driver.replica().shard(shard_of(&id).shard_index());
        let promotion = shard.promotion(&id).unwrap();
        let paid = promotion.revenue.totals().iter().map(|total| total.paid.0).sum();
        (promotion.counters.remaining.cast_signed(), paid, promotion.version)
    })
}

/// Books an order in one batch, and compares the result with what its check has announced.
fn book(sale: &mut SaleScript, id: &str, lines: &Lines) {
    let items: Vec<_> = lines.iter().map(|(id, (units, _))| format!("{id}:{units}")).collect();
    let totals: Vec<_> = lines.values().map(|(_, cents)| cents.to_string()).collect();
    let paid = format!("{id} buyer paid={} totals={} card=e", items.join(","), totals.join(","));

    // An empty batch first expires and serves whatever is due.
    sale.play("wait 0");
    let before = stored(sale, id);
    let figures_before = figures(sale);
    let checked = sale.result(&format!("check {paid}"));
    let has_waiting = ShardSet::new(sale.driver.replica().shards())
        .all_orders()
        .any(|order| order.state.is_waiting());
    sale.play(&vec![format!("book {paid}"); Recover::BOOKING_STEPS_MAX].join(";"));
    let after = stored(sale, id);

    let Ok(Answer::Bookable(bookable)) = checked else {
        assert!(before.as_ref().is_some_and(|order| order.confirmed_at().is_some()), "{checked:?}");
        return assert_eq!(after, before);
    };
    assert_eq!(bookable.is_known, before.is_some());

    let fits = bookable.stock.iter().all(|it| it.taken <= it.remaining.cast_signed());
    let Some(order) = after.clone().filter(|order| order.confirmed_at().is_some()) else {
        assert!(!fits, "{bookable:?}");
        return assert_eq!(after, before);
    };
    assert!(fits, "{bookable:?}");

    let held = order.items.iter().filter(|item| item.quantity > 0);
    let units: BTreeMap<_, _> =
        held.map(|item| (item.promotion_id.as_str(), item.quantity)).collect();
    assert_eq!(units, lines.iter().map(|(id, (units, _))| (*id, *units)).collect());
    if let Some(buyer) = before.and_then(|order| order.buyer) {
        // Nothing of the payer is stored under another owner, where no erasure would find it.
        let owner = order.buyer.as_ref().unwrap();
        assert_eq!(owner.pin, buyer.pin);
        if owner.pin.as_str() != "buyer" {
            assert!(owner.ip == buyer.ip || owner.ip.is_unspecified(), "{owner:?}");
        }
    }

    for ((id, before), after) in PROMOTIONS.iter().zip(figures_before).zip(figures(sale)) {
        let cents = lines.get(id).map_or(0, |(_, cents)| u128::from(*cents));
        assert_eq!((after.1, after.2), (before.1 + cents, before.2), "{id}");

        // A waiting order may have taken the released units in the same batch.
        let change = bookable.stock.iter().find(|change| change.promotion_id.as_str() == *id);
        let remaining = before.0 - change.map_or(0, |change| change.taken);
        assert!(after.0 == remaining || has_waiting && after.0 < remaining, "{id}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// `play` also checks each entry on a follower, through a snapshot, and by reverting it.
    #[test]
    fn a_booking_pays_exactly_the_stated_lines_or_changes_nothing(steps in steps()) {
        let mut sale = SaleScript::new();
        sale.play(SALE);
        for step in steps {
            match step {
                Step::Sell(line) => drop(sale.play(&line)),
                Step::Book { order, lines } => book(&mut sale, &format!("o{order}"), &lines),
            }
        }
    }
}

#[test]
fn exactly_the_changes_of_a_recovery_are_marked_on_every_shard() {
    let mut sale = SaleScript::new();
    sale.accepts(SALE);
    let lost = "book lost ann paid=A:1,C:1 totals=9,31";
    let mut sent = commands(&format!("grab o bob ::1 B:1; {lost}; {lost}; cancel o user"));
    sent[3] = sent[3].clone().as_recovery(Some("ops"));

    let events = attributed_events_in(&sale.batch(sent).1.unwrap()).unwrap();
    let mut marks: Vec<_> =
        events.iter().map(|(it, by)| (it.type_name(), by.is_recovered)).collect();
    marks.sort_unstable();
    let expected = [
        ("order.confirmed", true),
        ("order.granted", false),
        ("order.granted", true),
        ("order.returned", true),
    ];
    assert_eq!(marks, expected);
}

#[test]
fn a_recovery_is_encoded_as_it_was_written() {
    let mut sale = SaleScript::new();
    sale.accepts(SALE);
    let paid = "o ann paid=A:2,C:1 totals=19,30 card=c at=+0";
    let sent = commands(&format!("check {paid}; book {paid}; book {paid}; expire x"));
    let (results, entry) = sale.batch(sent.clone());
    assert!(matches!(&results[3], Err(Refusal::Rejected(it)) if it.code == Code::OrderNotFound));

    let messages = (sent, results);
    let stored = golden(RECORDS, "recovery_messages", &codec::encode(&messages));
    assert_eq!(codec::encode(&messages), stored);
    assert_eq!(codec::decode(&stored).ok(), Some(messages));

    let entry = entry.unwrap();
    let stored = golden(RECORDS, "recovery_change_set", &entry);
    assert_eq!(attributed_events_in(&stored).unwrap(), attributed_events_in(&entry).unwrap());
}
