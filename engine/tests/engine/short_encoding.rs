//! The short encoding of purchases is only a codec: a sale has the same records, events and digests
//! in both encodings. `fair_sale_records` and `checkout` have further golden files of both.

use proptest::collection::vec;
use proptest::prelude::*;
use qiang_engine::change::{ChangeEvent, attributed_events_in, events_in, request_starts};
use qiang_engine::change_set_scan::scan_change_set;
use qiang_engine::executor::SingleThread;
use qiang_engine::routing::SHARDS;
use qiang_engine::{ChangeSet, FlowRecord, Replica, Shard, protocol};
use qiang_testkit::golden;

use crate::checkout::commands;
use crate::sale_script::SaleScript;
use crate::support::RECORDS;

/// The last protocol without the short encoding.
pub const LONG_PROTOCOL: u16 = protocol::SHORT_PURCHASES - 1;

/// The version byte of a change set that has short records.
const SHORT_VERSION: u8 = 4;

const PROMOTIONS: &str = "\
    create A quantity=99 price=10 pay_ms=100; create B quantity=99 price=300; \
    create C quantity=99 price=10; create D quantity=99; \
    create hall quantity=99; create E quantity=99 price=10 pools=hall";

impl SaleScript {
    pub fn with_protocol(protocol_version: u16) -> Self {
        let mut sale = SaleScript::new();
        sale.protocol_version = protocol_version;
        sale
    }
}

/// A line of a script. Most lines belong to the purchase of one item.
fn lines() -> impl Strategy<Value = String> {
    (0..12_u8, 0..6_u8, "A|A|B|D|E", 1..3_u8).prop_map(|(kind, n, first, units)| {
        let grab = format!("grab o{n} pin{n} 10.0.0.{n} {first}:{units}");
        match kind {
            0 | 1 => grab,
            2..=4 => format!("{grab} revision={units}"),
            5 => format!("{grab} C:1 revision=3"),
            6 | 7 => format!("confirm o{n}"),
            8 => format!("confirm o{n} paid={first}:{units}"),
            9 => format!("cancel o{n} user"),
            10 => format!("patch o{n} keep={first}:0 take=C:1 refund"),
            _ => format!("change {first} price={n}0"),
        }
    })
}

/// Everything that the change feed and the timeline derive from a log entry.
fn derived_from(entry: &[u8]) -> impl PartialEq + std::fmt::Debug + use<> {
    let mut runs = Vec::new();
    let has_pools =
        scan_change_set(entry, |record, times| runs.push(format!("{record:?} {times}")));
    (attributed_events_in(entry).unwrap(), request_starts(entry).unwrap(), runs, has_pools.unwrap())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn both_encodings_give_equal_records_events_and_digests(
        batches in vec((vec(lines(), 1..16), 0..150_u64), 1..5),
    ) {
        let mut sales = [LONG_PROTOCOL, protocol::SHORT_PURCHASES].map(SaleScript::with_protocol);
        let mut followers = [2, 3].map(|seed| Replica::new(SHARDS.into(), seed));
        let batches = batches.into_iter().map(|(lines, ms)| (lines.join(";"), ms));

        for (index, (lines, ms)) in (1..).zip([(PROMOTIONS.to_owned(), 0)].into_iter().chain(batches)) {
            let entries = sales.each_mut().map(|sale| {
                sale.now = sale.now.plus_ms(ms);
                sale.batch(commands(&lines)).1
            });
            let [Some(long), Some(short)] = entries else {
                prop_assert_eq!(entries, [None, None]);
                continue;
            };

            prop_assert!(long[0] < SHORT_VERSION, "the previous release can read it");
            prop_assert!(short.len() <= long.len());
            prop_assert_eq!(ChangeSet::long_bytes(&short), long.len() as u64);
            prop_assert_eq!(ChangeSet::decode(&short).unwrap(), ChangeSet::decode(&long).unwrap());
            prop_assert_eq!(derived_from(&short), derived_from(&long));

            for (follower, entry) in followers.iter_mut().zip([long, short]) {
                follower.apply_entries(&[(index, entry)], &SingleThread).unwrap();
                let digests = sales[0].driver.replica().shards().map(Shard::digest);
                prop_assert!(follower.shards().map(Shard::digest).eq(digests));
            }
        }
    }
}

/// The log entries of 200 reserves and of their settles. The ids have 12 bytes each.
fn purchases(protocol_version: u16, revision: &str) -> [bytes::Bytes; 2] {
    let mut sale = SaleScript::with_protocol(protocol_version);
    sale.accepts("create flash-sale-1 quantity=999 price=9900");

    let batch = |line: &dyn Fn(u8) -> String| (0..200).map(line).collect::<Vec<_>>().join(";");
    let grabs =
        batch(&|n| format!("grab order-{n:06} buyer-{n:06} 10.0.0.{n} flash-sale-1:1 {revision}"));
    let payments = batch(&|n| format!("confirm order-{n:06} paid=flash-sale-1:1"));
    [sale.accepts(&grabs), sale.accepts(&payments)]
}

#[test]
fn a_purchase_takes_less_than_half_the_bytes_in_the_short_encoding() {
    let bytes_each = |protocol| purchases(protocol, "revision=1").concat().len() / 200;
    assert_eq!([LONG_PROTOCOL, protocol::SHORT_PURCHASES].map(bytes_each), [187, 69]);
}

#[test]
fn the_revision_of_a_checkout_adds_nothing_to_its_payment() {
    let payment_bytes = |revision| purchases(LONG_PROTOCOL, revision)[1].len();
    assert_eq!(payment_bytes("revision=1700000000000"), payment_bytes(""));
}

/// Each field is stored by one record, and repeated by another.
#[test]
fn short_purchases_are_encoded_as_they_were_written() {
    let mut sale = SaleScript::new();
    sale.accepts(PROMOTIONS);
    let entry = sale.accepts(
        "grab o1 ann 10.0.0.1 A:1 revision=1; grab o2 bob ::1 A:1; grab o3 cy 10.0.0.3 B:2; \
         grab o4 dan 10.0.0.4 A:1 B:1; confirm o4; confirm o1; confirm o2; confirm o3; \
         book lost eve paid=A:1 totals=10 at=+0; book lost eve paid=A:1 totals=10 at=+0",
    );

    let stored = golden(RECORDS, "change_set_of_short_purchases", &entry);
    assert_eq!((stored[0], &stored[..]), (SHORT_VERSION, &entry[..]));

    let summary = |event: ChangeEvent| {
        let type_name = event.type_name();
        let ChangeEvent::Order(order) = event else { panic!("{event:?}") };
        let paid: u128 = order.amounts.iter().map(|amount| amount.total.paid.0).sum();
        let price = order.items[0].price.unwrap().cents;
        format!("{type_name} {} {} at {price} paid {paid}", order.order_id, order.pin.unwrap())
    };
    let events: Vec<_> = events_in(&stored).unwrap().into_iter().map(summary).collect();
    let expected = [
        "order.granted o1 ann at 10 paid 0",
        "order.granted o2 bob at 10 paid 0",
        "order.granted o3 cy at 300 paid 0",
        "order.granted o4 dan at 10 paid 0",
        "order.confirmed o4 dan at 10 paid 310",
        "order.confirmed o1 ann at 10 paid 10",
        "order.confirmed o2 bob at 10 paid 10",
        "order.confirmed o3 cy at 300 paid 600",
        "order.granted lost eve at 10 paid 0",
        "order.confirmed lost eve at 10 paid 10",
    ];
    assert_eq!(events, expected);
}

#[test]
fn a_recovered_payment_keeps_its_earlier_time_between_short_payments() {
    let mut sale = SaleScript::new();
    sale.accepts("create A quantity=9 price=10; grab o1 ann ::1 A:1; grab o2 bob ::1 A:1");
    let paid_at = sale.now.plus_ms(20);
    sale.pass(500);

    // A booking takes two steps.
    let book = "book lost eve paid=A:1 totals=10 at=+20";
    let entry = sale.accepts(&format!("confirm o1; {book}; {book}; confirm o2"));

    let change_set = ChangeSet::decode(&entry).unwrap();
    let payments = change_set.records().filter_map(|(_, record)| match record {
        FlowRecord::Confirmed { at, .. } => Some(*at),
        _ => None,
    });
    assert_eq!(entry[0], SHORT_VERSION);
    assert_eq!(payments.collect::<Vec<_>>(), [sale.now, paid_at, sale.now]);
}
